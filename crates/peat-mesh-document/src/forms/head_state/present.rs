//! The present values of a document, each with the operations that a next change must name.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use automerge::ObjId;

use crate::format::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use crate::json::print::{put_list, put_map, put_scalar, put_tagged};
use crate::json::value::{Scalar, WantedContent};
use crate::json::view::{self, MapNode, ViewValue};

pub(crate) type Fields = BTreeMap<String, PresentValue>;

/// The value of a field or of an element of a list.
#[derive(Debug, Clone)]
pub(crate) struct PresentValue {
    /// The operation that wrote the value.
    pub(super) operation: OpId,
    /// Earlier operations that wrote other values at the same time. They are hidden until the next change removes them.
    pub(super) hidden: Box<[OpId]>,
    pub(crate) value: Present,
}

#[derive(Debug, Clone)]
pub(crate) enum Present {
    Scalar(Scalar),
    Text(String),
    List(Vec<PresentElement>),
    Object(Fields),
}

/// An element of a list.
#[derive(Debug, Clone)]
pub(crate) struct PresentElement {
    /// The operation that inserted the element.
    pub(super) element: OpId,
    pub(crate) field: PresentValue,
}

/// Number of fields in a node of a `BTreeMap`.
const NODE_FIELDS_COUNT: usize = 11;

/// Returns an estimate of the memory of an object, in bytes.
pub(super) fn weight_bytes(fields: &Fields) -> usize {
    // A node is at least half full, except for a single one.
    let nodes_count = fields.len().div_ceil(NODE_FIELDS_COUNT / 2 + 1);
    let values_bytes: usize = fields.iter().map(|(key, field)| key.len() + field.heap_bytes()).sum();
    nodes_count * NODE_FIELDS_COUNT * size_of::<(String, PresentValue)>() + values_bytes
}

impl PresentValue {
    pub(super) fn new(operation: OpId, value: Present) -> Self {
        Self { operation, hidden: Box::default(), value }
    }

    /// Returns the operations that the next change of the value replaces, in the order of Automerge.
    pub(super) fn operations(&self) -> impl Iterator<Item = &OpId> {
        self.hidden.iter().chain([&self.operation])
    }

    /// Returns an estimate of the memory beside the field itself, in bytes.
    fn heap_bytes(&self) -> usize {
        let value = match &self.value {
            Present::Scalar(Scalar::Str(text)) | Present::Text(text) => text.len(),
            Present::Scalar(Scalar::Bytes(bytes)) => bytes.len(),
            Present::Scalar(_) => 0,
            Present::List(items) => {
                let values = items.iter().map(|item| item.field.heap_bytes()).sum::<usize>();
                items.capacity() * size_of::<PresentElement>() + values
            }
            Present::Object(fields) => weight_bytes(fields),
        };
        value + self.hidden.len() * size_of::<OpId>()
    }

    /// Returns the object or list with this id, if it is this value or inside of it. `level` is that of the value.
    fn find(&mut self, id: &OpId, level: usize) -> Option<(EditTarget<'_>, usize)> {
        let is_wanted = self.operation == *id;
        match &mut self.value {
            Present::Object(fields) => match is_wanted {
                true => Some((EditTarget::Object(fields), level)),
                false => fields.values_mut().find_map(|field| field.find(id, level + 1)),
            },
            Present::List(items) => match is_wanted {
                true => Some((EditTarget::List(items), level)),
                false => items.iter_mut().find_map(|item| item.field.find(id, level + 1)),
            },
            Present::Scalar(_) | Present::Text(_) => None,
        }
    }

    /// Replaces the value, or adds to a counter. Returns `None` if the operation does not fit.
    fn change(&mut self, op: &Op, next: impl FnOnce() -> Option<Self>) -> Option<()> {
        match (&op.action, &mut self.value) {
            (OpType::Increment(by), Present::Scalar(Scalar::Counter(count))) if self.hidden.is_empty() => {
                *count = count.checked_add(*by)?;
            }
            (OpType::Increment(_), _) => return None,
            _ => *self = next()?,
        }
        Some(())
    }
}

impl Present {
    /// Returns the value in the form in which lists are compared, without the ids of objects.
    pub(super) fn to_node(&self) -> ViewValue {
        match self {
            Self::Scalar(scalar) => ViewValue::Scalar(scalar.clone()),
            Self::Text(text) => ViewValue::Text(ObjId::Root.into(), text.clone()),
            Self::List(items) => ViewValue::List(
                ObjId::Root.into(),
                items.iter().map(|item| item.field.value.to_node()).collect(),
            ),
            Self::Object(fields) => {
                let field = |(key, field): (&String, &PresentValue)| {
                    (
                        key.clone(),
                        view::ViewField { node: field.value.to_node(), home: 0, also: Box::default() },
                    )
                };
                ViewValue::Map(MapNode { ids: Vec::new(), fields: fields.iter().map(field).collect() })
            }
        }
    }

    /// Returns whether clients see exactly this content.
    pub(super) fn is(&self, content: &WantedContent) -> bool {
        match (self, content) {
            (Self::Scalar(have), WantedContent::Scalar(want)) => have == want,
            (Self::Text(have), WantedContent::Text(want)) => have == want,
            (Self::List(have), WantedContent::List(want)) => {
                have.len() == want.len()
                    && have.iter().zip(want).all(|(item, content)| item.field.value.is(content))
            }
            (Self::Object(have), WantedContent::Map(want)) => {
                have.len() == want.len()
                    && have.iter().zip(want).all(|((have_key, field), (want_key, content))| {
                        have_key == want_key && field.value.is(content)
                    })
            }
            _ => false,
        }
    }
}

/// An object or list that a change edits.
pub(super) enum EditTarget<'a> {
    Object(&'a mut Fields),
    List(&'a mut Vec<PresentElement>),
}

impl<'a> EditTarget<'a> {
    /// Finds an object or list of a document. Also returns its level.
    pub(super) fn find(root: &'a mut Fields, id: &ObjectId) -> Option<(Self, usize)> {
        match id {
            ObjectId::Root => Some((Self::Object(root), 1)),
            ObjectId::Id(id) => root.values_mut().find_map(|field| field.find(id, 2)),
        }
    }

    /// Applies an operation with this id. `next` returns the value that it creates.
    ///
    /// Returns `None` if Automerge must do it: the operation does not replace all that is there, or names a deleted element.
    pub(super) fn change(
        &mut self,
        op: &Op,
        id: OpId,
        next: impl FnOnce() -> Option<PresentValue>,
    ) -> Option<()> {
        let is_delete = op.action == OpType::Delete;
        match (self, &op.key) {
            (Self::Object(fields), Key::Map(key)) if !op.insert && !key.is_empty() => {
                match fields.entry(key.as_str().to_owned()) {
                    Entry::Vacant(place) if op.pred.is_empty() && !is_delete => _ = place.insert(next()?),
                    Entry::Occupied(place) if !op.pred.iter().eq(place.get().operations()) => return None,
                    Entry::Occupied(place) if is_delete => _ = place.remove(),
                    Entry::Occupied(mut place) => place.get_mut().change(op, next)?,
                    Entry::Vacant(_) => return None,
                }
            }
            (Self::List(items), Key::Seq(element)) => {
                let at = match element {
                    ElementId::Head => None,
                    ElementId::Id(id) => Some(items.iter().position(|item| item.element == *id)?),
                };
                if op.insert {
                    // Of all elements after the named one, the newest comes first.
                    let field = (op.pred.is_empty() && !is_delete).then(next).flatten()?;
                    items.insert(at.map_or(0, |at| at + 1), PresentElement { element: id, field });
                } else if !op.pred.iter().eq(items[at?].field.operations()) {
                    return None;
                } else if is_delete {
                    items.remove(at?);
                } else {
                    items[at?].field.change(op, next)?;
                }
            }
            _ => return None,
        }
        Some(())
    }
}

/// Returns the fields as JSON text.
pub(super) fn to_json(fields: &Fields) -> String {
    let mut text = String::with_capacity(fields.len() * 32 + 2);
    put_map(&mut text, fields.iter().map(|(key, field)| (key, &field.value)), put_present);
    text
}

fn put_present(text: &mut String, value: &Present) {
    match value {
        Present::Scalar(scalar) => put_scalar(text, scalar),
        Present::Text(string) => put_tagged(text, "$text", string),
        Present::List(items) => {
            put_list(text, items, |text, item| put_present(text, &item.field.value));
        }
        Present::Object(fields) => {
            put_map(text, fields.iter().map(|(key, field)| (key, &field.value)), put_present);
        }
    }
}
