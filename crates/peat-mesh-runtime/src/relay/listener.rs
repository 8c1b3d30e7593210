//! The TCP port of the relay: limits each client until it has logged in.
//!
//! In: connections. Out: their requests, to the service of iroh-relay. That service checks the token only at the login, after it
//! has read WebSocket frames. So it gets the WebSocket only of a client whose request has the token. Any other client is sent the
//! reason, and its frames are never read.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use iroh::SecretKey;
use iroh_relay::http::ProtocolVersion;
use iroh_relay::protos::common::FrameType;
use iroh_relay::server::http_server::{BytesBody, HyperError, HyperResult, RelayServiceWithNotify};
use iroh_relay::server::streams::MaybeTlsStream;
use iroh_relay::server::{ClientRequest, RelayService};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tracing::{trace, warn};

use super::access::MembersOnly;
use crate::transport::log_limit::Flood;

#[cfg(test)]
mod tests;

/// Longest time from the accept of a connection to the end of its login.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Size of the buffers for HTTP, and so the limit for the head of a request.
const BUFFER_BYTES_MAX: usize = 32 * 1024;
/// Pause after a failed accept. Without a free descriptor, the next one would fail at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(250);
/// The first byte of a WebSocket frame that is a whole binary message (RFC 6455).
const BINARY_FRAME: u8 = 0x82;
/// Longest reason of a refusal whose frame has a length of one byte.
const REASON_BYTES_MAX: usize = 123;

/// What all connections share.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) service: RelayService,
    pub(super) members: Arc<MembersOnly>,
    /// `None` for plain HTTP.
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) login_timeout: Duration,
}

impl Listener {
    /// Accepts connections forever. Dropping the future closes those that have not logged in.
    pub(super) async fn run(self, socket: TcpListener) {
        let flood = Flood::default();
        let mut logins = JoinSet::new();
        loop {
            match accept(&socket).await {
                Ok((stream, closer, address)) => {
                    while logins.try_join_next().is_some() {}
                    logins.spawn(self.clone().admit_or_close(stream, closer, address));
                }
                // Only this client is affected.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if flood.next(Instant::now()).is_told {
                        warn!("Relay: cannot accept a connection: {error}. Check the limit on open files");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn admit_or_close(self, stream: TcpStream, mut closer: Closer, address: SocketAddr) {
        match tokio::time::timeout(self.login_timeout, self.serve(stream, address)).await {
            Ok(Ok(true)) => drop(closer.0.take()),
            Ok(Ok(false)) => {}
            // Not `debug`: the default filter shows that level, and anybody can cause these lines.
            Ok(Err(error)) => trace!(%address, %error, "Connection to the relay failed"),
            Err(_) => trace!(%address, "Client of the relay did not log in"),
        }
    }

    /// Answers the requests of a client. Returns whether it has logged in.
    async fn serve(&self, stream: TcpStream, address: SocketAddr) -> io::Result<bool> {
        let stream = match &self.tls {
            Some(tls) => MaybeTlsStream::Tls(tls.accept(stream).await?),
            None => MaybeTlsStream::Plain(stream),
        };
        let login = Arc::new(Notify::new());
        // Created first, because it misses earlier notifications.
        let logged_in = login.notified();
        let upgrade = Arc::new(OnceLock::new());
        let check = TokenCheck {
            service: RelayServiceWithNotify::new(self.service.clone(), Arc::clone(&login)),
            members: Arc::clone(&self.members),
            upgrade: Arc::clone(&upgrade),
        };
        let connection = http1::Builder::new()
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), check);
        connection.with_upgrades().await.map_err(io::Error::other)?;
        match upgrade.get() {
            None => Ok(false),
            Some(Upgrade::Member) => {
                logged_in.await;
                Ok(true)
            }
            Some(Upgrade::Refused { socket, why }) => {
                self.members.log_refusal(&format!("address={address}"), why);
                let mut socket = TokioIo::new(socket.clone().await.map_err(io::Error::other)?);
                socket.write_all(&refusal(why)).await?;
                socket.shutdown().await?;
                Ok(false)
            }
        }
    }
}

/// A second descriptor of a connection. Dropping it ends the connection, also if a task of iroh-relay owns the first one.
struct Closer(Option<std::net::TcpStream>);

impl Drop for Closer {
    fn drop(&mut self) {
        if let Some(stream) = &self.0 {
            // Fails if the connection has ended already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

async fn accept(socket: &TcpListener) -> io::Result<(TcpStream, Closer, SocketAddr)> {
    let (stream, address) = socket.accept().await?;
    let stream = stream.into_std()?;
    let closer = Closer(Some(stream.try_clone()?));
    Ok((TcpStream::from_std(stream)?, closer, address))
}

/// Who has upgraded a connection to a WebSocket.
enum Upgrade {
    Member,
    Refused { socket: OnUpgrade, why: &'static str },
}

/// The HTTP service of one connection: iroh-relay answers each request, but gets the socket only with the token.
struct TokenCheck {
    service: RelayServiceWithNotify,
    members: Arc<MembersOnly>,
    upgrade: Arc<OnceLock<Upgrade>>,
}

impl Service<Request<Incoming>> for TokenCheck {
    type Response = Response<BytesBody>;
    type Error = HyperError;
    type Future = std::future::Ready<HyperResult<Self::Response>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        if !request.headers().contains_key(hyper::header::UPGRADE) {
            return self.service.call(request);
        }
        let (head, body) = request.into_parts();
        // Only the token is read from this: the client's key is not known yet.
        let client =
            ClientRequest::new(SecretKey::from_bytes(&[0; 32]).public(), ProtocolVersion::V2, head.clone());
        let mut request = Request::from_parts(head, body);
        let upgrade = match self.members.check(&client) {
            Ok(()) => Upgrade::Member,
            Err(why) => Upgrade::Refused { socket: hyper::upgrade::on(&mut request), why },
        };
        let response = self.service.call(request).into_inner();
        if response.as_ref().is_ok_and(|response| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
            self.upgrade.get_or_init(|| upgrade);
        }
        std::future::ready(response)
    }
}

/// Returns the WebSocket frame that denies a login. Nodes show its reason, which they would not for an HTTP status.
///
/// ```text
/// | 0x82 | length of the rest | frame type of the relay protocol | length of the reason | reason |
/// ```
fn refusal(why: &str) -> Vec<u8> {
    assert!(why.len() <= REASON_BYTES_MAX, "the reason of a refusal must fit a short frame");
    let length = why.len() as u8;
    let mut frame = vec![BINARY_FRAME, length + 2, FrameType::ServerDeniesAuth as u8, length];
    frame.extend(why.as_bytes());
    frame
}
