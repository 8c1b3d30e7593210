//! Finds the examples of a page.
//!
//! - A fenced block of `sh` has commands. A block of `json` or `text` directly after it is their complete standard output.
//! - `sh needs=docker` marks commands that need more than local nodes. They do not run.
//! - A block that begins with `curl -sN` starts a stream in the background. A later block of `text` that begins like an event has
//!   what the stream prints next.
//! - A block of `console` begins with `wscat`. `>` is before what the client sends, and `<` before what it gets.
//! - A table with the heads `filter` and `finds` has the ids of the documents in [`FILTERED`] that match each filter.

/// The collection of the examples in `queries.md`.
pub const FILTERED: &str = "airfields";

/// A part of a page that can be checked.
pub enum Item {
    /// Commands, and their complete output if the page shows it.
    Commands(String, Option<String>),
    /// A command that stays open, and the beginning of its output.
    Stream(String, String),
    /// What the last stream prints next.
    Continuation(String),
    /// A filter, and the ids of the documents that match.
    Filter { filter: String, ids: String },
    /// Commands that need more than local nodes.
    Listed { needs: String, commands: String },
}

/// Returns all items, each with the number of its line.
pub fn items(page: &str) -> Result<Vec<(usize, Item)>, String> {
    let lines: Vec<&str> = page.lines().collect();
    let (mut items, mut at) = (Vec::new(), 0);
    // The line at which the output of the last commands would begin.
    let mut output_at = None;
    while let Some(line) = lines.get(at) {
        let Some(kind) = line.strip_prefix("```") else {
            let is_indented = line.starts_with("    ") && at > 0 && lines[at - 1].is_empty();
            if is_indented || line.trim_start().starts_with("```") {
                return Err(format!("{}: put examples between unindented fences, so that they run", at + 1));
            }
            at += add_filters(&lines, at, &mut items).max(1);
            continue;
        };
        let count = lines[at + 1..].iter().take_while(|line| **line != "```").count();
        let text = lines[at + 1..at + 1 + count].join("\n");
        let item = match (kind, items.last_mut().filter(|_| output_at == Some(at))) {
            ("json" | "text", Some((_, Item::Commands(_, output)))) => {
                *output = Some(text);
                None
            }
            ("text", Some((_, Item::Stream(_, output)))) => {
                *output = text;
                None
            }
            ("text", None) if is_continuation(&text) => Some(Item::Continuation(text)),
            ("sh", _) if text.starts_with("curl -sN") => Some(Item::Stream(text, String::new())),
            ("sh", _) => Some(Item::Commands(text, None)),
            ("console", _) if text.starts_with("wscat") => Some(socket(&text)),
            (
                "json" | "text" | "ini" | "yaml" | "sql" | "js" | "ts" | "tsx" | "python" | "rust" | "nginx"
                | "caddyfile",
                _,
            ) => None,
            _ => match kind.strip_prefix("sh needs=") {
                Some(needs) => Some(Item::Listed { needs: needs.to_owned(), commands: text }),
                None => return Err(format!("{}: unknown kind of block: `{kind}`", at + 1)),
            },
        };
        output_at = item.is_some().then_some(at + count + 3);
        items.extend(item.map(|item| (at + 1, item)));
        at += count + 2;
    }
    Ok(items)
}

/// Adds the table of filters that begins at a line. Returns the number of its lines, or 0 if there is none.
fn add_filters(lines: &[&str], at: usize, items: &mut Vec<(usize, Item)>) -> usize {
    if lines[at] != "| filter | finds |" {
        return 0;
    }
    let mut end = at + 2;
    while let Some(row) = lines.get(end).and_then(|line| line.strip_prefix("| `")?.strip_suffix(" |")) {
        let (filter, ids) = row.split_once("` | ").unwrap();
        end += 1;
        items.push((end, Item::Filter { filter: filter.replace("\\|", "|"), ids: ids.to_owned() }));
    }
    end - at
}

/// Returns whether a text is a part of an event stream or of the messages on a WebSocket.
fn is_continuation(text: &str) -> bool {
    ["id:", "event:", "data:", "< ", "> "].iter().any(|start| text.starts_with(start))
}

/// Splits a call of `wscat` from the messages below it.
fn socket(text: &str) -> Item {
    let (command, messages) = text.split_once('\n').unwrap_or((text, ""));
    Item::Stream(command.to_owned(), messages.to_owned())
}

#[test]
fn only_the_block_directly_after_commands_is_their_output() {
    let found =
        items("```sh\na\n```\n\n```json\n1\n```\n\n```sh\nb\n```\n\nA request:\n\n```json\n2\n```").unwrap();
    assert!(
        matches!(&found[..], [(1, Item::Commands(_, Some(one))), (9, Item::Commands(_, None))] if one == "1")
    );
    for hidden in ["Run:\n\n    a", "```bash\na\n```", "- b\n  ```sh\n  a\n  ```"] {
        assert!(items(hidden).is_err(), "{hidden}");
    }
}
