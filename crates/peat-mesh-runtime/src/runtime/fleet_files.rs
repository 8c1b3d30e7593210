//! The files `fleet`, with the reports of leaves, and `fleet-marks`, with the marks of this hub.
//!
//! The first line of `fleet-marks` is the cursor of its newest mark, so that the marks count only for a store that has had this change.
//! The SHA-256 hash of the rest follows, and then each mark as `state: 12 bytes, sequence number: u64`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::BytesMut;
use peat_mesh_core::NodeName;
use peat_mesh_core::fleet::KnownFleet;
use peat_mesh_core::index::fingerprints::SectionState;
use peat_mesh_core::limits::LEAF_REPORTS_PER_FRAME_MAX;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::REPORT_EVERY_MS;
use peat_mesh_core::wire::{Decoder, Frame, LeafReport};
use sha2::{Digest as _, Sha256};
use tokio::sync::{mpsc, watch};
use tracing::debug;

use crate::files::private;
use crate::node::FleetView;
use crate::node::lives::{Lives, Resume};

const REPORTS_FILE: &str = "fleet";
const MARKS_FILE: &str = "fleet-marks";
/// Size of a mark in its file, in bytes.
const MARK_BYTES: usize = 20;
/// Shortest wait before changes are stored, in milliseconds.
const SAVE_MS_MIN: u64 = 1_000;
/// What each leaf adds to that wait, in milliseconds. The files are written as a whole.
const SAVE_MS_PER_LEAF: u64 = 50;

/// What an earlier run knew about the fleet.
#[derive(Debug, Default)]
pub(super) struct StoredFleet {
    pub(super) reports: Vec<LeafReport>,
    pub(super) marks: Vec<(SectionState, u64)>,
}

/// Reads the reports up to the first damaged one. No leaf is connected at a start.
pub(super) fn load(folder: &Path, me: &NodeName, lives: &Lives, store: &dyn Store) -> StoredFleet {
    let read = |name| std::fs::read(folder.join(name)).unwrap_or_default();
    let mut bytes = BytesMut::from(&read(REPORTS_FILE)[..]);
    let mut reports = Vec::new();
    while let Ok(Some(Frame::Fleet(more))) = Decoder::default().take(&mut bytes) {
        reports.extend(more);
    }
    for report in &mut reports {
        report.is_connected &= report.hub != *me;
    }
    let marks = unpack_marks(&read(MARKS_FILE), lives, store.last_seq().unwrap_or_default());
    StoredFleet { reports, marks: marks.unwrap_or_default() }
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

fn save(folder: &Path, known: &KnownFleet, lives: &Lives) -> io::Result<()> {
    private::replace_file(&folder.join(REPORTS_FILE), |file| {
        let all = Vec::from_iter(known.reports());
        // An older version reads up to its own list, and stops in the next one.
        for copy in [LeafReport::for_version_0_3, LeafReport::for_version_0_4, LeafReport::clone] {
            for reports in all.chunks(LEAF_REPORTS_PER_FRAME_MAX / 2) {
                file.write_all(&Frame::Fleet(reports.iter().copied().map(copy).collect()).encode())?;
            }
        }
        Ok(())
    })?;
    let marks = pack_marks(&Vec::from_iter(known.marks()), lives);
    private::replace_file(&folder.join(MARKS_FILE), |file| file.write_all(&marks))
}

/// Stores changes within a minute, and when the driver ends. The shutdown waits for `_parted`.
pub(super) async fn keep(
    folder: PathBuf,
    lives: Lives,
    mut views: watch::Receiver<FleetView>,
    _parted: mpsc::Sender<()>,
) {
    while views.changed().await.is_ok() {
        let wait_ms =
            (views.borrow().known.count() as u64 * SAVE_MS_PER_LEAF).clamp(SAVE_MS_MIN, REPORT_EVERY_MS);
        let mut ended = views.clone();
        let _ = tokio::time::timeout(Duration::from_millis(wait_ms), ended.wait_for(|_| false)).await;
        let known = views.borrow_and_update().known.clone();
        let folder = folder.clone();
        let lives = lives.clone();
        // The store reports a full or broken disk.
        if let Ok(Err(cause)) = tokio::task::spawn_blocking(move || save(&folder, &known, &lives)).await {
            debug!(%cause, "Cannot store the reports of leaves");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_count_only_undamaged_and_for_a_store_that_has_their_changes() {
        let marks = vec![([1; 12], 10), ([2; 12], 7)];
        let mut bytes = pack_marks(&marks, &Lives::new(1));
        assert_eq!(unpack_marks(&bytes, &Lives::new(1), 10), Some(marks));
        assert_eq!(unpack_marks(&bytes, &Lives::new(1), 9), None);
        assert_eq!(unpack_marks(&bytes, &Lives::new(2), 10), None);
        *bytes.last_mut().unwrap() = 9;
        assert_eq!(unpack_marks(&bytes, &Lives::new(1), 10), None);
    }
}
