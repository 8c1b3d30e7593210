use peat_mesh_core::EndpointId;
use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::open::{NodeSetup, open};
use peat_mesh_core::store::MemoryStore;
use peat_mesh_core::write::{WriteOp, WriteRequest};
use tokio::runtime::Runtime;

use super::*;

fn put(doc: &str) -> WriteRequest {
    WriteRequest::of_client(doc.parse().unwrap(), WriteOp::Put(serde_json::Map::new()))
}

/// Makes these commits, of which the first is stored and fails. Returns the publisher, and the numbers of its changes.
fn run_with_failure(commits: Vec<Vec<WriteRequest>>) -> (Arc<Publisher>, Vec<u64>) {
    let runtime = Runtime::new().unwrap();
    let store = MemoryStore::new();
    let authority = Some(crate::rig::secret().keyring().clone() as Arc<_>);
    let setup = NodeSetup { authority, ..NodeSetup::new(EndpointId([1; 32]), 1) };
    let (queue, handle) = (open(&store, setup, &mut None).unwrap().queue, runtime.handle().clone());
    let changes = Arc::new(Publisher::new(&store, queue.writer(), 16));
    let mut published = changes.subscribe();
    let (mut writer, channels) =
        WriterThread::new(queue, Arc::new(store.clone()), Arc::default(), Arc::clone(&changes), handle);
    for requests in commits {
        let reply = oneshot::channel().0;
        channels.writes.try_send(WriterCommand::WriteGroup { requests, is_atomic: true, reply }).unwrap();
    }
    store.fail_after_next_commit("the disk does not answer");
    writer.turn();
    let seqs: Vec<u64> = std::iter::from_fn(|| Some(published.try_recv().ok()?.change.seq)).collect();
    (changes, seqs)
}

#[test]
fn changes_are_published_in_order_after_a_commit_that_is_stored_and_fails() {
    assert_eq!(run_with_failure(vec![vec![put("c/x")], vec![put("c/y")]]).1, [1, 2]);
}

#[test]
fn first_marker_is_noted_after_a_commit_that_is_stored_and_fails() {
    let erase = WriteRequest::of_client("c/x".parse().unwrap(), WriteOp::Purge(MarkerKind::Erase));
    let (changes, seqs) = run_with_failure(vec![vec![put("c/x"), erase]]);
    assert_eq!(seqs, [2]);
    assert!(changes.erasures.has_markers("c"));
}
