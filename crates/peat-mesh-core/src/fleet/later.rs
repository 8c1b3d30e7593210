//! Finds the changes of sections after their marks.
//!
//! The change index has them among all changes since the mark, and a list of the section among all its documents. Either can be
//! far shorter than the other, so both are read by turns until one has ended.

use std::collections::BTreeMap;

use crate::index::fingerprints::Section;
use crate::store::{Action, Direction, IdRange, Store, StoreError};

/// Changes that are read in one turn.
const TURN_CHANGES_COUNT: usize = 4_096;
/// Documents that are listed in one turn, which takes about as long.
const TURN_RECORDS_COUNT: usize = 1_024;
/// The search for the start of a list takes as long as this many of its documents.
const SEARCH_RECORDS_COUNT: usize = 16;

/// A keyspace, and the prefix of a partition.
type SectionName<'a> = (&'a str, Option<&'a str>);

/// The sequence numbers of the changes of one section, in order.
#[derive(Default)]
pub(super) struct SectionChanges {
    pub(super) all: Vec<u64>,
    /// Without deletes, which mean nothing to a leaf that has no documents.
    pub(super) live: Vec<u64>,
}

impl SectionChanges {
    fn push(&mut self, seq: u64, is_live: bool) {
        self.all.push(seq);
        self.live.extend(is_live.then_some(seq));
    }
}

/// The list of one section, as far as it is read.
struct SectionList<'a> {
    name: SectionName<'a>,
    after_seq: u64,
    /// The ids that are left, the next ones last.
    ranges: Vec<IdRange>,
    found: SectionChanges,
}

impl<'a> SectionList<'a> {
    fn new(name: SectionName<'a>, after_seq: u64) -> Self {
        let ranges = match name.1 {
            Some(prefix) => vec![IdRange::starting_with(&format!("{prefix}:")), IdRange::only(prefix)],
            None => vec![IdRange::all()],
        };
        Self { name, after_seq, ranges, found: SectionChanges::default() }
    }

    /// Reads the next documents. Returns what that has cost, in documents.
    fn read(&mut self, store: &dyn Store, last_seq: u64) -> Result<usize, StoreError> {
        let Some(mut range) = self.ranges.pop() else { return Ok(0) };
        let records = store.records_in(self.name.0, &range, TURN_RECORDS_COUNT)?;
        for (doc, record) in records.iter().filter(|(_, it)| it.seq > self.after_seq && it.seq <= last_seq) {
            let is_expired = record.deleted
                && doc.is_row()
                && store
                    .changes_since(record.seq - 1, 1)?
                    .iter()
                    .any(|it| it.seq == record.seq && it.is_expired());
            if !is_expired {
                self.found.push(record.seq, !record.deleted);
            }
        }
        if let Some((last, _)) = records.get(TURN_RECORDS_COUNT - 1) {
            range.pass(IdRange::only(last.key()), Direction::Forward);
            self.ranges.push(range);
        }
        Ok(SEARCH_RECORDS_COUNT + records.len())
    }
}

/// Returns the changes of each section after the smallest sequence number that comes with it.
pub(super) fn later_changes<'a>(
    store: &dyn Store,
    sections: impl Iterator<Item = (&'a Section, u64)>,
) -> Result<BTreeMap<SectionName<'a>, SectionChanges>, StoreError> {
    // The sections that are not listed yet, with what the change index has shown of them.
    let mut open = BTreeMap::<SectionName<'a>, (u64, SectionChanges)>::new();
    for (section, seq) in sections {
        let (least, _) = open.entry(section.split()).or_insert((seq, SectionChanges::default()));
        *least = seq.min(*least);
    }
    // The oldest mark is last, and is listed first: it makes the way through the index longest.
    let mut lists = Vec::from_iter(open.iter().map(|(name, (seq, _))| SectionList::new(*name, *seq)));
    lists.sort_by_key(|list| std::cmp::Reverse(list.after_seq));
    // A document that changes meanwhile would count twice.
    let last_seq = store.last_seq()?;
    let (mut listed, mut scanned_seq) = (BTreeMap::new(), 0);
    loop {
        let mut cost = 0;
        while let Some(list) =
            lists.last_mut().filter(|it| cost < TURN_RECORDS_COUNT && it.after_seq < last_seq)
        {
            cost += list.read(store, last_seq)?;
            if let Some(SectionList { name, mut found, .. }) = lists.pop_if(|list| list.ranges.is_empty()) {
                found.all.sort_unstable();
                found.live.sort_unstable();
                open.remove(&name);
                listed.insert(name, found);
            }
        }
        let oldest_seq = lists.last().map(|list| list.after_seq.max(scanned_seq));
        let Some(after) = oldest_seq.filter(|seq| *seq < last_seq) else { break };
        let page = store.changes_since(after, TURN_CHANGES_COUNT)?;
        scanned_seq = page.get(TURN_CHANGES_COUNT - 1).map_or(last_seq, |change| change.seq);
        let mut sections = Vec::from_iter(open.iter_mut());
        for change in page.iter().filter(|change| change.seq <= last_seq && !change.is_expired()) {
            for prefix in [None, Some(change.doc.prefix())] {
                let found =
                    sections.binary_search_by(|(name, _)| (**name).cmp(&(change.doc.keyspace(), prefix)));
                if let Some((_, (seq, changes))) = found.ok().and_then(|at| sections.get_mut(at))
                    && change.seq > *seq
                {
                    changes.push(change.seq, change.action == Action::Put);
                }
            }
        }
        if scanned_seq >= last_seq {
            break;
        }
    }
    listed.extend(open.into_iter().map(|(name, (_, changes))| (name, changes)));
    Ok(listed)
}
