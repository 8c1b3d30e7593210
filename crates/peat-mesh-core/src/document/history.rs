//! Earlier versions of a document, and the changes that led to them.

use std::collections::HashMap;

use automerge::{ChangeHash, ChangeMetadata, PatchLog};
use serde_json::Value;

use super::pen::PART;
use super::{Document, DocumentError, TOMBSTONE, json, refused, view};
use crate::heads::{Heads, Version};
use crate::id::NodeTag;
use crate::limits::HISTORY_FIELDS_COUNT_MAX;

/// A change in the history of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastChange {
    /// The version that the writer of the change had afterwards.
    pub version: Version,
    /// The node where the change was made; `None` if another program made it.
    pub node: Option<NodeTag>,
    /// The clock of that node, in milliseconds since 1970, rounded to seconds.
    pub at_ms: i64,
    /// Whether the change deleted the document.
    pub is_deletion: bool,
    /// The fields that differ from the version before, at most [`HISTORY_FIELDS_COUNT_MAX`]. Empty for a deletion.
    pub fields: Vec<String>,
}

impl Document {
    /// Returns the newest changes of a version.
    ///
    /// # Errors
    /// When this node does not have all of them.
    pub(super) fn find(&self, version: &Version) -> Result<Vec<ChangeHash>, DocumentError> {
        let heads = self.automerge.get_heads();
        if Heads::new(heads.clone()).version() == *version {
            return Ok(heads);
        }
        let all = self.automerge.get_changes_meta(&[]);
        let found: Vec<_> = all.iter().map(|change| change.hash).filter(|hash| version.has(hash)).collect();
        let is_complete = found.len() == version.changes_count();
        if is_complete { Ok(found) } else { Err(DocumentError::UnknownVersion { version: version.clone() }) }
    }

    /// Returns the content of a version as JSON text; `None` if the document was deleted then.
    ///
    /// # Errors
    /// When this node does not have the version.
    pub fn json_at(&self, version: &Version) -> Result<Option<String>, DocumentError> {
        let heads = self.find(version)?;
        if heads.iter().all(|head| self.is_tombstone(head)) {
            return Ok(None);
        }
        Ok(Some(json::map(&view::read(&self.fork_at(&heads)?)?)))
    }

    /// Returns up to `limit` changes before a version, the newest first. Without a version, it starts with the newest change.
    /// The document must not be changed after this.
    ///
    /// # Errors
    /// When this node does not have the version.
    pub fn history(
        &mut self,
        before: Option<&Version>,
        limit: usize,
    ) -> Result<Vec<PastChange>, DocumentError> {
        let before = before.map(|version| self.find(version)).transpose()?;
        let mut all = self.automerge.get_changes_meta(&[]);
        sort_by_time(&mut all);
        let is_start =
            |change: &ChangeMetadata<'_>| before.as_ref().is_none_or(|before| before.contains(&change.hash));
        // Changes are in causal order. A change before one of the newest ones of a version may be concurrent to it.
        let newest = all.iter().rposition(is_start).map_or(0, |at| at + usize::from(before.is_none()));
        let parts: HashMap<ChangeHash, Vec<ChangeHash>> =
            all.iter().filter(|change| is_part(change)).map(|part| (part.hash, part.deps.clone())).collect();
        let wanted: Vec<_> = all[..newest]
            .iter()
            .rev()
            .filter(|change| !is_part(change))
            .take(limit)
            .map(|change| change.clone().into_owned())
            .collect();
        drop(all);
        let mut known: Option<(Vec<ChangeHash>, Value)> = None;
        let mut changes = Vec::with_capacity(wanted.len());
        for change in wanted {
            let is_deletion = change.message.as_deref() == Some(TOMBSTONE) && change.max_op < change.start_op;
            let mut fields = Vec::new();
            if !is_deletion {
                // The version before a change is usually that after the next one in the list.
                let after = match known.take() {
                    Some((heads, value)) if heads == [change.hash] => value,
                    _ => self.value_at(&[change.hash])?,
                };
                let mut deps = change.deps.clone();
                while let [dep] = deps[..]
                    && let Some(earlier) = parts.get(&dep)
                {
                    deps.clone_from(earlier);
                }
                let before = self.value_at(&deps)?;
                add_differences(&before, &after, &mut String::from("doc"), &mut fields);
                known = Some((deps, before));
            }
            changes.push(PastChange {
                version: Heads::new(vec![change.hash]).version(),
                node: node_of(&change.actor),
                at_ms: change.timestamp.saturating_mul(1000),
                is_deletion,
                fields,
            });
        }
        Ok(changes)
    }

    fn value_at(&mut self, heads: &[ChangeHash]) -> Result<Value, DocumentError> {
        // Faster than a fork, but Automerge may remember an actor that has made no change.
        let tx = self.automerge.transaction_at(PatchLog::null(), heads).map_err(refused)?;
        serde_json::from_str(&json::map(&view::read(&tx)?)).map_err(refused)
    }
}

/// Returns whether a later change of the same edit follows.
fn is_part(change: &ChangeMetadata<'_>) -> bool {
    change.message.as_deref() == Some(PART)
}

/// Sorts changes by their time. They must be in causal order, and stay so: a change counts as at least as new as those before
/// it, whatever the clock of its node says.
fn sort_by_time(changes: &mut [ChangeMetadata<'_>]) {
    let mut times: HashMap<ChangeHash, i64> = HashMap::with_capacity(changes.len());
    for change in changes.iter() {
        let before = change.deps.iter().filter_map(|hash| times.get(hash)).max();
        times.insert(change.hash, before.map_or(change.timestamp, |time| change.timestamp.max(*time)));
    }
    changes.sort_by_key(|change| times.get(&change.hash).copied());
}

/// Returns the node of an actor, which [`actor`](crate::write::actor) has composed.
pub(super) fn node_of(actor: &automerge::ActorId) -> Option<NodeTag> {
    Some(NodeTag(actor.to_bytes().get(8..16)?.try_into().ok()?))
}

/// Adds the paths of all fields that differ.
fn add_differences(one: &Value, other: &Value, path: &mut String, fields: &mut Vec<String>) {
    if fields.len() >= HISTORY_FIELDS_COUNT_MAX || one == other {
        return;
    }
    let (Value::Object(one), Value::Object(other)) = (one, other) else {
        fields.push(path.clone());
        return;
    };
    let is_tagged = |key: &String| key.starts_with('$');
    if path != "doc" && one.keys().chain(other.keys()).any(is_tagged) {
        fields.push(path.clone());
        return;
    }
    let added = other.keys().filter(|key| !one.contains_key(*key));
    for key in one.keys().chain(added) {
        let length = path.len();
        path.push('.');
        path.push_str(key);
        match (one.get(key), other.get(key)) {
            (Some(one), Some(other)) => add_differences(one, other, path, fields),
            _ if fields.len() < HISTORY_FIELDS_COUNT_MAX => fields.push(path.clone()),
            _ => {}
        }
        path.truncate(length);
    }
}
