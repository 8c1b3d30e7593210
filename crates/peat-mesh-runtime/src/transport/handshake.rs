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
//! With the first protocol, a proof of the secret replaces the greeting. There are no positions, and the dialer sends its Hello last.

use std::error::Error;
use std::sync::Arc;

use iroh::endpoint::{
    ConnectingError, Connection, ConnectionError, RecvStream, SendStream, TransportErrorCode,
};
use peat_mesh_core::membership::{
    Admission, Capabilities, EXPORTER_BYTES, EXPORTER_LABEL, GREETING_HEADER_BYTES, Greeting, MemberList,
    OPENING_BYTES, ProofError, ProofInput, Role,
};
use peat_mesh_core::sync::io::DialError;
use peat_mesh_core::wire::{ALPN, Decoder, Frame, HEADER_BYTES, Hello, WireError};
use peat_mesh_core::{EndpointId, NodeName};

use super::congestion::Shaper;
use super::distance::{POSITION_BYTES, Position, Terms};
use super::slots::Slot;
use super::{TransportState, liveness, n0_chain, peer};

/// The name of the protocol in which both ends show their records and agree on their distance.
pub(super) const ALPN_WITH_DISTANCE: &[u8] = b"cap/automerge/2";
/// The name of the same protocol with capabilities in the greetings. Later versions add capabilities instead of names.
pub(super) const ALPN_WITH_CAPABILITIES: &[u8] = b"cap/automerge/3";
/// The protocols that carry frames, the preferred one first.
pub(super) const ALPNS: [&[u8]; 3] = [ALPN_WITH_CAPABILITIES, ALPN_WITH_DISTANCE, ALPN];
/// The TLS alert `unknown_ca`, which an endpoint sends when the other side does not have the expected key.
const TLS_UNKNOWN_CA: u8 = 48;
/// Longest first frame of a peer, in bytes.
const HELLO_BYTES_MAX: usize = 512;

/// A peer that has proved its membership, and its stream.
#[derive(Debug)]
pub(super) struct Authenticated {
    pub(super) peer: EndpointId,
    pub(super) hello: Hello,
    /// `None` with the first protocol.
    pub(super) admission: Option<Box<Admission>>,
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
    #[error("{peer} has an older version without {lacks}; upgrade it")]
    Older { peer: String, lacks: &'static str },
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
            Self::Proof(ProofError::Version { .. }) | Self::Older { .. } => super::peer::OTHER_VERSION,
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
            Self::Older { .. } => "the peer has an invitation; upgrade this node",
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
            | HandshakeError::Older { .. }
            | HandshakeError::Hello(_)
            | HandshakeError::Name { .. } => Self::Unsuitable(error.to_string()),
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

/// How both ends of a connection prove their membership.
enum Evidence {
    /// With records, which this member list judges.
    Records(Arc<MemberList>, Capabilities),
    /// With the secret, in the first protocol.
    Secret(ProofInput),
}

impl Evidence {
    fn new(
        shared: &TransportState,
        connection: &Connection,
        me: Role,
        peer: Option<&NodeName>,
    ) -> Result<Self, HandshakeError> {
        let older = |lacks| HandshakeError::Older {
            peer: peer.map_or("the peer", NodeName::as_str).to_owned(),
            lacks,
        };
        let own =
            if connection.alpn() == ALPN_WITH_CAPABILITIES { Capabilities::ALL } else { Capabilities::NONE };
        if !own.has(shared.identity.keys.rights().needs()) {
            // The peer would take the record of this node for a forgery.
            Err(older("leaves and prefixes"))
        } else if connection.alpn() != ALPN {
            Ok(Self::Records(Arc::clone(&shared.members.borrow()), own))
        } else if shared.identity.secret().can_sign() {
            session(shared, connection, me).map(Self::Secret)
        } else {
            Err(older("invitations"))
        }
    }

    fn own(&self, shared: &TransportState, me: Role, is_to_leaf: bool) -> Vec<u8> {
        match self {
            Self::Records(list, own) if is_to_leaf => {
                shared.identity.keys.greeting_to_leaf(list, *own).encode()
            }
            Self::Records(list, own) => shared.identity.keys.greeting_with(list, *own).encode(),
            Self::Secret(session) => session.opening(me).to_vec(),
        }
    }

    /// Reads and checks the first message of the other end.
    async fn check(
        &self,
        connection: &Connection,
        other: Role,
        recv: &mut RecvStream,
    ) -> Result<Option<Box<Admission>>, HandshakeError> {
        match self {
            Self::Records(list, own) => {
                let mut body = vec![0; Greeting::body_bytes(&read::<GREETING_HEADER_BYTES>(recv).await?)?];
                recv.read_exact(&mut body).await.map_err(transport)?;
                let greeting = Greeting::decode(&body).ok_or(ProofError::NotPeat)?.within(*own);
                Ok(Some(Box::new(greeting.admit(EndpointId(*connection.remote_id().as_bytes()), list)?)))
            }
            Self::Secret(session) => {
                session.verify(other, &read::<OPENING_BYTES>(recv).await?)?;
                Ok(None)
            }
        }
    }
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
    let evidence = Evidence::new(shared, connection, Role::Dialer, name)?;
    let has_positions = connection.alpn() != ALPN;
    let (mut send, mut recv) = connection.open_bi().await.map_err(transport)?;
    let mut first = evidence.own(shared, Role::Dialer, false);
    if has_positions {
        first.extend(own_hello(shared));
    }
    send.write_all(&first).await.map_err(transport)?;
    let admission = evidence.check(connection, Role::Acceptor, &mut recv).await?;
    let (peer, hello, mine) = read_hello(shared, connection, admission.as_deref(), &mut recv).await?;
    if name.is_some_and(|name| *name != hello.name) {
        return Err(HandshakeError::Transport(DialError::OtherFormation));
    }
    let last = if has_positions { mine.encode() } else { own_hello(shared).to_vec() };
    send.write_all(&last).await.map_err(transport)?;
    let theirs = if has_positions { Some(read_position(&mut recv).await?) } else { None };
    Ok(Authenticated { peer, hello, admission, terms: Terms { mine, theirs }, shaper, send, recv })
}

pub(super) async fn accept(
    shared: &TransportState,
    connection: &Connection,
    slot: &Slot,
    shaper: Arc<Shaper>,
) -> Result<Authenticated, HandshakeError> {
    let evidence = Evidence::new(shared, connection, Role::Acceptor, None)?;
    let (mut send, mut recv) = connection.accept_bi().await.map_err(transport)?;
    // The end of the dropped stream could arrive before the close code, which has the cause.
    let refuse = |error: &HandshakeError| peer::close(connection, error.close_code(), error.close_reason());
    let admission = evidence.check(connection, Role::Dialer, &mut recv).await.inspect_err(refuse)?;
    slot.has_proved();
    let is_leaf = admission.as_ref().is_some_and(|admission| admission.record.rights().is_leaf());
    let both = [&evidence.own(shared, Role::Acceptor, is_leaf)[..], &own_hello(shared)].concat();
    send.write_all(&both).await.map_err(transport)?;
    let (peer, hello, mine) = read_hello(shared, connection, admission.as_deref(), &mut recv).await?;
    let mut terms = Terms { mine, theirs: None };
    if connection.alpn() != ALPN {
        send.write_all(&mine.encode()).await.map_err(transport)?;
        terms.theirs = Some(read_position(&mut recv).await?);
    }
    Ok(Authenticated { peer, hello, admission, terms, shaper, send, recv })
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
    admission: Option<&Admission>,
    recv: &mut RecvStream,
) -> Result<(EndpointId, Hello, Position), HandshakeError> {
    let header = read::<HEADER_BYTES>(recv).await?;
    let mut body = vec![0; Decoder::with_limit(HELLO_BYTES_MAX).body_bytes(&header)?];
    recv.read_exact(&mut body).await.map_err(transport)?;
    let Frame::Hello(hello) = Frame::decode(header[0], body.into())? else {
        return Err(WireError::UnknownKind { kind: header[0] }.into());
    };
    let peer = EndpointId(*connection.remote_id().as_bytes());
    let is_derived = || shared.identity.secret().keyring().secret_of(&hello.name, peer).is_some();
    if !admission.map_or_else(is_derived, |admission| *admission.record.name() == hello.name) {
        return Err(HandshakeError::Name { said: hello.name.to_string() });
    }
    let address = liveness::path(connection).address;
    let position = shared.locality.position(shared.identity.name(), (peer, &hello.name), address);
    Ok((peer, hello, position))
}
