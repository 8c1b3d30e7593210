//! The first documents of an order, among those that a query has seen.

use std::collections::{BTreeMap, BTreeSet};

use super::reader::QueryReader;
use super::{Found, QueryError};
use crate::id::DocId;
use crate::limits::{PAGE_JSON_BYTES_TARGET, SMALL_READ_BYTES_MAX};
use crate::store::{MemoryClaim, StoredDocument};

/// Most JSON that is kept before it is known to be on the page, in bytes. Other documents of the page are read again.
const KEPT_BYTES_MAX: usize = SMALL_READ_BYTES_MAX / 2;

/// The documents of a page, and one more, which shows that there is a next page.
pub(super) struct Ranking<'a> {
    /// The [key](super::super::Order::key) after which the page starts.
    pub(super) after: Option<&'a [u8]>,
    limit: usize,
    first: BTreeMap<Vec<u8>, Ranked>,
    kept_bytes: usize,
}

enum Ranked {
    Kept(StoredDocument),
    Address(DocId),
}

impl<'a> Ranking<'a> {
    pub(super) fn new(after: Option<&'a [u8]>, limit: usize) -> Self {
        Self { after, limit, first: BTreeMap::new(), kept_bytes: 0 }
    }

    /// Returns the number of documents with which the ranking is full.
    pub(super) fn wanted_count(&self) -> usize {
        self.limit.saturating_add(1)
    }

    pub(super) fn is_full(&self) -> bool {
        self.first.len() > self.limit
    }

    /// Returns whether a document with this key, or a greater one, comes too late for the page.
    pub(super) fn excludes(&self, key: &[u8]) -> bool {
        self.is_full() && self.first.last_key_value().is_some_and(|(last, _)| *key >= **last)
    }

    pub(super) fn add(&mut self, key: Vec<u8>, stored: StoredDocument) {
        if self.after.is_some_and(|after| *key <= *after)
            || self.excludes(&key)
            || self.first.contains_key(&key)
        {
            return;
        }
        if self.is_full()
            && let Some((_, Ranked::Kept(dropped))) = self.first.pop_last()
        {
            self.kept_bytes -= dropped.json.len();
        }
        let ranked = if self.kept_bytes + stored.json.len() <= KEPT_BYTES_MAX {
            self.kept_bytes += stored.json.len();
            Ranked::Kept(stored)
        } else {
            Ranked::Address(stored.doc)
        };
        self.first.insert(key, ranked);
    }

    pub(super) fn into_page(self, reader: &QueryReader<'_>) -> Result<Found, QueryError> {
        let mut page = Found { explanation: reader.explanation(), ..Found::default() };
        let (mut json_bytes, mut last, mut seen) = (0, None, BTreeSet::new());
        for (number, (key, ranked)) in self.first.into_iter().enumerate() {
            if number == self.limit || json_bytes >= PAGE_JSON_BYTES_TARGET {
                page.next = last.map(|last: Vec<u8>| reader.order.cursor(&last));
                break;
            }
            last = Some(key);
            let stored = match ranked {
                Ranked::Kept(stored) => Some(stored),
                Ranked::Address(doc) => reader.read_again(&doc)?,
            };
            // A walk can meet a document twice if it changes meanwhile.
            if let Some(stored) = stored.filter(|stored| seen.insert(stored.doc.clone())) {
                json_bytes += stored.json.len();
                reader.store.claim(MemoryClaim::Kept(stored.json.len()))?;
                page.documents.push(stored);
            }
        }
        Ok(page)
    }
}
