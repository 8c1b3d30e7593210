//! A replacement for the blobs of a node. Its results are set by the test.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use tokio::sync::{mpsc, watch};

use crate::{
    Blob, BlobCounts, BlobError, BlobHash, BlobPage, BlobProvider, BlobReader, BlobState, Blobs, FetchStep,
    Fetching, Retention,
};

/// A piece of content, or the error of the read.
type Piece = Result<&'static str, &'static str>;

/// The blobs of a node that has at most one blob, and stores no others.
#[derive(Debug)]
pub struct Staged {
    pub state: Mutex<BlobState>,
    pub fetch: Mutex<Option<watch::Sender<Fetching>>>,
    pub retention: Mutex<Retention>,
    pub is_corrupt: AtomicBool,
    pub providers: Mutex<Vec<BlobProvider>>,
    /// The size of the blob, and the pieces that a read returns.
    pub reading: Mutex<Option<(u64, Vec<Piece>)>>,
}

impl Default for Staged {
    fn default() -> Self {
        let state = Mutex::new(BlobState::Absent);
        let (fetch, retention, is_corrupt) = (Mutex::default(), Mutex::default(), AtomicBool::default());
        Self { state, fetch, retention, is_corrupt, providers: Mutex::default(), reading: Mutex::default() }
    }
}

impl Staged {
    /// Reports a step of the fetch. The first step starts the fetch.
    pub fn step(&self, fetching: Fetching) {
        let mut fetch = self.fetch.lock().unwrap();
        match &*fetch {
            Some(sender) => _ = sender.send_replace(fetching),
            None => *fetch = Some(watch::channel(fetching).0),
        }
    }
}

impl Blobs for Staged {
    fn add(
        &self,
        _: mpsc::Receiver<io::Result<Bytes>>,
        _: Option<u64>,
    ) -> BoxFuture<'_, Result<(Blob, bool), BlobError>> {
        Box::pin(async { Err(BlobError::Full { reserve_bytes: 0 }) })
    }

    fn state(&self, _: BlobHash) -> BoxFuture<'_, Result<BlobState, BlobError>> {
        Box::pin(async { Ok(*self.state.lock().unwrap()) })
    }

    fn providers(&self, _: BlobHash) -> BoxFuture<'_, Vec<BlobProvider>> {
        Box::pin(async { self.providers.lock().unwrap().clone() })
    }

    fn request(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobState, BlobError>> {
        let state = *self.state.lock().unwrap();
        if !matches!(state, BlobState::Complete { .. }) {
            let step = FetchStep::Looking;
            self.step(Fetching { hash, step, size: None, have_bytes: 0, from: Vec::new() });
        }
        Box::pin(async move { Ok(state) })
    }

    fn cancel(&self, _: BlobHash) -> BoxFuture<'_, Result<bool, BlobError>> {
        let was = self.fetch.lock().unwrap().take().is_some();
        Box::pin(async move { Ok(was) })
    }

    fn progress(&self, _: BlobHash) -> Option<watch::Receiver<Fetching>> {
        self.fetch.lock().unwrap().as_ref().map(watch::Sender::subscribe)
    }

    fn open(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobReader, BlobError>> {
        let staged = self.reading.lock().unwrap().take();
        Box::pin(async move {
            let (size, pieces) = staged.ok_or(BlobError::NotFound { hash, asked: 0 })?;
            let pieces = pieces.into_iter().map(|piece| match piece {
                Ok(text) => Ok(Bytes::from_static(text.as_bytes())),
                Err(reason) => Err(io::Error::other(reason)),
            });
            // Lets the server send each piece before the next one arrives.
            let content = stream::iter(pieces).then(async |piece| {
                tokio::task::yield_now().await;
                piece
            });
            let content = content.boxed();
            Ok(BlobReader { blob: Blob { hash, size }, content: Box::new(|_| content) })
        })
    }

    fn is_corrupt(&self, _: BlobHash) -> bool {
        self.is_corrupt.load(Ordering::Relaxed)
    }

    fn counts(&self) -> BlobCounts {
        BlobCounts::default()
    }

    fn retention(&self, _: BlobHash) -> BoxFuture<'_, Result<Retention, BlobError>> {
        Box::pin(async { Ok(*self.retention.lock().unwrap()) })
    }

    fn delete(&self, _: BlobHash) -> BoxFuture<'_, Result<bool, BlobError>> {
        Box::pin(async { Ok(false) })
    }

    fn list(&self, _: Option<BlobHash>, _: usize) -> BoxFuture<'_, Result<BlobPage, BlobError>> {
        Box::pin(async { Ok(BlobPage { count: 0, blobs: Vec::new(), next: None }) })
    }
}
