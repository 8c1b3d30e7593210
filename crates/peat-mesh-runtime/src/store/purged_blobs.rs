//! The blobs of purged histories. They outlast the purge, by a pin or their grace period, so a later erasure must still find them.

use std::ops::Bound;

use ::redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::Purge;

use super::fault::Fault;
use super::rows;
use super::tally::Tally;

/// (Document, hash) → nothing.
pub(super) const PURGED_BLOBS: TableDefinition<(&str, [u8; 32]), ()> =
    TableDefinition::new("purged_blobs_v1");
/// Most rows that are read at a time.
const PAGE_ROWS_COUNT_MAX: usize = 4_096;

/// A key of [`PURGED_BLOBS`].
pub(crate) type PurgedBlob = (String, [u8; 32]);

pub(super) fn note(transaction: &WriteTransaction, tally: &Tally, purges: &[&Purge]) -> Result<(), Fault> {
    let mut table = tally.open(transaction, PURGED_BLOBS)?;
    for purge in purges {
        for hash in &purge.files {
            table.insert((purge.doc.as_str(), *hash), ())?;
        }
    }
    Ok(())
}

pub(super) fn of(transaction: &ReadTransaction, doc: &DocId) -> Result<Vec<[u8; 32]>, Fault> {
    let mut hashes = Vec::new();
    let Some(table) = rows::optional(transaction, PURGED_BLOBS)? else { return Ok(hashes) };
    for entry in table.range((doc.as_str(), [u8::MIN; 32])..=(doc.as_str(), [u8::MAX; 32]))? {
        hashes.push(entry?.0.value().1);
    }
    Ok(hashes)
}

pub(super) fn page(transaction: &ReadTransaction, after: &PurgedBlob) -> Result<Vec<PurgedBlob>, Fault> {
    let mut page = Vec::new();
    let Some(table) = rows::optional(transaction, PURGED_BLOBS)? else { return Ok(page) };
    let range = (Bound::Excluded((after.0.as_str(), after.1)), Bound::Unbounded);
    for entry in table.range(range)?.take(PAGE_ROWS_COUNT_MAX) {
        let (key, _) = entry?;
        let (doc, hash) = key.value();
        page.push((doc.to_owned(), hash));
    }
    Ok(page)
}

pub(super) fn forget(
    transaction: &WriteTransaction,
    tally: &Tally,
    blobs: &[PurgedBlob],
) -> Result<(), Fault> {
    let mut table = tally.open(transaction, PURGED_BLOBS)?;
    blobs.iter().try_for_each(|(doc, hash)| table.remove((doc.as_str(), *hash)).map(drop))
}
