//! QUIC endpoints that can send anything, and the honest nodes that they attack.

use std::sync::Arc;
use std::time::Duration;

use iroh::endpoint::{Connection, ConnectionError, RecvStream, SendStream, presets};
use iroh::{Endpoint, EndpointAddr, RelayMode, SecretKey, TransportAddr};
use peat_mesh::FormationSecret;
use peat_mesh_core::membership::{
    GREETING_HEADER_BYTES, Greeting, Keyring, MemberList, MemberRights, NodeKeys,
};
use peat_mesh_core::wire::{ALPN, Frame, HEADER_BYTES, Hello};
use peat_mesh_core::{EndpointId, NodeName};
use peat_mesh_testing::{PATIENCE, Pair, Process, secret_text};
use serde_json::json;

/// Close codes of the protocol.
pub const BROKEN_RULE: u64 = 3;
pub const NO_MEMBER: u64 = 4;
pub const OTHER_VERSION: u64 = 5;
/// Time limit for a handshake that fails, with some reserve for a busy machine. Less than the idle timeout.
pub const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(10);

/// Size of the position that ends the handshake, in bytes.
const POSITION_BYTES: usize = 25;

pub fn secret(byte: u8) -> FormationSecret {
    FormationSecret::parse(&secret_text(byte)).unwrap()
}

pub fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

/// Two connected honest nodes. `victim` is the one that is attacked.
pub struct Honest {
    pub victim: Process,
    pub friend: Process,
    writes: u32,
    _pair: Pair,
}

impl Honest {
    pub fn start() -> Self {
        let pair = Pair::new();
        let (victim, friend) = pair.serve();
        Self { victim, friend, writes: 0, _pair: pair }
    }

    /// Checks that the nodes are ready and sync in both directions, and that they have no other documents.
    pub fn check_they_go_on(&mut self) {
        self.writes += 1;
        let value = json!({"n": self.writes});
        let (status, answer) = self.victim.put("honest/victim", &value);
        assert!(status < 300, "{answer}");
        self.friend.until_document("honest/victim", &value);
        let (status, answer) = self.friend.put("honest/friend", &value);
        assert!(status < 300, "{answer}");
        self.victim.until_document("honest/friend", &value);
        let (status, ready) = self.victim.get("/api/v1/ready");
        assert_eq!(status, 200, "{ready}");
        let collections = self.victim.get("/api/v1/documents").1;
        assert_eq!(collections["collections"], json!([{"collection": "honest", "count": 2}]));
    }

    /// Stops both nodes. Checks that they exit with status 0 and have neither logged an error nor panicked.
    pub fn check_clean_end(self) {
        for node in [self.victim, self.friend] {
            let ended = node.stop();
            assert!(!ended.out.contains(" ERROR "), "{}", ended.out);
            assert!(!ended.all().contains("panicked"), "{}", ended.all());
        }
    }
}

/// Returns the QUIC address of a node.
pub fn address(node: &Process) -> EndpointAddr {
    let id = secret(1).endpoint_of(&name(&node.name));
    let id = iroh::EndpointId::from_bytes(&id.0).unwrap();
    EndpointAddr::from_parts(id, [TransportAddr::Ip(node.quic())])
}

/// A QUIC endpoint with a given key.
pub struct Raw {
    pub endpoint: Endpoint,
    /// Empty for a stranger.
    pub greeting: Vec<u8>,
}

impl Raw {
    async fn bind(key: SecretKey) -> Self {
        // The key exchange of a node. After a request for another one, the refusal of a protocol does not reach the dialer.
        let mut provider = Arc::unwrap_or_clone(iroh_relay::tls::default_provider());
        provider.kx_groups = vec![rustls::crypto::ring::kx_group::X25519];
        let builder = Endpoint::builder(presets::Minimal)
            .crypto_provider(provider.into())
            .secret_key(key)
            .relay_mode(RelayMode::Disabled)
            .clear_address_lookup()
            .clear_ip_transports()
            .bind_addr("127.0.0.1:0")
            .unwrap();
        Self { endpoint: builder.bind().await.unwrap(), greeting: Vec::new() }
    }

    /// An endpoint with a random key.
    pub async fn stranger() -> Self {
        Self::bind(SecretKey::from_bytes(&rand::random())).await
    }

    /// An endpoint with the key of the member with this name.
    pub async fn member(of: &FormationSecret, who: &str) -> Self {
        Self::with_keys(&of.to_text(), who).await
    }

    /// An endpoint with the invitation of a leaf.
    pub async fn leaf(who: &str, rights: MemberRights) -> Self {
        let invitation = Keyring::parse(&secret_text(1)).unwrap().invite(
            &rand::random(),
            &name(who),
            rights.leaf(true),
            Vec::new(),
        );
        Self::with_keys(&invitation.unwrap().to_text(), who).await
    }

    async fn with_keys(lines: &str, who: &str) -> Self {
        let keyring = Arc::new(Keyring::parse(lines).unwrap());
        let keys = NodeKeys::new(&keyring, &name(who));
        let greeting = keys.greeting(&MemberList::new(&keyring)).encode();
        Self { greeting, ..Self::bind(SecretKey::from_bytes(&keys.private_key())).await }
    }

    pub fn id(&self) -> EndpointId {
        EndpointId(*self.endpoint.id().as_bytes())
    }

    pub async fn dial_with(&self, node: &Process, alpn: &[u8]) -> Result<Connection, String> {
        let dialed =
            tokio::time::timeout(PATIENCE, self.endpoint.connect(address(node), alpn)).await.unwrap();
        dialed.map_err(|error| format!("{error:?}"))
    }

    pub async fn dial(&self, node: &Process) -> Connection {
        self.dial_with(node, ALPN).await.unwrap()
    }

    /// Connects and proves its membership, but does not send a name yet.
    pub async fn prove(&self, node: &Process) -> Speaker {
        let connection = self.dial(node).await;
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(&self.greeting).await.unwrap();
        let mut header = [0; GREETING_HEADER_BYTES];
        recv.read_exact(&mut header).await.unwrap();
        recv.read_exact(&mut vec![0; Greeting::body_bytes(&header).unwrap()]).await.unwrap();
        Speaker { connection, send, recv }
    }

    /// Connects and completes the handshake as the member with this name.
    pub async fn join(&self, node: &Process, who: &str) -> Speaker {
        let mut speaker = self.prove(node).await;
        speaker.say(&hello(who)).await;
        assert!(matches!(speaker.hear().await, Frame::Hello(hello) if hello.name == name(&node.name)));
        // With the position of the node, this end is near.
        let mut position = [0; POSITION_BYTES];
        speaker.recv.read_exact(&mut position).await.unwrap();
        speaker.send.write_all(&position).await.unwrap();
        speaker
    }
}

pub fn hello(who: &str) -> Frame {
    Frame::Hello(Hello { name: name(who), incarnation: Hello::incarnation(rand::random()) })
}

/// An authenticated connection.
pub struct Speaker {
    pub connection: Connection,
    pub send: SendStream,
    pub recv: RecvStream,
}

impl Speaker {
    pub async fn say(&mut self, frame: &Frame) {
        self.send.write_all(&frame.encode()).await.unwrap();
    }

    pub async fn hear(&mut self) -> Frame {
        let heard = tokio::time::timeout(PATIENCE, async {
            let mut header = [0; HEADER_BYTES];
            self.recv.read_exact(&mut header).await.unwrap();
            let length = u32::from_be_bytes([header[2], header[3], header[4], header[5]]);
            let mut body = vec![0; length as usize];
            self.recv.read_exact(&mut body).await.unwrap();
            Frame::decode(header[0], body.into()).unwrap()
        });
        heard.await.unwrap()
    }

    /// Waits for a frame that `wanted` accepts, and drops all others.
    pub async fn hear_until(&mut self, wanted: impl Fn(&Frame) -> bool) -> Frame {
        loop {
            let frame = self.hear().await;
            if wanted(&frame) {
                return frame;
            }
        }
    }
}

/// Waits until the node closes the connection, and returns the code and the reason.
pub async fn closed(connection: &Connection, patience: Duration) -> (u64, String) {
    match tokio::time::timeout(patience, connection.closed()).await {
        Ok(ConnectionError::ApplicationClosed(close)) => {
            (close.error_code.into_inner(), String::from_utf8_lossy(&close.reason).into_owned())
        }
        Ok(other) => panic!("the connection was not closed but ended: {other}"),
        Err(_) => panic!("the connection was not closed"),
    }
}
