//! Finds the changes of sections after their marks.
//!
//! The change index has them among all changes since the mark, and a list of the section among all its documents. Either can be
//! far shorter than the other, so both are read by turns until one has ended.

use std::cmp::Reverse;
use std::collections::HashMap;

use crate::id::DocId;
use crate::index::fingerprints::Section;
use crate::store::{Action, Direction, DocumentChange, IdRange, Origin, Store, StoreError};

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
    /// Those that a client of this node is known to have made, which spares the search for their writer. A list does not tell that.
    pub(super) local: Vec<u64>,
    /// The document of the first of `local`.
    pub(super) first_local: Option<DocId>,
}

impl SectionChanges {
    fn push(&mut self, seq: u64, is_live: bool) {
        self.all.push(seq);
        self.live.extend(is_live.then_some(seq));
    }

    fn push_change(&mut self, change: &DocumentChange) {
        self.push(change.seq, change.action == Action::Put);
        if change.origin == Origin::Local {
            self.local.push(change.seq);
            self.first_local.get_or_insert_with(|| change.doc.clone());
        }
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

/// The changes of some sections, each after the smallest sequence number that was asked for.
pub(super) struct LaterChanges<'a> {
    places: HashMap<SectionName<'a>, usize>,
    sections: Vec<AskedSection<'a>>,
}

struct AskedSection<'a> {
    name: SectionName<'a>,
    after_seq: u64,
    /// Whether `changes` is from the complete list. Until then, it has what the change index has shown.
    is_listed: bool,
    /// `None` without changes, as most sections of a large fleet are.
    changes: Option<Box<SectionChanges>>,
}

impl<'a> LaterChanges<'a> {
    fn new(asked: impl ExactSizeIterator<Item = (&'a Section, u64)>) -> Self {
        let (mut places, mut sections) =
            (HashMap::with_capacity(asked.len()), Vec::with_capacity(asked.len()));
        for (name, seq) in asked.map(|(section, seq)| (section.split(), seq)) {
            let at = *places.entry(name).or_insert(sections.len());
            if at == sections.len() {
                sections.push(AskedSection { name, after_seq: seq, is_listed: false, changes: None });
            }
            sections[at].after_seq = seq.min(sections[at].after_seq);
        }
        Self { places, sections }
    }

    /// Returns `None` for a section without changes.
    pub(super) fn of(&self, section: &Section) -> Option<&SectionChanges> {
        self.sections[*self.places.get(&section.split())?].changes.as_deref()
    }

    fn add_from_index(&mut self, change: &DocumentChange) {
        for prefix in [None, Some(change.doc.prefix())] {
            if let Some(section) =
                self.places.get(&(change.doc.keyspace(), prefix)).map(|at| &mut self.sections[*at])
                && change.seq > section.after_seq
                && !section.is_listed
            {
                section.changes.get_or_insert_default().push_change(change);
            }
        }
    }
}

/// Returns the changes of each section after the smallest sequence number that comes with it.
pub(super) fn later_changes<'a>(
    store: &dyn Store,
    sections: impl ExactSizeIterator<Item = (&'a Section, u64)>,
) -> Result<LaterChanges<'a>, StoreError> {
    let mut later = LaterChanges::new(sections);
    // The sections that are not listed yet. The oldest mark is last, and is listed first: it makes the way through the index longest.
    let mut open = Vec::from_iter(later.sections.iter().map(|section| section.after_seq).zip(0_usize..));
    open.sort_unstable_by_key(|section| Reverse(*section));
    // A document that changes meanwhile would count twice.
    let (last_seq, mut scanned_seq, mut begun) = (store.last_seq()?, 0, None);
    while scanned_seq < last_seq {
        let mut cost = 0;
        while let Some(&(after_seq, at)) =
            open.last().filter(|(seq, _)| cost < TURN_RECORDS_COUNT && *seq < last_seq)
        {
            let section = &mut later.sections[at];
            cost += begun
                .get_or_insert_with(|| SectionList::new(section.name, after_seq))
                .read(store, last_seq)?;
            if let Some(SectionList { mut found, .. }) = begun.take_if(|list| list.ranges.is_empty()) {
                found.all.sort_unstable();
                found.live.sort_unstable();
                (section.is_listed, section.changes) =
                    (true, (!found.all.is_empty()).then(|| Box::new(found)));
                open.pop();
            }
        }
        let oldest_seq = open.last().map(|(seq, _)| scanned_seq.max(*seq));
        let Some(after) = oldest_seq.filter(|seq| *seq < last_seq) else { break };
        let page = store.changes_since(after, TURN_CHANGES_COUNT)?;
        scanned_seq = page.get(TURN_CHANGES_COUNT - 1).map_or(last_seq, |change| change.seq);
        for change in page.iter().filter(|change| change.seq <= last_seq && !change.is_expired()) {
            later.add_from_index(change);
        }
    }
    Ok(later)
}
