//! Finishes the files of a leaf with a sync interval before it hangs up. Each file that waits gets one attempt, which lasts for as long
//! as it makes progress. A file whose transfer keeps failing is left out until its pause is over.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use peat_mesh_core::{ConnId, EndpointId};
use tokio::time::Instant;

use super::BlobSafety;
use super::delivery::hub;

impl BlobSafety {
    /// Returns when the files are done, or the connection has ended.
    pub(crate) async fn finish_files(&self, conn: ConnId) {
        let current = |views: &[_]| hub(views).filter(|(_, current)| *current == conn);
        let mut views = self.views.clone();
        // The views are published a moment after the engine has its session.
        let found = views.wait_for(|views| current(views).is_some()).await.ok().and_then(|it| current(&it));
        let Some((peer, _)) = found else { return };
        // The hub has the documents now.
        self.fetcher.responses.release();
        let finishing = async {
            let offering = self.until_offered((peer, conn), Instant::now());
            let (has_fetched, ()) = tokio::join!(self.try_fetches(peer), offering);
            if has_fetched {
                // Offering the downloads now takes one packet. The next sync would need a new connection for it.
                self.until_offered((peer, conn), Instant::now()).await;
            }
            self.make_headroom().await;
            // The hub can also fetch a file that it has rejected earlier, or that one of its clients reads.
            self.fetcher.responses.until_none_runs(|hash| self.is_stalled(hash, peer)).await;
        };
        tokio::select! {
            () = finishing => {}
            _ = views.wait_for(|views| current(views).is_none()) => {}
        }
    }

    /// Gives the whole link to the documents of a leaf that stops. Files continue if a last sync has time left for them, and
    /// otherwise after the next start.
    pub(crate) fn put_documents_first(&self) {
        if self.references.deliveries.get().is_some() {
            self.fetcher.responses.hold();
        }
    }

    /// Returns whether there was anything to fetch.
    async fn try_fetches(&self, hub: EndpointId) -> bool {
        let (jobs, mut tried) = (&self.fetcher.jobs, BTreeSet::new());
        loop {
            self.references.until_looked().await;
            let mut running = jobs.running();
            running.retain(|job| {
                let is_paused = self.fetcher.retries().is_in_long_pause(job.hash, hub, Instant::now());
                (!is_paused || jobs.is_coming(job.hash)) && tried.insert(job.hash)
            });
            if running.is_empty() {
                return !tried.is_empty();
            }
            join_all(running.iter().map(|job| job.try_again())).await;
        }
    }
}
