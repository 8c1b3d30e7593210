//! Retention is never early, and drops no edit.

use std::sync::Arc;

use super::*;
use crate::store::MemoryStore;
use crate::write::{DocumentWriter, MarkerAuthority, Source, marks};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
struct AnyAuthority;

impl MarkerAuthority for AnyAuthority {
    fn sign(&self, _: &[u8]) -> Option<[u8; 64]> {
        Some([0; 64])
    }

    fn accepts(&self, _: &Source, _: &[u8], _: &[u8; 64]) -> bool {
        true
    }
}

/// A node that deletes the documents of `c` after 10 hours, and purges them after 5 more.
struct Replica {
    store: MemoryStore,
    writer: DocumentWriter,
    walk: RetentionWalk,
    jobs: Vec<RetentionJob>,
}

impl Replica {
    fn new(actor: u8) -> Self {
        let store = MemoryStore::default();
        let writer =
            DocumentWriter::new(&store, [actor; 16]).unwrap().with_marker_authority(Arc::new(AnyAuthority));
        let policy = RetentionPolicy::default().delete_after(10 * HOUR).purge_after(5 * HOUR);
        Self { store, writer, walk: RetentionWalk::default(), jobs: RetentionJob::of("c", policy).collect() }
    }

    /// Writes with a clock of 1970, by which everything would be due.
    fn write(&mut self, address: &str, work: WriteOp) {
        let request = WriteRequest::of_client(address.parse().unwrap(), work);
        self.writer.run(&self.store, [request], 1_000).remove(0).result.unwrap();
    }

    fn put(&mut self, address: &str, n: u64) {
        self.write(address, WriteOp::Put(json!({"kept": true, "n": n}).as_object().unwrap().clone()));
    }

    fn receive(&mut self, address: &str, other: &Self) {
        let chunks = other.store.chunks(&address.parse().unwrap()).unwrap();
        self.write(address, WriteOp::Merge(chunks.concat().into()));
    }

    /// Restarts after each hour.
    fn run_hours(&mut self, count: u32) {
        for _ in 0..count {
            self.walk.advance(HOUR, self.store.last_seq().unwrap());
            while let Some((requests, progress)) = self.walk.next_page(&self.store, &self.jobs).unwrap() {
                let outcomes = self.writer.run(&self.store, requests, 4_000_000_000_000);
                self.walk.pass(progress, &outcomes).unwrap();
            }
            self.walk.save(&self.store, &self.jobs).unwrap();
            self.walk = RetentionWalk::load(&self.store).unwrap();
        }
    }

    fn state(&self, address: &str) -> String {
        let doc = address.parse().unwrap();
        let absent = if marks(&self.store, &doc).unwrap().is_empty() { "deleted" } else { "purged" };
        self.store.document(&doc).unwrap().map_or(absent.to_owned(), |stored| stored.json)
    }
}

#[test]
fn documents_are_deleted_and_purged_at_their_age_and_then_nothing_is_written() {
    let mut node = Replica::new(1);
    (0..PAGE_CHANGES_COUNT).for_each(|n| node.put(&format!("other/{n}"), 1));
    node.put("c/x", 1);
    let live = node.state("c/x");
    for (hours, state) in [(10, live.as_str()), (1, "deleted"), (5, "deleted"), (1, "purged"), (11, "purged")]
    {
        node.run_hours(hours);
        assert_eq!(node.state("c/x"), state);
    }
    assert_eq!(node.state("other/0"), live);
    let saved = node.store.note(NOTE).unwrap();
    node.run_hours(3);
    assert_eq!(node.store.note(NOTE).unwrap(), saved);
}

#[test]
fn edit_between_walk_and_commit_stays() {
    let mut node = Replica::new(1);
    node.put("c/x", 1);
    node.run_hours(10);
    node.walk.advance(HOUR, 0);
    let (requests, _) = node.walk.next_page(&node.store, &node.jobs).unwrap().unwrap();
    node.put("c/x", 2);
    assert!(node.writer.run(&node.store, requests, 1_000)[0].result.is_err());
    assert_eq!(node.state("c/x"), r#"{"kept":true,"n":2}"#);
}

#[test]
fn offline_edit_brings_a_purged_document_back_and_an_old_copy_does_not() {
    let [mut hub, mut truck] = [1, 2].map(Replica::new);
    hub.put("c/x", 1);
    truck.receive("c/x", &hub);
    hub.run_hours(17);
    hub.receive("c/x", &truck);
    assert_eq!(hub.state("c/x"), "purged");
    truck.put("c/x", 2);
    hub.receive("c/x", &truck);
    hub.run_hours(10);
    assert_eq!(hub.state("c/x"), r#"{"kept":true,"n":2}"#);
}

#[test]
fn notes_of_a_year_are_few_and_never_early() {
    let mut walk = RetentionWalk::default();
    (1..=9_000).for_each(|hour| walk.advance(HOUR, hour));
    assert!(walk.notes.len() < 600, "{}", walk.notes.len());
    for hours in [1, 24, 720, 8_760] {
        let age = 9_000 - walk.due_seq(HOUR * hours as u32);
        assert!((hours..=hours + hours / AGE_PARTS_COUNT).contains(&age), "{age} instead of {hours}");
    }
}

#[test]
fn settings_have_no_retention() {
    let mut node = Replica::new(1);
    let stored = StoredRetention::new(
        "c",
        RetentionPolicy::default().purge_after(HOUR),
        &Keyring::of_secret(&[1; 32]),
    );
    for address in ["_retention/c", "_retention/_rules"] {
        node.write(address, WriteOp::Put(stored.to_document()));
    }
    assert_eq!(StoredRetention::load_all(&node.store).unwrap(), [("c".to_owned(), stored)].into());
}

#[test]
fn purge_after_needs_the_secret_and_outlasts_its_change() {
    let [old, new, thief] = [1, 2, 3].map(|byte| Keyring::of_secret(&[byte; 32]));
    let stored = |age, keys| StoredRetention::new("c", RetentionPolicy::default().purge_after(age), keys);
    let mut walk = RetentionWalk::default();
    let genuine = stored(720 * HOUR, &old);
    assert!(!walk.is_sealed("c", &genuine, &new) && !walk.is_sealed("other", &genuine, &old));
    assert!(walk.is_sealed("c", &genuine, &old) && walk.is_sealed("c", &genuine, &new));
    let forged = stored(HOUR, &thief);
    assert!(!walk.is_sealed("c", &forged, &old));
    assert!(!walk.is_sealed("c", &StoredRetention { seal: genuine.seal, ..forged }, &old));
}
