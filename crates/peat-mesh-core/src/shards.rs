//! A map of which readers keep snapshots while it changes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A key of a [`ShardedMap`].
pub trait ShardKey: Ord + Clone {
    /// Returns the number of its shard. The map is ordered by this number, and then by key.
    fn shard(&self) -> u16;
}

/// The bytes must be random, like those of a hash or a public key.
impl<const N: usize> ShardKey for [u8; N] {
    fn shard(&self) -> u16 {
        self[0].into()
    }
}

/// A map whose clones share all entries. A change copies only the entries of one shard.
#[derive(Debug, Clone)]
pub struct ShardedMap<K, V> {
    shards: BTreeMap<u16, Arc<BTreeMap<K, V>>>,
    count: usize,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        Self { shards: BTreeMap::new(), count: 0 }
    }
}

impl<K: ShardKey, V: Clone> ShardedMap<K, V> {
    /// Returns the entries, ordered by shard and key.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.shards.values().flat_map(|shard| shard.iter())
    }

    /// Returns the entries in a range. The shards must be in the order of their keys.
    pub(crate) fn range(&self, keys: RangeInclusive<K>) -> impl Iterator<Item = (&K, &V)> {
        let shards = self.shards.range(keys.start().shard()..=keys.end().shard());
        shards.flat_map(move |(_, shard)| shard.range(keys.clone()))
    }

    /// Returns the entries of the shards that this map does not share with an earlier snapshot. All new and changed entries are among
    /// them, so a reader need not compare the others.
    pub(crate) fn unshared<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = (&'a K, &'a V)> {
        let is_shared = |number, shard| earlier.shards.get(number).is_some_and(|it| Arc::ptr_eq(it, shard));
        self.shards
            .iter()
            .filter(move |(number, shard)| !is_shared(*number, *shard))
            .flat_map(|(_, it)| it.iter())
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.shards.get(&key.shard())?.get(key)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        let old = Arc::make_mut(self.shards.entry(key.shard()).or_default()).insert(key, value);
        self.count += usize::from(old.is_none());
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let old = Arc::make_mut(self.shards.get_mut(&key.shard())?).remove(key)?;
        self.count -= 1;
        Some(old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_leaves_the_snapshot_as_it_was_and_copies_only_its_shard() {
        let mut map = ShardedMap::default();
        (0..=u8::MAX).flat_map(|first| [[first, 0], [first, 1]]).for_each(|key| map.insert(key, 0));
        let snapshot = map.clone();
        assert_eq!(map.unshared(&snapshot).count(), 0);
        map.insert([7, 1], 1);
        assert_eq!(Vec::from_iter(map.unshared(&snapshot)), [(&[7, 0], &0), (&[7, 1], &1)]);
        assert_eq!(snapshot.get(&[7, 1]), Some(&0));
        assert_eq!(Vec::from_iter(map.range([6, 1]..=[7, 0]).map(|(key, _)| *key)), [[6, 1], [7, 0]]);
    }
}
