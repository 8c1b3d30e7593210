//! The command `backup`: saves all documents of a running node with their history, and its blobs, in one file.
//!
//! The file is a tar archive, so it can also be read without this program:
//! - `documents/000001.ndjson.gz` and so on: a line for each document, as `GET /backup` returns it.
//! - `blobs/<hash>`: the content of each blob that the node has, or that a document references.
//! - `backup.json`: what the archive has and may lack, the member list, and the keys for markers. It comes last, so an archive without it is
//!   incomplete.

mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

use bytes::Bytes;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use peat_mesh::BlobHash;
use reqwest::StatusCode;
use reqwest::header::CONTENT_LENGTH;
use serde::{Deserialize, Serialize};

pub(crate) use self::source::RevokedDevice;
use self::source::{BackupSource, Completeness};
use crate::client::{
    self, Client, ClientError, LINES_TYPE, LinesDownload, NodeOption, PartialFile, ProgressLine, or_stopped,
    print,
};
use crate::env::Strings;
use crate::output_name;
use crate::secret::NodeSecrets;
use crate::terminal::counted;

/// A part of the documents ends when it has this many bytes of JSON.
const PART_BYTES_TARGET: usize = 4 * 1024 * 1024;
/// Size to which tar fills up each file, in bytes.
const BLOCK_BYTES: u64 = 512;
/// Length of the hash of a blob.
const HASH_DIGITS_COUNT: usize = 64;
/// The folder of the documents in the archive.
pub(crate) const DOCUMENTS: &str = "documents/";
/// The folder of the blobs in the archive.
pub(crate) const BLOBS: &str = "blobs/";
/// The last file in the archive.
pub(crate) const SUMMARY: &str = "backup.json";
/// The remedy for a name that promises another format.
const OTHER_NAMES: &str =
    "use a name that ends with .tar; to compress or encrypt the file, write to - and use a pipe";

/// The arguments of `backup`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct BackupArguments {
    #[command(flatten)]
    node: NodeOption,
    /// The tar archive to write, or `-` for standard output. If the node knows that it is missing data, the
    /// command appends `.incomplete-TIME` to this name, and fails
    file: PathBuf,
    /// On a leaf, save only the data that its hub is missing. You can then restore that archive on a hub
    #[arg(long)]
    ahead: bool,
}

/// What a backup has.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BackupSummary {
    /// The node that the backup is from.
    pub(crate) node: String,
    /// When the backup was taken, in seconds since 1970.
    pub(crate) created_secs: u64,
    /// Number of documents, with deleted ones and settings of the mesh.
    pub(crate) documents: u64,
    pub(crate) blobs: u64,
    /// Referenced blobs that no connected node has.
    pub(crate) missing_blobs: u64,
    /// Why the node may have lacked documents of its formation, for people.
    #[serde(default)]
    pub(crate) gaps: Vec<String>,
    /// `None` in backups of version 0.2. Revoked tokens are among the documents.
    pub(crate) revoked: Option<Vec<RevokedDevice>>,
    /// The records of the member list, as `GET /members/records` returns them. Empty in backups of nodes before version 0.5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) members: Vec<String>,
    /// The records of `GET /members/notes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) member_notes: Vec<String>,
    /// The data budgets and silence limits of groups from the same route.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) member_budgets: Vec<String>,
    /// `None` in backups of nodes before version 0.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) marker_keys: Option<BackupKeys>,
    /// Whether it has only the documents by which a leaf was ahead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) only_ahead: bool,
}

/// The public keys of the present and former secrets of a formation, in hex. A node without the secret names none.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct BackupKeys {
    pub(crate) trusted: Vec<String>,
    pub(crate) removed: Vec<String>,
}

impl BackupKeys {
    fn of(NodeSecrets { can_sign, present, former, removed }: NodeSecrets) -> Self {
        if can_sign { Self { trusted: [present, former].concat(), removed } } else { Self::default() }
    }
}

impl BackupSummary {
    /// Warns on standard error if the backup may lack documents.
    pub(crate) fn tell_gaps(&self) {
        for gap in &self.gaps {
            let line = format!("the backup of node {} is partial: {gap}", self.node);
            say!("warning: {}", line.replace(char::is_control, " "));
        }
    }
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: BackupArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let BackupArguments { node, file, ahead } = arguments;
    if let Err(mistake) = output_name::check(&file, output_name::TAR, OTHER_NAMES) {
        return client::misused(mistake);
    }
    client::run(node, strings, async |client| {
        let is_output = file == Path::new("-");
        let name = file.display().to_string();
        let progress =
            if is_output { ProgressLine::beside_output(&name) } else { ProgressLine::new(&name, None) };
        let mut part = PartialFile::open_private(&file).await?;
        // An earlier run may have left a part of another backup.
        part.begin_again()?;
        let mut archive = Archive {
            part,
            progress,
            created_secs: now_secs(),
            blobs: BTreeSet::new(),
            conflict_blobs: BTreeSet::new(),
            only_ahead: ahead,
            has_documents: false,
            failure: None,
        };
        match or_stopped(archive.save(client), stop).await {
            Ok(summary @ BackupSummary { documents, blobs, .. }) => {
                archive.progress.done();
                archive.part.tell_written();
                summary.tell_gaps();
                let summary =
                    format!("{} and {} saved\n", counted(documents, "document"), counted(blobs, "blob"));
                if !is_output {
                    print(summary.as_bytes())?;
                }
                archive.failure.map_or(Ok(()), |failure| Err(ClientError::file(&file, failure)))
            }
            Err(error) => {
                archive.progress.clear();
                let remedy = match archive.part.discard() {
                    true => format!("{name} was not written"),
                    false => "the output is incomplete, do not use it".to_owned(),
                };
                Err(ClientError::Incomplete { cause: Box::new(error), remedy })
            }
        }
    })
    .await
}

fn now_secs() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The archive while it is written.
struct Archive {
    part: PartialFile,
    progress: ProgressLine,
    created_secs: u64,
    /// Hashes of the blobs to save.
    blobs: BTreeSet<String>,
    /// Those that conflicts name. In old data, they can be missing.
    conflict_blobs: BTreeSet<String>,
    only_ahead: bool,
    /// Whether it has more than settings.
    has_documents: bool,
    /// Why the command fails although the archive is written, for people.
    failure: Option<String>,
}

impl Archive {
    async fn save(&mut self, client: &Client) -> Result<BackupSummary, ClientError> {
        let BackupSource { name: node, revoked, members, member_notes, member_budgets, gaps, completeness } =
            BackupSource::read(client).await?;
        let marker_keys = Some(BackupKeys::of(NodeSecrets::read(client).await?));
        let documents = self.documents(client).await?;
        let [blobs, missing_blobs] = self.blobs(client).await?;
        let summary = BackupSummary {
            node,
            created_secs: self.created_secs,
            documents,
            blobs,
            missing_blobs,
            // The leaf has just compared with its hub, and its limits are no surprise.
            gaps: if self.only_ahead { Vec::new() } else { gaps },
            revoked,
            members,
            member_notes,
            member_budgets,
            marker_keys,
            only_ahead: self.only_ahead,
        };
        let json = serde_json::to_vec(&summary).map_err(|error| ClientError::file(SUMMARY, error))?;
        self.file(SUMMARY, json.into()).await?;
        // Two empty blocks end an archive.
        self.append(vec![0; 2 * BLOCK_BYTES as usize].into()).await?;
        self.set_aside(if self.only_ahead { Completeness::Complete } else { completeness }, missing_blobs);
        self.part.finish()?;
        Ok(summary)
    }

    /// Keeps an incomplete archive from passing for a good one: by replacing it, or by taking its place among the last ones that a job
    /// keeps. A node that is merely offline may write a new file, because that can be its only backup for weeks.
    fn set_aside(&mut self, completeness: Completeness, missing_blobs: u64) {
        let (bytes, replaced_bytes) = (self.part.bytes(), self.part.replaced_bytes());
        let cause = match completeness {
            _ if missing_blobs > 0 => format!("the backup is missing {}", counted(missing_blobs, "blob")),
            Completeness::Incomplete => "the backup is missing data that the node doesn't have".to_owned(),
            Completeness::CutOff if replaced_bytes > 0 => {
                "the backup may be missing data of peers that are not connected".to_owned()
            }
            _ if !self.has_documents && !self.only_ahead && replaced_bytes > bytes => {
                "the node has no documents, unlike the archive that this backup would replace".to_owned()
            }
            Completeness::Unconfirmed if replaced_bytes / 2 > bytes => {
                "the backup has less than half the size of the archive that it would replace".to_owned()
            }
            Completeness::CutOff | Completeness::Unconfirmed | Completeness::Complete => return,
        };
        // With the time, it doesn't replace an earlier incomplete archive either, which can be the better one.
        let place = self.part.divert(&format!(".incomplete-{}", self.created_secs));
        let place = place.map(|place| format!(", so it was saved as {} instead", place.display()));
        let advice = match missing_blobs > 0 || completeness == Completeness::Incomplete {
            true => "everything else can be restored from it",
            false => "if you no longer need the old archive, delete it",
        };
        self.failure = Some(format!("{cause}{}; {advice}", place.unwrap_or_default()));
    }

    async fn append(&mut self, bytes: Bytes) -> Result<(), ClientError> {
        self.progress.add(bytes.len());
        self.part.append(bytes).await
    }

    async fn begin(&mut self, name: &str, size: u64) -> Result<(), ClientError> {
        let mut header = tar::Header::new_gnu();
        header.set_path(name).map_err(|error| ClientError::file(name, error))?;
        header.set_size(size);
        header.set_mode(0o600);
        header.set_mtime(self.created_secs);
        header.set_cksum();
        self.append(Bytes::copy_from_slice(header.as_bytes())).await
    }

    /// Fills up the last block of a file.
    async fn end(&mut self, size: u64) -> Result<(), ClientError> {
        let rest = (BLOCK_BYTES - size % BLOCK_BYTES) % BLOCK_BYTES;
        self.append(vec![0; rest as usize].into()).await
    }

    async fn file(&mut self, name: &str, content: Bytes) -> Result<(), ClientError> {
        let size = content.len() as u64;
        self.begin(name, size).await?;
        self.append(content).await?;
        self.end(size).await
    }

    /// Saves all documents, and returns their number.
    async fn documents(&mut self, client: &Client) -> Result<u64, ClientError> {
        let path = if self.only_ahead { "/backup?ahead=true" } else { "/backup" };
        let mut answer = LinesDownload::open(client, path, LINES_TYPE).await?;
        let (mut lines, mut count, mut number) = (Vec::new(), 0, 0);
        loop {
            let piece = answer.piece().await?;
            let is_last = piece.is_none();
            lines.extend_from_slice(&piece.unwrap_or_default());
            if lines.len() < PART_BYTES_TARGET && !is_last {
                continue;
            }
            let end = lines.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            if end > 0 {
                let rest = lines.split_off(end);
                self.blobs.extend(references(&lines));
                let saved = serde_json::Deserializer::from_slice(&lines)
                    .into_iter::<SavedHistory>()
                    .map_while(Result::ok);
                for line in saved {
                    self.has_documents |= !line.collection.starts_with('_');
                    if line.document.is_some() {
                        self.conflict_blobs.extend(conflict_references(&line.changes));
                    }
                }
                count += lines.iter().filter(|byte| **byte == b'\n').count() as u64;
                number += 1;
                let name = format!("{DOCUMENTS}{number:06}.ndjson.gz");
                let packed = pack(&lines).map_err(|error| ClientError::file(&name, error))?;
                self.file(&name, packed.into()).await?;
                lines = rest;
            }
            if is_last {
                return Ok(count);
            }
        }
    }

    /// Saves the blobs. Returns how many were saved, and how many no connected node has.
    async fn blobs(&mut self, client: &Client) -> Result<[u64; 2], ClientError> {
        let (mut saved, mut missing) = (0, 0);
        let referenced = self.blobs.clone();
        let named = &referenced | &self.conflict_blobs;
        let sizes = BTreeMap::from_iter(
            crate::blob::all(client).await?.into_iter().map(|blob| (blob.hash, blob.size)),
        );
        let stored = BTreeSet::from_iter(sizes.keys().cloned());
        // A leaf could fetch the other referenced blobs only from the hubs, which the backup is for.
        self.blobs = if self.only_ahead { &named & &stored } else { &named | &stored };
        for hash in std::mem::take(&mut self.blobs) {
            // The node fetches a blob that it does not have from its peers.
            let mut answer = match client.get(&format!("/blobs/{hash}")).await?.good().await {
                Ok(answer) => answer,
                // Garbage collection has deleted the blob since it was listed.
                Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. })
                    if !referenced.contains(&hash) =>
                {
                    continue;
                }
                Err(error @ ClientError::Refused { .. }) => {
                    self.progress.tell(&format!("blob {hash} is missing in the backup: {error}"));
                    missing += 1;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let size = answer.header(CONTENT_LENGTH).and_then(|size| size.parse::<u64>().ok());
            // A proxy can drop the length.
            let size = size.or(sizes.get(&hash).copied()).ok_or_else(|| answer.strange())?;
            self.begin(&format!("{BLOBS}{hash}"), size).await?;
            let mut left = size;
            while let Some(piece) = answer.piece().await? {
                left = left.checked_sub(piece.len() as u64).ok_or_else(|| answer.strange())?;
                self.append(piece).await?;
            }
            if left > 0 {
                return Err(answer.cut_off());
            }
            self.end(size).await?;
            saved += 1;
        }
        Ok([saved, missing])
    }
}

/// Returns the hashes of all blobs that these documents reference.
pub(crate) fn references(lines: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(lines);
    let hash = |(at, member): (usize, &str)| {
        let (hash, _) = text[at + member.len()..].split_once('"')?;
        let is_hash = hash.len() == HASH_DIGITS_COUNT && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        // After a backslash, the quote is part of a longer name.
        (is_hash && !text[..at].ends_with('\\')).then(|| hash.to_ascii_lowercase())
    };
    text.match_indices(r#""$blob":""#).filter_map(hash).collect()
}

/// A line, with its history in base64.
#[derive(serde::Deserialize)]
struct SavedHistory {
    collection: String,
    changes: String,
    /// `None` if the document is deleted.
    document: Option<serde::de::IgnoredAny>,
}

/// Returns the hashes of the blobs that the conflicts of a document name.
fn conflict_references(changes: &str) -> Vec<String> {
    let chunks = base64::Engine::decode(&base64::prelude::BASE64_STANDARD, changes).unwrap_or_default();
    let hashes = peat_mesh::checks::conflict_files(&[chunks.into()]).unwrap_or_default();
    hashes.iter().map(|hash| BlobHash(*hash).to_string()).collect()
}

fn pack(lines: &[u8]) -> std::io::Result<Vec<u8>> {
    tokio::task::block_in_place(|| {
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(lines)?;
        packed.finish()
    })
}
