//! Invitations, revocations, rights and changes of the secret.
//!
//! The world checks each frame: none is exchanged with a revoked key, before the lists, or outside the rights of a device.

#![allow(clippy::unwrap_used)]

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::{Invitation, Keyring, MemberRecord, MemberRights};
use peat_mesh_sim::{Site, World};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::json;

/// Longer than the slowest redial and a reconciliation, in milliseconds.
const SETTLE_MS: u64 = 60_000;

fn seeds() -> impl Iterator<Item = u64> {
    let count = std::env::var("MEMBER_SEEDS").map_or(4, |count| count.parse().unwrap());
    (0..count).inspect(|seed| println!("seed {seed}"))
}

fn secret() -> Keyring {
    Keyring::of_secret(&[1; 32])
}

fn invitation(name: &str, rights: MemberRights) -> Invitation {
    let key = blake3::hash(name.as_bytes());
    secret().invite(key.as_bytes(), &NodeName::new(name).unwrap(), rights, Vec::new()).unwrap()
}

fn revocation(name: &str) -> Vec<MemberRecord> {
    let record = invitation(name, MemberRights::ALL).record().clone();
    secret().revoke(record.name(), record.key()).unwrap()
}

fn server(world: &mut World, name: &str) -> Site {
    let site = world.node(name);
    world.set_secret(site, &secret().to_text());
    site
}

fn device(world: &mut World, name: &str, rights: MemberRights) -> Site {
    let site = world.node(name);
    world.set_secret(site, &invitation(name, rights).to_text());
    site
}

/// Disconnects or heals a link, or restarts a node on its disk, an old one or an empty one.
fn trouble(world: &mut World, rng: &mut StdRng) {
    let (a, b) = *world.links().choose(rng).unwrap();
    let site = if rng.random() { a } else { b };
    match rng.random_range(0..7) {
        0 | 1 => world.disconnect(a, b),
        2 => world.heal(a, b),
        3 => world.break_connections(a, b),
        4 => world.backup(site),
        5 => world.restore_backup(site),
        _ => {
            world.crash(site);
            world.restart(site);
        }
    }
    // Short steps end in the middle of handshakes.
    world.run_for(*[2, 10, 40, 2_000].choose(rng).unwrap());
}

#[track_caller]
fn settle(world: &mut World) {
    world.heal_all();
    world.run_for(SETTLE_MS);
    assert!(world.violations().is_empty(), "{:#?}", world.violations());
}

#[test]
fn revoked_key_stays_out_after_partitions_and_old_disks() {
    for seed in seeds() {
        let (world, rng) = (&mut World::varied(seed), &mut StdRng::seed_from_u64(seed));
        if seed % 4 == 3 {
            world.set_max_peers(4);
        }
        let mut honest = vec![server(world, "depot-1"), server(world, "depot-2")];
        honest.extend(["v1", "v2", "v3"].map(|name| device(world, name, MemberRights::ALL)));
        let (thief, revoked) = (device(world, "thief", MemberRights::ALL), revocation("thief"));
        world.set_place(&honest[3..], seed as usize % 2);
        world.link_all(&world.sites());
        let knows = |world: &World, site: Site| world.members(site).unwrap().is_revoked(revoked[0].key());
        for step in 0..40 {
            trouble(world, rng);
            let site = *honest.choose(rng).unwrap();
            world.put(*world.sites().choose(rng).unwrap(), &format!("notes/{step}"), json!({"n": step}));
            if step % 5 == 0 {
                world.add_members(
                    site,
                    vec![invitation(&format!("spare-{step}"), MemberRights::ALL).record().clone()],
                );
            }
            // If all disks with the revocation are lost, the operator revokes again.
            if step >= 15 && !honest.iter().any(|site| knows(world, *site)) {
                world.add_members(site, revoked.clone());
            }
        }
        settle(world);
        world.put(thief, "notes/forged", json!({}));
        world.put(honest[0], "notes/new", json!({}));
        world.run_for(20_000);
        for site in &honest {
            assert!(knows(world, *site));
            assert_eq!(world.members(*site).unwrap().hashes(), world.members(honest[0]).unwrap().hashes());
            assert_eq!(
                (world.get(*site, "notes/new"), world.get(*site, "notes/forged")),
                (Some(json!({})), None)
            );
            assert!(world.topology(*site).nodes.iter().all(|node| node.name.as_str() != "thief"));
            assert_eq!(world.peers(*site).len(), honest.len() - 1, "{:#?}", world.peers(*site));
        }
        assert_eq!(world.get(thief, "notes/new"), None);
    }
}

#[test]
fn revocation_crosses_a_busy_thin_link_within_a_second() {
    let world = &mut World::new(1);
    let (depot, ship) = (server(world, "depot"), server(world, "ship"));
    let thief = device(world, "thief", MemberRights::ALL);
    world.set_place(&[ship, thief], 1);
    world.set_thin_links(8, 100);
    world.link(depot, ship);
    world.link(ship, thief);
    settle(world);
    for number in 0..1_000 {
        world.put(
            depot,
            &format!("notes/{number}"),
            json!({"text": blake3::hash(&u32::to_le_bytes(number)).to_string()}),
        );
    }
    world.run_for(2_000);
    assert_eq!(world.connections(ship, thief), 1);
    world.add_members(depot, revocation("thief"));
    world.run_for(1_000);
    assert_eq!(world.connections(ship, thief), 0);
    assert!(
        (0..1_000).any(|number| world.get(ship, &format!("notes/{number}")).is_none()),
        "the link is still busy"
    );
}

#[test]
fn lists_cost_only_their_difference() {
    let world = &mut World::new(1);
    let (depot, ship) = (server(world, "depot"), server(world, "ship"));
    world.link(depot, ship);
    let invited = |number| invitation(&format!("v{number}"), MemberRights::ALL).record().clone();
    world.add_members(depot, (0..500).map(invited).collect());
    settle(world);
    assert_eq!(world.members(ship).unwrap().records().count(), 500);
    for (news, bytes_max) in [(Vec::new(), 0), (revocation("v7"), 12_000)] {
        world.crash(ship);
        world.add_members(depot, news);
        world.reset_traffic();
        world.restart(ship);
        settle(world);
        let bytes = world.traffic().kind("members").bytes + world.traffic().kind("member-hashes").bytes;
        assert!(bytes <= bytes_max, "{bytes}");
        assert_eq!(world.members(ship).unwrap().hashes(), world.members(depot).unwrap().hashes());
    }
}

#[test]
fn change_of_the_secret_never_separates_two_nodes() {
    let new = Keyring::of_secret(&[2; 32]).to_text();
    for seed in seeds() {
        let (world, rng) = (&mut World::varied(seed), &mut StdRng::seed_from_u64(seed));
        let mut sites = ["a", "b", "c", "d"].map(|name| server(world, name));
        world.set_place(&sites[2..], seed as usize % 2);
        world.link_all(&sites);
        for lines in [format!("{}\nprevious:{}", *new, *secret().to_text()), new.to_string()] {
            sites.shuffle(rng);
            for site in sites {
                trouble(world, rng);
                world.set_secret(site, &lines);
                trouble(world, rng);
                settle(world);
                assert!(world.links().iter().all(|(a, b)| world.connections(*a, *b) == 1));
            }
        }
        let thief = server(world, "thief");
        world.link(thief, sites[0]);
        settle(world);
        assert_eq!(world.connections(thief, sites[0]), 0);
        assert_eq!(world.topology(sites[1]).nodes.len(), 4, "no node is listed under its old key");
        assert_eq!(world.peers(sites[1]).len(), 3, "{:#?}", world.peers(sites[1]));
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn limited_device_gets_and_brings_only_its_collections() {
    for seed in seeds() {
        let (world, rng) = (&mut World::varied(seed), &mut StdRng::seed_from_u64(seed));
        if seed % 4 >= 2 {
            world.set_max_peers(4);
        }
        let servers = ["a", "b", "c"].map(|name| server(world, name));
        let devices = ["v1", "v2", "thief"]
            .map(|name| device(world, name, MemberRights::new("maps", "tracks").unwrap()));
        world.ignore_rights(devices[2]);
        world.set_place(&devices, seed as usize % 2);
        world.link_all(&world.sites());
        for step in 0..=20 {
            trouble(world, rng);
            for collection in ["maps", "tracks", "wages", "_blocked"] {
                world.put(*servers.choose(rng).unwrap(), &format!("{collection}/{step}"), json!({}));
                world.put(devices[2], &format!("{collection}/thief"), json!({"n": step}));
            }
            world.put(devices[0], "tracks/v1", json!({"n": step}));
        }
        settle(world);
        let has = |site: Site, doc: &str| world.get(site, doc).is_some();
        for site in servers {
            assert!(["tracks/v1", "tracks/thief", "wages/20"].iter().all(|doc| has(site, doc)));
            assert!(!["maps/thief", "wages/thief", "_blocked/thief"].iter().any(|doc| has(site, doc)));
        }
        for site in devices {
            assert_eq!(
                ["maps/20", "_blocked/20", "tracks/20", "wages/20"].map(|doc| has(site, doc)),
                [true, true, false, false]
            );
        }
    }
}
