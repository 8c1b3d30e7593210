//! The share of each leaf in the store of a hub.
//!
//! - `authors`: which leaves have written which bytes of a document.
//! - `ledger`: what each leaf uses, and whether its next write fits. `parts` has its entries, and `saved` its bytes for the next start.
//!
//! The writer keeps the ledger (`write/shares.rs`), and tells the engine which leaves must wait (`sync/engine/shares.rs`).

mod authors;
mod ledger;
mod parts;
mod saved;

use std::collections::BTreeSet;

pub(crate) use authors::LeafNames;
pub use authors::{default_share, file_author};
pub(crate) use ledger::{Booking, ShareLedger, ShareUse};
pub(crate) use parts::PartsKey;
pub use saved::SavedShares;

use crate::id::NodeName;

/// A change in which leaves have space at this hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareNews {
    /// The documents of a leaf have used up its share.
    Full(NodeName),
    /// A leaf whose documents had to wait has space again.
    Freed(NodeName),
    /// All leaves with a file that does not fit.
    Files(BTreeSet<NodeName>),
}
