//! The handshake: both sides prove that they belong to the formation, then they exchange their names and positions.
//!
//! The acceptor sends nothing before it has a valid proof.
//!
//! ```text
//! dialer                                  acceptor
//!   | greeting                     ------->  |
//!   | Hello                        ------->  |
//!   | <-------  greeting                     |
//!   | <-------  Hello, position              |
//!   | position                     ------->  |
//! ```
//!
//! A node of version 0.6 or earlier is refused. Its greeting lacks some capabilities, or it only knows a [former ALPN](FORMER_ALPNS).

use std::error::Error;
use std::sync::Arc;

use iroh::endpoint::{
    ConnectingError, Connection, ConnectionError, RecvStream, SendStream, TransportErrorCode,
};
use peat_mesh_core::membership::{
    Admission, GREETING_HEADER_BYTES, Greeting, MemberList, ProofError, TOO_OLD_REASON,
};
use peat_mesh_core::sync::io::{DialError, Input};
use peat_mesh_core::wire::{ALPN, Decoder, Frame, HEADER_BYTES, Hello, WireError};
use peat_mesh_core::{EndpointId, NodeName};

use super::congestion::Shaper;
use super::distance::{POSITION_BYTES, Position, Terms};
use super::slots::Slot;
use super::{TransportState, liveness, n0_chain, peer};

/// The ALPNs of versions 0.2 and 0.1. We still accept and offer them, because a TLS alert could not say why such a node is refused.
/// Version 0.7 also needs the first one, because it only honors the hint for a far dialer beside it.
pub(super) const FORMER_ALPNS: [&[u8]; 2] = [b"cap/automerge/2", b"cap/automerge/1"];
/// The ALPNs that lead to this handshake, the preferred one first.
pub(super) const ALPNS: [&[u8]; 3] = [ALPN, FORMER_ALPNS[0], FORMER_ALPNS[1]];
/// The TLS alert `unknown_ca`, which an endpoint sends when the other side does not have the expected key.
const TLS_UNKNOWN_CA: u8 = 48;
/// Longest first frame of a peer, in bytes.
const HELLO_BYTES_MAX: usize = 512;

/// A peer that has proved its membership, and its stream.
#[derive(Debug)]
pub(super) struct Authenticated {
    pub(super) peer: EndpointId,
    pub(super) hello: Hello,
    pub(super) admission: Box<Admission>,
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
    #[error("{} runs version 0.6 or earlier; upgrade it through 0.7", name.as_ref().map_or("the peer", NodeName::as_str))]
    TooOld { name: Option<NodeName>, is_near: bool },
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
            Self::Proof(ProofError::Version { .. }) | Self::TooOld { .. } => super::peer::OTHER_VERSION,
            Self::Proof(ProofError::Revoked { .. }) => super::peer::REVOKED,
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
            Self::TooOld { .. } => TOO_OLD_REASON,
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
            HandshakeError::Proof(ProofError::Version { .. })
            | HandshakeError::Hello(_)
            | HandshakeError::Name { .. } => Self::Unsuitable(error.to_string()),
            HandshakeError::TooOld { is_near, .. } => Self::TooOld { is_near },
            HandshakeError::Proof(ProofError::Revoked { .. }) => Self::RevokedPeer,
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
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
        {
            DialError::Busy
        }
        // Another program that speaks QUIC has this address.
        ConnectionError::TransportError(refusal) if is_tls_alert(refusal.code) => {
            DialError::Unsuitable(n0_chain(error))
        }
        ConnectionError::ConnectionClosed(close) if is_tls_alert(close.error_code) => {
            DialError::Unsuitable(n0_chain(error))
        }
        ConnectionError::ApplicationClosed(close) => match u32::try_from(close.error_code.into_inner()) {
            Ok(peer::NO_MEMBER) => DialError::OtherFormation,
            Ok(peer::REVOKED) => DialError::Revoked,
            Ok(peer::OTHER_VERSION) => DialError::Unsuitable(n0_chain(error)),
            Ok(peer::DUPLICATE) => DialError::InUse,
            Ok(peer::TOO_MANY) => DialError::Busy,
            _ => DialError::Other(n0_chain(error)),
        },
        _ => DialError::Other(n0_chain(error)),
    }
}

fn is_tls_alert(code: TransportErrorCode) -> bool {
    (0..=u8::MAX).any(|alert| code == TransportErrorCode::crypto(alert))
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

/// Runs the handshake as the dialer. With `name`, refuses a member that has another one.
pub(super) async fn dial(
    shared: &TransportState,
    connection: &Connection,
    name: Option<&NodeName>,
    shaper: Arc<Shaper>,
) -> Result<Authenticated, HandshakeError> {
    if !shared.identity.keys.are_admitted(shared.identity.secret().keyring()) {
        // The hub would log a device that is still enrolling as a stranger. The refusal makes the device ask.
        return Err(HandshakeError::Transport(DialError::OtherFormation));
    }
    if connection.alpn() != ALPN {
        return Err(too_old(shared, connection, name.cloned()));
    }
    let list = Arc::clone(&shared.members.borrow());
    let (mut send, mut recv) = connection.open_bi().await.map_err(transport)?;
    let first = [&shared.identity.keys.greeting(&list).encode()[..], &own_hello(shared)].concat();
    send.write_all(&first).await.map_err(transport)?;
    let admission = match read_greeting(connection, &list, &mut recv).await {
        Err(HandshakeError::Proof(ProofError::TooOld(record))) => {
            // The old node only logs why a connection was closed if its side of the handshake was complete.
            let position = own_position(shared, connection, record.name()).encode();
            if send.write_all(&position).await.is_ok() && send.finish().is_ok() {
                let _ = send.stopped().await;
            }
            return Err(too_old(shared, connection, Some(record.name().clone())));
        }
        admission => admission?,
    };
    let hello = read_hello(&admission, &mut recv).await?;
    if name.is_some_and(|name| *name != hello.name) {
        return Err(HandshakeError::Transport(DialError::OtherFormation));
    }
    let terms =
        exchange_positions(own_position(shared, connection, &hello.name), &mut send, &mut recv).await?;
    Ok(Authenticated { peer: key_of(connection), hello, admission, terms, shaper, send, recv })
}

pub(super) async fn accept(
    shared: &TransportState,
    connection: &Connection,
    slot: &Slot,
    shaper: Arc<Shaper>,
) -> Result<Authenticated, HandshakeError> {
    let list = Arc::clone(&shared.members.borrow());
    // Waiting for the stream also lets the dialer finish its TLS handshake. Before that, QUIC would hide our reason from it.
    let (mut send, mut recv) = connection.accept_bi().await.map_err(transport)?;
    let admission = match connection.alpn() == ALPN {
        true => read_greeting(connection, &list, &mut recv).await,
        false => Err(too_old(shared, connection, None)),
    };
    let admission = match admission {
        Err(HandshakeError::Proof(ProofError::TooOld(record))) => {
            let name = record.name().clone();
            if record.rights().is_leaf() {
                // Fails only when the node is shutting down.
                let _ = shared.events.send(Input::LeafTooOld(record).into()).await;
            }
            Err(too_old(shared, connection, Some(name)))
        }
        other => other,
    };
    // The end of the dropped stream could arrive before the close code, which has the cause.
    let admission =
        admission.inspect_err(|error| peer::close(connection, error.close_code(), error.close_reason()))?;
    slot.has_proved();
    let greeting = match admission.record.rights().is_leaf() {
        true => shared.identity.keys.greeting_to_leaf(&list),
        false => shared.identity.keys.greeting(&list),
    };
    send.write_all(&[&greeting.encode()[..], &own_hello(shared)].concat()).await.map_err(transport)?;
    let hello = read_hello(&admission, &mut recv).await?;
    let terms =
        exchange_positions(own_position(shared, connection, &hello.name), &mut send, &mut recv).await?;
    Ok(Authenticated { peer: key_of(connection), hello, admission, terms, shaper, send, recv })
}

fn key_of(connection: &Connection) -> EndpointId {
    EndpointId(*connection.remote_id().as_bytes())
}

fn too_old(shared: &TransportState, connection: &Connection, name: Option<NodeName>) -> HandshakeError {
    let address = liveness::path(connection).address;
    let is_near = shared.locality.is_local(
        shared.identity.name(),
        key_of(connection),
        name.as_ref(),
        address.as_slice(),
    );
    HandshakeError::TooOld { name, is_near }
}

fn own_position(shared: &TransportState, connection: &Connection, peer: &NodeName) -> Position {
    shared.locality.position(
        shared.identity.name(),
        (key_of(connection), peer),
        liveness::path(connection).address,
    )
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

/// Reads and checks the greeting of the peer. `list` is the one from which this node's greeting is made.
async fn read_greeting(
    connection: &Connection,
    list: &MemberList,
    recv: &mut RecvStream,
) -> Result<Box<Admission>, HandshakeError> {
    let mut body = vec![0; Greeting::body_bytes(&read::<GREETING_HEADER_BYTES>(recv).await?)?];
    recv.read_exact(&mut body).await.map_err(transport)?;
    let greeting = Greeting::decode(&body).ok_or(ProofError::NotPeat)?;
    Ok(Box::new(greeting.admit(key_of(connection), list)?))
}

/// Reads the Hello of the peer, which must have the name in its record.
async fn read_hello(admission: &Admission, recv: &mut RecvStream) -> Result<Hello, HandshakeError> {
    let header = read::<HEADER_BYTES>(recv).await?;
    let mut body = vec![0; Decoder::with_limit(HELLO_BYTES_MAX).body_bytes(&header)?];
    recv.read_exact(&mut body).await.map_err(transport)?;
    let Frame::Hello(hello) = Frame::decode(header[0], body.into())? else {
        return Err(WireError::UnknownKind { kind: header[0] }.into());
    };
    if *admission.record.name() != hello.name {
        return Err(HandshakeError::Name { said: hello.name.to_string() });
    }
    Ok(hello)
}

async fn exchange_positions(
    mine: Position,
    send: &mut SendStream,
    recv: &mut RecvStream,
) -> Result<Terms, HandshakeError> {
    send.write_all(&mine.encode()).await.map_err(transport)?;
    Ok(Terms { mine, theirs: Position::decode(read::<POSITION_BYTES>(recv).await?) })
}
