//! Finds the list items that two states of a document have in common, for clients that have seen only one of them.
//!
//! Numbers are compared as 64-bit floats, because that is all that a JavaScript client knows of them.

use std::collections::{BTreeMap, HashMap, VecDeque};

use serde_json::{Map, Value};

use super::list::{self, ItemIdentity, ListEdit};
use crate::json::print;
use crate::json::value::{self, Scalar, WantedContent};
use crate::json::view::ViewValue;

/// Returns the position in `old` of each item of `new`. An item that has moved is recognized by its content, or else by its id.
pub(super) fn counterparts(old: &[WantedContent], new: &[WantedContent]) -> Vec<Option<usize>> {
    let [old, new] = [old, new].map(|items| Vec::from_iter(items.iter().map(rounded)));
    let mut found = Vec::with_capacity(new.len());
    let (mut removed, mut next) = (Vec::new(), 0);
    for step in list::steps(&Vec::from_iter(old.iter().map(ViewValue::of)), &new) {
        let (ListEdit::Change { at, .. } | ListEdit::Delete { at } | ListEdit::Insert { at, .. }) = step;
        found.extend((next..at).map(Some));
        next = at + 1;
        match step {
            ListEdit::Change { .. } => found.push(Some(at)),
            ListEdit::Delete { .. } => removed.push(at),
            ListEdit::Insert { want, .. } => {
                found.extend(want.map(|_| None));
                next = at;
            }
        }
    }
    found.extend((next..old.len()).map(Some));
    assert_eq!(found.len(), new.len(), "the steps of a list must lead to the wanted items");

    let by_id = |item: &WantedContent| ItemIdentity::by_id(&ViewValue::of(item));
    let removed = find_moved([&old, &new], removed, &mut found, |item| Some(print::content(item)));
    find_moved([&old, &new], removed, &mut found, by_id);
    found
}

/// Gives each new item without a counterpart the first removed item with the same key. Returns the removed items that are left.
fn find_moved<K: Eq + std::hash::Hash>(
    [old, new]: [&[WantedContent]; 2],
    removed: Vec<usize>,
    found: &mut [Option<usize>],
    key_of: impl Fn(&WantedContent) -> Option<K>,
) -> Vec<usize> {
    let mut by_key: HashMap<K, VecDeque<usize>> = HashMap::new();
    for (key, at) in removed.into_iter().filter_map(|at| Some((key_of(&old[at])?, at))) {
        by_key.entry(key).or_default().push_back(at);
    }
    for (item, place) in new.iter().zip(found).filter(|(_, place)| place.is_none()) {
        *place = key_of(item).and_then(|key| by_key.get_mut(&key)?.pop_front());
    }
    let mut left = Vec::from_iter(by_key.into_values().flatten());
    left.sort_unstable();
    left
}

/// Returns a content in which numbers are equal if they are the same 64-bit float.
pub(super) fn rounded(content: &WantedContent) -> WantedContent {
    // Only whole numbers take part in the identity of an item, so large ids have to remain whole numbers.
    let number = |float: f64| match float as i64 {
        whole if whole as f64 == float => Scalar::Int(whole),
        _ if float as u64 as f64 == float => Scalar::Uint(float as u64),
        _ => Scalar::Float(float),
    };
    match content {
        WantedContent::Scalar(scalar) => WantedContent::Scalar(match scalar {
            Scalar::Int(whole) => number(*whole as f64),
            Scalar::Uint(whole) => number(*whole as f64),
            Scalar::Float(float) => number(*float),
            Scalar::Counter(count) => Scalar::Counter(*count as f64 as i64),
            other => other.clone(),
        }),
        WantedContent::Text(_) => content.clone(),
        WantedContent::List(items) => WantedContent::List(items.iter().map(rounded).collect()),
        WantedContent::Map(fields) => {
            WantedContent::Map(fields.iter().map(|(name, field)| (name.clone(), rounded(field))).collect())
        }
    }
}

/// Translates JSON Pointers into the result of a merge to pointers into the content that a client has sent. The two differ if others
/// have added or removed list items. The pointer of an item that the client has not sent ends at its list.
pub fn sent_pointers<'a>(
    [merged, sent]: [&Map<String, Value>; 2],
    pointers: impl IntoIterator<Item = &'a str>,
) -> Option<Vec<String>> {
    let [merged, sent] =
        [merged, sent].map(|object| value::root_of_any_size(object).map(WantedContent::Map).ok());
    let (merged, sent) = (merged?, sent?);
    let mut lists = BTreeMap::new();
    let translate = |pointer: &'a str| {
        let names = Vec::from_iter(pointer.split('/').skip(1));
        let (mut here, mut there) = (Some(&merged), Some(&sent));
        let mut translated = String::new();
        for (level, name) in names.iter().enumerate() {
            let mut sent_name = (*name).to_owned();
            if let (Some(WantedContent::List(items)), Some(WantedContent::List(sent_items))) = (here, there) {
                let places =
                    lists.entry(names[..level].to_vec()).or_insert_with(|| counterparts(sent_items, items));
                let known = name.parse().ok().and_then(|at: usize| *places.get(at)?);
                // An item without an id has no counterpart if both sides have changed it.
                let wrong = below(here, &names[level..]);
                let by_value = || {
                    let is_wrong = |item| wrong.is_some() && below(Some(item), &names[level + 1..]) == wrong;
                    sent_items.iter().position(is_wrong)
                };
                let Some(at) = known.or_else(by_value) else { break };
                sent_name = at.to_string();
            }
            (here, there) = (below(here, &[name]), below(there, &[&sent_name]));
            translated = format!("{translated}/{sent_name}");
        }
        translated
    };
    Some(pointers.into_iter().map(translate).collect())
}

/// Returns the value at these segments of a JSON Pointer.
fn below<'a>(content: Option<&'a WantedContent>, names: &[&str]) -> Option<&'a WantedContent> {
    names.iter().try_fold(content?, |parent, name| match parent {
        WantedContent::Map(fields) => fields.get(&name.replace("~1", "/").replace("~0", "~")),
        WantedContent::List(items) => items.get(name.parse::<usize>().ok()?),
        WantedContent::Scalar(_) | WantedContent::Text(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn translated(merged: &Value, sent: &Value, pointer: &str) -> String {
        sent_pointers([merged, sent].map(|value| value.as_object().unwrap()), [pointer]).unwrap().remove(0)
    }

    #[test]
    fn pointer_follows_an_item_whose_list_has_changed() {
        let sent = json!({"a/b": [{"id": 1}, {"id": 2}, {"id": 3, "parts": [{"id": 8}, {"id": 9, "n": 0}]}]});
        let merged =
            json!({"a/b": [{"id": 3, "parts": [{"id": 9, "n": 0}]}, {"id": 4}, {"id": 1}, {"id": 2}]});
        assert_eq!(translated(&merged, &sent, "/a~1b/0/parts/0/n"), "/a~1b/2/parts/1/n");
        assert_eq!(translated(&merged, &sent, "/a~1b/0/missing"), "/a~1b/2/missing");
        assert_eq!(translated(&merged, &sent, "/a~1b/1/id"), "/a~1b");
        assert_eq!(translated(&merged, &sent, "/other/0"), "/other/0");
        assert_eq!(translated(&merged, &sent, ""), "");
    }

    #[test]
    fn item_without_an_id_is_found_by_its_wrong_value() {
        let sent = json!({"items": [{"label": "roof"}, {"label": "door", "cost": 25000}]});
        let merged = json!({"items": [{"label": "front door", "cost": 25000}]});
        assert_eq!(translated(&merged, &sent, "/items/0/cost"), "/items/1/cost");
    }
}
