//! An optional file in the current folder, which the developer edits while the node runs.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::SystemTime;

use peat_mesh::decode_text;
use peat_mesh::tasks::spawn_blocking;

use crate::apply::{FileMistake, file_content};

/// Most mistakes that are printed for one save. Finding each line means reading the file again.
const MISTAKES_COUNT_MAX: usize = 20;
/// Editors write a file in several steps, so a save counts only after this many equal reads.
const READS_COUNT_MIN: usize = 2;
/// The same for a file that is missing or empty, as it can be during a rebase. Applying it deletes all rules or all logins.
const EMPTY_READS_COUNT_MIN: usize = 30;
/// Extensions that people expect to work, too.
const SIMILAR_EXTENSIONS: [&str; 2] = ["yml", "json"];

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
    /// How many reads in a row have found `last_read`.
    reads_count: usize,
}

impl WatchedFile {
    pub(super) async fn new(name: &'static str) -> Self {
        let saved = read(name).await;
        let file = Self { name, last_read: saved.clone(), saved, reads_count: 1 };
        file.mention_if_missing();
        file
    }

    /// Reads the file, and returns whether it has been saved.
    pub(super) async fn was_saved(&mut self) -> bool {
        let is_saved = self.note_read(read(self.name).await);
        if is_saved {
            self.mention_if_missing();
        }
        is_saved
    }

    /// Without this, a developer whose file has another name or folder would test their app without its rules.
    fn mention_if_missing(&self) {
        if self.saved.modified.is_some() || self.saved.text.is_err() {
            return;
        }
        let folder = std::env::current_dir().unwrap_or_default();
        let mut similar =
            SIMILAR_EXTENSIONS.iter().map(|extension| Path::new(self.name).with_extension(extension));
        let remedy =
            similar.find(|path| path.exists()).map(|path| format!("; to use {}, rename it", path.display()));
        note!(
            "{}: not found in {}, so it counts as empty{}",
            self.name,
            folder.display(),
            remedy.unwrap_or_default()
        );
    }

    fn note_read(&mut self, next: FileReading) -> bool {
        self.reads_count = if next == self.last_read { self.reads_count.saturating_add(1) } else { 1 };
        let is_empty = next.text.as_deref().is_ok_and(str::is_empty);
        let needed_count = if is_empty { EMPTY_READS_COUNT_MIN } else { READS_COUNT_MIN };
        let is_saved = self.reads_count >= needed_count && next != self.saved;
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
        let content = file_content(Some(name.into())).map_err(|error| match error.kind() {
            ErrorKind::NotFound if Path::new(name).is_symlink() => {
                io::Error::other("the link leads to no file")
            }
            _ => error,
        });
        (content, modified)
    });
    let (bytes, modified) = read.await.unwrap_or_else(|error| (Err(io::Error::from(error)), None));
    let text = match bytes {
        Ok(bytes) => decode_text(&bytes).map(|text| text.to_string()).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error.to_string()),
    };
    FileReading { text, modified }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_is_empty_for_a_moment_is_not_a_save() {
        let reading = |text: &str| FileReading { text: Ok(text.to_owned()), modified: None };
        let mut file = WatchedFile { name: "", saved: reading("a"), last_read: reading("a"), reads_count: 1 };
        let mut saves_among = |text, count| (0..count).filter(|_| file.note_read(reading(text))).count();
        assert_eq!([saves_among("", 10), saves_among("a", 10)], [0, 0]);
        assert_eq!([saves_among("b", 1), saves_among("b", 1), saves_among("", 100)], [0, 1, 1]);
    }
}
