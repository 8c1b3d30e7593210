//! Deletes and settings, for which a full disk has space. If their commit fails because of other writes, they get another one.

use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::write::{DocumentWriter, WriteError, WriteOutcome, WriteRequest};

use super::slow_writes::is_deferred;

/// The deletes and settings of a commit, and their places in it.
pub(super) struct Essential(Vec<(usize, WriteRequest)>);

impl Essential {
    /// Copies the deletes and settings, if there are other requests, too.
    pub(super) fn of(requests: &[WriteRequest]) -> Self {
        let found = requests.iter().enumerate().filter(|(_, request)| request.is_essential());
        let is_mixed = requests.iter().any(|request| !request.is_essential());
        Self(found.filter(|_| is_mixed).map(|(place, request)| (place, request.clone())).collect())
    }

    /// Returns whether there are any, and the commit has failed because the disk is full.
    pub(super) fn are_due(&self, outcomes: &[WriteOutcome]) -> bool {
        let is_written =
            |outcome: &WriteOutcome| outcome.result.as_ref().is_ok_and(|done| done.seq.is_some());
        !self.0.is_empty() && outcomes.iter().any(is_refused) && !outcomes.iter().any(is_written)
    }

    /// Writes them alone, and replaces their outcomes.
    pub(super) fn repeat(
        self,
        writer: &mut DocumentWriter,
        store: &dyn Store,
        now_ms: u64,
        outcomes: &mut [WriteOutcome],
    ) {
        let refused = self.0.into_iter().filter(|(place, _)| outcomes.get(*place).is_some_and(is_refused));
        let (places, requests): (Vec<usize>, Vec<WriteRequest>) = refused.unzip();
        let repeated = writer.run(store, requests, now_ms);
        // Large settings would take long. They keep their error.
        let deferred = writer.take_deferred();
        writer.release(deferred.iter().map(|request| &request.doc));
        for (place, outcome) in places.into_iter().zip(repeated).filter(|(_, outcome)| !is_deferred(outcome))
        {
            outcomes[place] = outcome;
        }
    }
}

fn is_refused(outcome: &WriteOutcome) -> bool {
    matches!(&outcome.result, Err(WriteError::Store(StoreError::Full { .. })))
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::store::MemoryStore;
    use peat_mesh_core::write::{Source, WriteOp};

    use super::*;

    #[test]
    fn large_setting_on_a_full_disk_blocks_no_later_write() {
        let store = MemoryStore::default();
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap().deferring();
        let request = |work| WriteRequest::of_client("_settings/large".parse().unwrap(), work);
        let large = request(WriteOp::PutText("{}".into()));
        let full = StoreError::Full { operation: String::new(), reason: String::new() };
        let mut outcomes =
            [WriteOutcome { doc: large.doc.clone(), source: Source::Client, result: Err(full.into()) }];
        Essential(vec![(0, large)]).repeat(&mut writer, &store, 0, &mut outcomes);
        assert!(is_refused(&outcomes[0]));
        assert!(writer.run(&store, vec![request(WriteOp::Put(Default::default()))], 0)[0].result.is_ok());
    }
}
