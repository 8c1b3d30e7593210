//! Reads the author of each change from Automerge's binary format.
//!
//! ```text
//! ┌─────────────┬────────────┬────────┬────────┬───────────────┬───────┬────────────┬─────┬───
//! │ 85 6f 4a 83 │ checksum 4 │ kind 1 │ length │ deps, n × 32  │ actor │ sequence   │ …   │ next
//! └─────────────┴────────────┴────────┴────────┴───────────────┴───────┴────────────┴─────┴───
//! ```
//! Numbers are LEB128. The actor and the list of dependencies follow their lengths. The checksum is the first 4 bytes
//! of the change's hash.

use peat_mesh_core::document::{ActorId, Document, is_shared_actor};

/// Identifies one Automerge change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Authored {
    pub(crate) actor: Vec<u8>,
    /// Sequence number within the actor, from 1.
    pub(crate) seq: u64,
    /// First 4 bytes of the change's hash.
    pub(crate) checksum: [u8; 4],
}

/// Place of the kind in a chunk.
const KIND_AT: usize = 8;
const KIND_DOCUMENT: u8 = 0;
const KIND_CHANGE: u8 = 1;
const HASH_BYTES: usize = 32;

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn length(&mut self) -> Option<usize> {
        usize::try_from(self.number()?).ok()
    }
}

/// Returns the changes in a sequence of chunks. Skips other chunks, such as saved documents. Returns `None` if the
/// bytes are invalid.
pub(crate) fn changes(bytes: &[u8]) -> Option<Vec<Authored>> {
    let mut chunks = Reader(bytes);
    let mut found = Vec::new();
    while !chunks.0.is_empty() {
        chunks.take(4)?;
        let checksum = chunks.take(4)?.try_into().ok()?;
        let kind = chunks.take(1)?[0];
        let length = chunks.length()?;
        let mut body = Reader(chunks.take(length)?);
        if kind == KIND_CHANGE {
            let deps = body.length()?;
            body.take(deps.checked_mul(HASH_BYTES)?)?;
            let actor_bytes = body.length()?;
            let actor = body.take(actor_bytes)?.to_vec();
            // The stamp of a node follows a shared change, and stands for the write.
            if !is_shared_actor(&actor) {
                found.push(Authored { actor, seq: body.number()?, checksum });
            }
        }
    }
    Some(found)
}

/// Returns the changes in a sequence of chunks, like [`changes`], but also those of a saved document at its beginning.
pub(crate) fn all_changes(bytes: &[u8]) -> Option<Vec<Authored>> {
    if bytes.get(KIND_AT) != Some(&KIND_DOCUMENT) {
        return changes(bytes);
    }
    let document = Document::load([bytes], &ActorId::from([0; 16])).ok()?;
    let pieces = document.changes_since(&[], usize::MAX);
    pieces.iter().map(|piece| changes(piece)).collect::<Option<Vec<_>>>().map(|found| found.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_parsed_with_actor_sequence_and_checksum() {
        let mut document = Document::new(&ActorId::from([7; 16]));
        for number in 1..4 {
            let object = serde_json::from_value(serde_json::json!({ "n": number })).unwrap();
            let bytes = document.put(&object, 0).unwrap().unwrap();
            let found = changes(&bytes).unwrap();
            let heads = document.heads();
            let checksum = heads.as_slice()[0].0[..4].try_into().unwrap();
            assert_eq!(found, [Authored { actor: vec![7; 16], seq: number, checksum }]);
        }
        assert_eq!(changes(&document.save()), Some(Vec::new()));
        assert_eq!(all_changes(&document.save()).unwrap().len(), 3);
        assert_eq!(changes(b"nothing of the kind"), None);
    }
}
