//! Checks the invariants of a `World`.

pub(super) mod groups;
mod rules;
mod steps;

use std::collections::BTreeSet;

use peat_mesh_core::index::Indexes;
use peat_mesh_core::index::fingerprints::HeadsHash;
use peat_mesh_core::presence::{NodeState, NodeView};
use peat_mesh_core::store::Store;
use peat_mesh_core::{DocId, EndpointId, Heads};
use serde_json::{Map, Value};

use crate::ledger::Expected;
use crate::site::Site;
use crate::verdict::{Promise, Violation};
use crate::world::World;

pub(crate) use rules::check_rules;
pub(crate) use steps::{check_step, check_touched};

/// Returns a difference between the running nodes, or `None` if they are equal and no commit is pending.
#[must_use]
pub fn difference(world: &World) -> Option<String> {
    if world.is_writing() {
        return Some("commits are pending".to_owned());
    }
    let summary =
        |site: Site| Some((site, world.machine(site).process.as_ref()?.engine.fingerprints().summary()));
    let all: Vec<_> = world.sites().into_iter().filter_map(summary).collect();
    let (first, wanted) = all.first()?;
    let (other, found) = all.iter().find(|(_, found)| found != wanted)?;
    let names = [world.name(*first), world.name(*other)];
    Some(format!(
        "{} has {} documents and {} has {}, with different fingerprints",
        names[0], wanted.count, names[1], found.count
    ))
}

/// Returns the first pair of nodes in which one does not report the other as reachable.
#[must_use]
pub(crate) fn absence(world: &World) -> Option<String> {
    let sites = world.sites();
    sites.iter().find_map(|at| {
        let nodes = world.topology(*at).nodes;
        let is_here = |node: &&NodeView| node.state == NodeState::Reachable;
        let known: BTreeSet<EndpointId> = nodes.iter().filter(is_here).map(|node| node.node).collect();
        let of = sites.iter().find(|of| !known.contains(&world.machine(**of).id))?;
        Some(format!("{} does not report {} as reachable", world.name(*at), world.name(*of)))
    })
}

/// Checks all invariants. Requires that all nodes run, no link is down, and the mesh is idle.
///
/// # Errors
/// Returns the most harmful violation, followed by the others.
pub fn check(world: &World) -> Result<(), Violation> {
    world.verdict().so_far()?;
    let mut violations = Vec::from_iter(difference(world).map(|what| Promise::Convergence.broken(what)));
    for site in world.sites() {
        check_disk(world, site, &mut violations);
        violations.extend(world.check_rows(site, |_, _| false));
        for doc in world.ledger.documents() {
            check_document(world, site, doc, &mut violations);
        }
    }
    check_connections(world, &mut violations);
    world.verdict().judge(violations)
}

/// Checks that the stored heads match the chunks on disk and the fingerprints in memory.
fn check_disk(world: &World, site: Site, violations: &mut Vec<Violation>) {
    let (store, name) = (world.store(site), world.name(site));
    violations.extend(
        Indexes::default()
            .check(store)
            .err()
            .map(|difference| Promise::Integrity.broken(format!("{name}: {difference}"))),
    );
    let mut held = Vec::new();
    store.for_each_heads(&mut |doc, heads| held.push((doc, heads))).expect("a store in memory can be read");
    for (doc, heads) in held {
        if !doc.is_row() {
            check_chunks(world, site, &doc, &heads, violations);
        }
        if let Some(process) = &world.machine(site).process
            && process.engine.fingerprints().state(&doc) != Some(HeadsHash::of(&heads))
        {
            violations.push(
                Promise::Integrity
                    .broken(format!("the fingerprints of {name} have other heads of {doc} than the disk")),
            );
        }
    }
}

/// Checks that a document loads from its chunks, matches the stored JSON and heads, and has all committed changes.
fn check_chunks(world: &World, site: Site, doc: &DocId, heads: &Heads, violations: &mut Vec<Violation>) {
    let (store, name) = (world.store(site), world.name(site));
    let chunks = store.chunks(doc).expect("a store in memory can be read");
    let document = match world.histories.load(chunks) {
        Ok(document) => document,
        Err(error) => {
            violations.push(Promise::Integrity.broken(format!("{doc} on {name} does not load: {error}")));
            return;
        }
    };
    let stored = store.document(doc).expect("a store in memory can be read");
    let json = document.to_json().ok().filter(|_| !document.is_deleted());
    if stored.map(|stored| stored.json) != json {
        violations.push(Promise::Integrity.broken(format!("{doc} on {name} has other JSON than its chunks")));
    }
    if document.heads() != *heads {
        violations
            .push(Promise::Integrity.broken(format!("{doc} on {name} has other heads than its chunks")));
    }
    let known = world.machine(site).disk.known.get(doc).cloned().unwrap_or_default();
    let is_gone = |hash| !document.knows(hash);
    if world.ledger.hashes(doc, &known).iter().any(is_gone) {
        violations.push(
            Promise::Durability.broken(format!("{doc} on {name} has lost a change that was committed there")),
        );
    }
}

/// Checks that a document has all acknowledged writes, and the content that the ledger expects.
fn check_document(world: &World, site: Site, doc: &DocId, violations: &mut Vec<Violation>) {
    let none = BTreeSet::new();
    let known = world.machine(site).disk.known.get(doc).unwrap_or(&none);
    let name = world.name(site);
    violations
        .extend(world.ledger.missing(doc, known).into_iter().map(|it| it.at(format_args!("on {name}"))));
    check_content(world, site, doc, violations);
}

/// Checks that a document matches the changes that were committed on this disk.
fn check_content(world: &World, site: Site, doc: &DocId, violations: &mut Vec<Violation>) {
    let Some(known) = world.machine(site).disk.known.get(doc).filter(|known| !known.is_empty()) else {
        return;
    };
    let name = world.name(site);
    let expected = world.ledger.expected(doc, known);
    let found = world.get(site, doc.as_str());
    if world.heads(site, doc.as_str()).unwrap_or(Heads::none())
        != expected.heads.clone().unwrap_or(Heads::none())
    {
        violations.push(
            Promise::Integrity.broken(format!("{doc} on {name} has other heads than its committed changes")),
        );
    }
    match found {
        None if expected.lives => violations
            .push(Promise::Durability.broken(format!("{doc} is missing on {name}, but was not deleted"))),
        Some(_) if !expected.lives => {
            violations.push(Promise::Deletion.broken(format!("{doc} exists on {name}, but was deleted")))
        }
        Some(Value::Object(found)) if !expected.free => {
            violations.extend(
                compare(&expected, &found)
                    .into_iter()
                    .map(|what| Promise::Durability.broken(format!("{doc} on {name}: {what}"))),
            );
        }
        _ => {}
    }
}

fn compare(expected: &Expected, found: &Map<String, Value>) -> Vec<String> {
    let mut violations = Vec::new();
    let empty = Map::new();
    let nested = found.get("nested").and_then(Value::as_object).unwrap_or(&empty);
    for (part, wanted, found, open) in [
        ("", &expected.root, found, &BTreeSet::new()),
        ("nested.", &expected.nested, nested, &expected.nested_open),
    ] {
        for (key, value) in wanted {
            if found.get(key).and_then(Value::as_u64) != Some(*value as u64) {
                violations.push(format!("{part}{key} is {:?} instead of {value}", found.get(key)));
            }
        }
        let is_own = |key: &str| key.strip_prefix('k').is_some_and(|rest| rest.parse::<usize>().is_ok());
        for key in found.keys().filter(|key| is_own(key)) {
            if !wanted.contains_key(key) && !open.contains(key) {
                violations.push(format!("{part}{key} exists, but was removed"));
            }
        }
    }
    violations
}

/// Checks that each pair of linked nodes has at most one connection.
fn check_connections(world: &World, violations: &mut Vec<Violation>) {
    for (a, b) in world.links() {
        let count = world.connections(a, b);
        if count > 1 {
            violations.push(Promise::Integrity.broken(format!(
                "{} and {} hold {count} connections",
                world.name(a),
                world.name(b)
            )));
        }
    }
}
