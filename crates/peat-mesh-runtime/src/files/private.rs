//! Creates folders and files that other users of the machine cannot read. Existing folders keep their mode, because they may
//! be mount points that belong to root.
//!
//! All functions fail for a path in a data folder that its node has [lost](super::guard).

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Write};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use super::guard::FolderGuard;

/// Creates a folder and its missing parents with mode 0700.
pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    FolderGuard::check_around(path)?;
    let mut folder = DirBuilder::new();
    folder.recursive(true);
    #[cfg(unix)]
    folder.mode(0o700);
    folder.create(path)
}

/// Returns options that open a file for reading and writing, and create it with mode 0600 when it is missing.
pub(crate) fn create_file() -> PrivateOptions {
    let mut file = OpenOptions::new();
    file.read(true).write(true).create(true);
    #[cfg(unix)]
    file.mode(0o600);
    PrivateOptions(file)
}

/// The result of [`create_file`].
pub(crate) struct PrivateOptions(OpenOptions);

impl PrivateOptions {
    pub(crate) fn truncate(mut self, truncate: bool) -> Self {
        self.0.truncate(truncate);
        self
    }

    pub(crate) fn append(mut self, append: bool) -> Self {
        self.0.append(append);
        self
    }

    pub(crate) fn open(self, path: impl AsRef<Path>) -> io::Result<File> {
        FolderGuard::check_around(path.as_ref())?;
        self.0.open(path)
    }
}

/// Removes a file, unless it is missing.
pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    FolderGuard::check_around(path)?;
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
        FolderGuard::check_around(path)?;
        fs::rename(&new, path)
    });
    // The disk may be full, so the unfinished file must not stay.
    replaced.inspect_err(|_| _ = remove_file(&new))
}
