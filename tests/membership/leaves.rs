//! Leaves that send the frames of hubs.

use std::collections::BTreeMap;

use peat_mesh_core::EndpointId;
use peat_mesh_core::index::fingerprints::{Fingerprint, Summary};
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::scope::Scope;
use peat_mesh_core::wire::{Frame, HubFrame, LeafReport, RowFrame, ShareState};

use crate::raw::{Honest, Raw, name, secret};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaf_that_sends_the_frames_of_a_hub_changes_nothing() {
    let mut honest = Honest::start();
    let carol = Raw::member(&secret(1), "carol").await;
    let mut hub = carol.join(&honest.victim, "carol").await;
    // Before the leaf makes the member lists differ.
    hub.hear().await;
    let truck = Raw::leaf("truck", MemberRights::new("orders", "orders").unwrap()).await;
    let mut leaf = truck.join(&honest.victim, "truck").await;
    leaf.say(&Frame::Scope(Scope::ALL)).await;
    let Frame::Fleet(reports) = hub.hear_until(|frame| matches!(frame, Frame::Fleet(_))).await else {
        unreachable!()
    };

    let invented = LeafReport { key: EndpointId([7; 32]), name: name("ghost"), ..reports[0].clone() };
    let fingerprint = Fingerprint([9; 12]);
    let runs = BTreeMap::from([(u64::MAX, 1)]);
    let keyspace = "orders~".to_owned();
    for frame in [
        Frame::Fleet(vec![invented]),
        Frame::FleetWant,
        Frame::Share(ShareState::Full),
        Frame::Hubs(HubFrame::DropAhead(Summary { count: 1, fingerprint })),
        Frame::Hubs(HubFrame::Lineage {
            keyspace: keyspace.clone(),
            fingerprint,
            runs: runs.clone(),
            ranges: Vec::new(),
        }),
        Frame::Rows(RowFrame::Met(vec![(keyspace.clone(), fingerprint)])),
        // The reply to this frame shows that the hub has handled all others.
        Frame::Hubs(HubFrame::Anchors([(keyspace, runs)].into())),
    ] {
        leaf.say(&frame).await;
    }
    let is_reply = |frame: &Frame| matches!(frame, Frame::Fleet(_) | Frame::Hubs(HubFrame::Reached(_)));
    let reply = leaf.hear_until(is_reply).await;
    let Frame::Hubs(HubFrame::Reached(reached)) = reply else { panic!("the leaf gets {reply:?}") };
    assert!(reached.values().all(BTreeMap::is_empty), "the hub has taken the run of the leaf: {reached:?}");
    honest.check_they_go_on();
    let fleet = honest.victim.until_answer("/api/v1/fleet", |fleet| fleet.to_string().contains("truck"));
    assert!(!fleet.to_string().contains("ghost"), "{fleet}");
    honest.check_clean_end();
}
