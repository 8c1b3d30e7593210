//! The [`Lineage`] of each keyspace at a hub. It lets any hub prove to a leaf that a missing row was deleted, and not lost.
//!
//! A hub names the states of its rows by a random run and a time. Hubs whose rows are equal for a moment join their lineages, so a
//! lineage outlives the disks that it began on. It is stored after the rows that it describes, in the same database: a restored
//! folder has an older lineage, and an empty one has none. A formation without leaves has none at all.
//!
//! Busy hubs are never equal as a whole. For them, it is enough that each of 256 ranges was equal at some moment.

use std::collections::BTreeMap;

use rand::{Rng, RngExt};

use crate::index::fingerprints::{Fingerprint, Fingerprints, IdHash, Prefix};
use crate::latest::{LINEAGE_UNSTORED_MS_MAX, Lineage};
use crate::scope::Collections;
use crate::sync::session::Session;
use crate::sync::session::lineage::{SessionLineage, join, newer};
use crate::wire::HubFrame;

/// How often near hubs that are not in sync compare ranges, in milliseconds.
const RANGES_EVERY_MS: u64 = 2_000;
/// The same for a far connection, on which each time costs 3 kB for a keyspace.
const FAR_RANGES_EVERY_MS: u64 = 300_000;

#[derive(Debug, Default)]
pub(crate) struct Lineages {
    all: BTreeMap<String, KeyspaceLineage>,
    /// When a changed lineage is next stored, on the engine's clock.
    due_ms: Option<u64>,
    /// No lineage is stored before this time. Each one costs a commit.
    calm_until_ms: u64,
}

#[derive(Debug, Default)]
struct KeyspaceLineage {
    runs: Lineage,
    /// The run of this process since its first leaf, and the rows at its last point.
    own: Option<(u64, Option<Fingerprint>)>,
    is_unstored: bool,
}

fn whole(fingerprints: &Fingerprints, keyspace: &str) -> Fingerprint {
    fingerprints.of(&Collections::All).of_keyspace(keyspace)
}

fn range(fingerprints: &Fingerprints, keyspace: &str, number: u8) -> Fingerprint {
    let range = Prefix::of(IdHash(u128::from(number) << (u128::BITS - u8::BITS)), 2);
    fingerprints.of(&Collections::All).total(range, |name| name == keyspace).fingerprint
}

impl KeyspaceLineage {
    /// Gives the present rows a point in the run of this process. Returns that point.
    fn advance(&mut self, now_ms: u64, rows: Fingerprint) -> Option<(u64, u64)> {
        let (run, last) = self.own.as_mut()?;
        let run_ms = self.runs.entry(*run).or_insert(now_ms);
        if last.replace(rows) != Some(rows) {
            *run_ms = now_ms.max(*run_ms + 1);
            self.is_unstored = true;
        }
        Some((*run, *run_ms))
    }
}

impl Lineages {
    /// Adds a result of [`Lineages::take_unstored`].
    pub(crate) fn load(&mut self, keyspace: &str, json: &[u8]) {
        let runs = serde_json::from_slice(json).unwrap_or_default();
        self.all.insert(keyspace.to_owned(), KeyspaceLineage { runs, ..KeyspaceLineage::default() });
    }

    /// Returns the present point of each keyspace whose rows have changed for a leaf. `clock_ms` is in milliseconds since 1970.
    pub(crate) fn tell_leaf(
        &mut self,
        (now_ms, clock_ms): (u64, u64),
        session: &mut Session,
        fingerprints: &Fingerprints,
        rng: &mut impl Rng,
    ) -> Vec<HubFrame> {
        let mut frames = Vec::new();
        for keyspace in fingerprints.of(session.scope.compared()).latest_keyspaces() {
            let fingerprint = session.documents(fingerprints).of_keyspace(&keyspace);
            let told = &mut session.lineage.told.entry(keyspace.clone()).or_default().fingerprint;
            if told.replace(fingerprint) == Some(fingerprint) {
                continue;
            }
            let lineage = self.all.entry(keyspace.clone()).or_default();
            // The hour in front only decides which run is dropped first.
            lineage
                .own
                .get_or_insert_with(|| ((clock_ms / 3_600_000) << 44 | rng.random::<u64>() >> 20, None));
            let runs = Lineage::from_iter(lineage.advance(now_ms, whole(fingerprints, &keyspace)));
            frames.push(HubFrame::Lineage { keyspace, fingerprint, runs, ranges: Vec::new() });
        }
        self.schedule(now_ms);
        frames
    }

    /// Returns the lineages of which another hub lacks a part.
    pub(crate) fn tell_hub(
        &mut self,
        now_ms: u64,
        session: &mut Session,
        fingerprints: &Fingerprints,
    ) -> Vec<HubFrame> {
        let mut frames = Vec::new();
        let every_ms = if session.far.is_some() { FAR_RANGES_EVERY_MS } else { RANGES_EVERY_MS };
        let equal_ms = session.reconciler.equal_at_ms().unwrap_or(session.since_ms);
        let is_busy =
            !session.reconciler.is_equal() && now_ms >= equal_ms.max(session.lineage.ranges_ms) + every_ms;
        for (keyspace, lineage) in
            self.all.iter_mut().filter(|(name, _)| session.scope.compared().has_collection(name))
        {
            let fingerprint = whole(fingerprints, keyspace);
            lineage.advance(now_ms, fingerprint);
            let told = session.lineage.told.entry(keyspace.clone()).or_default();
            let runs = newer(&lineage.runs, &told.runs);
            let heard = session.lineage.heard.get(keyspace);
            let has_all = heard.is_some_and(|heard| newer(&lineage.runs, &heard.runs).is_empty());
            if runs.is_empty() && (has_all || told.fingerprint == Some(fingerprint)) {
                continue;
            }
            told.fingerprint = Some(fingerprint);
            told.runs.clone_from(&lineage.runs);
            let mut ranges = Vec::new();
            if is_busy {
                session.lineage.ranges_ms = now_ms;
                ranges.extend((0..=u8::MAX).map(|number| range(fingerprints, keyspace, number)));
            }
            frames.push(HubFrame::Lineage { keyspace: keyspace.clone(), fingerprint, runs, ranges });
        }
        self.schedule(now_ms);
        frames
    }

    /// Takes over the lineage of another hub, if this node has the same rows.
    pub(crate) fn learn(
        &mut self,
        now_ms: u64,
        session: &Session,
        fingerprints: &Fingerprints,
        keyspace: &str,
    ) {
        let Some(heard) = session.lineage.heard.get(keyspace) else { return };
        // A busy node has written again before the answer to its probe arrives.
        let told = session.lineage.told.get(keyspace).and_then(|told| told.fingerprint);
        if heard.fingerprint == Some(whole(fingerprints, keyspace)) || heard.fingerprint == told {
            self.join(keyspace, &heard.runs);
        }
        self.schedule(now_ms);
    }

    /// Takes over an earlier lineage of another hub, if each range has been equal since.
    pub(crate) fn learn_ranges(
        &mut self,
        session: &mut Session,
        fingerprints: &Fingerprints,
        keyspace: &str,
        theirs: &[Fingerprint],
    ) {
        let SessionLineage { heard, pursued, .. } = &mut session.lineage;
        let Some(heard) = heard.get(keyspace).filter(|_| !theirs.is_empty()) else { return };
        // So an eviction finds this keyspace, and ends the pursuit.
        self.all.entry(keyspace.to_owned()).or_default();
        let (runs, left) = pursued
            .entry(keyspace.to_owned())
            .or_insert_with(|| (heard.runs.clone(), (0..=u8::MAX).collect()));
        left.retain(|number| {
            theirs.get(usize::from(*number)) != Some(&range(fingerprints, keyspace, *number))
        });
        if left.is_empty() {
            self.join(keyspace, runs);
            pursued.remove(keyspace);
        }
    }

    fn join(&mut self, keyspace: &str, runs: &Lineage) {
        let lineage = self.all.entry(keyspace.to_owned()).or_default();
        lineage.is_unstored |= join(&mut lineage.runs, runs);
    }

    /// Begins new runs after a step of the clock. A virtual machine that is put back with its memory would repeat its points.
    pub(crate) fn end_runs(&mut self) {
        for lineage in self.all.values_mut() {
            lineage.own = None;
        }
    }

    /// Returns the last point of a run in the lineage of a keyspace.
    pub(crate) fn end_of(&self, keyspace: &str, run: u64) -> Option<u64> {
        self.all.get(keyspace)?.runs.get(&run).copied()
    }

    /// Returns the reply to [`HubFrame::Anchors`].
    pub(crate) fn reached(&self, mut asked: BTreeMap<String, Lineage>) -> HubFrame {
        for (keyspace, runs) in &mut asked {
            let own = |run: &u64| self.end_of(keyspace, *run);
            *runs = runs.iter().filter_map(|(run, run_ms)| Some((*run, own(run)?.min(*run_ms)))).collect();
        }
        HubFrame::Reached(asked)
    }

    /// Forgets a keyspace whose rows are evicted. Returns whether it had a lineage.
    pub(crate) fn forget(&mut self, keyspace: &str) -> bool {
        self.all.remove(keyspace).is_some()
    }

    fn schedule(&mut self, now_ms: u64) {
        let is_unstored = self.all.values().any(|lineage| lineage.is_unstored);
        self.due_ms = is_unstored.then_some(self.calm_until_ms.max(now_ms));
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.due_ms
    }

    /// Returns the changed lineages as JSON, if they are due.
    pub(crate) fn take_unstored(&mut self, now_ms: u64, is_stopping: bool) -> Vec<(String, Vec<u8>)> {
        let mut values = Vec::new();
        if self.due_ms.take_if(|due_ms| *due_ms <= now_ms || is_stopping).is_some() {
            self.calm_until_ms = now_ms + LINEAGE_UNSTORED_MS_MAX;
            for (keyspace, lineage) in self.all.iter_mut().filter(|(_, lineage)| lineage.is_unstored) {
                lineage.is_unstored = false;
                values.push((keyspace.clone(), serde_json::to_vec(&lineage.runs).unwrap_or_default()));
            }
        }
        values
    }
}
