//! Reads an Automerge document into a tree of the content that clients see.
//!
//! Maps that replicas created concurrently under one key are read as one map (see [`crate::document`]). The tree
//! has the Automerge object ids, so that `edit` can change the objects. All values of a key are read only where
//! Automerge reports a conflict, which is rare.

use std::borrow::Cow;
use std::collections::BTreeMap;

use automerge::{ObjId, ObjType, ReadDoc, Value, ValueRef};

use super::DocumentError;
use super::value::{CHARS_PER_ELEMENT, Scalar, WantedContent};
use crate::limits;

/// One value of the document.
#[derive(Debug)]
pub(super) enum ViewValue {
    Scalar(Scalar),
    Text(ObjId, String),
    List(ObjId, Vec<ViewValue>),
    Map(MapNode),
}

/// One object as clients see it: the union of one or more Automerge maps.
#[derive(Debug)]
pub(super) struct MapNode {
    /// The maps, in the order of the operations that created them. Automerge shows the last one.
    pub(super) ids: Vec<ObjId>,
    pub(super) fields: BTreeMap<String, ViewField>,
}

/// A value, and the maps that have values for its key.
#[derive(Debug)]
pub(super) struct ViewField {
    pub(super) node: ViewValue,
    /// Index of the map with the winning value, in [`MapNode::ids`].
    pub(super) home: usize,
    /// Indexes of the other maps that have a value for this key.
    pub(super) also: Vec<usize>,
}

impl ViewValue {
    /// Returns a content in the form in which lists are compared, without the ids of objects.
    pub(super) fn of(content: &WantedContent) -> Self {
        match content {
            WantedContent::Scalar(scalar) => ViewValue::Scalar(scalar.clone()),
            WantedContent::Text(text) => ViewValue::Text(ObjId::Root, text.clone()),
            WantedContent::List(items) => {
                ViewValue::List(ObjId::Root, items.iter().map(ViewValue::of).collect())
            }
            WantedContent::Map(fields) => {
                let field = |value| ViewField { node: ViewValue::of(value), home: 0, also: Vec::new() };
                let fields = fields.iter().map(|(key, value)| (key.clone(), field(value))).collect();
                ViewValue::Map(MapNode { ids: Vec::new(), fields })
            }
        }
    }

    /// Returns the same number as for equal [`WantedContent`].
    fn elements_count(&self) -> usize {
        1 + match self {
            ViewValue::Scalar(_) => 0,
            ViewValue::Text(_, text) => text.chars().count() / CHARS_PER_ELEMENT,
            ViewValue::List(_, items) => items.iter().map(ViewValue::elements_count).sum(),
            ViewValue::Map(map) => map.elements_count(),
        }
    }

    /// Returns whether clients see exactly this content.
    pub(super) fn is(&self, content: &WantedContent) -> bool {
        match (self, content) {
            (ViewValue::Scalar(have), WantedContent::Scalar(want)) => have == want,
            (ViewValue::Text(_, have), WantedContent::Text(want)) => have == want,
            (ViewValue::List(_, have), WantedContent::List(want)) => {
                have.len() == want.len() && have.iter().zip(want).all(|(have, want)| have.is(want))
            }
            (ViewValue::Map(have), WantedContent::Map(want)) => have.is(want),
            _ => false,
        }
    }
}

impl MapNode {
    pub(super) fn elements_count(&self) -> usize {
        self.fields.values().map(|field| field.node.elements_count()).sum()
    }

    pub(super) fn is(&self, want: &BTreeMap<String, WantedContent>) -> bool {
        self.fields.len() == want.len()
            && self
                .fields
                .iter()
                .zip(want)
                .all(|((have_key, have), (want_key, want))| have_key == want_key && have.node.is(want))
    }
}

/// Reads the whole document.
pub(super) fn read(doc: &impl ReadDoc) -> Result<MapNode, DocumentError> {
    map(doc, vec![automerge::ROOT], 1)
}

/// Reads one of several concurrent values alone. `operation` is the one that wrote it.
pub(super) fn value(
    doc: &impl ReadDoc,
    value: Value<'_>,
    operation: ObjId,
) -> Result<ViewValue, DocumentError> {
    match value {
        Value::Scalar(scalar) => Ok(ViewValue::Scalar(Scalar::read_owned(&scalar))),
        Value::Object(kind) => object(doc, vec![operation], kind, 1),
    }
}

/// One of several concurrent values of a key or list element.
struct Candidate {
    id: ObjId,
    home: usize,
    kind: ViewKind,
}

enum ViewKind {
    Scalar(Scalar),
    Object(ObjType),
}

fn map(doc: &impl ReadDoc, ids: Vec<ObjId>, level: usize) -> Result<MapNode, DocumentError> {
    check_level(level)?;
    let fields = match ids.as_slice() {
        [id] => map_of_one(doc, id, level)?,
        ids => map_of_many(doc, ids, level)?,
    };
    Ok(MapNode { ids, fields })
}

/// Reads the fields of a single map. This is the usual case.
fn map_of_one(
    doc: &impl ReadDoc,
    id: &ObjId,
    level: usize,
) -> Result<BTreeMap<String, ViewField>, DocumentError> {
    let mut fields = BTreeMap::new();
    for item in doc.map_range(id, ..) {
        let node = if item.conflict {
            let mut candidates = Vec::new();
            all_values(doc, id, &*item.key, 0, &mut candidates)?;
            winner(doc, candidates, level)?.0
        } else {
            match item.value {
                ValueRef::Scalar(scalar) => ViewValue::Scalar(Scalar::read(scalar)),
                ValueRef::Object(kind) => object(doc, vec![item.id()], kind, level)?,
            }
        };
        let field = ViewField { node, home: 0, also: Vec::new() };
        fields.insert(item.key.into_owned(), field);
    }
    Ok(fields)
}

fn map_of_many(
    doc: &impl ReadDoc,
    ids: &[ObjId],
    level: usize,
) -> Result<BTreeMap<String, ViewField>, DocumentError> {
    let mut candidates: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    for (home, id) in ids.iter().enumerate() {
        for item in doc.map_range(id, ..) {
            let values = candidates.entry(item.key.to_string()).or_default();
            if item.conflict {
                all_values(doc, id, &*item.key, home, values)?;
            } else {
                values.push(Candidate {
                    id: item.id(),
                    home,
                    kind: match item.value {
                        ValueRef::Scalar(scalar) => ViewKind::Scalar(Scalar::read(scalar)),
                        ValueRef::Object(kind) => ViewKind::Object(kind),
                    },
                });
            }
        }
    }
    candidates
        .into_iter()
        .map(|(key, candidates)| {
            let mut homes: Vec<usize> = candidates.iter().map(|candidate| candidate.home).collect();
            homes.dedup();
            let (node, home) = winner(doc, candidates, level)?;
            homes.retain(|other| *other != home);
            Ok((key, ViewField { node, home, also: homes }))
        })
        .collect()
}

fn list(doc: &impl ReadDoc, id: ObjId, level: usize) -> Result<ViewValue, DocumentError> {
    check_level(level)?;
    let mut nodes = Vec::with_capacity(doc.length(&id));
    for item in doc.list_range(&id, ..) {
        nodes.push(if item.conflict {
            let mut candidates = Vec::new();
            all_values(doc, &id, item.index, 0, &mut candidates)?;
            winner(doc, candidates, level)?.0
        } else {
            match item.value {
                ValueRef::Scalar(scalar) => ViewValue::Scalar(Scalar::read(scalar)),
                ValueRef::Object(kind) => object(doc, vec![item.id()], kind, level)?,
            }
        });
    }
    Ok(ViewValue::List(id, nodes))
}

fn all_values(
    doc: &impl ReadDoc,
    id: &ObjId,
    prop: impl Into<automerge::Prop>,
    home: usize,
    candidates: &mut Vec<Candidate>,
) -> Result<(), DocumentError> {
    for (value, op) in doc.get_all(id, prop)? {
        candidates.push(Candidate {
            id: op,
            home,
            kind: match value {
                Value::Scalar(Cow::Owned(scalar)) => ViewKind::Scalar(Scalar::read_owned(&scalar)),
                Value::Scalar(Cow::Borrowed(scalar)) => ViewKind::Scalar(Scalar::read_owned(scalar)),
                Value::Object(kind) => ViewKind::Object(kind),
            },
        });
    }
    Ok(())
}

/// Returns the value with the greatest operation id, and the index of its map. If the value is a map, all maps
/// among the candidates are read as one.
fn winner(
    doc: &impl ReadDoc,
    mut candidates: Vec<Candidate>,
    level: usize,
) -> Result<(ViewValue, usize), DocumentError> {
    candidates.sort_by(|one, other| one.id.cmp(&other.id));
    let Some(last) = candidates.pop() else {
        // Automerge listed a key but returned no value for it.
        return Ok((ViewValue::Scalar(Scalar::Null), 0));
    };
    let node = match last.kind {
        ViewKind::Scalar(scalar) => ViewValue::Scalar(scalar),
        ViewKind::Object(kind) if is_map(kind) => {
            let mut ids: Vec<ObjId> = candidates
                .into_iter()
                .filter(|candidate| matches!(candidate.kind, ViewKind::Object(kind) if is_map(kind)))
                .map(|candidate| candidate.id)
                .collect();
            ids.push(last.id);
            object(doc, ids, kind, level)?
        }
        ViewKind::Object(kind) => object(doc, vec![last.id], kind, level)?,
    };
    Ok((node, last.home))
}

/// Reads an object that is inside a map or list of the given level. Only maps can have more than one id.
fn object(
    doc: &impl ReadDoc,
    mut ids: Vec<ObjId>,
    kind: ObjType,
    level: usize,
) -> Result<ViewValue, DocumentError> {
    Ok(match kind {
        ObjType::Map | ObjType::Table => ViewValue::Map(map(doc, ids, level + 1)?),
        ObjType::List => list(doc, ids.swap_remove(0), level + 1)?,
        ObjType::Text => {
            let id = ids.swap_remove(0);
            let text = doc.text(&id)?;
            ViewValue::Text(id, text)
        }
    })
}

fn is_map(kind: ObjType) -> bool {
    matches!(kind, ObjType::Map | ObjType::Table)
}

/// Limits the recursion, because peers can send any nesting.
fn check_level(level: usize) -> Result<(), DocumentError> {
    if level > limits::DOCUMENT_DEPTH_LEVELS_MAX {
        return Err(DocumentError::TooDeep { levels_max: limits::DOCUMENT_DEPTH_LEVELS_MAX });
    }
    Ok(())
}
