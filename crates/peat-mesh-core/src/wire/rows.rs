//! The frames about collections without history, and their encoding.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, BytesMut};

use super::WireError;
use super::decode::FrameBody;
use super::encode::{put_text, put_var};
use crate::index::fingerprints::Fingerprint;
use crate::limits;

pub(super) const KINDS: RangeInclusive<u8> = 32..=35;
const TIME_BYTES: usize = 6;
/// Tells a node of 0.7 that the fingerprints of the sender are those of its store, which is always true.
const VOUCH: (String, Fingerprint) = (String::new(), Fingerprint([0; 12]));
/// Most fingerprints in one frame.
pub const KEYSPACE_PRINTS_COUNT_MAX: usize = 4096;

/// Keyspaces, each with a fingerprint of all its rows. `n: var, n × { keyspace: text, fingerprint: 12 bytes }`
pub type KeyspacePrints = Vec<(String, Fingerprint)>;

/// A frame about rows. The rows themselves cross in the same frames as other documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowFrame {
    /// Kind 32: the wall clock of the sender, in milliseconds since 1970. `time: var`
    Clock(u64),
    /// The time of the sender, before its [`RowFrame::Clock`]. Encoded as a [`RowFrame::Meet`] for the keyspace without a name.
    /// The fingerprint has both times, in 6 bytes each, big-endian.
    Time {
        /// Its [`NodeTime::now_ms`](crate::clock::NodeTime::now_ms); 0 if it does not know the time.
        now_ms: u64,
        /// Its [`NodeTime::ended_ms`](crate::clock::NodeTime::ended_ms); 0 if it does not know the time.
        ended_ms: u64,
    },
    /// Kind 33: the present rows of the sender, before a probe. The receiver remembers those that equal its own.
    Meet(KeyspacePrints),
    /// Kind 34: the part of a [`RowFrame::Meet`] that the sender remembers.
    Met(KeyspacePrints),
    /// Kind 35: the sender's sync checkpoints with the receiver for each keyspace, the newest first. Replaces earlier frames of this
    /// kind. On the wire, the list begins with an entry of zeros.
    Recall(KeyspacePrints),
}

pub(super) fn name(kind: u8) -> &'static str {
    ["clock", "meet", "met", "recall"][usize::from(kind - KINDS.start())]
}

impl RowFrame {
    pub(super) fn kind(&self) -> u8 {
        match self {
            Self::Clock(_) => 32,
            Self::Meet(_) | Self::Time { .. } => 33,
            Self::Met(_) => 34,
            Self::Recall(_) => 35,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        match self {
            Self::Clock(wall_ms) => put_var(out, *wall_ms),
            Self::Time { now_ms, ended_ms } => {
                put_var(out, 1);
                put_text(out, "");
                [now_ms, ended_ms].into_iter().for_each(|ms| out.put_uint(*ms, TIME_BYTES));
            }
            Self::Meet(prints) | Self::Met(prints) | Self::Recall(prints) => {
                let vouch = matches!(self, Self::Recall(_)).then_some(VOUCH);
                put_var(out, prints.len() as u64 + u64::from(vouch.is_some()));
                for (keyspace, fingerprint) in vouch.iter().chain(prints) {
                    put_text(out, keyspace);
                    out.put_slice(&fingerprint.0);
                }
            }
        }
    }
}

impl FrameBody {
    pub(super) fn rows(&mut self, kind: u8) -> Result<RowFrame, WireError> {
        let frame = match kind {
            32 => return self.var().map(RowFrame::Clock),
            33 => RowFrame::Meet,
            34 => RowFrame::Met,
            _ => |mut prints: KeyspacePrints| {
                prints.retain(|entry| *entry != VOUCH);
                RowFrame::Recall(prints)
            },
        };
        let prints = self.list("keyspaces", KEYSPACE_PRINTS_COUNT_MAX, 13, |body| {
            Ok((body.text("keyspace", limits::COLLECTION_BYTES_MAX + 1)?, Fingerprint(body.array()?)))
        });
        let prints = prints?;
        Ok(match &prints[..] {
            [(keyspace, Fingerprint(times))] if kind == 33 && keyspace.is_empty() => {
                let mut times = &times[..];
                RowFrame::Time { now_ms: times.get_uint(TIME_BYTES), ended_ms: times.get_uint(TIME_BYTES) }
            }
            _ => frame(prints),
        })
    }
}
