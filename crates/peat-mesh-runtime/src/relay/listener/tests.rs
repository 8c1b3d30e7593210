use std::net::{IpAddr, Ipv4Addr};

use futures_util::{SinkExt, StreamExt};
use iroh::RelayUrl;
use iroh::dns::DnsResolver;
use iroh_relay::client::{Client, ClientBuilder, ConnectError};
use iroh_relay::protos::handshake;
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg};
use tokio::io::AsyncReadExt;

use super::*;
use crate::identity::FormationSecret;
use crate::relay::{Relay, RelaySettings};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Shorter than `LOGIN_TIMEOUT`, so that this deadline cannot make a test pass.
const PATIENCE: Duration = Duration::from_secs(20);
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

fn secret(byte: u8) -> FormationSecret {
    FormationSecret::parse(&data_encoding::BASE64.encode(&[byte; 32])).unwrap()
}

async fn relay(login_timeout: Duration) -> Relay {
    let settings = RelaySettings { keys: secret(1).relay_keys(), bind: Some(LOOPBACK), port: 0, tls: false };
    Relay::start_with(settings, login_timeout).await.unwrap()
}

async fn log_in(relay: &Relay, token: &str) -> Result<Client, Box<ConnectError>> {
    let url: RelayUrl = relay.url_of(LOOPBACK).parse().unwrap();
    let tls = rustls::ClientConfig::builder_with_provider(iroh_relay::tls::default_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let builder = ClientBuilder::new(url, SecretKey::from_bytes(&[7; 32]), DnsResolver::new());
    builder.tls_client_config(tls).auth_token(token).connect().await.map_err(Box::new)
}

/// Sends a request, and reads the head of its response.
async fn get(relay: &Relay, path: &str, headers: &str) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(relay.address()).await.unwrap();
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nhost: relay\r\n{headers}\r\n").as_bytes())
        .await
        .unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    (stream, head)
}

async fn upgraded(relay: &Relay, token: Option<&str>) -> TcpStream {
    let token = token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
    let headers = format!(
        "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
         sec-websocket-protocol: iroh-relay-v2\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{token}"
    );
    let (stream, head) = get(relay, "/relay", &headers).await;
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    stream
}

/// Returns what the relay sends until it closes or resets the connection.
async fn until_closed(mut stream: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let closed = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut bytes)).await;
    assert!(closed.is_ok(), "the relay keeps the connection");
    bytes
}

#[tokio::test]
async fn deadline_closes_silent_clients_but_no_member() {
    let relay = relay(SHORT_TIMEOUT).await;
    let token = secret(1).relay_token();
    let mut member = log_in(&relay, &token).await.unwrap();
    let before_upgrade = TcpStream::connect(relay.address()).await.unwrap();
    let after_upgrade = upgraded(&relay, Some(&token)).await;
    until_closed(before_upgrade).await;
    until_closed(after_upgrade).await;

    member.send(ClientToRelayMsg::Ping([3; 8])).await.unwrap();
    let pong = async { while !matches!(member.next().await.unwrap().unwrap(), RelayToClientMsg::Pong(_)) {} };
    tokio::time::timeout(PATIENCE, pong).await.unwrap();
}

#[tokio::test]
async fn client_without_token_is_closed_and_its_frames_get_no_answer() {
    let relay = relay(LOGIN_TIMEOUT).await;
    let only_answer = until_closed(upgraded(&relay, None).await).await;
    let ping = [0x89, 0x80, 0, 0, 0, 0];
    let text = [0x81, 0x80, 0, 0, 0, 0];
    for frame in [ping, text] {
        let mut stream = upgraded(&relay, None).await;
        // The relay may have closed the connection already, and a reset may cut its answer short.
        let _ = stream.write_all(&frame.repeat(100)).await;
        assert!(only_answer.starts_with(&until_closed(stream).await));
    }
}

#[tokio::test]
async fn client_with_another_token_learns_the_reason() {
    let relay = relay(LOGIN_TIMEOUT).await;
    let error = log_in(&relay, &secret(2).relay_token()).await.unwrap_err();
    let ConnectError::Handshake { source: handshake::Error::ServerDeniedAuth { reason, .. }, .. } = &*error
    else {
        panic!("{error:#}");
    };
    assert_eq!(reason, "the node has another formation secret");
}

#[tokio::test]
async fn request_head_above_the_limit_closes_the_connection() {
    let relay = relay(LOGIN_TIMEOUT).await;
    let mut stream = TcpStream::connect(relay.address()).await.unwrap();
    let request = format!("GET /ping HTTP/1.1\r\nlong: {}", "x".repeat(BUFFER_BYTES_MAX));
    stream.write_all(request.as_bytes()).await.unwrap();
    until_closed(stream).await;
}

#[tokio::test]
async fn routes_answer_without_a_token() {
    let relay = relay(LOGIN_TIMEOUT).await;
    let routes =
        [("/", 200), ("/healthz", 200), ("/ping", 200), ("/generate_204", 204), ("/relay", 400), ("/x", 404)];
    for (path, status) in routes {
        let (stream, head) = get(&relay, path, "connection: close\r\n").await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {head}");
        until_closed(stream).await;
    }
}

#[tokio::test]
async fn shutdown_closes_a_connection_during_its_login() {
    let relay = relay(LOGIN_TIMEOUT).await;
    let stream = upgraded(&relay, Some(&secret(1).relay_token())).await;
    relay.shutdown().await;
    until_closed(stream).await;
}
