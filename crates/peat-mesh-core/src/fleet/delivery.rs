//! Whether a leaf has one version of a document, and its files.

use super::{KnownFleet, KnownLeaf};
use crate::document::chunk_headers;
use crate::heads::Version;
use crate::id::{DocId, EndpointId, NodeTag};
use crate::index::blob_refs;
use crate::index::fingerprints::IdHash;
use crate::latest::Row;
use crate::limits::INDEX_KEYS_COUNT_MAX;
use crate::store::{Store, StoreError};
use crate::wire::{LeafWarning, ReceiptTag, SectionReceipt};

/// A longer history is not read to find its last writer, in bytes.
const HISTORY_BYTES_MAX: u64 = 256 * 1024;

/// Whether a device has a version of a document with all its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryState {
    /// The device has confirmed that the version and its files are on its disk.
    Delivered,
    /// The device was missing the version or a file when it last confirmed what it has.
    Pending,
    /// This hub cannot tell.
    Unknown,
}

impl DeliveryState {
    /// Returns the name of the state in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Pending => "pending",
            Self::Unknown => "unknown",
        }
    }
}

/// What a device has of a document. `None` stands for unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeliveryVerdict {
    /// Whether it has the version.
    pub has_document: Option<bool>,
    /// Whether it has all files that the version references. True if there are none.
    pub has_files: Option<bool>,
}

impl DeliveryVerdict {
    /// Returns the state of document and files together.
    #[must_use]
    pub fn state(self) -> DeliveryState {
        match all([self.has_document, self.has_files].into_iter()) {
            Some(true) => DeliveryState::Delivered,
            Some(false) => DeliveryState::Pending,
            None => DeliveryState::Unknown,
        }
    }
}

/// Returns false if any answer is false, and otherwise `None` if any is unknown.
fn all(answers: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(true);
    for answer in answers {
        if answer == Some(false) {
            return answer;
        }
        result = result.and(answer);
    }
    result
}

/// The version of a document that this hub has.
#[derive(Debug, Clone)]
pub struct AskedVersion {
    /// The version.
    pub version: Version,
    /// The sequence number of its change.
    pub seq: u64,
    /// The hashes of the files that it references.
    pub files: Vec<[u8; 32]>,
    pub(super) doc: DocId,
    tag: ReceiptTag,
    writer: Option<NodeTag>,
}

impl AskedVersion {
    /// Reads the current version of a document; `None` if the store has not even a tombstone.
    ///
    /// # Errors
    /// When the store fails.
    pub fn read(store: &dyn Store, doc: &DocId) -> Result<Option<Self>, StoreError> {
        let stored = store.document(doc)?;
        let Some(record) = store.record(doc)? else { return Ok(None) };
        let json = stored.as_ref().map(|stored| &stored.json).filter(|json| blob_refs::may_reference(json));
        let version = record.heads.version();
        let is_same = stored.as_ref().map_or(record.deleted, |stored| stored.version == version);
        Ok(Some(Self {
            version,
            // After a write between the two reads, the files are those of another version. No mark reaches this number.
            seq: if is_same { record.seq } else { u64::MAX },
            files: json.map(|json| blob_refs::referenced(json)).unwrap_or_default(),
            doc: doc.clone(),
            tag: SectionReceipt::tag(IdHash::of(doc)),
            writer: last_writer(store, doc)?,
        }))
    }
}

/// Returns the node that has made the last change of a document, if that is cheap to find.
pub(super) fn last_writer(store: &dyn Store, doc: &DocId) -> Result<Option<NodeTag>, StoreError> {
    if doc.is_row() {
        return Ok(store.row(doc)?.and_then(|stored| Some(Row::unpack(&stored.bytes)?.0.newest.node)));
    }
    if store.record(doc)?.is_none_or(|it| it.snapshot_bytes + it.increments_bytes > HISTORY_BYTES_MAX) {
        return Ok(None);
    }
    let chunks = store.chunks(doc)?;
    let last = chunks.last().and_then(|bytes| chunk_headers(bytes).pop());
    // The header of a snapshot does not say which of its nodes came last.
    Ok(last.filter(|header| header.nodes.len() == 1).map(|header| header.nodes[0]))
}

impl KnownFleet {
    /// Returns what a leaf that may read a document has of it.
    #[must_use]
    pub fn delivery(&self, key: EndpointId, asked: &AskedVersion) -> DeliveryVerdict {
        let unknown =
            DeliveryVerdict { has_document: None, has_files: asked.files.is_empty().then_some(true) };
        // Of two copies of a device, the other one can lack the document.
        let leaf = self.leaf(key).filter(|leaf| !leaf.report.warnings.has(LeafWarning::Duplicate));
        let Some((leaf, receipt)) = leaf.and_then(|leaf| Some((leaf, leaf.report.receipt.as_ref()?))) else {
            return unknown;
        };
        // A leaf sends its own writes before they are on its disk, and confirms them late.
        let lacked = (asked.writer != Some(key.tag())).then_some(false);
        let Some(newest) = receipt.sections.iter().find(|it| it.section.has(&asked.doc)) else {
            return DeliveryVerdict { has_document: lacked.filter(|_| !receipt.is_truncated), ..unknown };
        };
        let proof = self.proof(leaf, newest, asked);
        let has_document = match proof {
            Some(proof) if proof.replaced.contains(&asked.tag) => return unknown,
            Some(_) => Some(true),
            None => self.seq_of(newest).and(lacked),
        };
        let has_file = |hash| confirmed_file(newest, proof, hash);
        // No node tracks further files.
        let further = (asked.files.len() >= INDEX_KEYS_COUNT_MAX).then_some(None);
        DeliveryVerdict { has_document, has_files: all(asked.files.iter().map(has_file).chain(further)) }
    }

    /// Returns whether a leaf has one file of a version; `None` if that is not known.
    pub(super) fn has_file(&self, key: EndpointId, asked: &AskedVersion, hash: &[u8; 32]) -> Option<bool> {
        let leaf = self.leaf(key)?;
        let newest = leaf.report.receipt.as_ref()?.sections.iter().find(|it| it.section.has(&asked.doc))?;
        confirmed_file(newest, self.proof(leaf, newest, asked), hash)
    }

    /// Returns the receipt of a section that covers a version.
    fn proof<'a>(
        &self,
        leaf: &'a KnownLeaf,
        newest: &SectionReceipt,
        asked: &AskedVersion,
    ) -> Option<&'a SectionReceipt> {
        self.marked(leaf, &newest.section).filter(|(_, seq)| asked.seq <= *seq).map(|(proof, _)| proof)
    }
}

fn confirmed_file(newest: &SectionReceipt, proof: Option<&SectionReceipt>, hash: &[u8; 32]) -> Option<bool> {
    newest.files.listed(hash).or_else(|| proof?.files.listed(hash)).or_else(|| proof?.files.has_others)
}
