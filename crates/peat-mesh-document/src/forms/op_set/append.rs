//! Changes that only add characters to the end of a text. Automerge makes them again instead of applying them.
//!
//! To apply a change, Automerge reads all operations of its text. For the parts of a long text, that takes quadratic time.

use automerge::transaction::{CommitOptions, Transactable};
use automerge::{ActorId, Automerge, ChangeHash, ObjId, ReadDoc};

use super::{NO_OP, OpSet};
use crate::format::columns::{actions, types};

/// Fewest characters for which a change is made again.
const CHARS_COUNT_MIN: usize = 1024;

/// What is needed to make a change again.
#[derive(Debug)]
pub(super) struct TextAppend {
    hash: ChangeHash,
    actor: ActorId,
    seconds: i64,
    message: Box<str>,
    text: ObjId,
    chars: String,
}

impl OpSet {
    /// Returns a change that inserts many characters in a row, and does nothing else. The change must not be packed.
    pub(super) fn text_append(&self, index: usize) -> Option<TextAppend> {
        let change = Some(&self.changes[index]).filter(|change| change.numbers.len() >= CHARS_COUNT_MIN)?;
        let object = Some(self.op(change.first_op).object).filter(|object| *object != NO_OP)?;
        if u64::from(self.op(object).action) != actions::MAKE_TEXT {
            return None;
        }
        let mut chars = Vec::with_capacity(change.numbers.len());
        for index in change.ops() {
            let op = self.op(index);
            let is_next =
                op.is_insert && op.object == object && (index == change.first_op || op.key == index - 1);
            if !is_next || op.kind() != types::STRING {
                return None;
            }
            chars.extend_from_slice(self.value(op));
        }
        Some(TextAppend {
            hash: change.hash,
            actor: self.actors[change.actor as usize].id.clone(),
            seconds: change.seconds,
            message: change.message.clone(),
            text: self.object_id(object),
            chars: String::from_utf8(chars).ok()?,
        })
    }
}

impl TextAppend {
    /// Returns the document with the change. Returns `None` if the hash differs: the characters belong somewhere else, or the
    /// document has concurrent changes.
    pub(super) fn added_to(&self, automerge: &Automerge) -> Option<Automerge> {
        let mut next = automerge.clone().with_actor(self.actor.clone());
        let mut tx = next.transaction();
        tx.splice_text(&self.text, automerge.length(&self.text), 0, &self.chars).ok()?;
        let mut options = CommitOptions::default().with_time(self.seconds);
        options.message = (!self.message.is_empty()).then(|| self.message.to_string());
        let is_same = tx.commit_with(options).0 == Some(self.hash);
        is_same.then(|| next.with_actor(automerge.get_actor().clone()))
    }
}

#[cfg(test)]
mod tests {
    use automerge::{ObjType, ROOT};

    use super::*;

    #[test]
    fn only_characters_at_the_end_of_a_text_are_made_again() {
        let mut automerge = crate::Document::new(&ActorId::from([1; 16])).automerge;
        let text = automerge.transact(|tx| tx.put_object(ROOT, "body", ObjType::Text)).unwrap().result;
        let (chars, mut states) = ("aä😀".repeat(CHARS_COUNT_MIN), vec![automerge.clone()]);
        for (at, deleted, actor) in [(0, 0, 1), (3 * CHARS_COUNT_MIN, 0, 2), (7, 0, 1), (7, 1, 1)] {
            automerge.set_actor(ActorId::from([actor; 16]));
            automerge.transact(|tx| tx.splice_text(&text, at, deleted, &chars)).unwrap();
            states.push(automerge.clone());
        }
        let op_set = OpSet::read(&[automerge.save().into()]).unwrap();
        let made = |index: usize| op_set.text_append(index).unwrap().added_to(&states[index - 1]);
        for index in [1, 2] {
            assert_eq!(made(index).unwrap().save(), states[index].save());
        }
        assert!(made(3).is_none(), "in the middle");
        assert!(op_set.text_append(0).is_none() && op_set.text_append(4).is_none());
    }
}
