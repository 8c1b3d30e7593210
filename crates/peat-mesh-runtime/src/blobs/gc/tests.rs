use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use iroh::endpoint::Connection;
use peat_mesh_core::EndpointId;
use peat_mesh_testing::until_async;
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::references::tests::{Documents, hash};
use super::*;
use crate::blobs::api::{BlobState, Blobs};
use crate::blobs::{BlobStore, BlobTasks, Provider, Providers};
use crate::config::{Attachments, BlobLimits};

#[derive(Debug)]
struct NoPeers;

impl Providers for NoPeers {
    fn all(&self) -> Vec<Provider> {
        Vec::new()
    }

    fn are_more_expected(&self, _: &BTreeSet<EndpointId>) -> bool {
        false
    }

    fn open(&self, _: EndpointId, _: &'static [u8]) -> BoxFuture<'_, Result<Connection, String>> {
        Box::pin(async { Err("there are no peers".to_owned()) })
    }
}

/// Blobs and documents that survive a restart.
struct BlobFolder {
    folder: TempDir,
    documents: Documents,
    grace_secs: u64,
}

/// A run of the store of blobs.
struct RunningBlobs {
    blobs: BlobStore,
    server: BlobTasks,
}

impl BlobFolder {
    fn new(grace_secs: u64) -> Self {
        Self { folder: tempfile::tempdir().unwrap(), documents: Documents::new(), grace_secs }
    }

    async fn start(&self) -> RunningBlobs {
        let documents = Arc::new(self.documents.store.clone());
        let settings = Attachments { grace_secs: self.grace_secs, ..Attachments::default() };
        let opened = crate::blobs::open(
            self.folder.path(),
            &crate::files::guard::FolderGuard::new(self.folder.path()),
            documents,
            settings,
            BlobLimits::default(),
        )
        .await
        .unwrap();
        let (_, connections) = mpsc::channel(1);
        let (blobs, server) = opened.start(Arc::new(NoPeers), connections);
        RunningBlobs { blobs, server }
    }
}

impl RunningBlobs {
    async fn add(&self, content: &'static [u8]) -> BlobHash {
        let content = stream::once(ready(Ok(Bytes::from_static(content))));
        let (hash, _held) = self.blobs.stored.files.add(content).await.unwrap();
        self.blobs.stored.keep(hash).await.unwrap().0.hash
    }

    /// Searches until some blobs are due.
    async fn due(&self) -> Vec<BlobHash> {
        let search =
            async || Some(self.blobs.sweeper.find_due().await.unwrap()).filter(|due| !due.is_empty());
        until_async("a blob is due", search).await
    }

    async fn is_here(&self, hash: BlobHash) -> bool {
        self.blobs.stored.state(hash).await.unwrap() != BlobState::Absent
    }

    async fn left_ms(&self, hash: BlobHash) -> Option<u64> {
        self.blobs.sweeper.retention(hash).await.unwrap().deleted_in_ms
    }
}

#[tokio::test]
async fn only_unreferenced_blobs_are_deleted_after_the_grace_period() {
    let mut rig = BlobFolder::new(1);
    let run = rig.start().await;
    let [kept, pinned, stray] = [run.add(b"kept").await, run.add(b"pinned").await, run.add(b"stray").await];
    let references = Arc::clone(&run.blobs.references);
    rig.documents.put(&references, "a/1", &[kept]);
    run.blobs.sweeper.pin(&[pinned]).await.unwrap();
    references.take_changes();
    assert_eq!(run.blobs.sweeper.find_due().await.unwrap(), [], "the grace period has started");
    assert_eq!(run.due().await, [stray]);
    run.blobs.sweeper.delete_unreferenced(&[kept, pinned, stray, hash(9)]).await.unwrap();
    assert!(run.is_here(kept).await && run.is_here(pinned).await && !run.is_here(stray).await);
    assert_eq!(run.blobs.sweeper.marks(UNREFERENCED).await.unwrap().len(), 0);
    run.server.shutdown().await;
}

#[tokio::test]
async fn late_upload_or_reference_keeps_a_blob() {
    let mut rig = BlobFolder::new(1);
    let run = rig.start().await;
    let references = Arc::clone(&run.blobs.references);
    let stray = run.add(b"stray").await;
    assert_eq!(run.due().await, [stray]);
    run.add(b"stray").await;
    run.blobs.sweeper.delete_unreferenced(&[stray]).await.unwrap();
    assert!(run.is_here(stray).await, "it was uploaded again");
    assert_eq!(run.due().await, [stray]);
    rig.documents.put(&references, "a/1", &[stray]);
    run.blobs.sweeper.delete_unreferenced(&[stray]).await.unwrap();
    assert!(run.is_here(stray).await, "a document references it");
    rig.documents.delete(&references, "a/1");
    run.blobs.sweeper.delete_unreferenced(&[stray]).await.unwrap();
    assert!(run.is_here(stray).await, "a document has referenced it a moment ago");
    references.take_changes();
    run.blobs.sweeper.delete_unreferenced(&[stray]).await.unwrap();
    assert!(!run.is_here(stray).await);
    run.server.shutdown().await;
}

#[tokio::test]
async fn grace_periods_and_pins_continue_after_a_restart() {
    let rig = BlobFolder::new(1_000_000);
    let run = rig.start().await;
    let stray = run.add(b"stray").await;
    assert_eq!(run.left_ms(stray).await, Some(1_000_000_000));
    run.blobs.sweeper.find_due().await.unwrap();
    // A part of the grace period passes.
    tokio::time::sleep(Duration::from_millis(20)).await;
    run.blobs.sweeper.find_due().await.unwrap();
    run.blobs.sweeper.pin(&[hash(7)]).await.unwrap();
    let before = run.left_ms(stray).await.unwrap();
    assert!(before <= 999_999_980, "{before}");
    run.server.shutdown().await;
    drop(run.blobs);

    let run = rig.start().await;
    let after = run.left_ms(stray).await.unwrap();
    assert!(after <= 999_999_980, "{after}");
    assert!(run.blobs.stored.has_tag(PINNED, hash(7)).await.unwrap());
    run.blobs.sweeper.forget_unreferenced().await.unwrap();
    assert_eq!(run.left_ms(stray).await, Some(1_000_000_000));
    run.blobs.delete(stray).await.unwrap();
    assert_eq!(run.left_ms(stray).await, None);
    run.server.shutdown().await;
}

#[tokio::test]
async fn marks_protect_no_content() {
    let rig = BlobFolder::new(1_000);
    let run = rig.start().await;
    let stray = run.add(b"stray").await;
    run.blobs.sweeper.find_due().await.unwrap();
    run.blobs.sweeper.pin(&[stray]).await.unwrap();
    run.blobs.stored.untag(stray).await.unwrap();
    run.blobs.stored.collector.collect().await.unwrap();
    assert_eq!(run.blobs.stored.whole(stray).await.unwrap(), None);
    run.server.shutdown().await;
}

#[tokio::test]
async fn without_a_grace_period_no_blob_is_deleted() {
    let rig = BlobFolder::new(0);
    let run = rig.start().await;
    let stray = run.add(b"stray").await;
    assert_eq!(run.blobs.sweeper.find_due().await.unwrap(), []);
    assert_eq!(
        (run.left_ms(stray).await, run.blobs.sweeper.marks(UNREFERENCED).await.unwrap().len()),
        (None, 0)
    );
    run.server.shutdown().await;
}
