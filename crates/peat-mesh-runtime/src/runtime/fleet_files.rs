//! The files `fleet`, with the reports of leaves, and `fleet-marks`, with the marks of this hub.
//!
//! The first line of `fleet-marks` is the cursor of its newest mark, so that the marks count only for a store that has had this change.
//! The SHA-256 hash of the rest follows, and then each mark as `state: 12 bytes, sequence number: u64`.
//!
//! Both files grow with the fleet, so a hub rewrites them rarely, and appends what changes meanwhile to a [log].

mod log;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use peat_mesh_core::fleet::KnownFleet;
use peat_mesh_core::index::fingerprints::SectionState;
use peat_mesh_core::limits::LEAF_REPORTS_PER_FRAME_MAX;
use peat_mesh_core::store::Store;
use peat_mesh_core::wire::{Decoder, Frame, LeafReport};
use peat_mesh_core::{EndpointId, NodeName};
use sha2::{Digest as _, Sha256};
use tokio::sync::{mpsc, watch};
use tracing::debug;

use crate::files::private;
use crate::node::FleetView;
use crate::node::lives::{Lives, Resume};
use crate::tasks::spawn_blocking;

const REPORTS_FILE: &str = "fleet";
const MARKS_FILE: &str = "fleet-marks";
/// Size of a mark in its file, in bytes.
const MARK_BYTES: usize = 20;
/// Wait before changes are stored. A kill loses them, and the fleet view then shows sleeping leaves as overdue.
const SAVE_AFTER: Duration = Duration::from_secs(1);
/// The same wait after a failure, because the next attempt writes whole files.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The files are rewritten when the log is this many times as large as `fleet`, and has [`LOG_BYTES_MIN`]. A start reads the whole log.
const LOG_FACTOR: usize = 2;
const LOG_BYTES_MIN: usize = 1024 * 1024;

/// What an earlier run knew about the fleet.
#[derive(Debug, Default)]
pub(super) struct StoredFleet {
    pub(super) reports: Vec<LeafReport>,
    pub(super) marks: Vec<(SectionState, u64)>,
}

/// Reads each file up to its first damage. No leaf is connected at a start.
pub(super) fn load(folder: &Path, me: &NodeName, lives: &Lives, store: &dyn Store) -> StoredFleet {
    let read = |name| std::fs::read(folder.join(name)).unwrap_or_default();
    let last_seq = store.last_seq().unwrap_or_default();
    let mut newest = BTreeMap::new();
    unpack_reports(&read(REPORTS_FILE), &mut newest);
    let mut marks = unpack_marks(&read(MARKS_FILE), lives, last_seq).unwrap_or_default();
    for (more_reports, more_marks) in log::entries(&read(log::FILE)) {
        unpack_reports(more_reports, &mut newest);
        marks.extend(unpack_marks(more_marks, lives, last_seq).unwrap_or_default());
    }
    let mut reports = Vec::from_iter(newest.into_values());
    for report in &mut reports {
        report.is_connected &= report.hub != *me;
    }
    StoredFleet { reports, marks }
}

fn pack_reports(reports: &[&LeafReport]) -> impl Iterator<Item = Bytes> {
    let chunks = reports.chunks(LEAF_REPORTS_PER_FRAME_MAX / 2);
    chunks.map(|reports| Frame::Fleet(reports.iter().copied().cloned().collect()).encode())
}

/// Keeps the newest report of each leaf. Of two with the same contact, the later one wins, because version 0.7 stored
/// each report several times, and only its last copy has all fields.
fn unpack_reports(bytes: &[u8], newest: &mut BTreeMap<EndpointId, LeafReport>) {
    let mut bytes = BytesMut::from(bytes);
    while let Ok(Some(Frame::Fleet(reports))) = Decoder::default().take(&mut bytes) {
        for report in reports {
            // A crash during a rewrite can leave a log whose reports are older than those in `fleet`.
            if newest.get(&report.key).is_none_or(|known| known.contact_ms <= report.contact_ms) {
                newest.insert(report.key, report);
            }
        }
    }
}

fn pack_marks(marks: &[(SectionState, u64)], lives: &Lives) -> Vec<u8> {
    let cursor = lives.cursor_at(marks.iter().map(|(_, seq)| *seq).max().unwrap_or_default());
    let body =
        Vec::from_iter(marks.iter().flat_map(|&(state, seq)| state.into_iter().chain(seq.to_be_bytes())));
    [format!("{cursor}\n").as_bytes(), &Sha256::digest(&body)[..], &body[..]].concat()
}

/// Returns `None` if the file is damaged, or is that of another store.
fn unpack_marks(bytes: &[u8], lives: &Lives, last_seq: u64) -> Option<Vec<(SectionState, u64)>> {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let cursor = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    lives.find(Resume::Cursor(cursor), last_seq).filter(|position| position.began_seq == 0)?;
    let (_, body) = parts
        .next()?
        .split_first_chunk::<32>()
        .filter(|(hash, body)| Sha256::digest(body)[..] == hash[..])?;
    let marks = body.as_chunks::<MARK_BYTES>().0.iter();
    marks.map(|mark| Some((*mark.first_chunk()?, u64::from_be_bytes(*mark.last_chunk()?)))).collect()
}

/// Writes the files of one run.
struct FleetWriter {
    folder: PathBuf,
    lives: Lives,
    /// What the files have. `None` at the start and after a failure, when the log can end in half an entry.
    saved: Option<KnownFleet>,
    /// The sizes of `fleet` and of the log, in bytes.
    reports_bytes: usize,
    log_bytes: usize,
}

impl FleetWriter {
    fn new(folder: PathBuf, lives: Lives) -> Self {
        Self { folder, lives, saved: None, reports_bytes: 0, log_bytes: 0 }
    }

    /// Stores what has changed. The last call of a run leaves no log, so the next start has less to read.
    fn save(&mut self, known: KnownFleet, is_last: bool) -> io::Result<()> {
        let has_room = self.log_bytes < LOG_BYTES_MIN.max(LOG_FACTOR * self.reports_bytes);
        let saved = self.saved.take().filter(|_| has_room && !is_last);
        match saved.and_then(|saved| Some((known.marks_since(&saved)?, saved))) {
            Some((marks, saved)) => self.append(&Vec::from_iter(known.reports_since(&saved)), &marks)?,
            None => self.rewrite(&known)?,
        }
        self.saved = Some(known);
        Ok(())
    }

    fn append(&mut self, reports: &[&LeafReport], marks: &[(SectionState, u64)]) -> io::Result<()> {
        if !reports.is_empty() || !marks.is_empty() {
            let reports = Vec::from_iter(pack_reports(reports)).concat();
            self.log_bytes += log::append(&self.folder, &reports, &pack_marks(marks, &self.lives))?;
        }
        Ok(())
    }

    fn rewrite(&mut self, known: &KnownFleet) -> io::Result<()> {
        let (all, mut bytes) = (Vec::from_iter(known.reports()), 0);
        private::replace_file(&self.folder.join(REPORTS_FILE), |file| {
            for frame in pack_reports(&all) {
                file.write_all(&frame)?;
                bytes += frame.len();
            }
            Ok(())
        })?;
        // Before the marks, because the log can have a mark that has turned out wrong.
        private::remove_file(&self.folder.join(log::FILE))?;
        (self.reports_bytes, self.log_bytes) = (bytes, 0);
        let marks = pack_marks(&Vec::from_iter(known.marks()), &self.lives);
        private::replace_file(&self.folder.join(MARKS_FILE), |file| file.write_all(&marks))
    }
}

/// Stores changes within a second, and when the driver ends. The shutdown waits for `_parted`.
pub(super) async fn keep(
    folder: PathBuf,
    lives: Lives,
    mut views: watch::Receiver<FleetView>,
    _parted: mpsc::Sender<()>,
) {
    let (mut writer, mut wait) = (FleetWriter::new(folder, lives), SAVE_AFTER);
    while views.changed().await.is_ok() || writer.log_bytes > 0 {
        let mut ended = views.clone();
        let is_last = tokio::time::timeout(wait, ended.wait_for(|_| false)).await.is_ok();
        let known = views.borrow_and_update().known.clone();
        let save = move || (writer.save(known, is_last), writer);
        let Ok((saved, back)) = spawn_blocking(save).await else { return };
        (writer, wait) = (back, if saved.is_ok() { SAVE_AFTER } else { RETRY_AFTER });
        // The store reports a full or broken disk.
        if let Err(cause) = saved {
            debug!(%cause, "Cannot store the reports of leaves");
        }
        if is_last {
            return;
        }
    }
}
