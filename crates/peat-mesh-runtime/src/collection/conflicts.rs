//! Lists and resolves the conflicts of a document.

use std::collections::HashMap;
use std::time::SystemTime;

pub use peat_mesh_core::document::ConflictKind;
use peat_mesh_core::document::{Conflict, Document as History, Resolution};
use peat_mesh_core::moves::{LateAddition, MoveConflict};
use peat_mesh_core::read::AnswerError;
use peat_mesh_core::{DocId, NodeName, Version, limits, read};

use super::past::{PastReader, time};
use super::{Collection, Write, in_time};
use crate::error::{ReadError, WriteError};

/// A write that does not have its intended effect, because of a concurrent one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FieldConflict {
    /// The id to pass to [`Collection::resolve`]. It changes when the value changes.
    pub id: String,
    /// What the write has lost against.
    pub kind: ConflictKind,
    /// The field, such as `doc.position.lat`.
    pub field: String,
    /// The value as JSON text; `null` for a delete.
    pub json: String,
    /// The node that wrote the value, or `None` if this node has never heard of it.
    pub node: Option<NodeName>,
    /// The name of the [principal](crate::Node::on_behalf_of) that wrote, or `None` if there was none, or the
    /// stored change names none.
    pub by: Option<String>,
    /// When the value was written, in seconds, by the clock of the node that wrote it.
    pub at: SystemTime,
    /// The version that the writer had after the write.
    pub version: Version,
    /// If the document has [moved](Collection::move_to), the id that received the write. `version` refers to
    /// that id.
    pub from: Option<String>,
    /// For late work (an edit to a moved document's old id), the JSON text of the value that the edit
    /// replaced. It is `None` if the field did not exist.
    pub previous_json: Option<String>,
}

impl<T> Collection<T> {
    /// Returns the conflicts of a document, or `None` if the document never existed.
    ///
    /// A conflict remains until you [resolve](Collection::resolve) it, or a write sets its field. Late work,
    /// which is an edit to the old id of a moved document, remains until you resolve it.
    ///
    /// # Errors
    /// Fails if the document cannot be read.
    pub async fn conflicts(&self, id: &str) -> Result<Option<Vec<FieldConflict>>, ReadError> {
        if self.has_rows() {
            return Ok(self.get_json(id).await?.map(|_| Vec::new()));
        }
        let bytes = |(own, _): &Both| own.iter().map(|one| one.field.len() + one.json.len()).sum();
        let Some((own, of_moves)) = self.past(id, both, bytes).await? else { return Ok(None) };
        let entry = |conflict: Conflict| FieldConflict {
            id: conflict.id(),
            kind: conflict.kind,
            field: conflict.field,
            json: conflict.json,
            node: conflict.node.and_then(|tag| self.node.name_of(tag)),
            by: conflict.by.map(|author| author.as_str().to_owned()),
            at: time(conflict.at_ms),
            version: conflict.version,
            from: None,
            previous_json: None,
        };
        let move_entry = |conflict: MoveConflict| FieldConflict {
            id: conflict.id(),
            kind: conflict.kind,
            field: conflict.field(),
            json: conflict.json(),
            previous_json: conflict.previous_json(),
            node: conflict.node.and_then(|tag| self.node.name_of(tag)),
            by: conflict.by.map(|author| author.as_str().to_owned()),
            at: time(conflict.at_ms),
            version: conflict.version,
            from: Some(conflict.from),
        };
        let all = own.into_iter().map(entry).chain(of_moves.into_iter().map(move_entry));
        Ok(Some(all.take(limits::CONFLICTS_COUNT_MAX).collect()))
    }

    /// Returns whether a document has any conflicts. This is faster than [`Collection::conflicts`].
    ///
    /// # Errors
    /// Fails if the document cannot be read.
    pub async fn has_conflicts(&self, id: &str) -> Result<bool, ReadError> {
        let is_restricted = self.node.readable(&self.name)?.is_some();
        let doc = DocId::new(&self.name, id)?;
        self.node.check_part(&doc)?;
        if self.has_rows() {
            return Ok(false);
        }
        let first = in_time(&self.node, move |store, _| Ok(read::conflicts(store, &doc, 1))).await?;
        match first.map(|first| first.map(|found| (!found.listed.is_empty(), found.has_moves))) {
            Ok(None | Some((false, false))) => Ok(false),
            Ok(Some((true, _))) if !is_restricted => Ok(true),
            // The whole history applies the rule, leads to the other ids, or names the error.
            _ => {
                let found = self.past(id, both, |_| 0).await?;
                Ok(found.is_some_and(|(own, of_moves)| !own.is_empty() || !of_moves.is_empty()))
            }
        }
    }

    /// Prepares a write that resolves the conflicts with these [ids](FieldConflict::id). It restores the
    /// values of the `used` conflicts, and drops the `discarded` ones.
    ///
    /// Some kinds of conflict behave differently when you use them. An undone delete deletes the document,
    /// and a doubled list item gives its content to the first copy. Late work applies only what it changed,
    /// and a forked move deletes this copy.
    ///
    /// The write fails with [`WriteError::Unexpected`] if the document does not have one of these conflicts.
    ///
    /// # Errors
    /// Fails if the document cannot be read.
    pub async fn resolve(&self, id: &str, used: &[String], discarded: &[String]) -> Result<Write, ReadError> {
        let doc = DocId::new(&self.name, id)?;
        let choices = [used.to_vec(), discarded.to_vec()];
        let planned = self.past(
            id,
            move |document, reader| {
                let version = (!document.is_deleted()).then(|| document.heads().version());
                version.map(|version| Ok((version, plan(document, reader, &choices)?))).transpose()
            },
            |planned| {
                let writes = planned.iter().filter_map(|(_, writes)| writes.as_ref());
                let texts =
                    writes.flat_map(|(last, added)| added.iter().map(|one| &one.json).chain(&last.json));
                texts.map(String::len).sum()
            },
        );
        let planned = if self.has_rows() { None } else { planned.await?.flatten() };
        let edit = |json: String, base, marks| {
            self.put_text(id, bytes::Bytes::from(json)).based_on(base).if_exists().resolving(marks)
        };
        Ok(match planned {
            None => self.write(id, Err(WriteError::Unexpected { doc, current: None })),
            Some((version, None)) => {
                self.write(id, Err(WriteError::Unexpected { doc, current: Some(version) }))
            }
            Some((version, Some((Resolution { json: None, .. }, _)))) => self.delete(id).based_on(version),
            Some((version, Some((Resolution { json: Some(json), marks }, added)))) => {
                let add = |one: LateAddition| edit(one.json, one.base, one.marks).keyed(Some(one.key));
                edit(json, version, marks).after(added.into_iter().map(add).collect())
            }
        })
    }
}

/// The conflicts in the history of a document, and those that follow from its moves.
type Both = (Vec<Conflict>, Vec<MoveConflict>);

fn both(document: &mut History, reader: &PastReader<'_>) -> Result<Both, AnswerError> {
    let own = reader.conflicts(document)?;
    let of_moves = document.has_moves().then(|| reader.linked(document, |all| all.conflicts()));
    Ok((own, of_moves.transpose()?.unwrap_or_default()))
}

/// Returns the writes that use and discard the conflicts with these ids; `None` if one of them is not listed.
fn plan(
    document: &mut History,
    reader: &PastReader<'_>,
    choices: &[Vec<String>; 2],
) -> Result<Option<(Resolution, Vec<LateAddition>)>, AnswerError> {
    let (own, json) = (reader.conflicts(document)?, document.to_json()?);
    reader.linked(document, |linked| {
        let of_moves = linked.conflicts()?;
        let mut by_id: HashMap<String, Vec<&Conflict>> = HashMap::new();
        for conflict in &own {
            by_id.entry(conflict.id()).or_default().push(conflict);
        }
        let move_ids = Vec::from_iter(of_moves.iter().map(MoveConflict::id));
        if !choices.iter().flatten().all(|id| by_id.contains_key(id) || move_ids.contains(id)) {
            return Ok(None);
        }
        let [used, discarded] = choices
            .each_ref()
            .map(|ids| Vec::from_iter(ids.iter().filter_map(|id| by_id.remove(id)).flatten()));
        let mut resolution = Resolution::new(&json, &used, &discarded)?;
        let [used, discarded] = choices.each_ref().map(|ids| {
            Vec::from_iter(
                of_moves.iter().zip(&move_ids).filter(|(_, id)| ids.contains(id)).map(|(one, _)| one),
            )
        });
        let added = linked.resolve(&mut resolution, &used, &discarded)?;
        Ok(Some((resolution, added)))
    })
}
