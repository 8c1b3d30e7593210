//! The [`Anchor`]s of a leaf: the points in the lineages of its hubs at which these had its rows.
//!
//! The leaf keeps recent anchors densely and old ones sparsely. So hubs that were restored still reach one from about the time of
//! their backup.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::DocId;
use crate::index::fingerprints::Fingerprints;
use crate::latest::{Anchor, AnchoredRows, Lineage, short_hash};
use crate::scope::Collections;
use crate::sync::session::Session;
use crate::wire::KEYSPACE_PRINTS_COUNT_MAX;

/// Most anchors of one keyspace.
const ANCHORS_COUNT_MAX: usize = 24;
/// With more rows that are ahead in a keyspace, a new anchor is only for the prefixes that the leaf may write.
const EXCEPT_COUNT_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Anchors {
    /// By keyspace, the oldest first.
    all: BTreeMap<String, Vec<Anchor>>,
    /// The keyspaces that have received no row since their last anchor. In the others, a row can have left and come back. The
    /// fingerprint is then the same, but the anchor doesn't cover that row.
    current: BTreeSet<String>,
}

/// Returns an anchor for the present rows of a keyspace, without its point. `clock_ms` is in milliseconds since 1970.
pub(crate) fn draft(
    session: &Session,
    fingerprints: &Fingerprints,
    keyspace: &str,
    (seq, clock_ms): (u64, u64),
) -> Anchor {
    let rows_of = |part: &Collections| {
        let first = DocId::from_checked(keyspace, "");
        let ahead = session.ahead.iter().flat_map(|ahead| ahead.documents().range::<DocId, _>(&first..));
        let ahead = ahead.take_while(|doc| doc.keyspace() == keyspace).filter(|doc| part.has(doc));
        let except: Vec<u32> = ahead.take(EXCEPT_COUNT_MAX + 1).map(short_hash).collect();
        (except.len() <= EXCEPT_COUNT_MAX).then(|| AnchoredRows {
            fingerprint: session.documents(fingerprints).of_keyspace(keyspace).0,
            prefixes: (!part.has_collection(keyspace))
                .then(|| part.prefixes(keyspace).map(str::to_owned).collect()),
            except,
        })
    };
    let rows = rows_of(session.scope.compared()).or_else(|| rows_of(&session.scope.sent()));
    Anchor { run: 0, run_ms: 0, seq, clock_ms, rows }
}

impl Anchors {
    /// Adds a result of [`Anchors::learn`].
    pub(crate) fn load(&mut self, keyspace: &str, json: &[u8]) {
        self.all.insert(keyspace.to_owned(), serde_json::from_slice(json).unwrap_or_default());
    }

    pub(crate) fn of(&self, keyspace: &str) -> Vec<Anchor> {
        self.all.get(keyspace).cloned().unwrap_or_default()
    }

    /// Records that a peer or a backup has brought a row.
    pub(crate) fn note_received(&mut self, doc: &DocId) {
        self.current.remove(doc.keyspace());
    }

    /// Returns the last point of each run, for the keyspaces that a session compares.
    pub(crate) fn points(&self, session: &Session) -> BTreeMap<String, Lineage> {
        let compared = self.all.iter().filter(|(keyspace, _)| session.scope.compared().has_part(keyspace));
        let points = |anchors: &[Anchor]| anchors.iter().map(Anchor::point).collect();
        compared
            .take(KEYSPACE_PRINTS_COUNT_MAX)
            .map(|(keyspace, all)| (keyspace.clone(), points(all)))
            .collect()
    }

    /// Adds an anchor for what the hub has said of a keyspace. Returns all its anchors as JSON, if they have changed.
    pub(crate) fn learn(
        &mut self,
        session: &Session,
        fingerprints: &Fingerprints,
        keyspace: &str,
        now: (u64, u64),
    ) -> Option<Vec<u8>> {
        let heard = session.lineage.heard.get(keyspace)?;
        let ((&run, &run_ms), theirs) = heard.runs.first_key_value().zip(heard.fingerprint)?;
        let present = draft(session, fingerprints, keyspace, now);
        // A busy leaf has written again before the answer to its probe arrives.
        let mut drafts = [&present].into_iter().chain(session.lineage.drafts.get(keyspace));
        let equal = drafts.find(|draft| draft.rows.as_ref().is_some_and(|rows| rows.fingerprint == theirs.0));
        let anchor = Anchor { run, run_ms, ..equal.cloned().unwrap_or(Anchor { rows: None, ..present }) };
        let anchors = self.all.entry(keyspace.to_owned()).or_default();
        let is_current = self.current.contains(keyspace);
        let is_repeated = |last: &Anchor| last.rows == anchor.rows && (is_current || last.seq >= anchor.seq);
        let is_new = !anchors
            .last()
            .is_some_and(|last| last.run == run && (anchor.rows.is_none() || is_repeated(last)));
        if !is_current && anchor.rows.is_some() && anchor.seq == now.0 {
            self.current.insert(keyspace.to_owned());
        }
        if !is_new {
            return None;
        }
        add(anchors, anchor);
        serde_json::to_vec(anchors).ok()
    }
}

/// Adds an anchor. At the limit, drops the one whose neighbors are closest for their age. The newest proof for some prefixes stays.
fn add(anchors: &mut Vec<Anchor>, anchor: Anchor) {
    let now_ms = anchor.clock_ms;
    anchors.push(anchor);
    let worth = |at: &usize| {
        let mut later = anchors[at + 1..].iter().filter_map(|later| later.rows.as_ref());
        let is_newest =
            anchors[*at].rows.as_ref().is_some_and(|rows| later.all(|it| it.prefixes != rows.prefixes));
        let before_ms = anchors[at - 1].clock_ms;
        let gap_ms = anchors[at + 1].clock_ms.abs_diff(before_ms);
        (
            is_newest,
            anchors[*at].rows.is_some(),
            gap_ms.saturating_mul(1_000) / now_ms.abs_diff(before_ms).max(1),
        )
    };
    if anchors.len() > ANCHORS_COUNT_MAX
        && let Some(at) = (1..anchors.len() - 1).min_by_key(worth)
    {
        anchors.remove(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_year_of_anchors_leaves_one_near_each_backup_and_one_for_earlier_rights() {
        const STEP_MS: u64 = 600_000;
        const STEPS_COUNT: u64 = 365 * 144;
        let mut anchors = Vec::new();
        for seq in 1..=STEPS_COUNT {
            let prefixes = (seq <= 100).then(|| vec!["north".to_owned()]);
            let rows = Some(AnchoredRows { fingerprint: [0; 12], prefixes, except: Vec::new() });
            add(&mut anchors, Anchor { run: 1, run_ms: seq, seq, clock_ms: seq * STEP_MS, rows });
        }
        assert_eq!(anchors.len(), ANCHORS_COUNT_MAX);
        assert!(anchors.iter().any(|anchor| anchor.seq == 100));
        for age in [1, 6, 144, 7 * 144, 30 * 144] {
            assert!(
                anchors.iter().any(|anchor| (age..=3 * age).contains(&(STEPS_COUNT - anchor.seq))),
                "{age}"
            );
        }
    }
}
