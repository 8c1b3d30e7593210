//! Finds the present values, and the operations that wrote them, in a document with its whole history.

use std::collections::{HashMap, HashSet};

use automerge::transaction::Transactable;
use automerge::{ActorId, AutomergeError, ChangeHash, ObjId, ObjType, ReadDoc};

use super::present::{self, Fields, Present, PresentElement, PresentValue};
use super::{ACTOR_BYTES_MAX, ActorState, HeadState};
use crate::format::chunks;
use crate::format::legacy::{ElementId, Key, OpId};
use crate::json::value::Scalar;
use crate::json::view::{Candidate, ValueSource, ViewKind};
use crate::{Document, DocumentError, UsedKey, is_shared_actor, limits};

/// What the head state needs of a change.
pub(crate) struct ChangeFacts<'a> {
    pub(crate) actor: &'a ActorId,
    pub(crate) seq: u64,
    pub(crate) last_op: u64,
    pub(crate) message: Option<&'a str>,
    pub(crate) hash: &'a ChangeHash,
}

/// Lists that are not empty, and their lengths. Lists inside of others come first.
type ListLengths = Vec<(ObjId, usize)>;

impl HeadState {
    /// Returns the head state of a document. The document must not be used any more then.
    ///
    /// Returns `None` if the document needs its history: it has several heads, is deleted or large, or several objects were
    /// created under one key at the same time.
    ///
    /// # Errors
    /// When Automerge fails. The document must be loaded again then.
    pub(crate) fn read(document: &mut Document) -> Result<Option<Self>, DocumentError> {
        if document.automerge.get_heads().len() != 1 || document.is_deleted() {
            return Ok(None);
        }
        let Some((mut state, lists)) = Self::with_values(&document.automerge) else { return Ok(None) };
        let changes = document.automerge.get_changes_meta(&[]);
        state.set_history(
            &document.actor,
            changes.iter().map(|change| ChangeFacts {
                actor: &change.actor,
                seq: change.seq,
                last_op: change.max_op,
                message: change.message.as_deref(),
                hash: &change.hash,
            }),
        );
        drop(changes);
        if !lists.is_empty() {
            let elements = elements(document, &lists)?;
            state
                .name_elements(&|written| elements.get(written).cloned())
                .ok_or_else(|| chunks::bad("a list has an element without an id"))?;
        }
        Ok(Some(state))
    }

    /// Reads the content. The caller must set the history, and name the elements.
    pub(crate) fn with_values(source: &dyn ValueSource) -> Option<(Self, ListLengths)> {
        let mut values = Values { source, content_bytes: 0, lists: Vec::new() };
        let fields = values.fields(&ObjId::Root, 1)?;
        let fields_bytes = present::weight_bytes(&fields);
        let state = Self { fields, fields_bytes, ..Self::default() };
        (fields_bytes <= limits::HEAD_STATE_MEMORY_BYTES_MAX).then_some((state, values.lists))
    }

    /// Takes the head, the keys, and the last changes of the newest authors and of this node. The changes must be in causal order,
    /// and have one head.
    pub(crate) fn set_history<'a>(
        &mut self,
        own: &ActorId,
        changes: impl DoubleEndedIterator<Item = ChangeFacts<'a>> + Clone,
    ) {
        if let Some(head) = changes.clone().next_back() {
            (self.head, self.last_op) = (Some(*head.hash), head.last_op);
        }
        self.actors_count = changes.clone().filter(|change| change.seq == 1).count() as u64;
        let keys = UsedKey::among(changes.clone().map(|change| (change.actor, change.message, change.hash)));
        self.used_keys = keys[keys.len().saturating_sub(limits::USED_KEYS_COUNT_MAX)..].to_vec();
        let changes = changes.filter(|change| !is_shared_actor(change.actor.to_bytes()));
        let mut seen = HashSet::new();
        for change in changes.rev().filter(|change| seen.insert(change.actor)) {
            if self.authors.len() < limits::HEAD_STATE_AUTHORS_COUNT_MAX || change.actor == own {
                self.authors.push(ActorState {
                    actor: change.actor.clone(),
                    changes_count: change.seq,
                    last: *change.hash,
                });
            }
        }
        self.authors.reverse();
        self.lacks_authors = self.authors.len() < seen.len();
    }

    /// Sets the ids of the elements of all lists. Returns `None` if one is missing.
    pub(crate) fn name_elements(&mut self, element: ElementOf<'_>) -> Option<()> {
        self.fields.values_mut().try_for_each(|field| name_elements(field, element))
    }
}

/// Returns the element whose value an operation has written.
type ElementOf<'a> = &'a dyn Fn(&OpId) -> Option<OpId>;

struct Values<'a> {
    source: &'a dyn ValueSource,
    /// Size of the keys and values so far, as [`fit`](crate::json::value::fit) counts them.
    content_bytes: usize,
    lists: ListLengths,
}

impl Values<'_> {
    /// Reads the values of an object until one does not fit a head state.
    fn each(
        &mut self,
        object: &ObjId,
        kind: ObjType,
        level: usize,
        mut add: impl FnMut(&str, PresentValue),
    ) -> Option<()> {
        let source = self.source;
        let mut visit = |key: &str, values: &mut Vec<Candidate>| {
            let is_valid = kind == ObjType::List || !key.is_empty();
            let field = self.take(key.len()).filter(|()| is_valid).and_then(|()| self.field(values, level));
            field.map(|field| add(key, field)).ok_or_else(|| chunks::bad("not simple"))
        };
        source.for_each(object, kind, &mut visit).ok()
    }

    fn fields(&mut self, object: &ObjId, level: usize) -> Option<Fields> {
        let mut fields = Fields::new();
        self.each(object, ObjType::Map, level, |key, field| _ = fields.insert(key.to_owned(), field))?;
        Some(fields)
    }

    fn items(&mut self, list: &ObjId, level: usize) -> Option<Vec<PresentElement>> {
        let mut items = Vec::new();
        // `name_elements` corrects the id.
        self.each(list, ObjType::List, level, |_, field| {
            items.push(PresentElement { element: field.operation.clone(), field })
        })?;
        if !items.is_empty() {
            self.lists.push((list.clone(), items.len()));
        }
        Some(items)
    }

    /// Reads the newest of concurrent values. Returns `None` if clients see more than one of them.
    fn field(&mut self, values: &mut Vec<Candidate>, level: usize) -> Option<PresentValue> {
        let Candidate { id, kind, .. } = Candidate::take_newest(values)?;
        let value = match kind {
            ViewKind::Scalar(scalar) => Present::Scalar(scalar),
            ViewKind::Object(ObjType::Text) => {
                let text = self.source.chars(&id).ok()?;
                self.take(text.chars().count())?;
                Present::Text(text)
            }
            ViewKind::Object(_) if level >= limits::DOCUMENT_DEPTH_LEVELS_MAX => return None,
            ViewKind::Object(ObjType::List) => Present::List(self.items(&id, level + 1)?),
            // Objects with the same key are shown as one.
            ViewKind::Object(ObjType::Map) if !values.iter().any(Candidate::is_map) => {
                Present::Object(self.fields(&id, level + 1)?)
            }
            ViewKind::Object(_) => return None,
        };
        match &value {
            Present::Scalar(Scalar::Str(text)) => self.take(text.len())?,
            Present::Scalar(Scalar::Bytes(bytes)) => self.take(bytes.len())?,
            Present::Scalar(_) => self.take(size_of::<u64>())?,
            // An element, or an empty object.
            _ => self.take(1)?,
        }
        let hidden = values.iter().map(|other| operation(&other.id)).collect::<Option<_>>()?;
        Some(PresentValue { operation: operation(&id)?, hidden, value })
    }

    /// Returns `None` if the document is too large.
    fn take(&mut self, bytes: usize) -> Option<()> {
        self.content_bytes = self.content_bytes.saturating_add(bytes);
        (self.content_bytes <= limits::HEAD_STATE_BYTES_MAX).then_some(())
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

fn name_elements(field: &mut PresentValue, elements: ElementOf<'_>) -> Option<()> {
    match &mut field.value {
        Present::Scalar(_) | Present::Text(_) => Some(()),
        Present::Object(fields) => fields.values_mut().try_for_each(|field| name_elements(field, elements)),
        Present::List(items) => items.iter_mut().try_for_each(|item| {
            item.element = elements(&item.field.operation)?;
            name_elements(&mut item.field, elements)
        }),
    }
}
