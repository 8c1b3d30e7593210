//! Checks that the handshake accepts only peers that know the formation's secret.

use std::sync::Arc;

use bytes::BytesMut;
use peat_mesh_core::membership::{Greeting, Keyring, MemberList, NodeKeys};
use peat_mesh_core::wire::{Decoder, Frame};
use peat_mesh_core::{EndpointId, NodeName, limits};

use super::input::Input;

const SECRET: [u8; 32] = *b"the formation's secret, 32 bytes";
/// Maximum size of a hello frame without its header, in bytes: the name with its length, and the incarnation.
const HELLO_BYTES_MAX: usize = limits::NODE_NAME_BYTES_MAX + 16;

/// Checks a forged greeting: random bytes, a changed greeting, or the greeting of another node or another secret.
///
/// # Panics
/// Panics if a greeting is accepted without the record that the secret has signed for the peer's key, or if the next frame exceeds its
/// size limit.
pub fn handshake(data: &[u8]) {
    let mut input = Input::new(data);
    let ((own, list), (peer, peer_list)) = (member(SECRET, "alice"), member(SECRET, "bob"));
    let admit = |bytes: &[u8], key: EndpointId| {
        let (header, body) = bytes.split_first_chunk()?;
        Greeting::body_bytes(header).ok().filter(|bytes| *bytes == body.len())?;
        Some(Greeting::decode(body)?.admit(key, &list).ok()?.record)
    };
    let (valid, key) = (peer.greeting(&peer_list).encode(), peer.endpoint_id());
    let signed = admit(&valid, key).expect("a valid greeting is accepted");
    match input.byte() % 5 {
        0 => {
            let changed = turned(valid, &mut input);
            assert!(
                admit(&changed, key).is_none_or(|record| record == signed),
                "a changed record is refused"
            );
        }
        1 => {
            let kept_bytes = input.below(valid.len());
            let forged = Vec::from_iter(
                (0..valid.len()).map(|at| if at < kept_bytes { valid[at] } else { input.byte() }),
            );
            assert!(admit(&forged, key).is_none_or(|record| record == signed), "a forged record is refused");
        }
        2 => {
            let reflected = turned(own.greeting(&list).encode(), &mut input);
            assert_eq!(admit(&reflected, key), None, "the node's own greeting is refused");
        }
        3 => {
            let other = EndpointId(turned(key.0, &mut input));
            assert_eq!(admit(&valid, other).is_some(), other == key, "a copied greeting is refused");
        }
        _ => {
            let secret = turned(SECRET, &mut input);
            let (stranger, list) = member(secret, "bob");
            let record = admit(&stranger.greeting(&list).encode(), stranger.endpoint_id());
            assert_eq!(record.is_some(), secret == SECRET, "the greeting of another formation is refused");
        }
    }

    // The frame after the greeting has a size limit.
    let rest: Vec<u8> = std::iter::from_fn(|| (!input.is_empty()).then(|| input.byte())).collect();
    let mut stream = BytesMut::from(&rest[..]);
    if let Ok(Some(frame)) = Decoder::with_limit(HELLO_BYTES_MAX).take(&mut stream) {
        assert!(rest.len() - stream.len() <= HELLO_BYTES_MAX + 6, "the hello frame is within its limit");
        if let Frame::Hello(hello) = frame {
            assert!(hello.name.as_str().len() <= limits::NODE_NAME_BYTES_MAX);
        }
    }
}

fn member(secret: [u8; 32], name: &str) -> (NodeKeys, MemberList) {
    let keyring = Arc::new(Keyring::of_secret(&secret));
    (NodeKeys::new(&keyring, &NodeName::new(name).expect("a valid name")), MemberList::new(&keyring))
}

/// Changes at most one byte.
fn turned<T: AsMut<[u8]>>(mut bytes: T, input: &mut Input<'_>) -> T {
    let at = input.below(bytes.as_mut().len());
    bytes.as_mut()[at] ^= input.byte();
    bytes
}
