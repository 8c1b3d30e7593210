//! Finds the examples in a page of a released version.
//!
//! Since 0.3, pages are written as [`crate::page`] describes. In earlier ones, an indented block begins with a command. After an empty
//! line, its complete output follows. Streams and tables of filters are the same in both.

use crate::page::{Item, add_filters, is_continuation, socket};

/// The commits of versions 0.1 and 0.2.
const WITH_INDENTED_BLOCKS: [&str; 2] = ["7436514", "d925518"];

/// Returns the items that need only local nodes, each with the number of its line.
pub fn items(release: &str, page: &str) -> Vec<(usize, Item)> {
    if WITH_INDENTED_BLOCKS.contains(&release) {
        return indented_items(page);
    }
    let mut items = crate::page::items(page).unwrap();
    items.retain(|(_, item)| !matches!(item, Item::Listed { .. }));
    items
}

fn indented_items(page: &str) -> Vec<(usize, Item)> {
    let lines: Vec<&str> = page.lines().collect();
    let (mut items, mut at) = (Vec::new(), 0);
    while at < lines.len() {
        if lines[at].starts_with("    ") && at > 0 && lines[at - 1].is_empty() {
            let is_inside = |line: &&&str| line.is_empty() || line.starts_with("    ");
            let count = lines[at..].iter().take_while(is_inside).count();
            add_block(&lines[at..at + count], at + 1, &mut items);
            at += count;
        } else {
            at += add_filters(&lines, at, "airports", &mut items).max(1);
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
            match (command(&text), items[start..].last_mut()) {
                (Some(item), _) => items.push((first + at, item)),
                (
                    None,
                    Some((
                        _,
                        Item::Commands(_, Some(output))
                        | Item::Stream(_, output)
                        | Item::Continuation(output),
                    )),
                ) => *output += &format!("\n\n{text}"),
                (None, _) => {
                    assert!(is_continuation(&text), "line {}: this is no command: {text}", first + at);
                    items.push((first + at, Item::Continuation(text)));
                }
            }
        }
        at += count + 1;
    }
}

/// Returns the command that a paragraph is, or `None` for output.
fn command(text: &str) -> Option<Item> {
    let commands = || Item::Commands(text.to_owned(), Some(String::new()));
    match text.split([' ', '\n']).next()? {
        "curl" if text.starts_with("curl -N") => Some(Item::Stream(format!("{text} &"), String::new())),
        "curl" | "peat-mesh-node" | "printf" => Some(commands()),
        "wscat" => Some(socket(text)),
        first => first.contains('=').then(commands),
    }
}
