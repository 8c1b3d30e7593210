//! The file with the content that a device has given up for the version of its peers, as lines that `import` takes.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::SystemTime;

use peat_mesh_core::DocId;
use peat_mesh_core::document::print_moment;
use peat_mesh_core::store::StoredDocument;
use serde_json::{Value, json};
use tracing::warn;

use super::file::sync_folder;
use crate::files::private;

pub(super) const FILE: &str = "replaced.ndjson";
const OLDER_FILE: &str = "replaced.1.ndjson";
/// A file with this many bytes takes the place of [`OLDER_FILE`] before it gets further lines.
const FILE_BYTES_TARGET: u64 = 16 * 1024 * 1024;
/// Begins the last member of a line. The text before it is the *entry*, which is the same in each attempt of a commit.
const TIME_MEMBER: &str = r#","at":"#;
/// Follows the address at the beginning of a line. Within a JSON string, its quotes would be escaped.
const DOCUMENT_MEMBER: &str = r#","document":"#;
/// Follows the version.
const MARKERS_MEMBER: &str = r#","markers":"#;

/// What a line says about its document.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReplacedLine {
    /// The address for clients.
    pub(super) doc: DocId,
    /// How many purge markers the document had when the line was written. `None` if the line doesn't say, or is torn.
    pub(super) markers_count: Option<usize>,
}

impl ReplacedLine {
    /// Also reads a torn line.
    pub(super) fn read(line: &[u8]) -> Option<Self> {
        let line = String::from_utf8_lossy(line);
        let (address, rest) = line.trim_start_matches('\u{feff}').split_once(DOCUMENT_MEMBER)?;
        let address: Value = serde_json::from_str(&format!("{address}}}")).ok()?;
        let doc = DocId::new(address["collection"].as_str()?, address["id"].as_str()?).ok()?;
        let entry = rest.trim_end().strip_suffix("}}").and_then(|rest| rest.rsplit_once(TIME_MEMBER));
        let count = entry.and_then(|(entry, _)| entry.rsplit_once(MARKERS_MEMBER)?.1.parse().ok());
        Some(Self { doc, markers_count: count })
    }
}

/// Returns what the lines of both files say.
pub(super) fn lines(folder: &Path) -> io::Result<BTreeSet<ReplacedLine>> {
    let mut lines = BTreeSet::new();
    for name in [FILE, OLDER_FILE] {
        lines
            .extend(content(&folder.join(name))?.split(|byte| *byte == b'\n').filter_map(ReplacedLine::read));
    }
    Ok(lines)
}

/// Returns no bytes for a missing file.
fn content(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => bytes,
    }
}

/// What [`FILE`] has, so that a commit that keeps failing adds its content only once.
#[derive(Debug, Default)]
pub(super) struct ReplacedFile {
    entries: HashSet<blake3::Hash>,
    /// The size of the file with these entries. It differs after a start, and if the operator has moved the file away.
    bytes: u64,
}

impl ReplacedFile {
    /// Makes sure that the file in `folder` has these documents on disk, each with the number of its markers.
    pub(super) fn keep(&mut self, folder: &Path, documents: &[(&StoredDocument, usize)]) -> io::Result<()> {
        let path = folder.join(FILE);
        let mut file = self.open(&path)?;
        let mut entries =
            Vec::from_iter(documents.iter().map(|(stored, markers_count)| entry(stored, *markers_count)));
        if self.bytes >= FILE_BYTES_TARGET && entries.iter().any(|entry| self.lacks(entry)) {
            fs::rename(&path, folder.join(OLDER_FILE))?;
            file = self.open(&path)?;
        }
        entries.retain(|entry| self.lacks(entry));
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let time = json!(print_moment(now.as_millis() as i64)).to_string();
        let mut text = String::new();
        if self.is_torn(&mut file)? {
            text.push('\n');
        }
        for entry in &entries {
            text.extend([entry.as_str(), TIME_MEMBER, time.as_str(), "}}\n"]);
        }
        // Without new lines, too: the last process can have ended before its sync.
        if let Err(cause) = append(&mut file, folder, &text) {
            // The next attempt must not rely on lines whose sync has failed.
            let _ = file.set_len(self.bytes);
            return Err(cause);
        }
        self.bytes += text.len() as u64;
        self.entries.extend(entries.iter().map(|entry| blake3::hash(entry.as_bytes())));
        if !entries.is_empty() {
            warn!(documents = entries.len(), file = %path.display(), "Saved content that the hub's version replaces");
        }
        Ok(())
    }

    /// Durably removes some lines from both files, also torn ones.
    pub(super) fn remove(
        &mut self,
        folder: &Path,
        is_removed: impl Fn(&ReplacedLine) -> bool,
    ) -> io::Result<()> {
        let is_erased = |line: &&[u8]| ReplacedLine::read(line).is_some_and(|line| is_removed(&line));
        for path in [FILE, OLDER_FILE].map(|name| folder.join(name)) {
            // A crash in an earlier call can have left it.
            private::remove_file(&path.with_extension("new"))?;
            let bytes = content(&path)?;
            let (erased, kept): (Vec<_>, Vec<_>) =
                bytes.split_inclusive(|byte| *byte == b'\n').partition(is_erased);
            if !erased.is_empty() {
                *self = Self::default();
                private::replace_file(&path, |file| kept.iter().try_for_each(|line| file.write_all(line)))?;
            }
        }
        sync_folder(folder)
    }

    fn lacks(&self, entry: &str) -> bool {
        !self.entries.contains(&blake3::hash(entry.as_bytes()))
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        let file = private::create_file().append(true).open(path)?;
        let bytes = file.metadata()?.len();
        if bytes != self.bytes {
            let mut entries = HashSet::new();
            for line in BufReader::new(&file).split(b'\n') {
                let line = String::from_utf8(line?).unwrap_or_default();
                let complete = line.strip_suffix("}}").and_then(|line| line.rsplit_once(TIME_MEMBER));
                entries.extend(complete.map(|(entry, _)| blake3::hash(entry.as_bytes())));
            }
            *self = Self { entries, bytes };
        }
        Ok(file)
    }

    /// Returns whether the last line has no end.
    fn is_torn(&self, file: &mut File) -> io::Result<bool> {
        let Some(position) = self.bytes.checked_sub(1) else { return Ok(false) };
        let mut last = [0];
        file.seek(SeekFrom::Start(position))?;
        file.read_exact(&mut last)?;
        Ok(last[0] != b'\n')
    }
}

fn entry(StoredDocument { doc, version, json }: &StoredDocument, markers_count: usize) -> String {
    format!(r#"{}"version":"{version}"{MARKERS_MEMBER}{markers_count}"#, line_start(doc, json))
}

/// Returns a line for `import`, up to the members of `replaced`.
pub(super) fn line_start(doc: &DocId, json: &str) -> String {
    format!(r#"{}{DOCUMENT_MEMBER}{json},"replaced":{{"#, address(doc))
}

fn address(doc: &DocId) -> String {
    format!(r#"{{"collection":{},"id":{}"#, json!(doc.collection()), json!(doc.key()))
}

fn append(file: &mut File, folder: &Path, text: &str) -> io::Result<()> {
    file.write_all(text.as_bytes())?;
    file.sync_data()?;
    sync_folder(folder)
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::Heads;

    use super::*;

    fn stored(id: &str, bytes: u64) -> StoredDocument {
        let json = format!(r#"{{"text":"{}","at":1}}"#, "x".repeat(bytes as usize));
        StoredDocument { doc: DocId::new("c", id).unwrap(), version: Heads::none().version(), json }
    }

    /// Returns the id on each line; null for a damaged one.
    fn ids(path: &Path) -> Value {
        let id = |line: &str| serde_json::from_str::<Value>(line).unwrap_or_default()["id"].clone();
        fs::read_to_string(path).unwrap().lines().map(id).collect()
    }

    #[test]
    fn torn_or_removed_line_is_written_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        let documents = [(&stored("a", 1), 0), (&stored("b", 1), 0)];
        let mut file = ReplacedFile::default();
        file.keep(folder.path(), &documents).unwrap();
        private::create_file().open(&path).unwrap().set_len(file.bytes - 2).unwrap();
        file.keep(folder.path(), &documents).unwrap();
        assert_eq!(ids(&path), json!(["a", null, "b"]));
        fs::remove_file(&path).unwrap();
        file.keep(folder.path(), &documents).unwrap();
        assert_eq!(ids(&path), json!(["a", "b"]));
    }

    #[test]
    fn line_counts_the_markers_of_its_document_and_no_field_of_the_content() {
        let folder = tempfile::tempdir().unwrap();
        let json = r#"{"a":{"n":1,"markers":7,"at":1}}"#.to_owned();
        let documents = [(&StoredDocument { json, ..stored("a", 1) }, 0), (&stored("b", 1), 2)];
        ReplacedFile::default().keep(folder.path(), &documents).unwrap();
        let counts = lines(folder.path()).unwrap().into_iter().map(|line| line.markers_count);
        assert_eq!(Vec::from_iter(counts), [Some(0), Some(2)]);
        let older =
            br#"{"collection":"c","id":"a","document":{"markers":7},"replaced":{"version":"1","at":1}}"#;
        assert_eq!(ReplacedLine::read(older).unwrap().markers_count, None);
    }

    #[test]
    fn only_new_content_rotates_a_full_file() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = ReplacedFile::default();
        for (id, bytes) in [("a", 1), ("large", FILE_BYTES_TARGET), ("a", 1), ("b", 1), ("b", 1)] {
            file.keep(folder.path(), &[(&stored(id, bytes), 0)]).unwrap();
        }
        ReplacedFile::default().keep(folder.path(), &[(&stored("b", 1), 0)]).unwrap();
        assert_eq!(ids(&folder.path().join(OLDER_FILE)), json!(["a", "large"]));
        assert_eq!(ids(&folder.path().join(FILE)), json!(["b"]));

        file.remove(folder.path(), |line| line.doc.key() == "a").unwrap();
        assert_eq!(ids(&folder.path().join(OLDER_FILE)), json!(["large"]));
        assert_eq!(ids(&folder.path().join(FILE)), json!(["b"]));
    }
}
