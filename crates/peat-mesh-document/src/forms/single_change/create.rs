//! Makes the first write of a document.

use std::collections::BTreeMap;

use automerge::{ActorId, ChangeHash};

use super::SingleChange;
use super::encode::encode;
use crate::diff::edit;
use crate::forms::seconds;
use crate::forms::{FastPath, Unsupported};
use crate::heads::Heads;
use crate::json::print;
use crate::json::value::{self, WantedContent};
use crate::repeats::{self, ChangeHeader, Intent, PendingEdit};
use crate::{ParsedDocument, limits};

/// Returns the document that [`Document::put`](crate::Document::put) would create, but a large one as a compressed snapshot, not as
/// a change. Content that is empty, or needs more than one change, is unsupported.
pub(crate) fn create(
    want: &BTreeMap<String, WantedContent>,
    actor: &ActorId,
    intent: &Intent,
) -> FastPath<ParsedDocument> {
    write(want, actor, intent).ok().into()
}

fn write(
    want: &BTreeMap<String, WantedContent>,
    actor: &ActorId,
    intent: &Intent,
) -> Result<ParsedDocument, Unsupported> {
    if want.is_empty() {
        return Err(Unsupported);
    }
    let is_shared = intent.key.is_some() || want.values().any(|value| edit::adds(None, value));
    let draft = is_shared.then(|| intent.draft_actor(0).ok_or(Unsupported)).transpose()?;
    let mut edit = FirstEdit { want, single: None, stamp: None };
    repeats::commit(&mut edit, actor, intent, draft)?;
    let single = edit.single.ok_or(Unsupported)?;
    let new = if value::fit(want, limits::SINGLE_CHANGE_BYTES_MAX) { single.change() } else { single.save() };
    let (new, heads) = match edit.stamp {
        Some((stamp, heads)) => ([&new[..], &stamp].concat().into(), heads),
        None => (new, single.heads()),
    };
    Ok(ParsedDocument { heads, json: Some(print::fields(want)), new, plain: None })
}

/// The first write of a document.
struct FirstEdit<'a> {
    want: &'a BTreeMap<String, WantedContent>,
    /// The draft at first, and then the change.
    single: Option<SingleChange>,
    /// The chunk of the stamp, and the heads after it.
    stamp: Option<(Vec<u8>, Heads)>,
}

impl PendingEdit for FirstEdit<'_> {
    type Error = Unsupported;

    fn draft(&mut self, header: ChangeHeader<'_>) -> Result<(u64, ChangeHash), Unsupported> {
        self.commit(header)?;
        self.single.as_ref().map(|draft| (1, draft.hash)).ok_or(Unsupported)
    }

    fn commit(&mut self, header: ChangeHeader<'_>) -> Result<(), Unsupported> {
        let ChangeHeader { actor, now_ms, message } = header;
        let single = match self.single.take() {
            // The columns name the actor only by its index, so those of the draft fit.
            Some(draft) => SingleChange::new(draft.columns, actor, seconds(now_ms), message),
            None => encode(self.want, actor, now_ms, message),
        };
        self.single = Some(single.ok_or(Unsupported)?);
        Ok(())
    }

    fn stamp(&mut self, header: ChangeHeader<'_>) -> Result<(), Unsupported> {
        let single = self.single.as_ref().ok_or(Unsupported)?;
        let note = header.message.unwrap_or_default();
        self.stamp = Some(single.stamp(header.actor.to_bytes(), seconds(header.now_ms), &note));
        Ok(())
    }
}
