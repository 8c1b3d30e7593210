//! Applies the edit of a client to another content than the one that the client has edited.
//!
//! In: the base that the client has read, its edited document, and the present one. Out: the content to write. No history is needed.
//! If both sides have set a field, the client wins. If one side has removed what the other has changed, the change stays.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Map, Value};

use super::list::{self, ListEdit};
use super::text;
use crate::json::print;
use crate::json::value::{self, Scalar, WantedContent};
use crate::json::view::ViewValue;
use crate::limits::OVERSIZED_ELEMENTS_COUNT_MAX;
use crate::{DocumentError, PatchError, parse_object_up_to};

/// Returns `present` with the differences between `base` and `edited`. A difference that `present` has already counts once, unless
/// the edit `is_relative`.
pub fn rebase(
    [base, edited, present]: [&Map<String, Value>; 3],
    is_relative: bool,
) -> Result<Map<String, Value>, DocumentError> {
    let [base, edited, present] = [base, edited, present].map(value::root_of_any_size);
    let fields = Rebase { is_relative }.fields(&base?, &edited?, &present?);
    let merged = parse_object_up_to(print::fields(&fields).as_bytes(), OVERSIZED_ELEMENTS_COUNT_MAX);
    Ok(merged.map_err(PatchError::from)?)
}

/// Returns the JSON text that a document with this content has.
pub fn stored_json(object: &Map<String, Value>) -> Result<String, DocumentError> {
    Ok(print::fields(&value::root_of_any_size(object)?))
}

struct Rebase {
    is_relative: bool,
}

impl Rebase {
    fn fields(
        &self,
        base: &BTreeMap<String, WantedContent>,
        edited: &BTreeMap<String, WantedContent>,
        present: &BTreeMap<String, WantedContent>,
    ) -> BTreeMap<String, WantedContent> {
        let keys: BTreeSet<&String> = edited.keys().chain(present.keys()).collect();
        let field =
            |key: &String| Some((key.clone(), self.value(base.get(key), edited.get(key), present.get(key))?));
        keys.into_iter().filter_map(field).collect()
    }

    /// Merges a field or list element. `None` stands for a missing one.
    fn value(
        &self,
        base: Option<&WantedContent>,
        edited: Option<&WantedContent>,
        present: Option<&WantedContent>,
    ) -> Option<WantedContent> {
        if edited == base || edited == present && !self.is_relative {
            return present.cloned();
        }
        if present == base {
            return edited.cloned();
        }
        let (Some(edited), Some(present)) = (edited, present) else { return edited.or(present).cloned() };
        Some(match (base, edited, present) {
            (Some(WantedContent::Map(base)), WantedContent::Map(edited), WantedContent::Map(present)) => {
                WantedContent::Map(self.fields(base, edited, present))
            }
            (_, WantedContent::Map(edited), WantedContent::Map(present)) => {
                WantedContent::Map(self.fields(&BTreeMap::new(), edited, present))
            }
            (Some(WantedContent::List(base)), WantedContent::List(edited), WantedContent::List(present)) => {
                WantedContent::List(self.list(base, edited, present))
            }
            (_, WantedContent::List(edited), WantedContent::List(present)) => {
                WantedContent::List(self.list(&[], edited, present))
            }
            (Some(WantedContent::Text(base)), WantedContent::Text(edited), WantedContent::Text(present)) => {
                WantedContent::Text(self.text(base, edited, present))
            }
            (
                _,
                WantedContent::Scalar(Scalar::Counter(edited)),
                WantedContent::Scalar(Scalar::Counter(present)),
            ) => {
                let base =
                    if let Some(WantedContent::Scalar(Scalar::Counter(base))) = base { *base } else { 0 };
                WantedContent::Scalar(Scalar::Counter(present.saturating_add(edited.saturating_sub(base))))
            }
            _ => edited.clone(),
        })
    }

    fn list(
        &self,
        base: &[WantedContent],
        edited: &[WantedContent],
        present: &[WantedContent],
    ) -> Vec<WantedContent> {
        // How many more copies of each element the present list has than the base.
        let mut added: HashMap<String, isize> = HashMap::new();
        if !self.is_relative {
            present.iter().for_each(|item| *added.entry(print::content(item)).or_default() += 1);
            base.iter().for_each(|item| *added.entry(print::content(item)).or_default() -= 1);
        }
        let mut is_missing = |item: &WantedContent| {
            let count = added.entry(print::content(item)).or_default();
            *count -= 1;
            *count < 0
        };
        let (edited, present) = (Aligned::list(base, edited), Aligned::list(base, present));
        let mut items = Vec::new();
        for at in 0..=base.len() {
            items.extend_from_slice(present.before(at));
            items.extend(edited.before(at).iter().filter(|item| is_missing(item)).cloned());
            if let Some(item) = base.get(at) {
                // A changed element that the present list lacks counts as a new one.
                let kept = edited.kept[at]
                    .filter(|kept| *kept == item || present.kept[at].is_some() || is_missing(kept));
                items.extend(self.value(Some(item), kept, present.kept[at]));
            }
        }
        items
    }

    fn text(&self, base: &str, edited: &str, present: &str) -> String {
        let [base, edited, present] = [base, edited, present].map(|text| text.chars().collect::<Vec<_>>());
        let (edited, present) = (Aligned::text(&base, &edited), Aligned::text(&base, &present));
        let mut text = String::new();
        for at in 0..=base.len() {
            let (new, there) = (edited.before(at), present.before(at));
            text.extend(there);
            if self.is_relative || !(there.starts_with(new) || there.ends_with(new)) {
                text.extend(new);
            }
            if at < base.len() {
                text.extend(edited.kept[at].and(present.kept[at]));
            }
        }
        text
    }
}

/// A list or text, by the positions of its base.
struct Aligned<'a, T> {
    /// The value of each element of the base; `None` if it was removed.
    kept: Vec<Option<&'a T>>,
    /// The new elements before a position.
    inserted: HashMap<usize, &'a [T]>,
}

impl<'a, T> Aligned<'a, T> {
    fn unchanged(base: &'a [T]) -> Self {
        Self { kept: base.iter().map(Some).collect(), inserted: HashMap::new() }
    }

    fn before(&self, at: usize) -> &'a [T] {
        self.inserted.get(&at).copied().unwrap_or_default()
    }
}

impl<'a> Aligned<'a, WantedContent> {
    fn list(base: &'a [WantedContent], items: &'a [WantedContent]) -> Self {
        let mut aligned = Self::unchanged(base);
        for step in list::steps(&base.iter().map(ViewValue::of).collect::<Vec<_>>(), items) {
            match step {
                ListEdit::Change { at, want } => aligned.kept[at] = Some(&items[want]),
                ListEdit::Delete { at } => aligned.kept[at] = None,
                ListEdit::Insert { at, want } => _ = aligned.inserted.insert(at, &items[want]),
            }
        }
        aligned
    }
}

impl<'a> Aligned<'a, char> {
    fn text(base: &'a [char], text: &'a [char]) -> Self {
        let mut aligned = Self::unchanged(base);
        for (gone, come) in text::gaps(base, text, &mut 0) {
            if !come.is_empty() {
                aligned.inserted.insert(gone.end, &text[come]);
            }
            aligned.kept[gone].fill(None);
        }
        aligned
    }
}
