//! The server over real sockets: start, shutdown, and clients that misbehave.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use peat_mesh_testing::reserve_port;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::rig::{Rig, sites, within};
use crate::server::serve;
use crate::state::AppState;

pub(super) async fn start(rig: &Rig, grace: Duration) -> (SocketAddr, JoinHandle<io::Result<()>>) {
    start_idle(rig, grace, Duration::ZERO).await
}

/// Starts a server that keeps idle connections open for the time `idle` after the node has begun to stop.
async fn start_idle(rig: &Rig, grace: Duration, idle: Duration) -> (SocketAddr, JoinHandle<io::Result<()>>) {
    // A test checks that the port is closed after the shutdown.
    let listener = TcpListener::bind(("127.0.0.1", reserve_port())).await.unwrap();
    let address = listener.local_addr().unwrap();
    let app = AppState::new(rig.node(), &sites(), crate::HttpAccess::open());
    (address, tokio::spawn(serve(listener, app, None, grace, idle)))
}

/// A client that sends and receives plain text.
pub(super) struct Client {
    pub(super) stream: TcpStream,
    seen: String,
}

impl Client {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        Self::of(TcpStream::connect(address).await.unwrap())
    }

    pub(super) fn of(stream: TcpStream) -> Self {
        Self { stream, seen: String::new() }
    }

    pub(super) async fn send(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
    }

    /// Reads until `words` have arrived, and returns the text up to their end. The rest stays for the next call.
    pub(super) async fn read_to(&mut self, words: &str) -> String {
        let mut bytes = [0; 4096];
        loop {
            if let Some(at) = self.seen.find(words) {
                let rest = self.seen.split_off(at + words.len());
                return std::mem::replace(&mut self.seen, rest);
            }
            let count = within(self.stream.read(&mut bytes)).await.unwrap();
            assert!(count > 0, "the connection ended after {:?}", self.seen);
            self.seen.push_str(std::str::from_utf8(&bytes[..count]).unwrap());
        }
    }

    /// Reads until the server closes the connection.
    pub(super) async fn read_to_end(&mut self) -> String {
        let mut rest = Vec::new();
        within(self.stream.read_to_end(&mut rest)).await.unwrap();
        std::mem::take(&mut self.seen) + &String::from_utf8_lossy(&rest)
    }
}

const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn connection_is_reused_until_the_node_stops() {
    let rig = Rig::new();
    let (address, server) = start(&rig, LONG).await;
    let mut client = Client::connect(address).await;
    for _ in 0..2 {
        client.send("GET /api/v1/health HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
        let reply = client.read_to("\"peat-mesh-0\"}").await;
        assert!(reply.starts_with("HTTP/1.1 200 OK\r\n"), "{reply}");
    }
    rig.stopping.cancel();
    assert_eq!(client.read_to_end().await, "");
    within(server).await.unwrap().unwrap();
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn a_request_during_shutdown_is_answered_with_connection_close() {
    let rig = Rig::new();
    let (address, server) = start_idle(&rig, LONG, LONG).await;
    let mut client = Client::connect(address).await;
    let request = "GET /api/v1/health HTTP/1.1\r\nhost: localhost\r\n\r\n";
    client.send(request).await;
    let reply = client.read_to("\"peat-mesh-0\"}").await;
    assert!(!reply.contains("connection:"), "{reply}");
    rig.stopping.cancel();
    // The server has noticed the stop when it refuses connections. Many of them at once would take the permit of the client.
    while let Ok(mut other) = TcpStream::connect(address).await {
        // Both fail if the server has reset the connection.
        let _ = other.write_all(request.as_bytes()).await;
        let _ = within(other.read_to_end(&mut Vec::new())).await;
    }
    client.send(request).await;
    let reply = client.read_to_end().await;
    assert!(reply.starts_with("HTTP/1.1 200 OK\r\n"), "{reply}");
    assert!(reply.contains("\r\nconnection: close\r\n"), "{reply}");
    within(server).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_connection_in_the_backlog_at_shutdown_is_answered() {
    let rig = Rig::new();
    let (address, server) = start_idle(&rig, LONG, LONG).await;
    // The kernel completes the connection while the server does not run.
    let mut early = std::net::TcpStream::connect(address).unwrap();
    io::Write::write_all(&mut early, b"GET /api/v1/health HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    rig.stopping.cancel();
    early.set_nonblocking(true).unwrap();
    let mut client = Client { stream: TcpStream::from_std(early).unwrap(), seen: String::new() };
    assert!(client.read_to_end().await.starts_with("HTTP/1.1 200 OK\r\n"));
    within(server).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_in_flight_is_answered_within_the_grace_period() {
    let rig = Rig::new();
    let (address, server) = start(&rig, LONG).await;
    let mut client = Client::connect(address).await;
    let head = "PUT /api/v1/documents/c/x HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n";
    client.send(&format!("{head}expect: 100-continue\r\ncontent-length: 2\r\n\r\n")).await;
    client.read_to("100 Continue\r\n\r\n").await;
    rig.stopping.cancel();
    client.send("{}").await;
    let reply = client.read_to_end().await;
    assert!(reply.starts_with("HTTP/1.1 201 Created\r\n"), "{reply}");
    assert!(reply.contains("\r\nconnection: close\r\n"), "{reply}");
    within(server).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_that_outlasts_the_grace_period_is_dropped() {
    let rig = Rig::new();
    let (address, server) = start(&rig, Duration::from_millis(20)).await;
    let mut client = Client::connect(address).await;
    let head = "PUT /api/v1/documents/c/x HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n";
    client.send(&format!("{head}expect: 100-continue\r\ncontent-length: 2\r\n\r\n")).await;
    client.read_to("100 Continue\r\n\r\n").await;
    rig.stopping.cancel();
    within(server).await.unwrap().unwrap();
    assert_eq!(client.read_to_end().await, "");
}

#[tokio::test]
async fn too_large_content_length_closes_the_connection() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut client = Client::connect(address).await;
    let head = "PUT /api/v1/documents/c/x HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n";
    client.send(&format!("{head}content-length: 4194305\r\n\r\n")).await;
    let reply = client.read_to_end().await;
    assert!(reply.starts_with("HTTP/1.1 413 "), "{reply}");
    assert!(reply.ends_with("\"status\":413}"), "{reply}");
    rig.stopping.cancel();
}

#[tokio::test]
async fn connections_beyond_the_limit_can_only_use_probes() {
    let rig = Rig::new();
    let router = crate::server::router::overflow(rig.app.clone());
    let get = |uri: &str| {
        let request = axum::http::Request::get(uri).body(axum::body::Body::empty()).unwrap();
        tower::ServiceExt::oneshot(router.clone(), request)
    };
    assert_eq!(get("/api/v1/health").await.unwrap().status(), 200);
    assert_eq!(get("/api/v1/documents").await.unwrap().status(), 503);
}

#[tokio::test]
async fn incomplete_request_head_times_out() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut client = Client::connect(address).await;
    client.send("GET /api/v1/docu").await;
    tokio::time::pause();
    let started = tokio::time::Instant::now();
    // The server can close the connection with or without a response.
    let _ = client.stream.read_to_end(&mut Vec::new()).await;
    assert_eq!(started.elapsed().as_secs(), 30);
    rig.stopping.cancel();
}

#[tokio::test]
async fn too_large_request_head_is_431() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut client = Client::connect(address).await;
    client.send(&format!("GET /api/v1/health HTTP/1.1\r\nx: {}", "x".repeat(64 * 1024))).await;
    let reply = client.read_to("\r\n\r\n").await;
    assert!(reply.starts_with("HTTP/1.1 431 "), "{reply}");
    rig.stopping.cancel();
}

#[tokio::test]
async fn refused_client_can_read_the_error_while_sending() {
    let rig = Rig::new();
    let (address, server) = start(&rig, LONG).await;
    for _ in 0..20 {
        let mut client = Client::connect(address).await;
        client
            .send(
                "PUT /api/v1/documents/c/x HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n",
            )
            .await;
        client.send("content-length: 50000000\r\n\r\n").await;
        let body = [b' '; 64 * 1024];
        for _ in 0..50_000_000 / body.len() {
            // The server can stop reading at any time.
            if within(client.stream.write_all(&body)).await.is_err() {
                break;
            }
        }
        let reply = client.read_to_end().await;
        assert!(reply.starts_with("HTTP/1.1 413 "), "{reply:?}");
    }
    rig.stopping.cancel();
    within(server).await.unwrap().unwrap();
}
