use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::id::{ConnId, NodeName};
use crate::store::{IndexRange, MemoryStore};
use crate::write::{DocumentWriter, Source, WriteOp, WriteRequest};

/// An index of the words in the members of a document.
#[derive(Debug)]
struct Words {
    name: &'static str,
    version: u32,
}

impl Index for Words {
    fn name(&self) -> &str {
        self.name
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn add_keys(&self, document: &IndexedDocument<'_>, keys: &mut Keys) {
        let Some(members) = document.value().as_object() else { return };
        for word in members.values().filter_map(Value::as_str).flat_map(str::split_whitespace) {
            keys.add(format!("{}{word}", self.version).as_bytes());
        }
    }
}

fn words(all: &[(&'static str, u32)]) -> Indexes {
    let index = |(name, version): &(&'static str, u32)| -> Box<dyn Index> {
        Box::new(Words { name, version: *version })
    };
    Indexes::new(all.iter().map(index).collect())
}

fn request(doc: &str, work: WriteOp) -> WriteRequest {
    WriteRequest::of_client(doc.parse().unwrap(), work)
}

fn put(doc: &str, text: &str) -> WriteRequest {
    request(doc, WriteOp::Put(json!({ "text": text }).as_object().unwrap().clone()))
}

fn names(store: &MemoryStore) -> Vec<(String, u32)> {
    store.index_states().unwrap().into_iter().map(|state| (state.name, state.version)).collect()
}

/// Returns a store with 30 documents and 15,000 rows, which take several steps to build.
fn filled(indexes: &Indexes) -> MemoryStore {
    let store = MemoryStore::new();
    let mut writer = DocumentWriter::with_indexes(&store, [1; 16], indexes.clone()).unwrap();
    let text: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    let requests = (0..30).map(|number| put(&format!("c{}/{number}", number % 6), &text.join(" ")));
    assert!(writer.run(&store, requests, 0).iter().all(|outcome| outcome.result.is_ok()));
    store
}

#[test]
fn long_keys_are_truncated_and_many_keys_are_limited() {
    let mut keys = Keys::default();
    keys.add(&[7; INDEX_KEY_BYTES_MAX]);
    keys.add(&[7; INDEX_KEY_BYTES_MAX + 1]);
    assert_eq!(keys.keys.len(), 1);
    for number in 1..INDEX_KEYS_COUNT_MAX {
        keys.add(&number.to_be_bytes());
    }
    keys.add(&1_usize.to_be_bytes());
    assert!(!keys.is_truncated);
    keys.add(b"one more");
    assert_eq!((keys.keys.len(), keys.is_truncated), (INDEX_KEYS_COUNT_MAX, true));
}

#[test]
fn equal_keys_are_not_written_again() {
    let indexes = words(&[("words", 1)]);
    let store = MemoryStore::new();
    let mut writer = DocumentWriter::with_indexes(&store, [1; 16], indexes).unwrap();
    let mut changes = |request| {
        let outcomes = writer.run(&store, [request], 0);
        let indexed = writer.report::<(), ()>(outcomes).indexed;
        let count = |(_, changes): &(DocId, IndexChanges)| (changes.added.len(), changes.removed.len());
        indexed.changes.iter().map(count).collect::<Vec<_>>()
    };
    assert_eq!(changes(put("a/1", "one two")), [(2, 0)]);
    assert_eq!(changes(put("a/1", "two one")), []);
    assert_eq!(changes(put("a/1", "two three")), [(1, 1)]);
    assert_eq!(changes(put("a/2", "")), []);
    assert_eq!(changes(request("a/1", WriteOp::Delete)), [(0, 2)]);
}

#[test]
fn an_index_is_built_again_when_its_version_changes() {
    let store = filled(&words(&[("old", 1), ("words", 1)]));
    assert_eq!(store.index_rows("old", &IndexRange::all(), usize::MAX).unwrap().len(), 15_000);
    let indexes = words(&[("words", 2), ("new", 1)]);
    assert!(indexes.check(&store).is_err());
    indexes.build(&store).unwrap();
    indexes.check(&store).unwrap();
    assert_eq!(names(&store), [("new".to_owned(), 1), ("words".to_owned(), 2)]);
    assert!(store.index_rows("old", &IndexRange::all(), 1).unwrap().is_empty());
    store.fail_next_commit("nothing is left to build");
    indexes.build(&store).unwrap();
}

#[test]
fn an_interrupted_build_continues() {
    let (before, after) = (words(&[("old", 1), ("words", 1)]), words(&[("words", 2), ("new", 1)]));
    let full = filled(&before);
    let mut steps_count = 0;
    loop {
        let store = full.snapshot();
        store.fail_commit_after(steps_count, "killed");
        let is_done = after.build(&store).is_ok();
        // Another version of the program may run in between.
        if steps_count % 2 == 0 && !is_done {
            before.build(&store).unwrap();
            before.check(&store).unwrap();
        }
        after.build(&store).unwrap();
        after.check(&store).unwrap();
        if is_done {
            break;
        }
        steps_count += 1;
    }
    assert!(steps_count > 12, "{steps_count} steps");
}

/// What happens to one of two nodes.
#[derive(Debug, Clone)]
enum Step {
    Put(u8, Vec<u8>),
    Delete(u8),
    /// The node gets all changes of a document from the other one.
    Merge(u8),
    /// The next commit fails.
    Fail,
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<(bool, Vec<Step>)>> {
    let step = prop_oneof![
        5 => (0..4_u8, vec(0..5_u8, 0..4)).prop_map(|(doc, words)| Step::Put(doc, words)),
        2 => (0..4_u8).prop_map(Step::Delete),
        3 => (0..4_u8).prop_map(Step::Merge),
        1 => Just(Step::Fail),
        1 => Just(Step::Restart),
    ];
    vec((any::<bool>(), vec(step, 1..6)), 1..24)
}

proptest! {
    #[test]
    fn rows_equal_the_keys_of_the_documents(batches in steps()) {
        let indexes = words(&[("words", 1), ("more", 2)]);
        let stores = [MemoryStore::new(), MemoryStore::new()];
        let open = |node: usize, run: u8| {
            DocumentWriter::with_indexes(&stores[node], [run; 16], indexes.clone()).unwrap()
        };
        let mut writers = [open(0, 0), open(1, 1)];
        for (run, (is_second, batch)) in (2..).zip(batches) {
            let node = usize::from(is_second);
            let mut requests = Vec::new();
            for step in batch {
                let address = |doc: u8| format!("c{}/{doc}", doc % 2);
                match step {
                    Step::Put(doc, words) => {
                        let words: Vec<_> = words.iter().map(|word| format!("w{word}")).collect();
                        requests.push(put(&address(doc), &words.join(" ")));
                    }
                    Step::Delete(doc) => requests.push(request(&address(doc), WriteOp::Delete)),
                    Step::Merge(doc) => {
                        let chunks = stores[1 - node].chunks(&address(doc).parse().unwrap()).unwrap().concat();
                        let source = Source::Peer { is_authority: false,
                            conn: ConnId(1),
                            name: NodeName::new("peer").unwrap(),
                            audience: [].into(),
                            repair: false, met: Default::default() };
                        requests.push(WriteRequest { source, ..request(&address(doc), WriteOp::Merge(chunks.into())) });
                    }
                    Step::Fail => stores[node].fail_next_commit("the disk is full"),
                    Step::Restart => writers[node] = open(node, run),
                }
            }
            writers[node].run(&stores[node], requests, 0);
            prop_assert_eq!(indexes.check(&stores[node]), Ok(()));
        }
    }
}
