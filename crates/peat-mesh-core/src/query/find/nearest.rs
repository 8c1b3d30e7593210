//! Fills a page that is ordered by `distance` from growing circles around the point, each of which a geo index serves.

use std::ops::ControlFlow;

use super::super::Filter;
use super::super::definition::IndexKind;
use super::super::expression::{Comparison, Expression};
use super::ranking::Ranking;
use super::reader::QueryReader;
use super::{Found, Query, QueryError, Selection};
use crate::store::Direction;

/// The radius of the first circle, in meters. Each further one has twice the radius.
const RADIUS_M_FIRST: u64 = 40;
/// With this many, the last circle covers the earth.
const CIRCLES_COUNT: u32 = 20;
/// Each circle reads the inner ones again. So a scan takes over after the documents of the collection divided by this.
const COLLECTION_PART: u64 = 4;

impl QueryReader<'_> {
    /// Returns the distance with which the order begins, if the nearest come first and an index has the positions.
    pub(super) fn indexed_distance(&self) -> Option<&Expression> {
        let first = self.order.fields().first().filter(|field| field.direction() == Direction::Forward)?;
        let Expression::Distance(position, _) = &first.formula.expression else { return None };
        let Expression::Path(path) = &**position else { return None };
        let is_indexed =
            self.indexes.iter().any(|index| matches!(&index.kind, IndexKind::Geo(own) if own == path));
        is_indexed.then_some(&first.formula.expression)
    }
}

impl Query {
    /// Returns the page after a key; `None` if the caller has to read all matches.
    pub(super) fn nearest(
        &self,
        reader: &QueryReader<'_>,
        after: Option<&[u8]>,
    ) -> Result<Option<Found>, QueryError> {
        let Some(distance) = reader.indexed_distance() else { return Ok(None) };
        let reads_count_max = reader.collection_count()? / COLLECTION_PART;
        for circle in 0..CIRCLES_COUNT {
            let radius = Expression::constant(RADIUS_M_FIRST << circle);
            let is_near = Expression::Compare(distance.clone().into(), Comparison::Less, radius.into());
            let filter = match &self.selection.filter {
                Some(filter) => filter.narrowed(is_near),
                None => Filter::from(is_near),
            };
            let part = Selection { collection: self.selection.collection.clone(), filter: Some(filter) };
            let mut ranking = Ranking::new(after, self.limit);
            reader.visit_part(&part, &mut |stored, value| {
                ranking.add(self.order.key(stored.doc.key(), value), stored);
                ControlFlow::Continue(())
            })?;
            if ranking.is_full() {
                return ranking.into_page(reader).map(Some);
            }
            if reader.explanation().documents_read > reads_count_max {
                break;
            }
        }
        Ok(None)
    }
}
