//! A *trial*: a leaf asks its question at each address of its group, while it keeps the hub that it has. So the hubs know whether it can
//! do without its earlier addresses.
//!
//! ```text
//! result  8 list │ 2 worked │ 2 failed │ 1 is relayed
//! order   list of peers │ result
//! ```

use super::fields::UnreadFields;
use super::invitation::{put_peers, read_peers};
use super::question::RenewalAnswer;
use super::{FirstPeer, GROUP_HUBS_COUNT_MAX, KeptMembership};
use crate::id::{EndpointId, NodeName};

const _: () = assert!(GROUP_HUBS_COUNT_MAX <= u16::BITS as usize);

/// Which addresses of its group work for one leaf. Each has the bit of its position in the group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TrialResult {
    /// The hash of the addresses and their version.
    pub(crate) list: u64,
    worked: u16,
    failed: u16,
    /// Whether a relay has led to one of the hubs. A leaf tries that only if no address works.
    pub is_relayed: bool,
}

impl TrialResult {
    pub(super) fn untried(list: u64) -> Self {
        Self { list, ..Self::default() }
    }

    /// Records how the attempt at the address with this position has ended.
    pub fn note(&mut self, position: usize, has_worked: bool) {
        self.worked |= u16::from(has_worked) << position;
        self.failed = (self.failed | 1 << position) & !self.worked;
    }

    /// Returns the result with what another one says about the same list.
    pub(crate) fn joined(self, other: Self) -> Self {
        if self.list != other.list {
            return self;
        }
        let (worked, is_relayed) = (self.worked | other.worked, self.is_relayed || other.is_relayed);
        Self { worked, failed: (self.failed | other.failed) & !worked, is_relayed, ..self }
    }

    /// Returns whether the leaf has reached a hub without a relay.
    #[must_use]
    pub fn is_direct(self) -> bool {
        self.worked != 0
    }

    /// Returns whether the leaf has reached a hub of its group.
    #[must_use]
    pub fn has_way(self) -> bool {
        self.is_direct() || self.is_relayed
    }

    pub(super) fn has_worked(self, position: usize) -> bool {
        self.worked & 1 << position != 0
    }

    /// Returns whether each attempt at the address with this position has failed.
    #[must_use]
    pub fn has_failed(self, position: usize) -> bool {
        self.failed & 1 << position != 0
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let [worked, failed] = [self.worked, self.failed].map(u16::to_be_bytes);
        [&self.list.to_be_bytes()[..], &worked, &failed, &[self.is_relayed.into()]].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = UnreadFields(bytes);
        let (list, [worked, failed]) =
            (fields.number()?, [fields.array()?, fields.array()?].map(u16::from_be_bytes));
        matches!(fields.0, [0 | 1]).then(|| Self { list, worked, failed, is_relayed: fields.0 == [1] })
    }
}

/// The addresses that a leaf is to try.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrialOrder {
    /// All addresses of the group.
    pub hubs: Vec<FirstPeer>,
    /// What is known about them.
    pub known: TrialResult,
}

impl TrialOrder {
    /// Returns the direct addresses that have not worked yet, with their positions.
    pub fn open(&self) -> impl Iterator<Item = (usize, &FirstPeer)> {
        let all = self.hubs.iter().enumerate();
        all.filter(|(position, hub)| hub.address != "relay" && !self.known.has_worked(*position))
    }

    /// Returns whether nothing is left to try.
    pub(crate) fn is_done(&self) -> bool {
        self.known.has_way() && self.open().next().is_none()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_peers(&mut out, &self.hubs);
        out.extend(self.known.encode());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = UnreadFields(bytes);
        let hubs = read_peers(&mut fields).filter(|hubs| hubs.len() <= GROUP_HUBS_COUNT_MAX)?;
        Some(Self { hubs, known: TrialResult::decode(fields.0)? })
    }
}

impl KeptMembership {
    /// Returns whether an answer proves that a key is of the hub with this name, and that this hub would accept the leaf.
    #[must_use]
    pub fn is_welcome(&self, (name, key): (&NodeName, EndpointId), answer: &[u8]) -> bool {
        let is_open =
            |it: RenewalAnswer| !it.turns_away && it.proofs.iter().all(|proof| proof.name() == name);
        RenewalAnswer::decode(answer).is_ok_and(is_open) && self.answered(key, answer).is_ok()
    }
}
