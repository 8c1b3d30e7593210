//! Reports of nodes that were lost, were found, joined or left.

use super::Presence;
use crate::limits;
use crate::presence::MembershipChange;
use crate::sync::io::{Event, PeerRef};

impl Presence {
    /// Returns reports of nodes that were lost, were found, joined or left since the last report.
    pub(super) fn changes(&mut self, now_ms: u64) -> Vec<Event> {
        let mut events = Vec::new();
        let turns = self.members.turns(self.me);
        let (reachable, unreachable) = self.members.counts(self.me);
        let (mut lost, mut found) = (Vec::new(), Vec::new());
        let (mut lost_ms, mut found_ms) = (i64::MAX, i64::MAX);
        for (number, (node, turn)) in turns.into_iter().enumerate() {
            let since_ms = self.members.told(node);
            let Some(record) = self.members.latest(node) else { continue };
            let node = PeerRef { node, name: record.name.clone() };
            let on_clock = |ms: i64| u64::try_from(ms).unwrap_or_default();
            let event = match turn {
                MembershipChange::Came => Event::NodeReachable { node, after_ms: None },
                MembershipChange::Left => Event::NodeLeft { node },
                MembershipChange::Lost => {
                    lost.push(node.clone());
                    lost_ms = lost_ms.min(since_ms);
                    Event::NodeUnreachable { node, since_ms: on_clock(since_ms) }
                }
                MembershipChange::Found { lost_ms } => {
                    found.push(node.clone());
                    found_ms = found_ms.min(lost_ms);
                    Event::NodeReachable { node, after_ms: Some(on_clock(now_ms as i64 - lost_ms)) }
                }
            };
            if number < limits::PARTITION_NAMES_MAX {
                events.push(event);
            }
        }
        let (lost_count, found_count) = (lost.len(), found.len());
        lost.truncate(limits::PARTITION_NAMES_MAX);
        found.truncate(limits::PARTITION_NAMES_MAX);
        if lost_count > 0 {
            let since_ms = u64::try_from(lost_ms).unwrap_or_default();
            events.push(Event::Partition {
                nodes: lost,
                count: lost_count,
                since_ms,
                reachable,
                unreachable,
            });
        }
        if found_count > 0 {
            let after_ms = u64::try_from(now_ms as i64 - found_ms).unwrap_or_default();
            events.push(Event::Healed { nodes: found, count: found_count, after_ms, reachable, unreachable });
        }
        events
    }
}
