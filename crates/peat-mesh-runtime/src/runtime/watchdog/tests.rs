use std::sync::{Arc, Mutex, mpsc};

use bytes::Bytes;
use peat_mesh_core::open::{NodeSetup, open};
use peat_mesh_core::store::{
    BatchSize, BuildStep, Direction, DocWrite, DocumentChange, DocumentMeta, IdRange, IndexRange, IndexRow,
    IndexState, MemoryStore, Removal, Store, StoreError, StoredBatch, StoredDocument, StoredPage, StoredRow,
};
use peat_mesh_core::write::{WriteOp, WriteRequest};
use peat_mesh_core::{DocId, EndpointId, Heads};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::*;
use crate::node::WriterCommand;
use crate::node::publisher::Publisher;
use crate::runtime::writer::WriterThread;
use crate::tasks::spawn_blocking;

#[test]
fn idle_writer_is_never_late() {
    let progress = WriterProgress::new();
    let year = Duration::from_secs(365 * 24 * 60 * 60);
    assert_eq!(progress.late(Instant::now() + year), None);
    progress.step();
    assert!(progress.late(Instant::now() + year).is_some());
    progress.rest();
    assert_eq!(progress.late(Instant::now() + year), None);
}

/// A store whose commits hang until the test releases them.
#[derive(Debug)]
struct Hanging {
    store: MemoryStore,
    began: mpsc::Sender<()>,
    goes_on: Mutex<mpsc::Receiver<()>>,
}

impl Store for Hanging {
    fn record(&self, doc: &DocId) -> Result<Option<DocumentMeta>, StoreError> {
        self.store.record(doc)
    }
    fn document(&self, doc: &DocId) -> Result<Option<StoredDocument>, StoreError> {
        self.store.document(doc)
    }
    fn chunks(&self, doc: &DocId) -> Result<Vec<Bytes>, StoreError> {
        self.store.chunks(doc)
    }
    fn plain(&self, doc: &DocId) -> Result<Option<peat_mesh_core::store::StoredPlain>, StoreError> {
        self.store.plain(doc)
    }
    fn list(&self, collection: &str, after: Option<&str>, limit: usize) -> Result<StoredPage, StoreError> {
        self.store.list(collection, after, limit)
    }
    fn collections(&self) -> Result<Vec<(String, u64)>, StoreError> {
        self.store.collections()
    }
    fn remove(&self, removals: &[Removal]) -> Result<(), StoreError> {
        self.store.remove(removals)
    }
    fn removed_seq(&self, collection: Option<&str>) -> Result<u64, StoreError> {
        self.store.removed_seq(collection)
    }
    fn note(&self, name: &str) -> Result<String, StoreError> {
        self.store.note(name)
    }
    fn set_note(&self, name: &str, text: &str) -> Result<(), StoreError> {
        self.store.set_note(name, text)
    }
    fn changes_since(&self, seq: u64, limit: usize) -> Result<Vec<DocumentChange>, StoreError> {
        self.store.changes_since(seq, limit)
    }
    fn row(&self, doc: &DocId) -> Result<Option<StoredRow>, StoreError> {
        self.store.row(doc)
    }
    fn for_each_due(
        &self,
        is_live: bool,
        visit: &mut dyn FnMut(u64, DocId) -> bool,
    ) -> Result<(), StoreError> {
        self.store.for_each_due(is_live, visit)
    }
    fn sync_checkpoints(&self) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        self.store.sync_checkpoints()
    }
    fn remember(&self, keyspace: &str, checkpoints: &[u8]) -> Result<(), StoreError> {
        self.store.remember(keyspace, checkpoints)
    }
    fn last_seq(&self) -> Result<u64, StoreError> {
        self.store.last_seq()
    }
    fn records_in(
        &self,
        collection: &str,
        range: &IdRange,
        limit: usize,
    ) -> Result<Vec<(DocId, DocumentMeta)>, StoreError> {
        self.store.records_in(collection, range, limit)
    }
    fn for_each_heads(&self, visit: &mut dyn FnMut(DocId, Heads)) -> Result<(), StoreError> {
        self.store.for_each_heads(visit)
    }
    fn for_each_chunks(
        &self,
        after: &str,
        visit: &mut dyn FnMut(DocId, Vec<bytes::Bytes>) -> bool,
    ) -> Result<(), StoreError> {
        self.store.for_each_chunks(after, visit)
    }
    fn for_each_saved(
        &self,
        visit: &mut dyn FnMut(peat_mesh_core::store::SavedDocument) -> bool,
    ) -> Result<(), StoreError> {
        self.store.for_each_saved(visit)
    }
    fn index_rows(&self, index: &str, range: &IndexRange, limit: usize) -> Result<Vec<IndexRow>, StoreError> {
        self.store.index_rows(index, range, limit)
    }
    fn documents_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        size: BatchSize,
    ) -> Result<StoredBatch, StoreError> {
        self.store.documents_in(collection, range, direction, size)
    }
    fn ids_in(
        &self,
        collection: &str,
        range: &IdRange,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<DocId>, StoreError> {
        self.store.ids_in(collection, range, direction, limit)
    }
    fn index_rows_backward(
        &self,
        index: &str,
        range: &IndexRange,
        limit: usize,
    ) -> Result<Vec<IndexRow>, StoreError> {
        self.store.index_rows_backward(index, range, limit)
    }
    fn index_states(&self) -> Result<Vec<IndexState>, StoreError> {
        self.store.index_states()
    }
    fn build_index(&self, step: &BuildStep) -> Result<(), StoreError> {
        self.store.build_index(step)
    }
    fn commit(&self, writes: &[DocWrite]) -> Result<(), StoreError> {
        self.began.send(()).unwrap();
        self.goes_on.lock().unwrap().recv().unwrap();
        self.store.commit(writes)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writer_whose_commit_hangs_is_late_then_stuck() {
    let (began, commit_began) = mpsc::channel();
    let (go_on, goes_on) = mpsc::channel();
    let store = Arc::new(Hanging { store: MemoryStore::new(), began, goes_on: Mutex::new(goes_on) });
    let queue = open(&*store, NodeSetup::new(EndpointId([1; 32]), 1), &mut None).unwrap().queue;
    let changes = Arc::new(Publisher::new(&*store, queue.writer(), 8));
    let (thread, channels) = WriterThread::new(queue, store, Arc::default(), changes, Handle::current());
    let progress = Arc::clone(&thread.host.progress);
    let writer = thread.spawn(channels.writes.clone(), Handle::current()).unwrap();
    let after = |ms| Instant::now() + Duration::from_millis(ms);
    // The start is a step, too: it removes what has expired.
    peat_mesh_testing::until("the writer rests", || progress.late(after(STUCK_MS + 1)).is_none());

    let job = WriteRequest::of_client("c/x".parse().unwrap(), WriteOp::Put(Default::default()));
    let (reply, answer) = oneshot::channel();
    channels.writes.send(WriterCommand::Write { request: job, reply }).await.unwrap();
    spawn_blocking(move || commit_began.recv()).await.unwrap().unwrap();
    assert_eq!(progress.late(Instant::now()), None);
    assert!(progress.late(after(LATE_MS + 1)).is_some());
    assert_eq!(progress.stuck(after(LATE_MS + 1)), None);
    assert!(progress.stuck(after(STUCK_MS + 1)).is_some());

    go_on.send(()).unwrap();
    assert!(answer.await.unwrap().result.is_ok());
    writer.stop().await;
    assert_eq!(progress.late(after(STUCK_MS + 1)), None);
}
