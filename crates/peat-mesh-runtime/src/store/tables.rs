//! The tables, and the bytes of their values.
//!
//! The name of a table has a version. A new layout needs a new name and a migration. Numbers are little endian.

use std::ops::Bound;

use ::redb::{ReadTransaction, ReadableTable, TableDefinition};
use bytes::Bytes;
use peat_mesh_core::heads::{Heads, Version};
use peat_mesh_core::id::{DocId, NodeName};
use peat_mesh_core::store::{
    Action, BuildProgress, DocumentChange, DocumentMeta, IndexState, Origin, StoreError, StoredDocument,
};

use super::fault::Fault;
use super::rows;

/// Facts about the file: `format` → its number (u32); `store` → a random number that the log repeats (u64); and
/// [`removed_key`] → a sequence number (u64).
pub(super) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta_v1");
/// Document → metadata, see [`pack_record`].
pub(super) const DOCUMENTS: TableDefinition<&str, &[u8]> = TableDefinition::new("documents_v1");
/// Live document → version and JSON, see [`pack_json`].
pub(super) const JSON: TableDefinition<&str, &[u8]> = TableDefinition::new("json_v1");
/// Document and number → Automerge chunk. 0 is the snapshot; the increments follow from 1.
pub(super) const CHUNKS: TableDefinition<(&str, u32), &[u8]> = TableDefinition::new("chunks_v1");
/// Document → number of increments (u32), and the present fields after them. Only a copy of what the chunks say, which may be missing
/// or older.
pub(super) const PLAIN: TableDefinition<&str, &[u8]> = TableDefinition::new("plain_v1");
/// Sequence number → the newest change of a document, see [`pack_change`].
pub(super) const CHANGES: TableDefinition<u64, &[u8]> = TableDefinition::new("changes_v1");
/// Collection → number of live documents. Empty collections have no row.
pub(super) const COLLECTIONS: TableDefinition<&str, u64> = TableDefinition::new("collections_v1");
/// Index, key and document. There is a row for each key of a document.
pub(super) const INDEX_ROWS: TableDefinition<(&str, &[u8], &str), ()> = TableDefinition::new("index_rows_v1");
/// Number → the changes of a document's rows that `index_rows_v1` may lack, see `index::recent`.
pub(super) const INDEX_CHANGES: TableDefinition<u64, &[u8]> = TableDefinition::new("index_changes_v1");
/// Index → version and progress, see [`pack_index_state`].
pub(super) const INDEXES: TableDefinition<&str, &[u8]> = TableDefinition::new("indexes_v1");

const LAYOUT: u8 = 1;
const DELETED: u8 = 1;
const RECORD_FIXED_BYTES: usize = 38;
const CHANGE_FIXED_BYTES: usize = 3;

/// Returns the key in [`META`] for the newest change that was removed from one collection, or from any.
pub(super) fn removed_key(collection: Option<&str>) -> String {
    format!("removed/{}", collection.unwrap_or_default())
}

/// Reads a number of [`META`]; 0 if it is missing.
pub(super) fn number(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> Result<u64, Fault> {
    let Some(value) = meta.get(key)? else { return Ok(0) };
    Ok(u64::from_le_bytes(value.value().try_into().map_err(|_| corrupt(&META, key, "is no number"))?))
}

/// Reads a value of [`META`] with several numbers; empty if it is missing.
pub(super) fn numbers(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> Result<Vec<u64>, Fault> {
    let Some(value) = meta.get(key)? else { return Ok(Vec::new()) };
    Ok(value.value().as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
}

pub(super) fn pack_numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// The key in [`META`] of the number of the last [amendment](super::log::Amendment) that the database has.
pub(super) const AMENDED: &str = "amended";

/// Packs the metadata of a document:
///
/// ```text
///  0        1        2      10            18               26                 34
/// +--------+--------+------+-------------+----------------+------------------+------------------+
/// | layout | flags  | seq  | changed_ms  | snapshot_bytes | increments_bytes | increments_count |
/// | 1      | 1=dele-| u64  | u64         | u64            | u64              | u32              |
/// |        | ted    |      |             |                |                  |                  |
/// +--------+--------+------+-------------+----------------+------------------+------------------+
/// 38: heads, 32 bytes each
/// ```
pub(super) fn pack_record(record: &DocumentMeta) -> Vec<u8> {
    let heads = record.heads.as_slice();
    let mut bytes = Vec::with_capacity(RECORD_FIXED_BYTES + 32 * heads.len());
    bytes.extend([LAYOUT, if record.deleted { DELETED } else { 0 }]);
    bytes.extend(record.seq.to_le_bytes());
    bytes.extend(record.changed_ms.to_le_bytes());
    bytes.extend(record.snapshot_bytes.to_le_bytes());
    bytes.extend(record.increments_bytes.to_le_bytes());
    bytes.extend(record.increments_count.to_le_bytes());
    for head in heads {
        bytes.extend(head.0);
    }
    bytes
}

/// Unpacks the result of [`pack_record`].
pub(super) fn unpack_record(doc: &str, bytes: &[u8]) -> Result<DocumentMeta, StoreError> {
    let corrupt = |what| corrupt(&DOCUMENTS, doc, what);
    if bytes.first() == Some(&rows::LAYOUT) {
        return rows::unpack_record(bytes).ok_or_else(|| corrupt("is too short"));
    }
    let (fixed, heads) =
        bytes.split_first_chunk::<RECORD_FIXED_BYTES>().ok_or_else(|| corrupt("is too short"))?;
    if fixed[0] != LAYOUT {
        return Err(corrupt("has an unknown layout"));
    }
    let number = |at: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&fixed[at..at + 8]);
        u64::from_le_bytes(bytes)
    };
    Ok(DocumentMeta {
        seq: number(2),
        heads: Heads::from_bytes(heads).ok_or_else(|| corrupt("has a part of a head"))?,
        deleted: fixed[1] & DELETED != 0,
        changed_ms: number(10),
        snapshot_bytes: number(18),
        increments_bytes: number(26),
        increments_count: u32::from_le_bytes([fixed[34], fixed[35], fixed[36], fixed[37]]),
    })
}

/// Packs the content of a live document:
///
/// ```text
///  0         1
/// +---------+------------------+---------------+
/// | changes | version: 8 bytes | JSON, UTF-8   |
/// | 1       | for each change  |               |
/// +---------+------------------+---------------+
/// ```
/// There is no layout byte, because these values are read most often.
pub(super) fn pack_json(version: &Version, json: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + Version::CHANGE_BYTES + json.len());
    put_version(version, &mut bytes);
    bytes.extend(json.as_bytes());
    bytes
}

/// Packs a version with its number of changes before it.
pub(super) fn put_version(version: &Version, bytes: &mut Vec<u8>) {
    bytes.push(u8::try_from(version.changes_count()).expect("limits.rs keeps versions below 256 changes"));
    bytes.extend(version.to_bytes());
}

/// Returns the version at the beginning, and the rest.
fn take_version(bytes: &[u8]) -> Option<(Version, &[u8])> {
    let (count, rest) = bytes.split_first()?;
    let (version, rest) = rest.split_at_checked(Version::CHANGE_BYTES * usize::from(*count))?;
    Some((Version::from_bytes(version)?, rest))
}

/// Unpacks the result of [`pack_json`].
pub(super) fn unpack_json(doc: DocId, bytes: &[u8]) -> Result<StoredDocument, StoreError> {
    let corrupt = |what| corrupt(&JSON, doc.as_str(), what);
    let (version, json) = take_version(bytes).ok_or_else(|| corrupt("is too short"))?;
    let json = str::from_utf8(json).map_err(|_| corrupt("is not UTF-8"))?;
    Ok(StoredDocument { version, json: json.to_owned(), doc })
}

/// Packs an entry of the change index:
///
/// ```text
///  0        1               2               3
/// +--------+---------------+---------------+------------------+-----------+-----------------+
/// | layout | action        | bytes of peer | version, as in   | peer name | collection/id   |
/// | 1      | 0 put         | 0 = a client  | `pack_json`      |           |                 |
/// |        | 1 delete      | of this node  |                  |           |                 |
/// +--------+---------------+---------------+------------------+-----------+-----------------+
/// ```
pub(super) fn pack_change(change: &DocumentChange) -> Vec<u8> {
    let peer = match &change.origin {
        Origin::Local => "",
        Origin::Peer(name) => name.as_str(),
    };
    let doc = change.doc.as_str();
    let mut bytes =
        Vec::with_capacity(CHANGE_FIXED_BYTES + 1 + Version::CHANGE_BYTES + peer.len() + doc.len());
    bytes.extend([LAYOUT, u8::from(change.action == Action::Delete)]);
    bytes.push(u8::try_from(peer.len()).expect("limits.rs keeps node names below 256 bytes"));
    put_version(&change.version, &mut bytes);
    bytes.extend(peer.as_bytes());
    bytes.extend(doc.as_bytes());
    bytes
}

/// Unpacks the result of [`pack_change`].
pub(super) fn unpack_change(seq: u64, bytes: &[u8]) -> Result<DocumentChange, StoreError> {
    let corrupt = |what| corrupt(&CHANGES, &seq.to_string(), what);
    let (fixed, rest) =
        bytes.split_first_chunk::<CHANGE_FIXED_BYTES>().ok_or_else(|| corrupt("is too short"))?;
    if fixed[0] != LAYOUT {
        return Err(corrupt("has an unknown layout"));
    }
    let action = match fixed[1] {
        0 => Action::Put,
        1 => Action::Delete,
        _ => return Err(corrupt("has an unknown action")),
    };
    let (version, names) = take_version(rest).ok_or_else(|| corrupt("is too short"))?;
    let names = str::from_utf8(names).map_err(|_| corrupt("is not UTF-8"))?;
    let (peer, doc) = names
        .split_at_checked(usize::from(fixed[2]))
        .ok_or_else(|| corrupt("is too short for the name of its peer"))?;
    let origin = match peer {
        "" => Origin::Local,
        name => Origin::Peer(NodeName::new(name).map_err(|_| corrupt("has a bad peer name"))?),
    };
    Ok(DocumentChange {
        seq,
        doc: doc.parse().map_err(|_| corrupt("has a bad document name"))?,
        action,
        origin,
        version,
    })
}

/// Packs the state of an index:
///
/// ```text
///  0         4          5           13
/// +---------+----------+-----------+-----------------------------+
/// | version | progress | documents | collection/id of the last   |
/// | u32     | 0, 1, 2  | u64       | indexed document, or empty  |
/// +---------+----------+-----------+-----------------------------+
/// ```
/// The progress is 0 while old rows are deleted, 1 while documents are indexed, and 2 when the index is complete.
pub(super) fn pack_index_state(version: u32, progress: &BuildProgress) -> Vec<u8> {
    let (number, last, documents_count) = match progress {
        BuildProgress::Clearing => (0, None, 0),
        BuildProgress::Indexing(last, documents_count) => (1, last.as_ref(), *documents_count),
        BuildProgress::Complete => (2, None, 0),
    };
    let mut bytes = version.to_le_bytes().to_vec();
    bytes.push(number);
    bytes.extend(documents_count.to_le_bytes());
    bytes.extend(last.map_or("", DocId::as_str).as_bytes());
    bytes
}

/// Returns whether an index with this packed state is being built.
pub(super) fn is_indexing(packed: &[u8]) -> bool {
    packed.get(4) == Some(&1)
}

/// Unpacks the result of [`pack_index_state`].
pub(super) fn unpack_index_state(name: &str, bytes: &[u8]) -> Result<IndexState, StoreError> {
    let corrupt = |what| corrupt(&INDEXES, name, what);
    let too_short = || corrupt("is too short");
    let (version, rest) = bytes.split_first_chunk().ok_or_else(too_short)?;
    let (number, rest) = rest.split_first().ok_or_else(too_short)?;
    let (documents_count, last) = rest.split_first_chunk().ok_or_else(too_short)?;
    let progress = match (number, last) {
        (0, []) => BuildProgress::Clearing,
        (1, last) => {
            let parse = |last| str::from_utf8(last).ok().and_then(|last| last.parse().ok());
            let parse = |last| parse(last).ok_or_else(|| corrupt("has a bad document name"));
            let last = if last.is_empty() { None } else { Some(parse(last)?) };
            BuildProgress::Indexing(last, u64::from_le_bytes(*documents_count))
        }
        (2, []) => BuildProgress::Complete,
        _ => return Err(corrupt("has an unknown progress")),
    };
    Ok(IndexState { name: name.to_owned(), version: u32::from_le_bytes(*version), progress })
}

/// Calls `visit` with the chunks of every document whose address sorts after a text, ordered by collection and id, until it returns `false`.
pub(super) fn for_each_chunks(
    transaction: &ReadTransaction,
    after: &str,
    visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> Result<bool, Fault>,
) -> Result<(), Fault> {
    let (documents, mut after) = (transaction.open_table(DOCUMENTS)?, after.to_owned());
    loop {
        let next = documents.range((Bound::Excluded(&*after), Bound::Unbounded))?.next().transpose()?;
        let Some((key, _)) = next else { return Ok(()) };
        let doc = parse_doc(&DOCUMENTS, key.value())?;
        let end = format!("{}0", doc.keyspace()); // '0' is the character after '/'
        let for_each = if doc.is_row() { rows::for_each } else { for_each_history };
        if !for_each(transaction, (&after, &end), visit)? {
            return Ok(());
        }
        after = end;
    }
}

/// Calls `visit` with the documents with history between two addresses. Returns `false` as soon as `visit` does.
fn for_each_history(
    transaction: &ReadTransaction,
    (after, end): (&str, &str),
    visit: &mut dyn FnMut(DocId, Vec<Bytes>) -> Result<bool, Fault>,
) -> Result<bool, Fault> {
    let range = (Bound::Excluded((after, u32::MAX)), Bound::Excluded((end, 0)));
    let mut found: Option<(DocId, Vec<Bytes>)> = None;
    for entry in transaction.open_table(CHUNKS)?.range(range)? {
        let (key, chunk) = entry?;
        let ((doc, _), chunk) = (key.value(), Bytes::copy_from_slice(chunk.value()));
        if let Some((_, chunks)) = found.as_mut().filter(|(found, _)| found.as_str() == doc) {
            chunks.push(chunk);
            continue;
        }
        let next = (parse_doc(&CHUNKS, doc)?, vec![chunk]);
        if let Some((doc, chunks)) = found.replace(next)
            && !visit(doc, chunks)?
        {
            return Ok(false);
        }
    }
    found.map_or(Ok(true), |(doc, chunks)| visit(doc, chunks))
}

/// Parses a key that is the address of a document.
pub(super) fn parse_doc(table: &impl ::redb::TableHandle, key: &str) -> Result<DocId, StoreError> {
    key.parse().map_err(|_| corrupt(table, key, "is no address of a document"))
}

pub(super) fn corrupt(table: &impl ::redb::TableHandle, key: &str, what: &str) -> StoreError {
    StoreError::Corrupt { reason: format!("table {}, key {key:?} {what}", table.name()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_mesh_core::heads::ChangeHash;

    fn record() -> DocumentMeta {
        DocumentMeta {
            seq: 0x0102,
            heads: Heads::new(vec![ChangeHash([7; 32]), ChangeHash([9; 32])]),
            deleted: true,
            changed_ms: 3,
            snapshot_bytes: 4,
            increments_bytes: 5,
            increments_count: 6,
        }
    }

    #[test]
    fn records_have_the_bytes_that_are_drawn() {
        let bytes = pack_record(&record());
        let mut golden = vec![1, 1, 2, 1, 0, 0, 0, 0, 0, 0];
        golden.extend([3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0]);
        golden.extend([5, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0]);
        golden.extend([7; 32]);
        golden.extend([9; 32]);
        assert_eq!(bytes, golden);
        assert_eq!(unpack_record("a/1", &bytes).unwrap(), record());
    }

    #[test]
    fn changes_have_the_bytes_that_are_drawn() {
        let change = DocumentChange {
            seq: 9,
            doc: "a/1".parse().unwrap(),
            action: Action::Delete,
            origin: Origin::Peer(NodeName::new("bob").unwrap()),
            version: Version::from_bytes(&[8; 16]).unwrap(),
        };
        let bytes = pack_change(&change);
        let mut golden = vec![1, 1, 3, 2];
        golden.extend([8; 16]);
        golden.extend(b"boba/1");
        assert_eq!(bytes, golden);
        assert_eq!(unpack_change(9, &bytes).unwrap(), change);
    }

    #[test]
    fn index_states_have_the_bytes_that_are_drawn() {
        let last = BuildProgress::Indexing(Some("a/1".parse().unwrap()), 3);
        assert_eq!(pack_index_state(0x0102, &last), b"\x02\x01\0\0\x01\x03\0\0\0\0\0\0\0a/1");
        for progress in
            [last, BuildProgress::Indexing(None, 0), BuildProgress::Clearing, BuildProgress::Complete]
        {
            let state = unpack_index_state("x", &pack_index_state(7, &progress)).unwrap();
            assert_eq!(state, IndexState { name: "x".to_owned(), version: 7, progress });
        }
        let too_many = [&[0, 0, 0, 0, 2][..], &[0; 8], &[1]].concat();
        let no_name = [&[0, 0, 0, 0, 1][..], &[0; 8], b"a"].concat();
        for bytes in [&[1; 3][..], &[1; 4], &[3; 13], &too_many, &no_name] {
            assert!(unpack_index_state("x", bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn invalid_values_lead_to_errors_with_the_key() {
        let bytes = pack_record(&record());
        for end in (0..bytes.len()).filter(|end| *end != 38 && *end != 70) {
            assert!(unpack_record("a/1", &bytes[..end]).is_err(), "{end} bytes");
        }
        let mut newer = bytes;
        newer[0] = 3;
        let error = unpack_record("a/1", &newer).unwrap_err().to_string();
        assert!(error.contains("documents_v1") && error.contains("a/1"), "{error}");

        for bytes in [&[][..], &[1; 18], &[1; 19], &[1; 25], &[0xff; 40]] {
            assert!(unpack_change(1, bytes).is_err(), "{bytes:?}");
        }
        assert!(unpack_json("a/1".parse().unwrap(), &[0xff; 20]).is_err());
        assert!(unpack_json("a/1".parse().unwrap(), &[2; 15]).is_err());
    }
}
