//! HTTP/2 over real sockets: many streams on one connection, shares of clients, and probes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Request, Response};
use h2::RecvStream;
use h2::client::SendRequest;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

use super::https::Files;
use super::rig::{Rig, within};
use crate::server::connection::WRITE_STALL_SECS_MAX;
use crate::server::front::CONNECTIONS_COUNT_MAX;
use crate::server::serve;

struct Server {
    address: SocketAddr,
    files: Files,
    task: JoinHandle<std::io::Result<()>>,
}

impl Server {
    async fn start(rig: &Rig) -> Self {
        let (files, listener) = (Files::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (address, tls) = (listener.local_addr().unwrap(), Some(files.load().watch()));
        let task =
            tokio::spawn(serve(listener, rig.app.clone(), tls, Duration::from_secs(600), Duration::ZERO));
        Self { address, files, task }
    }

    /// Connects from the address 127.0.0.`client`.
    async fn connect(&self, client: u8) -> SendRequest<Bytes> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.files.certificate.as_bytes()).unwrap()).unwrap();
        let mut config = ClientConfig::builder_with_provider(iroh_relay::tls::default_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, client], 0).into()).unwrap();
        let socket = socket.connect(self.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let tls =
            TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("localhost").unwrap(), socket);
        let stream = within(tls).await.unwrap();
        let handshake = h2::client::Builder::new().initial_connection_window_size(1 << 24).handshake(stream);
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        sender
    }
}

/// Sends a request as a page of the node does.
async fn send(client: &SendRequest<Bytes>, method: &str, path: &str) -> Response<RecvStream> {
    let request = Request::builder().method(method).uri(format!("https://localhost:8081/api/v1/{path}"));
    let request =
        request.header("origin", "https://localhost:8081").header("content-type", "application/json");
    let mut client = client.clone().ready().await.unwrap();
    let (response, mut body) = client.send_request(request.body(()).unwrap(), method == "GET").unwrap();
    if method != "GET" {
        body.send_data("{}".into(), true).unwrap();
    }
    within(response).await.unwrap()
}

/// Reads until a text has come. Returns `false` if the stream ends before.
async fn brings(response: &mut Response<RecvStream>, wanted: &str) -> bool {
    let mut text = String::new();
    while !text.contains(wanted) {
        let Some(Ok(piece)) = within(response.body_mut().data()).await else { return false };
        response.body_mut().flow_control().release_capacity(piece.len()).unwrap();
        text.push_str(str::from_utf8(&piece).unwrap());
    }
    true
}

#[tokio::test]
async fn streams_of_one_connection_are_shared_like_connections() {
    let rig = Rig::new();
    let server = Server::start(&rig).await;
    let (greedy, mut streams) = (server.connect(1).await, Vec::new());
    for _ in 0..CONNECTIONS_COUNT_MAX {
        streams.push(send(&greedy, "GET", "events").await);
    }
    for connection in [greedy, server.connect(1).await] {
        assert_eq!(send(&connection, "GET", "events").await.status(), 503);
    }
    assert_eq!(send(&server.connect(1).await, "GET", "health").await.status(), 200);
    assert_eq!(send(&server.connect(2).await, "PUT", "documents/c/news").await.status(), 201);
    assert!(!brings(&mut streams.pop().unwrap(), "news").await, "the other client has this permit");
    for stream in &mut streams {
        assert!(brings(stream, "news").await);
    }
    rig.stopping.cancel();
    within(server.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn probes_need_no_runtime_of_the_node() {
    let rig = Rig::new();
    let server = Server::start(&rig).await;
    assert_eq!(send(&server.connect(1).await, "GET", "node").await.status(), 200);
    let probe = async move { send(&server.connect(1).await, "GET", "health").await.status() };
    // Blocks the only thread of the node.
    let status = std::thread::spawn(|| tokio::runtime::Runtime::new().unwrap().block_on(probe)).join();
    assert_eq!(status.unwrap(), 200);
}

#[tokio::test]
async fn unread_response_ends_and_quiet_stream_stays() {
    let rig = Rig::new();
    let large = json!({"text": "x".repeat(500_000) + "the end"});
    rig.node().collection::<Value>("c").unwrap().put("large", &large).await.unwrap();
    let server = Server::start(&rig).await;
    let client = server.connect(1).await;
    let mut quiet = send(&client, "GET", "events").await;
    let mut unread = send(&client, "GET", "documents/c/large").await;
    assert!(brings(&mut send(&client, "GET", "documents/c/large").await, "the end").await);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(WRITE_STALL_SECS_MAX + 1)).await;
    tokio::time::resume();
    assert_eq!(send(&client, "PUT", "documents/c/news").await.status(), 201);
    assert!(brings(&mut quiet, "news").await);
    assert!(!brings(&mut unread, "the end").await);
}

#[tokio::test]
async fn refused_upload_gets_its_response_before_a_reset() {
    let rig = Rig::with_tokens();
    let server = Server::start(&rig).await;
    let mut client = server.connect(1).await.ready().await.unwrap();
    let request = Request::post("https://localhost/api/v1/blobs").body(()).unwrap();
    let (response, mut body) = client.send_request(request, false).unwrap();
    assert!(brings(&mut within(response).await.unwrap(), "needs a token").await);
    // A reset would arrive before this response.
    send(&client, "GET", "health").await;
    body.send_data("the rest".into(), true).unwrap();
}
