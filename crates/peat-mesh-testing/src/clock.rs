//! Gives a process a wrong wall clock, with libfaketime.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::{Setup, skip};

/// The wall clock of the processes that it was [given](FakeClock::given) to.
pub struct FakeClock {
    library: PathBuf,
    folder: TempDir,
}

impl FakeClock {
    /// Returns a clock that is wrong by an offset such as `-2h`; `None` if the test must be skipped.
    pub fn new(offset: &str) -> Option<Self> {
        let folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
        let Some(library) = libraries.find(|library| library.exists()) else {
            skip("libfaketime is not installed");
            return None;
        };
        let clock = Self { library, folder: tempfile::tempdir().unwrap() };
        clock.set(offset);
        Some(clock)
    }

    /// Changes the offset, also for running processes.
    pub fn set(&self, offset: &str) {
        let new = self.folder.path().join("new");
        fs::write(&new, offset).unwrap();
        fs::rename(new, self.folder.path().join("offset")).unwrap();
    }

    pub fn given(&self, setup: Setup) -> Setup {
        setup
            .set("LD_PRELOAD", self.library.to_str().unwrap())
            .set("FAKETIME_TIMESTAMP_FILE", self.folder.path().join("offset").to_str().unwrap())
            .set("FAKETIME_NO_CACHE", "1")
            .set("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    }
}

/// Returns the offset of a clock that has just started in 1970.
pub fn unset_offset() -> String {
    format!("-{}", std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - 100)
}
