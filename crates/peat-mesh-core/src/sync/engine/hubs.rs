//! What hubs decide for their leaves: the exchange of lineages and anchors, and the documents by which a leaf is ahead.

use std::sync::Arc;

use super::Engine;
use crate::id::ConnId;
use crate::index::fingerprints::HeadsHash;
use crate::read::{HubVersion, Surplus, SurplusFate};
use crate::sync::io::Effect;
use crate::sync::replication::anchors;
use crate::sync::session::role::SessionRole;
use crate::sync::topology::reports::shares_reports;
use crate::wire::{Frame, HubFrame};
use crate::write::{Source, WriteOp, WriteOptions, WriteRequest, drop_id};

impl Engine {
    /// Returns the role of a session that carries [`HubFrame`]s.
    fn hub_role(&self, conn: ConnId) -> Option<SessionRole> {
        let session = self.sessions.get(&conn)?;
        let is_trusted = session.lets_hub_decide() || shares_reports(self.roster.as_ref(), conn, session);
        is_trusted.then_some(session.role)
    }

    /// Sends the frames that come before a probe, or before the answer to one.
    pub(super) fn tell_hub_frames(&mut self, now_ms: u64, conn: ConnId) {
        let Some(role) = self.hub_role(conn) else { return };
        self.learn_lineages(now_ms, conn, None);
        self.order_drop(now_ms, conn);
        let Some(session) = self.sessions.get_mut(&conn).filter(|it| !it.outbox.is_full()) else { return };
        let clock_ms = self.clocks.now_ms();
        let lineages = &mut self.rows.lineages;
        let frames = match role {
            SessionRole::ToHub => {
                for keyspace in self.fingerprints.of(session.scope.compared()).latest_keyspaces() {
                    let draft =
                        anchors::draft(session, &self.fingerprints, &keyspace, (self.rows.seq, clock_ms));
                    session.lineage.drafts.insert(keyspace, draft);
                }
                let points = session.lineage.is_awaited.then(|| self.rows.anchors.points(session));
                let points = points.filter(|points| !points.is_empty());
                session.lineage.is_awaited = points.is_some();
                let ahead = session.ahead.as_ref().map(|ahead| ahead.summary());
                let ahead = ahead.filter(|ahead| session.told_ahead.replace(*ahead) != Some(*ahead));
                points.map(HubFrame::Anchors).into_iter().chain(ahead.map(HubFrame::Ahead)).collect()
            }
            _ if self.rows.is_in_doubt => Vec::new(),
            SessionRole::ToLeaf => {
                lineages.tell_leaf((now_ms, clock_ms), session, &self.fingerprints, &mut self.rng)
            }
            SessionRole::Peers => lineages.tell_hub(now_ms, session, &self.fingerprints),
        };
        for frame in frames {
            self.say(now_ms, conn, &Frame::Hubs(frame));
        }
    }

    /// Records the lineages that a peer has named, where this node has the same rows. `only` selects one keyspace.
    fn learn_lineages(&mut self, now_ms: u64, conn: ConnId, only: Option<&str>) {
        let Some(session) = self.sessions.get(&conn) else { return };
        for keyspace in session.lineage.heard.keys().filter(|name| only.is_none_or(|only| only == *name)) {
            if session.role == SessionRole::Peers && !self.rows.is_in_doubt {
                self.rows.lineages.learn(now_ms, session, &self.fingerprints, keyspace);
            } else if session.role == SessionRole::ToHub && !session.lineage.is_awaited {
                let notes = self.rows.add_anchor(session, &self.fingerprints, keyspace, &self.clocks);
                self.effects.extend(notes.into_iter().map(Effect::Rows));
            }
        }
    }

    pub(super) fn hub_frame(&mut self, now_ms: u64, conn: ConnId, frame: HubFrame) {
        let Some((role, session)) = self.hub_role(conn).zip(self.sessions.get_mut(&conn)) else { return };
        match (frame, role) {
            (
                HubFrame::Lineage { keyspace, fingerprint, runs, ranges },
                SessionRole::Peers | SessionRole::ToHub,
            ) if self.evictions.taken().has_part(&keyspace) => {
                if role == SessionRole::ToHub {
                    // Only the present run of the hub counts.
                    session.lineage.heard.remove(&keyspace);
                }
                session.lineage.hear(&keyspace, fingerprint, &runs);
                if role == SessionRole::Peers && !self.rows.is_in_doubt {
                    self.rows.lineages.learn_ranges(session, &self.fingerprints, &keyspace, &ranges);
                }
                if session.scope.is_settled() {
                    self.learn_lineages(now_ms, conn, Some(&keyspace));
                }
            }
            (HubFrame::Anchors(points), SessionRole::ToLeaf) if !session.outbox.is_full() => {
                self.say(now_ms, conn, &Frame::Hubs(self.rows.lineages.reached(points)));
            }
            (HubFrame::Reached(lineages), SessionRole::ToHub) if session.lineage.is_awaited => {
                session.lineage.is_awaited = false;
                let shared = Arc::make_mut(&mut session.rows.shared);
                for (keyspace, lineage) in lineages {
                    let anchors = self.rows.anchors.of(&keyspace);
                    shared.anchors.insert(keyspace, (anchors, lineage));
                }
                self.learn_lineages(now_ms, conn, None);
            }
            (HubFrame::Settings(named), _) => self.settings_said(conn, named),
            (HubFrame::Receipt { is_update, receipt }, SessionRole::ToLeaf) => {
                self.receipt_received(now_ms, conn, is_update, receipt);
            }
            (HubFrame::Health(health), SessionRole::ToLeaf) => self.health_received(now_ms, conn, health),
            (HubFrame::LeftOut(keyspaces), SessionRole::ToLeaf | SessionRole::ToHub) => {
                self.left_out_said(now_ms, conn, keyspaces);
            }
            (HubFrame::Sleep(secs), SessionRole::ToLeaf) => self.sleep_told(conn, secs),
            (HubFrame::Interval(note), SessionRole::ToLeaf) => self.interval_shown(now_ms, conn, &note),
            (HubFrame::Interval(note), SessionRole::ToHub) => self.interval_told(&note),
            (HubFrame::LostFiles(keys), SessionRole::ToHub) => self.effects.push(Effect::OfferFiles(keys)),
            (HubFrame::Ahead(ahead), SessionRole::ToLeaf) => session.told_ahead = Some(ahead),
            (HubFrame::DropAhead(order), SessionRole::ToHub) => {
                let is_obeyed = session.ahead.as_mut().is_some_and(|ahead| ahead.drop_all(order));
                if is_obeyed {
                    session.reconciler.compare_at_once(now_ms);
                }
            }
            _ => {}
        }
    }

    /// Tells a leaf to drop what it is ahead by, if an admin has ordered that.
    pub(super) fn order_drop(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(session) = self.sessions.get(&conn).filter(|it| it.is_with_leaf() && !it.outbox.is_full())
            && let Some(ahead) = session.told_ahead.filter(|ahead| ahead.count > 0)
            && self.fingerprints.state(&drop_id(session.peer, ahead)).is_some()
        {
            self.say(now_ms, conn, &Frame::Hubs(HubFrame::DropAhead(ahead)));
        }
    }

    /// Keeps or replaces the versions of this leaf that differ from those of its hub.
    pub(super) fn settle_surplus(&mut self, now_ms: u64, conn: ConnId, all: Vec<Surplus>) {
        if !all.is_empty() {
            self.renew_receipt(now_ms);
        }
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let Some(ahead) = &mut session.ahead else { return };
        let name = &session.hello.name;
        let mut requests = Vec::new();
        for surplus in all {
            let state = (!surplus.heads.is_empty()).then(|| HeadsHash::of(&surplus.heads));
            session.reconciler.wake();
            match surplus.fate {
                // The document has changed since it was read.
                _ if self.fingerprints.state(&surplus.doc) != state => {}
                SurplusFate::Kept { ref of_hub, is_ahead } => ahead.keep(&surplus, of_hub, is_ahead),
                SurplusFate::Replaced(version) => {
                    let work = match version {
                        HubVersion::Absent => WriteOp::Delete,
                        HubVersion::History { chunks, parsed } => {
                            WriteOp::MergeParsed { chunks, prepared: parsed }
                        }
                        HubVersion::Row(row) => WriteOp::Merge(row),
                    };
                    let source = Source::Peer {
                        conn,
                        name: name.clone(),
                        audience: [].into(),
                        repair: true,
                        met: Arc::default(),
                        is_authority: false,
                    };
                    let options = WriteOptions { replaces: Some(surplus.heads), ..WriteOptions::default() };
                    requests.push(WriteRequest::new(surplus.doc, work, source).with(options));
                }
            }
        }
        if !requests.is_empty() {
            self.markers.forget_obsolete();
            self.intake.expect(name, requests.len());
            self.effects.push(Effect::Replace(requests));
        }
    }
}
