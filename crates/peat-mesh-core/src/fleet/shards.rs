//! A map of which readers keep snapshots while it changes.

use std::collections::BTreeMap;
use std::sync::Arc;

/// A map whose keys are `N` random bytes. A clone shares all entries, and a change copies only those with the same first byte.
#[derive(Debug, Clone)]
pub struct ShardedMap<const N: usize, V> {
    shards: BTreeMap<u8, Arc<BTreeMap<[u8; N], V>>>,
    count: usize,
}

impl<const N: usize, V> Default for ShardedMap<N, V> {
    fn default() -> Self {
        Self { shards: BTreeMap::new(), count: 0 }
    }
}

impl<const N: usize, V: Clone> ShardedMap<N, V> {
    /// Returns the entries, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8; N], &V)> {
        self.shards.values().flat_map(|shard| shard.iter())
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn get(&self, key: &[u8; N]) -> Option<&V> {
        self.shards.get(&key[0])?.get(key)
    }

    pub(crate) fn insert(&mut self, key: [u8; N], value: V) {
        let old = Arc::make_mut(self.shards.entry(key[0]).or_default()).insert(key, value);
        self.count += usize::from(old.is_none());
    }

    pub(crate) fn remove(&mut self, key: &[u8; N]) -> Option<V> {
        let old = Arc::make_mut(self.shards.get_mut(&key[0])?).remove(key)?;
        self.count -= 1;
        Some(old)
    }
}
