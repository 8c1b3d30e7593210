//! Large documents, which are read, changed and merged in their op set. Automerge needs several times the time and memory.

use std::ops::Range;

use automerge::{ActorId, ChangeHash, ObjId};
use bytes::Bytes;
use serde_json::{Map, Value};

use super::present::{OpSetContent, PresentOps};
use super::writer::OpSetWriter;
use super::{ChangeEntry, NO_OP, OpSet};
use crate::diff::edit;
use crate::diff::op_writer::PART;
use crate::format::chunks;
use crate::format::claims::Size;
use crate::format::legacy::OpId;
use crate::forms::head_state::{ChangeFacts, HeadState};
use crate::forms::reading::check_history;
use crate::forms::seconds;
use crate::forms::{FastPath, Unsupported};
use crate::heads::Heads;
use crate::json::view::{self, MapNode};
use crate::json::{print, value};
use crate::repeats::{ChangeHeader, PendingEdit};
use crate::{Document, DocumentError, Intent, Merged, UsedKey, memory, panics, repeats};

/// A document as an op set in which no change is packed. Its methods give the same results as those of [`Document`].
#[derive(Debug)]
pub(crate) struct OpSetDocument(Box<OpSet>);

impl OpSetDocument {
    /// Returns the number of operations in these chunks. Invalid ones have none.
    pub(crate) fn operations_in(chunks: &[Bytes]) -> u64 {
        chunks.iter().map(|chunk| chunks::check(chunk).map_or(0, |size| size.operations)).sum()
    }

    /// Returns about how many operations create the fields of an object.
    pub(crate) fn operations_for(object: &Map<String, Value>) -> u64 {
        fn count(value: &Value) -> u64 {
            1 + match value {
                Value::Array(items) => items.iter().map(count).sum(),
                Value::Object(object) => OpSetDocument::operations_for(object),
                _ => 0,
            }
        }
        let chars = object.get("$text").and_then(Value::as_str).map_or(0, str::len);
        chars as u64 + object.values().map(count).sum::<u64>()
    }

    /// Reads stored chunks.
    pub(crate) fn load(stored: &[Bytes]) -> FastPath<Self> {
        let fits = chunks::total(stored).is_some_and(|size| memory::fits(size.op_set_bytes()));
        fits.then(|| Self::new(OpSet::read(stored)?)).flatten().into()
    }

    pub(crate) fn new(op_set: OpSet) -> Option<Self> {
        op_set.unpacked().map(Box::new).map(Self)
    }

    /// Returns the head state, as [`HeadState::read`] does. `own` is the actor of this node. The op set stays usable.
    pub(crate) fn to_head_state(&self, own: &ActorId) -> Option<HeadState> {
        let op_set = &*self.0;
        if op_set.newest(op_set.changes.len()).len() != 1 || self.is_deleted() {
            return None;
        }
        let (mut state, _) =
            HeadState::with_values(&OpSetContent { op_set, present: &PresentOps::of(op_set) })?;
        state.set_history(
            own,
            op_set.changes.iter().map(|change| ChangeFacts {
                actor: &op_set.actors[change.actor as usize].id,
                seq: change.seq,
                last_op: u64::from(change.numbers.end) - 1,
                message: Some(&change.message),
                hash: &change.hash,
            }),
        );
        state.name_elements(&|written| {
            let op = op_set.object_op(&ObjId::Id(written.0, written.1.clone(), 0))?;
            let (number, actor) = op_set.id(op_set.target(op));
            Some(OpId(number.into(), op_set.actors[actor as usize].id.clone()))
        })?;
        Some(state)
    }

    /// Returns an estimate of the memory that the document uses, in bytes.
    pub(crate) fn weight_bytes(&self) -> usize {
        Size { bytes: self.0.bytes.len() as u64, ..self.size() }.op_set_bytes() as usize
    }

    fn size(&self) -> Size {
        self.0.size(0..self.0.changes.len())
    }

    /// Loads the document into Automerge. `bytes` is the size of its chunks.
    pub(crate) fn into_full(self, actor: &ActorId, bytes: usize) -> Option<Document> {
        let work_bytes = self.size().work_bytes();
        let automerge =
            memory::with_memory(work_bytes, || panics::caught(|| self.0.into_automerge())).ok()??;
        Some(Document { automerge: automerge.with_actor(actor.clone()), actor: actor.clone(), bytes })
    }

    pub(crate) fn heads(&self) -> Heads {
        self.0.heads()
    }

    pub(crate) fn changes_count(&self) -> u64 {
        self.0.changes.len() as u64
    }

    pub(crate) fn actors_count(&self) -> u64 {
        self.0.actors.len() as u64
    }

    pub(crate) fn fits_automerge(&self) -> bool {
        memory::fits(self.size().work_bytes())
    }

    pub(crate) fn is_deleted(&self) -> bool {
        let mut heads = self.0.newest(self.0.changes.len()).into_iter().map(|index| &self.0.changes[index]);
        heads.all(|change| self.0.deletes(change))
    }

    pub(crate) fn to_json(&self) -> Result<String, DocumentError> {
        Ok(print::map(&self.view(&PresentOps::of(&self.0))?))
    }

    pub(crate) fn used_keys(&self) -> Vec<UsedKey> {
        UsedKey::among(
            self.0.changes.iter().map(|change| (change.actor, Some(&*change.message), &change.hash)),
        )
    }

    fn view(&self, present: &PresentOps) -> Result<MapNode, DocumentError> {
        view::read(&OpSetContent { op_set: &self.0, present })
    }

    /// Makes the content equal to `object`, and returns the bytes of the new changes. They are empty if nothing changes.
    pub(crate) fn write(
        mut self,
        object: &Map<String, Value>,
        actor: &ActorId,
        intent: &Intent,
    ) -> Result<FastPath<(Self, Bytes)>, DocumentError> {
        let want = value::root_of_any_size(object)?;
        let present = PresentOps::of(&self.0);
        let have = self.view(&present)?;
        edit::check_size(&have, &want, intent)?;
        let mut writer = OpSetWriter::new(&mut self.0, &present);
        if edit::map(&mut writer, &have, &want).is_err() {
            return Ok(FastPath::Unsupported);
        }
        let parts = writer.finish();
        let draft =
            intent.draft_actor(self.0.actors.len() as u64).filter(|_| edit::adds_to_map(&have, &want));
        drop((have, want, present));
        if !parts.is_empty() {
            // Before the changes are encoded, so that a refusal is quick.
            let changes_count = self.0.changes.len() + parts.len() + usize::from(draft.is_some());
            check_history(changes_count as u64, self.0.values_count())?;
        }
        let new = match draft {
            _ if parts.is_empty() && !self.is_deleted() && !intent.needs_change() => Some(Vec::new()),
            _ if parts.is_empty() => self.0.stamp(actor, intent.now_ms, intent.note()),
            draft => {
                let mut edit =
                    OpSetEdit { op_set: &mut self.0, parts: &parts, draft: None, chunks: Vec::new() };
                repeats::commit(&mut edit, actor, intent, draft).ok().map(|()| edit.chunks)
            }
        };
        let Some(new) = new else { return Ok(FastPath::Unsupported) };
        chunks::check(&new)?;
        Ok(FastPath::Done((self, new.into())))
    }

    /// Deletes the document, and returns the bytes of the new changes. They are empty if it is deleted already.
    pub(crate) fn write_tombstone(mut self, actor: &ActorId, intent: &Intent) -> FastPath<(Self, Bytes)> {
        if self.is_deleted() {
            return FastPath::Done((self, Bytes::new()));
        }
        let (actor, messages) = intent.tombstone(actor);
        let stamps: Option<Vec<_>> =
            messages.map(|message| self.0.stamp(&actor, intent.now_ms, Some(message))).collect();
        stamps.map(|stamps| (self, stamps.concat().into())).into()
    }

    /// Adds the changes of a peer.
    pub(crate) fn merge(mut self, chunks: &Bytes) -> FastPath<(Self, Merged)> {
        self.add(chunks).map(|merged| (self, merged)).into()
    }

    fn add(&mut self, chunks: &Bytes) -> Option<Merged> {
        chunks::check(chunks).ok().filter(|size| memory::fits(size.op_set_bytes()))?;
        // Nodes send changes in causal order. The caller requests all that are missing.
        if chunks::split(chunks).ok()?.first().is_some_and(|first| self.0.lacks_deps(*first)) {
            return Some(Merged { missing: true, ..Merged::default() });
        }
        let added = self.0.add(chunks)?;
        let new = self.0.chunks(added);
        *self.0 = std::mem::take(&mut *self.0).unpacked()?;
        Some(Merged { new, ..Merged::default() })
    }

    /// Returns the whole history as one chunk, and checks that reading it gives the same changes. Returns `None` if that is larger
    /// than nodes accept, or than the memory allows; the document stays usable then.
    pub(crate) fn snapshot(&mut self) -> Result<Option<Bytes>, DocumentError> {
        let fits = |saved: &Bytes| chunks::check(saved).is_ok_and(|size| memory::fits(size.op_set_bytes()));
        let Some(saved) = self.0.save().filter(fits) else { return Ok(None) };
        let again = std::mem::take(&mut *self.0).reread(&saved);
        *self.0 = again.ok_or_else(|| chunks::bad("a saved history differs"))?;
        Ok(Some(saved))
    }
}

/// A write whose operations are in an op set, and belong to no change yet.
struct OpSetEdit<'a> {
    op_set: &'a mut OpSet,
    /// The operations of each change.
    parts: &'a [Range<usize>],
    /// The indexes of the first change and of the actor of the draft, if there is one.
    draft: Option<(usize, usize)>,
    /// The changes that were made so far.
    chunks: Vec<u8>,
}

impl PendingEdit for OpSetEdit<'_> {
    type Error = Unsupported;

    fn draft(&mut self, header: ChangeHeader<'_>) -> Result<(u64, ChangeHash), Unsupported> {
        let draft = (self.op_set.changes.len(), self.op_set.actors.len());
        self.commit(header)?;
        self.draft = Some(draft);
        self.chunks = Vec::new();
        self.op_set.changes.last().map(|last| (last.numbers.start.into(), last.hash)).ok_or(Unsupported)
    }

    fn commit(&mut self, header: ChangeHeader<'_>) -> Result<(), Unsupported> {
        let ChangeHeader { actor, now_ms, message } = header;
        let op_set = &mut *self.op_set;
        if let Some((first, index)) = self.draft {
            // A copy would need too much memory. So the draft becomes the shared change, and neither actor may have other changes.
            let draft =
                std::mem::replace(&mut op_set.actors.get_mut(index).ok_or(Unsupported)?.id, actor.clone());
            op_set.actor_indexes.remove(&draft);
            if op_set.actor_indexes.insert(actor.clone(), index as u32).is_some() {
                return Err(Unsupported);
            }
            self.chunks = (first..op_set.changes.len()).flat_map(|index| op_set.seal(index)).collect();
            return Ok(());
        }
        let last = message.unwrap_or_default();
        for (index, ops) in self.parts.iter().enumerate() {
            let message = if index + 1 < self.parts.len() { PART } else { &last };
            self.chunks.append(&mut op_set.add_own(ops.clone(), actor, now_ms, message).ok_or(Unsupported)?);
        }
        Ok(())
    }

    fn stamp(&mut self, header: ChangeHeader<'_>) -> Result<(), Unsupported> {
        let mut stamp = self.op_set.stamp(header.actor, header.now_ms, header.message).ok_or(Unsupported)?;
        self.chunks.append(&mut stamp);
        Ok(())
    }
}

impl OpSet {
    /// Returns the number of operations that a saved document has. Deletions are not among them.
    fn values_count(&self) -> u64 {
        self.operations.iter().filter(|op| !op.is_deletion()).count() as u64
    }

    /// Adds a change without operations, and returns its chunk.
    fn stamp(&mut self, actor: &ActorId, now_ms: u64, message: Option<String>) -> Option<Vec<u8>> {
        self.add_own(
            self.operations.len()..self.operations.len(),
            actor,
            now_ms,
            &message.unwrap_or_default(),
        )
    }

    /// Adds the change that has these ops and follows all others. Returns its chunk.
    pub(super) fn add_own(
        &mut self,
        ops: Range<usize>,
        actor: &ActorId,
        now_ms: u64,
        message: &str,
    ) -> Option<Vec<u8>> {
        let (index, actor) = (self.changes.len(), self.add_actor(actor.to_bytes()));
        let earlier = &self.actors[actor as usize].changes;
        let heads = self.newest(index).into_iter().map(|head| head as u32);
        let mut deps: Vec<u32> = heads.chain(earlier.last().copied()).collect();
        deps.sort_unstable_by_key(|dep| self.changes[*dep as usize].hash);
        deps.dedup();
        let first = self.number_after(&deps);
        self.changes.push(ChangeEntry {
            hash: ChangeHash([0; 32]),
            deps: deps.into(),
            actor,
            seq: earlier.len() as u64 + 1,
            seconds: seconds(now_ms),
            message: message.into(),
            numbers: first..first.checked_add(ops.len().try_into().ok()?)?,
            first_op: NO_OP,
        });
        self.place_ops(index, ops.start)?;
        self.operations[ops].iter_mut().for_each(|op| op.change = index as u32);
        self.check(index)?;
        Some(self.seal(index))
    }

    /// Computes the hash of a change again, and returns its chunk.
    fn seal(&mut self, index: usize) -> Vec<u8> {
        let (chunk, hash) = self.encode_change(index);
        self.change_indexes.remove(&std::mem::replace(&mut self.changes[index].hash, hash));
        self.change_indexes.insert(hash, index as u32);
        chunk
    }
}
