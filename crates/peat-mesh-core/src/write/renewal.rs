//! Keeps a delete of a leaf from ending before a hub has it.
//!
//! The hub still has the document, and would send it back. So the tombstone gets a new stamp, and with it a new horizon.

use super::{DocumentWriter, WriteOp, WriteOptions, WriteRequest};
use crate::adoption::own_tags;
use crate::clock::ClockRule;
use crate::fleet::HubConfirmation;
use crate::id::DocId;
use crate::latest::{Lifetime, Row};
use crate::store::{Store, StoreError};

impl DocumentWriter {
    /// Takes the rows that must not end out of `due`, and returns the requests that renew them.
    pub(super) fn take_renewals(
        &self,
        store: &dyn Store,
        due: &mut Vec<DocId>,
        now_ms: u64,
    ) -> Result<Vec<WriteRequest>, StoreError> {
        let mut requests = Vec::new();
        if due.is_empty() || !self.rights.is_leaf() || self.timeline.omitted == Some(ClockRule::Renewal) {
            return Ok(requests);
        }
        let (confirmations, tags) = (HubConfirmation::read_all(store)?, own_tags(store, self.node())?);
        for doc in std::mem::take(due) {
            let unconfirmed = store.row(&doc)?.filter(|stored| {
                // The other copies of any other row have expired by themselves.
                Lifetime::read(&stored.bytes).is_some_and(|row| row.was_lasting)
                    && !confirmations.iter().any(|it| it.covers(&doc, stored.seq))
                    && self.taken.list().has(doc.collection())
            });
            let row =
                unconfirmed.as_ref().and_then(|stored| Some((Row::unpack(&stored.bytes)?.0, &stored.heads)));
            let Some((mut row, heads)) = row.filter(|(row, _)| tags.iter().any(|tag| row.is_ended_by(*tag)))
            else {
                due.push(doc);
                continue;
            };
            row.renew(row.next_stamp(now_ms).marked(self.timeline.clock.mark, false), self.node());
            let options = WriteOptions { replaces: Some(heads.clone()), ..WriteOptions::default() };
            requests.push(WriteRequest::of_client(doc, WriteOp::Merge(row.pack().0)).with(options));
        }
        Ok(requests)
    }
}
