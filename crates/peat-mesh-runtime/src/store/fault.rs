//! Errors within a transaction of redb.

use std::io;

use ::redb::{
    CommitError, CursorError, Error, SetDurabilityError, StorageError, TableError, TransactionError,
};
use peat_mesh_core::store::StoreError;

/// An error within a transaction.
#[derive(Debug)]
pub(super) enum Fault {
    /// redb has failed, and the file must be opened again.
    Redb(Error),
    /// The call has failed, and the database is intact.
    Store(StoreError),
    /// The disk still refuses what the store has to write first. Reads work.
    Disk(io::Error),
}

impl Fault {
    /// Returns what is wrong, if redb has met a corrupt page.
    pub(super) fn corruption(&self) -> Option<String> {
        match self {
            Self::Redb(Error::Corrupted(reason)) => Some(reason.clone()),
            Self::Redb(Error::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Some(error.to_string())
            }
            _ => None,
        }
    }
}

impl From<StoreError> for Fault {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

macro_rules! from_redb {
    ($($error:ty),*) => {$(
        impl From<$error> for Fault {
            fn from(error: $error) -> Self {
                Self::Redb(error.into())
            }
        }
    )*};
}
impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Redb(error)
    }
}

from_redb!(TransactionError, TableError, StorageError, CommitError, CursorError, SetDurabilityError);
