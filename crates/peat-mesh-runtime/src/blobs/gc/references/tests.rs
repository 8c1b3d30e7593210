use peat_mesh_core::DocId;
use peat_mesh_core::index::blob_refs::Policies;
use peat_mesh_core::store::{IndexChanges, MemoryStore};
use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteRequest};
use serde_json::{Value, json};

use super::*;

/// Documents in memory. Their writer reports the references to blobs.
pub(in crate::blobs) struct Documents {
    pub(in crate::blobs) store: MemoryStore,
    writer: DocumentWriter,
}

pub(in crate::blobs) fn hash(byte: u8) -> BlobHash {
    BlobHash([byte; 32])
}

/// An object that references these blobs.
fn object(hashes: &[BlobHash]) -> Value {
    json!({"all": hashes.iter().map(|hash| json!({"$blob": hash.to_string()})).collect::<Vec<_>>()})
}

impl Documents {
    pub(in crate::blobs) fn new() -> Self {
        let store = MemoryStore::new();
        let writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        Self { store, writer }
    }

    fn write(&mut self, references: &References, doc: &str, work: WriteOp) {
        let request = WriteRequest::of_client(doc.parse::<DocId>().unwrap(), work);
        let outcomes = self.writer.run(&self.store, [request], 0);
        assert!(outcomes[0].result.is_ok());
        references.record(&self.writer.report::<(), ()>(outcomes).indexed);
    }

    pub(in crate::blobs) fn put(&mut self, references: &References, doc: &str, hashes: &[BlobHash]) {
        let object = object(hashes).as_object().unwrap().clone();
        self.write(references, doc, WriteOp::Put(object));
    }

    pub(in crate::blobs) fn delete(&mut self, references: &References, doc: &str) {
        self.write(references, doc, WriteOp::Delete);
    }

    pub(in crate::blobs) fn references(&self, policies: &str) -> References {
        let settings = Attachments { policies: Policies::parse(policies).unwrap(), grace_secs: 1_000 };
        References::new(Arc::new(self.store.clone()), settings, Clock::resume(None, 0))
    }
}

fn changes(references: &References) -> Vec<(BlobHash, Option<Policy>)> {
    references.take_changes().blobs.into_iter().collect()
}

#[test]
fn documents_that_reference_a_blob_are_counted() {
    let mut documents = Documents::new();
    let references = documents.references("");
    for number in 0..PAGE_ROWS_COUNT_MAX * 2 {
        documents.put(&references, &format!("a/{number}"), &[hash(1), hash(1)]);
    }
    documents.put(&references, "b/1", &[hash(1), hash(2)]);
    let counts = || [1, 2, 3].map(|byte| references.count(hash(byte)).unwrap());
    assert_eq!(counts(), [2 * PAGE_ROWS_COUNT_MAX as u64 + 1, 1, 0]);
    documents.put(&references, "a/1", &[hash(3)]);
    documents.delete(&references, "b/1");
    assert_eq!(counts(), [2 * PAGE_ROWS_COUNT_MAX as u64 - 1, 0, 1]);
    let unreferenced = references.unreferenced(&[1, 2, 3, 4].map(hash)).unwrap();
    assert_eq!(unreferenced, BTreeSet::from([hash(2), hash(4)]));
}

#[test]
fn the_highest_policy_of_all_collections_counts() {
    let mut documents = Documents::new();
    let references = documents.references("e=eager,p=pinned");
    documents.put(&references, "a/1", &[hash(1), hash(2), hash(3)]);
    documents.put(&references, "e/1", &[hash(2), hash(3)]);
    documents.put(&references, "p/1", &[hash(3)]);
    documents.put(&references, "z/1", &[hash(3)]);
    let policy = |byte| references.policy(hash(byte)).unwrap();
    let all = [Some(Policy::Lazy), Some(Policy::Eager), Some(Policy::Pinned), None];
    assert_eq!([1, 2, 3, 4].map(policy), all);
    assert_eq!(changes(&references), [1, 2, 3].map(|byte| (hash(byte), policy(byte))));
}

#[test]
fn a_reference_added_and_removed_is_reported_as_new() {
    let mut documents = Documents::new();
    let references = documents.references("");
    documents.put(&references, "a/1", &[hash(1)]);
    documents.delete(&references, "a/1");
    assert!(references.may_be_new(hash(1)));
    assert_eq!(changes(&references), [(hash(1), Some(Policy::Lazy))]);
    documents.put(&references, "a/1", &[hash(2)]);
    references.take_changes();
    documents.delete(&references, "a/1");
    assert!(references.may_be_new(hash(2)));
    assert_eq!(changes(&references), [(hash(2), None)]);
}

#[test]
fn too_many_changes_count_as_changes_of_all_blobs() {
    let references = Documents::new().references("");
    let key = |number: usize| {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_be_bytes());
        IndexKey { index: blob_refs::NAME.into(), key: hash.into() }
    };
    let added = (0..=CHANGES_COUNT_MAX).map(key).collect();
    let changes = vec![("a/1".parse().unwrap(), IndexChanges { added, removed: Vec::new() })];
    references.record(&Indexed { changes, ..Indexed::default() });
    assert!(references.may_be_new(hash(9)));
    let changes = references.take_changes();
    assert!(changes.is_truncated && changes.blobs.is_empty());
    assert!(!references.may_be_new(hash(9)));
}

#[test]
fn a_review_finds_missing_and_pinned_blobs() {
    let mut documents = Documents::new();
    let references = documents.references("e=eager,p=pinned");
    documents.put(&references, "a/1", &[1, 2, 3, 4, 5].map(hash));
    documents.put(&references, "e/1", &[1, 2].map(hash));
    documents.put(&references, "p/1", &[3, 4].map(hash));
    documents.put(&references, "p/2", &[3, 4].map(hash));
    assert_eq!(references.review(&BTreeSet::from([2, 4].map(hash))).unwrap(), [3, 4].map(hash));
    assert_eq!(references.wanted_after(None, 10), [1, 3].map(hash));
    assert_eq!(references.wanted_after(Some(hash(1)), 10), [hash(3)]);
    assert_eq!(references.wanted_after(None, 1), [hash(1)]);
    assert!(references.unwant(hash(1)) && !references.unwant(hash(1)));
    assert_eq!(references.wanted_after(None, 10), [hash(3)]);
}
