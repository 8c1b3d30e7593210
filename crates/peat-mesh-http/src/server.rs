//! The HTTP server: serves the connections that its [front](crate::server::front) has accepted, and stops with the node.
//!
//! Each connection is a task that ends with the server. When the node stops, the server accepts no more connections. Event
//! streams end at once, running requests get a grace period, and idle connections stay open for a moment (see `Closing`).
//!
//! With a certificate, clients need TLS. Only programs on the same machine can still use plain HTTP, for probes and commands.

pub(crate) mod closing;
pub(crate) mod connection;
mod descriptors;
pub(crate) mod front;
pub(crate) mod http2;
mod pem;
pub(crate) mod router;
pub(crate) mod socket;
mod starting;
pub(crate) mod tls;

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_runtime::{HttpError, Node, StartupProgress};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::auth::HttpAccess;
use crate::auth::guard::{Sites, check_host, check_origin};
use crate::clients::proxies::{Proxies, check_proxy};
use crate::response::files::AppFiles;
use crate::server::front::{Front, report};
use crate::server::tls::Certificate;
use crate::state::AppState;
use crate::state::about::{About, LogTail, ShownSetting};

/// How long running requests may take when the node stops, in seconds.
const GRACE_SECS: u64 = 10;
/// Maximum number of connections that wait to be accepted. The limit of the system can be lower.
const WAITING_CLIENTS_COUNT_MAX: u32 = 1024;
/// How long a connection without a request stays open after the node has begun to stop, in milliseconds. A request that
/// comes within this time is answered with `Connection: close`.
const STOPPING_IDLE_MS: u64 = 100;

/// A bound port that does not accept requests yet.
#[derive(Debug)]
pub struct HttpListener {
    listener: TcpListener,
    address: SocketAddr,
    sites: Sites,
    access: HttpAccess,
    certificate: Option<Certificate>,
    proxies: Proxies,
    about: About,
    files: Option<AppFiles>,
}

/// The HTTP, SSE and WebSocket API of a node. It stops together with the node.
#[derive(Debug)]
#[doc(alias = "broker")]
pub struct HttpServer {
    address: SocketAddr,
    /// `None` after the server has ended.
    failed: Option<oneshot::Receiver<io::Error>>,
    stopping: CancellationToken,
}

impl HttpServer {
    /// Binds a port. Clients need a [token](Node::create_token), unless you change that with [`HttpListener::access`].
    /// Must be called in a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the port cannot be bound.
    pub fn bind(address: impl Into<SocketAddr>) -> Result<HttpListener, HttpError> {
        let address = address.into();
        Self::listening(address, listen(address))
    }

    /// Works like [`HttpServer::bind`] with a [kept port](HttpListener::keep_port), for the next node of this process.
    ///
    /// # Errors
    /// Fails if the process has no file descriptor left.
    pub fn reopen(port: &KeptPort) -> Result<HttpListener, HttpError> {
        let listener = port.socket.try_clone().and_then(TcpListener::from_std);
        Self::listening(port.address, listener.map(|listener| (port.address, listener)))
    }

    fn listening(
        address: SocketAddr,
        bound: io::Result<(SocketAddr, TcpListener)>,
    ) -> Result<HttpListener, HttpError> {
        let (address, listener) = bound.map_err(|cause| HttpError::Bind { address, cause })?;
        Ok(HttpListener {
            address,
            listener,
            sites: Sites::default(),
            access: HttpAccess::default(),
            certificate: None,
            proxies: Proxies::default(),
            about: About::default(),
            files: None,
        })
    }

    /// Checks a host name for [`HttpListener::hosts`].
    ///
    /// # Errors
    /// Fails if the string is not a host name with an optional `*.` before it. The error gives the reason.
    pub fn check_host(name: &str) -> Result<(), String> {
        check_host(name)
    }

    /// Checks an origin for [`HttpListener::origins`].
    ///
    /// # Errors
    /// Fails if the string is not a scheme and a host, as in `https://app.example.org`. The error gives the
    /// reason.
    pub fn check_origin(origin: &str) -> Result<(), String> {
        check_origin(origin)
    }

    /// Checks an entry for [`HttpListener::proxies`].
    ///
    /// # Errors
    /// Fails if the string is neither an IP address nor a network such as `10.0.0.0/8`. The error gives the
    /// reason.
    pub fn check_proxy(network: &str) -> Result<(), String> {
        check_proxy(network)
    }

    /// Returns the address of the server.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the server fails while the node runs. Returns the cause.
    pub async fn failed(&mut self) -> io::Error {
        if let Some(failed) = &mut self.failed {
            let ended = failed.await;
            self.failed = None;
            match ended {
                Ok(error) => return error,
                Err(_) if !self.stopping.is_cancelled() => {
                    return io::Error::other("the task of the server panicked; this is a bug");
                }
                Err(_) => {}
            }
        }
        std::future::pending().await
    }
}

/// Keeps a server's port open while no node is serving it. Clients that connect in the meantime wait.
#[derive(Debug)]
pub struct KeptPort {
    socket: std::net::TcpListener,
    address: SocketAddr,
}

impl HttpListener {
    /// Keeps the port open until the result is dropped, so that a [renewed](Node::renewed) leaf can restart
    /// without rejecting a client.
    ///
    /// # Errors
    /// Fails if the process has no file descriptor left.
    pub fn keep_port(&self) -> Result<KeptPort, HttpError> {
        let (socket, address) = (self.listener.as_fd().try_clone_to_owned(), self.address);
        Ok(KeptPort { socket: socket.map_err(|cause| HttpError::Bind { address, cause })?.into(), address })
    }

    /// Sets the host names by which clients reach the server, in addition to IP addresses, `localhost` and
    /// the node's own name.
    ///
    /// `*.example.org` allows all names under example.org. The server rejects requests for other names,
    /// because they could come from pages of other websites.
    #[must_use]
    pub fn hosts(mut self, names: Vec<String>) -> Self {
        self.sites.hosts = names;
        self
    }

    /// Sets the origins that may use the API from a browser: websites such as `https://app.example.org`, and
    /// installed apps such as `capacitor://localhost`.
    ///
    /// Pages that the node itself serves are always allowed.
    #[must_use]
    pub fn origins(mut self, origins: Vec<String>) -> Self {
        self.sites.origins = origins;
        self
    }

    /// Sets the proxies in front of this server, as addresses or as networks such as `10.0.0.0/8`.
    ///
    /// Limits then identify the clients behind a proxy by the `X-Forwarded-For` header. Entries that fail
    /// [`HttpServer::check_proxy`] are ignored.
    #[must_use]
    pub fn proxies(self, networks: &[String]) -> Self {
        let networks = networks.iter().filter_map(|network| network.parse().ok());
        Self { proxies: Proxies(networks.collect()), ..self }
    }

    /// Serves HTTPS with a certificate and a private key from PEM files. The server picks up changed files
    /// within a minute. Clients on this machine can still use plain HTTP.
    ///
    /// # Errors
    /// Fails if the files cannot be read, or do not belong together.
    pub fn certificate(self, certificate: PathBuf, key: PathBuf) -> Result<Self, HttpError> {
        let certificate = Certificate::load(certificate, key).map_err(HttpError::Certificate)?;
        Ok(Self { certificate: Some(certificate), ..self })
    }

    /// Serves the files in a folder at `/`, to all clients. The console stays at `/console/`.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    pub fn files(self, folder: PathBuf) -> Result<Self, HttpError> {
        let files = AppFiles::open(&folder).map_err(|cause| HttpError::Files { folder, cause })?;
        Ok(Self { files: Some(files), ..self })
    }

    /// Lets admins see your program's log and settings. Make sure that they contain no secrets.
    #[must_use]
    pub fn about(self, log: LogTail, settings: Vec<ShownSetting>) -> Self {
        Self { about: About { log, settings: settings.into() }, ..self }
    }

    /// Sets who can use the API. By default, every client needs a token.
    #[must_use]
    pub fn access(self, access: HttpAccess) -> Self {
        Self { access, ..self }
    }

    /// Returns the bound address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for a node's `start`, which reports to `progress`, and responds to clients in the meantime.
    ///
    /// Clients wait too, but after 5 seconds they get status 503 with the progress.
    /// `/api/v1/health?starting=ok` gets 200 instead, so that a supervisor does not kill a node that is slow
    /// to start.
    ///
    /// Starting a node blocks the thread, so call this outside of a spawned task, for example in `main`.
    pub async fn answer_until<T>(&self, progress: &StartupProgress, start: impl Future<Output = T>) -> T {
        // Without a descriptor, clients only wait.
        let Ok(listener) = self.listener.as_fd().try_clone_to_owned() else { return start.await };
        let tls = self.certificate.as_ref().map(|certificate| Arc::clone(&certificate.watch().borrow()));
        let started = CancellationToken::new();
        let answers =
            starting::answer(listener.into(), tls, self.sites.clone(), progress.clone(), started.clone());
        let answers = AbortOnDropHandle::new(tokio::spawn(answers));
        let result = start.await;
        started.cancel();
        report(answers.await);
        result
    }

    /// Starts to accept requests.
    #[must_use = "the returned value reports when the server fails"]
    pub fn serve(self, node: &Node) -> HttpServer {
        let Self { listener, address, sites, access, certificate, proxies, about, files } = self;
        let (fail, failed) = oneshot::channel();
        let mut app = AppState::new(node.detached(), &sites, access.at(address.ip()));
        let shared = Arc::make_mut(&mut app.shared);
        (shared.about, shared.proxies, shared.files) = (about, Arc::new(proxies), files);
        let grace = Duration::from_secs(GRACE_SECS);
        let idle = Duration::from_millis(STOPPING_IDLE_MS);
        let tls = certificate.as_ref().map(Certificate::watch);
        let scheme = if tls.is_some() { "https" } else { "http" };
        node.add_server(async move {
            if let Err(error) = serve(listener, app, tls, grace, idle).await {
                tracing::error!(%error, "HTTP server failed");
                // Fails if no caller waits for the cause.
                let _ = fail.send(error);
            }
        });
        if let Some(certificate) = certificate {
            let stopping = node.stopping();
            node.add_server(async move {
                stopping.run_until_cancelled(certificate.follow()).await;
            });
        }
        tracing::info!("Broker listening on {scheme}://{address}");
        HttpServer { address, failed: Some(failed), stopping: node.stopping() }
    }
}

fn listen(address: SocketAddr) -> io::Result<(SocketAddr, TcpListener)> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // As the standard library does, so that a node can restart at once.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let listener = socket.listen(WAITING_CLIENTS_COUNT_MAX)?;
    Ok((listener.local_addr()?, listener))
}

/// Serves the API until the node stops. Then running requests get the time `grace`, and idle connections the time `idle`.
pub(super) async fn serve(
    listener: TcpListener,
    app: AppState,
    tls: Option<watch::Receiver<Arc<ServerConfig>>>,
    grace: Duration,
    idle: Duration,
) -> io::Result<()> {
    let mut front = Front::start(listener, &app, tls, idle)?;
    let closed = front.closed.clone();
    let mut connections = JoinSet::new();
    let served = async {
        loop {
            tokio::select! {
                accepted = front.accepted.recv() => match accepted {
                    Some(connection) => _ = connections.spawn(connection),
                    None => break,
                },
                Some(ended) = connections.join_next() => report(ended),
            }
        }
        while let Some(ended) = connections.join_next().await {
            report(ended);
        }
        // An upgraded WebSocket has left the task of its connection. Its permit is free when it has ended.
        app.logins.all_free().await;
        app.streams.all_free().await;
    };
    let late = async {
        closed.cancelled().await;
        tokio::time::sleep(grace).await;
    };
    tokio::select! {
        () = served => {}
        () = late => {
            tracing::warn!(?grace, "Requests that were still running after the grace period were aborted");
        }
    }
    connections.shutdown().await;
    front.end().await
}
