//! Checks the invariants that hold at any time, after each step of a scenario.
//!
//! Reads only documents that were written since the last check, so the cost depends on the activity.

use std::collections::BTreeSet;

use peat_mesh_core::{DocId, limits};

use super::{check_chunks, check_content};
use crate::site::Site;
use crate::verdict::{Promise, Violation};
use crate::world::World;

/// Number of nodes whose memory limits are checked after each step, in turn.
const BOUNDS_SITES: usize = 8;

/// Checks the documents written since the last call, and the memory of some nodes, which `step` selects.
pub(crate) fn check_step(world: &mut World, step: u32) -> Result<(), Violation> {
    check_touched(world)?;
    let (count, mut violations) = (world.sites().len(), Vec::new());
    for number in 0..count.min(BOUNDS_SITES) {
        check_bounds(world, Site((step as usize * BOUNDS_SITES + number) % count), &mut violations);
    }
    world.verdict().judge(violations)
}

/// Checks the documents with history that were written since the last call.
pub(crate) fn check_touched(world: &mut World) -> Result<(), Violation> {
    let (touched, mut violations) = (world.take_touched(), Vec::new());
    for (site, doc) in &touched {
        match world.heads(*site, doc.as_str()) {
            Some(heads) => check_chunks(world, *site, doc, &heads, &mut violations),
            None if world.machine(*site).disk.known.get(doc).is_none_or(BTreeSet::is_empty) => {}
            None => violations.push(
                Promise::Durability.broken(format!("{doc} is missing on the disk of {}", world.name(*site))),
            ),
        }
        check_content(world, *site, doc, &mut violations);
    }
    let documents: BTreeSet<&DocId> = touched.iter().map(|(_, doc)| doc).collect();
    for doc in documents {
        let known: Vec<_> =
            world.sites().into_iter().filter_map(|site| world.machine(site).disk.known.get(doc)).collect();
        let is_known = |number| known.iter().any(|known| known.contains(&number));
        violations.extend(world.ledger.nowhere(doc, is_known));
    }
    world.verdict().judge(violations)
}

/// Checks the queues, caches and tables of one node. Unsent bytes are checked at each frame.
fn check_bounds(world: &World, site: Site, violations: &mut Vec<Violation>) {
    let Some(process) = &world.machine(site).process else { return };
    let nodes = world.sites().len() as u64;
    let documents = process.engine.fingerprints().len();
    let peers = world.peers(site);
    let longest = peers.iter().map(|peer| peer.documents_to_send).max().unwrap_or_default();
    let linked = peers.iter().filter(|peer| peer.conn.is_some()).count() as u64;
    let rules = [
        ("peers in its table", peers.len() as u64, nodes - 1),
        ("connections in use", linked, nodes - 1),
        ("nodes in its presence table", world.topology(site).nodes.len() as u64, nodes),
        ("documents waiting to be sent to one peer", longest, documents),
        (
            "bytes of loaded documents",
            process.queue.writer().cached_bytes() as u64,
            limits::DOCUMENT_CACHE_BYTES_MAX as u64,
        ),
        (
            "bytes of updates stored for gossip",
            process.engine.gossip_kept_bytes() as u64,
            peat_mesh_gossip::limits::KEPT_BYTES_MAX as u64,
        ),
        (
            "unconnected peers with waiting gossip messages",
            process.engine.gossip_waiting_peers() as u64,
            peat_mesh_core::limits::GOSSIP_WAITING_PEERS_MAX as u64,
        ),
    ];
    for (what, found, most) in rules {
        if found > most {
            violations.push(
                Promise::Cost.broken(format!("{} has {found} {what}, more than {most}", world.name(site))),
            );
        }
    }
}
