//! Names the referenced blobs that are missing on this node, or that no other node is known to have.
//!
//! The report of all blobs asks no peer: it reads the references, and what `survey` has found out.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{DocId, EndpointId};
use tokio::time::{Instant, timeout};

use super::BlobSafety;
use crate::blobs::api::{BlobError, BlobHash, BlobRisk, BlobRisks, FetchStep};
use crate::blobs::gc::references::pages::ReferencedBlob;
use crate::patience::allowance;

/// Most blobs that each list of a report names.
const LISTED_COUNT_MAX: usize = 100;
/// A report of more blobs than this is used again, for [`KEPT_FACTOR`] times as long as it took.
const FRESH_COUNT_MAX: usize = 1_000;
const KEPT_FACTOR: u32 = 20;
/// How long the report of a document waits for peers on a LAN.
const PEERS: Duration = Duration::from_secs(1);
/// Open questions for the report of a document.
const OPEN_COUNT_MAX: usize = 32;

/// Returns the name of a node.
pub(crate) type NameOfNode<'a> = &'a (dyn Fn(EndpointId) -> String + Sync);

/// A report of all blobs, and until when it is used.
#[derive(Debug)]
pub(super) struct KeptReport {
    risks: BlobRisks,
    until: Instant,
}

impl BlobSafety {
    /// Forgets what these nodes have, because it cannot be fetched any more.
    pub(crate) fn forget(&self, is_revoked: impl Fn(EndpointId) -> bool) {
        self.fetcher.holders.forget_peers(is_revoked);
    }

    /// Returns the report of all referenced blobs.
    pub(crate) async fn report(&self, name: NameOfNode<'_>) -> Result<BlobRisks, BlobError> {
        let mut kept = self.report.lock().await;
        if let Some(kept) = kept.as_ref().filter(|kept| Instant::now() < kept.until) {
            return Ok(kept.risks.clone());
        }
        let (begun, mut risks, mut after, mut count) = (Instant::now(), BlobRisks::default(), None, 0);
        loop {
            let page = self.references.page(after).await?;
            let Some(last) = page.last() else { break };
            (after, count) = (Some(last.hash), count + page.len());
            page.into_iter().for_each(|blob| self.assess(blob, name, &mut risks));
        }
        let until = Instant::now() + begun.elapsed() * KEPT_FACTOR;
        *kept = (count > FRESH_COUNT_MAX).then(|| KeptReport { risks: risks.clone(), until });
        Ok(risks)
    }

    /// Returns the report of the blobs of a document. First asks `peers`, which must have the document.
    pub(crate) async fn report_of(
        &self,
        doc: &DocId,
        hashes: Vec<BlobHash>,
        peers: &[EndpointId],
        name: NameOfNode<'_>,
    ) -> Result<BlobRisks, BlobError> {
        let blobs = self.references.among(hashes).await?;
        let mut questions = Vec::new();
        let views = self.views();
        let asked: Vec<&PeerView> =
            views.iter().filter(|view| view.conn.is_some() && peers.contains(&view.peer)).collect();
        for blob in &blobs {
            let needs_holder = self.needs_holder(blob);
            let asked = asked.iter().filter(|view| needs_holder || view.distance == Distance::Near);
            questions.extend(asked.map(|view| (view.peer, blob.hash)));
        }
        let slowest = questions.iter().map(|(peer, _)| self.fetcher.providers.round_trip(*peer)).max();
        let asking = stream::iter(questions).for_each_concurrent(OPEN_COUNT_MAX, |(peer, hash)| async move {
            _ = self.ask(peer, hash, 0).await
        });
        // For the other blobs, the survey has earlier replies.
        let _ = timeout(allowance(PEERS, slowest.unwrap_or_default()), asking).await;
        let mut risks = BlobRisks::default();
        for blob in blobs {
            // The caller may not be allowed to read other documents with this blob.
            self.assess(ReferencedBlob { doc: doc.clone(), ..blob }, name, &mut risks);
        }
        Ok(risks)
    }

    /// Adds a blob to a report if it is at risk.
    fn assess(&self, blob: ReferencedBlob, name: NameOfNode<'_>, risks: &mut BlobRisks) {
        let (hash, holder) = (blob.hash, self.fetcher.holders.of(blob.hash));
        let is_here = self.fetcher.size_here(hash).is_some();
        let is_corrupt = !is_here && self.fetcher.stored.corruption.is_known(hash);
        let (count, list) = match is_here {
            true if holder.is_none() => (&mut risks.only_here_count, &mut risks.only_here),
            false if is_corrupt || self.is_wanted(&blob) || self.needs_holder(&blob) => {
                (&mut risks.missing_count, &mut risks.missing)
            }
            _ => return,
        };
        *count += 1;
        if list.len() < LISTED_COUNT_MAX {
            let reason = match (is_here, is_corrupt) {
                (true, _) => "no other node is known to have it".to_owned(),
                (_, true) => "it is corrupt on the disk of this node".to_owned(),
                _ => self.why_missing(hash, holder, name),
            };
            list.push(BlobRisk { hash, doc: blob.doc, reason });
        }
    }

    fn why_missing(&self, hash: BlobHash, holder: Option<EndpointId>, name: NameOfNode<'_>) -> String {
        let step = self.fetcher.jobs.progress(hash).map(|progress| progress.borrow().step.clone());
        match (step, holder) {
            (Some(FetchStep::Coming | FetchStep::Complete), _) => "it is being fetched".to_owned(),
            (_, Some(holder)) if !self.is_connected(holder) => {
                format!("{} has it, and is not connected", name(holder))
            }
            (Some(FetchStep::Waiting { reason } | FetchStep::Ended { reason }), _) => reason,
            (Some(FetchStep::Looking), _) => "the node asks its peers for it".to_owned(),
            (None, _) if self.references.is_wanted(hash) => "it waits for its turn to be fetched".to_owned(),
            (None, Some(holder)) => {
                format!("it was deleted here, or its fetch was canceled; {} has it", name(holder))
            }
            (None, None) => "no connected peer is known to have it".to_owned(),
        }
    }
}
