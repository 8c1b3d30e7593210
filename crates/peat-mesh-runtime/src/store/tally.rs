//! Notes what transactions do to the large tables: how much space they free, and which rows they change while the file is copied.

use std::collections::BTreeMap;
use std::ops::{Bound, Deref, RangeInclusive};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ::redb::{
    AccessGuard, Database, Key, ReadableDatabase, Table, TableDefinition, TableHandle, Value,
    WriteTransaction,
};

use super::fault::Fault;
use super::tables::{self, META};

/// The key of [`Tally::free_bytes`] in [`META`].
pub(super) const FREE: &str = "free";
/// The free space is saved when it has changed by this many bytes.
const SAVE_EVERY_BYTES: u64 = 256 * 1024;

/// A cursor copies the page in which it inserts. Rows beside a value of more bytes are inserted one by one, which leaves its page alone.
const COPIED_BYTES_MAX: usize = 64 * 1024;

/// The keys of changed rows, by the name of their table.
pub(super) type ChangedRows = BTreeMap<String, Vec<Vec<u8>>>;

/// What the transactions of one open database have done.
#[derive(Debug, Default)]
pub(super) struct Tally(Mutex<TallyState>);

#[derive(Debug, Default)]
struct TallyState {
    free_bytes: u64,
    saved_bytes: u64,
    /// `None` unless the file is being copied.
    changed: Option<ChangedRows>,
}

impl Tally {
    pub(super) fn load(database: &Database) -> Result<Self, Fault> {
        let free_bytes = tables::number(&database.begin_read()?.open_table(META)?, FREE)?;
        Ok(Self(Mutex::new(TallyState { free_bytes, saved_bytes: free_bytes, changed: None })))
    }

    fn state(&self) -> MutexGuard<'_, TallyState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the size of removed rows whose space no new rows have taken. redb knows this only after it has read all pages.
    pub(super) fn free_bytes(&self) -> u64 {
        self.state().free_bytes
    }

    pub(super) fn set_free_bytes(&self, bytes: u64) {
        self.state().free_bytes = bytes;
    }

    /// Writes the free space if it has changed much.
    pub(super) fn save(&self, transaction: &WriteTransaction) -> Result<(), Fault> {
        let mut state = self.state();
        if state.free_bytes.abs_diff(state.saved_bytes) >= SAVE_EVERY_BYTES {
            transaction.open_table(META)?.insert(FREE, &state.free_bytes.to_le_bytes()[..])?;
            state.saved_bytes = state.free_bytes;
        }
        Ok(())
    }

    /// Returns the rows that have changed since the last call, and notes the next ones.
    pub(super) fn follow(&self) -> ChangedRows {
        self.state().changed.replace(ChangedRows::new()).unwrap_or_default()
    }

    /// Ends [`Tally::follow`].
    pub(super) fn unfollow(&self) {
        self.state().changed = None;
    }

    pub(super) fn open<'txn, K: Key, V: Value>(
        &'txn self,
        transaction: &'txn WriteTransaction,
        definition: TableDefinition<K, V>,
    ) -> Result<TalliedTable<'txn, K, V>, Fault> {
        let keys = self.state().changed.is_some().then(Vec::new);
        Ok(TalliedTable { table: transaction.open_table(definition)?, tally: self, freed_bytes: 0, keys })
    }
}

/// A table that reports its changes to a [`Tally`] when it is dropped.
pub(super) struct TalliedTable<'txn, K: Key + 'static, V: Value + 'static> {
    table: Table<'txn, K, V>,
    tally: &'txn Tally,
    freed_bytes: i64,
    keys: Option<Vec<Vec<u8>>>,
}

fn size<V: Value>(value: &V::SelfType<'_>) -> i64 {
    V::as_bytes(value).as_ref().len() as i64
}

impl<K: Key, V: Value> TalliedTable<'_, K, V> {
    pub(super) fn insert(
        &mut self,
        key: K::SelfType<'_>,
        value: V::SelfType<'_>,
    ) -> Result<Option<AccessGuard<'_, V>>, Fault> {
        self.note(&key);
        let old = self.table.insert(&key, &value)?;
        self.freed_bytes += match &old {
            Some(old) => size::<V>(&old.value()),
            None => -size::<K>(&key),
        } - size::<V>(&value);
        Ok(old)
    }

    pub(super) fn remove(&mut self, key: K::SelfType<'_>) -> Result<Option<AccessGuard<'_, V>>, Fault> {
        self.note(&key);
        let old = self.table.remove(&key)?;
        self.freed_bytes += old.as_ref().map_or(0, |old| size::<K>(&key) + size::<V>(&old.value()));
        Ok(old)
    }

    fn note(&mut self, key: &K::SelfType<'_>) {
        if let Some(keys) = &mut self.keys {
            keys.push(K::as_bytes(key).as_ref().to_vec());
        }
    }
}

impl TalliedTable<'_, (&'static str, u32), &'static [u8]> {
    /// Removes the rows with this name and these numbers. Each page changes only once.
    pub(super) fn remove_range(&mut self, name: &str, numbers: RangeInclusive<u32>) -> Result<(), Fault> {
        type NumberedKey = (&'static str, u32);
        if numbers.is_empty() {
            return Ok(());
        }
        Ok(self.table.retain_in((name, *numbers.start())..=(name, *numbers.end()), |key, value| {
            self.keys.iter_mut().for_each(|keys| keys.push(NumberedKey::as_bytes(&key)));
            self.freed_bytes += size::<NumberedKey>(&key) + value.len() as i64;
            false
        })?)
    }
}

impl<K: Key> TalliedTable<'_, K, &'static [u8]> {
    /// Inserts rows with ascending keys, without searching each key. The table must have no key from the first to the last one.
    pub(super) fn insert_sorted<'key>(
        &mut self,
        rows: impl Iterator<Item = (K::SelfType<'key>, impl AsRef<[u8]>)>,
    ) -> Result<(), Fault> {
        let mut rows = rows.peekable();
        let Some((first, _)) = rows.peek() else { return Ok(()) };
        let mut cursor = self.table.lower_bound_mut(Bound::Included(first))?;
        if cursor.peek_prev()?.is_some_and(|(_, value)| value.value().len() > COPIED_BYTES_MAX)
            || cursor.peek_next()?.is_some_and(|(_, value)| value.value().len() > COPIED_BYTES_MAX)
        {
            cursor.close()?;
            return rows.try_for_each(|(key, value)| self.insert(key, value.as_ref()).map(drop));
        }
        for (key, value) in rows {
            self.keys.iter_mut().for_each(|keys| keys.push(K::as_bytes(&key).as_ref().to_vec()));
            self.freed_bytes -= size::<K>(&key) + value.as_ref().len() as i64;
            cursor.insert_before(key, value.as_ref())?;
        }
        Ok(cursor.close()?)
    }
}

impl<'txn, K: Key, V: Value> Deref for TalliedTable<'txn, K, V> {
    type Target = Table<'txn, K, V>;

    fn deref(&self) -> &Self::Target {
        &self.table
    }
}

impl<K: Key, V: Value> Drop for TalliedTable<'_, K, V> {
    fn drop(&mut self) {
        let mut state = self.tally.state();
        state.free_bytes = state.free_bytes.saturating_add_signed(self.freed_bytes);
        if let (Some(changed), Some(keys)) = (&mut state.changed, self.keys.take()) {
            changed.entry(self.table.name().to_owned()).or_default().extend(keys);
        }
    }
}
