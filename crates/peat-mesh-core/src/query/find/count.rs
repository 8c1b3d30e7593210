//! Counts matches, without reading documents where the ids or an index decide.

use std::ops::ControlFlow;

use super::super::plan::IdSet;
use super::by_id::{BATCH_ROWS_COUNT_MAX, Pass};
use super::reader::QueryReader;
use super::{GROWTH, QueryError};
use crate::store::{Direction, IdRange};

/// The ids that are counted in the first round, inside a set and outside.
const IDS_COUNT_FIRST: usize = if cfg!(test) { 4 } else { 64 };

/// A count of the documents in a set of ids, which can pause.
struct IdCounter<'a> {
    ids: &'a IdSet,
    left: IdRange,
    count: u64,
}

impl QueryReader<'_> {
    pub(super) fn count(&self) -> Result<u64, QueryError> {
        if self.demands.is_only_ids() {
            return self.count_ids();
        }
        if let Some(groups) = self.tally(&[])? {
            return Ok(groups.values().map(|group| group.count).sum());
        }
        let (mut proven_count, mut read_count) = (0, 0);
        self.visit_by_id(Pass { proven_count: Some(&mut proven_count), ..Pass::whole() }, &mut |_, _| {
            read_count += 1;
            ControlFlow::Continue(())
        })?;
        Ok(proven_count + read_count)
    }

    /// Counts the ids inside the set and those outside in turns, until one count is complete. A leaf usually has no document
    /// outside its prefixes, so its count is the stored number.
    fn count_ids(&self) -> Result<u64, QueryError> {
        let before = self.collection_count()?;
        let others = self.demands.ids.complement();
        let counter = |ids| IdCounter { ids, left: IdRange::all(), count: 0 };
        let (mut inside, mut outside) = (counter(&self.demands.ids), Some(counter(&others)));
        let mut steps = IDS_COUNT_FIRST;
        loop {
            if let Some(counter) = &mut outside
                && self.advance(counter, steps)?
            {
                // If documents were added or deleted meanwhile, it is unknown on which side.
                let after = self.collection_count()?;
                if after == before || counter.count == 0 {
                    return Ok(after.min(before).saturating_sub(counter.count));
                }
                outside = None;
            }
            if self.advance(&mut inside, steps)? {
                return Ok(inside.count);
            }
            steps = (steps * GROWTH).min(BATCH_ROWS_COUNT_MAX);
        }
    }

    /// Counts up to this many ids or empty ranges. Returns whether the count is complete.
    fn advance(&self, counter: &mut IdCounter<'_>, mut steps: usize) -> Result<bool, QueryError> {
        while let Some(mut range) = counter.ids.first_in(&counter.left, Direction::Forward) {
            if steps == 0 {
                return Ok(false);
            }
            self.check_time()?;
            let ids = self.store.ids_in(&self.keyspace, &range, Direction::Forward, steps)?;
            if let Some(last) = ids.get(steps - 1) {
                range.stop_at(last.key(), Direction::Forward);
            }
            counter.left.pass(range, Direction::Forward);
            counter.count += ids.len() as u64;
            steps -= ids.len().max(1);
        }
        Ok(true)
    }
}
