//! Checks that documents arrive with their rules.

use std::collections::BTreeSet;

use peat_mesh_core::DocId;
use peat_mesh_core::access::{AccessSettings, Principal, Rights};
use peat_mesh_core::store::{Store, StoredDocument};
use serde_json::Map;

use crate::site::Site;
use crate::verdict::{Promise, Violation};
use crate::world::World;

/// Checks the documents of a commit: a client that only has the right to read must not see a document on this node, if the node
/// that wrote the document had a rule that does not apply here yet. Each document comes with the changes of its rule that apply.
/// Returns the violations.
pub(crate) fn check_rules<'a>(
    world: &World,
    site: Site,
    documents: impl Iterator<Item = (&'a DocId, Option<&'a BTreeSet<usize>>)>,
) -> Vec<Violation> {
    let machine = world.machine(site);
    let Some(process) = machine.process.as_ref() else { return Vec::new() };
    let none = Default::default();
    let mut violations = Vec::new();
    for (doc, rules) in documents.filter(|(doc, _)| !doc.is_setting()) {
        let known = machine.disk.known.get(doc).unwrap_or(&none);
        if let Some(writer) = world.ledger.writer_with_other_rule(doc, known, rules.unwrap_or(&none))
            && is_visible(&machine.disk.store, &process.access, doc)
        {
            let name = world.name(site);
            violations.push(Promise::Permissions.broken(format!(
                "{name} shows {doc}, but lacks a rule that {writer} had when it wrote that"
            )));
        }
    }
    violations
}

fn is_visible(store: &dyn Store, settings: &AccessSettings, doc: &DocId) -> bool {
    let rights: Rights = "read=*".parse().expect("valid rights");
    let reader = Principal::new("reader", Vec::new(), Map::new(), rights);
    let Ok(readable) = settings.readable(&reader, doc.collection(), 0) else { return false };
    let stored = store.document(doc).expect("a store in memory can be read");
    let is_readable = |stored: StoredDocument| {
        let document = serde_json::from_str(&stored.json).expect("a stored document is JSON");
        readable.is_none_or(|filter| filter.matches(doc.key(), &document))
    };
    stored.is_some_and(is_readable)
}
