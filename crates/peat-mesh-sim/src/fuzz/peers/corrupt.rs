//! Makes corrupt and forged frames from the input.

use bytes::Bytes;
use peat_mesh_core::heads::{ChangeHash, Heads};
use peat_mesh_core::index::fingerprints::Summary;
use peat_mesh_core::wire::{Frame, HEADER_BYTES, HubFrame, ShareState};

use crate::fuzz::input::Input;

/// The kinds of all frames are below this number.
pub(super) const KINDS_COUNT: u8 = 76;
/// The largest number, in LEB128.
const LARGEST_NUMBER: [u8; 10] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];

/// Returns valid frames of kinds that the nodes of a short run rarely send, as the starting points for [`rewrite`].
pub(super) fn rare_frames() -> [Bytes; 6] {
    let lineages = || [("downs~".to_owned(), [(1, 1)].into())].into();
    let (doc, heads) = ("rs~/0".parse().expect("a valid address"), Heads::new(vec![ChangeHash([1; 32])]));
    let all = [
        Frame::Hubs(HubFrame::Anchors(lineages())),
        Frame::Hubs(HubFrame::Reached(lineages())),
        Frame::Hubs(HubFrame::Ahead(Summary::EMPTY)),
        Frame::Hubs(HubFrame::DropAhead(Summary::EMPTY)),
        Frame::Share(ShareState::Full),
        Frame::Confirm { id: 1, doc, heads },
    ];
    all.map(|frame| frame.encode())
}

/// Changes, removes, duplicates or inserts some bytes of a frame. Returns `None` if the frame is lost.
pub(super) fn mangle(frame: &[u8], input: &mut Input<'_>) -> Option<Vec<u8>> {
    let mut bytes = frame.to_vec();
    for _ in 0..=input.byte() % 4 {
        let kind = input.byte();
        // Half of the changes are in the first 32 bytes, which have the lengths and counts.
        let end = if kind & 8 == 0 { bytes.len().max(1) } else { bytes.len().clamp(1, 32) };
        let at = input.below(end);
        match kind % 8 {
            0 => bytes.truncate(at),
            1 => bytes.insert(at.min(bytes.len()), input.byte()),
            2 if at < bytes.len() => _ = bytes.remove(at),
            3 => bytes.extend_from_within(at.min(bytes.len())..),
            4 => return None,
            // Corrects the length in the header, so that the decoder reads the body.
            5 if bytes.len() > 6 => {
                let body = (bytes.len() - 6) as u32;
                bytes[2..6].copy_from_slice(&body.to_be_bytes());
            }
            6 if at < bytes.len() => bytes[at] = input.byte(),
            _ if at < bytes.len() => bytes[at] ^= 1 << (input.byte() % 8),
            _ => {}
        }
    }
    Some(bytes)
}

/// Changes up to three fields of a frame. The header stays valid, so that most of these frames reach their handlers.
pub(super) fn rewrite(frame: &[u8], input: &mut Input<'_>) -> Vec<u8> {
    let mut body = frame[HEADER_BYTES..].to_vec();
    for _ in 0..input.byte() % 4 {
        let (kind, at) = (input.byte(), input.below(body.len() + 1));
        let count = usize::from(kind >> 4);
        let number_bytes = 1 + body[at..].iter().take_while(|byte| **byte >= 0x80).count();
        let (removed, inserted) = match kind % 4 {
            0 => (number_bytes, LARGEST_NUMBER.to_vec()),
            1 => (number_bytes, bytes(count, input)),
            2 => (count, Vec::new()),
            _ => (count, bytes(count, input)),
        };
        body.splice(at..body.len().min(at + removed), inserted);
    }
    with_header(frame[0], &body)
}

/// Returns a frame of any kind with any body.
pub(super) fn forge(input: &mut Input<'_>) -> Vec<u8> {
    let (kind, count) = (input.byte() % KINDS_COUNT, input.byte());
    with_header(kind, &bytes(count.into(), input))
}

fn bytes(count: usize, input: &mut Input<'_>) -> Vec<u8> {
    (0..count).map(|_| input.byte()).collect()
}

fn with_header(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind, 0], &(body.len() as u32).to_be_bytes()[..], body].concat()
}
