//! Retention: deletes documents that nobody changes, and purges the histories of deleted ones.
//!
//! No clock dates a change. A node notes its last sequence number as its running time passes, so each change is at least as old as
//! the first note that includes it. A wrong clock, a crash or a restore can make retention late, but never early.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::Author;
use crate::access::for_each_setting;
use crate::document::{MarkerKind, Patch};
use crate::membership::{Keyring, RootSecret};
use crate::settings::SettingKind;
use crate::store::{Action, DocumentChange, Store, StoreError};
use crate::write::{Condition, WriteError, WriteOp, WriteOptions, WriteOutcome, WriteRequest};

/// The collection with the policies. The id of a document is the name of its collection.
pub const RETENTION: &str = SettingKind::Retention.collection();
/// The note of the store that has the [`RetentionWalk`].
const NOTE: &str = "retention";
/// The field with the seal of a later secret has this before the id of that secret.
const LATER_SEAL: &str = "seal_";
/// Who has deleted a document, in its history.
const AUTHOR: &str = "retention";
/// Entries of the change index that lead to one commit.
const PAGE_CHANGES_COUNT: usize = 256;
/// Old notes are thinned out until they are this part of their age apart. That bounds their number, and the delay.
const AGE_PARTS_COUNT: u64 = 50;

/// How long a collection with history keeps its documents. The default keeps everything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetentionPolicy {
    /// A document is deleted this long after its last change.
    pub delete_after: Option<Duration>,
    /// A deleted document loses its history this long after the delete.
    pub purge_after: Option<Duration>,
}

impl RetentionPolicy {
    /// Deletes documents this long after their last change.
    #[must_use]
    pub fn delete_after(self, age: impl Into<Option<Duration>>) -> Self {
        Self { delete_after: age.into(), ..self }
    }

    /// Removes the history of documents this long after their delete.
    #[must_use]
    pub fn purge_after(self, age: impl Into<Option<Duration>>) -> Self {
        Self { purge_after: age.into(), ..self }
    }
}

/// A document of [`RETENTION`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredRetention {
    /// The two ages.
    pub policy: RetentionPolicy,
    /// Shows that a holder of the secret has set `purge_after`. A stolen device could otherwise make other nodes purge.
    seal: Option<blake3::Hash>,
    /// The seals of later secrets. Each has a field of its own, so that it replaces no concurrent change.
    later_seals: Vec<blake3::Hash>,
}

impl StoredRetention {
    /// Seals the policy of a collection with the newest secret.
    #[must_use]
    pub fn new(collection: &str, policy: RetentionPolicy, keys: &Keyring) -> Self {
        let seal = policy.purge_after.map(|age| seal(keys.newest(), collection, age));
        Self { policy, seal, later_seals: Vec::new() }
    }

    fn is_sealed_by(&self, secret: &RootSecret, collection: &str) -> bool {
        let expected = self.policy.purge_after.map(|age| seal(secret, collection, age));
        self.seal.iter().chain(&self.later_seals).any(|seal| Some(*seal) == expected)
    }

    /// Returns the change that adds the seal of the newest secret, if only a previous one has sealed the policy. Nodes that are new
    /// after a change of the secret need it.
    #[must_use]
    pub fn new_seal(&self, collection: &str, keys: &Keyring) -> Option<Patch> {
        let (age, newest) = (self.policy.purge_after?, keys.newest());
        let is_sealed = keys.secrets().any(|secret| self.is_sealed_by(secret, collection));
        let field =
            json!({ format!("{LATER_SEAL}{}", newest.id()): seal(newest, collection, age).to_string() });
        Patch::merge(field.to_string().as_bytes())
            .ok()
            .filter(|_| is_sealed && !self.is_sealed_by(newest, collection))
    }

    /// Returns the retention of each collection that has one.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load_all(store: &dyn Store) -> Result<BTreeMap<String, Self>, StoreError> {
        let mut all = BTreeMap::new();
        for_each_setting(store, RETENTION, |stored| {
            let document: Value = serde_json::from_str(&stored.json).unwrap_or_default();
            let age = |name: &str| document[name].as_u64().map(Duration::from_millis);
            let policy =
                RetentionPolicy { delete_after: age("delete_after_ms"), purge_after: age("purge_after_ms") };
            let seal = document["seal"].as_str().and_then(|text| text.parse().ok());
            let fields =
                document.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with(LATER_SEAL));
            let later_seals = fields.filter_map(|(_, seal)| seal.as_str()?.parse().ok()).collect();
            all.insert(stored.doc.key().to_owned(), Self { policy, seal, later_seals });
        })?;
        // Whatever a peer has written, rules and revocations never expire.
        all.retain(|name, stored| !name.starts_with('_') && stored.policy != RetentionPolicy::default());
        Ok(all)
    }

    /// Returns the content of the document.
    #[must_use]
    pub fn to_document(&self) -> Map<String, Value> {
        Map::from_iter([
            ("delete_after_ms".to_owned(), self.policy.delete_after.map(millis).into()),
            ("purge_after_ms".to_owned(), self.policy.purge_after.map(millis).into()),
            ("seal".to_owned(), self.seal.map(|seal| seal.to_string()).into()),
        ])
    }
}

fn seal(secret: &RootSecret, collection: &str, age: Duration) -> blake3::Hash {
    let key = blake3::derive_key("peat-mesh retention 1", &*secret.proof_key());
    blake3::keyed_hash(&key, format!("{collection}/{}", millis(age)).as_bytes())
}

/// One half of the policy of a collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetentionJob {
    /// The name of the collection.
    pub collection: String,
    /// The last change of the documents that the job takes: it deletes after a put, and purges after a delete.
    pub after: Action,
    /// How old that change must be.
    pub age: Duration,
}

impl RetentionJob {
    /// Returns the jobs of a policy.
    pub fn of(collection: &str, policy: RetentionPolicy) -> impl Iterator<Item = Self> {
        let ages = [(Action::Put, policy.delete_after), (Action::Delete, policy.purge_after)];
        ages.into_iter().filter_map(move |(after, age)| {
            Some(Self { collection: collection.to_owned(), after, age: age? })
        })
    }

    fn key(&self) -> String {
        format!("{}/{}", self.collection, self.after.as_str())
    }

    fn request(&self, change: DocumentChange) -> WriteRequest {
        let work = match self.after {
            Action::Put => WriteOp::Delete,
            Action::Delete => WriteOp::Purge(MarkerKind::Soft),
        };
        // A client can write between the walk and the commit.
        let condition = Some(Condition::Version(vec![change.version]));
        let options = WriteOptions { condition, author: Author::new(AUTHOR), ..WriteOptions::default() };
        WriteRequest::of_client(change.doc, work).with(options)
    }
}

/// The place of a job in the change index after one page.
#[derive(Debug)]
pub struct RetentionProgress {
    key: String,
    seq: u64,
}

/// The ages of the changes in a store, and how far each job has come.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RetentionWalk {
    /// The time that has counted, over all runs.
    running_ms: u64,
    /// Running times, each with the last sequence number at that time; the oldest first.
    notes: Vec<(u64, u64)>,
    /// For each job, the sequence number up to which nothing is left to do. It stays true if the age changes.
    reached: BTreeMap<String, u64>,
    /// For each collection, the last `purge_after` with a valid seal, in milliseconds. It outlasts a change of the secret.
    sealed_ms: BTreeMap<String, u64>,
    /// Whether more than the running time has changed since the last save.
    is_unsaved: bool,
}

impl RetentionWalk {
    /// Returns what was saved last. Without a valid note, all changes count as new.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load(store: &dyn Store) -> Result<Self, StoreError> {
        let (running_ms, notes, reached, sealed_ms) =
            serde_json::from_str(&store.note(NOTE)?).unwrap_or_default();
        Ok(Self { running_ms, notes, reached, sealed_ms, is_unsaved: false })
    }

    /// Saves the walk. Writes nothing on an idle node, unless one of the jobs waits for time to pass.
    ///
    /// # Errors
    /// When the store fails.
    pub fn save(&mut self, store: &dyn Store, jobs: &[RetentionJob]) -> Result<(), StoreError> {
        if self.is_unsaved || jobs.iter().any(|job| self.reached_seq(job) < self.noted_seq()) {
            store.set_note(
                NOTE,
                &json!([self.running_ms, self.notes, self.reached, self.sealed_ms]).to_string(),
            )?;
            self.is_unsaved = false;
        }
        Ok(())
    }

    /// Returns the jobs of all policies that `may_run` allows, in the order in which a node does them. `may_run` also learns whether a
    /// holder of the secret has set `purge_after`; if not, no purge runs.
    ///
    /// # Errors
    /// When the store fails.
    pub fn jobs(
        &mut self,
        store: &dyn Store,
        keys: &Keyring,
        mut may_run: impl FnMut(&RetentionJob, bool) -> bool,
    ) -> Result<Vec<RetentionJob>, StoreError> {
        let mut jobs = Vec::new();
        for (name, stored) in StoredRetention::load_all(store)? {
            let is_sealed = self.is_sealed(&name, &stored, keys);
            let all = RetentionJob::of(&name, stored.policy);
            jobs.extend(all.filter(|job| may_run(job, is_sealed) && (job.after == Action::Put || is_sealed)));
        }
        // On a full disk, the purges make the space that the deletes need.
        jobs.sort_by_key(|job| job.after == Action::Put);
        Ok(jobs)
    }

    /// Returns whether a holder of the secret has set the `purge_after` of a collection.
    fn is_sealed(&mut self, collection: &str, stored: &StoredRetention, keys: &Keyring) -> bool {
        let Some(age) = stored.policy.purge_after else { return false };
        if keys.secrets().any(|secret| stored.is_sealed_by(secret, collection)) {
            self.is_unsaved |= self.sealed_ms.insert(collection.to_owned(), millis(age)) != Some(millis(age));
        }
        self.sealed_ms.get(collection) == Some(&millis(age))
    }

    /// Adds running time, and notes that the store had `last_seq` before its end.
    pub fn advance(&mut self, elapsed: Duration, last_seq: u64) {
        self.running_ms = self.running_ms.saturating_add(millis(elapsed));
        if last_seq <= self.noted_seq() {
            return;
        }
        for (at_ms, seq) in std::mem::take(&mut self.notes).into_iter().chain([(self.running_ms, last_seq)]) {
            // The changes of a removed note get the age of the next one, which is younger.
            if let [.., (before_ms, _), _] = self.notes[..]
                && at_ms.saturating_sub(before_ms) <= self.running_ms.saturating_sub(at_ms) / AGE_PARTS_COUNT
            {
                self.notes.pop();
            }
            self.notes.push((at_ms, seq));
        }
        self.is_unsaved = true;
    }

    /// Returns writes that are due, which can be none; `None` if all jobs are done. Call [`pass`](Self::pass) after their commit.
    ///
    /// # Errors
    /// When the store fails.
    pub fn next_page(
        &self,
        store: &dyn Store,
        jobs: &[RetentionJob],
    ) -> Result<Option<(Vec<WriteRequest>, RetentionProgress)>, StoreError> {
        let Some(job) = jobs.iter().find(|job| self.reached_seq(job) < self.due_seq(job.age)) else {
            return Ok(None);
        };
        let due_seq = self.due_seq(job.age);
        let changes = store.changes_since(self.reached_seq(job), PAGE_CHANGES_COUNT)?;
        let seq = changes.last().map_or(due_seq, |last| last.seq.min(due_seq));
        let due = changes.into_iter().filter(|change| {
            change.seq <= seq && change.action == job.after && change.doc.keyspace() == job.collection
        });
        Ok(Some((due.map(|change| job.request(change)).collect(), RetentionProgress { key: job.key(), seq })))
    }

    /// Moves a job past a page whose writes have had these outcomes. The walk skips a document that has changed meanwhile, or that
    /// no attempt can write.
    ///
    /// # Errors
    /// Returns the first other failure. The job then stays before the page.
    pub fn pass(
        &mut self,
        RetentionProgress { key, seq }: RetentionProgress,
        outcomes: &[WriteOutcome],
    ) -> Result<(), WriteError> {
        use WriteError::{Damaged, NotFound, Refused, Unexpected};
        for outcome in outcomes {
            match &outcome.result {
                Ok(_) | Err(Unexpected { .. } | NotFound { .. } | Refused { .. } | Damaged { .. }) => {}
                Err(error) => return Err(error.clone()),
            }
        }
        let reached = self.reached.entry(key).or_default();
        *reached = seq.max(*reached);
        self.is_unsaved = true;
        Ok(())
    }

    /// Returns the sequence number up to which all changes have this age.
    fn due_seq(&self, age: Duration) -> u64 {
        let is_old = |(at_ms, _): &&(u64, u64)| self.running_ms.saturating_sub(*at_ms) >= millis(age);
        self.notes.iter().take_while(is_old).last().map_or(0, |(_, seq)| *seq)
    }

    fn noted_seq(&self) -> u64 {
        self.notes.last().map_or(0, |(_, seq)| *seq)
    }

    fn reached_seq(&self, job: &RetentionJob) -> u64 {
        self.reached.get(&job.key()).copied().unwrap_or_default()
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
