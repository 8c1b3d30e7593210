//! Joins the pieces of a long history whose beginning a purge marker names.
//!
//! The writer drops the first piece, so it cannot apply the later ones, which may have the edit that keeps all of them. The sender cannot
//! avoid that: one behind a one-way scope never gets the marker.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::id::DocId;

/// Most bytes of pieces that a session keeps.
const PIECES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most documents whose pieces a session keeps. The smallest one goes first: most are complete in one piece.
const DOCUMENTS_COUNT_MAX: usize = 32;
/// Most pieces of one document.
const PIECES_COUNT_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct HistoryPieces(BTreeMap<DocId, KeptPieces>);

#[derive(Debug, Default)]
struct KeptPieces {
    pieces: Vec<Bytes>,
    /// The joined pieces that the writer has now.
    merging: Option<Bytes>,
    /// Whether a piece has come since the last join, and needs the earlier ones.
    is_due: bool,
}

/// What follows from the merge of a piece.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PieceStep {
    /// The merge counts like any other one.
    Alone,
    /// The piece waits for the end of a running merge.
    Waits,
    /// The writer must get these chunks.
    Joined(Bytes),
    /// The pieces exceed a limit, which this text names.
    TooLarge(String),
}

impl KeptPieces {
    fn bytes(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    fn next(&mut self) -> PieceStep {
        match (self.is_due, &self.merging) {
            (false, _) => PieceStep::Alone,
            (true, Some(_)) => PieceStep::Waits,
            (true, None) => {
                self.is_due = false;
                PieceStep::Joined(self.merging.insert(self.pieces.concat().into()).clone())
            }
        }
    }
}

impl HistoryPieces {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records a merge that has stored all of its chunks, or has failed.
    pub(crate) fn ended(&mut self, doc: &DocId) -> PieceStep {
        let Some(kept) = self.0.get_mut(doc).filter(|kept| kept.merging.is_some()) else {
            return PieceStep::Alone;
        };
        kept.merging = None;
        kept.next()
    }

    /// Records a merge that has left out changes. `is_missing`: some of them build on changes that the document lacks.
    pub(crate) fn left_out(&mut self, doc: &DocId, chunks: &Bytes, is_missing: bool) -> PieceStep {
        if is_missing && !self.0.contains_key(doc) {
            return PieceStep::Alone;
        }
        let kept = self.0.entry(doc.clone()).or_default();
        if kept.merging.take_if(|merging| merging == chunks).is_none() {
            kept.is_due |= is_missing;
            if !kept.pieces.contains(chunks) {
                // A slice would keep its whole frame in memory.
                kept.pieces.push(Bytes::copy_from_slice(chunks));
            }
        } else if is_missing {
            // A piece is lost, so the peer must begin again.
            self.0.remove(doc);
            return PieceStep::Alone;
        }
        if kept.bytes() > PIECES_BYTES_MAX || kept.pieces.len() > PIECES_COUNT_MAX {
            self.0.remove(doc);
            return PieceStep::TooLarge(format!(
                "cannot take {doc} from the peer: its purged history has more than {PIECES_BYTES_MAX} bytes or \
                 {PIECES_COUNT_MAX} pieces. Copy its content there to another id, and erase it"
            ));
        }
        let step = kept.next();
        self.make_room(doc);
        step
    }

    /// Drops other documents, so that one of several large ones always gets through.
    fn make_room(&mut self, doc: &DocId) {
        while self.0.len() > DOCUMENTS_COUNT_MAX
            || self.0.values().map(KeptPieces::bytes).sum::<usize>() > PIECES_BYTES_MAX
        {
            let others = self.0.iter().filter(|(other, _)| *other != doc);
            let smallest = others.min_by_key(|(_, kept)| kept.bytes()).map(|(other, _)| other.clone());
            let Some(smallest) = smallest else { return };
            self.0.remove(&smallest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(pieces: &mut HistoryPieces, id: usize, text: &str, is_missing: bool) -> PieceStep {
        pieces.left_out(&format!("c/{id}").parse().unwrap(), &text.to_owned().into(), is_missing)
    }

    #[test]
    fn pieces_that_come_during_a_merge_share_the_next_one() {
        let pieces = &mut HistoryPieces::default();
        assert_eq!(add(pieces, 0, "first", false), PieceStep::Alone);
        for id in 1..2 * DOCUMENTS_COUNT_MAX {
            add(pieces, id, "x", false);
        }
        assert_eq!(pieces.0.len(), DOCUMENTS_COUNT_MAX);
        assert_eq!(add(pieces, 0, "2", true), PieceStep::Joined("first2".into()));
        assert_eq!(add(pieces, 0, "3", true), PieceStep::Waits);
        assert_eq!(add(pieces, 0, "5", true), PieceStep::Waits);
        assert_eq!(add(pieces, 0, "first2", false), PieceStep::Joined("first235".into()));
        assert_eq!(add(pieces, 0, "first235", true), PieceStep::Alone, "piece 4 is lost");
        assert_eq!(add(pieces, 0, "6", true), PieceStep::Alone);
    }

    #[test]
    fn history_above_the_limit_is_dropped() {
        let pieces = &mut HistoryPieces::default();
        for number in 0..PIECES_COUNT_MAX {
            add(pieces, 0, &number.to_string(), false);
        }
        assert!(matches!(add(pieces, 0, "last", true), PieceStep::TooLarge(_)));
        assert!(pieces.0.is_empty());
    }
}
