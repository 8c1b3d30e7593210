//! What must hold after corrupt frames.
//!
//! A row has no checksum, so a corrupt one is a valid write of a hostile peer. Rows must only converge, and stay within the
//! rights of a leaf.

use std::collections::BTreeMap;

use peat_mesh_core::DocId;
use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::heads::Heads;
use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::Disconnect;

use super::{ALICE, BOB, CAROL, Nodes};

impl Nodes {
    /// Returns the heads of all documents of a node.
    fn heads(&self, who: usize) -> BTreeMap<DocId, Heads> {
        let mut all = BTreeMap::new();
        let read = self.rig.sites[who].store.for_each_heads(&mut |doc, heads| _ = all.insert(doc, heads));
        read.expect("a store in memory can be read");
        all
    }

    fn load(&self, who: usize, doc: &DocId) -> Document {
        let chunks = self.rig.sites[who].store.chunks(doc).expect("a store in memory can be read");
        Document::load(chunks.iter().map(|chunk| &chunk[..]), &ActorId::from([0; 16]))
            .unwrap_or_else(|error| panic!("{doc} does not load: {error}"))
    }

    /// Returns whether a corrupt frame has moved whole changes to another document. A node cannot detect that, because these
    /// changes are valid. Two documents that both have the first change of one actor never converge.
    pub(super) fn has_moved_changes(&self) -> bool {
        [ALICE, BOB].into_iter().any(|who| {
            self.heads(who).keys().filter(|doc| !doc.is_row()).any(|doc| {
                let document = self.load(who, doc);
                let others = self.acknowledged.iter().filter(|(other, _)| *other != doc);
                let own = self.acknowledged.get(doc);
                let mut hashes = others.flat_map(|(_, hashes)| hashes);
                hashes.any(|hash| document.knows(hash) && own.is_none_or(|own| !own.contains(hash)))
            })
        })
    }

    /// Returns why Alice and Bob have not converged yet.
    pub(super) fn difference(&self) -> Option<String> {
        let (rights, [alice, bob]) = (&self.bob_rights, [ALICE, BOB].map(|who| self.heads(who)));
        let is_shared = |doc: &&DocId| rights.may_read_document(doc) && rights.may_write_document(doc);
        let mut shared = alice.keys().chain(bob.keys()).filter(is_shared);
        if let Some(doc) =
            shared.find(|doc| alice.get(doc) != bob.get(doc) || self.json(ALICE, doc) != self.json(BOB, doc))
        {
            return Some(format!("{doc} differs: {:?}", [ALICE, BOB].map(|who| self.json(who, doc))));
        }
        self.acknowledged.iter().find_map(|(doc, hashes)| {
            let lacks = |who: &usize| {
                let document = self.load(*who, doc);
                !hashes.iter().all(|hash| document.knows(hash))
            };
            let mut readers = [ALICE].into_iter().chain(rights.may_read_document(doc).then_some(BOB));
            readers.find(lacks).map(|who| format!("node {who} lacks a change of {doc}"))
        })
    }

    pub(super) fn check(&self) {
        (0..self.rig.sites.len()).for_each(|who| self.check_store(who));
        if self.bob_rights.is_leaf() {
            self.check_rights();
        }
        for (who, site) in self.rig.sites.iter().enumerate() {
            for (other, why) in site.closes.iter().filter(|(other, _)| [who, *other].contains(&CAROL)) {
                let is_blamed = matches!(why, Disconnect::Violation { .. });
                assert!(!is_blamed, "node {who} blames the honest node {other}: {why:?}");
            }
        }
    }

    /// Checks that each document loads, and matches its stored JSON and the fingerprints.
    fn check_store(&self, who: usize) {
        let site = &self.rig.sites[who];
        assert_eq!(site.failed_reads_count, 0, "stored documents can be read");
        let loaded = Fingerprints::load(&site.store, &[]).expect("a store in memory can be read");
        assert_eq!(site.engine.fingerprints().summary(), loaded.summary(), "the fingerprints match the disk");
        for doc in self.heads(who).keys().filter(|doc| !doc.is_row()) {
            let document = self.load(who, doc);
            let found = (!document.is_deleted()).then(|| document.to_json().expect("a document has JSON"));
            assert_eq!(found, self.json(who, doc), "{doc} has other JSON than its chunks");
        }
    }

    /// Checks that the leaf has neither changed nor got a document outside its rights.
    fn check_rights(&self) {
        let rights = &self.bob_rights;
        let alice = self.heads(ALICE);
        let lasting = self.written_by_alice.keys().filter(|doc| !self.expiring.contains(doc));
        for doc in alice.keys().chain(lasting).filter(|doc| !rights.may_write_document(doc)) {
            assert_eq!(alice.get(doc), self.written_by_alice.get(doc), "the leaf has changed {doc}");
        }
        for doc in self.heads(BOB).keys() {
            assert!(
                rights.may_read_document(doc) || rights.may_write_document(doc),
                "the leaf has got {doc}"
            );
        }
    }
}
