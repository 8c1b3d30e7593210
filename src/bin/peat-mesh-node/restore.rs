//! The command `restore`: writes the documents and blobs of a backup to a running node.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use flate2::read::GzDecoder;
use futures_util::StreamExt;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::backup::{BLOBS, BackupSummary, DOCUMENTS, SUMMARY, references};
use crate::blob::{self, ListedBlob};
use crate::client::{
    self, Client, ClientError, NodeUrl, ProgressLine, UploadFile, UploadPieces, or_stopped, print, upload,
};
use crate::env::Strings;
use crate::import::{ImportReport, LineError};

/// Largest part of the documents after it is unpacked, in bytes. The node accepts no more at once.
const LINES_BYTES_MAX: u64 = 48 * 1024 * 1024;
/// Timeout for the response after a part or a blob was sent, in seconds. The node writes it to disk first.
const STORING_SECS_MAX: u64 = 900;

/// The arguments of `restore`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct RestoreArguments {
    /// The node that gets the backup: http://host:port or https://host:port [the node on this machine]
    #[arg(long, value_name = "URL")]
    into: Option<NodeUrl>,
    /// File from `peat-mesh-node backup`
    file: PathBuf,
    /// Restore only this collection [all]
    #[arg(long, value_name = "NAME")]
    collection: Option<String>,
    /// Merge the documents with their history, so that later changes and deletes stay: for a new node. Without this option, the
    /// documents get the content of the backup, also if they were changed or deleted later
    #[arg(long)]
    with_history: bool,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: RestoreArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let RestoreArguments { into, file, collection, with_history } = arguments;
    client::run(into.into(), strings, async |client| {
        let backup = block_in_place(|| BackupFile::open(&file))?;
        let progress = ProgressLine::new(&file.display().to_string(), None);
        let mut restore =
            Restore { client, backup, collection, with_history, progress, done: ImportReport::default() };
        let ended = or_stopped(restore.run(), stop).await;
        restore.progress.clear();
        let missing = ended.map_err(|error| match error {
            ClientError::Broke { .. } | ClientError::Silent { .. } | ClientError::Stopped(_) => {
                let remedy =
                    "a part of the backup is restored; run the same command again to restore all".to_owned();
                ClientError::Incomplete { cause: Box::new(error), remedy }
            }
            error => error,
        })?;
        let ImportReport { imported, failed, .. } = restore.done;
        print(format!("{imported} documents restored, {failed} failed\n").as_bytes())?;
        for hash in &missing {
            eprintln!(
                "peat-mesh-node: blob {hash} is referenced, but neither the backup nor the node has it"
            );
        }
        match (imported, &restore.collection) {
            _ if failed > 0 || !missing.is_empty() => Err(ClientError::Told),
            (0, Some(name)) => {
                Err(ClientError::file(&file, format!("the backup has no documents of collection {name:?}")))
            }
            (0, None) if restore.backup.blobs.is_empty() => {
                Err(ClientError::file(&file, "the backup has no documents and no blobs"))
            }
            _ => Ok(()),
        }
    })
    .await
}

/// A file in the archive.
#[derive(Debug)]
struct ArchiveEntry {
    name: String,
    position: u64,
    size: u64,
}

#[derive(Debug)]
struct BackupFile {
    path: PathBuf,
    documents: Vec<ArchiveEntry>,
    blobs: Vec<ArchiveEntry>,
}

impl BackupFile {
    fn open(path: &Path) -> Result<Self, ClientError> {
        let failed = |error: &dyn ToString| ClientError::file(path, error.to_string());
        let mut archive = tar::Archive::new(File::open(path).map_err(|error| failed(&error))?);
        let mut backup = Self { path: path.to_owned(), documents: Vec::new(), blobs: Vec::new() };
        let mut is_complete = false;
        for entry in archive.entries_with_seek().map_err(|error| failed(&error))? {
            let mut entry = entry.map_err(|error| failed(&format!("this is no complete backup: {error}")))?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            if name == SUMMARY {
                let summary: Result<BackupSummary, _> = serde_json::from_reader(&mut entry);
                summary.map_err(|error| failed(&format!("{SUMMARY} is not valid: {error}")))?;
                is_complete = true;
                continue;
            }
            let entry = ArchiveEntry { name, position: entry.raw_file_position(), size: entry.size() };
            if entry.name.starts_with(DOCUMENTS) {
                backup.documents.push(entry);
            } else if entry.name.starts_with(BLOBS) {
                backup.blobs.push(entry);
            }
        }
        if is_complete { Ok(backup) } else { Err(failed(&"this is no complete backup")) }
    }

    fn read(&self, entry: &ArchiveEntry) -> io::Result<Vec<u8>> {
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(entry.position))?;
        let mut lines = Vec::new();
        GzDecoder::new(file.take(entry.size)).take(LINES_BYTES_MAX + 1).read_to_end(&mut lines)?;
        if lines.len() as u64 > LINES_BYTES_MAX {
            return Err(io::Error::other(format!("{} is too large", entry.name)));
        }
        Ok(lines)
    }

    /// Returns the lines with documents of one collection, or of all.
    fn lines(&self, entry: &ArchiveEntry, collection: Option<&str>) -> Result<Vec<u8>, ClientError> {
        let mut lines =
            block_in_place(|| self.read(entry)).map_err(|error| ClientError::file(&self.path, error))?;
        if let Some(collection) = collection {
            let begin = format!("{{\"collection\":\"{collection}\",");
            // Documents without history are hidden without their setting.
            let setting = format!("{{\"collection\":\"_collections\",\"id\":\"{collection}\",");
            let chosen = lines
                .split_inclusive(|byte| *byte == b'\n')
                .filter(|line| line.starts_with(begin.as_bytes()) || line.starts_with(setting.as_bytes()));
            lines = chosen.flatten().copied().collect();
        }
        Ok(lines)
    }
}

#[derive(Deserialize)]
struct BackupLine<'a> {
    collection: &'a str,
    id: &'a str,
    #[serde(borrow)]
    document: Option<&'a RawValue>,
}

/// Returns the route and the body that restore a document of settings.
fn setting(kind: &str, document: &Value) -> Option<(&'static str, String)> {
    match kind {
        "_rules" => Some(("rules", document["rule"].as_str()?.to_owned())),
        "_indexes" => Some(("indexes", document["definition"].as_str()?.to_owned())),
        "_collections" => {
            let ttl = document["ttl_ms"].as_u64().map(|ms| format!("{ms}ms"));
            Some(("collections", json!({ "history": document["history"], "ttl": ttl }).to_string()))
        }
        _ => None,
    }
}

struct Restore<'a> {
    client: &'a Client,
    backup: BackupFile,
    collection: Option<String>,
    with_history: bool,
    progress: ProgressLine,
    done: ImportReport,
}

impl Restore<'_> {
    /// Returns the referenced blobs that could not be restored.
    async fn run(&mut self) -> Result<BTreeSet<String>, ClientError> {
        if !self.with_history {
            self.settings().await?;
        }
        // Documents can reference blobs, so blobs come first.
        let missing = self.blobs().await?;
        for entry in &self.backup.documents {
            let lines = self.backup.lines(entry, self.collection.as_deref())?;
            let (route, body) = match self.with_history {
                true => ("/backup", lines),
                false => ("/import", contents(&self.backup.path, &lines)?),
            };
            if body.is_empty() {
                continue;
            }
            self.progress.add(body.len());
            let sent = self.client.send(Method::POST, route, &[], body.into());
            let sent = self.client.within(STORING_SECS_MAX, std::future::ready(()), sent);
            let report: ImportReport = sent.await?.good().await?.json().await?;
            for LineError { line, error } in &report.errors {
                self.progress.tell(&format!("{}:{line}: {error}", entry.name));
            }
            self.done.imported += report.imported;
            self.done.failed += report.failed;
        }
        Ok(missing)
    }

    /// Restores rules, indexes and the history of collections, which must exist before their documents.
    async fn settings(&self) -> Result<(), ClientError> {
        for entry in &self.backup.documents {
            let lines = self.backup.lines(entry, None)?;
            // Collections of settings begin with `_`. Others need no parsing here.
            let settings =
                lines.split(|byte| *byte == b'\n').filter(|line| line.starts_with(br#"{"collection":"_"#));
            for line in settings {
                let BackupLine { collection: kind, id, document } = parse(&self.backup.path, line)?;
                // The id of an index is `collection:name`.
                let collection = id.split(':').next().unwrap_or_default();
                if self.collection.as_ref().is_some_and(|chosen| chosen != collection) {
                    continue;
                }
                let document: Option<Value> =
                    document.and_then(|document| serde_json::from_str(document.get()).ok());
                let Some((route, text)) = document.and_then(|document| setting(kind, &document)) else {
                    continue;
                };
                let path = format!("/{route}/{}", id.replacen(':', "/", 1));
                let headers = [(CONTENT_TYPE, "application/json".to_owned())];
                let sent = self.client.send(Method::PUT, &path, &headers, text.into());
                self.client.soon(sent).await?.good().await?;
            }
        }
        Ok(())
    }

    /// Sends the blobs that the node does not have. For one collection, only those that it references.
    /// Returns the referenced blobs that neither the backup nor the node has.
    async fn blobs(&self) -> Result<BTreeSet<String>, ClientError> {
        let mut missing = BTreeSet::new();
        for entry in &self.backup.documents {
            missing.extend(references(&self.backup.lines(entry, self.collection.as_deref())?));
        }
        let known: BTreeSet<String> =
            blob::all(self.client).await?.into_iter().map(|blob| blob.hash).collect();
        for entry in &self.backup.blobs {
            let hash = &entry.name[BLOBS.len()..];
            let is_wanted = missing.remove(hash) || self.collection.is_none();
            if known.contains(hash) || !is_wanted {
                continue;
            }
            let source = UploadFile::part(&self.backup.path, entry.position, entry.size)?;
            let counted = self.progress.clone();
            let count = |pieces: UploadPieces| {
                pieces.inspect(move |piece| counted.add(piece.as_ref().map_or(0, Bytes::len)))
            };
            let sent = upload(self.client, "/blobs", source, STORING_SECS_MAX, count).await?;
            let stored: ListedBlob = sent.good().await?.json().await?;
            if stored.hash != hash {
                let problem = format!("blob {hash} is damaged, so it has another hash now: {}", stored.hash);
                return Err(ClientError::file(&self.backup.path, problem));
            }
        }
        Ok(&missing - &known)
    }
}

fn parse<'a>(path: &Path, line: &'a [u8]) -> Result<BackupLine<'a>, ClientError> {
    serde_json::from_slice(line)
        .map_err(|error| ClientError::file(path, format!("a document is not valid: {error}")))
}

/// Returns the lines as an import needs them: without deleted documents, settings and history.
fn contents(path: &Path, lines: &[u8]) -> Result<Vec<u8>, ClientError> {
    let mut contents = Vec::new();
    for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let BackupLine { collection, id, document } = parse(path, line)?;
        if let Some(document) = document.filter(|_| !collection.starts_with('_')) {
            let line =
                format!("{{\"collection\":\"{collection}\",\"id\":\"{id}\",\"document\":{document}}}\n");
            contents.extend_from_slice(line.as_bytes());
        }
    }
    Ok(contents)
}
