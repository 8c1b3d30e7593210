//! The file `data-usage`, which holds the ledger of a leaf.
//!
//! ```text
//! two slots of 4,096 bytes, each: CRC-32 of the rest: u32, number of the save: u64, size: u16, ledger, zeros
//! ```
//!
//! Saves overwrite the slots in turn. That costs one block and no metadata, works on a full disk, and leaves the previous
//! save intact if the power fails in the middle.

use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use peat_mesh_core::usage::UsageLedger;

use crate::files::private;

const NAME: &str = "data-usage";
const SLOT_BYTES: usize = 4_096;
const _: () = assert!(UsageLedger::BYTES_MAX < SLOT_BYTES / 2);

#[derive(Debug)]
pub(super) struct UsageFile {
    path: PathBuf,
    /// The number of the newest save; 0 before the first one.
    number: u64,
}

fn read_slot(slot: &[u8]) -> Option<(u64, UsageLedger)> {
    let (checksum, body) = slot.split_first_chunk()?;
    let (number, rest) = body.split_first_chunk()?;
    let (size, rest) = rest.split_first_chunk()?;
    let ledger = rest.get(..usize::from(u16::from_be_bytes(*size)))?;
    (crc32fast::hash(body) == u32::from_be_bytes(*checksum))
        .then(|| (u64::from_be_bytes(*number), UsageLedger::decode(ledger)))
}

impl UsageFile {
    /// Returns the newest ledger that is intact, or an empty one.
    pub(super) fn open(folder: &Path) -> (Self, UsageLedger) {
        let path = folder.join(NAME);
        let bytes = std::fs::read(&path).unwrap_or_default();
        let newest = bytes.chunks(SLOT_BYTES).filter_map(read_slot).max_by_key(|(number, _)| *number);
        let (number, ledger) = newest.unwrap_or_default();
        (Self { path, number }, ledger)
    }

    pub(super) fn write(&mut self, ledger: &UsageLedger) -> io::Result<()> {
        let (number, ledger) = (self.number + 1, ledger.encode());
        let mut body = [&number.to_be_bytes()[..], &(ledger.len() as u16).to_be_bytes(), &ledger].concat();
        body.resize(SLOT_BYTES - size_of::<u32>(), 0);
        let mut file = private::create_file().truncate(false).open(&self.path)?;
        file.seek(SeekFrom::Start(self.number % 2 * SLOT_BYTES as u64))?;
        file.write_all(&[&crc32fast::hash(&body).to_be_bytes()[..], &body].concat())?;
        file.sync_data()?;
        self.number = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_save_leaves_the_one_before() {
        let folder = tempfile::tempdir().unwrap();
        let ledgers = [1, 2, 3].map(|byte| UsageLedger::decode(&[byte; 20]));
        for ledger in &ledgers {
            UsageFile::open(folder.path()).0.write(ledger).unwrap();
            assert_eq!(UsageFile::open(folder.path()).1, *ledger);
        }
        let mut bytes = std::fs::read(folder.path().join(NAME)).unwrap();
        assert_eq!(bytes.len(), 2 * SLOT_BYTES);
        bytes[20] ^= 1;
        std::fs::write(folder.path().join(NAME), bytes).unwrap();
        assert_eq!(UsageFile::open(folder.path()).1, ledgers[1]);
    }
}
