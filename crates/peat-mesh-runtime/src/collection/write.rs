//! The write of one document. `batch` puts several of them into one commit.

mod batch;

use std::collections::HashSet;
use std::future::IntoFuture;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use peat_mesh_core::document::{self, IdempotencyKey, MoveNote};
use peat_mesh_core::latest::{History, Lifetime, RowExpiry};
use peat_mesh_core::store::Action;
use peat_mesh_core::write::{Committed, Condition, EditBase, WriteFate, WriteOp, WriteOptions, WriteRequest};
use peat_mesh_core::{Author, DocId, Heads, NodeName, Version};

pub use self::batch::Batch;
use super::prepared::PreparedRules;
use super::settings::moment;
use crate::blobs::api::MissingBlob;
use crate::error::WriteError;
use crate::node::Node;

/// How long a write waits for other nodes if the caller sets no timeout, in milliseconds.
pub(super) const REPLICAS_MS_DEFAULT: u64 = 2_000;

/// A set of changes to some fields of a document.
#[derive(Debug, Clone)]
pub struct Patch(pub(super) document::Patch);

impl Patch {
    /// Parses a JSON Merge Patch (RFC 7386), which is an object with the fields to set. A value of `null`
    /// removes its field.
    ///
    /// # Errors
    /// Fails if the string is not a JSON object.
    pub fn merge(json: &[u8]) -> Result<Self, WriteError> {
        document::Patch::merge(json).map(Self).map_err(WriteError::Patch)
    }

    /// Parses a JSON Patch (RFC 6902), which is a list of steps. In addition to the standard operations, you
    /// can use `inc` for counters, and `splice` for texts and lists.
    ///
    /// # Errors
    /// Fails if the string is not a list of steps.
    pub fn steps(json: &[u8]) -> Result<Self, WriteError> {
        document::Patch::steps(json).map(Self).map_err(WriteError::Patch)
    }
}

/// A prepared write. Await it to run it.
#[derive(Debug)]
#[must_use = "nothing is written until this is awaited"]
pub struct Write {
    node: Node,
    doc: Result<DocId, WriteError>,
    op: Result<WriteOp, WriteError>,
    condition: Option<Condition>,
    base: Option<EditBase>,
    base_markers: Vec<String>,
    has_rounded_numbers: bool,
    key: Option<IdempotencyKey>,
    expiry: Option<RowExpiry>,
    /// Whether the `ttl` of the collection is ignored.
    is_lasting: bool,
    ignores_schema: bool,
    /// Whether the document may have more elements than a client can write.
    is_oversized: bool,
    /// The marks of the conflicts that the write resolves.
    resolved: Vec<String>,
    moved: Option<MoveNote>,
    /// Writes that come before this one in its commit. They fail together, unless a batch is independent.
    preceding: Vec<Write>,
    /// Whether a document that exists counts as the result of this write.
    is_done_if_present: bool,
    replicas: usize,
    timeout: Duration,
    /// Memory of the request that is free when the write is on disk.
    memory: Option<Box<dyn std::any::Any + Send + Sync>>,
}

impl Write {
    pub(super) fn new(node: Node, doc: Result<DocId, WriteError>, op: Result<WriteOp, WriteError>) -> Self {
        let timeout = Duration::from_millis(REPLICAS_MS_DEFAULT);
        Self {
            node,
            doc,
            op,
            condition: None,
            base: None,
            base_markers: Vec::new(),
            has_rounded_numbers: false,
            key: None,
            expiry: None,
            is_lasting: false,
            ignores_schema: false,
            is_oversized: false,
            resolved: Vec::new(),
            moved: None,
            preceding: Vec::new(),
            is_done_if_present: false,
            replicas: 1,
            timeout,
            memory: None,
        }
    }

    /// Writes only if the document has this version on this node, and otherwise fails with
    /// [`WriteError::Unexpected`].
    ///
    /// Call this several times to accept any of several versions. The check is local: another node may have a
    /// newer version, whose changes are merged later.
    pub fn if_version(mut self, version: Version) -> Self {
        match &mut self.condition {
            Some(Condition::Version(versions)) => versions.push(version),
            condition => *condition = Some(Condition::Version(vec![version])),
        }
        self
    }

    /// Writes only if the document exists on this node.
    pub fn if_exists(self) -> Self {
        Self { condition: Some(Condition::Exists), ..self }
    }

    /// Writes only if the document does not exist on this node.
    pub fn if_absent(self) -> Self {
        Self { condition: Some(Condition::Absent), ..self }
    }

    /// Writes only if the document has never existed on this node. Unlike [`Write::if_absent`], this also
    /// rejects a document that was deleted.
    pub fn if_new(self) -> Self {
        Self { condition: Some(Condition::New), ..self }
    }

    /// Creates a document whose id only this write has. If the document exists, nothing changes, even if it lacks the idempotency
    /// key: it can be a copy, or have had many writes since.
    #[cfg(feature = "http")]
    #[doc(hidden)]
    pub fn once(self) -> Self {
        Self { is_done_if_present: true, ..self.if_new() }
    }

    /// Applies a put or patch relative to the version that you read, so that later changes to other fields
    /// are kept.
    ///
    /// A delete fails with [`WriteError::Unexpected`] if the content has changed since that version.
    pub fn based_on(self, version: Version) -> Self {
        Self { base: Some(EditBase::Version(version)), ..self }
    }

    /// Merges a put as if another node had created the document, too.
    #[doc(hidden)]
    pub fn based_on_nothing(self) -> Self {
        self.based_on(Heads::none().version())
    }

    /// Works like [`Write::based_on`], even on a node that does not have the version. `base` is the JSON text
    /// that you read. The caller needs permission to read the collection.
    pub fn based_on_json(self, base: impl Into<Bytes>) -> Self {
        Self { base: Some(EditBase::Json(base.into())), ..self }
    }

    /// Names the markers with which a lookup has returned the base of [`Write::based_on_json`].
    #[doc(hidden)]
    pub fn base_markers(self, base_markers: Vec<String>) -> Self {
        Self { base_markers, ..self }
    }

    /// Says whether the content has passed through a client that reads every number as a 64-bit float, as JavaScript does. A number
    /// that has come back as the same float then keeps its stored value.
    #[doc(hidden)]
    pub fn rounded_numbers(self, has_rounded_numbers: bool) -> Self {
        Self { has_rounded_numbers, ..self }
    }

    /// Sets a key that makes it safe to retry the write on any node.
    ///
    /// If the document already contains this write, nothing changes, and the receipt contains the version of
    /// the original write. A different write to the same document with the same key fails with
    /// [`WriteError::KeyReused`].
    pub fn idempotency_key(self, key: impl AsRef<[u8]>) -> Self {
        Self { key: Some(key_of(&self.node, key.as_ref())), ..self }
    }

    pub(super) fn keyed(self, key: Option<IdempotencyKey>) -> Self {
        Self { key, ..self }
    }

    /// Makes the document expire this long after the write, overriding the collection's `ttl`. This requires
    /// [`History::Latest`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { expiry: Some(RowExpiry::After(millis(ttl))), ..self }
    }

    /// Makes the document expire at this time, overriding the collection's `ttl`. This requires
    /// [`History::Latest`].
    pub fn expires_at(self, time: SystemTime) -> Self {
        let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self { expiry: Some(RowExpiry::At(millis(since_1970))), ..self }
    }

    /// Puts a document that does not expire, even if its collection has a `ttl`.
    pub fn without_deadline(self) -> Self {
        Self { expiry: None, is_lasting: true, ..self }
    }

    /// Writes the document even if it does not match the collection's schema, as you need to when restoring
    /// data. Only admins may do this.
    ///
    /// Such a put also undoes a [move](crate::Collection::move_to).
    pub fn ignore_schema(self) -> Self {
        Self { ignores_schema: true, ..self }
    }

    /// Allows a put with as many elements as merges can leave in a document.
    pub(super) fn oversized(self) -> Self {
        Self { is_oversized: true, ..self }
    }

    pub(super) fn resolving(self, resolved: Vec<String>) -> Self {
        Self { resolved, ..self }
    }

    pub(super) fn moving(self, note: MoveNote) -> Self {
        Self { moved: Some(note), ..self }
    }

    pub(super) fn after(self, preceding: Vec<Write>) -> Self {
        Self { preceding, ..self }
    }

    /// `written` has the documents that the batch has written before without the right to read them.
    async fn into_request(
        self,
        rules: &mut PreparedRules,
        written: &mut HashSet<DocId>,
    ) -> Result<WriteRequest, WriteError> {
        if self.replicas > 2 && self.node.shared().members.rights.is_leaf() {
            return Err(WriteError::BeyondHub { required: self.replicas });
        }
        let doc = self.doc?;
        let mut access = rules.check_write(&self.node, &doc)?;
        let op = self.op?;
        let is_blind = self.node.principal().is_some() && access.read.is_err();
        // A condition would show whether an earlier write was equal to the document.
        let tests_write =
            is_blind && !written.insert(doc.clone()) && (self.condition.is_some() || self.base.is_some());
        let shows_values = is_blind && matches!(self.base, Some(EditBase::Json(_)));
        // The errors of steps show what the document has.
        let has_steps = matches!(&op, WriteOp::Patch(patch) if !patch.is_merge());
        if tests_write || shows_values || has_steps {
            access.read?;
        }
        let schema = match self.ignores_schema {
            true => self.node.check_admin().map(|()| None)?,
            false => self.node.schema_guard(doc.collection(), !is_blind).await?,
        };
        if self.node.principal().is_some() {
            self.node.until_rule_is_known(doc.collection()).await?;
            // The rule may have come while this waited.
            access = rules.access(&self.node, doc.collection())?;
        }
        let settings = self.node.shared().changes.collection(doc.collection());
        let doc = if settings.history == History::Latest { doc.into_row() } else { doc };
        let ttl = settings.ttl.filter(|_| !self.is_lasting);
        let expiry = self.expiry.or(ttl.map(|ttl| RowExpiry::After(millis(ttl))));
        if expiry.is_some() && !doc.is_row() {
            return Err(WriteError::CannotExpire(doc.collection().to_owned()));
        }
        let caller = self.node.principal().and_then(|caller| Author::new(caller.name()?));
        Ok(WriteRequest::of_client(doc, op).with(WriteOptions {
            replaces: None,
            gives_up: None,
            is_one_way: false,
            author: caller,
            guard: access.guard,
            schema,
            condition: self.condition,
            base: self.base,
            base_markers: self.base_markers,
            has_rounded_numbers: self.has_rounded_numbers,
            key: self.key,
            expiry,
            adopted: None,
            is_oversized: self.is_oversized,
            is_restore: self.ignores_schema,
            resolved: self.resolved,
            moved: self.moved,
            blind_writers: Vec::new(),
        }))
    }

    /// Drops the permit when the write is on disk, and not only when other nodes have the write.
    #[doc(hidden)]
    pub fn release(mut self, memory: impl Send + Sync + 'static) -> Self {
        self.memory = Some(Box::new(memory));
        self
    }

    /// Waits until this many nodes, including this one, have the write on disk. The default is 1.
    ///
    /// If you ask for 2 or more, a node counts only once it also has the blobs that the document references,
    /// and nodes are asked to fetch them. If an erasure drops the write while you wait, you get
    /// [`WriteError::Dropped`].
    pub fn replicas(mut self, nodes: usize) -> Self {
        self.replicas = nodes;
        self
    }

    /// Sets how long to wait for other nodes. The default is 2 seconds. On a timeout, you get
    /// [`WriteError::Unreplicated`], but the write is not rolled back.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    async fn run(mut self) -> Result<Receipt, WriteError> {
        if !self.preceding.is_empty() {
            let (node, replicas, timeout) = (self.node.clone(), self.replicas, self.timeout);
            return joined(Batch::new(node, vec![self]).replicas(replicas).timeout(timeout).await);
        }
        let (replicas, until) = (self.replicas, Instant::now() + self.timeout);
        let (node, memory) = (self.node.clone(), self.memory.take());
        let is_done_if_present = self.is_done_if_present;
        let request = self.into_request(&mut PreparedRules::default(), &mut HashSet::new()).await?;
        let doc = request.doc.clone();
        let committed = match node.write(request).await {
            Err(WriteError::Unexpected { current: Some(_), .. } | WriteError::Taken(_))
                if is_done_if_present =>
            {
                present_state(&node, &doc)?
            }
            committed => committed?,
        };
        drop(memory);
        receipt(&node, doc, committed, replicas, until).await
    }
}

/// Returns the digest of the key that the caller has given to a write.
pub(super) fn key_of(node: &Node, key: &[u8]) -> IdempotencyKey {
    IdempotencyKey::new(node.principal().and_then(|caller| caller.name()).unwrap_or_default(), key)
}

/// Returns one result for writes that belong together: the cause of their failure, or the receipt of the last one, with the nodes of
/// the write that has reached the fewest.
pub(super) fn joined(
    results: impl IntoIterator<Item = Result<Receipt, WriteError>>,
) -> Result<Receipt, WriteError> {
    let (mut all, mut required, mut canceled) = (None::<Receipt>, 0, None);
    for result in results {
        let mut receipt = match result {
            Ok(receipt) => receipt,
            Err(WriteError::Unreplicated { receipt, required: nodes }) => {
                required = nodes;
                receipt
            }
            Err(error @ WriteError::Canceled { .. }) => {
                canceled = Some(error);
                continue;
            }
            Err(error) => return Err(error),
        };
        if let Some(before) = all {
            receipt.changed |= before.changed;
            if before.replicas.len() < receipt.replicas.len() {
                (receipt.replicas, receipt.missing_blobs) = (before.replicas, before.missing_blobs);
            }
        }
        all = Some(receipt);
    }
    match all.ok_or(canceled.unwrap_or(WriteError::Stopped))? {
        receipt if required > 0 => Err(WriteError::Unreplicated { receipt, required }),
        receipt => Ok(receipt),
    }
}

/// Returns the receipt for a repeat of the write that has made `version`, when enough nodes have the document.
pub(super) async fn unchanged(
    node: &Node,
    doc: &DocId,
    version: Version,
    required: usize,
    until: Instant,
) -> Result<Receipt, WriteError> {
    let store = node.shared().store().map_err(|_| WriteError::Stopped)?;
    let record = store.record(doc).map_err(WriteError::Store)?;
    drop(store);
    let heads = record.ok_or_else(|| WriteError::NotFound(doc.clone()))?.heads;
    let replicas = vec![node.name().clone()];
    let receipt = Receipt {
        version,
        created: false,
        changed: false,
        expires_at: None,
        moved_to: None,
        replicas,
        missing_blobs: Vec::new(),
    };
    until_confirmed(node, doc.clone(), heads, receipt, required, until).await
}

/// Returns the result of a write that leaves a document as it is.
fn present_state(node: &Node, doc: &DocId) -> Result<Committed, WriteError> {
    let store = node.shared().store().map_err(|_| WriteError::Stopped)?;
    let record = store.record(doc).map_err(WriteError::Store)?.filter(|record| !record.deleted);
    let gone = || WriteError::Unexpected { doc: doc.clone().into_public(), current: None };
    let row = if doc.is_row() { store.row(doc).map_err(WriteError::Store)? } else { None };
    Ok(Committed {
        heads: record.ok_or_else(gone)?.heads,
        seq: None,
        action: Action::Put,
        created: false,
        new: Bytes::new(),
        missing: false,
        fate: WriteFate::Applied,
        deadline_ms: row.and_then(|row| Lifetime::read(&row.bytes)?.deadline_ms),
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    })
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Waits until enough nodes have a write.
async fn receipt(
    node: &Node,
    doc: DocId,
    committed: Committed,
    required: usize,
    until: Instant,
) -> Result<Receipt, WriteError> {
    let moved_to = if committed.may_have_moved { Box::pin(destination(node, &doc)).await } else { None };
    let receipt = Receipt {
        version: committed.version(),
        created: committed.created,
        changed: committed.seq.is_some(),
        expires_at: committed.deadline_ms.map(moment),
        moved_to,
        replicas: vec![node.name().clone()],
        missing_blobs: Vec::new(),
    };
    until_confirmed(node, doc, committed.heads, receipt, required, until).await
}

/// Returns the id to which a document has moved. The write is already on disk, so a failed or forbidden read only omits the id.
async fn destination(node: &Node, doc: &DocId) -> Option<Box<str>> {
    node.collection::<()>(doc.collection()).ok()?.moved_to(doc.key()).await.ok()?.map(Box::from)
}

/// Waits until enough nodes have these heads, and adds them to the receipt.
pub(super) async fn until_confirmed(
    node: &Node,
    doc: DocId,
    heads: Heads,
    mut receipt: Receipt,
    required: usize,
    until: Instant,
) -> Result<Receipt, WriteError> {
    if required <= 1 {
        return Ok(receipt);
    }
    (receipt.replicas, receipt.missing_blobs) = node.until_replicated(doc, heads, required, until).await?;
    let is_enough = receipt.replicas.len() >= required;
    if is_enough { Ok(receipt) } else { Err(WriteError::Unreplicated { receipt, required }) }
}

impl IntoFuture for Write {
    type Output = Result<Receipt, WriteError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The version of the document after the write.
    ///
    /// With an idempotency key, this is the version of the write alone if the write was a retry, or followed
    /// a list item that had moved.
    pub version: Version,
    /// Whether the document did not exist before.
    pub created: bool,
    /// `false` if the write had no effect, for example because the document already had this content.
    pub changed: bool,
    /// When the document expires, or `None` if it never does.
    pub expires_at: Option<SystemTime>,
    /// The id to which the document has [moved](crate::Collection::move_to), if a put or patch has reached its old id. The write then
    /// counts as late work for the new document. To reuse the old id for another document, delete it first.
    ///
    /// It is `None` if the put contains `moved_to` itself, or if the caller may not read the document.
    pub moved_to: Option<Box<str>>,
    /// The nodes that are known to have the write on disk, this one first. See [`Write::replicas`] for blobs.
    pub replicas: Vec<NodeName>,
    /// With [`WriteError::Unreplicated`], the blobs that are missing on nodes that have the document, up to
    /// 32 per node.
    pub missing_blobs: Vec<MissingBlob>,
}
