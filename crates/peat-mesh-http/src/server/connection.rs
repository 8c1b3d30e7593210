//! One connection with HTTP/1, with or without TLS.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{Request, Response};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::closing::Closing;
use crate::clients::{ClientConnection, OverTls};
use crate::error::ApiError;

/// Longest time without progress while a client reads a response, in seconds.
pub(crate) const WRITE_STALL_SECS_MAX: u64 = 30;
/// Size of each buffer of a connection, in bytes.
pub(crate) const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Parts of a response that wait for the connection.
const FRAMES_COUNT_MAX: usize = 2;

/// Returns the protocol of a connection. `patience`: the longest time for the head of a request.
pub(crate) fn http(patience: Duration, is_kept_alive: bool) -> http1::Builder {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(patience)
        .max_buf_size(BUFFER_BYTES_MAX)
        .keep_alive(is_kept_alive);
    http
}

/// A connection whose first bytes have arrived.
pub(crate) struct Connection {
    pub(crate) routes: Router,
    pub(crate) http: http1::Builder,
    pub(crate) closing: Closing,
    pub(crate) ip: IpAddr,
    pub(crate) is_tls: bool,
}

impl Connection {
    /// Serves all requests of the connection, until another client gets its permit.
    pub(crate) async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> io::Result<()> {
        let Self { routes, http, closing, ip, is_tls } = self;
        let (routes, permit) = (TowerToHyperService::new(routes), Arc::clone(closing.permit()));
        let client = ClientConnection::new(ip, Arc::clone(&permit));
        let service = service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(client.clone());
            if is_tls {
                request.extensions_mut().insert(OverTls);
            }
            closing.clone().announce(routes.call(request))
        });
        let connection = http.serve_connection(TokioIo::new(stream), service).with_upgrades();
        let mut connection = pin!(connection);
        let ended = tokio::select! {
            // A request that has arrived is read before the connection counts as idle.
            biased;
            ended = connection.as_mut() => ended,
            () = permit.lost() => return Ok(()),
            () = closing.due() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        ended.map_err(io::Error::other)
    }
}

/// Runs a request in another runtime, so that this one is not held up.
pub(crate) async fn run_in(runtime: Handle, routes: Router, request: Request<Body>) -> Response<Body> {
    let answer = TowerToHyperService::new(routes).call(request);
    let answer = AbortOnDropHandle::new(runtime.spawn(answer)).await;
    // Fails if the node stops, or if the route has panicked.
    let Ok(Ok::<_, Infallible>(answer)) = answer else {
        return axum::response::IntoResponse::into_response(ApiError::Stopping);
    };
    let (head, mut body) = answer.into_parts();
    if body.size_hint().exact().is_some() {
        return Response::from_parts(head, body);
    }
    let (sender, frames) = mpsc::channel(FRAMES_COUNT_MAX);
    let sending = runtime.spawn(async move {
        while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            if sender.send(frame).await.is_err() {
                return;
            }
        }
    });
    Response::from_parts(head, Body::new(Passed { frames, _sending: AbortOnDropHandle::new(sending) }))
}

/// The body of a response from another runtime.
struct Passed {
    frames: mpsc::Receiver<Result<Frame<Bytes>, axum::Error>>,
    _sending: AbortOnDropHandle<()>,
}

impl hyper::body::Body for Passed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Poll::Ready(ready!(self.frames.poll_recv(cx)))
    }
}
