//! Delivery receipts, in which a leaf says what it has on its disk, and their encoding.
//!
//! ```text
//! is cut: u8, n: var, n × { section: text, state: 12 bytes, other files: u8, replaced: tags, present: tags, missing: tags }
//! ```
//!
//! Tags are `n: var, n × 8 bytes`. The other files are unknown (0), missing (1) or present (2).

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::decode::FrameBody;
use super::encode::{put_text, put_var};
use crate::index::fingerprints::{IdHash, Section, SectionState};
use crate::limits;

/// The first 8 bytes of the hash of a file, or of the address of a document.
pub(crate) type ReceiptTag = [u8; 8];

/// What a leaf has on its disk, of all that it may read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveryReceipt {
    /// The sections that have documents.
    pub(crate) sections: Vec<Arc<SectionReceipt>>,
    /// Whether further sections did not fit, or are unknown.
    pub(crate) is_truncated: bool,
}

/// What a leaf has of one section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SectionReceipt {
    pub(crate) section: Section,
    pub(crate) state: SectionState,
    /// The documents for which `state` has the version of the hub in the place of the leaf's own.
    pub(crate) replaced: Box<[ReceiptTag]>,
    pub(crate) files: ConfirmedFiles,
}

/// Which of the files that the documents of a section reference are on a leaf.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ConfirmedFiles {
    pub(crate) present: Box<[ReceiptTag]>,
    pub(crate) missing: Box<[ReceiptTag]>,
    /// Whether the leaf has those in neither list; `None` if that differs, or is not known.
    pub(crate) has_others: Option<bool>,
}

impl ConfirmedFiles {
    pub(crate) fn tag(hash: &[u8; 32]) -> ReceiptTag {
        std::array::from_fn(|at| hash[at])
    }

    /// Returns whether the leaf has a file; `None` if it is in neither list.
    pub(crate) fn listed(&self, hash: &[u8; 32]) -> Option<bool> {
        let tag = Self::tag(hash);
        if self.missing.contains(&tag) { Some(false) } else { self.present.contains(&tag).then_some(true) }
    }
}

impl SectionReceipt {
    /// Most tags in one list.
    pub(crate) const TAGS_COUNT_MAX: usize = 32;

    /// Returns a receipt that says nothing about files.
    pub(crate) fn new(section: Section, state: SectionState) -> Self {
        Self { section, state, replaced: Box::default(), files: ConfirmedFiles::default() }
    }

    pub(crate) fn tag(position: IdHash) -> ReceiptTag {
        ((position.0 >> u64::BITS) as u64).to_be_bytes()
    }
}

impl DeliveryReceipt {
    /// Most sections in a receipt.
    const SECTIONS_COUNT_MAX: usize = 64;

    pub(crate) fn new(mut all: impl Iterator<Item = SectionReceipt>) -> Self {
        let sections = all.by_ref().take(Self::SECTIONS_COUNT_MAX).map(Arc::new).collect();
        Self { sections, is_truncated: all.next().is_some() }
    }

    pub(crate) fn section(&self, section: &Section) -> Option<&Arc<SectionReceipt>> {
        self.sections.iter().find(|it| it.section == *section)
    }

    /// Returns the sections that have changed since an earlier receipt; `None` if the two have different sections.
    pub(crate) fn changes_since(&self, earlier: &Self) -> Option<Self> {
        let names = self.sections.iter().map(|it| &it.section);
        let is_alike = self.is_truncated == earlier.is_truncated
            && names.eq(earlier.sections.iter().map(|it| &it.section));
        let changed = self.sections.iter().filter(|it| !earlier.sections.contains(it));
        is_alike.then(|| Self { sections: changed.cloned().collect(), is_truncated: self.is_truncated })
    }

    /// Applies a result of [`DeliveryReceipt::changes_since`].
    pub(crate) fn update(&mut self, changes: &Self) {
        for known in &mut self.sections {
            if let Some(changed) = changes.section(&known.section) {
                *known = Arc::clone(changed);
            }
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.is_truncated.into());
        put_var(out, self.sections.len() as u64);
        for receipt in &self.sections {
            put_text(out, &receipt.section.0);
            out.put_slice(&receipt.state);
            out.put_u8(receipt.files.has_others.map_or(0, |has| 1 + u8::from(has)));
            for tags in [&receipt.replaced, &receipt.files.present, &receipt.files.missing] {
                put_var(out, tags.len() as u64);
                out.put_slice(tags.as_flattened());
            }
        }
    }
}

impl FrameBody {
    pub(super) fn delivery_receipt(&mut self) -> Result<DeliveryReceipt, WireError> {
        let is_truncated = self.choice("is cut", [false, true])?;
        let sections =
            self.list("sections", DeliveryReceipt::SECTIONS_COUNT_MAX, 17, Self::section_receipt)?;
        Ok(DeliveryReceipt { sections, is_truncated })
    }

    fn section_receipt(&mut self) -> Result<Arc<SectionReceipt>, WireError> {
        let name = self.text("section", limits::COLLECTION_BYTES_MAX + 2 + limits::DOCUMENT_ID_BYTES_MAX)?;
        let state = self.array()?;
        let has_others = self.choice("other files", [None, Some(false), Some(true)])?;
        let replaced = self.receipt_tags()?;
        let files =
            ConfirmedFiles { present: self.receipt_tags()?, missing: self.receipt_tags()?, has_others };
        Ok(Arc::new(SectionReceipt { section: Section(name.into()), state, replaced, files }))
    }

    fn receipt_tags(&mut self) -> Result<Box<[ReceiptTag]>, WireError> {
        Ok(self.list("tags", SectionReceipt::TAGS_COUNT_MAX, 8, Self::array::<8>)?.into())
    }

    /// Reads a byte that selects one of these values.
    pub(super) fn choice<T: Copy, const N: usize>(
        &mut self,
        field: &'static str,
        values: [T; N],
    ) -> Result<T, WireError> {
        let number = self.u8()?;
        values.get(usize::from(number)).copied().ok_or_else(|| self.bad(field, number))
    }
}
