//! Counts the stored bytes of each leaf, and decides whether its next write fits.
//!
//! What a write adds to a document counts for its authors. When a document shrinks, each part shrinks by the same factor.

use std::collections::HashMap;

use super::parts::{PartsKey, ShareParts};
use super::{LeafNames, SavedShares, ShareNews};
use crate::id::{DocId, NodeName};
use crate::store::{DocumentChange, Origin};

/// A delete that adds at most this many bytes always fits. Each document needs only one.
const TOMBSTONE_BYTES_MAX: u64 = 512;
/// Waiting writes continue when this part of the share is free, because each new start costs a reconciliation.
const RESUME_PARTS: u64 = 16;

/// What a write needs its space for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShareUse {
    /// New content. The last write can exceed the share by an eighth, so that the leaf has a clear point at which to stop.
    Content,
    /// A delete with the edits before it. It can exceed the share by a quarter.
    Delete,
    /// A few more bytes in a row, such as a position with longer numbers. They can exceed the share by a quarter.
    Update,
    /// The history of a document that was deleted before it arrived. It leaves a quarter of the share for new content: otherwise,
    /// a leaf that deletes all its documents would fill its share again with those that have waited.
    Past,
}

/// The change of one document's size.
#[derive(Debug)]
pub(crate) struct Booking {
    pub(crate) doc: PartsKey,
    pub(crate) before_bytes: u64,
    pub(crate) after_bytes: u64,
    /// The fraction of the growth that counts for each leaf.
    pub(crate) authors: Vec<(NodeName, f64)>,
}

#[derive(Debug)]
struct LeafAccount {
    name: NodeName,
    used_bytes: u64,
    is_full: bool,
    /// While writes wait: they continue when the leaf uses less than this.
    resume_bytes: Option<u64>,
}

impl LeafAccount {
    fn new(name: NodeName) -> Self {
        Self { name, used_bytes: 0, is_full: false, resume_bytes: None }
    }
}

#[derive(Debug)]
pub(crate) struct ShareLedger {
    pub(crate) share_bytes: u64,
    pub(crate) leaves: LeafNames,
    accounts: Vec<LeafAccount>,
    places: HashMap<NodeName, usize>,
    parts: ShareParts,
    pub(crate) news: Vec<ShareNews>,
}

impl ShareLedger {
    pub(crate) fn new(share_bytes: u64, leaves: LeafNames, saved: SavedShares) -> Self {
        let places = saved.accounts.iter().cloned().zip(0..).collect();
        let mut accounts = Vec::from_iter(saved.accounts.into_iter().map(LeafAccount::new));
        for (place, bytes) in saved.parts.all() {
            accounts[place].used_bytes += bytes;
        }
        let mut ledger = Self { share_bytes, leaves, accounts, places, parts: saved.parts, news: Vec::new() };
        for place in 0..ledger.accounts.len() {
            if ledger.leaves.has(&ledger.accounts[place].name) {
                ledger.review(place);
            }
        }
        ledger
    }

    /// Ends a ledger that has counted all stored documents.
    pub(crate) fn into_saved(self) -> SavedShares {
        let accounts = self.accounts.into_iter().map(|account| account.name).collect();
        SavedShares { accounts, counted: self.leaves.written, parts: self.parts }
    }

    /// Changes the share, and lets all leaves try again that have space then.
    pub(crate) fn resize(&mut self, share_bytes: u64) {
        self.share_bytes = share_bytes;
        for place in 0..self.accounts.len() {
            let account = &mut self.accounts[place];
            account.resume_bytes = account.resume_bytes.map(|_| share_bytes);
            self.review(place);
        }
    }

    /// Prepares for a count of about this many documents.
    pub(crate) fn begin_count(&mut self, documents_count: u64) {
        self.parts.reserve(usize::try_from(documents_count).unwrap_or(0));
    }

    /// Frees what [`begin_count`](Self::begin_count) has reserved for documents that no leaf has written.
    pub(crate) fn end_count(&mut self) {
        self.parts.shrink();
    }

    /// Returns whether any part of a document counts for a leaf.
    pub(crate) fn has(&self, doc: &DocId) -> bool {
        self.parts.of(PartsKey::of(doc)).next().is_some()
    }

    /// Returns the changes that have come from a leaf, although no part of their document counts for that leaf.
    pub(crate) fn unbooked<'a>(&self, changes: &'a [DocumentChange]) -> Vec<&'a DocumentChange> {
        let (mut unbooked, mut candidates) = (Vec::new(), Vec::with_capacity(changes.len()));
        for change in changes {
            let Origin::Peer(sender) = &change.origin else { continue };
            // Only a leaf gets an account, and asking the member list takes longer.
            let own = self.places.get(sender).copied();
            if own.is_some() || self.leaves.has(sender) {
                candidates.push((change, PartsKey::of(&change.doc), sender, own));
            }
        }
        self.parts.prefetch(candidates.iter().map(|(_, key, ..)| *key));
        for (change, key, sender, own) in candidates {
            if !self.parts.of(key).any(|(place, _)| Some(place) == own) && self.leaves.has(sender) {
                unbooked.push(change);
            }
        }
        unbooked
    }

    pub(crate) fn used_bytes(&self, leaf: &NodeName) -> u64 {
        self.places.get(leaf).map_or(0, |place| self.accounts[*place].used_bytes)
    }

    fn place(&mut self, leaf: &NodeName) -> usize {
        self.places.get(leaf).copied().unwrap_or_else(|| {
            self.places.insert(leaf.clone(), self.accounts.len());
            self.accounts.push(LeafAccount::new(leaf.clone()));
            self.accounts.len() - 1
        })
    }

    /// Returns whether a leaf can add `bytes`, after earlier writes of the same commit have added `taken_bytes`.
    pub(crate) fn admit(&mut self, leaf: &NodeName, purpose: ShareUse, bytes: u64, taken_bytes: u64) -> bool {
        let share = self.share_bytes;
        let place = self.place(leaf);
        let account = &mut self.accounts[place];
        let used = account.used_bytes + taken_bytes;
        let excess = (used + bytes).saturating_sub(share);
        let fits = match purpose {
            _ if bytes == 0 => true,
            ShareUse::Content => !account.is_full && used < share && excess <= share / 8,
            ShareUse::Delete => bytes <= TOMBSTONE_BYTES_MAX || excess <= share / 4,
            ShareUse::Update => excess <= share / 4,
            ShareUse::Past => used + bytes <= share - share / 4,
        };
        if !fits && !account.is_full {
            account.resume_bytes =
                Some(used.saturating_sub(share / RESUME_PARTS).min(account.used_bytes).max(1));
        }
        fits
    }

    /// Books changes in their order.
    pub(crate) fn book(&mut self, bookings: &[Booking]) {
        self.parts.prefetch(bookings.iter().map(|booking| booking.doc));
        let mut parts = Vec::new();
        bookings.iter().for_each(|booking| self.book_one(booking, &mut parts));
    }

    /// `parts` is an empty list whose memory is reused.
    fn book_one(&mut self, booking: &Booking, parts: &mut Vec<(usize, u64)>) {
        let Booking { doc, before_bytes, after_bytes, authors } = booking;
        parts.extend(self.parts.of(*doc).map(|(place, bytes)| {
            // A count from the store begins at 0, and replaces all parts.
            let kept = u128::from(bytes) * u128::from(*after_bytes.min(before_bytes));
            (place, kept.checked_div(u128::from(*before_bytes)).unwrap_or(0) as u64)
        }));
        let growth = after_bytes.saturating_sub(*before_bytes) as f64;
        for (leaf, fraction) in authors {
            let (place, bytes) = (self.place(leaf), (growth * fraction) as u64);
            match parts.binary_search_by_key(&place, |(place, _)| *place) {
                Ok(at) => parts[at].1 += bytes,
                Err(at) => parts.insert(at, (place, bytes)),
            }
        }
        for (place, bytes) in parts.drain(..) {
            // The limits of a history are far lower.
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            let old = self.parts.set(*doc, place, bytes);
            let account = &mut self.accounts[place];
            account.used_bytes = account.used_bytes + u64::from(bytes) - u64::from(old);
            self.review(place);
        }
    }

    fn review(&mut self, place: usize) {
        let account = &mut self.accounts[place];
        if account.used_bytes >= self.share_bytes {
            account.resume_bytes = Some(self.share_bytes - self.share_bytes / RESUME_PARTS);
            if !std::mem::replace(&mut account.is_full, true) {
                self.news.push(ShareNews::Full(account.name.clone()));
            }
        } else if account.resume_bytes.take_if(|bytes| account.used_bytes < *bytes).is_some() {
            account.is_full = false;
            self.news.push(ShareNews::Freed(account.name.clone()));
        } else if let Some(bytes) = account.resume_bytes.as_mut().filter(|_| !account.is_full) {
            // Smaller writes have fitted since the refusal.
            *bytes = account.used_bytes.saturating_sub(self.share_bytes / RESUME_PARTS).max(*bytes);
        }
    }
}
