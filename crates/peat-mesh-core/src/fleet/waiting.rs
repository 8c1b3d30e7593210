//! Counts the documents that a hub has for leaves.

use std::collections::BTreeMap;

use super::KnownFleet;
use super::delivery::last_writer;
use super::later::{SectionChanges, later_changes};
use crate::id::{EndpointId, NodeTag};
use crate::index::fingerprints::Section;
use crate::membership::MemberRights;
use crate::store::{Store, StoreError};

/// Most changes of a section that are checked for being the leaf's own. Those follow its last receipt directly.
const OWN_CHANGES_COUNT_MAX: usize = 1_024;

/// The documents that a leaf may read, and has neither confirmed nor written itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WaitingDocuments {
    /// Their number.
    pub count: u64,
    /// When this hub stored the first one, in milliseconds since 1970.
    pub since_ms: Option<u64>,
}

/// Reads single changes, each only once.
struct ChangeLookup<'a> {
    store: &'a dyn Store,
    found: BTreeMap<u64, Option<(u64, Option<NodeTag>)>>,
}

impl ChangeLookup<'_> {
    /// Returns the time and the writer of a change; `None` if its document has changed again.
    fn get(&mut self, seq: u64) -> Option<(u64, Option<NodeTag>)> {
        *self.found.entry(seq).or_insert_with(|| {
            let change =
                self.store.changes_since(seq - 1, 1).ok()?.pop().filter(|change| change.seq == seq)?;
            Some((
                self.store.record(&change.doc).ok()??.changed_ms,
                last_writer(self.store, &change.doc).ok()?,
            ))
        })
    }

    fn time_ms(&mut self, seq: u64) -> Option<u64> {
        self.get(seq).map(|(at_ms, _)| at_ms)
    }
}

impl KnownFleet {
    /// Returns what waits for each of these leaves.
    ///
    /// # Errors
    /// When the store fails.
    pub fn waiting(
        &self,
        store: &dyn Store,
        leaves: &[(EndpointId, &MemberRights)],
    ) -> Result<BTreeMap<EndpointId, WaitingDocuments>, StoreError> {
        let keyspaces = store.collections()?;
        let mut asked = Vec::with_capacity(leaves.len());
        for &(key, rights) in leaves {
            let live = keyspaces.iter().flat_map(|(keyspace, _)| Section::all_in(keyspace, &rights.read));
            let named = self.report(key).into_iter().flat_map(|it| &it.receipt).flat_map(|it| &it.sections);
            let mut sections = Vec::from_iter(live.chain(named.map(|it| it.section.clone())));
            sections.sort_unstable();
            sections.dedup();
            for section in sections {
                asked.push((key, rights, self.confirmed_seq(key, &section), section));
            }
        }
        let changes =
            later_changes(store, asked.iter().map(|(_, _, seq, section)| (section, seq.unwrap_or(0))))?;
        let mut lookup = ChangeLookup { store, found: BTreeMap::new() };
        let mut all = BTreeMap::<EndpointId, WaitingDocuments>::new();
        for (key, rights, confirmed, section) in &asked {
            let waiting = all.entry(*key).or_default();
            let Some(SectionChanges { all: seqs, live, local, first_local }) = changes.of(section) else {
                continue;
            };
            let later = match *confirmed {
                Some(0) => &live[..],
                Some(confirmed) => &seqs[seqs.partition_point(|seq| *seq <= confirmed)..],
                // Without a mark, the clocks give an estimate.
                None => {
                    let in_sync_ms = self.report(*key).map(|report| report.in_sync_ms);
                    &seqs[seqs.partition_point(|seq| lookup.time_ms(*seq) <= in_sync_ms)..]
                }
            };
            let checked_count = if rights.may_write(section.split().0) { OWN_CHANGES_COUNT_MAX } else { 0 };
            let (checked, rest) = later.split_at(checked_count.min(later.len()));
            let mut foreign = checked.to_vec();
            foreign.retain(|seq| {
                local.binary_search(seq).is_ok()
                    || lookup.get(*seq).is_none_or(|(_, writer)| writer != Some(key.tag()))
            });
            let since_ms = foreign.first().or(rest.first()).and_then(|seq| match first_local {
                // A prefix has one reader as a rule, so this is one read for each leaf with an order, instead of four.
                Some(doc) if local.first() == Some(seq) && section.split().1.is_some() => store
                    .record(doc)
                    .ok()?
                    .filter(|record| record.seq == *seq)
                    .map(|record| record.changed_ms),
                _ => lookup.time_ms(*seq),
            });
            waiting.count += (foreign.len() + rest.len()) as u64;
            waiting.since_ms = waiting.since_ms.into_iter().chain(since_ms).min();
        }
        Ok(all)
    }

    /// Returns the change up to which a leaf has a section; 0 if it has nothing of it, and `None` if that is not known.
    fn confirmed_seq(&self, key: EndpointId, section: &Section) -> Option<u64> {
        let Some(leaf) = self.leaf(key) else { return Some(0) };
        let receipt = leaf.report.receipt.as_ref()?;
        match receipt.section(section) {
            Some(_) => self.marked(leaf, section).map(|(_, seq)| seq),
            None => (!receipt.is_truncated).then_some(0),
        }
    }
}
