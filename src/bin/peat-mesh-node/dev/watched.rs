//! An optional file in the current folder, which the developer edits while the node runs.

use std::io::{self, ErrorKind};
use std::time::SystemTime;

use peat_mesh::decode_text;
use peat_mesh::tasks::spawn_blocking;

use crate::apply::{FileMistake, file_content};

/// Most mistakes that are printed for one save. Finding each line means reading the file again.
const MISTAKES_COUNT_MAX: usize = 20;

/// What one read has found.
#[derive(Clone, PartialEq)]
struct FileReading {
    /// A missing file counts as an empty one.
    text: Result<String, String>,
    /// Reveals a save without a change, which still undoes changes made in the console.
    modified: Option<SystemTime>,
}

pub(super) struct WatchedFile {
    name: &'static str,
    saved: FileReading,
    last_read: FileReading,
}

impl WatchedFile {
    pub(super) async fn new(name: &'static str) -> Self {
        let saved = read(name).await;
        Self { name, last_read: saved.clone(), saved }
    }

    /// Reads the file, and returns whether it has been saved. Editors empty or remove a file before they write it, so a save
    /// counts only when two reads agree.
    pub(super) async fn was_saved(&mut self) -> bool {
        let next = read(self.name).await;
        let is_saved = next == self.last_read && next != self.saved;
        if is_saved {
            self.saved = next.clone();
        }
        self.last_read = next;
        is_saved
    }

    /// Parses the last save on a thread that may block.
    pub(super) async fn parse<T: Send + 'static>(
        &self,
        parse: fn(&str) -> Result<T, Vec<FileMistake>>,
    ) -> Result<T, Vec<FileMistake>> {
        let text = self.saved.text.clone().map_err(|cause| vec![cause.into()])?;
        spawn_blocking(move || parse(&text)).await.unwrap_or_else(|error| Err(vec![error.to_string().into()]))
    }

    /// Prints mistakes with their lines.
    pub(super) fn print(&self, mistakes: &[FileMistake]) {
        let text = self.saved.text.as_deref().unwrap_or_default();
        for mistake in mistakes.iter().take(MISTAKES_COUNT_MAX) {
            note!("{}", mistake.describe(self.name, text));
        }
        if let more @ 1.. = mistakes.len().saturating_sub(MISTAKES_COUNT_MAX) {
            note!("{}: and {more} more", self.name);
        }
    }
}

async fn read(name: &'static str) -> FileReading {
    let read = spawn_blocking(move || {
        let modified = std::fs::metadata(name).and_then(|metadata| metadata.modified()).ok();
        (file_content(Some(name.into())), modified)
    });
    let (bytes, modified) = read.await.unwrap_or_else(|error| (Err(io::Error::from(error)), None));
    let text = match bytes {
        Ok(bytes) => decode_text(&bytes).map(|text| text.to_string()).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error.to_string()),
    };
    FileReading { text, modified }
}
