//! Compares the present content with the wanted one, and decides what is changed in place, replaced, inserted or deleted.
//!
//! Every form takes these decisions here, and in this order, because all forms must make the same bytes.

use std::collections::BTreeMap;

use super::list::ListEdit;
use super::reference::{self, FILE_MEMBERS};
use crate::json::value::{self, Scalar, WantedContent};

/// Most deletions in one edit of a list. For more, the whole list is replaced, because each deletion slows down the next ones in
/// Automerge.
const DELETED_ELEMENTS_MAX: usize = 16 * 1024;

/// The type of a present value.
pub(crate) enum ValueShape<'a, M, L> {
    Map(M),
    List(L),
    Text,
    Scalar(&'a Scalar),
}

/// The present content in one of its forms, and the receiver of the operations.
pub(crate) trait DiffTarget<'a> {
    type Error;
    type Map: Copy;
    type List: Copy;
    /// A field or a list element, with its present value.
    type Slot: Copy;

    fn fields(map: Self::Map) -> impl Iterator<Item = (&'a String, Self::Slot)>;

    fn field(map: Self::Map, key: &'a str) -> Option<Self::Slot>;

    fn element(list: Self::List, at: usize) -> Self::Slot;

    fn shape(slot: Self::Slot) -> ValueShape<'a, Self::Map, Self::List>;

    /// Returns the [steps](super::list::steps) from a list to the wanted elements.
    fn steps(list: Self::List, want: &[WantedContent]) -> Vec<ListEdit>;

    /// Gives a form that divides large edits the chance to end a change.
    fn pause(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Writes a field that the map does not have, or that this edit has deleted.
    fn add(&mut self, map: Self::Map, key: &'a str, want: &'a WantedContent) -> Result<(), Self::Error>;

    fn replace(&mut self, slot: Self::Slot, want: &'a WantedContent) -> Result<(), Self::Error>;

    fn delete(&mut self, slot: Self::Slot) -> Result<(), Self::Error>;

    fn increment(&mut self, slot: Self::Slot, by: i64) -> Result<(), Self::Error>;

    fn insert(&mut self, list: Self::List, at: usize, items: &'a [WantedContent]) -> Result<(), Self::Error>;

    /// Edits a text. Returns `false` without any change when it must be replaced.
    fn edit_text(&mut self, slot: Self::Slot, want: &str) -> Result<bool, Self::Error>;
}

/// Makes a map equal to the wanted fields.
pub(crate) fn map<'a, T: DiffTarget<'a>>(
    target: &mut T,
    have: T::Map,
    want: &'a BTreeMap<String, WantedContent>,
) -> Result<(), T::Error> {
    map_rewriting(target, have, want, &[])
}

/// Works like [`map`], but first writes the fields `rewritten` in this order, also if they stay the same.
fn map_rewriting<'a, T: DiffTarget<'a>>(
    target: &mut T,
    have: T::Map,
    want: &'a BTreeMap<String, WantedContent>,
    rewritten: &[&str],
) -> Result<(), T::Error> {
    let is_rewritten = |key: &str| rewritten.contains(&key);
    // Automerge makes no operation for a value that a field has already.
    for (_, slot) in T::fields(have).filter(|(key, _)| !want.contains_key(*key) || is_rewritten(key)) {
        target.pause()?;
        target.delete(slot)?;
    }
    for (key, content) in rewritten.iter().filter_map(|key| want.get_key_value(*key)) {
        target.add(have, key, content)?;
    }
    for (key, content) in value::in_order(want).filter(|(key, _)| !is_rewritten(key)) {
        match T::field(have, key) {
            Some(slot) => change(target, slot, content)?,
            None => target.add(have, key, content)?,
        }
    }
    Ok(())
}

/// Makes a value equal to `want`. It is replaced if the type or a scalar changes, or if the edit deletes too much at once.
fn change<'a, T: DiffTarget<'a>>(
    target: &mut T,
    slot: T::Slot,
    want: &'a WantedContent,
) -> Result<(), T::Error> {
    let is_done = match (T::shape(slot), want) {
        (ValueShape::Map(have), WantedContent::Map(want)) => {
            let is_other_file = reference::hash(want).is_some_and(|want| {
                matches!(T::field(have, reference::HASH).map(T::shape), Some(ValueShape::Scalar(have)) if have != want)
            });
            return map_rewriting(target, have, want, if is_other_file { &FILE_MEMBERS } else { &[] });
        }
        (ValueShape::List(have), WantedContent::List(want)) => list(target, have, want)?,
        (ValueShape::Text, WantedContent::Text(want)) => target.edit_text(slot, want)?,
        (ValueShape::Scalar(Scalar::Counter(have)), WantedContent::Scalar(Scalar::Counter(want))) => {
            target.pause()?;
            match want.checked_sub(*have) {
                Some(0) => true,
                Some(difference) => return target.increment(slot, difference),
                None => false,
            }
        }
        (ValueShape::Scalar(have), WantedContent::Scalar(want)) => have == want,
        _ => false,
    };
    if is_done { Ok(()) } else { target.replace(slot, want) }
}

/// Makes a list equal to the wanted elements. Returns `false` without any change when it must be replaced.
fn list<'a, T: DiffTarget<'a>>(
    target: &mut T,
    have: T::List,
    want: &'a [WantedContent],
) -> Result<bool, T::Error> {
    let steps = T::steps(have, want);
    if steps.iter().filter(|step| matches!(step, ListEdit::Delete { .. })).count() > DELETED_ELEMENTS_MAX {
        return Ok(false);
    }
    // Backwards, so that the indexes of the old list stay valid.
    for step in steps.into_iter().rev() {
        match step {
            ListEdit::Change { at, want: index } => change(target, T::element(have, at), &want[index])?,
            ListEdit::Delete { at } => {
                target.pause()?;
                target.delete(T::element(have, at))?;
            }
            ListEdit::Insert { at, want: range } => target.insert(have, at, &want[range])?,
        }
    }
    Ok(true)
}
