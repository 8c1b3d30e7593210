//! A device has a marker of a secret that its hub does not know.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;
use crate::document::MarkerKind;
use crate::id::{ConnId, DocId, NodeName};
use crate::membership::Keyring;
use crate::store::{MemoryStore, Store};
use crate::write::{DocumentWriter, Source, WriteOp, WriteOptions, marks};

const OLD_SECRET: u8 = 1;
const NEW_SECRET: u8 = 2;

struct Replica {
    store: MemoryStore,
    writer: DocumentWriter,
}

fn doc() -> DocId {
    "c/x".parse().unwrap()
}

fn put(content: &Value) -> WriteOp {
    WriteOp::Put(content.as_object().unwrap().clone())
}

impl Replica {
    fn new(secret: u8) -> Self {
        let store = MemoryStore::new();
        let keys = Arc::new(Keyring::of_secret(&[secret; 32]));
        Self { writer: DocumentWriter::new(&store, [secret; 16]).unwrap().with_marker_authority(keys), store }
    }

    fn write(&mut self, work: WriteOp) {
        self.writer.run(&self.store, [WriteRequest::of_client(doc(), work)], 1_000).remove(0).result.unwrap();
    }

    fn receive(&mut self, chunks: Bytes, options: WriteOptions) -> Result<Committed, WriteError> {
        let source = Source::Peer {
            conn: ConnId(1),
            name: NodeName::new("peer").unwrap(),
            audience: [].into(),
            repair: false,
            met: Arc::default(),
            is_authority: false,
        };
        let request = WriteRequest::new(doc(), WriteOp::Merge(chunks), source).with(options);
        self.writer.run(&self.store, [request], 1_000).remove(0).result
    }

    fn take(&mut self, other: &Self) -> Result<Committed, WriteError> {
        self.receive(other.store.chunks(&doc()).unwrap().concat().into(), WriteOptions::default())
    }

    /// Sends the document to a hub, and obeys its refusal. Returns whether that has changed the document.
    fn gives_up_for(&mut self, hub: &mut Self) -> bool {
        let Err(WriteError::Refused { chunks: Some(refused), .. }) = hub.take(self) else {
            panic!("accepted")
        };
        let options = WriteOptions { gives_up: Some(refused.unverified.unwrap()), ..WriteOptions::default() };
        self.receive(Bytes::new(), options).unwrap().seq.is_some()
    }

    fn content(&self) -> Option<Value> {
        self.store.document(&doc()).unwrap().map(|stored| serde_json::from_str(&stored.json).unwrap())
    }

    fn heads(&self) -> Heads {
        self.store.record(&doc()).unwrap().unwrap().heads
    }
}

/// Returns a device with a marker, and a hub that has the history before it, or nothing.
fn after_purge(kind: MarkerKind, is_restored: bool) -> (Replica, Replica) {
    let (mut device, mut hub) = (Replica::new(OLD_SECRET), Replica::new(NEW_SECRET));
    // Many edits, so that this state would win against a concurrent one.
    (0..20).for_each(|n| device.write(put(&json!({"state": n, "pin": "secret", "stops": ["a"]}))));
    if is_restored {
        hub.take(&device).unwrap();
    }
    device.write(WriteOp::Purge(kind));
    (device, hub)
}

#[test]
fn write_after_an_unverified_marker_arrives_and_replaces_what_the_marker_names() {
    let done = json!({"state": "done", "stops": ["a", "b"]});
    for kind in [MarkerKind::Cut, MarkerKind::Erase] {
        for is_restored in [false, true] {
            let (mut device, mut hub) = after_purge(kind, is_restored);
            device.write(put(&done));
            let mut twin = Replica::new(OLD_SECRET);
            twin.take(&device).unwrap();
            assert!(device.gives_up_for(&mut hub) && twin.gives_up_for(&mut hub));
            hub.take(&device).unwrap();
            assert_eq!([hub.content(), device.content()], [Some(done.clone()), Some(done.clone())]);
            assert_eq!([device.heads(), twin.heads()], [hub.heads(), hub.heads()]);
            assert!(marks(&hub.store, &doc()).unwrap().is_empty());

            device.write(put(&json!({})));
            hub.take(&device).unwrap();
            assert_eq!(hub.content(), Some(json!({})));
        }
    }
}

#[test]
fn delete_after_an_unverified_marker_arrives() {
    let (mut device, mut hub) = after_purge(MarkerKind::Cut, true);
    device.write(WriteOp::Delete);
    assert!(device.gives_up_for(&mut hub));
    hub.take(&device).unwrap();
    assert_eq!([hub.content(), device.content()], [None, None]);
}

#[test]
fn device_keeps_an_unverified_erasure_until_its_hub_has_none_of_the_content() {
    let (mut device, mut hub) = after_purge(MarkerKind::Erase, true);
    assert!(!device.gives_up_for(&mut hub));
    assert!(hub.content().is_some() && device.content().is_none());

    hub.write(WriteOp::Purge(MarkerKind::Erase));
    assert!(device.gives_up_for(&mut hub));
    hub.take(&device).unwrap();
    assert_eq!([hub.content(), device.content()], [None, None]);
    assert!(marks(&device.store, &doc()).unwrap().is_empty());
}
