//! Erases documents with their history and their files, on all nodes.
//!
//! An id can have a document with history and a row, of which clients see only one. An erasure takes both.

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::id::row_keyspace;
use peat_mesh_core::index::blob_refs;
use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::write::{Condition, WriteOp, WriteOptions, WriteRequest};
use peat_mesh_core::{Author, DocId, NodeName, Version};

use super::Collection;
use super::write::{REPLICAS_MS_DEFAULT, Receipt, until_confirmed};
use crate::error::{ReadError, WriteError};
use crate::node::Node;

/// Most documents that one commit erases.
const PAGE_DOCUMENTS_COUNT_MAX: usize = 256;
/// Size of the histories after which a commit takes no further document, in bytes.
const PAGE_BYTES_TARGET: usize = 1024 * 1024;

/// A prepared erasure. Await it to run it. See [`Collection::erase`].
#[derive(Debug)]
#[must_use = "nothing is erased until this is awaited"]
pub struct Erase {
    node: Node,
    /// The address of the document that clients see.
    shown: Result<DocId, WriteError>,
    keeps_current: bool,
    waits_for_hubs: bool,
    condition: Option<Condition>,
    replicas: usize,
    timeout: Duration,
}

impl<T> Collection<T> {
    /// Permanently removes a document, its history and its files from all nodes, even if the document is
    /// already deleted.
    ///
    /// This cannot be undone. Edits that this node has not received yet are [dropped](Node::dropped_writes).
    /// You can reuse the id afterwards. In a collection without history, an erasure is a delete, after which
    /// this node compacts its store.
    ///
    /// The caller must be an admin, and the node must have the secret. The erasure fails with
    /// [`WriteError::NotFound`] if this node has never had a document with this id.
    pub fn erase(&self, id: &str) -> Erase {
        let shown = self.check_eraser().and_then(|()| {
            self.node.writable(&self.name)?;
            Ok(self.address(id)?)
        });
        Erase {
            node: self.node.clone(),
            shown,
            keeps_current: false,
            waits_for_hubs: true,
            condition: None,
            replicas: 1,
            timeout: Duration::from_millis(REPLICAS_MS_DEFAULT),
        }
    }

    /// [Erases](Self::erase) all of the collection's documents that this node has, including deleted and
    /// hidden ones, and returns their number.
    ///
    /// The rule and the other settings are kept, because nodes that are offline can still bring new
    /// documents.
    ///
    /// # Errors
    /// Fails for the same reasons as `erase`. Some documents may already be erased by then, so call this
    /// again to erase the rest.
    pub async fn erase_all(&self) -> Result<u64, WriteError> {
        self.check_eraser()?;
        self.node.writable(&self.name)?;
        let mut eraser = Eraser::new(&self.node, "Dropped a collection", self.name.clone());
        let mut refusal = None;
        for keyspace in [self.name.clone(), row_keyspace(&self.name)] {
            let mut after = format!("{keyspace}/");
            loop {
                let keyspace = keyspace.clone();
                let page = self.node.read_for_write(move |store| page(store, &keyspace, &after)).await?;
                let Some(last) = page.last() else { break };
                after = last.as_str().to_owned();
                match eraser.write(page.into_iter().map(erasure).collect()).await {
                    // One document must not keep all later ones.
                    Err(error @ (WriteError::Refused { .. } | WriteError::Corrupt { .. })) => {
                        refusal.get_or_insert(error);
                    }
                    written => written?,
                }
            }
        }
        refusal.map_or_else(|| Ok(eraser.finish()), Err)
    }

    /// Returns the known nodes with unlimited permissions that this node cannot reach. An erasure drops any
    /// of their edits that this node has not received.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn absent_hubs(&self) -> Result<Vec<NodeName>, ReadError> {
        self.node.check_admin()?;
        Ok(self.node.absent_hubs())
    }

    /// Returns the devices that have lost permission to read a document, but may still have a copy that an
    /// erasure does not reach.
    ///
    /// If you pass no id, the result covers all documents of the collection.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the id is not valid.
    pub fn unreached_devices(&self, id: Option<&str>) -> Result<Vec<NodeName>, ReadError> {
        self.node.check_admin()?;
        let doc = id.map(|id| DocId::new(&self.name, id)).transpose()?;
        Ok(self.node.unreached_devices(&self.name, doc.as_ref()))
    }

    pub(super) fn check_eraser(&self) -> Result<(), WriteError> {
        self.node.check_admin()?;
        if self.name.starts_with('_') {
            return Err(WriteError::ReadOnly(DocId::new(&self.name, "all")?));
        }
        if self.node.can_invite() { Ok(()) } else { Err(WriteError::NoSecret) }
    }
}

impl Erase {
    /// Erases only the document's history, and keeps its current content. The document must exist.
    ///
    /// The content on this node replaces the content on all other nodes. The node therefore first waits up to
    /// 30 seconds to catch up with the other hubs, and fails with [`WriteError::Behind`] if it cannot. It
    /// does not wait for devices or for [absent hubs](Collection::absent_hubs).
    pub fn keep_current(self) -> Self {
        Self { keeps_current: true, ..self }
    }

    /// Lets [`keep_current`](Self::keep_current) keep what this node has now, without waiting for other hubs.
    pub fn even_if_behind(self) -> Self {
        Self { waits_for_hubs: false, ..self }
    }

    /// Erases the document only if it has this version on this node. Call this several times to accept any of
    /// several versions.
    pub fn if_version(mut self, version: Version) -> Self {
        match &mut self.condition {
            Some(Condition::Version(versions)) => versions.push(version),
            condition => *condition = Some(Condition::Version(vec![version])),
        }
        self
    }

    /// Waits until this many nodes, including this one, have the erasure on disk. The default is 1.
    pub fn replicas(self, nodes: usize) -> Self {
        Self { replicas: nodes, ..self }
    }

    /// Sets how long to wait for other nodes. The default is 2 seconds. On a timeout, you get
    /// [`WriteError::Unreplicated`], but the erasure is not rolled back.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    async fn run(self) -> Result<Receipt, WriteError> {
        let Self { node, shown, keeps_current, waits_for_hubs, condition, replicas, timeout } = self;
        let shown = shown?;
        if keeps_current && waits_for_hubs && !shown.is_row() {
            node.until_caught_up_with_hubs(shown.collection()).await?;
        }
        let until = Instant::now() + timeout;
        let public = shown.clone().into_public();
        let hidden = if shown.is_row() { public.clone() } else { shown.clone().into_row() };
        let store = node.shared().store().map_err(|_| WriteError::Stopped)?;
        let record = |doc: &DocId| store.record(doc).map_err(WriteError::Store);
        let before = record(&shown)?;
        let has_hidden = record(&hidden)?.is_some();
        let version = before.as_ref().map(|record| record.heads.version());
        let is_live = before.as_ref().is_some_and(|record| !record.deleted);
        if condition.as_ref().is_some_and(|condition| !condition.holds(version.as_ref(), true)) {
            return Err(WriteError::Unexpected { doc: public, current: version.filter(|_| is_live) });
        }
        if keeps_current && !is_live || before.is_none() && !has_hidden {
            return Err(WriteError::NotFound(public));
        }

        let message = if keeps_current { "Erased the history of a document" } else { "Erased a document" };
        let mut eraser = Eraser::new(&node, message, public.to_string());
        let author = node.principal().and_then(|caller| Author::new(caller.name()?));
        let options = WriteOptions { author, condition, ..WriteOptions::default() };
        if keeps_current && shown.is_row() {
            // Earlier values of a row are only in free pages.
            eraser.scrub(vec![(shown.clone(), Vec::new())]).await?;
        } else if keeps_current {
            let cut = WriteRequest::of_client(shown.clone(), WriteOp::Purge(MarkerKind::Cut));
            let blind_writers = node.blind_writers(&shown);
            eraser.write(vec![cut.with(WriteOptions { blind_writers, ..options })]).await?;
        } else if before.is_some() {
            eraser.write(vec![erasure(shown.clone()).with(options)]).await?;
        }
        if has_hidden {
            eraser.write(vec![erasure(hidden.clone())]).await?;
        }
        let changed = eraser.finish() > 0;

        let doc = if before.is_some() { shown } else { hidden };
        let heads = record(&doc)?.ok_or(WriteError::NotFound(public))?.heads;
        let receipt = Receipt {
            version: heads.version(),
            created: false,
            changed,
            expires_at: None,
            moved_to: None,
            replicas: vec![node.name().clone()],
            missing_blobs: Vec::new(),
        };
        until_confirmed(&node, doc, heads, receipt, replicas, until).await
    }
}

impl IntoFuture for Erase {
    type Output = Result<Receipt, WriteError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

fn erasure(doc: DocId) -> WriteRequest {
    let work = if doc.is_row() { WriteOp::Delete } else { WriteOp::Purge(MarkerKind::Erase) };
    WriteRequest::of_client(doc, work)
}

/// Returns the next addresses of a keyspace, including those of deleted documents.
fn page(store: &dyn Store, keyspace: &str, after: &str) -> Result<Vec<DocId>, StoreError> {
    let mut docs = Vec::new();
    let mut bytes = 0;
    store.for_each_chunks(after, &mut |doc, chunks| {
        if doc.keyspace() != keyspace {
            return false;
        }
        docs.push(doc);
        bytes += chunks.iter().map(|chunk| chunk.len()).sum::<usize>();
        docs.len() < PAGE_DOCUMENTS_COUNT_MAX && bytes < PAGE_BYTES_TARGET
    })?;
    Ok(docs)
}

/// Writes the erasures of one call. Logs them when it ends, also by an error or because its caller has left.
struct Eraser<'a> {
    node: &'a Node,
    message: &'static str,
    /// The document or the collection.
    name: String,
    erased_count: u64,
    /// Whether the writer may have erasures that are not counted yet.
    is_writing: bool,
    is_complete: bool,
}

impl<'a> Eraser<'a> {
    fn new(node: &'a Node, message: &'static str, name: String) -> Self {
        Self { node, message, name, erased_count: 0, is_writing: false, is_complete: false }
    }

    /// Commits requests for one keyspace. Returns the first error after all others are done.
    async fn write(&mut self, requests: Vec<WriteRequest>) -> Result<(), WriteError> {
        let rows = Vec::from_iter(requests.iter().map(|request| request.doc.clone()).filter(DocId::is_row));
        let with_files = |store: &dyn Store, doc: DocId| -> Result<_, StoreError> {
            let files =
                store.document(&doc)?.map(|stored| Vec::from_iter(blob_refs::referenced(&stored.json)));
            Ok((doc, files.unwrap_or_default()))
        };
        let read = move |store: &dyn Store| rows.into_iter().map(|doc| with_files(store, doc)).collect();
        let mut rows: Vec<(DocId, Vec<[u8; 32]>)> = self.node.read_for_write(read).await?;
        // Before the commit, so that neither a crash nor a caller that leaves loses the scrub. Also after it, because a compaction
        // can begin in between.
        self.scrub(rows.clone()).await?;
        self.is_writing = true;
        let outcomes = self.node.write_group(requests, false).await?;
        self.is_writing = false;
        let mut failure = None;
        for outcome in outcomes {
            match outcome.result.map_err(WriteError::from) {
                Ok(committed) => self.erased_count += u64::from(committed.seq.is_some()),
                Err(WriteError::NotFound(_)) if outcome.doc.is_row() => {}
                Err(error) => {
                    rows.retain(|(doc, _)| *doc != outcome.doc);
                    failure.get_or_insert(error);
                }
            }
        }
        self.scrub(rows).await?;
        failure.map_or(Ok(()), Err)
    }

    /// Tells the store and the streams of erased rows, each with its files. For other documents, the marker does that.
    async fn scrub(&self, rows: Vec<(DocId, Vec<[u8; 32]>)>) -> Result<(), WriteError> {
        let Some(first) = rows.first().map(|(doc, _)| doc.clone()) else { return Ok(()) };
        let note = move |store: &dyn Store| store.note_erased(&rows).and_then(|()| store.last_seq());
        self.node.shared().changes.erasures.note_erasure(&first, self.node.read_for_write(note).await?);
        Ok(())
    }

    /// Returns the number of erased documents.
    fn finish(mut self) -> u64 {
        self.is_complete = true;
        self.erased_count
    }
}

impl Drop for Eraser<'_> {
    fn drop(&mut self) {
        if self.is_complete || self.is_writing || self.erased_count > 0 {
            tracing::info!(
                principal =
                    self.node.principal().map_or("local", |caller| caller.name().unwrap_or("anonymous")),
                name = self.name,
                erased = self.erased_count,
                complete = self.is_complete,
                "{}",
                self.message
            );
        }
    }
}
