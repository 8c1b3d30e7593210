//! The values that the operations of one change create.

use automerge::{ActorId, ObjType, ScalarValue};

use super::present::{Fields, Present, PresentElement, PresentValue};
use crate::format::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use crate::json::value::Scalar;
use crate::limits;

/// All values, in the order of their operations.
pub(super) struct Made<'a> {
    /// The number of the last operation before the change.
    last_op: u64,
    actor: &'a ActorId,
    values: Vec<What>,
}

enum What {
    /// Also stands for values that were taken out.
    Nothing,
    Scalar(Scalar),
    /// The keys, and the indexes of their values. They are sorted when the value is taken.
    Map(Vec<(String, usize)>),
    List(Vec<usize>),
    /// The text, and the index of the operation that created its last character.
    Text(String, Option<usize>),
}

impl<'a> Made<'a> {
    /// Reads the operations of a change. Returns `None` if a value that the change creates is not created in order, or has an
    /// unknown type.
    pub(super) fn read(operations: &[Op], last_op: u64, actor: &'a ActorId) -> Option<Self> {
        let mut made = Self { last_op, actor, values: Vec::with_capacity(operations.len()) };
        for op in operations {
            let index = made.values.len();
            if let Some(parent) = made.index(&op.obj) {
                made.add(parent, op, index)?;
            }
            made.values.push(match &op.action {
                OpType::Make(ObjType::Map) => What::Map(Vec::new()),
                OpType::Make(ObjType::List) => What::List(Vec::new()),
                OpType::Make(ObjType::Text) => What::Text(String::new(), None),
                OpType::Put(ScalarValue::Unknown { .. }) => return None,
                OpType::Put(scalar) => What::Scalar(Scalar::read_owned(scalar)),
                OpType::Delete | OpType::Increment(_) => What::Nothing,
                _ => return None,
            });
        }
        Some(made)
    }

    /// Returns the index of an object; `None` if this change did not create it.
    pub(super) fn index(&self, object: &ObjectId) -> Option<usize> {
        match object {
            ObjectId::Id(id) => self.own(id),
            ObjectId::Root => None,
        }
    }

    fn own(&self, id: &OpId) -> Option<usize> {
        let index = id.0.checked_sub(self.last_op + 1)?;
        (id.1 == *self.actor).then(|| usize::try_from(index).ok()).flatten()
    }

    /// Adds the value with this index to an object that the change has created.
    fn add(&mut self, parent: usize, op: &Op, index: usize) -> Option<()> {
        if !op.pred.is_empty() || matches!(op.action, OpType::Delete | OpType::Increment(_)) {
            return None;
        }
        let after = match &op.key {
            Key::Map(_) | Key::Seq(ElementId::Head) => None,
            Key::Seq(ElementId::Id(id)) => Some(self.own(id)?),
        };
        match (self.values.get_mut(parent)?, &op.key) {
            (What::Map(fields), Key::Map(key)) if !op.insert && !key.is_empty() => {
                fields.push((key.as_str().to_owned(), index));
            }
            (What::List(items), Key::Seq(_)) if op.insert && items.last().copied() == after => {
                items.push(index);
            }
            (What::Text(text, last), Key::Seq(_)) if op.insert && *last == after => {
                let OpType::Put(ScalarValue::Str(character)) = &op.action else { return None };
                if character.chars().count() != 1 {
                    return None;
                }
                text.push_str(character);
                *last = Some(index);
            }
            _ => return None,
        }
        Some(())
    }

    /// Removes a value and returns it with all its content. The recursion ends at
    /// [`limits::DOCUMENT_DEPTH_LEVELS_MAX`].
    pub(super) fn take(&mut self, index: usize, level: usize) -> Option<PresentValue> {
        let what = std::mem::replace(self.values.get_mut(index)?, What::Nothing);
        if matches!(what, What::Map(_) | What::List(_)) && level > limits::DOCUMENT_DEPTH_LEVELS_MAX {
            return None;
        }
        let value = match what {
            What::Nothing => return None,
            What::Scalar(scalar) => Present::Scalar(scalar),
            What::Text(text, _) => Present::Text(text),
            What::List(items) => {
                let items = items.into_iter().map(|index| {
                    let field = self.take(index, level + 1)?;
                    Some(PresentElement { element: field.operation.clone(), field })
                });
                Present::List(items.collect::<Option<_>>()?)
            }
            What::Map(keys) => {
                let keys_count = keys.len();
                let fields = keys.into_iter().map(|(key, index)| Some((key, self.take(index, level + 1)?)));
                let fields: Fields = fields.collect::<Option<_>>()?;
                // If not, the change has written a key twice.
                if fields.len() != keys_count {
                    return None;
                }
                Present::Object(fields)
            }
        };
        Some(PresentValue::new(OpId(self.last_op + 1 + index as u64, self.actor.clone()), value))
    }
}
