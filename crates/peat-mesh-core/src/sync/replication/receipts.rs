//! When a leaf sends a delivery receipt, and what its hub has got so far.

use crate::id::ConnId;
use crate::wire::{DeliveryReceipt, HubFrame};

/// Changes are gathered for this long, in milliseconds.
const GATHER_MS: u64 = 50;

/// A kind of change. Each has its own rate of receipts, so that a stream of positions costs few bytes, and delays no order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReceiptCause {
    /// A document from the hub, a file, or a new connection.
    Arrival,
    ReceivedRow,
    OwnDocument,
    /// Also a row that has ended.
    OwnRow,
}

impl ReceiptCause {
    /// Returns how many further receipts can follow one at once, and the time between those after them, in milliseconds.
    fn rate(self) -> (u64, u64) {
        match self {
            Self::Arrival => (16, 2_000),
            Self::ReceivedRow => (4, 10_000),
            Self::OwnDocument => (4, 30_000),
            Self::OwnRow => (0, 300_000),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReceiptSender {
    /// The connection to the hub, and what was sent over it.
    hub: Option<(ConnId, Option<DeliveryReceipt>)>,
    /// For each cause: when its receipt is due, if it has a change that no draft has.
    due_ms: [Option<u64>; 4],
    /// For each cause: the time at which its receipts so far would end at its steady rate.
    paid_ms: [u64; 4],
    has_draft: bool,
}

impl ReceiptSender {
    pub(crate) fn connected(&mut self, now_ms: u64, conn: ConnId) {
        self.hub = Some((conn, None));
        self.note(now_ms, ReceiptCause::Arrival);
    }

    pub(crate) fn disconnected(&mut self, conn: ConnId) {
        if self.hub.take_if(|(known, _)| *known == conn).is_some() {
            self.due_ms = Default::default();
        }
    }

    pub(crate) fn note(&mut self, now_ms: u64, cause: ReceiptCause) {
        let due_ms = &mut self.due_ms[cause as usize];
        if self.hub.is_some() && due_ms.is_none() {
            let (burst_count, every_ms) = cause.rate();
            let paid_ms = &mut self.paid_ms[cause as usize];
            // A change that went with the receipt of another cause must not push later ones further away.
            *paid_ms = (*paid_ms).clamp(now_ms, now_ms + (burst_count + 1) * every_ms);
            *due_ms = Some(paid_ms.saturating_sub(burst_count * every_ms).max(now_ms + GATHER_MS));
            *paid_ms += every_ms;
        }
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.due_ms.into_iter().flatten().min().filter(|_| !self.has_draft)
    }

    pub(crate) fn has_draft(&self) -> bool {
        self.has_draft
    }

    /// Makes a receipt due now, whatever the rates are.
    pub(crate) fn hurry(&mut self, now_ms: u64) {
        self.due_ms[ReceiptCause::Arrival as usize] = self.hub.as_ref().map(|_| now_ms);
    }

    /// Returns whether a receipt is due, or is being made.
    pub(crate) fn is_owed(&self, now_ms: u64) -> bool {
        self.has_draft || self.next_wakeup().is_some_and(|due_ms| due_ms <= now_ms)
    }

    /// Returns the connection for which a receipt must be drafted now.
    pub(crate) fn begin_draft(&mut self, now_ms: u64, is_stopping: bool) -> Option<ConnId> {
        self.next_wakeup().filter(|due_ms| *due_ms <= now_ms || is_stopping)?;
        self.due_ms = Default::default();
        self.has_draft = true;
        self.hub.as_ref().map(|(conn, _)| *conn)
    }

    /// Ends the draft. Returns the frame with what the hub does not know yet.
    pub(crate) fn finish(&mut self, conn: ConnId, receipt: DeliveryReceipt) -> Option<HubFrame> {
        self.has_draft = false;
        let (_, sent) = self.hub.as_mut().filter(|(known, _)| *known == conn)?;
        match sent.replace(receipt.clone()).and_then(|earlier| receipt.changes_since(&earlier)) {
            Some(changes) if changes.sections.is_empty() => None,
            Some(changes) => Some(HubFrame::Receipt { is_update: true, receipt: changes }),
            None => Some(HubFrame::Receipt { is_update: false, receipt }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_of_positions_causes_a_receipt_every_five_minutes_and_delays_no_order() {
        let mut sender = ReceiptSender::default();
        sender.connected(0, ConnId(1));
        let mut seconds = Vec::new();
        for second in 0..1_000 {
            sender.note(second * 1_000, ReceiptCause::OwnRow);
            if let Some(conn) = sender.begin_draft(second * 1_000 + GATHER_MS, false) {
                sender.finish(conn, DeliveryReceipt::default());
                seconds.push(second);
            }
        }
        assert_eq!(seconds, [0, 300, 600, 900]);
        sender.note(1_000_000, ReceiptCause::Arrival);
        assert_eq!(sender.next_wakeup(), Some(1_000_000 + GATHER_MS));
    }
}
