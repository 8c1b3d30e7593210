//! The check succeeds only if no forged marker is left.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;

use super::*;
use crate::document::MarkerKind;
use crate::store::MemoryStore;
use crate::write::test_disk::TestDisk;
use crate::write::{DocumentWriter, WriteOp, WriteRequest, marked_collections, marks};

const FORGED: &str = "forged/x";
const CONTENT: &str = r#"{"n":1}"#;

/// Returns a store without indexes, with a forged and a genuine cut. `json` is the stored content of both.
fn older_disk(json: &str) -> TestDisk {
    let disk = TestDisk::default();
    for (address, secret) in [("genuine/x", 1), (FORGED, 2)] {
        let doc: DocId = address.parse().unwrap();
        let source = MemoryStore::new();
        let keys = Arc::new(Keyring::of_secret(&[secret; 32]));
        let mut writer = DocumentWriter::new(&source, [1; 16]).unwrap().with_marker_authority(keys);
        let works =
            [WriteOp::Put(json!({"n": 1}).as_object().unwrap().clone()), WriteOp::Purge(MarkerKind::Cut)];
        writer.run(&source, works.map(|work| WriteRequest::of_client(doc.clone(), work)), 1_000);
        let write = DocWrite {
            seq: secret.into(),
            heads: source.record(&doc).unwrap().unwrap().heads,
            json: Some(json.to_owned()),
            chunk: ChunkWrite::Replace(source.chunks(&doc).unwrap().concat().into()),
            origin: Origin::Local,
            changed_ms: 1_000,
            index: IndexChanges::default(),
            plain: None,
            doc,
        };
        disk.commit(&[write]).unwrap();
    }
    disk
}

fn check(disk: &TestDisk, removed: &mut Vec<String>) -> Result<(), StoreError> {
    remove_forgeries(
        disk,
        &Keyring::of_secret(&[1; 32]),
        |doc| removed.push(doc.to_string()),
        |_, reason| panic!("{reason}"),
    )
}

fn check_succeeds(disk: &TestDisk, mut removed: Vec<String>) {
    check(disk, &mut removed).unwrap();
    assert_eq!(removed, [FORGED]);
    let doc: DocId = FORGED.parse().unwrap();
    assert!(marks(disk, &doc).unwrap().is_empty());
    let history = Bytes::from(disk.chunks(&doc).unwrap().concat());
    assert_eq!(prepare(&history).unwrap().json.as_deref(), Some(CONTENT));
    assert_eq!(Vec::from_iter(marked_collections(disk).unwrap()), ["genuine"]);
}

#[test]
fn forged_marker_is_removed_on_a_full_disk() {
    let disk = older_disk(CONTENT);
    disk.is_full.store(true, Ordering::Relaxed);
    check_succeeds(&disk, Vec::new());
}

#[test]
fn failed_write_stops_the_start_and_the_next_one_completes_the_check() {
    for is_note in [false, true] {
        let disk = older_disk(CONTENT);
        disk.refuses_notes.store(is_note, Ordering::Relaxed);
        if !is_note {
            disk.store.fill_before_next_commit();
        }
        let mut removed = Vec::new();
        assert!(check(&disk, &mut removed).unwrap_err().is_full());
        disk.refuses_notes.store(false, Ordering::Relaxed);
        check_succeeds(&disk, removed);
    }
}

#[test]
fn document_whose_marker_cannot_be_removed_is_saved_whole_and_leaves_the_store() {
    for json in ["no JSON", r#"{"n":{"$counter":"no number"}}"#] {
        let (disk, keys) = (older_disk(json), Keyring::of_secret(&[1; 32]));
        let doc: DocId = FORGED.parse().unwrap();
        let changes = Bytes::from(disk.chunks(&doc).unwrap().concat());
        let index = BuildStep::new("app", Some((1, BuildProgress::Complete)));
        disk.build_index(&index).unwrap();

        let full = || StoreError::Full { operation: "save".to_owned(), reason: "no space left".to_owned() };
        assert!(remove_forgeries(&disk, &keys, |_| {}, |_, _| Err(full())).unwrap_err().is_full());
        assert!(marked_collections(&disk).unwrap().is_empty());

        let mut kept = Vec::new();
        let keep = |saved: &SavedDocument, _: &str| {
            kept.push(saved.clone());
            Ok(())
        };
        remove_forgeries(&disk, &keys, |_| {}, keep).unwrap();
        assert!(disk.record(&doc).unwrap().is_none());
        assert_eq!(kept, [SavedDocument { doc, json: Some(json.to_owned()), changes }]);
        assert_eq!(disk.index_states().unwrap()[0].progress, BuildProgress::Clearing);
        assert_eq!(Vec::from_iter(marked_collections(&disk).unwrap()), ["genuine"]);
    }
}

#[test]
fn setting_whose_marker_cannot_be_removed_stays_and_stops_the_start() {
    let disk = older_disk(CONTENT);
    let forged: DocId = FORGED.parse().unwrap();
    let rule = crate::access::Rule::address("c").unwrap();
    let write = DocWrite {
        doc: rule.clone(),
        seq: 3,
        heads: disk.record(&forged).unwrap().unwrap().heads,
        json: Some("no JSON".to_owned()),
        chunk: ChunkWrite::Replace(disk.chunks(&forged).unwrap().concat().into()),
        origin: Origin::Local,
        changed_ms: 1_000,
        index: IndexChanges::default(),
        plain: None,
    };
    disk.commit(&[write]).unwrap();
    assert!(matches!(check(&disk, &mut Vec::new()), Err(StoreError::Io { .. })));
    assert!(disk.record(&rule).unwrap().is_some());
}
