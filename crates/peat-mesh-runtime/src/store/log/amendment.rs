//! Small changes that have no sequence number, and their bytes in the log.
//!
//! ```text
//!  0        8
//! +--------+------------------------------------------------------------------------+
//! | number | compressed with DEFLATE: 1, the key (u32, bytes), and the value; or    |
//! | u64    | 2, and for each row its sequence number (u64) and address (u32, bytes) |
//! +--------+------------------------------------------------------------------------+
//! ```

use std::io::{Read, Write};

use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use peat_mesh_core::id::DocId;

use super::record::part;

const CHECKPOINTS: u8 = 1;
const ENDED: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::store) enum Amendment {
    /// Anchors, a lineage, or the sync checkpoints of one leaf. An older value only proves less.
    Checkpoints { key: String, value: Vec<u8> },
    /// Deleted or expired rows leave the store, each only if it still has this sequence number. Otherwise they would end again.
    Ended(Vec<(DocId, u64)>),
}

impl Amendment {
    /// Returns the number of rows that the database changes.
    pub(super) fn rows_count(&self) -> u64 {
        match self {
            Self::Checkpoints { .. } => 1,
            Self::Ended(rows) => rows.len() as u64,
        }
    }

    /// Returns `None` if a part has 4 GiB or more.
    pub(super) fn encode(&self, number: u64) -> Option<Vec<u8>> {
        let sized =
            |text: &str| Some([&u32::try_from(text.len()).ok()?.to_le_bytes(), text.as_bytes()].concat());
        let plain = match self {
            Self::Checkpoints { key, value } => [&[CHECKPOINTS], &sized(key)?[..], value].concat(),
            Self::Ended(rows) => {
                let mut plain = vec![ENDED];
                for (doc, seq) in rows {
                    plain.extend(seq.to_le_bytes());
                    plain.extend(sized(doc.as_str())?);
                }
                plain
            }
        };
        // The anchors of a keyspace would take two blocks otherwise.
        let mut bytes = DeflateEncoder::new(number.to_le_bytes().to_vec(), Compression::fast());
        bytes.write_all(&plain).ok()?;
        bytes.finish().ok()
    }

    /// Returns the number in the result of [`Amendment::encode`].
    pub(super) fn number(bytes: &[u8]) -> Option<u64> {
        bytes.first_chunk().copied().map(u64::from_le_bytes)
    }

    /// Decodes the result of [`Amendment::encode`]; `None` if the bytes are invalid, or of a kind that a later version has added.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut plain = Vec::new();
        DeflateDecoder::new(bytes.get(size_of::<u64>()..)?).read_to_end(&mut plain).ok()?;
        let (kind, mut rest) = plain.split_first()?;
        match *kind {
            CHECKPOINTS => {
                let key = str::from_utf8(part(&mut rest)?).ok()?.to_owned();
                Some(Self::Checkpoints { key, value: rest.to_vec() })
            }
            ENDED => {
                let mut rows = Vec::new();
                while let Some((seq, after)) = rest.split_first_chunk() {
                    rest = after;
                    rows.push((
                        str::from_utf8(part(&mut rest)?).ok()?.parse().ok()?,
                        u64::from_le_bytes(*seq),
                    ));
                }
                Some(Self::Ended(rows))
            }
            _ => None,
        }
    }
}
