//! Reads the log of a store of format 2.
//!
//! Its records differ from those of today only in the digest, which is the beginning of SHA-256 instead of BLAKE3. So records with
//! a correct digest get a new one, and are read like today's.

use std::path::Path;

use sha2::{Digest, Sha256};

use crate::store::error::OpenError;
use crate::store::file;
use crate::store::log::{self, BLOCK_BYTES, Commit, DIGEST_AT, HEADER_BYTES, MAGIC};

/// Returns the commits after `last_seq`, which only the log beside a database has. An operator may have moved the log away.
pub(super) fn commits(database: &Path, store: u64, last_seq: u64) -> Result<Vec<Commit>, OpenError> {
    let path = database.with_file_name(log::FILE);
    if !file::exists(&path)? {
        return Ok(Vec::new());
    }
    let mut bytes = log::load(&path)?;
    sign_records(&mut bytes);
    Ok(log::read(&bytes, store, last_seq, &path)?.0)
}

/// Replaces the digests of all records, if they are correct.
fn sign_records(bytes: &mut [u8]) {
    for at in (0..bytes.len()).step_by(BLOCK_BYTES) {
        let record = &mut bytes[at..];
        if !record.starts_with(MAGIC) {
            continue;
        }
        let body_bytes = u32::from_le_bytes([record[4], record[5], record[6], record[7]]) as usize;
        let Some(body) = record[HEADER_BYTES..].get(..body_bytes) else { continue };
        if digest(at, &record[..DIGEST_AT], body) == record[DIGEST_AT..HEADER_BYTES] {
            let new = log::digest(at, &record[..DIGEST_AT], body);
            record[DIGEST_AT..HEADER_BYTES].copy_from_slice(&new);
        }
    }
}

/// Returns the digest of a record of format 2.
pub(super) fn digest(at: usize, header: &[u8], body: &[u8]) -> [u8; 16] {
    let hash = Sha256::new().chain_update((at as u64).to_le_bytes()).chain_update(header).chain_update(body);
    let mut digest = [0; 16];
    digest.copy_from_slice(&hash.finalize()[..16]);
    digest
}
