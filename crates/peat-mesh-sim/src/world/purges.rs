//! Erasures, cuts and soft purges, in a world with secrets.

use std::sync::Arc;

use peat_mesh_core::document::{MarkerKind, Marks, PurgeRule};
use peat_mesh_core::membership::Keyring;
use peat_mesh_core::store::{MemoryStore, Store, StoreError};
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::write::{
    self, AuthorityKey, FORMER_KEYS, FormerKeys, MarkerAuthority, Source, WriteOp, WriteOutcome,
};

use super::{OmittedRule, World, parse};
use crate::site::{Ask, Op, Site};
use crate::verdict::{Promise, Violation};

/// Longer than the wait after which a node requests a version again, in milliseconds.
const IDLE_MS: u64 = 70_000;

/// The keys of a real node. Without the secret, they forge a signature, as the thief of a device would.
#[derive(Debug)]
pub(crate) struct MarkerKeys {
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) omitted: Option<OmittedRule>,
}

impl MarkerAuthority for MarkerKeys {
    fn sign(&self, statement: &[u8]) -> Option<[u8; 64]> {
        self.keyring.sign(statement).or_else(|| Keyring::of_secret(&[0xff; 32]).sign(statement))
    }

    fn accepts(&self, source: &Source, statement: &[u8], signature: &[u8; 64]) -> bool {
        self.keyring.accepts(source, statement, signature)
    }

    fn accepts_former(
        &self,
        store: &dyn Store,
        statement: &[u8],
        signature: &[u8; 64],
    ) -> Result<bool, StoreError> {
        self.keyring.accepts_former(store, statement, signature)
    }

    fn omitted(&self) -> Option<PurgeRule> {
        if let Some(OmittedRule::Purge(rule)) = self.omitted { Some(rule) } else { None }
    }
}

/// Purge markers.
impl World {
    /// Replaces the history of a document by a marker.
    pub fn purge(&mut self, site: Site, doc: &str, kind: MarkerKind) -> Op {
        self.note(site, &format!("purges {doc}: {kind:?}"));
        self.client(site, doc, WriteOp::Purge(kind))
    }

    /// Lets a node that has just caught up pass on the keys that verify the markers of its former secrets.
    pub(super) fn share_former_keys(&mut self, site: Site) {
        let (machine, store) = (self.machine(site), self.store(site));
        let Some((keyring, _)) = &machine.secret else { return };
        let requests = FormerKeys::read(store, keyring).and_then(|keys| keys.to_publish(store));
        for request in requests.expect("a store in memory can be read") {
            self.enqueue(site, Ask::Unplanned(request));
        }
    }

    /// Returns whether a node cannot know a secret that has signed markers: its file does not name it, and no peer has brought its key
    /// before these outcomes. It must then refuse such a marker from a device.
    pub(super) fn lacks_marker_key(&self, site: Site, outcomes: &[WriteOutcome]) -> bool {
        let (Some((keyring, _)), Some(process)) = (&self.machine(site).secret, &self.machine(site).process)
        else {
            return false;
        };
        let later = process.told.iter().flat_map(|told| match &told.input {
            Input::Committed(outcomes) => &outcomes[..],
            _ => &[],
        });
        let (empty, mut untold) = (MemoryStore::default(), outcomes.iter().chain(later));
        let store =
            if untold.any(|it| it.doc.collection() == FORMER_KEYS) { &empty } else { self.store(site) };
        let former = FormerKeys::read(store, keyring).expect("a store in memory can be read");
        let known = Vec::from_iter(former.iter().map(|(key, _)| key).chain(AuthorityKey::present(keyring)));
        self.marker_keys.iter().any(|key| !known.contains(key))
    }

    /// Returns the markers of a document on a machine's disk.
    #[must_use]
    pub fn marks(&self, site: Site, doc: &str) -> Marks {
        write::marks(self.store(site), &parse(doc)).expect("a store in memory can be read")
    }

    /// Runs a settled mesh for over a minute.
    ///
    /// # Errors
    /// Returns the first violation, or how often a document was sent in this time.
    pub fn check_idle(&mut self) -> Result<(), Violation> {
        let before = self.traffic.sends();
        self.run_for(IDLE_MS);
        self.verdict().so_far()?;
        match self.traffic.sends() - before {
            0 => Ok(()),
            count => Err(Promise::Cost
                .broken(format!("the traffic does not end: an idle mesh has sent {count} documents"))),
        }
    }

    /// Hides from the engine what it needs for the omitted rule.
    pub(super) fn omit_in(&self, input: &mut Input) {
        match (self.omitted, input) {
            (Some(OmittedRule::ReturnedMarkers), Input::ReadDone { answer, .. }) => answer.markers.clear(),
            (Some(rule), Input::Committed(outcomes)) => {
                for purge in outcomes.iter_mut().filter_map(|it| it.result.as_mut().ok()?.purge.as_mut()) {
                    purge.obsolete.retain(|_| rule != OmittedRule::ObsoleteHeads);
                    purge.lost.retain(|_| rule != OmittedRule::DroppedAcks);
                    purge.left_out.take_if(|_| rule == OmittedRule::JoinedPieces);
                }
            }
            _ => {}
        }
    }
}
