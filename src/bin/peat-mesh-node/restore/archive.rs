//! Reads the archive of a backup.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::read::GzDecoder;
use peat_mesh::checks::{SettingKind, history_files};
use peat_mesh::{BlobHash, DocId, SavedDocument};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::backup::{BLOBS, BackupSummary, DOCUMENTS, SUMMARY, references};
use crate::client::ClientError;

/// Largest part of the documents after it is unpacked, in bytes. Only a very long history makes a part this large.
const PART_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// A file in the archive.
#[derive(Debug)]
pub(super) struct ArchiveEntry {
    pub(super) name: String,
    pub(super) position: u64,
    pub(super) size: u64,
}

#[derive(Debug)]
pub(super) struct BackupFile {
    pub(super) file: File,
    /// The name of the file in messages.
    pub(super) path: PathBuf,
    pub(super) summary: BackupSummary,
    pub(super) documents: Vec<ArchiveEntry>,
    pub(super) blobs: Vec<ArchiveEntry>,
}

/// A document in the archive.
#[derive(Deserialize)]
pub(super) struct BackupLine {
    pub(super) collection: String,
    pub(super) id: String,
    /// `None` if the document is deleted or hidden, or has expired.
    pub(super) document: Option<Box<RawValue>>,
    /// The history in base64.
    pub(super) changes: String,
    /// Whether the history has markers that its node has verified.
    #[serde(default)]
    pub(super) verified: bool,
}

impl BackupLine {
    pub(super) fn is_setting(&self) -> bool {
        self.collection.starts_with('_')
    }

    /// Returns `None` for a document, and for a setting of a newer version.
    pub(super) fn kind(&self) -> Option<SettingKind> {
        SettingKind::of(&self.collection)
    }

    pub(super) fn address(&self) -> String {
        format!("{}/{}", self.collection, self.id).escape_debug().to_string()
    }

    /// Returns the parsed content; null if it is deleted.
    pub(super) fn content(&self) -> Value {
        self.document.as_ref().and_then(|json| serde_json::from_str(json.get()).ok()).unwrap_or_default()
    }

    /// Returns the line for `POST /backup`, which does not read the content.
    pub(super) fn for_merge(&self, is_trusted: bool) -> String {
        let Self { collection, id, changes, .. } = self;
        let mut line = json!({"collection": collection, "id": id, "document": null, "changes": changes});
        if self.verified && is_trusted {
            line["verified"] = true.into();
        }
        line.to_string()
    }

    /// Returns the hashes of the blobs that any version of the document references.
    pub(super) fn files(&self) -> Vec<String> {
        let past = self.decode().map(|saved| history_files(&[saved.changes])).unwrap_or_default();
        // A document without history has only this version.
        let present = self.document.iter().flat_map(|json| references(json.get().as_bytes()));
        past.iter().map(|hash| BlobHash(*hash).to_string()).chain(present).collect()
    }

    /// Returns the document without its content; `None` if the line is damaged.
    pub(super) fn decode(&self) -> Option<SavedDocument> {
        let (doc, changes) = (DocId::new(&self.collection, &self.id), BASE64_STANDARD.decode(&self.changes));
        Some(SavedDocument { doc: doc.ok()?, json: None, changes: changes.ok()?.into() })
    }
}

impl BackupFile {
    pub(super) fn open(file: File, path: &Path) -> Result<Self, ClientError> {
        let failed = |error: &dyn ToString| ClientError::file(path, error.to_string());
        let mut archive = tar::Archive::new(&file);
        let (mut summary, mut documents, mut blobs) = (None, Vec::new(), Vec::new());
        for entry in archive.entries_with_seek().map_err(|error| failed(&error))? {
            let mut entry =
                entry.map_err(|error| failed(&format!("this is not a complete backup: {error}")))?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            if name == SUMMARY {
                let read = serde_json::from_reader(&mut entry);
                summary = Some(read.map_err(|error| failed(&format!("{SUMMARY} is not valid: {error}")))?);
                continue;
            }
            let entry = ArchiveEntry { name, position: entry.raw_file_position(), size: entry.size() };
            if entry.name.starts_with(DOCUMENTS) {
                documents.push(entry);
            } else if entry.name.starts_with(BLOBS) {
                blobs.push(entry);
            }
        }
        let summary = summary.ok_or_else(|| failed(&"this is not a complete backup"))?;
        Ok(Self { file, path: path.to_owned(), summary, documents, blobs })
    }

    /// Returns the documents in a part of the archive.
    pub(super) fn lines(&self, entry: &ArchiveEntry) -> Result<Vec<BackupLine>, ClientError> {
        let lines = block_in_place(|| self.read(entry));
        lines.map_err(|error| ClientError::file(&self.path, format!("{}: {error}", entry.name)))
    }

    fn read(&self, entry: &ArchiveEntry) -> io::Result<Vec<BackupLine>> {
        let mut file = &self.file;
        file.seek(SeekFrom::Start(entry.position))?;
        let mut text = Vec::new();
        GzDecoder::new(file.take(entry.size)).take(PART_BYTES_MAX + 1).read_to_end(&mut text)?;
        if text.len() as u64 > PART_BYTES_MAX {
            return Err(io::Error::other(format!("the part has more than {PART_BYTES_MAX} bytes")));
        }
        let lines = serde_json::Deserializer::from_slice(&text).into_iter().collect::<Result<_, _>>();
        lines.map_err(|error| io::Error::other(format!("a document is not valid: {error}")))
    }
}
