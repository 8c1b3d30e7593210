//! The file `inventory`: a second record of the complete and of the pinned blobs, which outlasts the loss of the index.
//!
//! ```text
//! inventory 1
//! +blob:<hash>       a tag was set
//! -pinned:<hash>     a tag was deleted
//! ```
//!
//! The index decides while it is intact. So a failure here fails no request, and each start corrects the file.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::warn;

use crate::blobs::api::BlobHash;
use crate::files::private;
use crate::tasks::spawn_blocking;

/// Prefix of the tags of complete blobs.
pub(in crate::blobs) const WHOLE: &str = "blob:";
/// Prefix of the marks of blobs that stay until a client deletes them.
pub(in crate::blobs) const PINNED: &str = "pinned:";

const FILE: &str = "inventory";
const HEADER: &str = "inventory 1";
/// The file is compacted when it has grown by this many lines, and by as many as it had after the last time.
const ADDED_LINES_COUNT_MIN: usize = 4_096;

/// The complete and the pinned blobs of a node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::blobs) struct Inventory {
    pub(in crate::blobs) whole: BTreeSet<BlobHash>,
    pub(in crate::blobs) pinned: BTreeSet<BlobHash>,
}

impl Inventory {
    /// Reads the file in a blob folder. Returns `false` with the readable part if the file is missing or damaged.
    pub(in crate::blobs) fn read(folder: &Path) -> (Self, bool) {
        let mut inventory = Self::default();
        let Ok(file) = File::open(folder.join(FILE)) else { return (inventory, false) };
        let mut lines = BufReader::new(file).split(b'\n');
        let mut is_intact = lines.next().is_some_and(|line| line.is_ok_and(|line| line == HEADER.as_bytes()));
        for line in lines {
            let Ok(line) = line else { return (inventory, false) };
            is_intact &= match str::from_utf8(&line).ok().and_then(|line| line.split_at_checked(1)) {
                Some((sign @ ("+" | "-"), tag)) => inventory.change(tag, sign == "+"),
                _ => false,
            };
        }
        (inventory, is_intact)
    }

    /// Adds or removes a tag. Returns `false` if the inventory has no tags of its kind.
    pub(super) fn change(&mut self, tag: &str, is_set: bool) -> bool {
        [(WHOLE, &mut self.whole), (PINNED, &mut self.pinned)].into_iter().any(|(prefix, blobs)| {
            let hash = tag.strip_prefix(prefix).and_then(|hash| hash.parse().ok());
            hash.map(|hash| if is_set { blobs.insert(hash) } else { blobs.remove(&hash) }).is_some()
        })
    }

    /// Replaces the file in a blob folder. Removes it after a failure, because an outdated one would be trusted.
    pub(in crate::blobs) fn write(&self, folder: &Path) {
        let path = folder.join(FILE);
        let written = private::replace_file(&path, |file| {
            writeln!(file, "{HEADER}")?;
            for (prefix, blobs) in [(WHOLE, &self.whole), (PINNED, &self.pinned)] {
                blobs.iter().try_for_each(|hash| writeln!(file, "+{prefix}{hash}"))?;
            }
            Ok(())
        });
        if let Err(cause) = written {
            give_up(&path, &cause);
        }
    }
}

fn give_up(path: &Path, cause: &io::Error) {
    if path.exists() && private::remove_file(path).is_ok() {
        warn!(file = %path.display(), %cause, "Cannot update the list of blobs; the next start creates it again");
    }
}

/// Appends to the file of a running node; cheap to clone. Does nothing while there is no file.
#[derive(Debug, Clone)]
pub(super) struct InventoryWriter(Arc<Mutex<InventoryFile>>);

#[derive(Debug)]
struct InventoryFile {
    folder: PathBuf,
    is_synced: bool,
    /// Lines after the last compaction, and lines that were added since.
    lines: (usize, usize),
}

impl InventoryWriter {
    pub(super) fn new(folder: &Path) -> Self {
        Self(Arc::new(Mutex::new(InventoryFile {
            folder: folder.to_owned(),
            is_synced: true,
            lines: (0, 0),
        })))
    }

    fn file(&self) -> MutexGuard<'_, InventoryFile> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a tag was set or deleted, if it is of a kind that the inventory has.
    pub(super) async fn record(&self, tag: &str, is_set: bool) {
        if [WHOLE, PINNED].iter().any(|prefix| tag.starts_with(prefix)) {
            let (this, line) = (self.clone(), format!("{}{tag}\n", if is_set { '+' } else { '-' }));
            let _ = spawn_blocking(move || this.append(&line)).await;
        }
    }

    fn append(&self, line: &str) {
        let mut file = self.file();
        let path = file.folder.join(FILE);
        match File::options().append(true).open(&path).and_then(|mut open| open.write_all(line.as_bytes())) {
            Ok(()) => (file.is_synced, file.lines.1) = (false, file.lines.1 + 1),
            Err(cause) if cause.kind() == ErrorKind::NotFound => {}
            Err(cause) => give_up(&path, &cause),
        }
    }

    /// Syncs new lines to disk, and compacts the file if it has grown. Blocks.
    pub(super) fn sync(&self) {
        let mut file = self.file();
        if std::mem::replace(&mut file.is_synced, true) {
            return;
        }
        if file.lines.1 >= file.lines.0.max(ADDED_LINES_COUNT_MIN) {
            let (inventory, is_intact) = Inventory::read(&file.folder);
            file.lines = (inventory.whole.len() + inventory.pinned.len(), 0);
            if is_intact {
                return inventory.write(&file.folder);
            }
        }
        let path = file.folder.join(FILE);
        // Uploads do not wait for the disk here.
        drop(file);
        if let Ok(Err(cause)) = File::open(&path).map(|open| open.sync_data()) {
            give_up(&path, &cause);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn inventory_follows_tags_and_stays_small() {
        let folder = tempfile::tempdir().unwrap();
        let ([kept, gone], path) = ([1, 2].map(|byte| BlobHash([byte; 32])), folder.path().join(FILE));
        Inventory::default().write(folder.path());
        let writer = InventoryWriter::new(folder.path());
        writer.append(&format!("+{WHOLE}{kept}\n+{PINNED}{kept}\n"));
        for sign in ["+", "-"].repeat(ADDED_LINES_COUNT_MIN / 2) {
            writer.append(&format!("{sign}{WHOLE}{gone}\n"));
        }
        writer.sync();
        let expected = || Inventory { whole: [kept].into(), pinned: [kept].into() };
        assert_eq!(Inventory::read(folder.path()), (expected(), true));
        assert_eq!(fs::read_to_string(&path).unwrap().lines().count(), 3);

        writer.append("\0\0\0");
        assert_eq!(Inventory::read(folder.path()), (expected(), false));
        fs::write(&path, "").unwrap();
        assert_eq!(Inventory::read(folder.path()), (Inventory::default(), false));
    }
}
