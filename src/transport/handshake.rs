//! The handshake: both sides prove that they belong to the formation, then they exchange their names and positions.
//!
//! The acceptor sends nothing before it has a valid proof.
//!
//! ```text
//! dialer                                  acceptor
//!   | opening: version, proof      ------->  |
//!   | Hello                        ------->  |
//!   | <-------  opening: version, proof      |
//!   | <-------  Hello, position              |
//!   | position                     ------->  |
//! ```
//!
//! With the first protocol, there are no positions, and the dialer sends its Hello last.

use std::error::Error;
use std::sync::Arc;

use iroh::endpoint::{
    ConnectingError, Connection, ConnectionError, RecvStream, SendStream, TransportErrorCode,
};
use peat_mesh_core::EndpointId;
use peat_mesh_core::membership::{
    EXPORTER_BYTES, EXPORTER_LABEL, OPENING_BYTES, ProofError, ProofInput, Role,
};
use peat_mesh_core::sync::io::DialError;
use peat_mesh_core::wire::{ALPN, Decoder, Frame, HEADER_BYTES, Hello, WireError};

use super::congestion::Shaper;
use super::distance::{POSITION_BYTES, Position, Terms};
use super::slots::Slot;
use super::{TransportState, liveness, n0_chain, peer};

/// The name of the protocol in which both ends agree on their distance.
pub(super) const ALPN_WITH_DISTANCE: &[u8] = b"cap/automerge/2";
/// The protocols that carry frames, the preferred one first.
pub(super) const ALPNS: [&[u8]; 2] = [ALPN_WITH_DISTANCE, ALPN];
/// The TLS alert `unknown_ca`, which an endpoint sends when the other side does not have the expected key.
const TLS_UNKNOWN_CA: u8 = 48;
/// Longest first frame of a peer, in bytes.
const HELLO_BYTES_MAX: usize = 512;

/// A peer that has proved its membership, and its stream.
#[derive(Debug)]
pub(super) struct Authenticated {
    pub(super) peer: EndpointId,
    pub(super) hello: Hello,
    pub(super) terms: Terms,
    pub(super) shaper: Arc<Shaper>,
    pub(super) send: SendStream,
    pub(super) recv: RecvStream,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error(transparent)]
    Proof(#[from] ProofError),
    #[error("invalid hello frame: {0}")]
    Hello(#[from] WireError),
    #[error("the key does not match the name {said}")]
    Name { said: String },
    #[error("no proof of membership in time")]
    TooSlow,
    #[error("no authenticated connection from this peer")]
    NotAdmitted,
    #[error("too many connections")]
    TooMany,
    #[error("newer connections took the slot of this handshake")]
    NoSlot,
    #[error(transparent)]
    Transport(DialError),
}

impl HandshakeError {
    pub(super) fn close_code(&self) -> u32 {
        match self {
            Self::Proof(ProofError::Version { .. }) => super::peer::OTHER_VERSION,
            Self::Proof(_) | Self::NotAdmitted => super::peer::NO_MEMBER,
            Self::TooMany | Self::NoSlot => super::peer::TOO_MANY,
            _ => super::peer::BROKEN_RULE,
        }
    }

    /// Returns whether the cause may be an attacker or a wrong secret, so the operator must see it. False for network errors
    /// and exceeded limits.
    pub(super) fn is_strange(&self) -> bool {
        !matches!(self, Self::Transport(_) | Self::TooMany | Self::NoSlot)
    }

    /// Returns the reason that is sent to the other side. It does not help an attacker.
    pub(super) fn close_reason(&self) -> &'static str {
        match self {
            Self::Proof(ProofError::Version { .. }) => "another protocol version",
            Self::Proof(_) | Self::NotAdmitted => "not a member",
            Self::TooMany | Self::NoSlot => "too many connections",
            _ => "broken handshake",
        }
    }
}

impl From<HandshakeError> for DialError {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Transport(error) => error,
            HandshakeError::Proof(ProofError::Version { .. }) => Self::Other(error.to_string()),
            HandshakeError::Proof(_) => Self::OtherFormation,
            _ => Self::Other(error.to_string()),
        }
    }
}

/// Returns the cause of a dial that failed after its first packet.
pub(super) fn connecting_error(error: &ConnectingError) -> DialError {
    match error {
        ConnectingError::ConnectionError { source, .. } => connection_error(source),
        _ => DialError::Other(n0_chain(error)),
    }
}

fn connection_error(error: &ConnectionError) -> DialError {
    let unknown_key = TransportErrorCode::crypto(TLS_UNKNOWN_CA);
    match error {
        ConnectionError::TimedOut => DialError::NoAnswer,
        ConnectionError::TransportError(error) if error.code == unknown_key => DialError::OtherFormation,
        ConnectionError::ConnectionClosed(close) if close.error_code == unknown_key => {
            DialError::OtherFormation
        }
        ConnectionError::ApplicationClosed(close) => match u32::try_from(close.error_code.into_inner()) {
            Ok(peer::NO_MEMBER) => DialError::OtherFormation,
            Ok(peer::DUPLICATE) => DialError::InUse,
            _ => DialError::Other(n0_chain(error)),
        },
        _ => DialError::Other(n0_chain(error)),
    }
}

/// Returns the cause of a read or write that failed during the handshake.
fn transport(error: impl Error + 'static) -> HandshakeError {
    let mut cause: Option<&(dyn Error + 'static)> = Some(&error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<ConnectionError>() {
            return HandshakeError::Transport(connection_error(error));
        }
        cause = error.source();
    }
    HandshakeError::Transport(DialError::Other(n0_chain(&error)))
}

pub(super) async fn dial(
    shared: &TransportState,
    connection: &Connection,
    shaper: Arc<Shaper>,
) -> Result<Authenticated, HandshakeError> {
    let session = session(shared, connection, Role::Dialer)?;
    let has_positions = connection.alpn() == ALPN_WITH_DISTANCE;
    let (mut send, mut recv) = connection.open_bi().await.map_err(transport)?;
    let mut first = session.opening(Role::Dialer).to_vec();
    if has_positions {
        first.extend(own_hello(shared));
    }
    send.write_all(&first).await.map_err(transport)?;
    session.verify(Role::Acceptor, &read::<OPENING_BYTES>(&mut recv).await?)?;
    let (peer, hello, mine) = read_hello(shared, connection, &mut recv).await?;
    let last = if has_positions { mine.encode() } else { own_hello(shared).to_vec() };
    send.write_all(&last).await.map_err(transport)?;
    let theirs = if has_positions { Some(read_position(&mut recv).await?) } else { None };
    Ok(Authenticated { peer, hello, terms: Terms { mine, theirs }, shaper, send, recv })
}

pub(super) async fn accept(
    shared: &TransportState,
    connection: &Connection,
    slot: &Slot,
    shaper: Arc<Shaper>,
) -> Result<Authenticated, HandshakeError> {
    let session = session(shared, connection, Role::Acceptor)?;
    let (mut send, mut recv) = connection.accept_bi().await.map_err(transport)?;
    session.verify(Role::Dialer, &read::<OPENING_BYTES>(&mut recv).await?)?;
    slot.has_proved();
    let both = [&session.opening(Role::Acceptor)[..], &own_hello(shared)].concat();
    send.write_all(&both).await.map_err(transport)?;
    let (peer, hello, mine) = read_hello(shared, connection, &mut recv).await?;
    let mut terms = Terms { mine, theirs: None };
    if connection.alpn() == ALPN_WITH_DISTANCE {
        send.write_all(&mine.encode()).await.map_err(transport)?;
        terms.theirs = Some(read_position(&mut recv).await?);
    }
    Ok(Authenticated { peer, hello, terms, shaper, send, recv })
}

fn session(shared: &TransportState, connection: &Connection, me: Role) -> Result<ProofInput, HandshakeError> {
    let mut exporter = [0; EXPORTER_BYTES];
    connection.export_keying_material(&mut exporter, EXPORTER_LABEL, b"").map_err(|_| {
        HandshakeError::Transport(DialError::Other("cannot export TLS keying material".to_owned()))
    })?;
    let own = shared.identity.endpoint_id();
    let other = EndpointId(*connection.remote_id().as_bytes());
    let (dialer, acceptor) = match me {
        Role::Dialer => (own, other),
        Role::Acceptor => (other, own),
    };
    Ok(ProofInput::new(shared.identity.secret().proof_key(), exporter, dialer, acceptor))
}

fn own_hello(shared: &TransportState) -> bytes::Bytes {
    let hello = Hello { name: shared.identity.name().clone(), incarnation: shared.incarnation };
    Frame::Hello(hello).encode()
}

async fn read<const BYTES: usize>(recv: &mut RecvStream) -> Result<[u8; BYTES], HandshakeError> {
    let mut bytes = [0; BYTES];
    recv.read_exact(&mut bytes).await.map_err(transport)?;
    Ok(bytes)
}

async fn read_position(recv: &mut RecvStream) -> Result<Position, HandshakeError> {
    read::<POSITION_BYTES>(recv).await.map(Position::decode)
}

/// Reads and checks the Hello of the peer. Also returns the position of this node towards that peer.
async fn read_hello(
    shared: &TransportState,
    connection: &Connection,
    recv: &mut RecvStream,
) -> Result<(EndpointId, Hello, Position), HandshakeError> {
    let header = read::<HEADER_BYTES>(recv).await?;
    let mut body = vec![0; Decoder::with_limit(HELLO_BYTES_MAX).body_bytes(&header)?];
    recv.read_exact(&mut body).await.map_err(transport)?;
    let Frame::Hello(hello) = Frame::decode(header[0], body.into())? else {
        return Err(WireError::UnknownKind { kind: header[0] }.into());
    };
    let peer = EndpointId(*connection.remote_id().as_bytes());
    if shared.identity.secret().endpoint_of(&hello.name) != peer {
        return Err(HandshakeError::Name { said: hello.name.to_string() });
    }
    let address = liveness::path(connection).address;
    let position = shared.locality.position(shared.identity.name(), (peer, &hello.name), address);
    Ok((peer, hello, position))
}
