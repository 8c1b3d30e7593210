//! Finds the examples of a page.
//!
//! - An indented block begins with a command. After an empty line, its complete output follows.
//! - `curl -N` and `wscat` stay open. A later block without a command has what the last one of them prints next.
//! - On a WebSocket, `>` is before what the client sends, and `<` before what it gets.
//! - A table with the heads `filter` and `finds` has the ids of the documents that match each filter.

/// A part of a page that can be run.
pub enum Item {
    /// Lines such as `N=http://localhost:8081/api/v1`, for all later commands.
    Variables(String),
    /// A command and its complete output.
    Command(String, String),
    /// A command that stays open, and the beginning of its output.
    Stream(String, String),
    /// What the last stream prints next.
    Continuation(String),
    /// A filter, and the ids of the documents that match.
    Filter(String, String),
    Other(String),
}

/// Returns all items, each with the number of its line.
pub fn items(page: &str) -> Vec<(usize, Item)> {
    let lines: Vec<&str> = page.lines().collect();
    let (mut items, mut at) = (Vec::new(), 0);
    while at < lines.len() {
        if lines[at].starts_with("    ") && at > 0 && lines[at - 1].is_empty() {
            let is_inside = |line: &&&str| line.is_empty() || line.starts_with("    ");
            let count = lines[at..].iter().take_while(is_inside).count();
            add_block(&lines[at..at + count], at + 1, &mut items);
            at += count;
        } else if lines[at] == "| filter | finds |" {
            at += 2;
            while let Some(row) = lines.get(at).and_then(|line| line.strip_prefix("| `")?.strip_suffix(" |"))
            {
                let (filter, ids) = row.split_once("` | ").unwrap();
                items.push((at + 1, Item::Filter(filter.replace("\\|", "|"), ids.to_owned())));
                at += 1;
            }
        } else {
            let is_fence = lines[at].starts_with("```");
            assert!(!is_fence, "line {}: indent examples by four spaces, so that they run as tests", at + 1);
            at += 1;
        }
    }
    items
}

/// Splits an indented block into paragraphs. Each one is a command, or belongs to the output of the one before.
fn add_block(lines: &[&str], first: usize, items: &mut Vec<(usize, Item)>) {
    let start = items.len();
    let mut at = 0;
    while at < lines.len() {
        let count = lines[at..].iter().take_while(|line| !line.is_empty()).count();
        if count > 0 {
            let text = lines[at..at + count].iter().map(|line| &line[4..]).collect::<Vec<_>>().join("\n");
            let item = item(text);
            match (item, items[start..].last_mut()) {
                (
                    Item::Continuation(text) | Item::Other(text),
                    Some((
                        _,
                        Item::Command(_, output) | Item::Stream(_, output) | Item::Continuation(output),
                    )),
                ) => *output += &format!("\n\n{text}"),
                (item, _) => items.push((first + at, item)),
            }
        }
        at += count + 1;
    }
}

fn item(text: String) -> Item {
    let first = text.split([' ', '\n']).next().unwrap_or_default();
    match first {
        "curl" if text.starts_with("curl -N") => Item::Stream(text, String::new()),
        "curl" | "peat-mesh-node" | "printf" => Item::Command(text, String::new()),
        "wscat" => match text.split_once('\n') {
            Some((command, messages)) => Item::Stream(command.to_owned(), messages.to_owned()),
            None => Item::Stream(text, String::new()),
        },
        "id:" | "event:" | "data:" | "<" | ">" => Item::Continuation(text),
        _ if first.contains('=') => Item::Variables(text),
        _ => Item::Other(text),
    }
}
