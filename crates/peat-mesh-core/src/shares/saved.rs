//! The ledger of a hub between a stop and the next start, which would otherwise read all documents of leaves.
//!
//! The bytes have the names of the accounts, the counted collections, and the parts. No content and no id is among them.

use std::collections::BTreeSet;

use super::parts::ShareParts;
use crate::id::NodeName;
use crate::packing::{PackSink, PackSource};

/// Stands for the number of counted collections if all are counted.
const ALL: u32 = u32::MAX;

/// What each leaf uses of its share, in one state of the store.
#[derive(Debug)]
pub struct SavedShares {
    /// In the order of their places.
    pub(super) accounts: Vec<NodeName>,
    /// The collections whose documents are counted; `None` for all.
    pub(crate) counted: Option<BTreeSet<String>>,
    pub(super) parts: ShareParts,
}

/// Nothing is counted.
impl Default for SavedShares {
    fn default() -> Self {
        Self { accounts: Vec::new(), counted: Some(BTreeSet::new()), parts: ShareParts::default() }
    }
}

impl SavedShares {
    /// Passes the bytes for [`SavedShares::unpack`] to `write`, in small pieces.
    pub fn pack(&self, write: &mut dyn FnMut(&[u8])) {
        let sink = &mut PackSink(write);
        sink.number(self.accounts.len() as u32);
        self.accounts.iter().for_each(|name| sink.name(name.as_str()));
        sink.number(self.counted.as_ref().map_or(ALL, |names| names.len() as u32));
        self.counted.iter().flatten().for_each(|name| sink.name(name));
        self.parts.pack(sink);
    }

    /// Reads the result of [`SavedShares::pack`]; `None` if it is invalid. `read` fills a buffer with the next bytes, and returns false
    /// if there are too few.
    #[must_use]
    pub fn unpack(read: &mut dyn FnMut(&mut [u8]) -> bool) -> Option<Self> {
        let source = &mut PackSource(read);
        let accounts: Vec<_> =
            (0..source.number()?).map(|_| NodeName::new(&source.name()?).ok()).collect::<Option<_>>()?;
        let counted = match source.number()? {
            ALL => None,
            count => Some((0..count).map(|_| source.name().map(String::from)).collect::<Option<_>>()?),
        };
        let parts = ShareParts::unpack(source)?;
        let has_accounts = parts.all().all(|(place, _)| place < accounts.len());
        has_accounts.then_some(Self { accounts, counted, parts })
    }
}
