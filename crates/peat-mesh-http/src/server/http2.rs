//! One connection with HTTP/2, which clients get with TLS.
//!
//! Each running request counts like a connection with HTTP/1: it has a permit, which it can lose, and ends if the client does not
//! read. So a client gets no larger share. The connection stays with the [front](super::front) while it has only probes.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Request, Response, header};
use futures_util::StreamExt;
use hyper::body::{Body as _, Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::connection::{BUFFER_BYTES_MAX, WRITE_STALL_SECS_MAX};
use super::front::report;
use super::socket::LINGER_MS_MAX;
use crate::clients::limiter::{FairLimiter, Permit};
use crate::clients::proxies::address_of;
use crate::clients::{ClientConnection, OverTls};

/// The name of the protocol in the TLS handshake.
pub(crate) const ALPN: &[u8] = b"h2";
/// Most running requests of one connection. Further ones wait in the client.
const REQUESTS_COUNT_MAX: u32 = 256;
/// How much of a request body a client can send before its route reads it, in bytes.
const WINDOW_BYTES: u32 = 256 * 1024;
/// The part of a response that a client must read within [`WRITE_STALL_SECS_MAX`], in bytes.
const PIECE_BYTES_MAX: usize = 16 * 1024;
/// How long a closing connection without requests waits for the client, in milliseconds.
const GOODBYE_MS_MAX: u64 = 1_000;

tokio::task_local! {
    /// Joins a request and its task, which hyper passes on separately.
    static TASK: RequestTask;
}

/// What a request shares with the task that runs it.
#[derive(Clone)]
struct RequestTask {
    /// `None` beyond the limit.
    permit: Option<Arc<Permit>>,
    /// Whether the response waits for the client to read.
    is_unread: watch::Sender<bool>,
    leftover: mpsc::Sender<Incoming>,
}

/// A connection whose TLS handshake is complete.
pub(crate) struct Http2Connection {
    pub(crate) ip: IpAddr,
    pub(crate) permit: Arc<Permit>,
    /// The permits for further requests; `None` for a connection beyond the limit.
    pub(crate) permits: Option<FairLimiter>,
    pub(crate) all: Router,
    pub(crate) probes: Router,
    pub(crate) overflow: Router,
    /// The runtime of the node.
    pub(crate) runtime: Handle,
    /// Canceled with the first request that is no probe. Then the connection must move to the runtime of the node.
    pub(crate) moved: CancellationToken,
    pub(crate) stopping: CancellationToken,
    /// Longest time without a request.
    pub(crate) patience: Duration,
}

impl Http2Connection {
    /// Serves all requests, until the connection is idle or another client gets its permit.
    pub(crate) async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> io::Result<()> {
        let this = Arc::new(self);
        let (running, mut count) = watch::channel(0);
        let tasks = RequestTasks {
            connection: Arc::clone(&this),
            own_permit: Arc::new(Semaphore::new(1)),
            running,
            tasks: Arc::default(),
        };
        let mut http = http2::Builder::new(tasks);
        http.timer(TokioTimer::new())
            .max_concurrent_streams(REQUESTS_COUNT_MAX)
            .max_pending_accept_reset_streams(REQUESTS_COUNT_MAX as usize)
            .max_header_list_size(BUFFER_BYTES_MAX as u32)
            .max_send_buf_size(BUFFER_BYTES_MAX)
            .initial_stream_window_size(WINDOW_BYTES)
            // With less, uploads that wait for their turn would hold up those that run.
            .initial_connection_window_size(WINDOW_BYTES * REQUESTS_COUNT_MAX);
        let shared = Arc::clone(&this);
        let service = service_fn(move |request: Request<Incoming>| {
            let is_probe = ["/api/v1/health", "/api/v1/ready"].contains(&request.uri().path());
            if !is_probe && shared.permits.is_some() {
                shared.moved.cancel();
            }
            Arc::clone(&shared).answer(request, is_probe)
        });
        let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
        let mut first = count.clone();
        tokio::select! {
            biased;
            ended = connection.as_mut() => return ended.map_err(io::Error::other),
            () = this.permit.lost() => return Ok(()),
            () = this.stopping.cancelled() => {}
            () = stays(&mut count, 0, this.patience) => {}
            // The next connection of the client may get a permit.
            _ = first.changed(), if this.permits.is_none() => {}
        }
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            ended = connection => ended.map_err(io::Error::other),
            () = this.permit.lost() => Ok(()),
            () = stays(&mut count, 0, Duration::from_millis(GOODBYE_MS_MAX)) => Ok(()),
        }
    }

    async fn answer(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        is_probe: bool,
    ) -> Result<Response<PacedBody>, Infallible> {
        // HTTP/2 has the host in the address, where routes do not look.
        if let Some(host) =
            request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok())
        {
            request.headers_mut().insert(header::HOST, host);
        }
        request.extensions_mut().insert(OverTls);
        let RequestTask { permit, is_unread, leftover } = TASK.get();
        let routes = match permit {
            Some(permit) => {
                request.extensions_mut().insert(ClientConnection::new(self.ip, permit));
                if is_probe { &self.probes } else { &self.all }
            }
            None => &self.overflow,
        };
        let request = request.map(|body| LingeringBody { body: Some(body), leftover });
        let response = TowerToHyperService::new(routes.clone()).call(request).await?;
        is_unread.send_replace(true);
        Ok(response.map(|body| PacedBody { body, rest: Bytes::new(), is_unread }))
    }
}

/// Waits until a channel has had a value for this long, without a message.
async fn stays<T: PartialEq>(channel: &mut watch::Receiver<T>, value: T, time: Duration) {
    while channel.wait_for(|now| *now == value).await.is_ok() {
        if !matches!(timeout(time, channel.changed()).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// Runs a task for each request. They end with the connection.
#[derive(Clone)]
struct RequestTasks {
    connection: Arc<Http2Connection>,
    /// Can be acquired while no request uses the permit of the connection.
    own_permit: Arc<Semaphore>,
    /// The number of running requests.
    running: watch::Sender<usize>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for RequestTasks {
    fn execute(&self, request: F) {
        let Http2Connection { ip, permit: own, permits, runtime, moved, .. } = &*self.connection;
        let counted = CountedRequest::new(self.running.clone(), Arc::clone(own));
        let uses_own = Arc::clone(&self.own_permit).try_acquire_owned().ok();
        let permit = permits.as_ref().and_then(|permits| match uses_own {
            Some(_) => Some(Arc::clone(own)),
            None => permits.take(&address_of(*ip)).map(Arc::new),
        });
        let watched = Arc::clone(permit.as_ref().unwrap_or(own));
        let task = async move {
            let _held = (counted, uses_own);
            let (is_unread, mut progress) = watch::channel(false);
            let (leftover, left) = mpsc::channel(1);
            let request = TASK.scope(RequestTask { permit, is_unread: is_unread.clone(), leftover }, request);
            // A request that is dropped resets its stream.
            tokio::select! {
                biased;
                () = watched.lost() => {}
                _ = futures_util::future::join(request, discard(left)) => {}
                () = stays(&mut progress, true, Duration::from_secs(WRITE_STALL_SECS_MAX)) => {}
            }
        };
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(ended) = tasks.try_join_next() {
            report(ended);
        }
        match moved.is_cancelled() {
            true => tasks.spawn_on(task, runtime),
            false => tasks.spawn(task),
        };
    }
}

/// Keeps a connection from being idle.
struct CountedRequest {
    running: watch::Sender<usize>,
    connection: Arc<Permit>,
}

impl CountedRequest {
    fn new(running: watch::Sender<usize>, connection: Arc<Permit>) -> Self {
        let request = Self { running, connection };
        request.add(1);
        request
    }

    fn add(&self, requests: isize) {
        self.running.send_modify(|count| {
            *count = count.saturating_add_signed(requests);
            self.connection.set_idle(*count == 0);
        });
    }
}

impl Drop for CountedRequest {
    fn drop(&mut self) {
        self.add(-1);
    }
}

/// A request body that goes to [`discard`] if its route does not read all of it.
struct LingeringBody {
    /// `None` only while this is dropped.
    body: Option<Incoming>,
    leftover: mpsc::Sender<Incoming>,
}

impl hyper::body::Body for LingeringBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(cx))
    }
}

impl Drop for LingeringBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) {
            // Fails if the request was aborted.
            let _ = self.leftover.try_send(body);
        }
    }
}

/// Reads the rest of a refused body for a moment. Dropping it resets the stream, and then some clients lose the response.
async fn discard(mut leftover: mpsc::Receiver<Incoming>) {
    let Some(body) = leftover.recv().await else { return };
    let mut pieces = Body::new(body).into_data_stream();
    let all = async { while let Some(Ok(_)) = pieces.next().await {} };
    // Fails if the client still sends.
    let _ = timeout(Duration::from_millis(LINGER_MS_MAX), all).await;
}

/// A response body in small pieces. The connection takes each when the client has room, which shows whether the client reads.
struct PacedBody {
    body: Body,
    rest: Bytes,
    is_unread: watch::Sender<bool>,
}

impl hyper::body::Body for PacedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // A message wakes this task, so there must be none while the body has nothing.
        self.is_unread.send_if_modified(std::mem::take);
        while self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
                return Poll::Ready(None);
            };
            // No route sends trailers.
            self.rest = frame?.into_data().unwrap_or_default();
        }
        self.is_unread.send_replace(true);
        let bytes = self.rest.len().min(PIECE_BYTES_MAX);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}
