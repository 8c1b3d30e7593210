//! Three nodes write, delete and send one real [`Row`] at random, without a network. One rule can be broken on purpose.

use bytes::Bytes;
use peat_mesh_core::id::NodeTag;
use peat_mesh_core::latest::{CLOCK_MS_MIN, HORIZON_MS, NewestWrite, Row, SKEW_MS_MAX, Stamp, heads_of};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value};

use super::book::{Knowledge, RowBook, unpack};
use crate::verdict::{Promise, Verdict, Violation};

const NODES: usize = 3;
const STEPS: usize = 16;
const MINUTE_MS: u64 = 60_000;

/// A mistake that the checks must notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokenRule {
    /// Stamps are only the clock.
    StampsIgnoreTheRow,
    /// A stamp that is more than a day ahead counts as old.
    FarStampsLose,
    /// A delete removes the row.
    DeletionsLeaveNothing,
    /// A delete also removes older writes that it did not know.
    DeletionsRemoveAll,
    /// A document that is created again forgets its deletion.
    NewDocumentsForgetDeletions,
    /// A row that a delete has seen still gives its fields.
    OldRowsGiveFields,
    /// A row ends at the deadline of its newest write.
    ExpiredRowsGoEarly,
    /// A copy that has ended is merged like any other.
    LateCopiesAreMerged,
}

#[derive(Debug, Clone, Default)]
struct Replica {
    row: Option<Bytes>,
    here: Knowledge,
    now_ms: u64,
}

#[derive(Debug, Clone)]
struct Walk {
    broken: Option<BrokenRule>,
    nodes: [Replica; NODES],
    book: RowBook,
}

/// Takes random steps. After each one, all nodes of a copy of the world meet, and also all but one.
///
/// # Errors
/// Returns the first violation.
pub fn walk(seed: u64, broken: Option<BrokenRule>) -> Result<(), Violation> {
    let mut rng = StdRng::seed_from_u64(seed);
    let (expires, skew_ms) =
        (rng.random_bool(0.5), [0, 500, MINUTE_MS, 24 * HORIZON_MS][rng.random_range(0..4)]);
    let nodes = [0, skew_ms, 0].map(|ms| Replica { now_ms: CLOCK_MS_MIN + ms, ..Replica::default() });
    let mut walk = Walk { broken, nodes, book: RowBook::default() };
    for step in 0..STEPS {
        let (at, other) = (rng.random_range(0..NODES), rng.random_range(0..NODES));
        let mut passed_ms = 1;
        match rng.random_range(0..12) {
            0..4 => {
                let ttl_ms = expires.then(|| rng.random_range(1..=3) * MINUTE_MS);
                walk.write(at, Some((["a", "b"][rng.random_range(0..2)], step)), ttl_ms);
            }
            4..6 => walk.write(at, None, None),
            6..9 => walk.receive(at, walk.nodes[other].row.clone())?,
            9 => walk.receive(at, walk.book.rows.get(other).cloned())?,
            _ => passed_ms = if expires { 3 * MINUTE_MS / 2 } else { HORIZON_MS / 2 },
        }
        (0..NODES).try_for_each(|at| walk.age(at, walk.nodes[at].now_ms + passed_ms))?;
        [other, NODES].into_iter().try_for_each(|away| walk.clone().meet(away))?;
    }
    Ok(())
}

fn judge(violations: impl IntoIterator<Item = Violation>) -> Result<(), Violation> {
    Verdict::default().judge(violations)
}

impl Replica {
    fn shown(&self) -> Option<&str> {
        let (row, json) = Row::unpack(self.row.as_ref()?)?;
        row.lifetime().is_live(self.now_ms).then_some(json)
    }
}

impl Walk {
    /// Sets a field, or deletes the document.
    fn write(&mut self, at: usize, field: Option<(&str, usize)>, ttl_ms: Option<u64>) {
        let node = self.nodes[at].clone();
        let mut object: Map<String, Value> =
            serde_json::from_str(node.shown().unwrap_or("{}")).expect("rows have JSON");
        object.extend(field.map(|(name, value)| (name.to_owned(), value.into())));
        object.sort_keys();
        let (json, is_new) = (Value::Object(object).to_string(), node.shown().is_none());
        let mut row = node.row.as_deref().map(unpack).unwrap_or_default();
        let (stamp, deadline_ms) = (row.next_stamp(node.now_ms), ttl_ms.map(|ms| node.now_ms + ms));
        let write = NewestWrite { stamp, node: NodeTag([at as u8; 8]), deadline_ms, by: "" };
        match field {
            None if is_new => return,
            _ if is_new && self.broken == Some(BrokenRule::NewDocumentsForgetDeletions) => {
                row = Row::default()
            }
            _ if is_new || field.is_none() => row.delete(write),
            _ => {}
        }
        if field.is_some() {
            row.write(&json, write);
        } else if self.broken == Some(BrokenRule::DeletionsRemoveAll) {
            (row.known.floor, row.known.writers) = (stamp, Vec::new());
            row.delete(write);
        }
        let (bytes, here) = (row.pack().0, &mut self.nodes[at].here);
        self.book.wrote(here, &bytes, is_new, 0);
        let ahead_ms = stamp.ms() - node.now_ms;
        if self.broken == Some(BrokenRule::StampsIgnoreTheRow) && ahead_ms > 0
            || self.broken == Some(BrokenRule::FarStampsLose) && ahead_ms > SKEW_MS_MAX
        {
            row.fields
                .iter_mut()
                .filter(|it| it.stamp == stamp)
                .for_each(|it| it.stamp = Stamp::at(node.now_ms));
        }
        if self.broken == Some(BrokenRule::ExpiredRowsGoEarly) {
            row.until_ms = 0;
        }
        let stored = row.pack().0;
        self.book.merged(here, &bytes, &heads_of(&stored), false);
        let is_dropped = field.is_none() && self.broken == Some(BrokenRule::DeletionsLeaveNothing);
        self.nodes[at].row = (!is_dropped).then_some(stored);
    }

    fn receive(&mut self, at: usize, bytes: Option<Bytes>) -> Result<(), Violation> {
        let (Some(bytes), before) = (bytes, self.nodes[at].clone()) else { return Ok(()) };
        let (mine, theirs) = (before.row.as_deref().map(unpack).unwrap_or_default(), unpack(&bytes));
        let has_ended = theirs.lifetime().has_ended(before.now_ms);
        if has_ended && self.broken != Some(BrokenRule::LateCopiesAreMerged) {
            return Ok(());
        }
        let now_ms = if has_ended { 0 } else { before.now_ms };
        let mut row = mine.merge(&theirs, now_ms);
        if row != theirs.merge(&mine, now_ms) || row != row.merge(&theirs, now_ms) {
            return Err(Promise::Convergence.broken("the order or the number of merges matters"));
        }
        if self.broken == Some(BrokenRule::OldRowsGiveFields) && !row.is_deleted() {
            let [mine, theirs] = [mine, theirs].map(|side| Row { gone: Default::default(), ..side });
            row = Row { gone: row.gone, ..mine.merge(&theirs, now_ms) };
        }
        let node = &mut self.nodes[at];
        let heads = heads_of(node.row.insert(row.pack().0));
        let shows_news = node.shown().is_some() && node.shown() != before.shown();
        if has_ended && shows_news {
            return Err(Promise::Deletion.broken("a late copy changes something"));
        }
        judge(self.book.merged(&mut node.here, &bytes, &heads, shows_news))?;
        self.age(at, before.now_ms)
    }

    /// Sets the clock of a node, and checks its row.
    fn age(&mut self, at: usize, now_ms: u64) -> Result<(), Violation> {
        let node = &mut self.nodes[at];
        node.now_ms = now_ms;
        self.book.note_time(now_ms);
        if node.row.take_if(|row| unpack(row).lifetime().has_ended(now_ms)).is_some() {
            return judge(self.book.check_ended(&std::mem::take(&mut node.here), now_ms));
        }
        node.shown()
            .and(node.row.as_ref())
            .map_or(Ok(()), |row| judge(self.book.check_shown(&node.here, row, now_ms)))
    }

    fn meet(mut self, away: usize) -> Result<(), Violation> {
        let group: Vec<usize> = (0..NODES).filter(|at| *at != away).collect();
        let heard: Vec<usize> = group.iter().flat_map(|at| self.nodes[*at].here.heard.clone()).collect();
        // The wrong clock is corrected.
        group.iter().try_for_each(|at| self.age(*at, self.nodes[0].now_ms))?;
        for turn in 0..4 * NODES {
            let row = self.nodes[group[turn % group.len()]].row.clone();
            if group.iter().all(|at| self.nodes[*at].row == row) {
                return judge(
                    self.book
                        .check_complete(row.as_deref(), |number| away == NODES || heard.contains(&number)),
                );
            }
            self.receive(group[(turn + 1) % group.len()], row)?;
        }
        Err(Promise::Convergence.broken("the nodes never agree"))
    }
}
