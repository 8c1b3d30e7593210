//! What a machine makes of its secret file and its data folder at a start, in the order of a real node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use peat_mesh_core::membership::{
    KeptMembership, Keyring, ListRecord, MemberList, MemberRights, NodeKeys, RestartNeed,
};
use peat_mesh_core::{DocId, NodeName};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::site::Machine;
use crate::verdict::Excuse;
use crate::world::OmittedRule;

/// What an admin has given to a machine. It outlasts the disk.
#[derive(Debug)]
pub(crate) struct SecretFile {
    pub(crate) keyring: Arc<Keyring>,
    /// The configured name. An enrolled device can have another one.
    pub(crate) hostname: NodeName,
    /// How many files the machine has had before.
    pub(crate) number: usize,
    /// Whether the program ignores the limits of its own invitation.
    pub(crate) ignores_rights: bool,
}

/// What the simulator has seen a leaf do with one disk and one secret file. No node reads it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeafPast {
    file_number: usize,
    /// The documents that clients have written, and why the leaf can no longer upload one, if the manual allows that.
    pub(crate) written: BTreeMap<DocId, Option<Excuse>>,
    /// The addresses at which a hub has accepted or answered the leaf.
    pub(crate) reached: BTreeSet<SocketAddr>,
}

/// The membership of a running leaf.
#[derive(Debug)]
pub(crate) struct LeafKeeper {
    /// The one with which the node has started.
    pub(crate) running: KeptMembership,
    pub(crate) kept: KeptMembership,
    pub(crate) need: RestartNeed,
}

impl Machine {
    /// Returns whether the node accepts a client's write. A renewed leaf applies its new invitation even before it restarts.
    pub(crate) fn accepts_write(&self, doc: &DocId) -> bool {
        self.client_rights.may_write_document(doc)
            && self.keeper().is_none_or(|keeper| keeper.kept.invited_rights().may_write_document(doc))
    }

    /// Returns the membership of a running leaf.
    pub(crate) fn keeper(&self) -> Option<&LeafKeeper> {
        self.process.as_ref()?.keeper.as_deref()
    }

    /// Sets the name, the keys and the rights of this start.
    pub(crate) fn read_secret_file(&mut self, rng: &mut StdRng) -> Option<Box<LeafKeeper>> {
        let file = self.file.as_ref()?;
        if self.disk.past.file_number != file.number {
            self.disk.past = LeafPast { file_number: file.number, ..LeafPast::default() };
        }
        let stored = self.disk.kept.as_ref().map(|it| KeptMembership::decode(it).expect("a whole file"));
        let is_enrollment = file.keyring.enrollment().is_some();
        let random = if is_enrollment { rng.random() } else { [0; 32] };
        let kept = KeptMembership::at_start(stored, &file.keyring, &file.hostname, &random);
        if let Some(kept) = kept.as_ref().filter(|_| is_enrollment) {
            self.disk.kept = Some(kept.encode().to_vec());
        }
        let keyring = kept.as_ref().and_then(|kept| kept.keyring(&file.keyring));
        let keyring = keyring.map_or_else(|| Arc::clone(&file.keyring), Arc::new);
        self.name = kept.as_ref().map_or(&file.hostname, KeptMembership::name).clone();
        let keys = NodeKeys::new(&keyring, &self.name);
        (self.id, self.rights) = (keys.endpoint_id(), keys.rights());
        self.client_rights = kept.as_ref().map_or_else(|| keys.rights(), KeptMembership::present_rights);
        if file.ignores_rights {
            self.rights = MemberRights::ALL.leaf(self.rights.is_leaf());
        }
        self.secret = Some((keyring, keys));
        let need = RestartNeed::Never;
        kept.map(|kept| Box::new(LeafKeeper { running: kept.clone(), kept, need }))
    }

    /// Returns the member list of this start. The records that do not count now stay on the disk.
    pub(crate) fn read_members(&mut self, omitted: Option<OmittedRule>) -> Option<Arc<MemberList>> {
        let mut list = MemberList::new(&self.secret.as_ref()?.0);
        list.omit(if let Some(OmittedRule::Group(rule)) = omitted { Some(rule) } else { None });
        let mut stored = std::mem::take(&mut self.disk.unused_records);
        if let Some(last) = &self.disk.members {
            let bytes = last.records().map(|it| it.bytes()).chain(last.group_records().map(|it| it.bytes()));
            stored.extend(bytes.map(|bytes| ListRecord::decode(bytes).expect("a stored record")));
        }
        stored.retain(|record| !list.add_any(record) && list.lacks_any(record));
        list.complete_start(&stored);
        self.disk.unused_records = stored;
        let list = Arc::new(list);
        self.disk.members = Some(Arc::clone(&list));
        Some(list)
    }
}
