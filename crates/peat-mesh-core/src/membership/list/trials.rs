//! What hubs know about the ways from a leaf to the hubs of its group. A [trial](crate::membership::trial) counts for one version of the
//! addresses, because an address that worked a year ago proves nothing today.

use super::{GroupRule, MemberList};
use crate::id::{EndpointId, NodeName};
use crate::membership::group::GroupPart;
use crate::membership::group_note::{AddressHash, TRIAL_NOTE, short_hash};
use crate::membership::group_record::{PLACE, group_subject};
use crate::membership::{Group, GroupFact, GroupNote, GroupRecord, TrialOrder, TrialResult};

impl MemberList {
    /// Returns the group of a leaf, and an empty result for its present addresses; `None` if it has none.
    fn untried(&self, key: EndpointId) -> Option<(&Group, TrialResult)> {
        let record = self.winner(group_subject(self.place(key)?.group.as_str()))?;
        let group = record.group().filter(|group| !group.hubs.is_empty())?;
        let list = [&record.version_of(GroupPart::Hubs).to_be_bytes()[..], &group.bytes_of(GroupPart::Hubs)]
            .concat();
        Some((group, TrialResult::untried(short_hash(&list))))
    }

    /// Returns the last result of a leaf, which can be about earlier addresses.
    pub(super) fn last_trial(&self, key: EndpointId) -> Option<TrialResult> {
        if let GroupNote::Trial(_, result) = self.note((TRIAL_NOTE, key.0))? { Some(*result) } else { None }
    }

    /// Returns the result of a leaf for the present addresses of its group.
    #[must_use]
    pub fn trial(&self, key: EndpointId) -> Option<TrialResult> {
        self.last_trial(key).filter(|last| self.untried(key).is_some_and(|(_, it)| it.list == last.list))
    }

    /// Returns what a leaf must still try.
    pub(crate) fn trial_order(&self, key: EndpointId) -> Option<TrialOrder> {
        let (group, untried) = self.untried(key)?;
        let known = self.trial(key).unwrap_or(untried);
        let mut direct = group.hubs.iter().enumerate().filter(|(_, hub)| !hub.is_relay());
        (!known.has_way() || direct.any(|(position, _)| !known.has_worked(position)))
            .then(|| TrialOrder { hubs: self.keyring.peers_at(&group.hubs), known })
    }

    /// Signs what a leaf reports about the present addresses of its group, unless the list has that already.
    pub(crate) fn note_trial(
        &self,
        key: EndpointId,
        result: TrialResult,
        now_ms: u64,
    ) -> Option<GroupRecord> {
        self.untried(key).filter(|(_, it)| it.list == result.list)?;
        let known = self.trial(key);
        let joined = Some(result.joined(known.unwrap_or(result))).filter(|it| Some(*it) != known)?;
        self.sign_edit(GroupFact::Note(GroupNote::Trial(key, joined)), now_ms).ok()
    }

    /// Signs that a leaf has needed a relay to reach a hub of its group, so that it must prove its addresses again.
    pub(crate) fn note_relayed(&self, key: EndpointId, hub: &NodeName, now_ms: u64) -> Option<GroupRecord> {
        let (group, mut result) = self.untried(key)?;
        self.trial(key).filter(|known| known.is_direct() && group.hubs.iter().any(|it| it.name == *hub))?;
        result.is_relayed = true;
        self.sign_edit(GroupFact::Note(GroupNote::Trial(key, result)), now_ms).ok()
    }

    /// Returns the addresses that the group of a leaf has dropped since the leaf has joined it.
    fn dropped_for(&self, key: EndpointId) -> impl Iterator<Item = AddressHash> {
        let placed = self.winner((PLACE, key.0)).map_or(0, GroupRecord::version);
        let dropped =
            self.place(key).and_then(|place| self.hubs_note(&place.group)).map(|note| &note.dropped);
        dropped
            .into_iter()
            .flatten()
            .filter(move |(_, version)| *version >= placed)
            .map(|(address, _)| *address)
    }

    /// Returns whether a leaf can depend on an address that its group does not have. Without a result, any dropped address counts.
    #[must_use]
    pub fn lacks_way(&self, key: EndpointId) -> bool {
        let Some((_, untried)) = self.untried(key).filter(|_| self.follows(GroupRule::ProvedAddress)) else {
            return false;
        };
        let trial = self.last_trial(key).filter(|last| last.list == untried.list);
        trial.map_or_else(|| self.dropped_for(key).next().is_some(), |it| !it.has_way())
    }
}
