//! Streams a blob to a client in verified pieces of up to 16 KiB. Waits for missing bytes, and repairs corrupt ones.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;

use super::chunks;
use super::fetch::{FetchEnd, FetchHandle, FetchReason, Fetcher, Here};
use super::files::BlobReadError;
use crate::blobs::api::{Blob, BlobError, BlobHash, BlobReader, BlobState, Content};

/// How long a read waits until a leaf that has slept has a hub.
const CONNECT_WITHIN: std::time::Duration = std::time::Duration::from_secs(30);

/// A reader reports its position to the fetch after this many bytes.
const TELL_EVERY_BYTES: u64 = 1024 * 1024;

/// The state of one stream to a client.
struct BlobStream {
    fetcher: Arc<Fetcher>,
    hash: BlobHash,
    /// Bytes that the client has not got yet.
    left: Range<u64>,
    pieces: Option<BoxStream<'static, Result<Bytes, BlobReadError>>>,
    /// The fetch of the missing bytes; `None` if the blob was complete when it was opened.
    coming: Option<(watch::Receiver<Here>, FetchHandle)>,
    reported: u64,
    /// Whether the client reads all of a blob that is being fetched. It gets the last piece once the blob is stored.
    is_all: bool,
    /// Position of the last repair.
    repaired_at: Option<u64>,
}

impl Fetcher {
    /// Opens a blob, and starts to fetch it if it is not complete on this node.
    pub(super) async fn open(self: &Arc<Self>, hash: BlobHash) -> Result<BlobReader, BlobError> {
        if let BlobState::Complete { size } = self.stored.state(hash).await? {
            self.stored.files.check_readable(hash, size).await?;
            return Ok(self.reading(Blob { hash, size }, None));
        }
        self.stored.files.guard.known()?;
        let need = self.sleep.connect(CONNECT_WITHIN).await;
        let handle = self.jobs.join(hash, FetchReason::BlobReader).await?;
        handle.job.call_hub(need);
        let (mut here, mut failed) = (handle.job.here.subscribe(), handle.job.failed.subscribe());
        let ready = tokio::select! {
            biased;
            ready = here.wait_for(|here| here.size.is_some() || here.end.is_some()) => {
                ready.map_err(|_| FetchEnd::NotWanted.error(hash))?.clone()
            }
            // The fetch goes on in the background, but may never find the blob.
            Ok(()) = failed.changed() => {
                return Err(failed.borrow().clone().unwrap_or(FetchEnd::NotWanted).error(hash));
            }
        };
        match (ready.end, ready.size) {
            (Some(FetchEnd::Whole), _) => {
                let size = self.stored.whole(hash).await?.ok_or_else(|| FetchEnd::NotWanted.error(hash))?;
                Ok(self.reading(Blob { hash, size }, None))
            }
            // The client gets the first bytes even if no peer has the rest.
            (Some(FetchEnd::NotFound { .. } | FetchEnd::Interrupted { .. }), Some(size))
                if chunks::run(&ready.chunks, 0).is_some_and(|run| run.start == 0) =>
            {
                Ok(self.reading(Blob { hash, size }, Some((here, handle))))
            }
            (Some(end), _) => Err(end.error(hash)),
            (None, Some(size)) => Ok(self.reading(Blob { hash, size }, Some((here, handle)))),
            (None, None) => Err(FetchEnd::NotWanted.error(hash)),
        }
    }

    fn reading(
        self: &Arc<Self>,
        blob: Blob,
        coming: Option<(watch::Receiver<Here>, FetchHandle)>,
    ) -> BlobReader {
        let fetcher = Arc::clone(self);
        let content = move |range: Range<u64>| -> Content {
            let left = range.start..range.end.min(blob.size);
            if let Some((_, handle)) = &coming {
                handle.read(left.clone());
            }
            let reported = left.start;
            let is_all = coming.is_some() && left == (0..blob.size);
            let reader = BlobStream {
                fetcher,
                hash: blob.hash,
                left,
                pieces: None,
                coming,
                reported,
                is_all,
                repaired_at: None,
            };
            stream::try_unfold(reader, BlobStream::next).boxed()
        };
        BlobReader { blob, content: Box::new(content) }
    }
}

impl BlobStream {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        loop {
            if let Some(pieces) = &mut self.pieces {
                match pieces.next().await {
                    Some(Ok(piece)) if piece.is_empty() => {}
                    Some(Ok(piece)) => {
                        self.left.start += piece.len() as u64;
                        self.tell();
                        if self.is_all && self.left.is_empty() {
                            self.kept().await?;
                        }
                        return Ok(Some((piece, self)));
                    }
                    Some(Err(BlobReadError::Corrupt(reason))) => self.repair(reason).await?,
                    Some(Err(error)) => return Err(io::Error::other(error)),
                    None => self.pieces = None,
                }
                continue;
            }
            if self.left.is_empty() {
                return Ok(None);
            }
            let ready = self.ready().await?;
            self.pieces = Some(self.fetcher.stored.pieces(self.hash, ready));
        }
    }

    /// Returns the bytes that can be read now. Waits until there are some.
    async fn ready(&mut self) -> io::Result<Range<u64>> {
        // A reader starts a new fetch only if it has not waited for the one that ended.
        let mut has_waited = false;
        loop {
            let Some((coming, _)) = &mut self.coming else {
                return Ok(self.left.clone());
            };
            let here = coming.borrow_and_update().clone();
            if here.end == Some(FetchEnd::Whole) {
                return Ok(self.left.clone());
            }
            let position = self.left.start;
            let run = chunks::run(&here.chunks, position / 1024).filter(|run| run.start * 1024 <= position);
            if let Some(run) = run {
                return Ok(position..self.left.end.min(run.end.saturating_mul(1024)));
            }
            match here.end {
                // Peers may have come back while a slow client read the part on this node.
                Some(FetchEnd::NotFound { .. } | FetchEnd::Interrupted { .. }) if !has_waited => {
                    let joined = self.fetcher.jobs.join(self.hash, FetchReason::BlobReader).await;
                    let handle = joined.map_err(io::Error::other)?;
                    handle.read(self.left.clone());
                    self.coming = Some((handle.job.here.subscribe(), handle));
                }
                Some(end) => return Err(io::Error::other(end.error(self.hash))),
                None if coming.changed().await.is_err() => {
                    return Err(io::Error::other(FetchEnd::NotWanted.error(self.hash)));
                }
                None => {}
            }
            has_waited = true;
        }
    }

    /// Waits until the fetch has stored the complete blob.
    async fn kept(&mut self) -> io::Result<()> {
        let Some((coming, _)) = &mut self.coming else {
            return Ok(());
        };
        let ended = coming.wait_for(|here| here.end.is_some()).await;
        match ended.ok().and_then(|here| here.end.clone()) {
            Some(FetchEnd::Whole) => Ok(()),
            other => Err(io::Error::other(other.unwrap_or(FetchEnd::NotWanted).error(self.hash))),
        }
    }

    fn tell(&mut self) {
        if let Some((_, handle)) = &self.coming
            && self.left.start >= self.reported + TELL_EVERY_BYTES
        {
            self.reported = self.left.start;
            handle.read(self.left.clone());
        }
    }

    /// Repairs the next bytes, so that they can be read again.
    async fn repair(&mut self, reason: String) -> io::Result<()> {
        let position = self.left.start;
        let corrupt = |why| io::Error::other(format!("blob is corrupt on disk: {why}"));
        // Only complete blobs are repaired: the fetch completes the others.
        let is_whole = self.fetcher.stored.whole(self.hash).await.is_ok_and(|size| size.is_some());
        if !is_whole || self.repaired_at.replace(position) == Some(position) {
            return Err(corrupt(reason));
        }
        self.fetcher.stored.corruption.found(self.hash, position, &reason);
        self.pieces = None;
        self.fetcher.repair(self.hash, position).await.map_err(corrupt)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
    use std::time::Duration;

    use futures_util::future::BoxFuture;
    use iroh::endpoint::Connection;
    use peat_mesh_core::EndpointId;
    use peat_mesh_core::store::MemoryStore;
    use tokio::sync::mpsc;

    use super::*;
    use crate::blobs::{BlobStore, BlobTasks, Provider, Providers};
    use crate::config::{Attachments, BlobLimits};

    /// Has no connected peer. Reports for this many checks that peers are expected.
    #[derive(Debug, Default)]
    struct ExpectedPeers(AtomicUsize);

    impl Providers for ExpectedPeers {
        fn all(&self) -> Vec<Provider> {
            Vec::new()
        }

        fn are_more_expected(&self, _: &BTreeSet<EndpointId>) -> bool {
            self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
        }

        fn open(&self, _: EndpointId, _: &'static [u8]) -> BoxFuture<'_, Result<Connection, String>> {
            Box::pin(async { Err("the peer is not connected".to_owned()) })
        }
    }

    /// Has one peer, which connects just as a read checks whether more peers are expected.
    #[derive(Debug, Default)]
    struct LatePeer(AtomicBool);

    impl Providers for LatePeer {
        fn all(&self) -> Vec<Provider> {
            let peer =
                Provider { peer: EndpointId([1; 32]), rtt: Duration::ZERO, is_relayed: false, is_far: false };
            self.0.load(Ordering::Relaxed).then_some(peer).into_iter().collect()
        }

        fn are_more_expected(&self, _: &BTreeSet<EndpointId>) -> bool {
            self.0.store(true, Ordering::Relaxed);
            false
        }

        fn open(&self, _: EndpointId, _: &'static [u8]) -> BoxFuture<'_, Result<Connection, String>> {
            Box::pin(async { Err("the peer does not answer".to_owned()) })
        }
    }

    async fn start(folder: &std::path::Path, peers: Arc<dyn Providers>) -> (BlobStore, BlobTasks) {
        let documents = Arc::new(MemoryStore::default());
        let opened = crate::blobs::open(
            folder,
            &crate::files::guard::FolderGuard::new(folder),
            documents,
            Attachments::default(),
            BlobLimits::default(),
        )
        .await
        .unwrap();
        opened.start(peers, mpsc::channel(1).1)
    }

    #[tokio::test]
    async fn a_read_waits_while_peers_are_expected() {
        let folder = tempfile::tempdir().unwrap();
        let peers = Arc::new(ExpectedPeers(3.into()));
        let (store, server) = start(folder.path(), Arc::clone(&peers) as Arc<_>).await;
        let opened = store.fetcher.open(BlobHash([7; 32])).await;
        assert!(matches!(opened, Err(BlobError::NotFound { asked: 0, .. })), "{opened:?}");
        assert_eq!(peers.0.load(Ordering::Relaxed), 0);
        server.shutdown().await;
    }

    #[tokio::test]
    async fn a_read_asks_a_peer_that_connects_as_the_wait_ends() {
        let folder = tempfile::tempdir().unwrap();
        let (store, server) = start(folder.path(), Arc::new(LatePeer::default())).await;
        let opened = store.fetcher.open(BlobHash([7; 32])).await;
        assert!(matches!(opened, Err(BlobError::NotFound { asked: 1, .. })), "{opened:?}");
        server.shutdown().await;
    }

    #[tokio::test]
    async fn a_read_during_a_fetch_in_the_background_ends_if_no_peer_has_the_blob() {
        let folder = tempfile::tempdir().unwrap();
        let (store, server) = start(folder.path(), Arc::new(ExpectedPeers::default())).await;
        let hash = BlobHash([7; 32]);
        store.fetcher.request(hash).await.unwrap();
        for _ in 0..2 {
            let opened =
                tokio::time::timeout(Duration::from_secs(60), store.fetcher.open(hash)).await.unwrap();
            assert!(matches!(opened, Err(BlobError::NotFound { .. })), "{opened:?}");
        }
        assert!(store.fetcher.jobs.progress(hash).is_some(), "the fetch has ended");
        server.shutdown().await;
    }

    #[tokio::test]
    async fn a_slow_reader_gets_bytes_that_arrive_after_its_fetch() {
        const SIZE: u64 = 4 * 1024 * 1024;
        let folder = tempfile::tempdir().unwrap();
        let (store, server) = start(folder.path(), Arc::new(ExpectedPeers::default())).await;
        let fetcher = &store.fetcher;
        let bytes: Vec<u8> = (0..SIZE).map(|at| (at / 1000) as u8).collect();
        // The first quarter, and the last chunk, which proves the size.
        let part = [0..SIZE / 4, SIZE - 1..SIZE].map(|bytes| chunks::set(chunks::of_bytes(bytes)));
        let hash = fetcher.stored.files.add_part(&bytes, &part[0] | &part[1]).await;
        let reading = fetcher.open(hash).await.unwrap();
        let mut content = (reading.content)(0..SIZE);
        let mut read = content.next().await.unwrap().unwrap().to_vec();
        if let Some(mut progress) = fetcher.jobs.progress(hash) {
            progress.wait_for(|progress| progress.step.is_last()).await.unwrap();
        }
        let (pieces, arriving) = mpsc::channel(1);
        pieces.send(Ok(bytes.clone().into())).await.unwrap();
        drop(pieces);
        fetcher.stored.add(arriving, None).await.unwrap();
        while let Some(piece) = content.next().await {
            read.extend(piece.unwrap());
        }
        assert!(read == bytes);
        server.shutdown().await;
    }
}
