//! Computes the causal past of each read and write of a document: the writes that its node must have had.
//!
//! A node must have a write that it acknowledged or returned, and all writes in the past of that write. It may have
//! more writes than that.

use std::collections::BTreeMap;

use super::document::{Doc, Moment};
use super::flat::Flat;
use super::set::Set;

/// Number of passes. Each pass finds dependencies on writes whose response is later in the history.
const ROUNDS: usize = 3;

/// The causal past of all operations on a document.
#[derive(Debug)]
pub(crate) struct Pasts {
    /// For each write, the writes that its node had before.
    pub(crate) of_write: Vec<Set>,
    /// For each read, the writes that its node had when the request was sent.
    pub(crate) before_read: Vec<Set>,
    /// For each read, the writes that its response includes, with their pasts.
    pub(crate) shown: Vec<Set>,
    /// Writes that at least one node has on its last disk.
    pub(crate) surviving: Set,
}

impl Pasts {
    pub(crate) fn new(doc: &Doc<'_>) -> Self {
        let mut pasts = Self {
            of_write: vec![Set::default(); doc.writes.len()],
            before_read: vec![Set::default(); doc.reads.len()],
            shown: vec![Set::default(); doc.reads.len()],
            surviving: Set::default(),
        };
        (0..ROUNDS).for_each(|_| pasts.look(doc));
        pasts
    }

    fn look(&mut self, doc: &Doc<'_>) {
        let mut known = vec![Set::default(); doc.nodes.len()];
        let mut of_version: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (number, write) in doc.writes.iter().enumerate() {
            if let Some(version) = write.version {
                of_version.entry(version).or_default().push(number);
            }
        }
        for (number, write) in doc.writes.iter().enumerate() {
            if let Some(over) = &write.over {
                let shown = self.shows(doc, Some(over), write.op.ended);
                self.of_write[number].add(&shown);
            }
        }
        for (line, moment) in &doc.moments {
            match *moment {
                Moment::Invoked(write) => {
                    let before = self.closed(&known[doc.writes[write].op.node]);
                    self.of_write[write].add(&before);
                }
                Moment::Written(write) => {
                    let more = self.with_past(write);
                    known[doc.writes[write].op.node].add(&more);
                }
                Moment::Asked(read) => self.before_read[read] = self.closed(&known[doc.reads[read].op.node]),
                Moment::Read(read) => {
                    let Some(Read { found, version, node }) = Read::of(doc, read) else { continue };
                    let mut shown = match found {
                        None => self.absence(doc, &self.before_read[read], *line),
                        found => self.shows(doc, found, *line),
                    };
                    for write in version.and_then(|version| of_version.get(version)).into_iter().flatten() {
                        shown.add(&self.with_past(*write));
                    }
                    known[node].add(&shown);
                    self.shown[read] = shown;
                }
                Moment::Told { node, version } => {
                    for write in of_version.get(version).into_iter().flatten() {
                        known[node].add(&self.with_past(*write));
                    }
                    let shown = self.shows(doc, doc.contents.get(version), *line);
                    known[node].add(&shown);
                }
                Moment::Lost { node } => known[node].clear(),
            }
        }
        self.surviving.clear();
        known.iter().for_each(|known| self.surviving.add(&self.closed(known)));
    }

    fn with_past(&self, write: usize) -> Set {
        let mut set = self.of_write[write].clone();
        set.insert(write);
        set
    }

    fn closed(&self, known: &Set) -> Set {
        let mut set = known.clone();
        known.iter().for_each(|write| set.add(&self.of_write[write]));
        set
    }

    /// Returns the writes that a document with this content must include.
    fn shows(&self, doc: &Doc<'_>, content: Option<&Flat>, until: usize) -> Set {
        let mut shown = Set::default();
        for (place, value) in content.into_iter().flat_map(Flat::registers) {
            let common = self.common(&doc.writers(place, value, until));
            shown.add(&common);
        }
        shown
    }

    /// Returns the writes that a missing document proves: the common past of all possible deletes.
    fn absence(&self, doc: &Doc<'_>, before: &Set, until: usize) -> Set {
        let is_put = |write: &usize| doc.writes[*write].put.is_some();
        if !before.iter().any(|write| is_put(&write)) {
            return Set::default();
        }
        let deletes = (0..doc.writes.len()).filter(|write| !is_put(write));
        self.common(&deletes.filter(|write| doc.writes[*write].op.invoked < until).collect::<Vec<_>>())
    }

    /// Returns the common past of several writes. A past includes the write itself.
    fn common(&self, writes: &[usize]) -> Set {
        let mut all = writes.iter().map(|write| self.with_past(*write));
        let Some(mut common) = all.next() else { return Set::default() };
        all.for_each(|set| common.keep(&set));
        common
    }
}

struct Read<'a> {
    found: Option<&'a Flat>,
    version: Option<&'a str>,
    node: usize,
}

impl<'a> Read<'a> {
    fn of(doc: &'a Doc<'_>, read: usize) -> Option<Self> {
        let read = doc.reads.get(read)?;
        Some(Self { found: read.found.as_ref(), version: read.version, node: read.op.node })
    }
}
