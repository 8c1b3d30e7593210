//! A WebSocket with text messages: pings, the limits of a client, and the close.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use peat_mesh_runtime::Node;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message, Utf8Bytes};

use super::incoming::{ClientText, IncomingText};
use super::pieces::{PIECE_BYTES_MAX, PiecePlace, PieceStream};
use crate::clients::answers::READ_TOO_SLOWLY;
use crate::clients::bodies::Bodies;
use crate::error::ApiError;

/// Largest frame of a message without a lease, in bytes. A socket keeps the buffer for its largest frame until it ends.
const FRAGMENT_BYTES_MAX: usize = 128 * 1024;
/// Interval of pings, in seconds.
const PING_EVERY_SECS: u64 = 15;
/// Longest time without a pong, in seconds.
const PONG_WITHIN_SECS: u64 = 45;
/// Timeout for sending to a client that reads slowly, in seconds.
const SEND_SECS_MAX: u64 = 10;
/// How long to wait for the answer to a close frame, in seconds.
const CLOSE_SECS_MAX: u64 = 1;
/// Maximum number of messages of a client between two pings, including its own pings and pongs.
const CLIENT_MESSAGES_COUNT_MAX: u32 = 10_000;
/// Longest reason that fits into a close frame, in bytes.
const REASON_BYTES_MAX: usize = 123;

/// Why a session ends.
pub(super) enum SocketEnd {
    /// The client has disconnected.
    Gone,
    /// The client gets this code and reason.
    Close(CloseCode, String),
}

impl SocketEnd {
    pub(super) fn policy(reason: impl Into<String>) -> Self {
        Self::Close(CloseCode::Policy, reason.into())
    }

    pub(super) fn failed(error: ApiError) -> Self {
        let code = if matches!(error, ApiError::Busy { .. }) { CloseCode::Again } else { CloseCode::Error };
        Self::Close(code, error.to_string())
    }

    /// Other clients need the permit.
    pub(super) fn again() -> Self {
        Self::Close(CloseCode::Again, "too many event streams; reconnect in a second".to_owned())
    }

    pub(super) fn stopping() -> Self {
        Self::Close(CloseCode::Away, "this node is shutting down".to_owned())
    }
}

impl From<tungstenite::Error> for SocketEnd {
    fn from(_: tungstenite::Error) -> Self {
        Self::Gone
    }
}

/// A valid request for a WebSocket. The socket of axum cannot send a message in fragments.
pub(crate) struct SocketRequest {
    upgrade: OnUpgrade,
    /// The value of `Sec-WebSocket-Accept`.
    accept: String,
}

impl<S: Send + Sync> FromRequestParts<S> for SocketRequest {
    type Rejection = ApiError;

    /// Checks the opening handshake (RFC 6455, section 4.2.1). The check of tungstenite is stricter about the key, so it
    /// would reject clients that work with 0.7.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let rejected = |reason: &str| ApiError::NotAWebSocket(reason.to_owned());
        let lowercase = |name| {
            let value = parts.headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default();
            String::from_utf8_lossy(value).to_ascii_lowercase()
        };
        if parts.version > Version::HTTP_11 {
            return Err(rejected("the request must use HTTP/1.1"));
        }
        if parts.method != Method::GET {
            return Err(rejected("Request method must be `GET`"));
        }
        if !lowercase(header::CONNECTION).contains("upgrade") {
            return Err(rejected("Connection header did not include 'upgrade'"));
        }
        if lowercase(header::UPGRADE) != "websocket" {
            return Err(rejected("`Upgrade` header did not include 'websocket'"));
        }
        let key = parts.headers.get(header::SEC_WEBSOCKET_KEY);
        let key = key.ok_or_else(|| rejected("`Sec-WebSocket-Key` header missing"))?;
        if lowercase(header::SEC_WEBSOCKET_VERSION) != "13" {
            return Err(rejected("`Sec-WebSocket-Version` header did not include '13'"));
        }
        let upgrade = parts.extensions.remove().ok_or_else(|| rejected("the request must use HTTP/1.1"))?;
        Ok(Self { upgrade, accept: derive_accept_key(key.as_bytes()) })
    }
}

/// The connection to a client.
pub(super) struct SocketLine {
    socket: WebSocketStream<PieceStream<TokioIo<Upgraded>>>,
    incoming: IncomingText,
    /// The size of the message so far; `None` between two messages.
    message_bytes: Option<usize>,
    message_bytes_max: usize,
    ping: Interval,
    last_pong: Instant,
    /// Messages of the client since the last ping.
    messages_count: u32,
}

impl SocketLine {
    /// Accepts a WebSocket, and runs `session` in a task. The server waits until the session has freed its permit.
    pub(super) fn accept<F: Future<Output = ()> + Send + 'static>(
        SocketRequest { upgrade, accept }: SocketRequest,
        bodies: Bodies,
        message_bytes_max: usize,
        session: impl FnOnce(Self) -> F + Send + 'static,
    ) -> Response {
        let config = WebSocketConfig::default()
            .max_frame_size(Some(PIECE_BYTES_MAX))
            .read_buffer_size(PIECE_BYTES_MAX);
        tokio::spawn(async move {
            // Fails if the client has disconnected.
            let Ok(stream) = upgrade.await else { return };
            let socket = WebSocketStream::from_raw_socket(
                PieceStream::new(TokioIo::new(stream)),
                Role::Server,
                Some(config),
            )
            .await;
            let every = Duration::from_secs(PING_EVERY_SECS);
            let mut ping = interval_at(Instant::now() + every, every);
            ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let incoming = IncomingText::new(bodies);
            session(Self {
                socket,
                incoming,
                message_bytes: None,
                message_bytes_max,
                ping,
                last_pong: Instant::now(),
                messages_count: 0,
            })
            .await;
        });
        let upgraded = [(header::CONNECTION, "upgrade"), (header::UPGRADE, "websocket")];
        (StatusCode::SWITCHING_PROTOCOLS, upgraded, [(header::SEC_WEBSOCKET_ACCEPT, accept)]).into_response()
    }

    /// Lets later messages count for a client that has logged in.
    pub(super) fn count_for(&mut self, client: &str) {
        self.incoming.client = Some(client.to_owned());
    }

    /// Works like [`SocketLine::receive_large`], for a socket whose messages are too small to count.
    pub(super) async fn receive(&mut self) -> Result<Utf8Bytes, SocketEnd> {
        match self.receive_large().await? {
            ClientText::Whole(text, _) => Ok(text),
            ClientText::Dropped(_) => Err(SocketEnd::again()),
        }
    }

    /// Waits for the next text of the client, and sends pings until then. Cancel safe.
    pub(super) async fn receive_large(&mut self) -> Result<ClientText, SocketEnd> {
        loop {
            tokio::select! {
                message = self.socket.next() => if let Some(text) = self.check(message)? {
                    return Ok(text);
                },
                () = self.incoming.yield_memory() => {}
                _ = self.ping.tick() => {
                    if self.last_pong.elapsed() >= Duration::from_secs(PONG_WITHIN_SECS) {
                        return Err(SocketEnd::policy(format!("no pong within {PONG_WITHIN_SECS} seconds")));
                    }
                    self.messages_count = 0;
                    in_send_time(async { Ok(self.socket.send(Message::Ping(Bytes::new())).await?) }).await?;
                }
            }
        }
    }

    fn check(
        &mut self,
        message: Option<Result<Message, tungstenite::Error>>,
    ) -> Result<Option<ClientText>, SocketEnd> {
        // The size of a message limits the number of its full pieces.
        let is_full = matches!(&message, Some(Ok(Message::Binary(piece))) if piece.len() == PIECE_BYTES_MAX);
        self.messages_count += u32::from(!is_full);
        if self.messages_count > CLIENT_MESSAGES_COUNT_MAX {
            return Err(SocketEnd::policy(format!(
                "more than {CLIENT_MESSAGES_COUNT_MAX} messages within {PING_EVERY_SECS} seconds"
            )));
        }
        match message {
            None | Some(Ok(Message::Close(_))) => Err(SocketEnd::Gone),
            Some(Ok(Message::Pong(_))) => {
                self.last_pong = Instant::now();
                Ok(None)
            }
            Some(Ok(Message::Ping(_) | Message::Frame(_))) => Ok(None),
            Some(Ok(Message::Binary(piece))) => self.add(&piece),
            // A broken connection ends here as well. Its close frame is lost.
            Some(Ok(Message::Text(_)) | Err(_)) => Err(self.invalid()),
        }
    }

    fn add(&mut self, piece: &[u8]) -> Result<Option<ClientText>, SocketEnd> {
        let PiecePlace { kind, is_last } = self.socket.get_ref().last_piece();
        let bytes = match (kind, self.message_bytes) {
            (Data::Text, None) => piece.len(),
            (Data::Continue, Some(bytes)) => bytes + piece.len(),
            (Data::Binary, _) => return Err(SocketEnd::policy("binary messages are not allowed")),
            _ => return Err(self.invalid()),
        };
        if bytes > self.message_bytes_max {
            return Err(self.invalid());
        }
        self.incoming.add(piece);
        self.message_bytes = (!is_last).then_some(bytes);
        if is_last { self.incoming.finish().map(Some).ok_or_else(|| self.invalid()) } else { Ok(None) }
    }

    fn invalid(&self) -> SocketEnd {
        SocketEnd::policy(format!(
            "a message of more than {} bytes or a broken frame",
            self.message_bytes_max
        ))
    }

    /// Sends texts with one flush. The last one is the answer to the last read of `node`.
    pub(super) async fn send(&mut self, node: &Node, mut texts: Vec<String>) -> Result<(), SocketEnd> {
        let Some(last) = texts.pop().map(Bytes::from) else { return Ok(()) };
        let last = node.send_answer(&last).ok_or(last);
        in_send_time(async {
            for text in texts {
                self.feed(text.into()).await?;
            }
            match last {
                Err(text) => self.feed(text).await?,
                Ok(mut unsent) => {
                    let mut kind = Data::Text;
                    while unsent.bytes_left() > 0 {
                        let lost = || SocketEnd::Close(CloseCode::Again, READ_TOO_SLOWLY.to_owned());
                        let piece = unsent.next_piece().ok_or_else(lost)?;
                        self.fragment(piece, &mut kind, unsent.bytes_left() == 0).await?;
                    }
                }
            }
            Ok(self.socket.flush().await?)
        })
        .await
    }

    async fn feed(&mut self, mut text: Bytes) -> Result<(), SocketEnd> {
        let mut kind = Data::Text;
        while !text.is_empty() {
            let piece = text.split_to(text.len().min(FRAGMENT_BYTES_MAX));
            self.fragment(piece, &mut kind, text.is_empty()).await?;
        }
        Ok(())
    }

    async fn fragment(&mut self, piece: Bytes, kind: &mut Data, is_last: bool) -> Result<(), SocketEnd> {
        let code = OpCode::Data(std::mem::replace(kind, Data::Continue));
        Ok(self.socket.feed(Message::Frame(Frame::message(piece, code, is_last))).await?)
    }

    pub(super) async fn close(mut self, end: SocketEnd) {
        let SocketEnd::Close(code, mut reason) = end else { return };
        tracing::debug!(%code, reason, "closing a WebSocket");
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let frame = CloseFrame { code, reason: reason.into() };
        let closed = async {
            if self.socket.send(Message::Close(Some(frame))).await.is_ok() {
                // Read what the client has sent. Closing a socket with unread data would discard the close frame.
                while let Some(Ok(_)) = self.socket.next().await {}
            }
        };
        // The connection ends here, with or without an answer.
        let _ = timeout(Duration::from_secs(CLOSE_SECS_MAX), closed).await;
    }
}

async fn in_send_time(send: impl Future<Output = Result<(), SocketEnd>>) -> Result<(), SocketEnd> {
    // The client does not read, so it would not read a reason either.
    timeout(Duration::from_secs(SEND_SECS_MAX), send).await.unwrap_or(Err(SocketEnd::Gone))
}
