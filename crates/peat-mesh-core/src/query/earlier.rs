//! What the fields that a rule reads were before recent changes. That proves that a reader could not see a document.
//!
//! The store has only the newest state of a document, and a commit reports the earlier one only for small documents. So the writer
//! notes the earlier values here, in memory, for the collections that were watched under a rule. Few changes need an entry: a new
//! document was visible to nobody, and a change that keeps these fields keeps who can see the document.

use std::borrow::Cow;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Filter;
use super::path::{FieldPath, Needs};
use crate::id::DocId;
use crate::memory::without_waiting;
use crate::store::{DocWrite, StoreError};

/// Memory for all entries, in bytes. Then the collection with the most of them loses its oldest one.
const ENTRIES_BYTES_MAX: usize = if cfg!(test) { 2 * 1024 } else { 8 * 1024 * 1024 };
/// Memory of an entry apart from its texts, in bytes (approximate).
const ENTRY_BYTES: usize = 128;
/// Paths of a collection from which new ones lose their last step. `doc.readers[auth.name]` is another path for each reader.
const PATHS_COUNT_TARGET: usize = 32;

/// The fields of a document before a change that has changed them, or has deleted the document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedFields {
    /// The sequence number of the change.
    pub seq: u64,
    /// The document.
    pub doc: DocId,
    /// The JSON text of the document before the change, with only the watched fields.
    pub json: Arc<str>,
}

impl ChangedFields {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.doc.as_str().len() + self.json.len()
    }
}

/// The earlier fields of all watched collections. The writer and the readers of a store share one.
#[derive(Debug, Default)]
pub struct EarlierFields(Mutex<NotedFields>);

#[derive(Debug, Default)]
struct NotedFields {
    /// The last sequence number that the writer has tried to commit.
    last_seq: u64,
    collections: HashMap<String, WatchedCollection>,
}

#[derive(Debug, Default)]
struct WatchedCollection {
    /// Each path with the sequence number after which it is noted.
    paths: Vec<(FieldPath, u64)>,
    needs: Arc<Needs>,
    /// The oldest first.
    entries: VecDeque<ChangedFields>,
    bytes: usize,
    /// Changes up to this sequence number can lack their entry.
    forgotten_seq: u64,
}

impl WatchedCollection {
    /// Returns the sequence number after which a path is noted. A new one begins after `last_seq`.
    fn watch(&mut self, mut path: FieldPath, last_seq: u64) -> u64 {
        let covering = self.paths.iter().find(|(known, _)| path.0.starts_with(&known.0));
        if let Some((_, seq)) = covering {
            return *seq;
        }
        path.0.truncate(path.0.len().saturating_sub(self.paths.len() / PATHS_COUNT_TARGET));
        Arc::make_mut(&mut self.needs).add(&path);
        self.paths.push((path, last_seq));
        last_seq
    }

    fn forget(&mut self, seq: u64) {
        self.forgotten_seq = self.forgotten_seq.max(seq);
        let count = self.entries.partition_point(|entry| entry.seq <= seq);
        self.bytes -= self.entries.drain(..count).map(|entry| entry.bytes()).sum::<usize>();
    }
}

impl EarlierFields {
    fn noted(&self) -> MutexGuard<'_, NotedFields> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the fields that a rule reads from now on. `last_seq` is that of the store. Returns the sequence number after which all
    /// of them are noted; `None` if the rule reads none.
    #[must_use]
    pub fn watch(&self, collection: &str, rule: &Filter, last_seq: u64) -> Option<u64> {
        let mut needs = Needs::default();
        rule.0.add_needs(&mut needs);
        if needs.is_empty() {
            return None;
        }
        let mut noted = self.noted();
        // A commit that is under way has not seen these fields.
        let last_seq = last_seq.max(noted.last_seq);
        let watched = noted.collections.entry(collection.to_owned()).or_default();
        needs.paths().into_iter().map(|path| watched.watch(path, last_seq)).max()
    }

    /// Returns up to `limit` entries of the changes after `after` and up to `until`, the oldest first; `None` if one may be missing.
    /// `after` must not be below the result of [`EarlierFields::watch`], and the store must have the change `until`.
    #[must_use]
    pub fn between(
        &self,
        collection: &str,
        after: u64,
        until: u64,
        limit: usize,
    ) -> Option<Vec<ChangedFields>> {
        let noted = self.noted();
        let watched = noted.collections.get(collection)?;
        if after < watched.forgotten_seq || until > noted.last_seq {
            return None;
        }
        let later = watched.entries.range(watched.entries.partition_point(|entry| entry.seq <= after)..);
        Some(later.take_while(|entry| entry.seq <= until).take(limit).cloned().collect())
    }

    /// Notes writes before their commit, so that a reader of the store finds the entry of each change that it sees.
    /// `json_before` returns the content before the write at an index.
    pub(crate) fn note<'a>(
        &self,
        writes: &[DocWrite],
        json_before: impl Fn(usize) -> Result<Option<Cow<'a, str>>, StoreError>,
    ) {
        let (Some(first), Some(last)) = (writes.first(), writes.last()) else { return };
        let mut noted = self.noted();
        let tried_seq = noted.last_seq;
        noted.last_seq = tried_seq.max(last.seq);
        if first.seq <= tried_seq {
            // A commit has failed, and its numbers now belong to other changes.
            noted.collections.values_mut().for_each(|watched| watched.forget(tried_seq));
        }
        if noted.collections.is_empty() {
            return;
        }
        drop(noted);
        for (at, write) in writes.iter().enumerate() {
            let collection = write.doc.collection();
            let needs = self.noted().collections.get(collection).map(|watched| Arc::clone(&watched.needs));
            let Some(needs) = needs else { continue };
            match json_before(at).map(|before| changed_fields(&before?, write, &needs)) {
                Ok(None) => {}
                Ok(Some(json)) => {
                    self.noted().add(ChangedFields { seq: write.seq, doc: write.doc.clone(), json })
                }
                Err(_) => self
                    .noted()
                    .collections
                    .get_mut(collection)
                    .into_iter()
                    .for_each(|watched| watched.forget(write.seq)),
            }
        }
    }
}

impl NotedFields {
    fn add(&mut self, entry: ChangedFields) {
        if let Some(watched) = self.collections.get_mut(entry.doc.collection()) {
            watched.bytes += entry.bytes();
            watched.entries.push_back(entry);
        }
        while self.collections.values().map(|watched| watched.bytes).sum::<usize>() > ENTRIES_BYTES_MAX
            // The name makes the choice deterministic.
            && let Some((_, most)) = self.collections.iter_mut().max_by_key(|(name, watched)| (watched.bytes, *name))
            && let Some(oldest) = most.entries.front()
        {
            most.forget(oldest.seq);
        }
    }
}

/// Returns the needed fields before a write, unless the write keeps them.
fn changed_fields(before: &str, write: &DocWrite, needs: &Needs) -> Option<Arc<str>> {
    let fields = |json: &str| without_waiting(|| needs.with(json, |_, fields| fields.to_string()));
    let before = fields(before);
    write.json.as_deref().is_none_or(|after| fields(after) != before).then(|| before.into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value, json};

    use super::*;
    use crate::query::Variables;
    use crate::store::{MemoryStore, Store};
    use crate::write::{DocumentWriter, WriteOp, WriteRequest};

    struct Noting {
        store: MemoryStore,
        writer: DocumentWriter,
        fields: Arc<EarlierFields>,
    }

    impl Noting {
        fn new() -> Self {
            let store = MemoryStore::new();
            let writer = DocumentWriter::new(&store, [1; 16]).unwrap();
            let fields = Arc::clone(writer.earlier_fields());
            Self { store, writer, fields }
        }

        fn watch(&self, collection: &str, rule: &str) -> Option<u64> {
            let rule = Filter::parse_rule(rule, Variables { names: &Map::new(), now_ms: 0 }).unwrap();
            self.fields.watch(collection, &rule, self.store.last_seq().unwrap())
        }

        /// Makes one commit. Null deletes.
        fn write(&mut self, address: &str, contents: &[Value]) {
            let request = |content: &Value| {
                let work = content.as_object().map_or(WriteOp::Delete, |object| WriteOp::Put(object.clone()));
                WriteRequest::of_client(address.parse().unwrap(), work)
            };
            for outcome in self.writer.run(&self.store, contents.iter().map(request), 0) {
                outcome.result.unwrap();
            }
        }

        fn since(&self, collection: &str, seq: u64) -> Option<Vec<String>> {
            let entries = self.fields.between(collection, seq, self.store.last_seq().unwrap(), usize::MAX)?;
            Some(entries.iter().map(|entry| format!("{} {}", entry.seq, entry.json)).collect())
        }
    }

    #[test]
    fn only_changed_fields_and_deletes_get_an_entry_at_any_size() {
        for bytes in [1, 10_000] {
            let mut noting = Noting::new();
            assert_eq!(noting.watch("c", "prefix == 'a'"), None);
            assert_eq!(noting.watch("c", "doc.tour.driver == 'a'"), Some(0));
            let tour = |driver: &str, eta: u8| json!({"tour": {"driver": driver, "eta": eta, "note": "x".repeat(bytes)}});
            noting.write("c/1", &[tour("a", 1)]);
            noting.write("c/1", &[tour("a", 2)]);
            noting.write("c/1", &[tour("b", 2), tour("c", 2), tour("c", 3)]);
            noting.write("c/1", &[Value::Null]);
            let entry = |seq, driver| format!(r#"{seq} {{"tour":{{"driver":"{driver}"}}}}"#);
            assert_eq!(noting.since("c", 0).unwrap(), [entry(3, "a"), entry(4, "b"), entry(6, "c")]);
            assert_eq!(noting.since("c", 4).unwrap(), [entry(6, "c")]);
            assert_eq!(noting.watch("c", "doc.tour.driver == 'b'"), Some(0));
            assert_eq!(noting.watch("c", "doc.tour.driver == 'b' || doc.open"), Some(6));
        }
    }

    #[test]
    fn busy_collection_loses_its_own_entries_and_says_so() {
        let mut noting = Noting::new();
        for collection in ["quiet", "busy"] {
            assert_eq!(noting.watch(collection, "doc.n == 0"), Some(0));
        }
        noting.write("quiet/1", &[json!({"n": 1}), json!({"n": 2})]);
        (0..50).for_each(|n| noting.write("busy/1", &[json!({"n": n})]));
        assert_eq!(noting.since("quiet", 0).unwrap(), [r#"2 {"n":1}"#]);
        assert_eq!(noting.since("busy", 0), None);
        assert_eq!(noting.since("busy", 51).unwrap(), [r#"52 {"n":48}"#]);
    }

    #[test]
    fn numbers_that_are_used_again_or_were_not_noted_prove_nothing() {
        let mut noting = Noting::new();
        assert_eq!(noting.watch("c", "doc.n == 0"), Some(0));
        noting.write("c/1", &[json!({"n": 1}), json!({"n": 2})]);
        assert_eq!(noting.fields.between("c", 0, 3, 1), None);
        noting.store.fail_next_commit("the disk is broken");
        noting.writer.run(
            &noting.store,
            [WriteRequest::of_client("c/1".parse().unwrap(), WriteOp::Delete)],
            0,
        );
        noting.write("c/2", &[json!({"n": 3}), json!({"n": 3, "more": 1})]);
        assert_eq!(noting.since("c", 0), None);
    }

    #[test]
    fn path_for_each_reader_becomes_the_path_of_their_object() {
        let noting = Noting::new();
        for reader in 0..1_000 {
            assert_eq!(noting.watch("c", &format!("doc.readers.r{reader}")), Some(0));
        }
        assert_eq!(noting.fields.noted().collections["c"].paths.len(), PATHS_COUNT_TARGET + 1);
    }
}
