//! Files with a copy of data that can be computed again. A copy is valid for one state of its source, so it is deleted when it is
//! read. Its content should begin with something that names this state.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use super::guard::FolderGuard;
use super::private;

const HASH_BYTES: usize = 32;
const BUFFER_BYTES: usize = 64 * 1024;

/// A file that gets a hash of all that is written.
struct HashedFile(File, blake3::Hasher);

impl Write for HashedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.0.write(bytes)?;
        self.1.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Writes a copy, followed by its BLAKE3 hash.
pub(crate) fn save(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    save_pieces(path, |write| write(content.as_ref()))
}

/// Works like [`save`] for a large copy. `content` passes its pieces to the function that it gets.
pub(crate) fn save_pieces(path: &Path, content: impl FnOnce(&mut dyn FnMut(&[u8]))) -> io::Result<()> {
    let file = HashedFile(private::create_file().truncate(true).open(path)?, blake3::Hasher::new());
    let (mut file, mut written) = (BufWriter::with_capacity(BUFFER_BYTES, file), Ok(()));
    content(&mut |piece| {
        if written.is_ok() {
            written = file.write_all(piece);
        }
    });
    written?;
    let HashedFile(mut file, hasher) = file.into_inner()?;
    file.write_all(hasher.finalize().as_bytes())
}

/// Reads and deletes a copy. Returns `None` if it is missing or corrupt, or if it cannot be deleted: it would be wrong later.
pub(crate) fn take(path: &Path) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    take_reader(path)?.read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Works like [`take`] for a large copy.
pub(crate) fn take_reader(path: &Path) -> Option<impl Read + use<>> {
    let mut file = File::open(path).ok()?;
    FolderGuard::check_around(path).ok()?;
    fs::remove_file(path).ok()?;
    let content_bytes = file.metadata().ok()?.len().checked_sub(HASH_BYTES as u64)?;
    let (mut hasher, mut hash) = (blake3::Hasher::new(), [0; HASH_BYTES]);
    hasher.update_reader((&file).take(content_bytes)).ok()?;
    file.read_exact(&mut hash).ok()?;
    file.rewind().ok()?;
    (hasher.finalize() == hash).then(|| BufReader::with_capacity(BUFFER_BYTES, file.take(content_bytes)))
}
