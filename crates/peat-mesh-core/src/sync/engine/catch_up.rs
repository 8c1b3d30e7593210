//! Connects readiness after a start to the peers and to presence.

use super::Engine;
use crate::sync::io::Input;
use crate::sync::replication::catch_up::{CatchUp, StartOptions, StartProgress};

impl Engine {
    /// Makes this node catch up with its peers. Until then it takes no leaves, which would take its data for all there is.
    pub(crate) fn begin_catch_up(&mut self, now_ms: u64, options: StartOptions) {
        let is_empty = self.fingerprints.is_empty();
        self.catch_up = Some(CatchUp::new(now_ms, options, is_empty, self.uplink.is_some()));
    }

    /// Sets whether this node still lacks the settings of its file. It takes no leaves then: their documents would have no rule.
    pub fn set_awaits_apply(&mut self, awaits_apply: bool) {
        self.awaits_apply = awaits_apply;
    }

    /// Finds out whether this node has caught up. Returns `None` if it had before. `is_listed`: discovery has listed all peers
    /// that it knows.
    ///
    /// This visits all known peers, so it is no part of each input. Call it soon after inputs, and at [`Engine::catch_up_wakeup`].
    pub fn advance_catch_up(&mut self, now_ms: u64, is_listed: bool) -> Option<StartProgress> {
        let mut catch_up = self.catch_up.take()?;
        let mut progress = catch_up.advance(now_ms, self.peers(), is_listed, self.presence.peer_starts());
        self.presence.set_start_phase(now_ms, catch_up.phase);
        self.catch_up = (!progress.is_ready).then_some(catch_up);
        if progress.is_ready {
            // Their senders got no answer so far.
            self.intake.retry_unverified(None);
            // A leaf with a sync interval can hang up now.
            progress.input = progress.input.or(self.sleep.interval_ms().map(|_| Input::Tick));
        }
        Some(progress)
    }

    /// Returns the latest time for the next [`Engine::advance_catch_up`]; `None` if only an input can change its result.
    #[must_use]
    pub fn catch_up_wakeup(&self) -> Option<u64> {
        self.catch_up.as_ref()?.wakeup_ms
    }
}
