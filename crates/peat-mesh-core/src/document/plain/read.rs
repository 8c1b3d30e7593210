//! Finds the present values, and the operations that wrote them, in a document with its whole history.

use std::collections::{HashMap, HashSet};

use automerge::legacy::{ElementId, Key, OpId};
use automerge::transaction::Transactable;
use automerge::{Automerge, AutomergeError, ChangeMetadata, ObjId, ObjType, Prop, ReadDoc, Value, ValueRef};

use super::present::{self, Fields, Present, PresentElement, PresentValue};
use super::{ACTOR_BYTES_MAX, ActorState, PlainDocument};
use crate::document::value::Scalar;
use crate::document::{Document, DocumentError, UsedKey, chunks, is_shared_actor};
use crate::limits;

impl PlainDocument {
    /// Returns the plain form of a document. The document must not be used any more then.
    ///
    /// Returns `None` if only Automerge can change the document: it has several heads, is deleted or large, or several objects were
    /// created under one key at the same time.
    ///
    /// # Errors
    /// When Automerge fails. The document must be loaded again then.
    pub(crate) fn read(document: &mut Document) -> Result<Option<Self>, DocumentError> {
        let automerge = &document.automerge;
        let &[head] = automerge.get_heads().as_slice() else { return Ok(None) };
        if document.is_deleted() {
            return Ok(None);
        }
        let mut values = Values { automerge, content_bytes: 0, lists: Vec::new() };
        let Some(mut fields) = values.fields(&ObjId::Root, 1) else { return Ok(None) };
        let fields_bytes = present::weight_bytes(&fields);
        if fields_bytes > limits::PLAIN_MEMORY_BYTES_MAX {
            return Ok(None);
        }
        let lists = values.lists;
        let last_op = automerge.get_change_meta_by_hash(&head).map_or(0, |change| change.max_op);
        let changes = automerge.get_changes_meta(&[]);
        let (authors, lacks_authors) = authors(document, &changes);
        let actors_count = changes.iter().filter(|change| change.seq == 1).count() as u64;
        let used_keys = UsedKey::all(&changes);
        let used_keys = used_keys[used_keys.len().saturating_sub(limits::USED_KEYS_COUNT_MAX)..].to_vec();
        drop(changes);
        if !lists.is_empty() {
            let elements = elements(document, &lists)?;
            fields
                .values_mut()
                .try_for_each(|field| name_elements(field, &elements))
                .ok_or_else(|| chunks::bad("a list has an element without an id"))?;
        }
        Ok(Some(Self {
            fields,
            head: Some(head),
            fields_bytes,
            last_op,
            authors,
            lacks_authors,
            actors_count,
            used_keys,
        }))
    }
}

/// Returns the last changes of the newest authors and of this node, and whether there are others.
fn authors(document: &Document, changes: &[ChangeMetadata<'_>]) -> (Vec<ActorState>, bool) {
    let changes = changes.iter().filter(|change| !is_shared_actor(change.actor.to_bytes()));
    let mut seen = HashSet::new();
    let mut authors = Vec::new();
    for change in changes.rev().filter(|change| seen.insert(change.actor.as_ref())) {
        if authors.len() < limits::PLAIN_AUTHORS_COUNT_MAX || *change.actor == document.actor {
            let actor = change.actor.as_ref().clone();
            authors.push(ActorState { actor, changes_count: change.seq, last: change.hash });
        }
    }
    authors.reverse();
    let lacks_authors = authors.len() < seen.len();
    (authors, lacks_authors)
}

struct Values<'a> {
    automerge: &'a Automerge,
    /// Size of the keys and values so far, as [`operations::fit`](super::operations::fit) counts them.
    content_bytes: usize,
    /// All lists that are not empty, and their lengths. Lists inside of others come first.
    lists: Vec<(ObjId, usize)>,
}

impl Values<'_> {
    fn fields(&mut self, object: &ObjId, level: usize) -> Option<Fields> {
        let automerge = self.automerge;
        let field = |item: automerge::iter::MapRangeItem<'_>| {
            let key = item.key.to_string();
            self.take(key.len())?;
            if key.is_empty() {
                return None;
            }
            let prop = item.conflict.then(|| Prop::Map(key.clone()));
            Some((key, self.field(object, &item.id(), item.value, prop, level)?))
        };
        automerge.map_range(object, ..).map(field).collect()
    }

    fn items(&mut self, list: &ObjId, level: usize) -> Option<Vec<PresentElement>> {
        let automerge = self.automerge;
        let item = |item: automerge::iter::ListRangeItem<'_>| {
            let prop = item.conflict.then_some(Prop::Seq(item.index));
            let field = self.field(list, &item.id(), item.value, prop, level)?;
            // `name_elements` corrects the id.
            Some(PresentElement { element: field.operation.clone(), field })
        };
        let items: Vec<PresentElement> = automerge.list_range(list, ..).map(item).collect::<Option<_>>()?;
        if !items.is_empty() {
            self.lists.push((list.clone(), items.len()));
        }
        Some(items)
    }

    /// Reads a value. `conflict` is its place if it hides others there.
    fn field(
        &mut self,
        parent: &ObjId,
        id: &ObjId,
        value: ValueRef<'_>,
        conflict: Option<Prop>,
        level: usize,
    ) -> Option<PresentValue> {
        let hidden = match conflict {
            Some(prop) => self.hidden(parent, id, prop, matches!(value, ValueRef::Object(ObjType::Map)))?,
            None => Box::default(),
        };
        let is_nested = matches!(value, ValueRef::Object(ObjType::Map | ObjType::List));
        if is_nested && level >= limits::DOCUMENT_DEPTH_LEVELS_MAX {
            return None;
        }
        let value = match value {
            ValueRef::Scalar(scalar) => Present::Scalar(Scalar::read(scalar)),
            ValueRef::Object(ObjType::Map) => Present::Object(self.fields(id, level + 1)?),
            ValueRef::Object(ObjType::List) => Present::List(self.items(id, level + 1)?),
            ValueRef::Object(ObjType::Text) => {
                self.take(self.automerge.length(id))?;
                Present::Text(self.automerge.text(id).ok()?)
            }
            ValueRef::Object(ObjType::Table) => return None,
        };
        match &value {
            Present::Scalar(Scalar::Str(text)) => self.take(text.len())?,
            Present::Scalar(Scalar::Bytes(bytes)) => self.take(bytes.len())?,
            Present::Scalar(_) => self.take(size_of::<u64>())?,
            // An element, or an empty object.
            _ => self.take(1)?,
        }
        Some(PresentValue { operation: operation(id)?, hidden, value })
    }

    /// Returns the operations that wrote other values at the same time. Returns `None` if clients see more than one of the values.
    fn hidden(&self, parent: &ObjId, shown: &ObjId, prop: Prop, is_map: bool) -> Option<Box<[OpId]>> {
        let mut hidden = Vec::new();
        for (value, id) in self.automerge.get_all(parent, prop).ok()? {
            if id == *shown {
                continue;
            }
            // Objects with the same key are shown as one.
            if is_map && matches!(value, Value::Object(ObjType::Map | ObjType::Table)) {
                return None;
            }
            hidden.push(operation(&id)?);
        }
        hidden.sort_unstable();
        let is_newest = hidden.last().is_none_or(|last| operation(shown).is_some_and(|shown| *last < shown));
        is_newest.then(|| hidden.into())
    }

    /// Returns `None` if the document is too large.
    fn take(&mut self, bytes: usize) -> Option<()> {
        self.content_bytes = self.content_bytes.saturating_add(bytes);
        (self.content_bytes <= limits::PLAIN_DOCUMENT_BYTES_MAX).then_some(())
    }
}

fn operation(id: &ObjId) -> Option<OpId> {
    match id {
        ObjId::Id(number, actor, _) if actor.to_bytes().len() <= ACTOR_BYTES_MAX => {
            Some(OpId(*number, actor.clone()))
        }
        _ => None,
    }
}

/// Returns the id of the element for each operation that wrote its present value.
///
/// Automerge tells these ids only in changes. So this deletes all elements.
fn elements(document: &mut Document, lists: &[(ObjId, usize)]) -> Result<HashMap<OpId, OpId>, DocumentError> {
    let hash = document.with_room(|automerge| {
        let mut tx = automerge.transaction();
        for (list, items_count) in lists {
            (0..*items_count).rev().try_for_each(|at| tx.delete(list, at))?;
        }
        Ok::<_, AutomergeError>(tx.commit().0)
    })?;
    let change = hash.and_then(|hash| document.automerge.get_change_by_hash(&hash));
    let operations = change.map(|change| change.decode().operations).unwrap_or_default();
    let mut elements = HashMap::new();
    for op in operations {
        if let Key::Seq(ElementId::Id(element)) = &op.key {
            elements.extend(op.pred.iter().map(|written| (written.clone(), element.clone())));
        }
    }
    Ok(elements)
}

/// Writes the ids of the elements of all lists in a value. Returns `None` if one is missing.
fn name_elements(field: &mut PresentValue, elements: &HashMap<OpId, OpId>) -> Option<()> {
    match &mut field.value {
        Present::Scalar(_) | Present::Text(_) => Some(()),
        Present::Object(fields) => fields.values_mut().try_for_each(|field| name_elements(field, elements)),
        Present::List(items) => items.iter_mut().try_for_each(|item| {
            item.element = elements.get(&item.field.operation)?.clone();
            name_elements(&mut item.field, elements)
        }),
    }
}
