//! The frames between hubs and leaves, and their encoding.
//!
//! A lineage is `n: var, n × { run: u64, time: var }`, and a summary is `count: var, fingerprint: 12 bytes`.
//! Settings are `n: var, n × address: text`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::decode::FrameBody;
use super::encode::{put_summary, put_text, put_var};
use super::{DeliveryReceipt, KEYSPACE_PRINTS_COUNT_MAX, LIST_RECORD_BYTES_MAX, LeafHealth, WireError};
use crate::index::fingerprints::{Fingerprint, Summary};
use crate::latest::Lineage;
use crate::limits;
use crate::required::{REQUIRED_SETTINGS_COUNT_MAX, RequiredSetting};

const KINDS: RangeInclusive<u8> = 36..=46;
const LOST_FILES: u8 = 66;
/// Most runs in a lineage. The oldest one is dropped first.
pub(crate) const RUNS_COUNT_MAX: usize = 4096;
/// Most lost files that a hub names to a leaf at a time. Others follow when these are back.
pub const LOST_FILES_COUNT_MAX: usize = 32;

/// The first bytes of the hash of a file. They let a leaf recognize a file that it has, but are not enough to fetch one.
pub type FileKey = [u8; 8];

/// A frame between two hubs, or between a hub and its leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HubFrame {
    /// Kind 36, from a hub: rows with this fingerprint have this lineage.
    /// `keyspace: text, fingerprint: 12 bytes, lineage, n: var, n × 12 bytes`
    Lineage {
        /// The keyspace of the rows.
        keyspace: String,
        /// The rows that the session compares.
        fingerprint: Fingerprint,
        /// What has changed since the last such frame. A leaf gets only the run of its hub.
        runs: Lineage,
        /// Between busy hubs: the fingerprints of the 256 ranges of depth 2. Otherwise empty.
        ranges: Vec<Fingerprint>,
    },
    /// Kind 37, from a leaf: the points of its anchors. `n: var, n × { keyspace: text, lineage }`
    Anchors(BTreeMap<String, Lineage>),
    /// Kind 38, the reply: how far the hub's lineages reach towards these points. Encoded like the request.
    Reached(BTreeMap<String, Lineage>),
    /// Kind 39, from a leaf: the documents of which it has more than its hub, and which it cannot send. `summary`
    Ahead(Summary),
    /// Kind 40, from a hub: the leaf drops what it is ahead by, if that still has this summary. `summary`
    DropAhead(Summary),
    /// Kind 41, between a hub and its leaf, before the scope: the settings of the collections that the leaf may write. A hub also
    /// names deleted ones. A node without any sends no such frame. `settings`
    Settings(BTreeSet<RequiredSetting>),
    /// Kind 42, from a leaf. `is update: u8, receipt`
    Receipt {
        /// Whether the sections that this frame leaves out are unchanged. Otherwise, they have no documents.
        is_update: bool,
        /// What the leaf has on its disk.
        receipt: DeliveryReceipt,
    },
    /// Kind 43, from a leaf. `health`
    Health(Arc<LeafHealth>),
    /// Kind 44: the keyspaces that the sender leaves out of
    /// its ranges from now on. A hub replies with the same ones. `n: var, n × keyspace: text`
    LeftOut(BTreeSet<String>),
    /// Kind 45, from a leaf: it is about to hang up, and comes back
    /// after this many seconds. 0 takes that back. `seconds: var`
    Sleep(u64),
    /// Kind 46: the note with the sync interval of the leaf's group; empty if there is none. A leaf shows the one
    /// that it has before its standing, and a hub sends a different one. `n: var, n bytes`
    Interval(Bytes),
    /// Kind 66, from a hub: it has lost these files
    /// of the leaf, which offers them again. `n: var, n × 8 bytes`
    LostFiles(Vec<FileKey>),
}

pub(super) fn has_kind(kind: u8) -> bool {
    KINDS.contains(&kind) || kind == LOST_FILES
}

pub(super) fn name(kind: u8) -> &'static str {
    if kind == LOST_FILES {
        return "lost-files";
    }
    [
        "lineage",
        "anchors",
        "reached",
        "ahead",
        "drop-ahead",
        "settings",
        "delivery-receipt",
        "health",
        "left-out",
        "sleep",
        "interval",
    ][usize::from(kind - KINDS.start())]
}

fn put_lineage(out: &mut BytesMut, runs: &Lineage) {
    put_var(out, runs.len() as u64);
    for (run, run_ms) in runs {
        out.put_u64(*run);
        put_var(out, *run_ms);
    }
}

pub(super) fn put_settings<'a>(
    out: &mut BytesMut,
    settings: impl ExactSizeIterator<Item = &'a RequiredSetting>,
) {
    put_var(out, settings.len() as u64);
    for setting in settings {
        put_text(out, setting.address().as_str());
    }
}

impl HubFrame {
    pub(super) fn kind(&self) -> u8 {
        match self {
            Self::Lineage { .. } => 36,
            Self::Anchors(_) => 37,
            Self::Reached(_) => 38,
            Self::Ahead(_) => 39,
            Self::DropAhead(_) => 40,
            Self::Settings(_) => 41,
            Self::Receipt { .. } => 42,
            Self::Health(_) => 43,
            Self::LeftOut(_) => 44,
            Self::Sleep(_) => 45,
            Self::Interval(_) => 46,
            Self::LostFiles(_) => LOST_FILES,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        match self {
            Self::Lineage { keyspace, fingerprint, runs, ranges } => {
                put_text(out, keyspace);
                out.put_slice(&fingerprint.0);
                put_lineage(out, runs);
                put_var(out, ranges.len() as u64);
                for range in ranges {
                    out.put_slice(&range.0);
                }
            }
            Self::Anchors(lineages) | Self::Reached(lineages) => {
                put_var(out, lineages.len() as u64);
                for (keyspace, runs) in lineages {
                    put_text(out, keyspace);
                    put_lineage(out, runs);
                }
            }
            Self::Ahead(summary) | Self::DropAhead(summary) => put_summary(out, summary),
            Self::Settings(settings) => put_settings(out, settings.iter()),
            Self::Receipt { is_update, receipt } => {
                out.put_u8((*is_update).into());
                receipt.put(out);
            }
            Self::Health(health) => health.put(out),
            Self::LeftOut(keyspaces) => {
                put_var(out, keyspaces.len() as u64);
                keyspaces.iter().for_each(|keyspace| put_text(out, keyspace));
            }
            Self::Sleep(secs) => put_var(out, *secs),
            Self::LostFiles(keys) => {
                put_var(out, keys.len() as u64);
                out.put_slice(keys.as_flattened());
            }
            Self::Interval(note) => {
                put_var(out, note.len() as u64);
                out.put_slice(note);
            }
        }
    }
}

impl FrameBody {
    pub(super) fn hubs(&mut self, kind: u8) -> Result<HubFrame, WireError> {
        Ok(match kind {
            36 => HubFrame::Lineage {
                keyspace: self.keyspace()?,
                fingerprint: Fingerprint(self.array()?),
                runs: self.lineage()?,
                ranges: self.list("ranges", 1 << u8::BITS, 12, |body| body.array().map(Fingerprint))?,
            },
            37 => HubFrame::Anchors(self.lineages()?),
            38 => HubFrame::Reached(self.lineages()?),
            39 => HubFrame::Ahead(self.summary()?),
            40 => HubFrame::DropAhead(self.summary()?),
            42 => HubFrame::Receipt {
                is_update: self.choice("is update", [false, true])?,
                receipt: self.delivery_receipt()?,
            },
            43 => HubFrame::Health(Arc::new(self.leaf_health()?)),
            44 => HubFrame::LeftOut(BTreeSet::from_iter(self.list(
                "keyspaces",
                KEYSPACE_PRINTS_COUNT_MAX,
                1,
                Self::keyspace,
            )?)),
            45 => HubFrame::Sleep(self.var()?),
            46 => HubFrame::Interval(self.sized("note", LIST_RECORD_BYTES_MAX)?),
            LOST_FILES => HubFrame::LostFiles(self.list("files", LOST_FILES_COUNT_MAX, 8, Self::array)?),
            _ => HubFrame::Settings(BTreeSet::from_iter(self.settings(REQUIRED_SETTINGS_COUNT_MAX)?)),
        })
    }

    pub(super) fn settings(&mut self, count_max: usize) -> Result<Vec<RequiredSetting>, WireError> {
        self.list("settings", count_max, 9, |body| {
            let doc = body.doc()?;
            RequiredSetting::of(&doc).ok_or_else(|| body.bad("setting", doc.as_str()))
        })
    }

    fn keyspace(&mut self) -> Result<String, WireError> {
        self.text("keyspace", limits::COLLECTION_BYTES_MAX + 1)
    }

    fn lineage(&mut self) -> Result<Lineage, WireError> {
        self.list("runs", RUNS_COUNT_MAX, 9, |body| Ok((body.u64()?, body.var()?))).map(Lineage::from_iter)
    }

    fn lineages(&mut self) -> Result<BTreeMap<String, Lineage>, WireError> {
        let entry = |body: &mut Self| Ok((body.keyspace()?, body.lineage()?));
        self.list("keyspaces", KEYSPACE_PRINTS_COUNT_MAX, 2, entry).map(BTreeMap::from_iter)
    }
}
