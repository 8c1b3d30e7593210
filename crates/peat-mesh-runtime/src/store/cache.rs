//! The size of redb's cache for the pages of the database.
//!
//! Changed pages wait in this cache for the next checkpoint. Once the cache is full, each page that redb has to read pushes a changed
//! page out to the disk. If that page changes again, redb must read it back, which pushes out the next one. A hub whose busy pages
//! don't fit therefore writes many of them several times for each checkpoint.

const MIB: u64 = 1024 * 1024;
/// The cache of a small store, and of a node with little memory, in bytes. Operators search their logs for this number.
pub(super) const BYTES_MIN: usize = 16 * MIB as usize;
/// The largest cache, in bytes. It holds the pages in which 300 trucks add new readings and lose old ones.
const BYTES_MAX: usize = 32 * MIB as usize;
/// From this size on, a store gets a larger cache, in bytes.
pub(super) const LARGE_STORE_BYTES_MIN: u64 = 64 * MIB;
/// That cache takes at most this part of the node's memory.
const MEMORY_PARTS: u64 = 32;

/// The cache of an open database. redb cannot resize it.
#[derive(Debug, Clone, Copy)]
pub(super) struct CacheSize {
    pub(super) bytes: usize,
    /// What the memory of the node allows for a large store.
    large_bytes: usize,
}

impl CacheSize {
    /// `memory_bytes` is `None` if the system doesn't say how much memory the node may use.
    pub(super) fn new(store_bytes: u64, memory_bytes: Option<u64>) -> Self {
        let allowed_bytes = memory_bytes.unwrap_or(0) / MEMORY_PARTS / MIB * MIB;
        let large_bytes = allowed_bytes.clamp(BYTES_MIN as u64, BYTES_MAX as u64) as usize;
        Self { bytes: if store_bytes < LARGE_STORE_BYTES_MIN { BYTES_MIN } else { large_bytes }, large_bytes }
    }

    /// Returns whether the store would get a larger cache if it were opened again at this size.
    pub(super) fn is_outgrown(self, store_bytes: u64) -> bool {
        self.bytes < self.large_bytes && store_bytes >= LARGE_STORE_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_store_with_memory_to_spare_gets_a_larger_cache() {
        let cache = |store_mib: u64, memory_mib: u64| CacheSize::new(store_mib * MIB, Some(memory_mib * MIB));
        let mib = |cache: CacheSize| cache.bytes as u64 / MIB;
        assert_eq!([0, 63, 64, 100_000].map(|store| mib(cache(store, 65_536))), [16, 16, 32, 32]);
        assert_eq!([64, 256, 512, 953, 1_024].map(|memory| mib(cache(1_000, memory))), [16, 16, 16, 29, 32]);
        assert_eq!(mib(CacheSize::new(1_000 * MIB, None)), 16);
        let at_start = [cache(0, 1_024), cache(0, 256), cache(64, 1_024)];
        assert_eq!(at_start.map(|cache| cache.is_outgrown(64 * MIB)), [true, false, false]);
        assert!(!at_start[0].is_outgrown(63 * MIB));
    }
}
