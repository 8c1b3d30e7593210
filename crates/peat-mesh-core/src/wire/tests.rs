use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::document::HistorySummary;
use crate::document::{MarkerId, MarkerKind};
use crate::id::EndpointId;
use crate::limits;
use crate::presence::{Label, LinkKind, LinkPurpose, LinkReport, PathKind, PathStats, RecordVersion};
use crate::scope::Collections;
use crate::withdrawn::{CopyQuestion, CopyWrites, RowSummary, WithdrawnCopy};

fn doc(text: &str) -> DocId {
    text.parse().unwrap()
}

fn summary(count: u64) -> Summary {
    if count == 0 { Summary::EMPTY } else { Summary { count, fingerprint: Fingerprint([7; 12]) } }
}

fn copy_question() -> CopyQuestion {
    let history = HistorySummary { last: vec![([7; 8], 3)], ..HistorySummary::default() };
    let copies = [("c/x", CopyWrites::History(history)), ("c~/x", CopyWrites::Row(RowSummary::default()))];
    let copy = |(id, writes)| WithdrawnCopy { doc: doc(id), heads: Heads::none(), writes, files: Vec::new() };
    CopyQuestion { number: 5, points: vec![(1, 2)], copies: copies.map(copy).into() }
}

fn examples() -> Vec<(Frame, &'static str)> {
    let range = Prefix::of(IdHash(0xabc << 116), 3);
    let hello = Hello { name: NodeName::new("alpha/n0").unwrap(), incarnation: 0x0102 };
    let mut parts = [None; 16];
    parts[1] = summary(300).through(2);
    let position = IdHash((0xabc << 116) | 5);
    let want = Want {
        doc: doc("c/x"),
        stage: WantStage::Have,
        heads: Heads::new(vec![ChangeHash([1; 32])]),
        have: vec![],
    };
    let changes = ChangesFrame {
        repair: true,
        audience: vec![NodeTag([9; 8])],
        documents: vec![(doc("c/x"), Bytes::from_static(b"abc"))],
    };
    vec![
        (Frame::Hello(hello), "0100000000110 8616c7068612f6e300000000000000102"),
        (Frame::Probe { round: 7, all: summary(300) }, "02000000001200000007ac02070707070707070707070707"),
        (Frame::InStep { round: 7 }, "03000000000400000007"),
        (
            Frame::Ranges(vec![RangeGroup { prefix: range, window: 2, parts }]),
            "04000000000a01 83abc0 0002 07070707",
        ),
        (
            Frame::Items(vec![RangeItems { prefix: range, items: vec![(position, Digest([2; 8]))] }]),
            "05000000001d0103abc001abc000000000000000000000000000050202020202020202",
        ),
        (Frame::Fetch(vec![position]), "06000000001101abc00000000000000000000000000005"),
        (
            Frame::Want(vec![want]),
            "070000000028 0103632f7801 01 0101010101010101010101010101010101010101010101010101010101010101 00",
        ),
        (Frame::Changes(changes), "080000000013 01 01 0909090909090909 01 03632f78 03 616263"),
        (Frame::Withdrawal(WithdrawalFrame::Withdrawn(Collections::All)), "3c0000000003 01 012a"),
        (
            Frame::Withdrawal(WithdrawalFrame::Order(Collections::Only(["c/x".to_owned()].into()))),
            "3d0000000005 01 03632f78",
        ),
        (
            Frame::Withdrawal(WithdrawalFrame::Question(copy_question())),
            "3e000000003b 05 01 000000000000000102 02 03632f78 00 01 070707070707070703 00 00 \
             04637e2f78 00 000000000000000000 000000000000000000 00000000 00 00",
        ),
        (
            Frame::Withdrawal(WithdrawalFrame::Proof { number: 5, proved: vec![true, false] }),
            "3f0000000004 05 02 0100",
        ),
        (Frame::Bridge, "140000000000"),
        (Frame::MemberHashes(vec![(3, [7; 16])]), "170000000012 01 03 07070707070707070707070707070707"),
        (Frame::MembersEnd, "180000000001 00"),
        (Frame::Mirror, "190000000000"),
        (Frame::Later { wants_newest: true }, "48000000000101"),
        (Frame::Fetching(NodeTag([7; 8])), "4b00000000080707070707070707"),
        (Frame::Enough, "490000000000"),
        (Frame::Full(true), "4a000000000101"),
        (Frame::Standing([7; 16]), "38000000001007070707070707070707070707070707"),
        (Frame::Renew { within_ms: 258 }, "39000000000400000102"),
        (Frame::TryHubs(Bytes::from_static(&[7])), "3a00000000020107"),
        (Frame::HubsTried(Bytes::from_static(&[7])), "3b00000000020107"),
        (Frame::Share(ShareState::Full), "30000000000102"),
        (
            Frame::Unverified {
                doc: "c/x".parse().unwrap(),
                markers: Arc::new(UnverifiedMarkers {
                    ids: vec![MarkerId { kind: MarkerKind::Cut, digest: [7; 16] }],
                    has_named: true,
                    named: Bytes::from_static(b"abc"),
                }),
            },
            "34000000001d 03632f78 01 706d2163 07070707070707070707070707070707 01 616263",
        ),
        (
            Frame::Fleet(vec![report()]),
            "1a0000000031 01 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa \
             027437 026830 0133 05 ac02 01 02 03 04 09",
        ),
        (
            Frame::Hubs(HubFrame::Lineage {
                keyspace: "p~".to_owned(),
                fingerprint: Fingerprint([7; 12]),
                runs: [(1, 300)].into(),
                ranges: Vec::new(),
            }),
            "24000000001b 02707e 070707070707070707070707 01 0000000000000001 ac02 00",
        ),
        (
            Frame::Hubs(HubFrame::Anchors([("p~".to_owned(), [(1, 2)].into())].into())),
            "25000000000e 01 02707e 01 0000000000000001 02",
        ),
        (
            Frame::Hubs(HubFrame::Receipt { is_update: true, receipt: receipt() }),
            "2a000000001f 01 00 01 036f2f74 cccccccccccccccccccccccc 02 00 00 01dddddddddddddddd",
        ),
        (
            Frame::Fleet(vec![LeafReport {
                warnings: LeafWarnings(1),
                run: Some(LeafRun { id: 6, previous: 7, heard_ms: 8 }),
                receipt: Some(DeliveryReceipt::default()),
                ..report()
            }]),
            "1a0000000045 01 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa \
             027437 026830 0133 e5 ac02 01 02 03 04 09 01 0000000000000006 0000000000000007 08 0000",
        ),
        (
            Frame::Hubs(HubFrame::Health(health())),
            "2b000000001a 0102 0300 0405 01 01 0173 0178 01 0163 06 01 06 2a3d6c617a79 00 00",
        ),
        (
            Frame::Fleet(vec![LeafReport { details: Some(details()), ..report() }]),
            "1b0000000060 01 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa \
             027437 026830 0133 05 ac02 01 02 03 04 09 01 07 02 026830 01 02 00 00 00 026830 01 02 03 07 0178 \
             01 0102 0300 0405 01 01 0173 0178 01 0163 06 01 06 2a3d6c617a79 00 00",
        ),
        (
            Frame::Fleet(vec![LeafReport { details: Some(details_with_host()), ..report() }]),
            "1b0000000048 01 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa \
             027437 026830 0133 05 ac02 01 02 03 04 09 01 00 00 03 0000 0000 0000 02 00 00 0000 0000 0176 033a3a31",
        ),
        (Frame::Hubs(HubFrame::LeftOut(["p~".to_owned()].into())), "2c0000000004 01 02707e"),
        (Frame::Hubs(HubFrame::Sleep(900)), "2d0000000002 8407"),
        (Frame::Hubs(HubFrame::LostFiles(vec![[7; 8]])), "420000000009 01 0707070707070707"),
        (Frame::Hubs(HubFrame::Interval(vec![14].into())), "2e0000000002 010e"),
        (Frame::Hubs(HubFrame::Reached([].into())), "260000000001 00"),
        (Frame::Hubs(HubFrame::Ahead(Summary::EMPTY)), "27000000000d 00 000000000000000000000000"),
        (Frame::Hubs(HubFrame::DropAhead(Summary::EMPTY)), "28000000000d 00 000000000000000000000000"),
        (
            Frame::Hubs(HubFrame::Settings([crate::required::RequiredSetting::Rule("p".to_owned())].into())),
            "29000000000a 01 08 5f72756c65732f70",
        ),
        (Frame::Rows(RowFrame::Clock(300)), "200000000002ac02"),
        (
            Frame::Rows(RowFrame::Meet(vec![("p~".to_owned(), Fingerprint([7; 12]))])),
            "2100000000100102707e070707070707070707070707",
        ),
        (Frame::Rows(RowFrame::Met(Vec::new())), "22000000000100"),
        (Frame::Rows(RowFrame::Recall(Vec::new())), "23000000000e 01 00 000000000000000000000000"),
        (Frame::Declined, "040000000001 00"),
        (Frame::FleetWant, "1a0000000001 00"),
        (
            Frame::PresenceOffer(vec![(NodeTag([1; 8]), record().stamp)]),
            "150000000018 01 0101010101010101 80d095ffbc31 0000000000000102 07",
        ),
        (Frame::PresenceWant(vec![NodeTag([1; 8])]), "160000000009 01 0101010101010101"),
        (
            Frame::Presence(vec![record()]),
            "090000000066 01 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa \
             03612f30 046e6f6465 05302e312e30 80d095ffbc31 0000000000000102 07 01 05 e807 02 02 \
             0101010101010101 00 01 04 0a0000022bc4 a902 0a \
             0202020202020202 01 02 00 00 00",
        ),
        (
            Frame::Scope(Scope {
                send: Collections::All,
                receive: Collections::Only(["c".to_owned()].into()),
            }),
            "0b0000000006 01 00 00 01 0163",
        ),
        (
            Frame::Confirm { id: 5, doc: doc("c/x"), heads: Heads::new(vec![ChangeHash([1; 32])]) },
            "0c000000002d 0000000000000005 03632f78 01 \
             0101010101010101010101010101010101010101010101010101010101010101",
        ),
        (Frame::Confirmed { id: 5 }, "0d0000000008 0000000000000005"),
        (
            Frame::Far(FarFrame::Piece(LanePiece {
                lane: Lane::Backlog,
                ends_block: true,
                is_deflated: false,
                wants_receipt: true,
                bytes: "abc".into(),
            })),
            "0e0000000004 53 616263",
        ),
        (Frame::Far(FarFrame::Receipt { at_ms: 300 }), "0f0000000002 ac02"),
        (
            Frame::Far(FarFrame::Site(SiteReport {
                is_stalled: false,
                is_standby: true,
                peers: vec![(NodeTag([9; 8]), 5)],
            })),
            "10000000000c 00 01 01 0909090909090909 05",
        ),
        (
            Frame::Far(FarFrame::Offer { id: 5, parts: vec![PartHash([3; 16])] }),
            "110000000012 05 01 03030303030303030303030303030303",
        ),
        (Frame::Far(FarFrame::Part { index: 2, bytes: "abc".into() }), "120000000004 02 616263"),
        (Frame::Far(FarFrame::Have { id: 5, is_done: false, indexes: vec![2] }), "130000000004 05 00 01 02"),
    ]
}

fn receipt() -> DeliveryReceipt {
    let mut section = SectionReceipt::new(crate::index::fingerprints::Section("o/t".into()), [0xcc; 12]);
    section.files =
        ConfirmedFiles { present: [].into(), missing: [[0xdd; 8]].into(), has_others: Some(true) };
    DeliveryReceipt::new([section].into_iter())
}

fn health() -> Arc<LeafHealth> {
    Arc::new(LeafHealth {
        store: SpaceUse::new(1, Some(2)),
        files: SpaceUse::new(3, None),
        disk: SpaceUse::new(4, Some(5)),
        refuses_writes: true,
        problems: vec![DeviceProblem::new("s", "x")],
        stranded: vec![StrandedWrites { collection: "c".to_owned(), documents: 6 }],
        policies: crate::index::blob_refs::Policies::parse("*=lazy").ok(),
        take: None,
        ..LeafHealth::default()
    })
}

fn details() -> Arc<LeafDetails> {
    let session = |end| LeafSession { hub: NodeName::new("h0").unwrap(), id: 1, began_ms: 2, end };
    let sessions = vec![session(None), session(Some((3, SessionEnd::other("x"))))];
    Arc::new(LeafDetails { uptime_ms: Some(7), sessions, health: Some(health()), ..LeafDetails::default() })
}

fn details_with_host() -> Arc<LeafDetails> {
    let health = LeafHealth { host: HostName::new("v\n"), ..LeafHealth::default() };
    Arc::new(LeafDetails {
        health: Some(health.into()),
        address: "::1".parse().ok(),
        ..LeafDetails::default()
    })
}

fn report() -> LeafReport {
    LeafReport {
        ahead: None,
        lost_settings: Vec::new(),
        key: EndpointId([0xaa; 32]),
        name: NodeName::new("t7").unwrap(),
        hub: NodeName::new("h0").unwrap(),
        version: Label::new("3").unwrap(),
        is_connected: true,
        is_in_sync: false,
        contact_ms: 300,
        in_sync_ms: 1,
        waiting_count: 2,
        sent_bytes: 3,
        received_bytes: 4,
        clock_ahead_secs: Some(-5),
        warnings: Default::default(),
        run: None,
        receipt: None,
        details: None,
    }
}

#[test]
fn usage_adds_few_bytes_to_the_health_of_a_leaf() {
    let count = |bytes| crate::usage::ByteCount { sent: bytes, received: bytes + 1 };
    let (today, month) = (count(3_000_000), count(90_000_000));
    let usage = Some(crate::usage::UsageReport { day: 20_819, today, month, daily_bytes: Some(0) });
    let new = LeafHealth { usage, own_interval_ms: Some(900_000), ..LeafHealth::default() };
    let [old, new] = [LeafHealth::default(), new].map(|it| Frame::Hubs(HubFrame::Health(it.into())));
    assert!(new.encode().len() <= old.encode().len() + 24);
    assert_eq!(decode(&new.encode()), Ok(Some(new)));
}

#[test]
fn forecast_and_durations_survive_the_encoding() {
    for full_in in [None, Some(std::time::Duration::ZERO)] {
        let forecast = Some(SpaceForecast::new("inodes", full_in, true));
        let health = LeafHealth { forecast, are_expired_writes_replaced: true, ..(*health()).clone() };
        let details = LeafDetails {
            health: Some(health.into()),
            wrong_clock_ms: Some(0),
            missing_files_ms: Some(9),
            ..(*details()).clone()
        };
        let new = LeafReport { details: Some(details.into()), ..report() };
        let frame = Frame::Fleet(vec![new]);
        assert_eq!(decode(&frame.encode()), Ok(Some(frame)));
    }
}

#[test]
fn scope_names_a_prefix_as_its_collection() {
    let scope = |text| {
        let send = Collections::parse_with_partitions(text).unwrap();
        Frame::Scope(Scope { send, receive: Collections::none() })
    };
    assert_eq!(decode(&scope("a/x,a/y,b").encode()), Ok(Some(scope("a,b"))));
}

fn record() -> NodeRecord {
    let near = PathStats {
        path: PathKind::Direct,
        address: Some("10.0.0.2:11204".parse().unwrap()),
        rtt_us: 288,
        loss_per_mille: 10,
    };
    let far = PathStats { path: PathKind::Relay, ..PathStats::default() };
    let kind = LinkKind { distance: crate::id::Distance::Near, purpose: LinkPurpose::Gateway };
    NodeRecord {
        origin: EndpointId([0xaa; 32]),
        name: NodeName::new("a/0").unwrap(),
        role: Label::new("node").unwrap(),
        version: Label::new("0.1.0").unwrap(),
        stamp: RecordVersion { epoch: 1_700_000_000_000, incarnation: 0x0102, sequence: 7 },
        is_here: true,
        age_ms: 5,
        uptime_ms: 1_000,
        links_total: 2,
        links: vec![
            LinkReport { peer: NodeTag([1; 8]), is_silent: false, measure: near, kind },
            LinkReport { peer: NodeTag([2; 8]), is_silent: true, measure: far, kind: Default::default() },
        ],
    }
}

#[test]
fn invalid_presence_records_are_refused_with_the_field_name() {
    let broken = |change: &dyn Fn(&mut NodeRecord)| {
        let mut record = record();
        change(&mut record);
        match decode(&Frame::Presence(vec![record]).encode()) {
            Err(WireError::Field { frame: "presence", field, .. }) => field,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(broken(&|record| record.links.reverse()), "link");
    assert_eq!(broken(&|record| record.links[1].peer = NodeTag([1; 8])), "link");
    assert_eq!(broken(&|record| record.links_total = 1), "number of links");
    assert_eq!(broken(&|record| record.links[0].measure.loss_per_mille = 1_001), "loss");
    assert_eq!(broken(&|record| record.links[0].measure.rtt_us = 1 << 32), "round-trip time");
    assert_eq!(broken(&|record| record.age_ms = limits::PRESENCE_MS_MAX + 1), "age");
    assert_eq!(broken(&|record| record.stamp.epoch = u64::MAX >> 1), "epoch");
    let link = |n: u8| LinkReport {
        peer: NodeTag([n; 8]),
        is_silent: false,
        measure: PathStats::default(),
        kind: Default::default(),
    };
    assert_eq!(
        broken(&|record| {
            record.links = (0..=limits::LINKS_PER_RECORD_MAX as u8).map(link).collect();
            record.links_total = 65;
        }),
        "links"
    );
    // The role follows the origin and the name.
    let mut encoded = Frame::Presence(vec![record()]).encode().to_vec();
    encoded[HEADER_BYTES + 1 + 32 + 4 + 1] = b' ';
    assert!(matches!(decode(&encoded), Err(WireError::Field { field: "role", .. })));
    let many = vec![record(); limits::PRESENCE_RECORDS_PER_FRAME_MAX + 1];
    let refused = decode(&Frame::Presence(many).encode());
    assert!(matches!(refused, Err(WireError::Field { field: "records", .. })));
}

fn decode(bytes: &[u8]) -> Result<Option<Frame>, WireError> {
    Decoder::default().take(&mut BytesMut::from(bytes))
}

#[test]
fn the_frames_of_version_3_keep_their_bytes() {
    for (frame, golden) in examples() {
        let encoded = data_encoding::HEXLOWER.encode(&frame.encode());
        assert_eq!(encoded, golden.replace(' ', ""), "{frame:?}");
        assert_eq!(decode(&frame.encode()), Ok(Some(frame)));
    }
}

#[test]
fn frames_of_the_wrong_length_are_refused() {
    for (frame, _) in examples() {
        let encoded = frame.encode();
        assert_eq!(decode(&encoded[..encoded.len() - 1]), Ok(None), "the last byte is missing");
        // These end with all remaining bytes.
        if matches!(frame, Frame::Far(FarFrame::Piece(_) | FarFrame::Part { .. }) | Frame::Unverified { .. })
        {
            continue;
        }
        for cut in 0..encoded.len() - HEADER_BYTES {
            let body = encoded.slice(HEADER_BYTES..HEADER_BYTES + cut);
            assert!(Frame::decode(encoded[0], body).is_err(), "{frame:?} cut to {cut}");
        }
        let longer = [&encoded[HEADER_BYTES..], &[0]].concat();
        assert!(Frame::decode(encoded[0], longer.into()).is_err(), "{frame:?} with a byte more");
    }
}

#[test]
fn too_large_frames_are_refused_before_the_body_arrives() {
    let bytes = (limits::FRAME_BYTES_MAX as u32 + 1).to_be_bytes();
    let header = [8, 0, bytes[0], bytes[1], bytes[2], bytes[3]];
    assert!(matches!(decode(&header), Err(WireError::TooLarge { .. })));
    assert!(matches!(
        Decoder::with_limit(10).body_bytes(&[1, 0, 0, 0, 0, 11]),
        Err(WireError::TooLarge { .. })
    ));
    assert!(matches!(decode(&[13, 0, 0, 0, 0, 9]), Err(WireError::TooLarge { .. })));
    assert!(matches!(decode(&[12, 0, 0, 1, 0, 0]), Err(WireError::TooLarge { .. })));
    assert!(matches!(decode(&[99, 0, 0, 0, 0, 0]), Err(WireError::UnknownKind { kind: 99 })));
}

#[test]
fn a_count_larger_than_the_body_allocates_no_memory() {
    // The frame claims 256 documents and has 4 bytes.
    let body = [0, 0, 0x80, 0x02, 0, 0, 0, 0];
    let refused = Frame::decode(8, Bytes::copy_from_slice(&body));
    assert_eq!(refused, Err(WireError::Length { frame: "changes", what: "too short" }));
}

#[test]
fn a_position_outside_its_range_is_refused() {
    let range = Prefix::of(IdHash(0xabc << 116), 3);
    let items = vec![(IdHash(1), Digest([2; 8]))];
    let encoded = Frame::Items(vec![RangeItems { prefix: range, items }]).encode();
    assert!(matches!(decode(&encoded), Err(WireError::Field { field: "position", .. })));
}

#[test]
fn ranges_that_overlap_or_are_out_of_order_are_refused() {
    let range =
        |first: u128, depth| RangeItems { prefix: Prefix::of(IdHash(first << 116), depth), items: vec![] };
    for ranges in [
        vec![range(0xabc, 3), range(0xabc, 3)],
        vec![range(0xabc, 3), range(0xabb, 3)],
        vec![range(0xa00, 1), range(0xabc, 3)],
        vec![range(0, 0), range(0, 0)],
    ] {
        let refused = decode(&Frame::Items(ranges.clone()).encode());
        assert!(matches!(refused, Err(WireError::Field { field: "range", .. })), "{ranges:?}");
    }
    assert!(decode(&Frame::Items(vec![range(0xabb, 3), range(0xabc, 3)]).encode()).is_ok());
}

proptest! {
    #[test]
    fn random_bytes_never_panic(kind in 0u8..36, body in prop::collection::vec(any::<u8>(), 0..300)) {
        if let Ok(frame) = Frame::decode(kind, body.into()) {
            prop_assert_eq!(decode(&frame.encode()), Ok(Some(frame)));
        }
    }
}

#[test]
fn a_flipped_bit_is_refused_or_gives_another_frame() {
    let mut unnoticed = Vec::new();
    for (frame, _) in examples() {
        let encoded = frame.encode();
        for at in 0..encoded.len() * 8 {
            let mut flipped = encoded.to_vec();
            flipped[at / 8] ^= 1 << (at % 8);
            if decode(&flipped).is_ok_and(|decoded| decoded.as_ref() == Some(&frame)) {
                unnoticed.push((encoded[0], at));
            }
        }
    }
    // In a report of the kind 27, an open session has no duration, and all unknown causes of an end are alike.
    let in_report = (504..=510).chain(579..=583).map(|at| (27, at));
    // The kinds 26 and 27 differ only in the layout of their reports, and a request has none.
    assert_eq!(unnoticed, Vec::from_iter(in_report.chain([(26, 0)])));
}

#[test]
fn parts_that_are_equal_in_one_window_differ_in_another() {
    let mut fingerprint = [7; 12];
    let one = Summary { count: 1, fingerprint: Fingerprint(fingerprint) };
    fingerprint[5] = 8;
    let other = Summary { count: 1, fingerprint: Fingerprint(fingerprint) };
    let differs: Vec<bool> =
        (0..WINDOWS).map(|window| one.through(window) != other.through(window)).collect();
    assert_eq!(differs, [false, true, false]);
    assert_eq!(Summary::EMPTY.through(1), None);
}
