//! The bytes of the writes in a record.
//!
//! ```text
//! +-----+------------+--------+-------------------------+------------------------------+
//! | seq | changed_ms | flags  | for each of document,   | JSON, when it is not deleted |
//! | u64 | u64        | 1 live | origin, heads, chunk:   | u32, bytes                   |
//! |     |            | 2 fold | u32, bytes              |                              |
//! +-----+------------+--------+-------------------------+------------------------------+
//! ```
//! `fold` means that the chunk replaces all earlier ones. The origin is the name of a peer, or empty for a client of this
//! node. The chunk of a row lacks the JSON with which it ends.
//!
//! A write that changes keys of indexes has the flag 4. Two lists follow: the keys to remove, and the keys to add.
//!
//! ```text
//! +-------+---------------------------+
//! | count | for each key: index, key: |
//! | u32   | u32, bytes                |
//! +-------+---------------------------+
//! ```

use bytes::Bytes;
use peat_mesh_core::heads::Heads;
use peat_mesh_core::id::{DocId, NodeName};
use peat_mesh_core::store::{ChunkWrite, DocWrite, IndexChanges, IndexKey, Origin};

use crate::store::rows;

const LIVE: u8 = 1;
const FOLD: u8 = 2;
const KEYS: u8 = 4;

/// Returns the bytes of the writes; `None` if there are more than `bytes_max`.
pub(super) fn encode(writes: &[DocWrite], bytes_max: usize) -> Option<Vec<u8>> {
    // Most commits fit, so the bytes are not copied while they grow.
    let mut bytes = Vec::with_capacity(super::BLOCK_BYTES);
    for write in writes {
        let (chunk, fold) = match &write.chunk {
            ChunkWrite::Append(chunk) => (chunk, 0),
            ChunkWrite::Replace(chunk) => (chunk, FOLD),
        };
        let chunk = if write.doc.is_row() { rows::without_json(write) } else { &chunk[..] };
        let origin = match &write.origin {
            Origin::Local => "",
            Origin::Peer(name) => name.as_str(),
        };
        let json = write.json.as_deref();
        if bytes.len() + chunk.len() + json.map_or(0, str::len) > bytes_max {
            return None;
        }
        bytes.extend(write.seq.to_le_bytes());
        bytes.extend(write.changed_ms.to_le_bytes());
        let keys = if write.index.is_empty() { 0 } else { KEYS };
        bytes.push(fold | keys | if json.is_some() { LIVE } else { 0 });
        let heads = write.heads.to_bytes();
        let parts = [write.doc.as_str().as_bytes(), origin.as_bytes(), &heads, chunk];
        for part in parts.into_iter().chain(json.map(str::as_bytes)) {
            bytes.extend(u32::try_from(part.len()).ok()?.to_le_bytes());
            bytes.extend(part);
        }
        if keys != 0 {
            encode_keys(&write.index.removed, &mut bytes)?;
            encode_keys(&write.index.added, &mut bytes)?;
        }
    }
    (bytes.len() <= bytes_max).then_some(bytes)
}

/// Appends a document's changed keys: the document, the keys to remove, and the keys to add.
pub(in crate::store) fn encode_changes(
    doc: &DocId,
    changes: &IndexChanges,
    bytes: &mut Vec<u8>,
) -> Option<()> {
    bytes.extend(u32::try_from(doc.as_str().len()).ok()?.to_le_bytes());
    bytes.extend(doc.as_str().as_bytes());
    encode_keys(&changes.removed, bytes)?;
    encode_keys(&changes.added, bytes)
}

/// Takes one result of [`encode_changes`]; `None` if the bytes are invalid.
pub(in crate::store) fn decode_changes(bytes: &mut &[u8]) -> Option<(DocId, IndexChanges)> {
    let doc = str::from_utf8(part(bytes)?).ok()?.parse().ok()?;
    Some((doc, IndexChanges { removed: decode_keys(bytes)?, added: decode_keys(bytes)? }))
}

fn encode_keys(keys: &[IndexKey], bytes: &mut Vec<u8>) -> Option<()> {
    bytes.extend(u32::try_from(keys.len()).ok()?.to_le_bytes());
    for part in keys.iter().flat_map(|key| [key.index.as_bytes(), &key.key]) {
        bytes.extend(u32::try_from(part.len()).ok()?.to_le_bytes());
        bytes.extend(part);
    }
    Some(())
}

fn decode_keys(bytes: &mut &[u8]) -> Option<Vec<IndexKey>> {
    let (count, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    let key =
        |_| Some(IndexKey { index: str::from_utf8(part(bytes)?).ok()?.into(), key: part(bytes)?.into() });
    (0..u32::from_le_bytes(*count)).map(key).collect()
}

/// Decodes the result of [`encode`]; `None` if the bytes are invalid.
pub(super) fn decode(mut bytes: &[u8]) -> Option<Vec<DocWrite>> {
    let mut writes = Vec::new();
    while !bytes.is_empty() {
        let (seq, rest) = bytes.split_first_chunk::<8>()?;
        let (changed_ms, rest) = rest.split_first_chunk::<8>()?;
        let (flags, rest) = rest.split_first()?;
        bytes = rest;
        let doc: DocId = str::from_utf8(part(&mut bytes)?).ok()?.parse().ok()?;
        let origin = match str::from_utf8(part(&mut bytes)?).ok()? {
            "" => Origin::Local,
            name => Origin::Peer(NodeName::new(name).ok()?),
        };
        let heads = Heads::from_bytes(part(&mut bytes)?)?;
        let chunk = part(&mut bytes)?;
        let json = match flags & LIVE {
            0 => None,
            _ => Some(str::from_utf8(part(&mut bytes)?).ok()?.to_owned()),
        };
        let end = json.as_deref().filter(|_| doc.is_row()).unwrap_or_default();
        let chunk = Bytes::from([chunk, end.as_bytes()].concat());
        let chunk = if flags & FOLD == 0 { ChunkWrite::Append(chunk) } else { ChunkWrite::Replace(chunk) };
        let (seq, changed_ms) = (u64::from_le_bytes(*seq), u64::from_le_bytes(*changed_ms));
        let index = match flags & KEYS {
            0 => IndexChanges::default(),
            _ => IndexChanges { removed: decode_keys(&mut bytes)?, added: decode_keys(&mut bytes)? },
        };
        // The log lacks the present fields, because the chunks say the same.
        writes.push(DocWrite { doc, seq, heads, json, chunk, origin, changed_ms, index, plain: None });
    }
    Some(writes)
}

/// Takes a length and that many bytes.
pub(super) fn part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *bytes = rest;
    Some(part)
}
