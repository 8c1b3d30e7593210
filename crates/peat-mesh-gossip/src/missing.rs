//! Updates that neighbors announced and this node did not get yet. Limited here, because the protocol has no
//! limit.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use crate::limits;
use crate::wire::{GossipError, GossipId, Hint, UpdateId, hint_of};

#[derive(Debug, Default)]
pub(crate) struct MissingUpdates {
    /// By the first bytes of the hash: when to request the full hash, and from which neighbors.
    hinted: BTreeMap<Hint, (u64, VecDeque<GossipId>)>,
    /// By the full hash: the neighbors that have the update. The protocol has the same table.
    spelled: HashMap<UpdateId, HashSet<GossipId>>,
}

impl MissingUpdates {
    /// Checks that a neighbor may announce this many more updates. Announcements of other neighbors do not count.
    pub(crate) fn check(&self, by: GossipId, more: usize) -> Result<(), GossipError> {
        let max = limits::MISSING_COUNT_MAX;
        if self.hinted.len() + self.spelled.len() + more <= max {
            return Ok(());
        }
        let hinted = self.hinted.values().filter(|(_, keys)| keys.contains(&by)).count();
        let spelled = self.spelled.values().filter(|keys| keys.contains(&by)).count();
        if hinted + spelled + more > max { Err(GossipError::Missing { max }) } else { Ok(()) }
    }

    /// Notes that a neighbor has an update whose hash starts with `hint`.
    pub(crate) fn hinted(&mut self, by: GossipId, hint: Hint, ask_at_ms: u64) {
        let (_, keys) = self.hinted.entry(hint).or_insert_with(|| (ask_at_ms, VecDeque::new()));
        if !keys.contains(&by) {
            keys.push_back(by);
        }
    }

    /// Returns the full hashes to request now, by neighbor. For each one, the next neighbor follows at `again_ms`.
    pub(crate) fn due(&mut self, now_ms: u64, again_ms: u64) -> BTreeMap<GossipId, Vec<Hint>> {
        let mut requests: BTreeMap<GossipId, Vec<Hint>> = BTreeMap::new();
        self.hinted.retain(|hint, (ask_at_ms, keys)| {
            if *ask_at_ms <= now_ms {
                *ask_at_ms = again_ms;
                keys.pop_front().map(|key| requests.entry(key).or_default().push(*hint)).is_some()
            } else {
                true
            }
        });
        requests
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.hinted.values().map(|(ask_at_ms, _)| *ask_at_ms).min()
    }

    pub(crate) fn spelled(&mut self, by: GossipId, id: UpdateId) {
        self.spelled.entry(id).or_default().insert(by);
    }

    pub(crate) fn came(&mut self, id: &UpdateId) {
        self.hinted.remove(&hint_of(id));
        self.spelled.remove(id);
    }

    pub(crate) fn neighbor_gone(&mut self, key: GossipId) {
        self.hinted.retain(|_, (_, keys)| {
            keys.retain(|by| *by != key);
            !keys.is_empty()
        });
        self.spelled.retain(|_, by| {
            by.remove(&key);
            !by.is_empty()
        });
    }
}
