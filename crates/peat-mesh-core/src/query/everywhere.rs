//! `search('words')`: a search in the id and in all values of a document.

use std::borrow::Cow;

use serde_json::Value;

use super::limit::Limit;
use super::words::Search;

/// Members whose values are encoded bytes, in which a short word would match by chance.
const ENCODED: [&str; 2] = ["$blob", "$bytes"];

/// Returns whether the id, the texts and the integers of a document together have all words.
pub(super) fn has_words(search: &Search, id: &str, document: &Value, limit: &Limit<'_>) -> bool {
    let mut texts = vec![Cow::Borrowed(id)];
    let values_count = add_texts(document, &mut texts);
    limit.spend(values_count) && search.matches(texts.iter().map(|text| &**text), limit)
}

/// Returns the number of values that it has read.
fn add_texts<'a>(value: &'a Value, texts: &mut Vec<Cow<'a, str>>) -> usize {
    match value {
        Value::String(text) => texts.push(Cow::Borrowed(text)),
        Value::Number(number) if !number.is_f64() => texts.push(Cow::Owned(number.to_string())),
        Value::Array(items) => return 1 + items.iter().map(|item| add_texts(item, texts)).sum::<usize>(),
        Value::Object(members) => {
            let readable = members.iter().filter(|(name, _)| !ENCODED.contains(&name.as_str()));
            return 1 + readable.map(|(_, member)| add_texts(member, texts)).sum::<usize>();
        }
        _ => {}
    }
    1
}
