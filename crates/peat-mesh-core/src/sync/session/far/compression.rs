//! Compresses single blocks with DEFLATE.
//!
//! A compressor takes 300 kB. With a new one for each small block, the heap of a hub grows by that much for each leaf, because the
//! allocator cannot reuse their space. So each thread keeps one. No result depends on its earlier blocks.

use std::cell::RefCell;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

use crate::limits;

/// A block gets a compressor of its own if it does not fit into these bytes with its dictionary and [`LOOKAHEAD_BYTES`].
static ZEROS: [u8; 32_000] = [0; _];
/// How far a compressor can read beyond its input, in bytes.
const LOOKAHEAD_BYTES: usize = 512;

thread_local! {
    static COMPRESSOR: RefCell<Compress> = RefCell::new(compressor());
    static DECOMPRESSOR: RefCell<Decompress> = RefCell::new(Decompress::new(false));
}

fn compressor() -> Compress {
    Compress::new(Compression::default(), false)
}

/// Returns the compressed block; `None` if it is not smaller.
pub(super) fn deflate(block: &[u8], dictionary: &[u8]) -> Option<Vec<u8>> {
    let Some(zeros) = ZEROS.get(..dictionary.len() + block.len() + LOOKAHEAD_BYTES) else {
        return deflate_with(&mut compressor(), block, dictionary);
    };
    COMPRESSOR.with_borrow_mut(|compress| {
        // A reset leaves old bytes in the window, which could change the choice among matches.
        compress.reset();
        compress.set_dictionary(zeros).ok()?;
        compress.reset();
        deflate_with(compress, block, dictionary)
    })
}

fn deflate_with(compress: &mut Compress, block: &[u8], dictionary: &[u8]) -> Option<Vec<u8>> {
    if !dictionary.is_empty() {
        compress.set_dictionary(dictionary).ok()?;
    }
    let mut out = Vec::with_capacity(block.len().saturating_sub(1));
    let status = compress.compress_vec(block, &mut out, FlushCompress::Finish);
    matches!(status, Ok(Status::StreamEnd)).then_some(out)
}

/// Returns the content of a block; `None` if it is invalid or too large.
pub(super) fn inflate(block: &[u8], dictionary: &[u8]) -> Option<Vec<u8>> {
    DECOMPRESSOR.with_borrow_mut(|decompress| {
        decompress.reset(false);
        if !dictionary.is_empty() {
            decompress.set_dictionary(dictionary).ok()?;
        }
        let mut out = Vec::with_capacity(limits::BLOCK_BYTES_MAX + 1);
        let status = decompress.decompress_vec(block, &mut out, FlushDecompress::Finish);
        matches!(status, Ok(Status::StreamEnd)).then_some(out)
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn block() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![vec(0..3u8, 1..600), vec(0..3u8, 1..6_000), vec(any::<u8>(), 1..600)]
    }

    proptest! {
        #[test]
        fn earlier_blocks_change_nothing(blocks in vec((block(), vec(0..3u8, 0..1_024)), 1..6)) {
            for (block, dictionary) in blocks {
                let deflated = deflate(&block, &dictionary);
                prop_assert_eq!(&deflated, &deflate_with(&mut compressor(), &block, &dictionary));
                prop_assert!(deflated.is_none_or(|it| inflate(&it, &dictionary) == Some(block)));
            }
        }
    }

    #[test]
    fn block_cannot_refer_to_the_dictionary_of_another_connection() {
        let text = b"the orders of another device, which must stay its own";
        let deflated = deflate(text, text).unwrap();
        assert_eq!(inflate(&deflated, text).as_deref(), Some(&text[..]));
        assert_eq!(inflate(&deflated, b""), None);
    }
}
