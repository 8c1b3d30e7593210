//! Checks that the handshake accepts only peers that know the formation's secret.

use bytes::BytesMut;
use peat_mesh_core::membership::{OPENING_BYTES, ProofInput, Role};
use peat_mesh_core::wire::{Decoder, Frame};
use peat_mesh_core::{EndpointId, limits};
use zeroize::Zeroizing;

use super::input::Input;

const SECRET: [u8; 32] = *b"the formation's secret, 32 bytes";
/// Maximum size of a hello frame without its header, in bytes: the name with its length, and the incarnation.
const HELLO_BYTES_MAX: usize = limits::NODE_NAME_BYTES_MAX + 16;

/// Verifies a forged proof: random bytes, a changed proof, or a proof of another connection, role, secret or peer.
///
/// # Panics
/// Panics if any proof except that of this session is accepted, or if the next frame exceeds its size limit.
pub fn handshake(data: &[u8]) {
    let mut input = Input::new(data);
    let session = session(SECRET, [1; 32], [2; 32], [3; 32]);
    let (role, other) = match input.byte() % 2 {
        0 => (Role::Dialer, Role::Acceptor),
        _ => (Role::Acceptor, Role::Dialer),
    };
    let valid = session.opening(role);
    assert_eq!(session.verify(role, &valid), Ok(()), "a valid proof is accepted");
    let proof: [u8; OPENING_BYTES] = match input.byte() % 8 {
        // Random bytes.
        0 => input.array(),
        // The valid proof with one byte changed.
        1 => turned(valid, &mut input),
        // The verifier's own proof, sent back.
        2 => turned(session.opening(other), &mut input),
        // A valid proof of another connection, dialer, acceptor or formation.
        3 => self::session(SECRET, near([1; 32], &mut input), [2; 32], [3; 32]).opening(role),
        4 => self::session(SECRET, [1; 32], near([2; 32], &mut input), [3; 32]).opening(role),
        5 => self::session(SECRET, [1; 32], [2; 32], near([3; 32], &mut input)).opening(role),
        6 => self::session(near(SECRET, &mut input), [1; 32], [2; 32], [3; 32]).opening(role),
        // The valid header, followed by random bytes.
        _ => std::array::from_fn(|at| if at < 6 { valid[at] } else { input.byte() }),
    };
    let verdict = session.verify(role, &proof);
    assert_eq!(verdict.is_ok(), proof == valid, "only the proof of this session is accepted");

    // The frame after the proof has a size limit.
    let rest: Vec<u8> = std::iter::from_fn(|| (!input.is_empty()).then(|| input.byte())).collect();
    let mut stream = BytesMut::from(&rest[..]);
    if let Ok(Some(frame)) = Decoder::with_limit(HELLO_BYTES_MAX).take(&mut stream) {
        assert!(rest.len() - stream.len() <= HELLO_BYTES_MAX + 6, "the hello frame is within its limit");
        if let Frame::Hello(hello) = frame {
            assert!(hello.name.as_str().len() <= limits::NODE_NAME_BYTES_MAX);
        }
    }
}

fn session(secret: [u8; 32], exporter: [u8; 32], dialer: [u8; 32], acceptor: [u8; 32]) -> ProofInput {
    ProofInput::new(Zeroizing::new(secret), exporter, EndpointId(dialer), EndpointId(acceptor))
}

/// Changes at most one byte.
fn turned<const N: usize>(mut bytes: [u8; N], input: &mut Input<'_>) -> [u8; N] {
    let at = input.below(N);
    bytes[at] ^= input.byte();
    bytes
}

fn near(bytes: [u8; 32], input: &mut Input<'_>) -> [u8; 32] {
    turned(bytes, input)
}
