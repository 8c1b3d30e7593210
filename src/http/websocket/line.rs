//! A WebSocket with text messages: pings, the limits of a client, and the close.

use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, Utf8Bytes, WebSocket, WebSocketUpgrade, close_code};
use axum::response::Response;
use futures_util::SinkExt;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};

use crate::http::error::ApiError;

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
    Close(u16, String),
}

impl SocketEnd {
    pub(super) fn policy(reason: impl Into<String>) -> Self {
        Self::Close(close_code::POLICY, reason.into())
    }

    pub(super) fn failed(error: ApiError) -> Self {
        Self::Close(close_code::ERROR, error.to_string())
    }

    /// Other clients need the place.
    pub(super) fn again() -> Self {
        Self::Close(close_code::AGAIN, "too many event streams; reconnect in a second".to_owned())
    }

    pub(super) fn stopping() -> Self {
        Self::Close(close_code::AWAY, "this node is shutting down".to_owned())
    }
}

/// The connection to a client.
pub(super) struct SocketLine {
    socket: WebSocket,
    message_bytes_max: usize,
    ping: Interval,
    last_pong: Instant,
    /// Messages of the client since the last ping.
    messages_count: u32,
}

impl SocketLine {
    /// Accepts a WebSocket, and runs `session` in a task. The server waits until the session has freed its place.
    pub(super) fn accept<F: Future<Output = ()> + Send + 'static>(
        upgrade: WebSocketUpgrade,
        message_bytes_max: usize,
        session: impl FnOnce(Self) -> F + Send + 'static,
    ) -> Response {
        // The write buffer needs no limit, because `send` flushes it. A limit would refuse large documents.
        upgrade.max_message_size(message_bytes_max).max_frame_size(message_bytes_max).on_upgrade(
            move |socket| {
                let every = Duration::from_secs(PING_EVERY_SECS);
                let mut ping = interval_at(Instant::now() + every, every);
                ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
                session(Self {
                    socket,
                    message_bytes_max,
                    ping,
                    last_pong: Instant::now(),
                    messages_count: 0,
                })
            },
        )
    }

    /// Waits for the next text of the client, and sends pings until then. Cancel safe.
    pub(super) async fn receive(&mut self) -> Result<Utf8Bytes, SocketEnd> {
        loop {
            tokio::select! {
                message = self.socket.recv() => if let Some(text) = self.check(message)? {
                    return Ok(text);
                },
                _ = self.ping.tick() => {
                    if self.last_pong.elapsed() >= Duration::from_secs(PONG_WITHIN_SECS) {
                        return Err(SocketEnd::policy(format!("no pong within {PONG_WITHIN_SECS} seconds")));
                    }
                    self.messages_count = 0;
                    self.send([Message::Ping(Default::default())]).await?;
                }
            }
        }
    }

    fn check(
        &mut self,
        message: Option<Result<Message, axum::Error>>,
    ) -> Result<Option<Utf8Bytes>, SocketEnd> {
        self.messages_count += 1;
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
            Some(Ok(Message::Ping(_))) => Ok(None),
            Some(Ok(Message::Text(text))) => Ok(Some(text)),
            Some(Ok(Message::Binary(_))) => Err(SocketEnd::policy("binary messages are not allowed")),
            // A broken connection ends here as well. Its close frame is lost.
            Some(Err(_)) => Err(SocketEnd::policy(format!(
                "a message of more than {} bytes or a broken frame",
                self.message_bytes_max
            ))),
        }
    }

    pub(super) async fn send(&mut self, frames: impl IntoIterator<Item = Message>) -> Result<(), SocketEnd> {
        let socket = &mut self.socket;
        let sent = async {
            for frame in frames {
                socket.feed(frame).await?;
            }
            socket.flush().await
        };
        match timeout(Duration::from_secs(SEND_SECS_MAX), sent).await {
            Ok(Ok(())) => Ok(()),
            // The client does not read, so it would not read a reason either.
            Ok(Err(_)) | Err(_) => Err(SocketEnd::Gone),
        }
    }

    pub(super) async fn close(mut self, end: SocketEnd) {
        let SocketEnd::Close(code, mut reason) = end else { return };
        tracing::debug!(code, reason, "closing a WebSocket");
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let frame = CloseFrame { code, reason: reason.into() };
        let closed = async {
            if self.socket.send(Message::Close(Some(frame))).await.is_ok() {
                // Read what the client has sent. Closing a socket with unread data would discard the close frame.
                while let Some(Ok(_)) = self.socket.recv().await {}
            }
        };
        // The connection ends here, with or without an answer.
        let _ = timeout(Duration::from_secs(CLOSE_SECS_MAX), closed).await;
    }
}
