//! Values that lost against a concurrent write of the same field, or against a move of their list item.

use automerge::{Automerge, ChangeHash, ObjId, ObjType, Prop, ReadDoc};

use super::history::{end_of_write, node_of};
use super::lost_edits::{self, LostEdit};
use crate::heads::{Heads, Version};
use crate::id::NodeTag;
use crate::json::print;
use crate::json::view::{self, MapNode, ViewValue};
use crate::limits::CONFLICTS_COUNT_MAX;
use crate::{Author, Document, DocumentError};

/// A value that clients do not see, because a concurrent write of the same field won, or has moved its list item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The field, such as `doc.position.lat` or `doc.tags[0]`.
    pub field: String,
    /// The value as JSON text.
    pub json: String,
    /// The node that wrote the value; `None` if another program did.
    pub node: Option<NodeTag>,
    /// `None` if the client had no name, or its node was too old.
    pub by: Option<Author>,
    /// When the value was written by the clock of that node, in milliseconds since 1970, rounded to seconds.
    pub at_ms: i64,
    /// The version that the writer had afterwards.
    pub version: Version,
}

impl Conflict {
    /// Returns the conflict of a value that this change has written.
    fn new(doc: &Automerge, field: String, json: String, change: &ChangeHash) -> Option<Self> {
        let change = end_of_write(doc, change)?;
        Some(Self {
            field,
            json,
            node: node_of(&change.actor),
            by: Author::of_change(change.actor.to_bytes(), change.message.as_deref()),
            at_ms: change.timestamp.saturating_mul(1000),
            version: Heads::new(vec![change.hash]).version(),
        })
    }
}

impl Document {
    /// Returns the values that lost against concurrent writes, up to [`CONFLICTS_COUNT_MAX`]. The next write of a field removes
    /// its conflicts. Equal values are no conflict.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn conflicts(&self) -> Result<Vec<Conflict>, DocumentError> {
        let mut conflicts = Vec::new();
        let root = view::read(&self.automerge)?;
        map(&self.automerge, &root, &mut String::from("doc"), &mut conflicts)?;
        for LostEdit { field, json, change } in lost_edits::find(&self.automerge, &root)? {
            let is_same = |other: &Conflict| other.field == field && other.json == json;
            if conflicts.len() < CONFLICTS_COUNT_MAX && !conflicts.iter().any(is_same) {
                conflicts.extend(Conflict::new(&self.automerge, field, json, &change));
            }
        }
        Ok(conflicts)
    }
}

fn map(
    doc: &Automerge,
    node: &MapNode,
    path: &mut String,
    conflicts: &mut Vec<Conflict>,
) -> Result<(), DocumentError> {
    for (key, field) in &node.fields {
        let length = path.len();
        path.push('.');
        path.push_str(key);
        let places: Vec<_> = node.ids.iter().map(|id| (id, Prop::from(key.as_str()))).collect();
        value(doc, &places, &field.node, path, conflicts)?;
        path.truncate(length);
    }
    Ok(())
}

/// Adds the conflicts of one value, and of all that it contains. `places` are the maps or the list that can have it.
fn value(
    doc: &Automerge,
    places: &[(&ObjId, Prop)],
    shown: &ViewValue,
    path: &mut String,
    conflicts: &mut Vec<Conflict>,
) -> Result<(), DocumentError> {
    let mut all = Vec::new();
    for (id, prop) in places {
        all.extend(doc.get_all(id, prop.clone())?);
    }
    all.sort_by(|(_, one), (_, other)| one.cmp(other));
    all.pop();
    let first = conflicts.len();
    for (lost, operation) in all {
        // Concurrent objects are merged, so none of them is lost.
        if conflicts.len() == CONFLICTS_COUNT_MAX
            || matches!(
                (shown, &lost),
                (ViewValue::Map(_), automerge::Value::Object(ObjType::Map | ObjType::Table))
            )
        {
            continue;
        }
        let json = print::node(&view::value(doc, &lost, operation.clone())?);
        if json == print::node(shown) || conflicts[first..].iter().any(|other| other.json == json) {
            continue;
        }
        let change = doc.hash_for_opid(&operation);
        conflicts.extend(change.and_then(|change| Conflict::new(doc, path.clone(), json, &change)));
    }
    match shown {
        ViewValue::Map(node) => map(doc, node, path, conflicts),
        ViewValue::List(id, items) => items.iter().enumerate().try_for_each(|(index, item)| {
            let length = path.len();
            path.push_str(&format!("[{index}]"));
            let result = value(doc, &[(id, Prop::Seq(index))], item, path, conflicts);
            path.truncate(length);
            result
        }),
        ViewValue::Scalar(_) | ViewValue::Text(..) => Ok(()),
    }
}
