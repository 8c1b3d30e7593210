//! Rewrites the *loose* patterns that JavaScript accepts only without its flag `u`, such as `[\w-.]`, for the library.
//!
//! Escaped letters without a meaning, such as `\Z`, and `{,5}` stay refused. JavaScript takes them for plain text, but their author
//! has meant what Python or Perl make of them.

use std::collections::HashMap;
use std::ptr;

use serde_json::{Map, Value};

/// Returns a pattern with the same meaning in the strict syntax.
pub(crate) fn strict(pattern: &str) -> String {
    let (mut result, mut rest) = (String::new(), pattern);
    while !rest.is_empty() {
        match take_atom(&mut rest) {
            "[" => write_class(&mut rest, &mut result),
            "{" => match rest.split_once('}').filter(|(counts, _)| are_counts(counts)) {
                Some((counts, after)) => {
                    result.extend(["{", counts, "}"]);
                    rest = after;
                }
                None => result.push_str(r"\{"),
            },
            atom @ ("}" | "]") => result.extend(["\\", atom]),
            atom => result.push_str(without_needless_escape(atom)),
        }
    }
    result
}

fn are_counts(text: &str) -> bool {
    !text.is_empty() && text.splitn(2, ',').flat_map(str::bytes).all(|byte| byte.is_ascii_digit())
}

/// Moves a class, after its opening bracket, from `rest` to `result`.
fn write_class(rest: &mut &str, result: &mut String) {
    let is_class = |atom: &str| {
        atom.strip_prefix('\\').is_some_and(|name| name.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']))
    };
    let spelled = |atom| if atom == "-" { r"\-" } else { without_needless_escape(atom) };
    result.push('[');
    if rest.starts_with('^') {
        result.push_str(take_atom(rest));
    }
    while !rest.is_empty() && !rest.starts_with(']') {
        let first = take_atom(rest);
        result.push_str(spelled(first));
        if let Some(after) = rest.strip_prefix('-').filter(|after| !after.starts_with(']')) {
            *rest = after;
            let last = take_atom(rest);
            result.extend([if is_class(first) || is_class(last) { r"\-" } else { "-" }, spelled(last)]);
        }
    }
    result.push_str(take_atom(rest));
}

/// Takes one character, or one escape sequence.
fn take_atom<'a>(rest: &mut &'a str) -> &'a str {
    let end_of = |characters| rest.char_indices().nth(characters).map_or(rest.len(), |(at, _)| at);
    let length = match rest.as_bytes() {
        [b'\\', b'p' | b'P' | b'u' | b'x', b'{', ..] => rest.find('}').map_or(rest.len(), |at| at + 1),
        [b'\\', b'u', ..] => end_of(6),
        [b'\\', b'x', ..] => end_of(4),
        [b'\\', b'c', ..] => end_of(3),
        [b'\\', ..] => end_of(2),
        _ => end_of(1),
    };
    let (atom, after) = rest.split_at(length);
    *rest = after;
    atom
}

fn without_needless_escape(atom: &str) -> &str {
    let is_plain = |character: char| !character.is_ascii() || matches!(character, '<' | '>');
    atom.strip_prefix('\\').filter(|escaped| escaped.starts_with(is_plain)).unwrap_or(atom)
}

/// The loose patterns of a schema.
#[derive(Default)]
pub(crate) struct LoosePatterns {
    /// The strict spelling for values of `pattern`.
    pub(crate) values: HashMap<*const Value, String>,
    /// The strict spelling for the names of these members of `patternProperties`.
    pub(crate) names: HashMap<*const Value, String>,
}

impl LoosePatterns {
    /// Returns a copy of a part of the schema with only strict patterns.
    pub(crate) fn replaced(&self, part: &Value) -> Value {
        match part {
            Value::Array(items) => items.iter().map(|item| self.replaced(item)).collect(),
            Value::Object(members) => {
                let mut copy = Map::new();
                for (name, member) in members {
                    let mut name = self.names.get(&ptr::from_ref(member)).unwrap_or(name).clone();
                    // A schema can have both spellings of a pattern.
                    while copy.contains_key(&name) {
                        name.push_str("(?:)");
                    }
                    copy.insert(name, self.replaced(member));
                }
                copy.into()
            }
            _ => self
                .values
                .get(&ptr::from_ref(part))
                .map_or_else(|| part.clone(), |text| text.as_str().into()),
        }
    }
}
