//! Runs one authenticated connection: reads and writes frames, and reports why the connection ended.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use iroh::endpoint::{Connection, ConnectionError, RecvStream, SendStream, VarInt};
use peat_mesh_core::ConnId;
use peat_mesh_core::limits;
use peat_mesh_core::sync::Violation;
use peat_mesh_core::sync::io::{Disconnect, Input};
use peat_mesh_core::wire::{Decoder, Frame, HEADER_BYTES, WireError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::congestion::Payload;
use super::connections::ConnectedLeaf;
use super::handshake::Authenticated;
use super::liveness::{Pace, Signals};
use super::{OUTBOX_FRAMES_MAX, TransportEvent, TransportState, liveness, renewal};

// Close codes of the protocol, see `docs/internals/protocol.md`.
pub(super) const GOODBYE: u32 = 0;
pub(super) const DUPLICATE: u32 = 1;
pub(super) const DUPLICATE_IDENTITY: u32 = 2;
pub(super) const BROKEN_RULE: u32 = 3;
pub(super) const NO_MEMBER: u32 = 4;
pub(super) const OTHER_VERSION: u32 = 5;
pub(super) const TOO_MANY: u32 = 6;
pub(super) const NOT_NEEDED: u32 = 7;
pub(super) const OFFLINE: u32 = 8;
pub(super) const REVOKED: u32 = 9;
pub(super) const OTHER_COLLECTIONS: u32 = 12;
pub(super) const UNAVAILABLE: u32 = 13;
pub(super) const STARTING: u32 = 14;

/// The reason with the code [`OFFLINE`].
pub(super) const GONE_OFFLINE: &str = "the peer has gone offline";

/// Most bytes of received frames of one connection that wait for processing. A larger frame waits until it is the only
/// one. 1 MiB is enough for several commits of small documents.
const INBOUND_BYTES_MAX: usize = 1024 * 1024;
/// How long a peer may keep its connection open after the end of its stream, in milliseconds.
const LEAVING_MS_MAX: u64 = 5_000;
/// `Input::Sent` is reported after this many bytes, and at the end of each batch.
const SENT_BYTES_MIN: usize = 64 * 1024;
/// Most frames in one batch.
const WRITE_FRAMES_MAX: usize = 128;

pub(super) fn close(connection: &Connection, code: u32, reason: &str) {
    let bytes = reason.as_bytes();
    connection.close(VarInt::from_u32(code), &bytes[..bytes.len().min(limits::REASON_BYTES_MAX)]);
}

/// Runs an authenticated connection until it ends. Reports its start, its frames and its end.
// At level trace, so that the span adds nothing to the lines of the default log.
#[tracing::instrument(level = "trace", name = "connection", skip_all, fields(peer = %proven.hello.name))]
pub(super) async fn run(
    shared: &TransportState,
    connection: Connection,
    proven: Authenticated,
    dialed: bool,
    cancel: &CancellationToken,
) {
    let Authenticated { peer, hello, admission, terms, shaper, send, recv } = proven;
    let (outbox, frames) = mpsc::channel(OUTBOX_FRAMES_MAX);
    let leaf = Some(&admission.allowed)
        .filter(|rights| rights.is_leaf())
        .map(|rights| ConnectedLeaf { name: hello.name.clone(), rights: rights.clone() });
    let pace = match leaf {
        Some(_) => Pace::Hub,
        None if shared.identity.keys.rights().is_leaf() => Pace::Leaf,
        None => Pace::Peer,
    };
    let conn = shared.live.add(connection.clone(), outbox, terms, leaf);
    shaper.join(shared.live.far_link(peer), Payload::Frames);
    let (name, distance) = (hello.name.clone(), terms.distance());
    let address = liveness::path(&connection).address;
    shared.absences.connected(peer, distance, address.is_none());
    shared.first_dials.reached(peer);
    shared.searches.connected();
    if !shared.live.is_online() {
        // The network was switched off during the handshake.
        close(&connection, OFFLINE, GONE_OFFLINE);
    }
    let admitted = Input::Connected { conn, peer, hello, dialed, address, distance, admission };
    if shared.events.send(admitted.into()).await.is_ok() {
        let signals = Signals::default();
        let ended = tokio::select! {
            end = read(shared, conn, recv) => end,
            end = write(shared, conn, send, frames, &signals) => end,
            never = liveness::watch(shared, (conn, &connection), distance, pace, &signals) => match never {},
            never = renewal::watch(shared, (conn, &connection), (peer, &name), terms, &signals) => match never {},
            never = super::detours::reselect_path(shared, &connection) => match never {},
            _ = connection.closed() => ConnectionEnd::Closed,
            () = cancel.cancelled() => ConnectionEnd::Goodbye,
        };
        let why = match ended {
            ConnectionEnd::Garbage(error) => {
                close(&connection, BROKEN_RULE, &error.to_string());
                let reason = format!("the peer sent an invalid frame: {error}");
                Disconnect::Violation { kind: Violation::Frame, reason }
            }
            ConnectionEnd::Goodbye => {
                close(&connection, GOODBYE, "goodbye");
                Disconnect::Goodbye
            }
            ConnectionEnd::Closed => until_closed(&connection).await,
        };
        // Fails only when the node is shutting down.
        let _ = shared.events.send(Input::Closed { conn, why }.into()).await;
    }
    shared.live.remove(conn);
}

/// Why the tasks of a connection stopped.
enum ConnectionEnd {
    /// The peer sent an invalid frame.
    Garbage(WireError),
    /// This node is stopping.
    Goodbye,
    /// The connection has ended, or the peer is about to close it.
    Closed,
}

/// Waits until a peer whose stream has ended closes the connection, and returns why it has left.
async fn until_closed(connection: &Connection) -> Disconnect {
    let heard_count = || connection.stats().udp_rx.datagrams;
    let before = heard_count();
    match tokio::time::timeout(Duration::from_millis(LEAVING_MS_MAX), connection.closed()).await {
        Ok(error) => why(&error),
        // The peer has exited, and the link has lost the packet that closed the connection.
        Err(_) if heard_count() == before => {
            close(connection, GOODBYE, "goodbye");
            Disconnect::Goodbye
        }
        Err(_) => {
            close(connection, BROKEN_RULE, "the stream has ended");
            let reason = "the peer ended its stream but kept the connection open".to_owned();
            Disconnect::Violation { kind: Violation::HalfOpen, reason }
        }
    }
}

fn why(error: &ConnectionError) -> Disconnect {
    match error {
        ConnectionError::ApplicationClosed(close) => match u32::try_from(close.error_code.into_inner()) {
            Ok(GOODBYE) => Disconnect::Goodbye,
            Ok(DUPLICATE) => Disconnect::Duplicate,
            Ok(REVOKED) => Disconnect::Revoked,
            Ok(NOT_NEEDED) => Disconnect::NotNeeded,
            Ok(DUPLICATE_IDENTITY) => Disconnect::DuplicateIdentity,
            Ok(UNAVAILABLE) => Disconnect::Unavailable(String::from_utf8_lossy(&close.reason).into_owned()),
            Ok(STARTING) => Disconnect::Starting(String::from_utf8_lossy(&close.reason).into_owned()),
            _ => Disconnect::Other(format!("closed by the peer: {}", String::from_utf8_lossy(&close.reason))),
        },
        ConnectionError::LocallyClosed => Disconnect::Other("this node closed the connection".to_owned()),
        ConnectionError::TimedOut => {
            Disconnect::Other("timed out: the peer is off, or the network is down".to_owned())
        }
        other => Disconnect::Other(other.to_string()),
    }
}

/// Reads frames from the peer until its stream ends.
async fn read(shared: &TransportState, conn: ConnId, mut recv: RecvStream) -> ConnectionEnd {
    let budget = Arc::new(Semaphore::new(INBOUND_BYTES_MAX));
    loop {
        match read_frame(&budget, &mut recv).await {
            Ok(Some((frame, permit))) => {
                let received =
                    TransportEvent { input: Input::Received { conn, frame }, permit: Some(permit) };
                if shared.events.send(received).await.is_err() {
                    return ConnectionEnd::Goodbye;
                }
            }
            // The peer is disconnecting. It closes the connection when its last frames have arrived. Until then, this side
            // must keep its own half of the stream.
            Ok(None) => {
                tokio::time::sleep(Duration::from_millis(LEAVING_MS_MAX)).await;
                return ConnectionEnd::Closed;
            }
            Err(error) => return ConnectionEnd::Garbage(error),
        }
    }
}

async fn read_frame(
    budget: &Arc<Semaphore>,
    recv: &mut RecvStream,
) -> Result<Option<(Frame, OwnedSemaphorePermit)>, WireError> {
    let mut header = [0; HEADER_BYTES];
    if recv.read_exact(&mut header).await.is_err() {
        return Ok(None);
    }
    let bytes = Decoder::default().body_bytes(&header)?;
    // Wait until earlier frames are processed before allocating memory for this one.
    let cost = limits::frame_cost_bytes(bytes).min(INBOUND_BYTES_MAX) as u32;
    let Ok(permit) = Arc::clone(budget).acquire_many_owned(cost).await else { return Ok(None) };
    let mut body = BytesMut::zeroed(bytes);
    if recv.read_exact(&mut body).await.is_err() {
        return Ok(None);
    }
    Ok(Some((Frame::decode(header[0], body.freeze())?, permit)))
}

/// Writes frames to the peer until the outbox is closed, then waits until the peer has received all of them.
async fn write(
    shared: &TransportState,
    conn: ConnId,
    mut send: SendStream,
    mut frames: mpsc::Receiver<Bytes>,
    signals: &Signals,
) -> ConnectionEnd {
    let mut batch: Vec<Bytes> = Vec::new();
    while frames.recv_many(&mut batch, WRITE_FRAMES_MAX).await > 0 {
        signals.wrote.notify_one();
        let mut left = &mut batch[..];
        let mut bytes = 0;
        while !left.is_empty() {
            let frames = left.len();
            let Ok(written) = send.write_many_chunks(&mut left).await else { return ConnectionEnd::Closed };
            bytes += written + (frames - left.len()) * limits::FRAME_OVERHEAD_BYTES;
            // On a slow path, a large frame takes long, so its progress is reported, too.
            let is_due = bytes >= SENT_BYTES_MIN || left.is_empty();
            if is_due
                && shared
                    .events
                    .send(Input::Sent { conn, bytes: mem::take(&mut bytes) }.into())
                    .await
                    .is_err()
            {
                return ConnectionEnd::Goodbye;
            }
        }
        batch.clear();
    }
    if send.finish().is_ok() {
        // After an error, there is nothing to wait for either.
        let _ = send.stopped().await;
    }
    ConnectionEnd::Goodbye
}
