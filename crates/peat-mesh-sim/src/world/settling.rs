//! Ends faults, and waits until the nodes have nothing left to do.

use peat_mesh_core::limits::BACKOFF_MS_MAX;
use peat_mesh_core::sync::{PeerState, PeerView, SyncVerdict};

use super::run::{Event, is_work};
use super::{World, checks};
use crate::site::Site;
use crate::verdict::{Promise, Violation};

/// Nodes must be quiet within this time after the last fault, in milliseconds.
const SETTLED_MS_MAX: u64 = 300_000;
/// Time between two looks at the nodes, in milliseconds.
const LOOK_MS: u64 = 1_000;
/// A sync that ends sooner after a change may have compared before it, in milliseconds.
const SYNC_MS: u64 = 5_000;

/// A device that is no leaf differs from its hubs for good if they have lost a setting that it has. Its connection counts as compared
/// after this time without a change, in milliseconds.
const DIFFERENT_MS: u64 = 60_000;

/// The end of faults.
impl World {
    /// Restores all links, frees all disks, starts all nodes, and lets them take all collections.
    pub(crate) fn end_outages(&mut self) {
        // An earlier sync proves nothing.
        self.changed_ms = self.changed_ms.max(self.now_ms());
        self.heal_all();
        for site in self.sites() {
            self.machines[site.0].commits_left = None;
            self.store(site).free_disk();
            self.restart(site);
            if self.machine(site).process.as_ref().is_some_and(|process| process.taken.names().is_some()) {
                self.take(site, "*");
            }
        }
    }

    /// Lets all commits succeed that were due to fail.
    pub(crate) fn end_disk_failures(&mut self) {
        for site in self.sites() {
            self.set_disk_failing(site, false);
            self.store(site).end_failures();
        }
    }

    /// Runs until these nodes are quiet: no commit, repair or redial is pending, and all that are connected have compared since their
    /// last change.
    ///
    /// `check` is for what nodes only do after a timer, such as sending a receipt. The run continues until that holds, too.
    ///
    /// # Errors
    /// Returns a fault that was found meanwhile, or what is still missing at the deadline.
    pub(crate) fn settle<S: AsMut<Self>>(
        scenario: &mut S,
        sites: &[Site],
        mut check: impl FnMut(&mut S) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let since_ms = scenario.as_mut().now_ms();
        let mut limit_ms = SETTLED_MS_MAX;
        loop {
            let world = scenario.as_mut();
            world.run_for(LOOK_MS);
            world.verdict().so_far()?;
            // The manual says that a single document which didn't fit is retried after pauses of up to 30 minutes.
            if world.now_ms() >= since_ms + SETTLED_MS_MAX && world.has_rejected() {
                limit_ms = SETTLED_MS_MAX + BACKOFF_MS_MAX;
            }
            let (unrest, is_late) = (world.unrest(sites, since_ms), world.now_ms() >= since_ms + limit_ms);
            if unrest.is_some() && !is_late {
                continue;
            }
            match (check(scenario), unrest) {
                (Ok(()), None) => return Ok(()),
                (Ok(()), Some((site, what))) => {
                    let world = scenario.as_mut();
                    let (name, mut peers) = (world.name(site), world.peers(site));
                    peers.extend(world.leaves(site));
                    peers.retain(|view| !view.sync.in_sync);
                    let text = format!("{name} {what} after {limit_ms} ms: {peers:?}");
                    return Err(Promise::Convergence.broken(text));
                }
                (Err(violation), _) if is_late => return Err(violation),
                (Err(_), _) => {}
            }
        }
    }

    /// Runs until all nodes are quiet.
    pub(crate) fn settle_all(&mut self) -> Result<(), Violation> {
        let sites = self.sites();
        Self::settle(self, &sites, |_| Ok(()))
    }

    /// Runs until all nodes are quiet, and have the same documents.
    pub(crate) fn settle_converged(&mut self) -> Result<(), Violation> {
        let sites = self.sites();
        Self::settle(self, &sites, |world| {
            checks::difference(world).map_or(Ok(()), |what| Err(Promise::Convergence.broken(what)))
        })
    }

    /// Returns whether a node may still pause a document that did not fit on its disk.
    fn has_rejected(&self) -> bool {
        self.machines.iter().flat_map(|it| &it.process).any(|it| it.has_rejected)
    }

    /// Returns a node that is not quiet, and why. The faults have ended by `since_ms`.
    fn unrest(&self, sites: &[Site], since_ms: u64) -> Option<(Site, &'static str)> {
        let is_pending = |event: &Event| is_work(event) && !matches!(event, Event::DialFails { .. });
        if self.now_ms() < self.changed_ms + LOOK_MS || self.agenda.any(is_pending) {
            return Some((sites[0], "or another node still has commits, reads or handshakes"));
        }
        sites
            .iter()
            .filter(|site| self.is_up(**site))
            .find_map(|site| Some((*site, self.unrest_of(*site, sites, since_ms)?)))
    }

    fn unrest_of(&self, site: Site, sites: &[Site], since_ms: u64) -> Option<&'static str> {
        if self.net.ends_of(site).into_iter().any(|conn| !self.net.is_through(conn)) {
            return Some("has not noticed that a connection is broken");
        }
        let is_reachable =
            |peer: Site| sites.contains(&peer) && self.is_up(peer) && self.net.reaches(site, peer);
        let mut views = self.peers(site);
        if self.machine(site).rights.is_leaf() {
            let has_hub = views.iter().any(|view| view.conn.is_some());
            // A document that did not fit on a disk stays behind until its pause ends. No pause begins after the faults.
            let has_left_some = self.has_rejected()
                && self.now_ms() < self.changed_ms.min(since_ms) + BACKOFF_MS_MAX
                && views.iter().all(|view| view.last_in_step_ms < Some(self.changed_ms));
            let has_slept = !self.machine(site).needs_hub
                && !has_left_some
                && self.has_synced_since(site, self.changed_ms + SYNC_MS);
            if has_slept || !self.net.neighbors(site).into_iter().any(is_reachable) {
                return None;
            }
            if !has_hub || self.sleep(site).is_some() && !self.machine(site).needs_hub {
                return Some("finishes no sync");
            }
        } else if views.iter().any(|view| {
            let is_missed = |peer| is_reachable(peer) && self.connections(site, peer) == 0;
            matches!(view.state, PeerState::Dialing | PeerState::Waiting)
                && self.dial_target(site, view.peer).is_some_and(is_missed)
        }) {
            return Some("has not reached a peer");
        }
        let is_meshed =
            |site: Site| self.machine(site).rights.are_limited() && !self.machine(site).rights.is_leaf();
        let may_differ = |view: &PeerView| {
            let peer = view.conn.and_then(|conn| self.net.far_end(conn));
            let quiet_ms = self.now_ms().saturating_sub(self.changed_ms.max(view.since_ms));
            quiet_ms >= DIFFERENT_MS && (is_meshed(site) || peer.is_some_and(|it| is_meshed(it.site)))
                // With a paused collection, a view never says that the others are in sync.
                || quiet_ms >= 2 * SYNC_MS && view.has_paused() && !self.machine(site).rights.is_leaf()
        };
        let is_behind = |view: &PeerView| {
            view.conn.is_some() && !view.sync.in_sync && view.verdict_since(u64::MAX) == SyncVerdict::Behind
        };
        // A leaf does not know what its hub has got since they last compared.
        views.extend(self.leaves(site));
        views.iter().any(|view| is_behind(view) && !may_differ(view)).then_some("is not in sync")
    }
}

impl AsMut<Self> for World {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}
