//! Why the store cannot be opened, with a remedy.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ::redb::Error;

use super::fault::Fault;

/// Why the store cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// A process has the file open already.
    #[error(
        "{} is in use: stop the process that has it open, or give this node a data folder of its own",
        path.display()
    )]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The database is corrupt.
    #[error(
        "{} is corrupt: {reason}. The file was not changed. To start empty and get the documents from peers, \
         move this file and documents.wal to another folder. Alternatively, restore a backup of both files",
        path.display()
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The log is corrupt.
    #[error(
        "{} is corrupt: {reason}. This write-ahead log contains the node's newest writes, which are not in \
         documents.redb yet. Neither file was changed. To start without these writes and get them from peers \
         that have them, move the log to another folder. Alternatively, restore a backup of both files",
        path.display()
    )]
    LogCorrupt {
        /// The log.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The log belongs to another database, or to a newer copy of this one.
    #[error(
        "{} does not belong to the documents.redb beside it, which is another database or an older copy. \
         Restore the database that belongs to the log, or move the log to another folder to start without \
         the writes that only the log contains",
        path.display()
    )]
    LogOfAnother {
        /// The log.
        path: PathBuf,
    },
    /// Another version of this program has written the file.
    #[error(
        "{} has format {found}, and this version of peat-mesh needs {known}: run the version that wrote it, \
         or move this file and documents.wal to another folder to start empty and get the documents from \
         peers",
        path.display()
    )]
    OtherFormat {
        /// The file.
        path: PathBuf,
        /// The format of the file.
        found: u32,
        /// The format that this program writes.
        known: u32,
    },
    /// The data folder is missing and cannot be created.
    #[error("the data folder {} cannot be created: {source}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// This user has no permission to write the file or its folder.
    #[error(
        "{} cannot be written: {source}; make it writable for the user that runs this node",
        path.display()
    )]
    NotWritable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The disk is full.
    #[error("no space for {}: {source}; free some space and start again", path.display())]
    NoSpace {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The store has an older format, and the disk has no space for the copy that converts it to the current
    /// format.
    #[error(
        "no space to copy {} to the current format: {source}. The copy needs up to {bytes} bytes. The file was not \
         changed; free some space and start again",
        path.display()
    )]
    NoSpaceForCopy {
        /// The file.
        path: PathBuf,
        /// The length of the file.
        bytes: u64,
        /// The cause.
        source: io::Error,
    },
    /// The disk or the file system has failed.
    #[error("{} could not be opened: {reason}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

/// Returns whether an I/O error means that the disk is full, or has no more space for this file.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
}

impl OpenError {
    pub(super) fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Self::NotWritable { path, source },
            _ if is_full(&source) => Self::NoSpace { path, source },
            // redb and reads after the end of the file report corruption like this.
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => Self::corrupt(&path, &source),
            _ => Self::Io { path, reason: source.to_string() },
        }
    }

    pub(super) fn corrupt(path: &Path, reason: &impl ToString) -> Self {
        Self::Corrupt { path: path.to_owned(), reason: reason.to_string() }
    }

    pub(super) fn fault(path: &Path, fault: Fault) -> Self {
        match fault {
            Fault::Redb(error) => Self::redb(path, error),
            Fault::Store(error) => Self::corrupt(path, &error),
            Fault::Disk(error) => Self::io(path, error),
        }
    }

    pub(super) fn redb(path: &Path, error: Error) -> Self {
        match error {
            Error::DatabaseAlreadyOpen => Self::InUse { path: path.to_owned() },
            Error::Io(source) => Self::io(path, source),
            Error::Backend(_) | Error::PreviousIo | Error::Unsupported => {
                Self::Io { path: path.to_owned(), reason: error.to_string() }
            }
            // For example a wrong checksum, or a missing table.
            other => Self::corrupt(path, &other),
        }
    }
}
