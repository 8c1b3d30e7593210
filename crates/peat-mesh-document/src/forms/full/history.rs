//! Earlier versions of a document, and the changes that led to them.

use std::collections::{BTreeMap, HashMap, HashSet};

use automerge::{Automerge, ChangeHash, ChangeMetadata, PatchLog};
use serde_json::value::RawValue;

use crate::author::node_of;
use crate::diff::op_writer::is_continued;
use crate::error::refused;
use crate::heads::{Heads, Version};
use crate::id::NodeTag;
use crate::json::{print, view};
use crate::limits::HISTORY_FIELDS_COUNT_MAX;
use crate::marker::is_marker_actor;
use crate::{Author, Document, DocumentError, TOMBSTONE, is_shared_actor, repeats};

/// Most edits of one version that are compared with a new edit of it.
const COMPARED_EDITS_COUNT_MAX: usize = 16;

/// A change in the history of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastChange {
    /// The version that the writer of the change had afterwards.
    pub version: Version,
    /// The node where the change was made; `None` if another program made it.
    pub node: Option<NodeTag>,
    /// `None` if the client had no name, or its node was too old.
    pub by: Option<Author>,
    /// The clock of that node, in milliseconds since 1970, rounded to seconds.
    pub at_ms: i64,
    /// Whether the change deleted the document.
    pub is_deletion: bool,
    /// The fields that differ from the version before, at most [`HISTORY_FIELDS_COUNT_MAX`]. Empty for a deletion. After a
    /// deletion, all fields that came back.
    pub fields: Vec<String>,
    /// The version whose content the change has restored.
    pub restored: Option<Version>,
}

impl Document {
    /// Returns a copy without the changes after these heads, for reading.
    ///
    /// # Errors
    /// When the document lacks one of the heads.
    pub fn up_to(&self, heads: &Heads) -> Result<Self, DocumentError> {
        let heads: Vec<_> = heads.as_slice().iter().map(|hash| ChangeHash(hash.0)).collect();
        Ok(Self { automerge: self.fork_at(&heads)?, actor: self.actor.clone(), bytes: 0 })
    }

    /// Returns the newest changes of a version.
    ///
    /// # Errors
    /// When this node does not have all of them.
    pub(crate) fn find(&self, version: &Version) -> Result<Vec<ChangeHash>, DocumentError> {
        let heads = self.automerge.get_heads();
        if Heads::new(heads.clone()).version() == *version {
            return Ok(heads);
        }
        let all = self.automerge.get_changes_meta(&[]);
        // The hash of a shared change follows from its content, so a client could test guesses with it.
        let all = all.iter().filter(|change| !is_shared_actor(change.actor.to_bytes()));
        let found: Vec<_> = all.map(|change| change.hash).filter(|hash| version.has(hash)).collect();
        let is_complete = found.len() == version.changes_count();
        if is_complete { Ok(found) } else { Err(DocumentError::UnknownVersion { version: version.clone() }) }
    }

    /// Returns whether this node has all changes of a version.
    #[must_use]
    pub fn has_version(&self, version: &Version) -> bool {
        self.find(version).is_ok()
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
        Ok(Some(print::map(&view::read(&self.fork_at(&heads)?)?)))
    }

    /// Returns the content of a version as JSON text. For a deletion, this is the content that it has deleted.
    ///
    /// # Errors
    /// When this node does not have the version.
    pub fn last_json_at(&self, version: &Version) -> Result<String, DocumentError> {
        Ok(print::map(&view::read(&self.fork_at(&self.find(version)?)?)?))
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
        let graph = ChangesByHash::new(&all);
        let wanted: Vec<_> = all[..newest]
            .iter()
            .rev()
            .filter(|change| is_listed(change))
            .take(limit)
            .map(|change| {
                let base = graph.base_of(change);
                (change.clone().into_owned(), if graph.is_deleted(base) { Vec::new() } else { base.to_vec() })
            })
            .collect();
        drop(graph);
        drop(all);
        let mut known: Option<(Vec<ChangeHash>, String)> = None;
        let mut changes = Vec::with_capacity(wanted.len());
        for (change, deps) in wanted {
            let is_deletion = is_tombstone(&change);
            let mut fields = Vec::new();
            if !is_deletion {
                // The version before a change is usually that after the next one in the list.
                let after = match known.take() {
                    Some((heads, json)) if heads == [change.hash] => json,
                    _ => self.text_at(&[change.hash])?,
                };
                let before = self.text_at(&deps)?;
                add_differences(&before, &after, &mut String::from("doc"), &mut fields);
                known = Some((deps, before));
            }
            changes.push(PastChange {
                version: Heads::new(vec![change.hash]).version(),
                node: node_of(&change.actor),
                by: Author::of_change(change.actor.to_bytes(), change.message.as_deref()),
                at_ms: change.timestamp.saturating_mul(1000),
                is_deletion,
                fields,
                restored: repeats::restored(change.message.as_deref()),
            });
        }
        Ok(changes)
    }

    /// Returns whether the history has an edit of the version `base` with the same result as the edit in `branch`.
    pub(crate) fn has_edit(&self, base: &[ChangeHash], branch: &Self) -> Result<bool, DocumentError> {
        let (later, max_op) = (self.automerge.get_changes_meta(base), branch.last_change()?.max_op);
        let graph = ChangesByHash::new(&later);
        let is_alike = |change: &&ChangeMetadata<'_>| {
            let deps = graph.base_of(change);
            change.max_op == max_op
                && !is_part(change)
                && !is_tombstone(change)
                && base.iter().all(|head| deps.contains(head))
                && deps.iter().all(|dep| !graph.0.contains_key(dep))
        };
        let alike: Vec<_> = later.iter().rev().filter(is_alike).take(COMPARED_EDITS_COUNT_MAX).collect();
        if alike.is_empty() {
            return Ok(false);
        }
        let wanted = branch.to_json()?;
        let mut copy = Self { automerge: self.automerge.clone(), actor: self.actor.clone(), bytes: 0 };
        for change in alike {
            if copy.text_at(&[change.hash])? == wanted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the content after these changes. Equal contents have equal texts.
    pub(crate) fn text_at(&mut self, heads: &[ChangeHash]) -> Result<String, DocumentError> {
        // Faster than a fork, but Automerge may remember an actor that has made no change.
        let tx = self.automerge.transaction_at(PatchLog::null(), heads).map_err(refused)?;
        Ok(print::map(&view::read(&tx)?))
    }
}

/// Changes of a document.
pub(super) struct ChangesByHash<'a>(HashMap<ChangeHash, &'a ChangeMetadata<'a>>);

impl<'a> ChangesByHash<'a> {
    pub(super) fn new(changes: &'a [ChangeMetadata<'a>]) -> Self {
        Self(changes.iter().map(|change| (change.hash, change)).collect())
    }

    pub(super) fn get(&self, hash: &ChangeHash) -> Option<&'a ChangeMetadata<'a>> {
        self.0.get(hash).copied()
    }

    /// Returns the changes on which the write builds that ends with this change.
    pub(super) fn base_of<'b>(&'b self, change: &'b ChangeMetadata<'_>) -> &'b [ChangeHash] {
        let mut deps = &change.deps;
        while let Some(part) =
            deps.iter().filter_map(|dep| self.0.get(dep)).find(|dep| is_part(dep) && !is_blank(dep))
        {
            deps = &part.deps;
        }
        deps
    }

    /// Returns whether the document was deleted after these changes. Some of them can be in the past of others.
    pub(super) fn is_deleted(&self, changes: &[ChangeHash]) -> bool {
        let is_deletion = |hash: &ChangeHash| self.0.get(hash).is_some_and(|change| is_tombstone(change));
        let (mut open, mut others): (Vec<_>, Vec<_>) = changes.iter().copied().partition(is_deletion);
        let mut seen = HashSet::new();
        while !others.is_empty() {
            let Some(hash) = open.pop() else { return false };
            let deps = self.0.get(&hash).map_or(&[][..], |change| &change.deps[..]);
            others.retain(|other| !deps.contains(other));
            open.extend(deps.iter().filter(|dep| seen.insert(**dep)));
        }
        true
    }
}

/// Returns the last change of each write that has created the document. Nodes that are apart can each create it.
pub(crate) fn creations(doc: &Automerge) -> Vec<ChangeMetadata<'static>> {
    let all = doc.get_changes_meta(&[]);
    let graph = ChangesByHash::new(&all);
    let first = all.iter().filter(|change| is_listed(change) && graph.base_of(change).is_empty());
    first.map(|change| change.clone().into_owned()).collect()
}

/// Returns whether a change deletes its document.
pub(crate) fn is_tombstone(change: &ChangeMetadata<'_>) -> bool {
    change.max_op < change.start_op && (change.message.as_deref() == Some(TOMBSTONE) || is_marker(change))
}

pub(super) fn is_marker(change: &ChangeMetadata<'_>) -> bool {
    is_marker_actor(change.actor.to_bytes())
}

/// Returns whether a later change of the same edit follows.
pub(super) fn is_part(change: &ChangeMetadata<'_>) -> bool {
    is_continued(change.message.as_deref())
}

/// Returns whether a change is a [blank](super::blanks). It is a part that does not build on the version before its write.
pub(super) fn is_blank(change: &ChangeMetadata<'_>) -> bool {
    repeats::is_blank_actor(change.actor.to_bytes())
}

/// Returns whether a change stands for its write in the history.
pub(super) fn is_listed(change: &ChangeMetadata<'_>) -> bool {
    !is_part(change) && !is_marker(change) && !repeats::ends_follow_ups(change.message.as_deref())
}

/// Sorts changes by their time. They must be in causal order, and stay so: a change counts as at least as new as those before
/// it, whatever the clock of its node says.
pub(super) fn sort_by_time(changes: &mut [ChangeMetadata<'_>]) {
    let mut times: HashMap<ChangeHash, i64> = HashMap::with_capacity(changes.len());
    for change in changes.iter() {
        let before = change.deps.iter().filter_map(|hash| times.get(hash)).max();
        times.insert(change.hash, before.map_or(change.timestamp, |time| change.timestamp.max(*time)));
    }
    changes.sort_by_key(|change| times.get(&change.hash).copied());
}

/// Adds the paths of all fields that differ between two JSON texts. Parsed values would take ten times their memory.
fn add_differences(one: &str, other: &str, path: &mut String, fields: &mut Vec<String>) {
    if fields.len() >= HISTORY_FIELDS_COUNT_MAX || one == other {
        return;
    }
    let members = |json| serde_json::from_str::<BTreeMap<String, &RawValue>>(json);
    let (Ok(one), Ok(other)) = (members(one), members(other)) else {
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
            (Some(one), Some(other)) => add_differences(one.get(), other.get(), path, fields),
            _ if fields.len() < HISTORY_FIELDS_COUNT_MAX => fields.push(path.clone()),
            _ => {}
        }
        path.truncate(length);
    }
}
