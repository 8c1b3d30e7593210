//! Connects mirrors and offers to the engine.

use super::Engine;
use crate::heads::Heads;
use crate::id::{ConnId, DocId};
use crate::index::fingerprints::{Fingerprints, HeadsHash, IdHash, Mirror};
use crate::read::ReadRequest;
use crate::sync::io::Effect;
use crate::sync::session::Session;
use crate::sync::session::mirror::CHECKS_COUNT_MAX;
use crate::sync::session::reconcile::ReconcileReply;
use crate::wire::{Frame, Want};

impl Engine {
    /// Gives a session with a limited device its mirror, as soon as the scope is known.
    pub(super) fn begin_mirror(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|it| it.uses_mirrors()) else { return };
        // A row that only the mirror lacks must never look deleted, so the device does not wait for the frame.
        session.one_way.peer_has_mirror |= self.roster.as_ref().is_some_and(|roster| roster.has_own_limits())
            && session.scope.has_only_sent();
        if !session.one_way.is_peer_limited || !session.scope.has_only_received() {
            return;
        }
        let (scope, mirrors) = (session.scope.hash(), &mut self.fingerprints.mirrors);
        if mirrors.get(&session.peer).is_none_or(|mirror| mirror.scope != scope) {
            mirrors.insert(session.peer, Mirror { scope, documents: Fingerprints::default() });
        }
        session.one_way.has_mirror = true;
        self.say(now_ms, conn, &Frame::Mirror);
    }

    pub(super) fn end_mirror(&mut self, session: &Session) {
        if !session.one_way.is_peer_limited {
            self.fingerprints.mirrors.remove(&session.peer);
        }
    }

    /// Makes a deleted or expired row differ in all mirrors that have it. The request for it tells its writer about the end.
    pub(super) fn doubt_mirrors(&mut self, doc: &DocId, heads: &Heads) {
        let mirrors = self.fingerprints.mirrors.values_mut().map(|mirror| &mut mirror.documents);
        mirrors.filter(|mirror| mirror.state(doc).is_some()).for_each(|mirror| mirror.set(doc, heads));
    }

    /// Processes the offers in a frame. Returns what is left of the frame.
    pub(super) fn take_offers(&mut self, now_ms: u64, conn: ConnId, mut frame: Frame) -> Option<Frame> {
        let (Frame::Want(wants), Some(session)) = (&mut frame, self.sessions.get_mut(&conn)) else {
            return Some(frame);
        };
        let offers: Vec<Want> = wants.extract_if(.., |want| session.is_mirrored(&want.doc)).collect();
        if offers.is_empty() {
            return Some(frame);
        }
        let is_empty = wants.is_empty();
        session.received(now_ms, &Frame::Want(Vec::new()));
        session.allowance.received(&Frame::Want(Vec::new()), true);
        session.reconciler.difference_found(now_ms);
        let (mut reply, mut fetched, mut requests) = (ReconcileReply::default(), Vec::new(), Vec::new());
        for Want { doc, heads, .. } in offers {
            let (at, theirs) = (IdHash::of(&doc), HeadsHash::of(&heads));
            let is_held = match self.fingerprints.state(&doc) {
                None => {
                    fetched.push(at);
                    continue;
                }
                Some(mine) if mine == theirs => true,
                Some(mine) if doc.is_row() => {
                    session.one_way.merged.remove(&at) == Some((heads.version(), mine))
                }
                Some(_) => {
                    requests.push(ReadRequest::Offered { doc, heads });
                    continue;
                }
            };
            session.take_offer(now_ms, &mut self.fingerprints, (doc, heads, is_held), &mut reply);
        }
        reply.frames.extend((!fetched.is_empty()).then_some(Frame::Fetch(fetched)));
        requests.truncate(CHECKS_COUNT_MAX.saturating_sub(session.one_way.checks_count));
        session.one_way.checks_count += requests.len();
        self.effects.extend((!requests.is_empty()).then_some(Effect::Read { conn, requests }));
        self.reply(now_ms, conn, reply);
        (!is_empty).then_some(frame)
    }

    /// Processes offers that were looked up in the store.
    pub(super) fn offers_checked(&mut self, now_ms: u64, conn: ConnId, offers: Vec<(DocId, Heads, bool)>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        session.one_way.checks_count = session.one_way.checks_count.saturating_sub(offers.len());
        session.reconciler.difference_found(now_ms);
        let mut reply = ReconcileReply::default();
        offers
            .into_iter()
            .for_each(|offer| session.take_offer(now_ms, &mut self.fingerprints, offer, &mut reply));
        self.reply(now_ms, conn, reply);
    }
}
