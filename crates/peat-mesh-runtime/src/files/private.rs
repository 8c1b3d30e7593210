//! Creates folders and files that other users of the machine cannot read. Existing folders keep their mode, because they may
//! be mount points that belong to root.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, BufWriter, Write};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Creates a folder and its missing parents with mode 0700.
pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    let mut folder = DirBuilder::new();
    folder.recursive(true);
    #[cfg(unix)]
    folder.mode(0o700);
    folder.create(path)
}

/// Returns options that open a file for reading and writing, and create it with mode 0600 when it is missing.
pub(crate) fn create_file() -> OpenOptions {
    let mut file = OpenOptions::new();
    file.read(true).write(true).create(true);
    #[cfg(unix)]
    file.mode(0o600);
    file
}

/// Removes a file, unless it is missing.
pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Replaces a file atomically: after a crash, it has either its old or its new content.
pub(crate) fn replace_file(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let new = path.with_extension("new");
    let replaced = create_file().truncate(true).open(&new).and_then(|file| {
        let mut file = BufWriter::new(file);
        write(&mut file)?;
        file.into_inner()?.sync_data()?;
        fs::rename(&new, path)
    });
    // The disk may be full, so the unfinished file must not stay.
    replaced.inspect_err(|_| _ = fs::remove_file(&new))
}
