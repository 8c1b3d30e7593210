//! What this node publishes about itself.

use std::collections::BTreeMap;

use rand::{Rng, RngExt};

use super::{Presence, Published};
use crate::id::{Distance, EndpointId};
use crate::limits;
use crate::presence::{self, LinkKind, LinkPurpose, NodeRecord, PathStats, RecordVersion};

impl Presence {
    /// Returns the record that describes this node now.
    pub(super) fn own_record(&self, now_ms: u64, published: &Published) -> Option<NodeRecord> {
        let me = self.own.as_ref()?;
        let link = |(peer, is_heard): (EndpointId, bool)| {
            (
                peer,
                presence::LinkReport {
                    peer: peer.tag(),
                    is_silent: !is_heard,
                    measure: PathStats::default(),
                    kind: self.last_kind(peer),
                },
            )
        };
        let mut links: BTreeMap<EndpointId, presence::LinkReport> =
            self.own_links(published).into_iter().map(link).collect();
        for (conn, known) in &self.links {
            if let Some(link) = links.get_mut(&known.peer) {
                link.measure = known.measure.clone();
                link.kind = published.conns.get(conn).copied().unwrap_or(link.kind);
            }
        }
        let mut links: Vec<presence::LinkReport> = links.into_values().collect();
        let links_total = links.len() as u64;
        // If there are too many links, the silent ones are the most important, then those within the site.
        links.sort_by_key(|link| (!link.is_silent, link.kind.distance == Distance::Far, link.peer));
        links.truncate(limits::LINKS_PER_RECORD_MAX);
        links.sort_by_key(|link| link.peer);
        links.dedup_by_key(|link| link.peer);
        Some(NodeRecord {
            origin: self.me,
            name: me.name.clone(),
            role: me.role.clone(),
            version: me.version.clone(),
            stamp: RecordVersion {
                epoch: me.epoch,
                incarnation: me.incarnation,
                sequence: self.sequence + 1,
            },
            is_here: !self.is_leaving,
            age_ms: 0,
            uptime_ms: now_ms.saturating_sub(me.started_ms),
            links_total,
            links,
        })
    }

    /// Returns the record for a session between a hub and a leaf. It has only their link.
    pub(crate) fn record_for(&self, now_ms: u64, peer: EndpointId, distance: Distance) -> Option<NodeRecord> {
        let kind = LinkKind { distance, purpose: LinkPurpose::Scoped };
        let link =
            presence::LinkReport { peer: peer.tag(), is_silent: false, measure: PathStats::default(), kind };
        Some(NodeRecord {
            links_total: 1,
            links: vec![link],
            ..self.own_record(now_ms, &Published::default())?
        })
    }

    /// Returns the kind of a link while the peer switches between two connections. An unknown link can have a scope.
    fn last_kind(&self, peer: EndpointId) -> LinkKind {
        let last = self.members.latest(self.me).and_then(|record| record.link(peer.tag()));
        last.map_or(LinkKind { distance: Distance::Unknown, purpose: LinkPurpose::Scoped }, |link| link.kind)
    }

    /// Returns whether a record differs from the last one. With far links, new round-trip times and losses count only rarely.
    pub(super) fn is_worth_publishing(&self, now_ms: u64, record: &NodeRecord) -> bool {
        let Some(old) = self.members.latest(self.me) else { return true };
        let mut record = record.clone();
        if self.sites.has_far_links() && now_ms < self.quality_told_ms + limits::PRESENCE_FAR_QUALITY_EVERY_MS
        {
            for (new, old) in record.links.iter_mut().zip(&old.links) {
                if old.measure.rtt_us > 0 && !new.measure.is_another_path(&old.measure) {
                    new.measure = old.measure.clone();
                }
            }
        }
        !record.says_the_same(old)
    }

    pub(super) fn publish(&mut self, now_ms: u64, record: NodeRecord, rng: &mut impl Rng) {
        self.sequence += 1;
        self.quality_told_ms = now_ms;
        self.version += 1;
        self.members.offer(now_ms, record);
        self.is_stale = true;
        let factor = if self.is_quiet() { limits::PRESENCE_FAR_REFRESH_FACTOR } else { 1 };
        let period_ms = factor * self.members.refresh_ms();
        self.refresh_due_ms = now_ms + period_ms - period_ms / 10 + rng.random_range(0..=period_ms / 5);
    }

    /// Queues this node's own record for all connections, or only for new ones.
    pub(super) fn enqueue_own_record(&mut self, all: bool) {
        for link in self.links.values_mut() {
            let first = !std::mem::replace(&mut link.is_greeted, true);
            let is_carried = first || self.is_leaving || self.sites.carries(self.me, link.peer, self.me);
            match &mut link.far {
                _ if !first && !all => {}
                Some(far) if !is_carried => _ = far.withheld.insert(self.me),
                _ => _ = link.pending.insert(self.me),
            }
        }
    }
}
