//! Connects mirrors and offers to the engine.

use super::Engine;
use crate::heads::Heads;
use crate::id::{ConnId, DocId};
use crate::sync::io::Effect;
use crate::wire::Frame;

impl Engine {
    /// Makes a deleted or expired row differ in all mirrors that have it. The request for it tells its writer about the end.
    pub(super) fn doubt_mirrors(&mut self, doc: &DocId, heads: &Heads) {
        let mirrors = self.fingerprints.mirrors.values_mut().map(|mirror| &mut mirror.documents);
        for mirror in mirrors.filter(|mirror| mirror.state(doc).is_some()) {
            mirror.set(doc, heads);
        }
        self.sessions.values_mut().for_each(|session| session.one_way.forget_merge(doc));
    }

    /// Processes the offers in a frame. Returns what is left of the frame.
    pub(super) fn take_offers(&mut self, now_ms: u64, conn: ConnId, mut frame: Frame) -> Option<Frame> {
        let (Frame::Want(wants), Some(session)) = (&mut frame, self.sessions.get_mut(&conn)) else {
            return Some(frame);
        };
        let offers = session.take_offers(wants);
        if offers.is_empty() {
            return Some(frame);
        }
        let is_empty = wants.is_empty();
        let is_limited = session.one_way.is_peer_limited;
        let to_look_up = |doc: &DocId, heads: &Heads| self.markers.to_look_up(doc, heads, is_limited);
        let (reply, requests) = session.offered(now_ms, &mut self.fingerprints, offers, to_look_up);
        self.effects.extend((!requests.is_empty()).then_some(Effect::Read { conn, requests }));
        self.reply(now_ms, conn, reply);
        (!is_empty).then_some(frame)
    }
}
