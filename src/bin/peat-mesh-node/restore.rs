//! The command `restore`: writes a backup to a running node.
//!
//! Each step protects or completes the next one: `revocations`, `members`, the keys for `markers`, `settings`, blobs, and then the documents.

mod archive;
mod differences;
mod erased;
mod histories;
mod input;
mod later;
mod lookup;
mod markers;
mod members;
mod revocations;
mod sender;
mod settings;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use futures_util::StreamExt;
use tokio::task::block_in_place;

use self::archive::{BackupFile, BackupLine};
use self::differences::SettingsSnapshot;
use self::erased::ErasedLines;
use self::histories::HistoryMerger;
use self::later::LaterEdits;
use self::markers::MarkerTrust;
use self::revocations::{BLOCKED, revoke_devices, revoke_names, take_own};
use self::sender::{DocumentSender, EditPlan};
use crate::backup::{BLOBS, references};
use crate::blob::{self, ListedBlob};
use crate::client::{
    self, ClientError, NodeOption, ProgressLine, UploadFile, UploadPieces, or_stopped, print, upload,
};
use crate::env::Strings;
use crate::import::ImportReport;
use crate::terminal::counted;

/// Timeout for the response after a part or a blob was sent, in seconds. The node writes it to disk first.
const STORING_SECS_MAX: u64 = 900;

/// The arguments of `restore`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP, mut_arg("address", |node| node.visible_alias("into")))]
pub(crate) struct RestoreArguments {
    #[command(flatten)]
    node: NodeOption,
    /// An archive from `peat-mesh-node backup`, or `-` for standard input, which is first copied to a
    /// temporary file
    file: PathBuf,
    #[command(flatten)]
    options: RestoreOptions,
}

#[derive(Debug, Args)]
struct RestoreOptions {
    /// Restore only this collection. Its current rule, schema, indexes and ttl are kept, and the backup only
    /// adds a rule, a schema or indexes that are missing [default: all collections]
    #[arg(long, value_name = "NAME")]
    collection: Option<String>,
    /// Write the backup's documents and settings as new edits, which undoes later edits and deletes on all
    /// nodes. Use this after a mistake
    #[arg(long, group = "mode")]
    overwrite: bool,
    /// Merge the documents with their history, which keeps later edits and deletes, and the current rules and
    /// ttl. This is the default
    #[arg(long, group = "mode")]
    with_history: bool,
    /// Don't revoke the devices and tokens that the backup lists as revoked
    #[arg(long)]
    without_revocations: bool,
    /// Also restore the documents and files that were erased after the backup was made. An erasure wins any
    /// merge, so use this with --overwrite
    #[arg(long, requires = "mode")]
    erased: bool,
    /// Also apply erasures that were signed with an unknown secret. They erase documents on all nodes, so
    /// only use this if the backup is from this formation
    #[arg(long, conflicts_with = "overwrite")]
    trust_markers: bool,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: RestoreArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let RestoreArguments { node, file, options } = arguments;
    client::run(node, strings, async |client| {
        let mut stop = pin!(stop);
        let (file, path) = or_stopped(input::open(&file, strings), &mut stop).await?;
        let backup = block_in_place(|| BackupFile::open(file, &path))?;
        // New edits would leave out deletes, and documents without history.
        if backup.summary.only_ahead && options.overwrite {
            let problem = "a file from `backup --ahead` can only be merged, so leave out --overwrite";
            return Err(ClientError::file(&backup.path, problem));
        }
        backup.summary.tell_gaps();
        let progress = ProgressLine::new(&path.display().to_string(), None);
        let mut restore = Restore {
            options,
            backup,
            sender: DocumentSender::new(client, progress),
            erased: ErasedLines::default(),
            later: LaterEdits::default(),
            blobs_count: 0,
        };
        let ended = or_stopped(restore.run(), stop).await;
        restore.sender.progress.clear();
        let missing = ended.map_err(|error| match error {
            ClientError::Broke { .. }
            | ClientError::Unavailable { .. }
            | ClientError::Silent { .. }
            | ClientError::Stopped(_)
            | ClientError::OutputClosed => {
                let remedy =
                    "only a part of the backup is restored; run the same command again to restore all"
                        .to_owned();
                ClientError::Incomplete { cause: Box::new(error), remedy }
            }
            error => error,
        })?;
        restore.report(&missing)
    })
    .await
}

struct Restore<'a> {
    options: RestoreOptions,
    backup: BackupFile,
    sender: DocumentSender<'a>,
    erased: ErasedLines,
    later: LaterEdits,
    /// Number of blobs that the node has received.
    blobs_count: u64,
}

/// What must be known of a backup before its first document is written.
#[derive(Default)]
struct BackupSurvey {
    /// The revoked names of tokens and logins.
    blocks: Vec<BackupLine>,
    /// All other settings.
    settings: Vec<BackupLine>,
    /// The blobs that the chosen documents reference.
    references: BTreeSet<String>,
    /// Those that their conflicts and earlier versions name. A backup can be missing them.
    of_histories: BTreeSet<String>,
    /// The chosen collections with documents that can be restored.
    collections: BTreeSet<String>,
}

impl RestoreOptions {
    fn chooses(&self, line: &BackupLine) -> bool {
        !line.is_setting() && self.collection.as_ref().is_none_or(|name| *name == line.collection)
    }
}

impl Restore<'_> {
    /// Returns the referenced blobs that could not be restored.
    async fn run(&mut self) -> Result<BTreeSet<String>, ClientError> {
        let (client, progress) = (self.sender.client, self.sender.progress.clone());
        let RestoreOptions { collection, without_revocations, .. } = &self.options;
        let BackupSurvey { mut blocks, settings, references, of_histories, collections } = self.survey()?;
        if let Some(name) = collection.as_ref().filter(|_| collections.is_empty()) {
            return Err(ClientError::file(
                &self.backup.path,
                format!("the backup has no documents of collection {name:?}"),
            ));
        }
        let mut own_block = Vec::new();
        if !without_revocations {
            revoke_devices(client, self.backup.summary.revoked.as_deref()).await?;
            own_block = take_own(client, &mut blocks).await?;
            revoke_names(client, &progress, &blocks).await?;
        }
        if collection.is_none() {
            members::restore(client, &self.backup.summary, !without_revocations).await?;
        }
        self.sender.trust =
            MarkerTrust::settle(client, &progress, &self.backup.summary, self.options.trust_markers).await?;
        let mut merger = self.settings(&settings, &collections).await?;
        self.erased = ErasedLines::find(client, &self.backup, &self.options).await?;
        let missing = &self.blobs(&references | &of_histories).await? & &references;
        if !self.options.overwrite {
            self.later = LaterEdits::before_merge(client, &collections).await?;
        }
        let plan = self.options.overwrite.then(|| EditPlan::new(&settings));
        for entry in &self.backup.documents {
            let lines = self.backup.lines(entry)?;
            // Also with their history: no marker names it if a restore with --overwrite came before the erasure.
            let chosen: Vec<_> =
                lines.iter().filter(|line| self.options.chooses(line) && !self.erased.has(line)).collect();
            match &plan {
                Some(plan) => self.sender.edit(&chosen, plan).await?,
                None => {
                    let merged = merger.merge(&mut self.sender, &chosen).await?;
                    self.later.compare(client, &merged).await?;
                }
            }
        }
        merger.tell_unfit(&progress);
        revoke_names(client, &progress, &own_block).await?;
        Ok(missing)
    }

    /// Restores the settings, and prints their differences. `collections` are those whose documents follow.
    async fn settings(
        &mut self,
        lines: &[BackupLine],
        collections: &BTreeSet<String>,
    ) -> Result<HistoryMerger, ClientError> {
        let only = self.options.collection.as_deref();
        let before = SettingsSnapshot::of_node(self.sender.client).await?;
        settings::restore(&mut self.sender, lines, &before, only, !self.options.overwrite).await?;
        let after = SettingsSnapshot::of_node(self.sender.client).await?;
        let saved = SettingsSnapshot::of_backup(lines);
        let has_all = !self.backup.summary.only_ahead;
        let mut compared = BTreeSet::new();
        for kind in differences::compared_kinds() {
            let names = lines.iter().filter(|line| line.collection == kind).map(|line| &line.id);
            let names = names.chain(collections.iter().filter(|_| has_all));
            compared.extend(names.map(|name| (name.as_str(), kind)));
        }
        compared.retain(|(name, _)| only.is_none_or(|only| only == *name));
        differences::tell(&self.sender.progress, &compared, [&before, &after, &saved]);
        Ok(HistoryMerger::new(after, has_all.then_some(saved)))
    }

    fn survey(&self) -> Result<BackupSurvey, ClientError> {
        let mut survey = BackupSurvey::default();
        for entry in &self.backup.documents {
            for line in self.backup.lines(entry)? {
                if line.collection == BLOCKED {
                    survey.blocks.extend(Some(line).filter(|line| line.document.is_some()));
                } else if line.is_setting() {
                    survey.settings.push(line);
                } else if self.options.chooses(&line) {
                    if !self.options.overwrite || line.document.is_some() {
                        survey.collections.insert(line.collection.clone());
                    }
                    survey
                        .references
                        .extend(line.document.iter().flat_map(|json| references(json.get().as_bytes())));
                    if !self.options.overwrite {
                        survey.of_histories.extend(line.files());
                    }
                }
            }
        }
        Ok(survey)
    }

    /// Prints the result. Returns an error if something is missing.
    fn report(&self, missing: &BTreeSet<String>) -> Result<(), ClientError> {
        let ImportReport { imported, failed, expired, unverified, .. } = self.sender.done;
        if imported + self.blobs_count > 0 {
            let how = if self.options.overwrite { "wrote" } else { "merged" };
            changed!(
                "{how} {} and stored {} from {}",
                counted(imported, "document"),
                counted(self.blobs_count, "blob"),
                self.backup.path.display()
            );
        } else {
            // Rules and revocations can have changed.
            say!("no document or blob of {} was restored", self.backup.path.display());
        }
        self.sender.done.tell_expired();
        markers::tell(&self.sender.done);
        self.erased.tell();
        self.later.tell();
        print(format!("{} restored, {failed} failed\n", counted(imported, "document")).as_bytes())?;
        for hash in missing {
            say!("blob {hash} is referenced, but neither the backup nor the node has it");
        }
        if failed > 0 || !missing.is_empty() {
            return Err(ClientError::Told);
        }
        // A leaf can be ahead by revocations or kept rules alone, which are not counted.
        match imported + expired + unverified == 0
            && self.erased.is_empty()
            && self.backup.blobs.is_empty()
            && !self.backup.summary.only_ahead
        {
            true => Err(ClientError::file(&self.backup.path, "the backup has no documents and no blobs")),
            false => Ok(()),
        }
    }

    /// Sends the blobs that the node does not have. For one collection, only those that it references. Takes the referenced blobs,
    /// and returns those that neither the backup nor the node has.
    async fn blobs(&mut self, mut missing: BTreeSet<String>) -> Result<BTreeSet<String>, ClientError> {
        let client = self.sender.client;
        let known: BTreeSet<String> = blob::all(client).await?.into_iter().map(|blob| blob.hash).collect();
        for entry in &self.backup.blobs {
            let hash = &entry.name[BLOBS.len()..];
            let is_wanted = missing.remove(hash) || self.options.collection.is_none();
            if known.contains(hash) || !is_wanted || self.erased.blobs.contains(hash) {
                continue;
            }
            let source = UploadFile::part(&self.backup.file, &self.backup.path, entry.position, entry.size)?;
            let counted = self.sender.progress.clone();
            let count = |pieces: UploadPieces| {
                pieces.inspect(move |piece| counted.add(piece.as_ref().map_or(0, Bytes::len)))
            };
            let sent = upload(client, "/blobs", source, STORING_SECS_MAX, count).await?;
            let stored: ListedBlob = sent.good().await?.json().await?;
            if stored.hash != hash {
                let problem = format!("blob {hash} is damaged, so it has another hash now: {}", stored.hash);
                return Err(ClientError::file(&self.backup.path, problem));
            }
            self.blobs_count += 1;
        }
        Ok(&(&missing - &known) - &self.erased.blobs)
    }
}
