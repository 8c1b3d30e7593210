//! Tells a device which of its purge markers a node with the secret cannot verify, and lets the device give them up.

use std::sync::Arc;

use bytes::Bytes;

use super::Engine;
use crate::document::UnverifiedMarkers;
use crate::id::{ConnId, DocId};
use crate::index::fingerprints::IdHash;
use crate::limits;
use crate::sync::io::Effect;
use crate::sync::view::PeerState;
use crate::wire::{Frame, UNVERIFIED_COUNT_MAX};
use crate::write::{Committed, Source, WriteError, WriteOp, WriteOptions, WriteRequest};

impl Engine {
    /// Answers changes that the writer has refused for their markers. Must be called after the intake has seen the result.
    pub(super) fn tell_unverified(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        doc: &DocId,
        result: &Result<Committed, WriteError>,
    ) {
        let Err(WriteError::Refused { chunks: Some(chunks), .. }) = result else { return };
        let (Some(markers), Some(roster)) = (&chunks.unverified, &self.roster) else { return };
        // An absent hub can have the marker. It would drop a write on top of the named ones, and all that follow.
        let misses_hub = self.misses_hub();
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        // Until this node has caught up, a peer can still bring the key or the marker.
        if !roster.has_own_secret() || self.catch_up.is_some() {
            return;
        }
        if session.outbox.is_full() {
            return self.intake.retry(IdHash::of(doc));
        }
        let is_sent = !misses_hub
            && session.scope.may_send(doc)
            && markers.named.len() <= limits::CHANGES_FRAME_BYTES_TARGET;
        let markers = Arc::new(UnverifiedMarkers {
            ids: markers.ids.iter().copied().take(UNVERIFIED_COUNT_MAX).collect(),
            has_named: markers.has_named,
            named: if is_sent { markers.named.clone() } else { Bytes::new() },
        });
        session.outbox.wait((&Frame::Unverified { doc: doc.clone(), markers }).into());
        self.pump(now_ms, conn);
    }

    /// Returns whether this node tries in vain to reach a peer that has no invitation.
    fn misses_hub(&self) -> bool {
        let has_secret = |peer| {
            self.members().is_some_and(|list| list.invitation(peer).is_none() && !list.is_revoked(peer))
        };
        let is_missed = |state| matches!(state, PeerState::Dialing | PeerState::Waiting);
        self.peers.views().iter().any(|view| is_missed(view.state) && has_secret(view.peer))
    }

    /// Obeys only a peer with the secret. Otherwise, a stolen device could undo the erasures of another one.
    pub(super) fn give_up_markers(&mut self, conn: ConnId, doc: DocId, markers: Arc<UnverifiedMarkers>) {
        let (Some(session), Some(roster)) = (self.sessions.get(&conn), &self.roster) else { return };
        if roster.has_own_secret() || !roster.has_secret(conn) || doc.is_row() || doc.is_setting() {
            return;
        }
        let name = session.hello.name.clone();
        self.intake.expect(&name, 1);
        let source = Source::Peer {
            conn,
            name,
            audience: [].into(),
            repair: false,
            met: Arc::default(),
            is_authority: false,
        };
        let options = WriteOptions { gives_up: Some(markers), ..WriteOptions::default() };
        let request = WriteRequest::new(doc, WriteOp::Merge(Bytes::new()), source).with(options);
        self.effects.push(Effect::Replace(vec![request]));
    }

    /// Must be called for each result of a commit.
    pub(super) fn review_unverified(&mut self, now_ms: u64, doc: &DocId, written: &Committed) {
        let Some(purge) = &written.purge else { return };
        if purge.has_removed {
            // An admin has repeated an erasure, so the device can give up its marker now.
            self.intake.retry(IdHash::of(doc));
        }
        if purge.has_given_up {
            self.markers.forget_obsolete();
            self.acks.marker_added(doc, &written.heads, purge, &self.sessions);
            self.compare_soon(now_ms);
        }
    }
}
