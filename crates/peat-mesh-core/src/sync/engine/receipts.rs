//! Delivery receipts: a leaf sends them, and its hub puts them into its report.

use super::Engine;
use crate::fleet::ReceiptDraft;
use crate::id::{ConnId, DocId};
use crate::index::fingerprints::{Fingerprints, Section};
use crate::sync::io::Effect;
use crate::sync::replication::receipts::ReceiptCause;
use crate::wire::{DeliveryReceipt, Frame, SectionReceipt};

fn section_receipt(fingerprints: &Fingerprints, section: Section) -> Option<SectionReceipt> {
    fingerprints.section_state(&section).map(|state| SectionReceipt::new(section, state))
}

impl Engine {
    /// Prepares either end of a session between a hub and a leaf.
    pub(super) fn begin_receipts(&mut self, now_ms: u64, conn: ConnId) {
        let rights = self.roster.as_ref().and_then(|roster| roster.leaf_rights(conn));
        self.fingerprints.add_prefixes(rights.map(|rights| &rights.read));
        if self.sessions.get(&conn).is_some_and(|it| !it.is_with_leaf()) {
            self.receipts.connected(now_ms, conn);
        }
    }

    /// Marks the new states of the sections of a document, and schedules the receipt of a leaf. `is_received`: it has come from a peer.
    pub(super) fn note_stored(&mut self, now_ms: u64, doc: &DocId, seq: Option<u64>, is_received: bool) {
        self.fleet.changed(doc, seq, &self.fingerprints);
        seq.into_iter().for_each(|seq| self.fleet.written(doc, seq));
        if self.roster.as_ref().is_some_and(|it| it.rights.is_leaf() && it.rights.may_read_document(doc)) {
            let cause = match (is_received, doc.is_row()) {
                (true, false) => ReceiptCause::Arrival,
                (true, true) => ReceiptCause::ReceivedRow,
                (false, false) => ReceiptCause::OwnDocument,
                (false, true) => ReceiptCause::OwnRow,
            };
            self.receipts.note(now_ms, cause);
        }
    }

    /// Schedules a receipt after a change that is no commit.
    pub(super) fn renew_receipt(&mut self, now_ms: u64) {
        self.receipts.note(now_ms, ReceiptCause::Arrival);
    }

    pub(super) fn draft_receipt(&mut self, now_ms: u64) {
        // When a hub gets what its leaf is ahead by, the receipt changes without a commit.
        let mut all_kept = self.sessions.values_mut().filter_map(|session| session.ahead.as_mut());
        if self.uplink.is_some() && all_kept.any(|kept| kept.take_ended()) {
            self.renew_receipt(now_ms);
        }
        let Some(roster) = &self.roster else { return };
        let Some(conn) = self.receipts.begin_draft(now_ms, self.drain.has_begun()) else { return };
        let kept = self.sessions.get(&conn).and_then(|session| session.ahead.as_ref());
        let sections = self.fingerprints.sections(&roster.rights.read).filter_map(|section| {
            let with_kept = kept.and_then(|kept| kept.receipt(&self.fingerprints, &section));
            with_kept.or_else(|| section_receipt(&self.fingerprints, section))
        });
        let draft = ReceiptDraft { receipt: DeliveryReceipt::new(sections), seq: self.fleet.seq };
        self.effects.push(Effect::Receipt { conn, draft });
    }

    pub(super) fn send_receipt(&mut self, now_ms: u64, conn: ConnId, receipt: DeliveryReceipt) {
        if let Some(frame) = self.receipts.finish(conn, receipt) {
            self.say(now_ms, conn, &Frame::Hubs(frame));
        }
    }

    pub(super) fn receipt_received(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        is_update: bool,
        mut receipt: DeliveryReceipt,
    ) {
        let rights = self.roster.as_ref().and_then(|roster| roster.leaf_rights(conn));
        let Some((rights, reporter)) = rights.zip(self.reporter.as_mut()) else { return };
        // Each hub builds a tree for a prefix in a report, so a leaf must not invent any.
        receipt
            .sections
            .retain(|it| Section::all_in(it.section.split().0, &rights.read).contains(&it.section));
        match (&mut reporter.watch(conn).receipt, is_update) {
            (Some(known), true) => known.update(&receipt),
            (None, true) => {}
            (known, false) => *known = Some(receipt),
        }
        reporter.hurry(now_ms, conn);
    }
}
