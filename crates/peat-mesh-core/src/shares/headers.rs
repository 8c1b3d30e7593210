//! Reads which nodes have made chunks, without decoding their columns.

use crate::document::{TOMBSTONE, chunk_sizes};
use crate::id::NodeTag;

/// Size of magic, checksum and kind, in bytes.
const FIXED_BYTES: usize = 9;

/// What the start of a chunk says.
#[derive(Debug)]
pub(crate) struct ChunkHeader<'a> {
    /// The whole chunk.
    pub(crate) bytes: &'a [u8],
    /// Whether the chunk is one change that deletes its document.
    pub(crate) is_tombstone: bool,
    /// The nodes that have made its changes, sorted. Shared changes and markers have none.
    pub(crate) nodes: Vec<NodeTag>,
}

/// Returns the header of each valid chunk.
pub(crate) fn chunk_headers(mut bytes: &[u8]) -> Vec<ChunkHeader<'_>> {
    let sizes = chunk_sizes(bytes).into_iter();
    sizes.filter_map(|(size, is_change)| header(bytes.split_off(..size)?, is_change)).collect()
}

fn header(bytes: &[u8], is_change: bool) -> Option<ChunkHeader<'_>> {
    let rest = &mut bytes.get(FIXED_BYTES..)?;
    let _length = number(rest)?;
    let mut nodes = Vec::new();
    let mut is_tombstone = false;
    if is_change {
        let _dependencies = list(rest, 32)?;
        nodes.extend(node(list(rest, 1)?));
        let _seq = number(rest)?;
        let _first_operation = number(rest)?;
        let _seconds = number(rest)?;
        is_tombstone = list(rest, 1)? == TOMBSTONE.as_bytes();
    } else {
        for _ in 0..number(rest)? {
            nodes.extend(node(list(rest, 1)?));
        }
        nodes.sort_unstable();
        nodes.dedup();
    }
    Some(ChunkHeader { bytes, is_tombstone, nodes })
}

/// Takes a number in LEB128.
fn number(rest: &mut &[u8]) -> Option<usize> {
    let last = rest.iter().position(|byte| byte & 0x80 == 0)?;
    Some(rest.split_off(..=last)?.iter().rfold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)))
}

/// Takes a count, and as many items.
fn list<'a>(rest: &mut &'a [u8], item_bytes: usize) -> Option<&'a [u8]> {
    let bytes = number(rest)?.checked_mul(item_bytes)?;
    rest.split_off(..bytes)
}

/// Reads the result of `write::actor`, which can have an author after it. No other actor has these sizes.
fn node(actor: &[u8]) -> Option<NodeTag> {
    let tag = actor.get(8..16).filter(|_| matches!(actor.len(), 16 | 24..))?;
    Some(NodeTag(tag.try_into().ok()?))
}
