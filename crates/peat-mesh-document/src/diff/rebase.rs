//! Applies the edit of a client to another content than the one that the client has edited.
//!
//! In: the base that the client has read, its edited document, and the present one. Out: the content to write. No history is needed.
//! If both sides have set a field, the client wins. If one side has removed what the other has changed, the change stays.
//! A list item with an id is the same item at another place. If both sides have moved it, the client wins.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Map, Value};

use super::list::{self, ItemIdentity, ListEdit};
use super::{reference, text};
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

/// Works like [`rebase`] for a list item, and for an edit that `present` does not have yet.
pub(super) fn item(
    [base, edited, present]: [&BTreeMap<String, WantedContent>; 3],
) -> BTreeMap<String, WantedContent> {
    Rebase { is_relative: true }.fields(base, edited, present)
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
                self.object(base, edited, present)
            }
            (_, WantedContent::Map(edited), WantedContent::Map(present)) => {
                self.object(&BTreeMap::new(), edited, present)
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

    /// Merges an object. If the client has put a file where the present content has another one, their descriptions do not mix.
    fn object(
        &self,
        base: &BTreeMap<String, WantedContent>,
        edited: &BTreeMap<String, WantedContent>,
        present: &BTreeMap<String, WantedContent>,
    ) -> WantedContent {
        let mut merged = self.fields(base, edited, present);
        let [old, mine, theirs] = [base, edited, present].map(reference::hash);
        if mine.is_some() && theirs.is_some() && mine != old && mine != theirs {
            reference::take_file(&mut merged, edited);
        }
        WantedContent::Map(merged)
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
        let (my_moves, their_moves) = (edited.moves(base), present.moves(base));
        let mut places = Vec::new();
        for at in 0..=base.len() {
            let theirs = their_moves.places(at, present.before(at), MergedPlace::Present);
            places
                .extend(theirs.filter(|place| !matches!(place, MergedPlace::Base(at) if my_moves.has(*at))));
            places.extend(my_moves.places(at, edited.before(at), MergedPlace::Edited));
            if at < base.len() && !my_moves.has(at) && !their_moves.has(at) {
                places.push(MergedPlace::Base(at));
            }
        }
        let item = |place: MergedPlace<'_>| match place {
            MergedPlace::Present(item) => Some(item.clone()),
            MergedPlace::Edited(item) => is_missing(item).then(|| item.clone()),
            MergedPlace::Base(at) => {
                let mine = edited.kept[at].or(my_moves.items.get(&at).copied());
                let theirs = present.kept[at].or(their_moves.items.get(&at).copied());
                // A changed element that the present list lacks counts as a new one.
                let mine = mine.filter(|mine| **mine == base[at] || theirs.is_some() || is_missing(mine));
                self.value(Some(&base[at]), mine, theirs)
            }
        };
        places.into_iter().filter_map(item).collect()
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

/// Where an element of a merged list comes from.
enum MergedPlace<'a> {
    /// The element at this position of the base, with the changes of both sides.
    Base(usize),
    Edited(&'a WantedContent),
    Present(&'a WantedContent),
}

/// The items that one side has removed from the base, and inserted elsewhere with the same id.
#[derive(Default)]
struct MovedItems<'a> {
    /// The new value, by the position in the base.
    items: HashMap<usize, &'a WantedContent>,
    /// The position in the base, by the position of an insertion and the index in it.
    origins: HashMap<(usize, usize), usize>,
}

impl<'a> MovedItems<'a> {
    fn has(&self, at: usize) -> bool {
        self.items.contains_key(&at)
    }

    /// Returns the places of the elements that were inserted before a position. `new` makes that of an element that has not moved.
    fn places(
        &self,
        at: usize,
        inserted: &'a [WantedContent],
        new: fn(&'a WantedContent) -> MergedPlace<'a>,
    ) -> impl Iterator<Item = MergedPlace<'a>> {
        inserted.iter().enumerate().map(move |(index, item)| match self.origins.get(&(at, index)) {
            Some(origin) => MergedPlace::Base(*origin),
            None => new(item),
        })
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

    fn moves(&self, base: &[WantedContent]) -> MovedItems<'a> {
        let mut moved = MovedItems::default();
        if self.inserted.is_empty() || self.kept.iter().all(Option::is_some) {
            return moved;
        }
        let id = |item: &WantedContent| ItemIdentity::by_id(&ViewValue::of(item));
        // `None` for an item that is still there, and for an id that several items have.
        let mut removed: HashMap<ItemIdentity, Option<usize>> = HashMap::new();
        for (at, id) in base.iter().enumerate().filter_map(|(at, item)| Some((at, id(item)?))) {
            removed
                .entry(id)
                .and_modify(|other| *other = None)
                .or_insert(self.kept[at].is_none().then_some(at));
        }
        for at in 0..=base.len() {
            for (index, item) in self.before(at).iter().enumerate() {
                if let Some(origin) = id(item).and_then(|id| removed.remove(&id)).flatten() {
                    moved.items.insert(origin, item);
                    moved.origins.insert((at, index), origin);
                }
            }
        }
        moved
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
