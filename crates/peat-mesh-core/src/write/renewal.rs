//! Keeps a delete of a leaf from ending before a hub has it.
//!
//! The hub still has the document, and would send it back. So the tombstone gets a new stamp, and with it a new horizon. The same
//! holds for a deadline on a permanent document.

use super::{DocumentWriter, WriteOp, WriteOptions, WriteRequest};
use crate::clock::{CLOCK_MS_MAX, ClockRule};
use crate::fleet::HubConfirmation;
use crate::id::DocId;
use crate::latest::Row;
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
        let (confirmations, tags) = (HubConfirmation::read_all(store)?, &self.timeline.clock.tags);
        for doc in std::mem::take(due) {
            let unconfirmed = store.row(&doc)?.filter(|stored| {
                !confirmations.iter().any(|it| it.covers(&doc, stored.seq))
                    && self.taken.list().has(doc.collection())
            });
            let is_needed = |(row, _): &(Row<'_>, _)| {
                // The other copies of a row that always had a deadline have expired. But a leaf that may not read misses it if its
                // hub removes the deadline. While the hub gets its writes, it does not wait for the late note of that.
                let may_last = row.was_lasting || row.deletes_all() && !self.expired.has_hub();
                may_last && tags.iter().any(|tag| row.is_ended_by(*tag))
            };
            let row =
                unconfirmed.as_ref().and_then(|stored| Some((Row::unpack(&stored.bytes)?.0, &stored.heads)));
            let Some((mut row, heads)) = row.filter(is_needed) else {
                due.push(doc);
                continue;
            };
            if row.is_deleted() {
                row.renew(row.next_stamp(now_ms).marked(self.timeline.clock.mark, false), self.node());
            } else {
                // A tombstone would delete a live document for all nodes if only the clock of this leaf has let it expire.
                row.until_ms = row.until_ms.max(now_ms.min(CLOCK_MS_MAX));
            }
            let options = WriteOptions { replaces: Some(heads.clone()), ..WriteOptions::default() };
            requests.push(WriteRequest::of_client(doc, WriteOp::Merge(row.pack().0)).with(options));
        }
        Ok(requests)
    }
}
