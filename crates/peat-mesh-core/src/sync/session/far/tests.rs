use proptest::prelude::*;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::wire::{ChangesFrame, PartHash};

/// Returns a frame that cannot be compressed.
fn noise(seed: u64, bytes: usize) -> Frame {
    let mut chunks = vec![0; bytes];
    StdRng::seed_from_u64(seed).fill(&mut chunks[..]);
    let documents = vec![("c/x".parse().unwrap(), chunks.into())];
    Frame::Changes(ChangesFrame { repair: false, audience: Vec::new(), documents })
}

/// Returns the next piece, which the peer confirms at once.
fn next(link: &mut FarLink) -> Option<LanePiece> {
    link.receipt(0, 0);
    link.next(0).map(|frame| if let FarFrame::Piece(piece) = frame { piece } else { panic!("{frame:?}") })
}

fn block(bytes: impl Into<Bytes>, is_deflated: bool) -> LanePiece {
    LanePiece { lane: Lane::Large, ends_block: true, is_deflated, wants_receipt: true, bytes: bytes.into() }
}

#[test]
fn standby_drops_the_documents_of_the_backlog_but_not_the_reports() {
    let (mut link, report) = (FarLink::new(0), Frame::FleetWant.encode());
    link.push(LanePlace::of(Lane::Backlog, &report), report);
    let report_bytes = link.bulk_bytes();
    link.push(LanePlace(Lane::Backlog, Flow::Repairs), noise(1, 1_000).encode());
    link.stand_by();
    assert_eq!(link.bulk_bytes(), report_bytes);
    assert_eq!(next(&mut link).map(|piece| piece.lane), Some(Lane::Backlog));
}

#[test]
fn settings_come_first_history_last_and_others_share() {
    let mut link = FarLink::new(0);
    for lane in Lane::ALL {
        link.push(LanePlace(lane, Flow::Repairs), noise(1, 2_000_000).encode());
    }
    let pieces: Vec<_> =
        std::iter::from_fn(|| next(&mut link)).map(|piece| (piece.lane, piece.bytes.len())).collect();
    let first = |lane| pieces.iter().position(|piece| piece.0 == lane).unwrap();
    let last = |lane| pieces.iter().rposition(|piece| piece.0 == lane).unwrap();
    assert!(pieces[..last(Lane::Settings)].iter().all(|piece| piece.0 == Lane::Settings));
    assert!(pieces[first(Lane::History)..].iter().all(|piece| piece.0 == Lane::History));
    let shared = &pieces[first(Lane::Fresh)..last(Lane::Fresh)];
    let bytes = Lane::ALL
        .map(|lane| shared.iter().filter(|piece| piece.0 == lane).map(|piece| piece.1).sum::<usize>());
    assert!(bytes[1..5].iter().all(|of_lane| 10 * of_lane > bytes.iter().sum()), "{bytes:?}");
}

#[test]
fn peer_without_receipts_gets_one_window() {
    let mut link = FarLink::new(0);
    link.push(LanePlace(Lane::Backlog, Flow::Repairs), noise(1, 100_000).encode());
    assert_eq!(std::iter::from_fn(|| link.next(7)).count(), 6);
    assert_eq!(link.not_reading_at_ms(), Some(7 + limits::NOT_READING_MS_MAX));
}

#[test]
fn receipts_wait_for_a_slow_writer() {
    let (mut link, piece) = (FarLink::new(0), block(noise(1, 60_000).encode(), false));
    for count in 1..=100 {
        let crossed = link.piece(0, &piece).unwrap().remove(0);
        link.inbound.passed(count, crossed.uncommitted.unwrap());
    }
    assert_eq!(link.next(0), None);
    link.inbound.committed(100, false);
    assert_eq!(std::iter::from_fn(|| link.next(0)).count(), 100);
}

#[test]
fn invalid_pieces_are_refused_with_the_cause() {
    let frames = |frames: &[FarFrame]| {
        block(frames.iter().flat_map(|frame| Frame::Far(frame.clone()).encode()).collect::<Vec<u8>>(), false)
    };
    let mut bomb = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut bomb, &vec![0; 1_000_000]).unwrap();
    let offer = FarFrame::Offer { id: 1, parts: vec![PartHash::of(b"abc")] };
    for (piece, cause) in [
        (block(bomb.finish().unwrap(), true), "larger than"),
        (block(vec![0; limits::BLOCK_BYTES_MAX + 1], false), "larger than"),
        (block("garbage", false), "unknown frame kind"),
        (frames(&[FarFrame::Piece(block("", false))]), "inside a piece"),
        (frames(&[offer.clone(), FarFrame::Part { index: 0, bytes: "abd".into() }]), "does not match"),
        (frames(&[offer, FarFrame::Part { index: 0, bytes: "abc".into() }]), "not a changes frame"),
    ] {
        let reason = FarLink::new(0).piece(0, &piece).unwrap_err();
        assert!(reason.contains(cause), "{reason}");
    }
}

#[test]
fn dictionary_makes_a_repeated_frame_small() {
    let mut link = FarLink::new(0);
    let [first, second] = [(); 2].map(|()| {
        link.push(LanePlace(Lane::Fresh, Flow::Repairs), noise(1, 300).encode());
        next(&mut link).unwrap().bytes.len()
    });
    assert!(first > 300 && second < 16, "{first} {second}");
}

proptest! {
    #[test]
    fn frames_of_a_flow_arrive_in_order(
        sizes in prop::collection::vec((0..6usize, prop_oneof![0..300usize, 0..20_000usize]), 0..12),
    ) {
        let (mut sender, mut receiver) = (FarLink::new(0), FarLink::new(0));
        let [mut sent, mut received]: [[Vec<Frame>; 6]; 2] = Default::default();
        for (lane, bytes) in sizes {
            // Frames with one seed begin alike, so some blocks are compressed.
            let frame = noise(1, bytes);
            sender.push(LanePlace(Lane::ALL[lane], Flow::Repairs), frame.encode());
            sent[lane].push(frame);
        }
        while let Some(piece) = next(&mut sender) {
            let crossed = receiver.piece(0, &piece).unwrap();
            received[piece.lane as usize].extend(crossed.into_iter().map(|crossed| crossed.frame));
        }
        prop_assert_eq!(sent, received);
    }
}
