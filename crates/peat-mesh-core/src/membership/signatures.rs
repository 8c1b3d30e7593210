//! Verifies Ed25519 signatures, and remembers the valid ones.
//!
//! A node sees the same signed records again with each greeting, each answer of a hub and each restart after a renewal. Verifying one
//! takes far longer than hashing it, so each thread keeps the hashes of the signatures that it has accepted. No result depends on them.

use std::cell::RefCell;
use std::num::NonZeroUsize;

use ed25519_dalek::{Signature, VerifyingKey};
use lru::LruCache;

/// Most signatures that a thread remembers. Each takes about 80 bytes.
const REMEMBERED_COUNT_MAX: NonZeroUsize = NonZeroUsize::new(1_024).expect("the limit is not zero");

thread_local! {
    static VALID: RefCell<LruCache<blake3::Hash, ()>> = RefCell::new(LruCache::new(REMEMBERED_COUNT_MAX));
}

/// Returns whether the owner of a key has signed a message.
pub(crate) fn is_signed(key: &VerifyingKey, message: &[u8], signature: &[u8; 64]) -> bool {
    // The key and the signature have fixed lengths, so different arguments never give the same input.
    let hash = blake3::Hasher::new().update(key.as_bytes()).update(signature).update(message).finalize();
    VALID.with_borrow_mut(|valid| {
        let verify = || key.verify_strict(message, &Signature::from_bytes(signature));
        valid.try_get_or_insert(hash, verify).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::{Signer as _, SigningKey};

    use super::*;

    #[test]
    fn remembered_signature_is_valid_for_no_other_key_or_message() {
        let [signer, other] = [1, 2].map(|byte| SigningKey::from_bytes(&[byte; 32]));
        let signature = signer.sign(b"record").to_bytes();
        for _ in 0..2 {
            assert!(is_signed(&signer.verifying_key(), b"record", &signature));
            assert!(!is_signed(&other.verifying_key(), b"record", &signature));
            assert!(!is_signed(&signer.verifying_key(), b"records", &signature));
            assert!(!is_signed(&signer.verifying_key(), b"record", &other.sign(b"record").to_bytes()));
        }
    }
}
