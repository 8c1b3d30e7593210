//! Reads an Automerge document into a tree of the content that clients see.
//!
//! Maps that replicas created concurrently under one key are read as one map (see [`crate::document`]). The tree
//! has the Automerge object ids, so that `edit` can change the objects. All values of a key are read only where
//! Automerge reports a conflict, which is rare.

use std::borrow::Cow;
use std::collections::BTreeMap;

use automerge::{ObjId, ObjType, ReadDoc, Value, ValueRef};

use super::DocumentError;
use super::value::{CHARS_PER_ELEMENT, Content, Scalar};
use crate::limits;

/// One value of the document.
#[derive(Debug)]
pub(super) enum Node {
    Scalar(Scalar),
    Text(ObjId, String),
    List(ObjId, Vec<Node>),
    Map(MapNode),
}

/// One object as clients see it: the union of one or more Automerge maps.
#[derive(Debug)]
pub(super) struct MapNode {
    /// The maps, in the order of the operations that created them. Automerge shows the last one.
    pub(super) ids: Vec<ObjId>,
    pub(super) fields: BTreeMap<String, Field>,
}

/// A value, and the maps that have values for its key.
#[derive(Debug)]
pub(super) struct Field {
    pub(super) node: Node,
    /// Index of the map with the winning value, in [`MapNode::ids`].
    pub(super) home: usize,
    /// Indexes of the other maps that have a value for this key.
    pub(super) also: Vec<usize>,
}

impl Node {
    /// Returns a content in the form in which lists are compared, without the ids of objects.
    pub(super) fn of(content: &Content) -> Self {
        match content {
            Content::Scalar(scalar) => Node::Scalar(scalar.clone()),
            Content::Text(text) => Node::Text(ObjId::Root, text.clone()),
            Content::List(items) => Node::List(ObjId::Root, items.iter().map(Node::of).collect()),
            Content::Map(fields) => {
                let field = |value| Field { node: Node::of(value), home: 0, also: Vec::new() };
                let fields = fields.iter().map(|(key, value)| (key.clone(), field(value))).collect();
                Node::Map(MapNode { ids: Vec::new(), fields })
            }
        }
    }

    /// Returns the same number as for equal [`Content`].
    fn elements_count(&self) -> usize {
        1 + match self {
            Node::Scalar(_) => 0,
            Node::Text(_, text) => text.chars().count() / CHARS_PER_ELEMENT,
            Node::List(_, items) => items.iter().map(Node::elements_count).sum(),
            Node::Map(map) => map.elements_count(),
        }
    }

    /// Returns whether clients see exactly this content.
    pub(super) fn is(&self, content: &Content) -> bool {
        match (self, content) {
            (Node::Scalar(have), Content::Scalar(want)) => have == want,
            (Node::Text(_, have), Content::Text(want)) => have == want,
            (Node::List(_, have), Content::List(want)) => {
                have.len() == want.len() && have.iter().zip(want).all(|(have, want)| have.is(want))
            }
            (Node::Map(have), Content::Map(want)) => have.is(want),
            _ => false,
        }
    }
}

impl MapNode {
    pub(super) fn elements_count(&self) -> usize {
        self.fields.values().map(|field| field.node.elements_count()).sum()
    }

    pub(super) fn is(&self, want: &BTreeMap<String, Content>) -> bool {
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
pub(super) fn value(doc: &impl ReadDoc, value: Value<'_>, operation: ObjId) -> Result<Node, DocumentError> {
    match value {
        Value::Scalar(scalar) => Ok(Node::Scalar(Scalar::read_owned(&scalar))),
        Value::Object(kind) => object(doc, vec![operation], kind, 1),
    }
}

/// One of several concurrent values of a key or list element.
struct Candidate {
    id: ObjId,
    home: usize,
    kind: Kind,
}

enum Kind {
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
) -> Result<BTreeMap<String, Field>, DocumentError> {
    let mut fields = BTreeMap::new();
    for item in doc.map_range(id, ..) {
        let node = if item.conflict {
            let mut candidates = Vec::new();
            all_values(doc, id, &*item.key, 0, &mut candidates)?;
            winner(doc, candidates, level)?.0
        } else {
            match item.value {
                ValueRef::Scalar(scalar) => Node::Scalar(Scalar::read(scalar)),
                ValueRef::Object(kind) => object(doc, vec![item.id()], kind, level)?,
            }
        };
        let field = Field { node, home: 0, also: Vec::new() };
        fields.insert(item.key.into_owned(), field);
    }
    Ok(fields)
}

fn map_of_many(
    doc: &impl ReadDoc,
    ids: &[ObjId],
    level: usize,
) -> Result<BTreeMap<String, Field>, DocumentError> {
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
                        ValueRef::Scalar(scalar) => Kind::Scalar(Scalar::read(scalar)),
                        ValueRef::Object(kind) => Kind::Object(kind),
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
            Ok((key, Field { node, home, also: homes }))
        })
        .collect()
}

fn list(doc: &impl ReadDoc, id: ObjId, level: usize) -> Result<Node, DocumentError> {
    check_level(level)?;
    let mut nodes = Vec::with_capacity(doc.length(&id));
    for item in doc.list_range(&id, ..) {
        nodes.push(if item.conflict {
            let mut candidates = Vec::new();
            all_values(doc, &id, item.index, 0, &mut candidates)?;
            winner(doc, candidates, level)?.0
        } else {
            match item.value {
                ValueRef::Scalar(scalar) => Node::Scalar(Scalar::read(scalar)),
                ValueRef::Object(kind) => object(doc, vec![item.id()], kind, level)?,
            }
        });
    }
    Ok(Node::List(id, nodes))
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
                Value::Scalar(Cow::Owned(scalar)) => Kind::Scalar(Scalar::read_owned(&scalar)),
                Value::Scalar(Cow::Borrowed(scalar)) => Kind::Scalar(Scalar::read_owned(scalar)),
                Value::Object(kind) => Kind::Object(kind),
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
) -> Result<(Node, usize), DocumentError> {
    candidates.sort_by(|one, other| one.id.cmp(&other.id));
    let Some(last) = candidates.pop() else {
        // Automerge listed a key but returned no value for it.
        return Ok((Node::Scalar(Scalar::Null), 0));
    };
    let node = match last.kind {
        Kind::Scalar(scalar) => Node::Scalar(scalar),
        Kind::Object(kind) if is_map(kind) => {
            let mut ids: Vec<ObjId> = candidates
                .into_iter()
                .filter(|candidate| matches!(candidate.kind, Kind::Object(kind) if is_map(kind)))
                .map(|candidate| candidate.id)
                .collect();
            ids.push(last.id);
            object(doc, ids, kind, level)?
        }
        Kind::Object(kind) => object(doc, vec![last.id], kind, level)?,
    };
    Ok((node, last.home))
}

/// Reads an object that is inside a map or list of the given level. Only maps can have more than one id.
fn object(
    doc: &impl ReadDoc,
    mut ids: Vec<ObjId>,
    kind: ObjType,
    level: usize,
) -> Result<Node, DocumentError> {
    Ok(match kind {
        ObjType::Map | ObjType::Table => Node::Map(map(doc, ids, level + 1)?),
        ObjType::List => list(doc, ids.swap_remove(0), level + 1)?,
        ObjType::Text => {
            let id = ids.swap_remove(0);
            let text = doc.text(&id)?;
            Node::Text(id, text)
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
