//! Answers the requests of peers for acks.

use std::collections::HashMap;

use super::Engine;
use super::markers::refuses_ack;
use crate::heads::Heads;
use crate::id::{ConnId, DocId};
use crate::index::fingerprints::HeadsHash;
use crate::sync::io::Effect;
use crate::sync::replication::markers::KnownMarkers;
use crate::sync::replication::rows::RowSync;
use crate::sync::session::Session;
use crate::sync::session::owed_acks::AckWork;
use crate::wire::Frame;

/// Returns whether this node confirms a version that its history does not show: a row that the stored one
/// [holds](crate::write::WriteFate::RowHeld), or changes that its purge markers remove.
fn has_absorbed(rows: &RowSync, markers: &KnownMarkers, doc: &DocId, heads: &Heads) -> bool {
    rows.has_merged(doc, heads) || markers.removes(doc, heads)
}

impl Engine {
    /// Processes a peer's request for an ack.
    pub(super) fn ack_requested(&mut self, now_ms: u64, conn: ConnId, id: u64, doc: DocId, heads: Heads) {
        // The peer must not learn anything about documents that it cannot send to this node.
        if let Some(session) = self.sessions.get_mut(&conn)
            && session.scope.may_receive(&doc)
        {
            if refuses_ack(&self.markers, id, &doc, &heads) {
                return session.reconciler.compare_at_once(now_ms);
            }
            let here = self.fingerprints.state(&doc);
            let pending = self.intake.pending(&session.hello.name);
            let is_absorbed = has_absorbed(&self.rows, &self.markers, &doc, &heads);
            let here = if is_absorbed { Some(HeadsHash::of(&heads)) } else { here };
            let heads = self.markers.unpurged(&doc, &heads).filter(|_| !is_absorbed).unwrap_or(heads);
            let work = session.owed_acks.requested(id, doc, heads, here, pending);
            self.acknowledge(now_ms, conn, work);
        }
    }

    /// Answers the requests that have waited for a commit. `touched` has its new heads.
    pub(super) fn review_owed_acks(&mut self, now_ms: u64, touched: &HashMap<DocId, Heads>) {
        let committed = |(conn, session): (&ConnId, &mut Session)| {
            let pending = self.intake.pending(&session.hello.name);
            let is_absorbed =
                |doc: &DocId, heads: &Heads| has_absorbed(&self.rows, &self.markers, doc, heads);
            (*conn, session.owed_acks.committed(touched, is_absorbed, pending))
        };
        let work: Vec<_> = self.sessions.iter_mut().map(committed).collect();
        for (conn, work) in work {
            self.acknowledge(now_ms, conn, work);
        }
    }

    pub(super) fn acknowledge(&mut self, now_ms: u64, conn: ConnId, work: AckWork) {
        for id in work.confirmed {
            // A peer that does not read its acks gets no more of them.
            if self.sessions.get(&conn).is_some_and(|session| !session.outbox.is_full()) {
                self.send(now_ms, conn, (&Frame::Confirmed { id }).into());
            }
        }
        if !work.reads.is_empty() {
            self.effects.push(Effect::Read { conn, requests: work.reads });
        }
    }
}
