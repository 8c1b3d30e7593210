//! Checks each read of a document against the writes that its node must have had.
//!
//! The value of such a write may be missing only if another write may have removed or replaced it. Writes in its causal
//! past cannot have done that. So every reported violation is real.

use std::collections::BTreeMap;

use super::document::{Doc, Read};
use super::flat::{Flat, Leaf, around};
use super::past::Pasts;
use super::set::Set;
use super::{Promise, Violation};

pub(crate) fn judge(doc: &Doc<'_>, pasts: &Pasts, violations: &mut Vec<Violation>) {
    let mut judge = Judge { doc, pasts, excuses: BTreeMap::new(), violations };
    for number in 0..doc.reads.len() {
        judge.read(number);
    }
    judge.convergence();
}

struct Judge<'a> {
    doc: &'a Doc<'a>,
    pasts: &'a Pasts,
    /// For a path and a put, the line from which the value of the put may be missing.
    excuses: BTreeMap<(&'a str, usize), usize>,
    violations: &'a mut Vec<Violation>,
}

impl<'a> Judge<'a> {
    fn report(&mut self, promise: Promise, line: usize, what: String) {
        self.violations.push(Violation { promise, line, what });
    }

    fn read(&mut self, number: usize) {
        let read = &self.doc.reads[number];
        let mut known = self.pasts.before_read[number].clone();
        known.add(&self.pasts.shown[number]);
        if read.op.settled.is_some() {
            known.add(&self.pasts.surviving);
        }
        match &read.found {
            Some(found) => {
                self.phantoms(read, found);
                self.deletes(number, &known);
                for place in self.doc.places() {
                    self.place(number, found, place, &known);
                }
            }
            None => self.absence(number, &known),
        }
    }

    /// Checks that a client wrote each value before it was read.
    fn phantoms(&mut self, read: &Read<'_>, found: &Flat) {
        for (place, leaf) in &found.leaves {
            let values = match leaf {
                Leaf::Register(value) => std::slice::from_ref(value),
                Leaf::List(values) => &values[..],
                Leaf::Tagged => continue,
            };
            for value in values {
                if self.is_written(place, value, read.op.ended) {
                    continue;
                }
                let what = format!("{} shows {place} = {value}, which no client wrote", read.op);
                self.violations.push(Violation { promise: Promise::NoPhantoms, line: read.op.ended, what });
            }
        }
    }

    fn is_written(&self, place: &str, value: &String, until: usize) -> bool {
        let before = self.doc.writes.iter().filter(|write| write.op.invoked < until);
        before.filter_map(|write| write.put.as_ref()?.leaves.get(place)).any(|leaf| match leaf {
            Leaf::Register(put) => put == value,
            Leaf::List(put) => put.contains(value),
            Leaf::Tagged => true,
        })
    }

    /// Checks that an existing document has a put that is not in the past of a known delete.
    fn deletes(&mut self, number: usize, known: &Set) {
        let read = &self.doc.reads[number];
        let deletes = known.iter().filter(|write| self.doc.writes[*write].put.is_none());
        for delete in deletes {
            let past = &self.pasts.of_write[delete];
            let mut puts = self.doc.writes.iter().enumerate().filter(|(_, write)| write.put.is_some());
            if puts.all(|(put, write)| past.contains(put) || write.op.invoked >= read.op.ended) {
                let what = format!(
                    "{} shows a document that {} deleted{}; all its puts came before the delete",
                    read.op,
                    self.doc.writes[delete].op,
                    self.why(number, delete).1,
                );
                return self.report(Promise::Deletes, read.op.ended, what);
            }
        }
    }

    /// Checks that a missing document was deleted after its known puts, or concurrently.
    fn absence(&mut self, number: usize, known: &Set) {
        let read = &self.doc.reads[number];
        for put in known.iter().filter(|put| self.surely_writes(*put)) {
            let write = &self.doc.writes[put];
            let is_deleted = self.doc.writes.iter().enumerate().any(|(delete, by)| {
                by.put.is_none()
                    && !self.pasts.of_write[put].contains(delete)
                    && by.op.invoked < read.op.ended
                    && by.op.ended > write.op.invoked
            });
            if !is_deleted {
                let (promise, why) = self.why(number, put);
                let what = format!("{} finds no document, but {} wrote it{why}", read.op, write.op);
                return self.report(promise, read.op.ended, what);
            }
        }
    }

    fn surely_writes(&self, put: usize) -> bool {
        let flat = self.doc.writes[put].put.as_ref();
        flat.into_iter().flat_map(Flat::registers).any(|(place, value)| self.is_own(put, place, value))
    }

    /// Returns whether this put certainly changed the value, instead of repeating it.
    fn is_own(&self, put: usize, place: &str, value: &str) -> bool {
        let is_exact = self.doc.writes[put].over.is_some();
        if is_exact {
            return self.doc.may_write(put, place, value);
        }
        let others = self.doc.puts.get(place).and_then(|values| values.get(value));
        others.is_some_and(|all| {
            all.iter().all(|other| {
                *other == put
                    || self.pasts.of_write[*other].contains(put)
                    || !self.doc.may_write(*other, place, value)
            })
        })
    }

    /// Checks that the value at one path is not older than the known puts.
    fn place(&mut self, number: usize, found: &Flat, place: &'a str, known: &Set) {
        let read = &self.doc.reads[number];
        let shown = match found.leaves.get(place) {
            Some(Leaf::Register(value)) => Some(&value[..]),
            Some(_) => return,
            None => None,
        };
        let writers: Vec<usize> =
            shown.map(|value| self.doc.writers(place, value, read.op.ended)).unwrap_or_default();
        let Some(values) = self.doc.puts.get(place) else { return };
        for (value, puts) in values.iter().filter(|(value, _)| shown != Some(&value[..])) {
            for put in puts.iter().copied().filter(|put| known.contains(*put)) {
                if !self.is_own(put, place, value) {
                    continue;
                }
                let past = &self.pasts.of_write[put];
                let is_older = shown.is_none() || writers.iter().all(|writer| past.contains(*writer));
                if writers.is_empty() && shown.is_some() || !is_older {
                    continue;
                }
                if self.gone_from(place, put, shown.is_none()) < read.op.ended {
                    continue;
                }
                let (promise, why) = self.why(number, put);
                let by = writers.first().map(|writer| format!(" of {}", self.doc.writes[*writer].op));
                let what = format!(
                    "{} shows {place} {}{}, but {} wrote {value}{why}",
                    read.op,
                    shown.map_or_else(|| "missing".to_owned(), |shown| format!("= {shown}")),
                    by.unwrap_or_default(),
                    self.doc.writes[put].op,
                );
                return self.report(promise, read.op.ended, what);
            }
        }
    }

    /// Returns the line from which the value of a put may be gone. `missing` means that no value replaced it.
    fn gone_from(&mut self, place: &'a str, put: usize, missing: bool) -> usize {
        if missing && let Some(line) = self.excuses.get(&(place, put)) {
            return *line;
        }
        let written = &self.doc.writes[put];
        let outlived = self.outlived(place, put);
        let may_remove = |other: usize| {
            let by = &self.doc.writes[other];
            let Some(flat) = &by.put else { return false };
            if other == put || self.pasts.of_write[put].contains(other) || outlived.contains(other) {
                return false;
            }
            // The write removed or replaced an object around the path. That also removes concurrent writes in the
            // object.
            let takes_along = around(place).any(|outer| {
                !flat.objects.contains(outer)
                    && (by.over.as_ref().is_none_or(|over| over.objects.contains(outer))
                        || flat.leaves.contains_key(outer))
            });
            if takes_along || !missing {
                return takes_along;
            }
            let had = by
                .over
                .as_ref()
                .is_none_or(|over| over.leaves.contains_key(place) || over.objects.contains(place));
            let may_know = by.op.ended > written.op.invoked;
            flat.objects.contains(place) || (!flat.leaves.contains_key(place) && had && may_know)
        };
        let lines = (0..self.doc.writes.len()).filter(|other| may_remove(*other));
        let line = lines.map(|other| self.doc.writes[other].op.invoked).min().unwrap_or(usize::MAX);
        if missing {
            self.excuses.insert((place, put), line);
        }
        line
    }

    /// Returns writes that did not remove the value of a put, because reads showed both.
    fn outlived(&self, place: &str, put: usize) -> Set {
        let mut outlived = Set::default();
        let value = self.doc.writes[put].put.as_ref().and_then(|flat| flat.leaves.get(place));
        for (number, read) in self.doc.reads.iter().enumerate() {
            let found = read.found.as_ref().and_then(|flat| flat.leaves.get(place));
            if let Some(Leaf::Register(shown)) = found
                && found == value
                && self.doc.writers(place, shown, read.op.ended) == [put]
            {
                outlived.add(&self.pasts.before_read[number]);
                outlived.add(&self.pasts.shown[number]);
            }
        }
        outlived
    }

    /// Returns the guarantee that requires a read to include a write, and the reason as text.
    fn why(&self, number: usize, write: usize) -> (Promise, String) {
        let read = &self.doc.reads[number];
        let by = &self.doc.writes[write];
        if by.acknowledged_at == Some(read.place) && by.op.ended < read.op.invoked {
            return (
                Promise::ReadYourWrites,
                format!(", which this node had acknowledged in line {}", by.op.ended),
            );
        }
        let mut earlier = self.doc.reads.iter().zip(&self.pasts.shown);
        let earlier = earlier.find(|(other, shown)| {
            other.place == read.place && other.op.ended < read.op.invoked && shown.contains(write)
        });
        if let Some((other, _)) = earlier {
            return (Promise::MonotonicReads, format!(", which {} had shown at this node", other.op));
        }
        if self.pasts.shown[number].contains(write) {
            let why = ", which came before another write in this read";
            return (Promise::CausalOrder, why.to_owned());
        }
        if self.pasts.before_read[number].contains(write) {
            return (Promise::MonotonicReads, ", which this node had before".to_owned());
        }
        (Promise::Durability, ", and all nodes were idle before this read".to_owned())
    }

    /// Checks that final reads return the same document on all nodes.
    fn convergence(&mut self) {
        let mut firsts: BTreeMap<usize, usize> = BTreeMap::new();
        for (number, read) in self.doc.reads.iter().enumerate() {
            let Some(settled) = read.op.settled else { continue };
            let first = &self.doc.reads[*firsts.entry(settled).or_insert(number)];
            if (read.version, &read.found) != (first.version, &first.found) {
                let what = format!(
                    "{} and {} find different documents although all nodes are idle: version {} and {}",
                    first.op,
                    read.op,
                    first.version.unwrap_or("none"),
                    read.version.unwrap_or("none"),
                );
                self.report(Promise::Convergence, read.op.ended, what);
            }
        }
    }
}
