//! The position of `follow`, and the file that keeps it between runs.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::Instant;

use crate::client::ClientError;
use crate::env::Strings;

/// Time after which a new position is saved. A crash repeats the changes of this time.
const SAVE_AFTER: Duration = Duration::from_secs(1);

/// What the server has.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Delivered {
    Nothing,
    /// All changes up to this cursor of the node.
    UpTo(String),
    /// The documents after a reset are incomplete, so the next stream must begin with another reset.
    Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
struct BookmarkContent {
    /// The collection and the filter, as the query of a URL.
    selection: String,
    delivered: Delivered,
    /// A random number for the ids of requests. `None` in the files of version 0.2.
    series: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Bookmark {
    path: PathBuf,
    content: BookmarkContent,
    save_due: Option<Instant>,
    /// Keeps out a second process, whose requests would be out of order.
    _lock: File,
}

/// Returns a file that belongs to this selection and server. Without a home, it is below the current folder.
pub(super) fn default_file(strings: &dyn Strings, selection: &str, server: &str) -> PathBuf {
    let path = |variable| strings.get(variable).filter(|path| !path.is_empty()).map(PathBuf::from);
    let folder = path("XDG_STATE_HOME").or_else(|| Some(path("HOME")?.join(".local/state")));
    let hash = blake3::hash(format!("{selection} {server}").as_bytes()).to_hex();
    folder.unwrap_or_default().join(format!("peat-mesh-follow/{}.json", &hash[..16]))
}

impl Bookmark {
    /// Locks and reads the file. Without one, the position is before the first change.
    pub(super) fn open(path: &Path, selection: String) -> Result<Self, ClientError> {
        let failed = |error| ClientError::file(path, format!("{error}; set another file with --state"));
        let (lock, content) = read(path).map_err(failed)?;
        // A run that has delivered nothing, as with a mistyped filter, does not reserve the file.
        let content = content
            .filter(|content| content.selection == selection || content.delivered != Delivered::Nothing);
        if content.as_ref().is_some_and(|content| content.selection != selection) {
            return Err(failed(io::Error::other(
                "this file holds the position of another collection or filter",
            )));
        }
        let content =
            content.unwrap_or(BookmarkContent { selection, delivered: Delivered::Nothing, series: None });
        let mut bookmark = Self { path: path.to_owned(), content, save_due: None, _lock: lock };
        if bookmark.content.series.is_none() {
            bookmark.begin_series()?;
        }
        Ok(bookmark)
    }

    /// Returns a number that is the same after a restart, but differs after a reset and between files.
    pub(super) fn series(&self) -> u64 {
        self.content.series.unwrap_or_default()
    }

    /// Gives all later requests new ids, and saves the file. A server that ignores known ids must not ignore documents after a reset.
    pub(super) fn begin_series(&mut self) -> Result<(), ClientError> {
        self.content.series = Some(rand::random());
        self.save_due = Some(Instant::now());
        self.save()
    }

    /// Returns the request for the changes after the position. Unlike a snapshot, `start` has a cursor for each document.
    pub(super) fn events_path(&self) -> String {
        let since = match &self.content.delivered {
            Delivered::UpTo(cursor) => cursor,
            Delivered::Nothing | Delivered::Unknown => "start",
        };
        format!("/events{}&snapshot=true&since={since}", self.content.selection)
    }

    pub(super) fn needs_reset(&self) -> bool {
        self.content.delivered == Delivered::Unknown
    }

    pub(super) fn set(&mut self, delivered: Delivered) {
        if self.content.delivered != delivered {
            self.content.delivered = delivered;
            self.save_due.get_or_insert_with(|| Instant::now() + SAVE_AFTER);
        }
    }

    /// Returns when the position must be saved; `None` if the file has it.
    pub(super) fn save_due(&self) -> Option<Instant> {
        self.save_due
    }

    /// Puts a new position on disk.
    pub(super) fn save(&mut self) -> Result<(), ClientError> {
        if self.save_due.take().is_none() {
            return Ok(());
        }
        let saved = block_in_place(|| {
            crate::write_private(&self.path, &serde_json::to_vec(&self.content)?)?;
            File::open(folder(&self.path))?.sync_all()
        });
        saved.map_err(|error| ClientError::file(&self.path, error))
    }
}

fn folder(file: &Path) -> PathBuf {
    file.with_file_name(".").components().collect()
}

/// Returns the lock of a file, and the content unless the file is missing or empty.
fn read(path: &Path) -> io::Result<(File, Option<BookmarkContent>)> {
    fs::create_dir_all(folder(path))?;
    // Each save replaces the file itself.
    let lock = File::options().create(true).append(true).open(path.with_added_extension("lock"))?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => io::Error::other("another `follow` uses this position"),
        TryLockError::Error(error) => error,
    })?;
    let text = if path.try_exists()? { fs::read(path)? } else { Vec::new() };
    let content = (!text.is_empty()).then(|| serde_json::from_slice(&text)).transpose();
    Ok((lock, content.map_err(|_| io::Error::other("this is not a position file of `follow`"))?))
}
