//! Connects [`Sleep`](crate::sync::topology::sleep) to the engine. A leaf hangs up when its sync is done, and dials again when that is due.
//! A hub tells the interval of the group, and reports when its leaf comes back.

use std::sync::Arc;

use bytes::Bytes;

use super::Engine;
use crate::id::{ConnId, DocId, EndpointId};
use crate::latest::Lifetime;
use crate::membership::{GroupRecord, ListRecord};
use crate::sync::io::{Disconnect, Effect};
use crate::sync::session::Session;
use crate::sync::session::full_store::waiting_complaint;
use crate::sync::session::parting::{PartingOrder, PartingState};
use crate::sync::topology::peers::Thrift;
use crate::sync::topology::retries::{Retry, search_pause_ms_max};
use crate::sync::topology::sleep::SleepView;
use crate::sync::topology::uplink::has_fine_hub;
use crate::sync::view::PeerView;
use crate::wire::{Frame, HubFrame, LeafWarning};
use crate::write::Committed;

/// The cause with which a leaf closes its connection when it hangs up.
pub(super) const HANG_UP_REASON: &str = "the leaf sleeps until its next sync";

fn is_searching(session: &Session) -> bool {
    session.is_hub_refusing() && !session.has_accepted_refusal()
}

fn interval_note(bytes: &[u8]) -> Option<GroupRecord> {
    GroupRecord::decode(bytes).filter(|note| note.interval_ms().is_some())
}

/// At a leaf.
impl Engine {
    /// Sets the sync interval of this device, in milliseconds. With 0 it stays connected, and with `None` its group decides.
    pub(crate) fn set_sync_interval(&mut self, interval_ms: Option<u64>) {
        self.sleep.own_ms = interval_ms.filter(|_| self.uplink.is_some());
    }

    /// Returns the schedule of this node; `None` unless it is a leaf with a sync interval.
    #[must_use]
    pub fn sleep(&self) -> Option<SleepView> {
        self.sleep.interval_ms()?;
        let has_hope = self.peers.reachable().any(|hub| self.peers.failures(hub) == 0);
        self.sleep.view(!self.sleep.is_asleep() && !self.is_accepted() && has_hope)
    }

    /// Returns whether a hub has accepted this leaf.
    fn is_accepted(&self) -> bool {
        self.sessions.values().any(|session| session.scope.is_settled())
    }

    /// Returns the note with the sync interval of this leaf's group, or no bytes if there is none. A leaf stores the note, because it
    /// must know its interval even if it cannot reach a hub after a restart.
    #[must_use]
    pub fn interval_note(&self) -> &[u8] {
        self.sleep.note.as_ref().map_or(&[], |note| note.bytes())
    }

    pub(super) fn sleep_wakeup(&self) -> Option<u64> {
        self.sleep.interval_ms()?;
        let steps = self.sessions.values().filter_map(|session| session.parting.wakeup_ms);
        steps.chain(self.sleep.next_wakeup()).min()
    }

    /// Plans the next sync for a write of a client.
    pub(super) fn note_unsent(&mut self, now_ms: u64, doc: &DocId, written: &Committed) {
        if self.sleep.interval_ms().is_none() {
            return;
        }
        self.sleep.has_unsent = true;
        self.sessions.values_mut().for_each(|session| session.parting.written_count += 1);
        let Some(half_life_ms) = written.half_life_ms else { return };
        self.sleep.hurry(now_ms, now_ms.saturating_add(half_life_ms.saturating_sub(self.clocks.now_ms())));
        if let Some(ttl_ms) = Lifetime::read(&written.new).and_then(Lifetime::ttl_ms) {
            self.sleep.note_ttl(now_ms, doc.collection(), ttl_ms);
        }
    }

    /// Ends the sleep, or takes the next steps towards it.
    pub(super) fn run_sleep(&mut self, now_ms: u64) {
        let Some(uplink) = &mut self.uplink else { return };
        self.sleep.follow_clock(now_ms, self.clocks.reading.running_ms);
        self.sleep
            .follow_system_clock(now_ms, self.clocks.state().is_some_and(|it| it.is_system_clock_wrong()));
        if self.sleep.wake_if_due(now_ms) {
            if self.sleep.is_needed() {
                self.hub_search.hurry();
            }
            uplink.wake(now_ms, &mut self.rng);
        }
        self.run_retries(now_ms);
        if self.sleep.interval_ms().is_none() && !self.sessions.values().any(|it| it.parting.is_announced()) {
            return;
        }
        for conn in self.conns() {
            while let Some(order) = self.next_parting_order(now_ms, conn) {
                self.obey_parting(now_ms, conn, order);
            }
        }
    }

    /// Lengthens the pauses between dials while a sync keeps failing, and ends a pause when that is due.
    fn run_retries(&mut self, now_ms: u64) {
        let (has_hub, searches_count) = (self.is_accepted(), self.sleep.retries.searches_count);
        let retry = self.sleep.retry(now_ms, has_hub, &mut self.rng);
        self.peers.thrift = self.sleep.interval_ms().and_then(|interval_ms| {
            let pause_ms = self.sleep.retries.pause_ms(now_ms, interval_ms)?;
            Some(Thrift { pause_ms, refused_ms_max: search_pause_ms_max(interval_ms) })
        });
        match retry {
            Some(Retry::Search) => self.peers.end_pauses(now_ms),
            Some(Retry::Early) => {
                self.groups.refresh.iter_mut().for_each(|refresh| refresh.end_pauses(now_ms));
                self.peers.dial_early(now_ms, self.sleep.retries.searches_count > searches_count)
            }
            None => {}
        }
    }

    fn next_parting_order(&mut self, now_ms: u64, conn: ConnId) -> Option<PartingOrder> {
        let session = self.sessions.get_mut(&conn)?;
        session.parting.is_given_up = session.is_hub_refusing() && self.sleep.gives_up(now_ms);
        let (is_held, owes_receipt) = (self.needs_hub(now_ms), self.receipts.is_owed(now_ms));
        let session = self.sessions.get_mut(&conn)?;
        session.part(
            now_ms,
            PartingState { is_held, owes_receipt, pending: self.intake.pending(&session.hello.name) },
        )
    }

    /// Returns whether this leaf stays for something other than documents and files.
    fn needs_hub(&self, now_ms: u64) -> bool {
        self.sleep.interval_ms().is_none()
            || self.sleep.is_needed()
            || self.catch_up.is_some()
            || self.drain.has_begun()
            || self.sessions.len() > 1
            || self.peers.is_dialing()
            || !self.sessions.values().any(|it| it.parting.is_given_up)
                // The leaf looks for another hub after a while.
                && (!has_fine_hub(now_ms, &self.sessions, &self.presence) || self.sessions.values().any(is_searching))
            || self.clocks.holds_rows() && !self.clocks.is_stalled()
            || self.groups.is_busy(now_ms)
            || self.withdrawals.is_busy(now_ms)
            || self.evictions.is_busy()
    }

    fn obey_parting(&mut self, now_ms: u64, conn: ConnId, order: PartingOrder) {
        match order {
            PartingOrder::FinishFiles => self.effects.push(Effect::FinishFiles { conn }),
            PartingOrder::RenewReceipt => {
                self.receipts.hurry(now_ms);
                self.draft_receipt(now_ms);
            }
            PartingOrder::Announce => {
                let sleep_ms = self.sleep.plan(self.sleep.interval_ms().unwrap_or_default(), &mut self.rng);
                self.say(now_ms, conn, &Frame::Hubs(HubFrame::Sleep(sleep_ms.div_ceil(1_000))));
                if let Some(session) = self.sessions.get_mut(&conn) {
                    session.confirm_parting(now_ms, sleep_ms);
                }
            }
            PartingOrder::Stay => self.say(now_ms, conn, &Frame::Hubs(HubFrame::Sleep(0))),
            PartingOrder::HangUp(sleep_ms) => {
                self.sleep.unfinished = self.unfinished(conn).map(Arc::new);
                let why = Disconnect::Unavailable(HANG_UP_REASON.to_owned());
                self.closed(now_ms, conn, why.clone());
                self.close(conn, why);
                // The hub is not lost, so this is neither a failure nor a partition.
                self.peers.rest(now_ms);
                self.hub_search.end(now_ms);
                self.presence.remove_others();
                self.uplink.iter_mut().for_each(|uplink| uplink.rest());
                self.sleep.begin(now_ms, sleep_ms);
            }
        }
    }

    /// Returns the view of a hub with which documents wait for a cause that the next sync will meet again.
    fn unfinished(&self, conn: ConnId) -> Option<PeerView> {
        let session = self.sessions.get(&conn)?;
        let mut view = self.peers().into_iter().find(|view| view.conn == Some(conn))?;
        let unstored = || self.unstored.reason(&session.hello.name).map(waiting_complaint);
        let complaint =
            session.full_store.complaint().or_else(|| session.refusal_complaint()).or_else(unstored);
        view.last_error = complaint.filter(|_| !view.in_sync);
        let waits = !view.lost_settings.is_empty() || view.warnings.has(LeafWarning::OverShare);
        (waits || view.last_error.is_some()).then_some(view)
    }

    /// Shows a hub that has accepted this leaf the note with its interval. A hub from a backup can lack that.
    pub(super) fn show_interval(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(note) = &self.sleep.note {
            self.say(now_ms, conn, &Frame::Hubs(HubFrame::Interval(note.bytes().clone())));
        }
    }

    pub(crate) fn interval_told(&mut self, bytes: &[u8]) {
        self.sleep.note = interval_note(bytes);
    }
}

/// At a hub.
impl Engine {
    pub(super) fn interval_shown(&mut self, now_ms: u64, conn: ConnId, bytes: &[u8]) {
        let Some(note) = interval_note(bytes) else { return };
        self.groups.intervals.insert(conn, Bytes::copy_from_slice(note.body()));
        let record = ListRecord::Group(note);
        // A note of a former secret is no forgery.
        if self.members().is_some_and(|list| list.lacks_any(&record) && list.trusts(&record)) {
            self.learn(now_ms, None, vec![record]);
        }
    }

    /// Tells a leaf with the standing of this hub the interval of its group, unless it has that.
    pub(super) fn tell_interval(&mut self, now_ms: u64, conn: ConnId, leaf: EndpointId) {
        let note = self.members().and_then(|list| list.interval_note(&list.place(leaf)?.group));
        let body = note.map_or(&[][..], GroupRecord::body);
        if body != self.groups.intervals.get(&conn).map_or(&[][..], |known| known) {
            let frame = HubFrame::Interval(note.map(GroupRecord::bytes).cloned().unwrap_or_default());
            let body = Bytes::copy_from_slice(body);
            self.groups.intervals.insert(conn, body);
            self.leaves.wake_key(leaf, &mut self.sessions);
            self.say(now_ms, conn, &Frame::Hubs(frame));
        }
    }

    pub(super) fn sleep_told(&mut self, conn: ConnId, secs: u64) {
        if let Some(reporter) = &mut self.reporter {
            reporter.watch(conn).sleep_secs = Some(secs).filter(|secs| *secs > 0);
        }
    }
}
