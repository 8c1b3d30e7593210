//! Purge markers in formations: their properties, one-way scopes, acks and long histories.

use peat_mesh_core::document::{MarkerKind, PurgeRule};
use peat_mesh_core::membership::Keyring;
use peat_mesh_sim::{Edit, Kind, OmittedRule, Site, World, large_document};
use serde_json::json;

use crate::random::{assert_all_pass, assert_noticed};

const DOC: &str = "orders/1";
const SETTLE_MS: u64 = 30_000;

/// Returns linked nodes with the secret that all have [`DOC`].
fn formation<const N: usize>(prepare: impl Fn(&mut World, [Site; N])) -> (World, [Site; N]) {
    let mut world = World::new(1);
    world.set_max_peers(16);
    let sites = std::array::from_fn(|number| world.node(&format!("n{number}")));
    for site in sites {
        world.set_secret(site, &Keyring::of_secret(&[1; 32]).to_text());
    }
    prepare(&mut world, sites);
    world.link_all(&sites);
    world.put(sites[0], DOC, json!({ "password": "pasted" }));
    world.run_for(SETTLE_MS);
    (world, sites)
}

/// Gives [`DOC`] a history that crosses in several pieces.
fn lengthen(world: &mut World, site: Site) {
    for number in 0..8 {
        world.put(site, DOC, large_document(number, 400_000));
        world.run_for(5_000);
    }
    world.run_for(SETTLE_MS);
}

#[test]
fn random_purges_keep_their_properties() {
    assert_all_pass(Kind::Purges, 7);
}

#[test]
#[ignore = "extended: a large simulation"]
fn each_omitted_rule_breaks_its_property() {
    for (rule, violation) in [
        (OmittedRule::Purge(PurgeRule::HardDrops), "has an erased write"),
        (OmittedRule::Purge(PurgeRule::NamesEarlier), "has an erased write"),
        (OmittedRule::Purge(PurgeRule::Report), "without a report"),
        (OmittedRule::Purge(PurgeRule::SoftKeeps), "that no marker removes"),
        (OmittedRule::Purge(PurgeRule::NewActor), "used sequence number"),
        (OmittedRule::Purge(PurgeRule::DeletesAreNoWrites), "keeps a purged change"),
        (OmittedRule::DroppedAcks, "its marker drops"),
    ] {
        assert_noticed(Kind::Purges, 100, rule, violation);
    }
}

#[test]
fn erasure_reaches_all_nodes_of_a_large_formation() {
    let (mut world, sites) = formation::<20>(|_, _| ());
    assert!(world.neighbors(sites[0]).is_some());
    world.purge(sites[0], DOC, MarkerKind::Erase);
    world.run_for(SETTLE_MS);
    world.put(sites[19], "other/1", json!({}));
    world.run_for(2 * SETTLE_MS);
    assert_eq!(world.violations(), []);
    for (number, site) in sites.into_iter().enumerate() {
        assert_eq!([DOC, "other/1"].map(|doc| world.get(site, doc).is_some()), [false, true], "{number}");
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn offline_edit_brings_back_a_long_history_only_if_its_pieces_are_joined() {
    for (place, is_joined) in [(0, true), (1, true), (1, false)] {
        let (mut world, [office, ship]) = formation(|world, [_, ship]| world.set_place(&[ship], place));
        if !is_joined {
            world.omit(OmittedRule::JoinedPieces);
        }
        lengthen(&mut world, office);
        world.disconnect(office, ship);
        world.edit(ship, DOC, Edit::Field);
        world.delete(office, DOC);
        world.purge(office, DOC, MarkerKind::Soft);
        world.run_for(2 * SETTLE_MS);
        world.heal_all();
        assert_eq!(world.run_until_converged(3 * SETTLE_MS).is_ok(), is_joined, "{place}");
        assert_eq!(world.get(office, DOC).is_some(), is_joined);
    }
}

#[test]
fn marker_does_not_cross_a_scope_backwards_and_traffic_ends() {
    for kind in [MarkerKind::Soft, MarkerKind::Erase] {
        let (mut world, [sender, receiver]) =
            formation(|world, [sender, _]| world.set_scopes(sender, "*: receive="));
        lengthen(&mut world, sender);
        world.delete(receiver, DOC);
        world.purge(receiver, DOC, kind);
        world.run_for(SETTLE_MS);
        world.check_idle().unwrap();
        assert!(world.marks(sender, DOC).is_empty() && world.peers(sender)[0].in_sync);
        world.edit(sender, DOC, Edit::Field);
        world.run_for(SETTLE_MS);
        world.check_idle().unwrap();
        assert_eq!(world.get(receiver, DOC).is_some(), kind == MarkerKind::Soft);
        assert!(world.peers(sender)[0].in_sync);
    }
}

#[test]
fn write_that_is_purged_before_it_crosses_gets_its_ack() {
    let (mut world, [alice, bob]) = formation(|_, _| {});
    world.crash(bob);
    world.edit(alice, DOC, Edit::Field);
    world.run_for(1_000);
    world.wait_for_acks(alice, DOC, 1);
    world.purge(alice, DOC, MarkerKind::Cut);
    world.run_for(1_000);
    assert_eq!(world.acks_count(alice, 1), 0);
    world.restart(bob);
    world.come_together();
    assert_eq!(world.acks_count(alice, 1), 1);
}

#[test]
fn write_that_crosses_a_hard_marker_fails_its_wait_and_a_second_attempt_gets_its_ack() {
    for kind in [MarkerKind::Cut, MarkerKind::Erase] {
        let (mut world, [hub, truck]) = formation(|_, _| {});
        world.disconnect(hub, truck);
        world.edit(truck, DOC, Edit::Field);
        world.purge(hub, DOC, kind);
        world.run_for(1_000);
        world.wait_for_acks(truck, DOC, 1);
        world.come_together();
        assert_eq!((world.is_dropped(truck, 1), world.acks_count(truck, 1)), (true, 0), "{kind:?}");
        world.put(truck, DOC, json!({ "again": true }));
        world.run_for(1_000);
        world.wait_for_acks(truck, DOC, 2);
        world.run_for(1_000);
        assert_eq!((world.acks_count(truck, 2), world.get(hub, DOC)), (1, Some(json!({ "again": true }))));
    }
}

#[test]
fn write_that_a_cut_has_seen_keeps_its_ack() {
    let (mut world, [hub, truck]) = formation(|_, _| {});
    world.edit(truck, DOC, Edit::Field);
    world.run_for(1_000);
    world.disconnect(hub, truck);
    world.run_for(SETTLE_MS);
    world.wait_for_acks(truck, DOC, 1);
    world.purge(hub, DOC, MarkerKind::Cut);
    world.come_together();
    assert_eq!((world.is_dropped(truck, 1), world.acks_count(truck, 1)), (false, 1));
}

#[test]
fn delete_that_crosses_a_marker_fails_only_if_the_document_stays() {
    for (kind, is_dropped) in [(MarkerKind::Cut, true), (MarkerKind::Erase, false)] {
        let (mut world, [hub, truck]) = formation(|_, _| {});
        world.disconnect(hub, truck);
        world.delete(truck, DOC);
        world.purge(hub, DOC, kind);
        world.run_for(1_000);
        world.wait_for_acks(truck, DOC, 1);
        world.come_together();
        assert_eq!([world.is_dropped(truck, 1), world.get(hub, DOC).is_some()], [is_dropped; 2], "{kind:?}");
        assert_eq!(world.acks_count(truck, 1), usize::from(!is_dropped));
    }
}

#[test]
fn node_behind_a_one_way_scope_gets_no_ack_for_a_dropped_write_even_when_in_sync() {
    let (mut world, [sender, receiver]) =
        formation(|world, [sender, _]| world.set_scopes(sender, "*: receive="));
    world.purge(receiver, DOC, MarkerKind::Erase);
    world.run_for(1_000);
    world.edit(sender, DOC, Edit::Field);
    world.run_for(SETTLE_MS);
    assert!(world.peers(sender)[0].in_sync);
    world.wait_for_acks(sender, DOC, 1);
    world.run_for(SETTLE_MS);
    assert_eq!(world.acks_count(sender, 1), 0);
}

#[test]
fn node_evicts_a_document_that_its_peer_has_erased() {
    let (mut world, [depot, edge]) = formation(|_, _| {});
    world.disconnect(depot, edge);
    world.edit(edge, DOC, Edit::Field);
    world.run_for(1_000);
    world.take(edge, "other");
    world.purge(depot, DOC, MarkerKind::Erase);
    world.run_for(SETTLE_MS);
    world.heal_all();
    world.run_for(2 * SETTLE_MS);
    assert_eq!((world.evictions(edge), world.heads(edge, DOC)), (Vec::new(), None));
}

#[test]
fn marker_outlasts_the_secret_that_has_signed_it() {
    let (mut world, [alice, bob]) = formation(|_, _| {});
    world.crash(bob);
    world.purge(alice, DOC, MarkerKind::Erase);
    world.run_for(1_000);
    for site in [alice, bob] {
        world.set_secret(site, &Keyring::of_secret(&[2; 32]).to_text());
    }
    world.come_together();
    assert_eq!(world.get(bob, DOC), None);
}

#[test]
fn evicted_write_gets_no_ack_for_a_marker_that_comes_later() {
    let (mut world, [writer, other]) = formation(|_, _| {});
    world.disconnect(writer, other);
    world.run_for(SETTLE_MS);
    world.put(writer, DOC, json!({ "password": "pasted", "note": 1 }));
    world.purge(other, DOC, MarkerKind::Erase);
    world.run_for(1_000);
    world.wait_for_acks(writer, DOC, 1);
    world.order_take(writer, "other", true);
    world.run_for(SETTLE_MS);
    world.take(writer, "*");
    world.heal_all();
    world.run_for(2 * SETTLE_MS);
    assert_eq!(world.heads(writer, DOC), world.heads(other, DOC));
    assert_eq!(world.acks_count(writer, 1), 0);
}

#[test]
fn one_way_sender_repeats_erased_changes_if_the_receiver_forgets_their_heads() {
    let (mut world, [_, receiver]) = formation(|world, [sender, _]| world.set_scopes(sender, "*: receive="));
    world.omit(OmittedRule::ObsoleteHeads);
    world.purge(receiver, DOC, MarkerKind::Erase);
    world.run_for(SETTLE_MS);
    let violation = world.check_idle().unwrap_err();
    assert!(violation.text.contains("the traffic does not end"), "{violation:?}");
}
