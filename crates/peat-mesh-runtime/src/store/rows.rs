//! Documents without history in the tables.
//!
//! A row has no entry in `chunks_v1`: its bytes are the end of its record, followed by its entry in `json_v1`. So the JSON is stored
//! once. Only a store of format 6 has rows.

use std::ops::Bound;

use ::redb::{Key, ReadOnlyTable, ReadTransaction, ReadableTable, TableDefinition, TableError, Value};
use bytes::Bytes;
use peat_mesh_core::heads::{Heads, Version};
use peat_mesh_core::id::DocId;
use peat_mesh_core::latest::{Lifetime, SETTINGS};
use peat_mesh_core::store::{DocWrite, DocumentMeta, StoreError, StoredRow};

use super::fault::Fault;
use super::tables::{self, DOCUMENTS, JSON, corrupt};

/// Whether a row is live, when it expires or ends, and its address.
pub(super) const DUE: TableDefinition<(bool, u64, &str), ()> = TableDefinition::new("due_v1");
/// Keyspace → when this node had the same rows as its peers.
pub(super) const SYNC_CHECKPOINTS: TableDefinition<&str, &[u8]> = TableDefinition::new("meetings_v1");

/// The first byte of the record of a row.
pub(super) const LAYOUT: u8 = 2;
const FIXED_BYTES: usize = 54;

/// Returns whether only a store of format 6 may have this write.
pub(super) fn needs_format(write: &DocWrite) -> bool {
    write.doc.is_row() || write.doc.keyspace() == SETTINGS
}

/// Returns the bytes of a row that its JSON does not repeat.
pub(super) fn without_json(write: &DocWrite) -> &[u8] {
    let row = write.chunk.bytes();
    &row[..row.len().saturating_sub(write.json.as_ref().map_or(0, String::len))]
}

/// Packs the record of a row:
///
/// ```text
///  0        1      2     10           18             22     54
/// +--------+------+-----+------------+--------------+------+-------------------------------------+
/// | layout | live | seq | changed_ms | bytes of row | head | the row; without its JSON if live   |
/// | 2      | 0, 1 | u64 | u64        | u32          |      |                                     |
/// +--------+------+-----+------------+--------------+------+-------------------------------------+
/// ```
pub(super) fn pack_record(write: &DocWrite) -> Vec<u8> {
    let parts = [
        &[LAYOUT, u8::from(write.json.is_some())][..],
        &write.seq.to_le_bytes(),
        &write.changed_ms.to_le_bytes(),
        &(write.chunk.bytes().len() as u32).to_le_bytes(),
        &write.heads.to_bytes(),
        without_json(write),
    ];
    parts.concat()
}

/// Unpacks the result of [`pack_record`].
pub(super) fn unpack_record(packed: &[u8]) -> Option<DocumentMeta> {
    let fixed = packed.get(..FIXED_BYTES)?;
    Some(DocumentMeta {
        deleted: fixed[1] == 0,
        seq: u64::from_le_bytes(*fixed[2..].first_chunk()?),
        changed_ms: u64::from_le_bytes(*fixed[10..].first_chunk()?),
        snapshot_bytes: row_bytes(packed)?,
        heads: Heads::from_bytes(&fixed[22..])?,
        increments_bytes: 0,
        increments_count: 0,
    })
}

/// Returns the size of the whole row from its record; `None` if that is not the record of a row.
fn row_bytes(packed: &[u8]) -> Option<u64> {
    let fixed @ [LAYOUT, ..] = packed.get(..FIXED_BYTES)? else { return None };
    Some(u32::from_le_bytes(*fixed[18..].first_chunk()?).into())
}

/// Returns the key in [`DUE`] for a packed record; `None` for a document that stays.
pub(super) fn due_key<'a>(doc: &'a str, packed: &[u8]) -> Option<(bool, u64, &'a str)> {
    let [LAYOUT, live, ..] = *packed else { return None };
    Some((live != 0, Lifetime::due_ms(packed.get(FIXED_BYTES..)?, live != 0)?, doc))
}

/// Puts a row together from its record and its entry in `json_v1`.
pub(super) fn join(doc: &str, packed: &[u8], json: Option<&[u8]>) -> Result<StoredRow, StoreError> {
    let DocumentMeta { heads, seq, changed_ms, deleted, .. } = tables::unpack_record(doc, packed)?;
    Ok(StoredRow { bytes: join_bytes(doc, packed, json)?, heads, seq, changed_ms, is_live: !deleted })
}

/// Returns only the bytes of that row.
fn join_bytes(doc: &str, packed: &[u8], json: Option<&[u8]>) -> Result<Bytes, StoreError> {
    let row_bytes = match row_bytes(packed) {
        Some(bytes) => bytes,
        None => tables::unpack_record(doc, packed)?.snapshot_bytes,
    };
    let json = json.and_then(|json| json.get(1 + Version::CHANGE_BYTES..)).unwrap_or_default();
    let bytes = [packed.get(FIXED_BYTES..).unwrap_or_default(), json].concat();
    if bytes.len() as u64 != row_bytes {
        return Err(corrupt(&JSON, doc, "does not fit its row"));
    }
    Ok(bytes.into())
}

/// Calls `visit` with the rows between two addresses. Returns `false` as soon as `visit` does.
pub(super) fn for_each(
    transaction: &ReadTransaction,
    (after, end): (&str, &str),
    visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> Result<bool, Fault>,
) -> Result<bool, Fault> {
    let range = (Bound::Excluded(after), Bound::Excluded(end));
    let json_table = transaction.open_table(JSON)?;
    let mut texts = json_table.range(range)?.peekable();
    for entry in transaction.open_table(DOCUMENTS)?.range(range)? {
        let (key, packed) = entry?;
        let key = key.value();
        let json = texts.next_if(|text| !matches!(text, Ok((of, _)) if of.value() != key)).transpose()?;
        let row = join_bytes(key, packed.value(), json.as_ref().map(|(_, json)| json.value()))?;
        if !visit(tables::parse_doc(&DOCUMENTS, key)?, vec![row])? {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn for_each_due(
    transaction: &ReadTransaction,
    is_live: bool,
    visit: &mut dyn FnMut(u64, DocId) -> bool,
) -> Result<(), Fault> {
    let Some(table) = optional(transaction, DUE)? else { return Ok(()) };
    for entry in table.range((is_live, 0, "")..(is_live, u64::MAX, ""))? {
        let key = entry?.0;
        let (_, due_ms, doc) = key.value();
        if !visit(due_ms, tables::parse_doc(&DUE, doc)?) {
            break;
        }
    }
    Ok(())
}

pub(super) fn sync_checkpoints(transaction: &ReadTransaction) -> Result<Vec<(String, Vec<u8>)>, Fault> {
    let mut all = Vec::new();
    let Some(table) = optional(transaction, SYNC_CHECKPOINTS)? else { return Ok(all) };
    for entry in table.iter()? {
        let (keyspace, packed) = entry?;
        all.push((keyspace.value().to_owned(), packed.value().to_vec()));
    }
    Ok(all)
}

/// Opens a table that its first write creates.
pub(super) fn optional<K: Key, V: Value>(
    transaction: &ReadTransaction,
    table: TableDefinition<K, V>,
) -> Result<Option<ReadOnlyTable<K, V>>, Fault> {
    match transaction.open_table(table) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(Some(table?)),
    }
}

#[cfg(test)]
mod tests;
