//! Answers blob requests of authenticated peers: for bytes of one blob, or for the ranges that this node has.
//! `queries` answers whether this node has a blob.
//!
//! Peers cannot write. Requests to push, or for several blobs at once, close the connection.

mod queries;

use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use iroh::endpoint::{Connection, RecvStream, SendStream, VarInt};
use peat_mesh_core::EndpointId;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tracing::{debug, warn};

use super::chunks::run as first_run;
use super::fetch::Fetcher;
use super::files::{BlobPiece, BlobReadError, ChunkRanges, ChunkRequest};
use super::find::FIND_ALPN;
use super::gc::delete::Sweeper;
use super::hidden::HiddenBlobs;
use super::providers::LeafAccess;
use super::safety::BlobSafety;
use super::stored::StoredBlobs;
use super::throttle::Throttle;
use crate::blobs::api::BlobHash;
use crate::patience::{LinkProgress, unless_stalled};

/// Most range boundaries in a request. Nodes request one range, which has 2.
const BOUNDARIES_COUNT_MAX: usize = 256;
/// A connection without a request is closed after this time.
const IDLE: Duration = Duration::from_secs(30);
/// A response ends after this time in which its connection sends no data. On a thin link, QUIC can take longer than that
/// to free its buffer.
const STALL: Duration = Duration::from_secs(30);
/// Most open requests on one connection.
pub const STREAMS_COUNT_MAX: u32 = 16;
/// Close code of a normal end, see `docs/internals/protocol.md`.
const GOODBYE: u32 = 0;
/// Close code after a protocol violation, see `docs/internals/protocol.md`.
const BROKEN_RULE: u32 = 3;
/// Stream reset code for a response that could not be completed.
const NOT_TO_BE_HAD: u32 = 3;

/// State of the responses to peers.
#[derive(Debug)]
pub(super) struct ServedBlobs {
    stored: Arc<StoredBlobs>,
    fetcher: Arc<Fetcher>,
    hidden: HiddenBlobs,
    sweeper: Arc<Sweeper>,
    throttle: Throttle,
    /// Number of requests that are being answered.
    serving: AtomicU16,
    /// Permits to forward a query of a peer.
    passed_on: Semaphore,
    /// Permits to fetch a blob for a peer.
    passing: Arc<Semaphore>,
    /// Bytes sent since the start.
    pub(super) sent_bytes: AtomicU64,
    /// Knows the replicas, as soon as the node has started.
    pub(super) safety: OnceLock<Arc<BlobSafety>>,
}

impl ServedBlobs {
    pub(super) fn new(
        fetcher: Arc<Fetcher>,
        hidden: HiddenBlobs,
        sweeper: Arc<Sweeper>,
        throttle: Throttle,
    ) -> Self {
        Self {
            stored: Arc::clone(&fetcher.stored),
            fetcher,
            hidden,
            sweeper,
            throttle,
            serving: AtomicU16::new(0),
            passed_on: Semaphore::new(queries::PASSED_ON_COUNT_MAX),
            passing: Arc::new(Semaphore::new(queries::PASSING_COUNT_MAX)),
            sent_bytes: AtomicU64::new(0),
            safety: OnceLock::new(),
        }
    }

    /// Answers the queries or requests on a connection, and closes it when it is idle or the peer violates the protocol.
    pub(super) async fn serve(self: Arc<Self>, connection: Connection) {
        let mut answers = JoinSet::new();
        let (code, reason) = loop {
            tokio::select! {
                stream = connection.accept_bi() => {
                    let Ok((send, recv)) = stream else { break (GOODBYE, "") };
                    match connection.alpn() == FIND_ALPN {
                        true => answers.spawn(Arc::clone(&self).answer_query(connection.clone(), send, recv)),
                        false => answers.spawn(Arc::clone(&self).answer_request(connection.clone(), send, recv)),
                    };
                }
                Some(answered) = answers.join_next() => match answered {
                    Ok(Ok(())) => {}
                    Ok(Err(reason)) => break (BROKEN_RULE, reason),
                    Err(error) => warn!("Blob request task panicked; this is a bug: {error}"),
                },
                () = tokio::time::sleep(IDLE), if answers.is_empty() => break (GOODBYE, "idle"),
            }
        };
        connection.close(VarInt::from_u32(code), reason.as_bytes());
    }

    /// Answers a request. Returns an error only for a protocol violation of the peer.
    async fn answer_request(
        self: Arc<Self>,
        connection: Connection,
        send: SendStream,
        recv: RecvStream,
    ) -> Result<(), &'static str> {
        let Some(ChunkRequest { hash, chunks, mut send }) =
            self.stored.files.receive(&connection, send, recv).await?
        else {
            return Ok(());
        };
        if chunks.boundaries().len() > BOUNDARIES_COUNT_MAX {
            return Err("too many ranges in a blob request");
        }
        let from = EndpointId(*connection.remote_id().as_bytes());
        let access = self.access(from, hash).await;
        if access.is_some_and(|access| access < LeafAccess::Read) {
            drop(send.reset(VarInt::from_u32(NOT_TO_BE_HAD)));
            return Ok(());
        }
        let first_chunk = first_run(&chunks, 0).map_or(0, |run| run.start);
        let responding = async {
            let busy = Busy::new(&self);
            self.send(&connection, hash, chunks, &mut send).await?;
            drop((busy, send.finish()));
            // The connection is not idle while QUIC delivers the rest.
            unless_stalled(STALL, || LinkProgress::sent(&connection), send.stopped()).await;
            Ok(())
        };
        let responded = self.fetcher.responses.run(hash, first_chunk, responding).await;
        match responded.unwrap_or_else(|| Err("documents go first during a stop".to_owned())) {
            Ok(()) => {
                if access.is_none() && self.fetcher.holders.of(hash).is_none() {
                    self.fetcher.holders.doubt(hash, Some(from));
                }
            }
            Err(error) => {
                debug!(%hash, "Blob response ended early: {error}");
                drop(send.reset(VarInt::from_u32(NOT_TO_BE_HAD)));
            }
        }
        Ok(())
    }

    /// Returns what a peer may do with a blob; `None` if it has no limits.
    async fn access(&self, peer: EndpointId, hash: BlobHash) -> Option<LeafAccess> {
        // Fails only for a blob that an erasure names. A hub can need such a one for a document that its leaf does not see.
        if self.hidden.has(hash).await.unwrap_or(true) && !self.sweeper.awaits_hub(hash) {
            return Some(LeafAccess::Nothing);
        }
        self.fetcher.providers.providers.leaf_access(peer, hash)
    }

    /// Returns the number of requests that are being answered.
    fn busy(&self) -> u16 {
        self.serving.load(Ordering::Relaxed)
    }

    /// Sends chunks of a blob together with the hashes that prove them.
    async fn send(
        &self,
        connection: &Connection,
        hash: BlobHash,
        chunks: ChunkRanges,
        to: &mut SendStream,
    ) -> Result<(), String> {
        let mut position = first_run(&chunks, 0).map_or(0, |run| run.start * 1024);
        let mut pieces = self.stored.read(hash, chunks).await;
        // The proof is collected and sent with the next data.
        let mut small = Vec::new();
        while let Some(piece) = pieces.next().await {
            match piece {
                Ok(BlobPiece::Proof(proof)) => small.extend(proof),
                Ok(BlobPiece::Data { offset, bytes }) => {
                    let count = bytes.len();
                    position = offset + count as u64;
                    self.throttle.pass(count).await;
                    let mut all = [Bytes::from(std::mem::take(&mut small)), bytes];
                    let writing = to.write_all_chunks(&mut all);
                    let written = unless_stalled(STALL, || LinkProgress::sent(connection), writing)
                        .await
                        .ok_or("the peer accepted no data")?;
                    written.map_err(|error| error.to_string())?;
                    self.sent_bytes.fetch_add(count as u64, Ordering::Relaxed);
                }
                Err(error) => {
                    // In a partial blob, missing chunks look like corruption.
                    if let BlobReadError::Corrupt(reason) = &error
                        && self.stored.whole(hash).await.is_ok_and(|size| size.is_some())
                    {
                        self.stored.corruption.found(hash, position, reason);
                    }
                    return Err(error.to_string());
                }
            }
        }
        if !small.is_empty() {
            to.write_all(&small).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// Counts a request as running until this is dropped.
struct Busy<'a>(&'a ServedBlobs);

impl<'a> Busy<'a> {
    fn new(served: &'a ServedBlobs) -> Self {
        served.serving.fetch_add(1, Ordering::Relaxed);
        Self(served)
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.serving.fetch_sub(1, Ordering::Relaxed);
    }
}
