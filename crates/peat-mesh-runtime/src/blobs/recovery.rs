//! Makes the index agree with the files and the inventory at each start, so that a lost, damaged or older index loses
//! nothing that is still on the disk. Deletes no content, and copies no file.
//!
//! In: the blob folder, and the references of documents. Out: an intact index, and claims for what is lost.
//!
//! A crash can come at any step. A damaged index keeps the name [`UNFINISHED`] until the rebuild is over, and the inventory is
//! replaced last. So the next start continues, and skips the files that are in the index by then.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use peat_mesh_core::index::blob_refs;
use peat_mesh_core::store::{IndexRange, IndexRow, Store};
use redb4::Error;
use tracing::{info, warn};

use super::api::BlobHash;
use super::claims::{CLAIM, Claim};
use super::files::{ClosedIndex, INDEX, INDEXED_BYTES_MAX, IndexEdit, IndexEntry, Inventory, small_blobs};
use super::stored::{PARTIAL, PINNED, WHOLE, tag};
use crate::files::private;

/// The name of a damaged index during the rebuild. The file is empty if there was no index.
const UNFINISHED: &str = "blobs.db.rebuilding";
/// The folder for the last damaged index, and for files that do not have their hash.
const DAMAGED: &str = "damaged";
/// Most edits in one commit. Each has up to 16 KiB.
const EDITS_COUNT_MAX: usize = 1_024;
/// Longest time whose work a crash can undo, besides that for one file.
const COMMIT_EVERY: Duration = Duration::from_secs(5);
/// Most lost blobs that get a line in the log.
const NAMED_COUNT_MAX: usize = 100;
/// References that are read at a time.
const PAGE_ROWS_COUNT_MAX: usize = 1_000;

/// Checks the index in a blob folder, and completes it. Returns whether it was lost or out of date. Blocks.
pub(super) fn run(folder: &Path, documents: &dyn Store) -> Result<bool, Error> {
    let (listed, is_list_intact) = Inventory::read(folder);
    let may_have_blobs =
        !listed.whole.is_empty() || !references(documents, &IndexRange::all(), 1)?.is_empty();
    let index = open_index(folder, may_have_blobs)?;
    let is_rebuilt = folder.join(UNFINISHED).exists();
    let mut recovery = Recovery {
        entries: index.entries()?,
        tagged: index.inventory()?,
        index,
        folder,
        documents,
        listed,
        is_list_intact,
        edits: Vec::new(),
        committed_at: Instant::now(),
        found_count: 0,
        pinned_count: 0,
        damaged: BTreeSet::new(),
    };
    if is_rebuilt {
        recovery.salvage_small_blobs()?;
    }
    recovery.index_files()?;
    recovery.restore_tags()?;
    let lost_count = recovery.claim_lost(is_rebuilt)?;
    if is_rebuilt && !is_list_intact {
        recovery.claim_small_references()?;
    }
    recovery.commit()?;

    let Recovery { index, tagged, listed, found_count, pinned_count, .. } = recovery;
    if is_rebuilt {
        finish_rebuild(folder)?;
    }
    if !is_list_intact || tagged != listed {
        tagged.write(folder);
    }
    index.move_content_out(folder)?;
    let (file, found, lost) = (folder.join(INDEX), found_count, lost_count);
    if lost > 0 || is_rebuilt && found > 0 {
        warn!(file = %file.display(), found, lost, "Indexed the blob files again, because the index was lost or out of date");
    } else if found > 0 {
        // A crash during an upload has this effect, too.
        info!(file = %file.display(), found, "Indexed blob files that were missing in the index");
    }
    if pinned_count > 0 {
        warn!(
            blobs = pinned_count,
            "Pinned the found blobs that no document references, because their pins are unknown. \
             `peat-mesh-node blob rm HASH` deletes one"
        );
    }
    Ok(is_rebuilt || found + lost > 0)
}

/// Opens the index. Replaces a missing or damaged one by an empty one, and leaves [`UNFINISHED`] then.
fn open_index(folder: &Path, may_have_blobs: bool) -> Result<ClosedIndex, Error> {
    let (path, unfinished) = (folder.join(INDEX), folder.join(UNFINISHED));
    let is_missing = !path.try_exists()? || fs::metadata(&path)?.len() == 0;
    if is_missing && may_have_blobs {
        private::create_file().open(&unfinished)?;
        File::open(folder)?.sync_all()?;
    }
    let cause = match ClosedIndex::open(folder)? {
        Ok(index) => return Ok(index),
        Err(cause) => cause,
    };
    warn!(file = %path.display(), %cause, "The index of the blobs is damaged, building it again. Check the disk");
    match fs::metadata(&unfinished) {
        // The index comes from an unfinished rebuild, whose sources are still there.
        Ok(earlier) if earlier.len() > 0 => fs::remove_file(&path)?,
        _ => fs::rename(&path, &unfinished)?,
    }
    File::open(folder)?.sync_all()?;
    ClosedIndex::open(folder)?.map_err(Error::Corrupted)
}

fn finish_rebuild(folder: &Path) -> Result<(), Error> {
    let (unfinished, damaged) = (folder.join(UNFINISHED), folder.join(DAMAGED));
    if fs::metadata(&unfinished)?.len() == 0 {
        fs::remove_file(unfinished)?;
    } else {
        private::create_folder(&damaged)?;
        fs::rename(unfinished, damaged.join(INDEX))?;
        info!(folder = %damaged.display(), "Moved the damaged index of the blobs; you can delete it");
    }
    Ok(File::open(folder)?.sync_all()?)
}

/// Durably removes these files from the folder of damaged ones, if it has them.
pub(super) fn remove_damaged(folder: &Path, names: &[String]) -> std::io::Result<()> {
    let damaged = folder.join(DAMAGED);
    if !damaged.try_exists()? {
        return Ok(());
    }
    names.iter().try_for_each(|name| private::remove_file(&damaged.join(name)))?;
    File::open(damaged)?.sync_all()
}

fn references(documents: &dyn Store, range: &IndexRange, limit: usize) -> Result<Vec<IndexRow>, Error> {
    Ok(documents.index_rows(blob_refs::NAME, range, limit).map_err(std::io::Error::other)?)
}

struct Recovery<'a> {
    folder: &'a Path,
    documents: &'a dyn Store,
    index: ClosedIndex,
    /// The entries and the tags of the index, with the edits.
    entries: BTreeMap<BlobHash, IndexEntry>,
    tagged: Inventory,
    /// What the last run had, according to the inventory.
    listed: Inventory,
    is_list_intact: bool,
    edits: Vec<IndexEdit>,
    committed_at: Instant,
    found_count: usize,
    /// Number of blobs that were pinned as a precaution.
    pinned_count: usize,
    /// Blobs whose files do not have their hash.
    damaged: BTreeSet<BlobHash>,
}

impl Recovery<'_> {
    fn salvage_small_blobs(&mut self) -> Result<(), Error> {
        small_blobs(&self.folder.join(UNFINISHED), |hash, content| {
            let was_deleted = self.is_list_intact && !self.listed.whole.contains(&hash);
            if self.entries.contains_key(&hash) || was_deleted && self.reference(hash)?.is_none() {
                return Ok(());
            }
            self.entries.insert(hash, IndexEntry::Small);
            self.edits.push(IndexEdit::Small(hash, content.to_vec()));
            self.keep(hash)
        })
    }

    /// Adds the files that the index lacks, and removes the entries of deleted ones.
    fn index_files(&mut self) -> Result<(), Error> {
        let files = self.index.files()?;
        let is_unknown = |hash: &BlobHash| match self.entries.get(hash) {
            None => true,
            Some(IndexEntry::Part) => !self.index.is_unfinished(*hash),
            Some(IndexEntry::Small | IndexEntry::Large) => false,
        };
        let unknown: Vec<_> = files.iter().copied().filter(is_unknown).collect();
        if !unknown.is_empty() {
            info!(files = unknown.len(), "Verifying blob files that are missing in the index");
        }
        for hash in unknown {
            match self.index.verify(hash)? {
                Some(file) => {
                    self.entries.insert(hash, IndexEntry::Large);
                    self.edits.push(IndexEdit::Large(file));
                    self.keep(hash)?;
                }
                None if self.index.is_unfinished(hash) => {
                    self.edits.extend([IndexEdit::Part(hash), IndexEdit::SetTag(tag(PARTIAL, hash), hash.0)]);
                }
                None => {
                    self.index.move_file(hash, &self.folder.join(DAMAGED))?;
                    self.edits.extend([IndexEdit::Remove(hash), IndexEdit::DeleteTag(tag(PARTIAL, hash))]);
                    self.damaged.insert(hash);
                }
            }
        }
        // If the inventory has a blob whose file is missing, a read repairs it.
        let is_deleted = |(hash, entry): (&BlobHash, &IndexEntry)| {
            let is_gone = *entry == IndexEntry::Large && !files.contains(hash);
            (is_gone && self.is_list_intact && !self.listed.whole.contains(hash)).then_some(*hash)
        };
        for hash in self.entries.iter().filter_map(is_deleted).collect::<Vec<_>>() {
            self.edits.extend([IndexEdit::Remove(hash), IndexEdit::DeleteTag(tag(WHOLE, hash))]);
            self.tagged.whole.remove(&hash);
        }
        Ok(())
    }

    /// Sets the tags that only the inventory has.
    fn restore_tags(&mut self) -> Result<(), Error> {
        // The empty blob has no entry.
        let is_whole = |hash: &&BlobHash| match self.entries.get(*hash) {
            Some(entry) => *entry != IndexEntry::Part,
            None => blake3::hash(&[]) == hash.0,
        };
        let untagged = self.listed.whole.difference(&self.tagged.whole).filter(is_whole);
        for hash in untagged.copied().collect::<Vec<_>>() {
            self.keep(hash)?;
        }
        for hash in self.listed.pinned.difference(&self.tagged.pinned).copied().collect::<Vec<_>>() {
            self.pin(hash);
            self.commit_if_due()?;
        }
        Ok(())
    }

    /// Names the blobs that this node no longer has, and claims those that documents reference. Returns their number.
    fn claim_lost(&mut self, is_rebuilt: bool) -> Result<usize, Error> {
        let mut lost_count = 0;
        for hash in &(&self.listed.whole | &self.damaged) - &self.tagged.whole {
            let (reference, is_damaged) = (self.reference(hash)?, self.damaged.contains(&hash));
            // Nothing needs the blob, so it may have been collected since the inventory was written.
            if reference.is_none() && !is_rebuilt && !is_damaged && !self.listed.pinned.contains(&hash) {
                continue;
            }
            lost_count += 1;
            let moved = match is_damaged {
                true => format!("; its file is damaged, and now in {}", self.folder.join(DAMAGED).display()),
                false => String::new(),
            };
            match &reference {
                _ if lost_count > NAMED_COUNT_MAX => {}
                Some(row) => {
                    warn!(%hash, doc = %row.doc, "Blob is lost on this node, asking peers for it{moved}")
                }
                None => warn!(%hash, "Blob is lost on this node, and no document references it{moved}"),
            }
            if reference.is_some() {
                self.claim(hash, u64::MAX)?;
            }
        }
        Ok(lost_count)
    }

    /// Claims each missing blob that a document references, if it is small enough to have been in the index.
    fn claim_small_references(&mut self) -> Result<(), Error> {
        let (mut range, mut claimed) = (IndexRange::all(), BTreeSet::new());
        loop {
            let rows = references(self.documents, &range, PAGE_ROWS_COUNT_MAX)?;
            let Some(last) = rows.last() else { break };
            range = range.after_collection(last);
            for row in &rows {
                let Ok(hash) = (*row.key).try_into().map(BlobHash) else { continue };
                let is_known = self.tagged.whole.contains(&hash) || self.listed.whole.contains(&hash);
                if !is_known && !self.damaged.contains(&hash) && claimed.insert(hash) {
                    if claimed.len() <= NAMED_COUNT_MAX {
                        warn!(%hash, doc = %row.doc, "Blob may be lost on this node, asking peers for it if it is small");
                    }
                    self.claim(hash, INDEXED_BYTES_MAX)?;
                }
            }
        }
        if !claimed.is_empty() {
            warn!(
                blobs = claimed.len(),
                "Referenced blobs are not on this node, and may have been in the lost index"
            );
        }
        Ok(())
    }

    fn reference(&self, hash: BlobHash) -> Result<Option<IndexRow>, Error> {
        Ok(references(self.documents, &IndexRange::exact(&hash.0), 1)?.pop())
    }

    /// Tags a complete blob. Without an inventory, it may have been pinned, and only a pin keeps it.
    fn keep(&mut self, hash: BlobHash) -> Result<(), Error> {
        self.edits
            .extend([IndexEdit::SetTag(tag(WHOLE, hash), hash.0), IndexEdit::DeleteTag(tag(PARTIAL, hash))]);
        self.tagged.whole.insert(hash);
        self.found_count += 1;
        if !self.is_list_intact && !self.listed.pinned.contains(&hash) && self.reference(hash)?.is_none() {
            self.pin(hash);
            self.pinned_count += 1;
        }
        self.commit_if_due()
    }

    fn pin(&mut self, hash: BlobHash) {
        self.edits.push(IndexEdit::SetTag(tag(PINNED, hash), [0; 32]));
        self.tagged.pinned.insert(hash);
    }

    fn claim(&mut self, hash: BlobHash, bytes_max: u64) -> Result<(), Error> {
        self.edits.push(IndexEdit::SetTag(tag(CLAIM, hash), Claim::lost(bytes_max).pack()));
        self.commit_if_due()
    }

    /// Call this only between two blobs: an entry without its tag would be deleted.
    fn commit_if_due(&mut self) -> Result<(), Error> {
        let is_due = self.edits.len() >= EDITS_COUNT_MAX || self.committed_at.elapsed() >= COMMIT_EVERY;
        if is_due { self.commit() } else { Ok(()) }
    }

    fn commit(&mut self) -> Result<(), Error> {
        self.index.commit(std::mem::take(&mut self.edits))?;
        self.committed_at = Instant::now();
        Ok(())
    }
}
