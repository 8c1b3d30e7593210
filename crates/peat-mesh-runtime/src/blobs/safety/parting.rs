//! Finishes the files of a leaf with a sync interval before it hangs up. Each one that waits gets one attempt, however long that takes.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use peat_mesh_core::ConnId;
use tokio::time::Instant;

use super::BlobSafety;
use super::delivery::hub;

impl BlobSafety {
    /// Returns when the files are done, or the connection has ended.
    pub(crate) async fn finish_files(&self, conn: ConnId) {
        let is_current = |views: &[_]| hub(views).is_some_and(|(_, current)| current == conn);
        let mut views = self.views.clone();
        // The views are published a moment after the engine has its session.
        if views.wait_for(|views| is_current(views)).await.is_err() {
            return;
        }
        let finishing = async {
            tokio::join!(self.try_fetches(), self.until_offered(conn, Instant::now()));
            self.make_headroom().await;
        };
        tokio::select! {
            () = finishing => {}
            _ = views.wait_for(|views| !is_current(views)) => {}
        }
    }

    async fn try_fetches(&self) {
        let (jobs, mut tried) = (&self.fetcher.jobs, BTreeSet::new());
        loop {
            self.references.until_looked().await;
            let mut running = jobs.running();
            running.retain(|job| tried.insert(job.hash));
            if running.is_empty() {
                return;
            }
            join_all(running.iter().map(|job| async {
                job.try_again();
                job.attempt_end().await
            }))
            .await;
        }
    }
}
