//! One client cannot take the permits of all others, and probes are always answered.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, header};
use futures_util::StreamExt;
use peat_mesh_runtime::{Rights, Token};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tower::ServiceExt;

use super::rig::{Rig, secret, sites, within};
use super::server::{Client, start};
use crate::HttpAccess;
use crate::limits::BULK_COUNT_MAX;
use crate::server::router::router;
use crate::state::AppState;

const LONG: Duration = Duration::from_secs(60);

/// Connects from another address of this machine.
async fn connect(from: &str, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
    socket.connect(to).await.unwrap()
}

fn app(rig: &Rig) -> AppState {
    AppState::new(rig.node(), &sites(), HttpAccess::with_tokens(Rights::default()))
}

fn bearer(name: &str, rights: Rights) -> String {
    format!("Bearer {}", secret().token_key().sign(&Token::new(name, rights).unwrap()))
}

#[tokio::test]
async fn idle_connections_of_one_client_cut_off_no_other() {
    if std::net::TcpListener::bind("127.0.0.2:0").is_err() {
        return peat_mesh_testing::skip("this machine has only one loopback address");
    }
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut idle = Vec::new();
    // More than can be served and refused together.
    for _ in 0..crate::server::front::CONNECTIONS_COUNT_MAX + 72 {
        idle.push(connect("127.0.0.2", address).await);
    }
    for from in ["127.0.0.1", "127.0.0.2"] {
        for path in ["/api/v1/health", "/api/v1/documents"] {
            let mut client = Client::of(connect(from, address).await);
            client
                .send(&format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"))
                .await;
            let reply = client.read_to_end().await;
            assert!(reply.starts_with("HTTP/1.1 200 OK\r\n"), "{from} {path}: {reply}");
        }
    }
    // The oldest one made room.
    let _ = within(idle[0].read(&mut [0])).await;
    rig.stopping.cancel();
}

#[tokio::test]
async fn probes_are_answered_while_the_runtime_of_the_node_is_busy() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    // The server has started when it answers a request that needs the runtime.
    let mut client = Client::connect(address).await;
    client.send("GET /api/v1/documents HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    client.read_to("200 OK").await;
    let probe = move |path: &str| {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        assert!(reply.starts_with("HTTP/1.1 200 OK\r\n"), "{path}: {reply}");
    };
    // These calls block the only thread of the runtime.
    probe("/api/v1/health");
    probe("/api/v1/ready");
    rig.stopping.cancel();
}

#[tokio::test]
async fn connection_that_begins_with_a_probe_can_use_all_routes() {
    let rig = Rig::new();
    let (address, _server) = start(&rig, LONG).await;
    let mut client = Client::connect(address).await;
    client.send("GET /api/v1/health HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    client.read_to("\"peat-mesh-0\"}").await;
    client.send("GET /api/v1/documents HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    client.read_to("\"collections\":[]}").await;
    client.send("GET /api/v1/events HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    client.read_to("id: 0000000000000007-0\n\n").await;
    rig.put("c/x", 1).await;
    client.read_to("{\"value\":1}").await;
    rig.stopping.cancel();
    client.read_to_end().await;
}

#[tokio::test]
async fn websocket_without_a_login_takes_no_event_stream() {
    let rig = Rig::new();
    let app = app(&rig);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = crate::server::serve(listener, app.clone(), None, LONG, Duration::ZERO);
    let _server = tokio::spawn(server);
    let mut client = Client::connect(address).await;
    client
        .send(
            "GET /api/v1/ws HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
        )
        .await;
    client.read_to("101 Switching Protocols").await;
    assert_eq!((app.streams.used(), app.logins.used()), (0, 1));
    rig.stopping.cancel();
}

#[tokio::test]
async fn clients_without_rights_get_no_permit() {
    let rig = Rig::new();
    let app = app(&rig);
    for (method, path, rights) in [
        ("POST", "import", "read=*"),
        ("GET", "export", "write=*"),
        ("GET", "backup", "read=* write=*"),
        ("POST", "backup", "read=* write=*"),
        ("GET", "events", "write=*"),
    ] {
        let token = bearer("other", rights.parse().unwrap());
        // A body that never ends would keep the permit.
        let body = Body::from_stream(futures_util::stream::pending::<Result<String, std::io::Error>>());
        let request = Request::builder().method(method).uri(format!("/api/v1/{path}"));
        let request = request.header(header::AUTHORIZATION, &token).body(body).unwrap();
        let status = within(router(app.clone()).oneshot(request)).await.unwrap().status();
        assert_eq!(status, 403, "{path}");
    }
    assert_eq!((app.bulk.used(), app.streams.used()), (0, 0));
}

#[tokio::test]
async fn backup_gets_a_permit_of_the_client_with_the_most_exports() {
    let rig = Rig::new();
    let app = app(&rig);
    rig.put("c/x", 1).await;
    let ask = async |path: &str, token: &str| {
        let request = Request::get(format!("/api/v1/{path}")).header(header::AUTHORIZATION, token);
        router(app.clone()).oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
    };
    let reader = bearer("reader", "read=*".parse().unwrap());
    let mut exports = Vec::new();
    for _ in 0..BULK_COUNT_MAX {
        exports.push(ask("export", &reader).await.into_body().into_data_stream());
    }
    assert_eq!(ask("export", &reader).await.status(), 503);
    let backup = ask("backup", &bearer("operator", Rights::admin())).await;
    assert_eq!(backup.status(), 200);
    let text = within(axum::body::to_bytes(backup.into_body(), usize::MAX)).await.unwrap();
    assert!(!text.is_empty());
    drop(exports.pop());
    // The others continue.
    for mut export in exports {
        while let Some(piece) = within(export.next()).await {
            piece.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_of_blobs_are_shared_by_client() {
    let rig = Rig::new();
    let path = format!("/api/v1/blobs/{}", "7".repeat(64));
    let download = async || {
        *rig.blobs.reading.lock().unwrap() = Some((1, vec![Ok("a")]));
        rig.router().oneshot(Request::get(&path).body(Body::empty()).unwrap()).await.unwrap()
    };
    // The rig has no space for an upload that gets a permit.
    for (holder, statuses) in [(super::rig::CLIENT, [503, 503]), ("greedy", [200, 507])] {
        let _all = (rig.app.downloads.fill(holder), rig.app.uploads.fill(holder));
        let upload = rig.send(Request::post("/api/v1/blobs"), "x").await;
        assert_eq!([download().await.status(), upload.status], statuses);
    }
    let mut running = Vec::new();
    for _ in 0..crate::limits::DOWNLOADS_COUNT_MAX {
        running.push(download().await.into_body().into_data_stream());
    }
    let _other = rig.app.downloads.take("other").unwrap();
    assert!(running.pop().unwrap().next().await.unwrap().is_err());
    assert_eq!(running[0].next().await.unwrap().unwrap(), "a");
}
