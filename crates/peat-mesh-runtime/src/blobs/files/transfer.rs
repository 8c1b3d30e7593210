//! Parts of blobs between peers: answers requests, and receives what this node has requested.

use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::ops::Range;
use std::time::Duration;

use bao_tree::ChunkRanges;
use bao_tree::io::BaoContentItem;
use bytes::Bytes;
use futures_util::Stream;
use iroh::endpoint::{Connection, RecvStream, SendStream, VarInt};
use iroh_blobs::api::blobs::ImportBaoHandle;
use iroh_blobs::get;
use iroh_blobs::get::fsm::{AtBlobContent, AtConnected, BlobContentNext, ConnectedNext};
use iroh_blobs::protocol::{GetRequest, ObserveRequest, Request};
use iroh_blobs::provider;
use iroh_blobs::provider::events::{EventMask, EventSender, RequestMode};
use tokio_stream::StreamExt;
use tracing::debug;

use super::{BlobFiles, other, store_hash};
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::chunks;
use crate::blobs::throttle::Paced;
use crate::patience::{LinkProgress, unless_stalled};

/// How long receiving a request waits without progress.
const REQUEST: Duration = Duration::from_secs(5);
/// Largest request, in bytes.
const REQUEST_BYTES_MAX: usize = 4 * 1024;
/// Pieces of up to 16 KiB that wait to be written to disk.
const PIECES_COUNT_MAX: usize = 64;

/// A request of a peer for data.
#[derive(Debug)]
pub(in crate::blobs) struct ChunkRequest {
    pub(in crate::blobs) hash: BlobHash,
    pub(in crate::blobs) chunks: ChunkRanges,
    pub(in crate::blobs) send: SendStream,
}

impl BlobFiles {
    /// Starts to store a part of a blob that a peer sends.
    pub(in crate::blobs) async fn import(
        &self,
        hash: BlobHash,
        size: NonZeroU64,
    ) -> Result<PartImport, BlobError> {
        self.check_writable()?;
        let import = self.store.import_bao(store_hash(hash), size, PIECES_COUNT_MAX).await;
        Ok(PartImport(import.map_err(other)?))
    }

    /// Receives a request of a peer. If the peer asks which chunks this node has, reports them until the peer closes the
    /// stream, and returns `None`. Returns an error only for a violation of the protocol.
    pub(in crate::blobs) async fn receive(
        &self,
        connection: &Connection,
        send: SendStream,
        recv: RecvStream,
    ) -> Result<Option<ChunkRequest>, &'static str> {
        let mask =
            EventMask { get_many: RequestMode::Disabled, push: RequestMode::Disabled, ..EventMask::DEFAULT };
        let (events, _) = EventSender::channel(1, mask);
        let mut pair = provider::StreamPair::new(connection.stable_id() as u64, Short(recv), send, events);
        let link = || LinkProgress::received(connection);
        let Some(Ok(request)) = unless_stalled(REQUEST, link, pair.read_request()).await else {
            return Err("invalid blob request");
        };
        match request {
            Request::Get(request) if request.ranges.is_blob() => {
                let chunks = request.ranges.iter().next().cloned().unwrap_or_default();
                let hash = BlobHash(*request.hash.as_bytes());
                let Ok(tracker) = pair.get_request(|| request).await else { return Ok(None) };
                let writer = pair.into_writer(tracker).await.map_err(|_| "extra data after a request")?;
                Ok(Some(ChunkRequest { hash, chunks, send: writer.inner }))
            }
            Request::Observe(request) => {
                // The chunks in the request have no meaning.
                let request = ObserveRequest::new(request.hash);
                if let Err(error) = provider::handle_observe(pair, (*self.store).clone(), request).await {
                    debug!("Reports about the chunks of a blob ended: {error}");
                }
                Ok(None)
            }
            _ => Err("only requests for single blobs are allowed"),
        }
    }

    /// Asks a peer which chunks it has of a blob. Returns them, and again after each change.
    pub(in crate::blobs) fn observe(
        &self,
        at: Connection,
        hash: BlobHash,
    ) -> impl Stream<Item = ChunkRanges> {
        let bits = self.store.remote().observe(at, ObserveRequest::new(store_hash(hash)));
        bits.map_while(|bits| Some(bits.ok()?.ranges))
    }
}

/// A verified piece that a peer has sent.
#[derive(Debug)]
pub(in crate::blobs) struct VerifiedPiece(BaoContentItem);

impl VerifiedPiece {
    /// Returns the data with its offset. `None` if the piece has only hashes.
    pub(in crate::blobs) fn data(&self) -> Option<(u64, &Bytes)> {
        match &self.0 {
            BaoContentItem::Leaf(leaf) => Some((leaf.offset, &leaf.data)),
            BaoContentItem::Parent(_) => None,
        }
    }
}

/// Stores the pieces of a part of a blob.
pub(in crate::blobs) struct PartImport(ImportBaoHandle);

impl PartImport {
    /// Stores a piece. Returns `false` if the import has ended; then [`PartImport::finish`] returns the reason.
    pub(in crate::blobs) async fn write(&mut self, piece: VerifiedPiece) -> bool {
        self.0.tx.send(piece.0).await.is_ok()
    }

    pub(in crate::blobs) async fn finish(self) -> Result<(), BlobError> {
        drop(self.0.tx);
        self.0.rx.await.map_err(other)?.map_err(other)
    }
}

/// A part of a blob that a peer sends. Each piece is verified against the hash of the blob.
pub(in crate::blobs) struct Download {
    pub(in crate::blobs) size: NonZeroU64,
    content: Option<AtBlobContent<Paced>>,
}

impl Download {
    /// Requests chunks on a new stream.
    pub(in crate::blobs) async fn start(
        (send, recv): (SendStream, Paced),
        hash: BlobHash,
        chunks: Range<u64>,
    ) -> Result<Self, String> {
        let pair = get::StreamPair::new(0, recv, send);
        let request = GetRequest::blob_ranges(store_hash(hash), chunks::set(chunks));
        let connected = AtConnected::new(pair.t0, pair.recv, pair.send, request, Default::default());
        let ConnectedNext::StartRoot(start) = connected.next().await.map_err(|error| error.to_string())?
        else {
            return Err("unexpected reply".to_owned());
        };
        // The stream ends before the blob's size.
        let (content, size) =
            start.next().next().await.map_err(|_| "the peer no longer has the blob".to_owned())?;
        let size = NonZeroU64::new(size).ok_or_else(|| "the peer reported a size of 0".to_owned())?;
        Ok(Self { size, content: Some(content) })
    }

    /// Returns the next piece. `None` after the last one.
    pub(in crate::blobs) async fn next(&mut self) -> Result<Option<VerifiedPiece>, String> {
        let Some(content) = self.content.take() else { return Ok(None) };
        let BlobContentNext::More((content, item)) = content.next().await else { return Ok(None) };
        self.content = Some(content);
        item.map(|item| Some(VerifiedPiece(item))).map_err(|error| error.to_string())
    }
}

impl iroh_blobs::util::RecvStream for Paced {
    async fn recv_bytes(&mut self, len: usize) -> io::Result<Bytes> {
        self.pass(len).await;
        iroh_blobs::util::RecvStream::recv_bytes(&mut self.stream, len).await
    }

    async fn recv_bytes_exact(&mut self, len: usize) -> io::Result<Bytes> {
        self.pass(len).await;
        iroh_blobs::util::RecvStream::recv_bytes_exact(&mut self.stream, len).await
    }

    async fn recv_exact(&mut self, target: &mut [u8]) -> io::Result<()> {
        self.pass(target.len()).await;
        iroh_blobs::util::RecvStream::recv_exact(&mut self.stream, target).await
    }

    fn stop(&mut self, code: VarInt) -> io::Result<()> {
        Ok(self.stream.stop(code)?)
    }

    fn id(&self) -> u64 {
        self.stream.id().index()
    }
}

/// A receive stream that limits the size of a request.
struct Short(RecvStream);

impl iroh_blobs::util::RecvStream for Short {
    async fn recv_bytes(&mut self, len: usize) -> io::Result<Bytes> {
        iroh_blobs::util::RecvStream::recv_bytes(&mut self.0, len.min(REQUEST_BYTES_MAX)).await
    }

    async fn recv_bytes_exact(&mut self, len: usize) -> io::Result<Bytes> {
        if len > REQUEST_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        iroh_blobs::util::RecvStream::recv_bytes_exact(&mut self.0, len).await
    }

    async fn recv_exact(&mut self, target: &mut [u8]) -> io::Result<()> {
        iroh_blobs::util::RecvStream::recv_exact(&mut self.0, target).await
    }

    fn stop(&mut self, code: VarInt) -> io::Result<()> {
        Ok(self.0.stop(code)?)
    }

    fn id(&self) -> u64 {
        self.0.id().index()
    }
}
