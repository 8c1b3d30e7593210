//! Remembers the hashes of the changes in long saved documents that were read lately.
//!
//! A saved document has only the hashes of its heads, and computing the others takes most of the time of reading it. Acks, answers
//! for peers and folds read the same one again and again. The key is the hash of its bytes, so no result depends on what is here.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use automerge::ChangeHash;

/// Most hashes of all documents together: 8 MiB.
const HASHES_COUNT_MAX: usize = 256 * 1024;
const DOCUMENTS_COUNT_MAX: usize = 16;

type VerifiedDocument = (ChangeHash, Arc<[ChangeHash]>);

/// The newest one comes first.
static DOCUMENTS: Mutex<VecDeque<VerifiedDocument>> = Mutex::new(VecDeque::new());

/// Saved documents share these locks, by their hashes.
static TURNS: [Mutex<()>; 256] = [const { Mutex::new(()) }; 256];

/// Waits until no other thread computes the hashes of this saved document. Such a thread would remember them.
pub(super) fn turn(saved: &ChangeHash) -> MutexGuard<'static, ()> {
    TURNS[usize::from(saved.0[0])].lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the hashes of the changes in the saved document with this hash, in their order.
pub(super) fn changes(saved: &ChangeHash) -> Option<Arc<[ChangeHash]>> {
    let documents = DOCUMENTS.lock().unwrap_or_else(PoisonError::into_inner);
    documents.iter().find(|(hash, _)| hash == saved).map(|(_, changes)| Arc::clone(changes))
}

/// Remembers a saved document that has passed all checks.
pub(super) fn remember(saved: ChangeHash, changes: Arc<[ChangeHash]>) {
    if changes.len() > HASHES_COUNT_MAX {
        return;
    }
    let mut documents = DOCUMENTS.lock().unwrap_or_else(PoisonError::into_inner);
    // Those with the same first change are other forms of this one. The store may still have the newest of them.
    let mut is_newest = true;
    documents.retain(|(hash, other)| {
        *hash != saved && (other.first() != changes.first() || std::mem::take(&mut is_newest))
    });
    documents.push_front((saved, changes));
    documents.truncate(DOCUMENTS_COUNT_MAX);
    let mut count = 0;
    documents.retain(|(_, changes)| {
        count += changes.len();
        count <= HASHES_COUNT_MAX
    });
}
