//! Answers a peer that asks whether this node has a blob. Forwards the query and fetches the blob for the peer, if necessary.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use peat_mesh_core::EndpointId;
use tokio::sync::OwnedSemaphorePermit;

use super::ServedBlobs;
use crate::blobs::api::{BlobHash, BlobState};
use crate::blobs::fetch::{FetchHandle, FetchReason, SiteRole};
use crate::blobs::find::{
    Availability, CopyOrder, CopyState, HOPS_COUNT_MAX, ProviderQuery, ProviderReply, QueryPurpose,
    TRIED_COUNT_MAX,
};
use crate::blobs::leaves::offers::{self, OfferedBlob};
use crate::blobs::providers::{LeafAccess, Provider};
use crate::patience::{LinkProgress, unless_stalled};

/// How long receiving a query waits without progress.
const QUESTION: Duration = Duration::from_secs(5);
/// Queries that are forwarded at the same time. This node answers further ones alone.
pub(super) const PASSED_ON_COUNT_MAX: usize = 8;
/// Open queries for which this node fetches a blob, over all connections.
pub(super) const PASSING_COUNT_MAX: usize = 1024;

/// A fetch for a peer, with its permit.
type PassingFetch = (FetchHandle, OwnedSemaphorePermit);

impl ServedBlobs {
    /// Answers a query. Returns an error only for a protocol violation of the peer.
    pub(super) async fn answer_query(
        self: Arc<Self>,
        connection: Connection,
        mut send: SendStream,
        mut recv: RecvStream,
    ) -> Result<(), &'static str> {
        let from = EndpointId(*connection.remote_id().as_bytes());
        let link = || LinkProgress::received(&connection);
        let question = unless_stalled(QUESTION, link, ProviderQuery::read(&mut recv)).await;
        let question = question.flatten().ok_or("invalid blob query")?;
        let access = self.access(from, question.hash).await;
        let (reply, promise) = match question.purpose {
            QueryPurpose::Offer => {
                let offer = unless_stalled(offers::OFFER_WITHIN, link, offers::read(&mut recv)).await;
                self.answer_offer(send, &offer.flatten().ok_or("invalid blob offer")?, from).await;
                return Ok(());
            }
            // The peer is probably replacing its connection. It asks again, whereas it would believe a denial.
            _ if access == Some(LeafAccess::Unknown) => return Ok(()),
            // A leaf can also read this as the state of a copy.
            _ if access == Some(LeafAccess::Nothing) => (
                ProviderReply { has: Availability::Nothing, size: None, have_bytes: 0, busy: 0 }.bytes(),
                None,
            ),
            QueryPurpose::Order(order) => (self.copy(question.hash, order, from).await.bytes(), None),
            // A leaf can drop its copy after the reply, and the handover does not include a blob that has arrived after its start.
            QueryPurpose::Survey { .. }
                if access.is_some() && self.fetcher.is_stopping.load(Ordering::SeqCst) =>
            {
                return Ok(());
            }
            QueryPurpose::Survey { sender_has } => {
                if let Some(safety) = self.safety.get().filter(|_| access.is_none() && !sender_has) {
                    safety.note_question(question.hash, from);
                }
                // The copy of a leaf does not count.
                (self.compare(question.hash, from, sender_has && access.is_none()).await.bytes(), None)
            }
            QueryPurpose::Find | QueryPurpose::Turn => {
                let (answer, promise) = self.answer(question, from).await;
                (answer.bytes(), promise)
            }
        };
        // A leaf drops its only copy on the strength of this reply.
        if self.stored.files.guard.check_async().await.is_err() {
            return Ok(());
        }
        if send.write_all(&reply).await.is_ok() && promise.is_some() {
            // Returns when the peer has closed the stream or the connection.
            let _ = send.stopped().await;
        }
        drop(promise);
        // Fails only if the stream is closed already.
        let _ = send.finish();
        Ok(())
    }

    async fn answer_offer(&self, mut send: SendStream, offer: &[OfferedBlob], from: EndpointId) {
        if let Some(safety) = self.safety.get()
            && let Some(reply) = safety.answer_offer(from, offer).await
            && self.stored.files.guard.check_async().await.is_ok()
        {
            // A leaf that gets no reply repeats its offer.
            let _ = send.write_all(&reply.bytes()).await;
        }
        let _ = send.finish();
    }

    /// Carries out the order of a peer. A node that hands over its blobs confirms none: the sender may stop, too.
    async fn copy(&self, hash: BlobHash, order: CopyOrder, from: EndpointId) -> CopyState {
        if order == CopyOrder::Pin
            && !self.safety.get().is_some_and(|safety| safety.known_replicas().contains(&from))
        {
            return CopyState::Failed;
        }
        let is_stopping = || self.fetcher.is_stopping.load(Ordering::SeqCst);
        if is_stopping() {
            return CopyState::Stopping;
        }
        let state = self.fetcher.copy(hash, order).await;
        // The handover does not include a blob that has arrived after its start.
        match (is_stopping(), order, state, self.safety.get()) {
            (true, ..) => CopyState::Stopping,
            (_, CopyOrder::Yield, CopyState::OnDisk, Some(safety)) => safety.yield_copy(hash, from),
            _ => state,
        }
    }

    /// Records whether a peer has a blob, and returns whether this node has it.
    async fn compare(&self, hash: BlobHash, from: EndpointId, sender_has: bool) -> ProviderReply {
        self.fetcher.holders.record(hash, from, sender_has);
        if sender_has {
            self.fetcher.note_offer(hash, from);
        }
        let size = self.fetcher.size_on_disk(hash).await;
        // The peer counts this copy as safe.
        let is_durable = self.stored.until_durable(hash).await.is_ok();
        let size = size.filter(|_| is_durable);
        let has = if size.is_some() { Availability::Whole } else { Availability::Nothing };
        ProviderReply { has, size, have_bytes: size.unwrap_or_default(), busy: self.busy() }
    }

    /// Returns the reply, and the fetch that must continue while the peer keeps the query open.
    async fn answer(
        &self,
        question: ProviderQuery,
        from: EndpointId,
    ) -> (ProviderReply, Option<PassingFetch>) {
        let hash = question.hash;
        let busy = self.busy();
        // Read first, because a fetch that ends in between gives up its role after the blob is stored.
        let role = self.fetcher.jobs.site_role(hash);
        let here = self.stored.state(hash).await.unwrap_or(BlobState::Absent);
        let answer = |has, size, have_bytes| ProviderReply { has, size, have_bytes, busy };
        let (size, have_bytes) = match here {
            BlobState::Complete { size } => return (answer(Availability::Whole, Some(size), size), None),
            BlobState::Partial { size, have_bytes } => (size, have_bytes),
            BlobState::Absent => (None, 0),
        };
        let is_coming = match (question.purpose, role) {
            (QueryPurpose::Turn, SiteRole::Contending { ticket }) => {
                return (answer(Availability::Contending, size, ticket), None);
            }
            (QueryPurpose::Turn, role) => role == SiteRole::Supplying,
            _ => self.fetcher.jobs.is_coming(hash),
        };
        // A query with no hops left only asks for the state: it does not start a fetch.
        if let Ok(permit) = Arc::clone(&self.passing).try_acquire_owned()
            && let Some(size) = match is_coming {
                true => Some(size),
                false => self.forward(question, from).await.map(|reply| size.or(reply.size)),
            }
        {
            return match self.fetcher.jobs.join(hash, FetchReason::Passing).await {
                Ok(handle) => (answer(Availability::Growing, size, have_bytes), Some((handle, permit))),
                Err(_) => (answer(Availability::Nothing, None, 0), None),
            };
        }
        let has = if have_bytes > 0 { Availability::Part } else { Availability::Nothing };
        (answer(has, size, have_bytes), None)
    }

    /// Forwards a query. Returns the reply of another peer that has the blob, or can fetch it.
    async fn forward(&self, question: ProviderQuery, from: EndpointId) -> Option<ProviderReply> {
        let ProviderQuery { hash, hops, mut tried, .. } = question;
        tried.insert(from);
        let hops = hops_left(hops, from, tried.len(), &self.fetcher.providers.all())?;
        let _permit = self.passed_on.try_acquire().ok()?;
        for hops in [0, hops] {
            let mut asked = self.fetcher.providers.ask_all(hash, hops, &tried);
            while let Some((_, found)) = asked.next().await {
                if let Ok(found) = found
                    && found.answer.has != Availability::Nothing
                {
                    return Some(found.answer);
                }
            }
            if hops == 0 && tried.len() >= TRIED_COUNT_MAX {
                break;
            }
        }
        None
    }
}

/// Returns the hops of a forwarded query; `None` if it ends here. A query that enters a site gets all hops again, because it has
/// used some to reach the bridge. The list of tried nodes keeps it from going in circles.
fn hops_left(hops: u8, from: EndpointId, tried_count: usize, peers: &[Provider]) -> Option<u8> {
    let left = hops.checked_sub(1)?;
    let enters_site =
        peers.iter().any(|peer| peer.peer == from && peer.is_far) && peers.iter().any(|peer| !peer.is_far);
    Some(if enters_site && tried_count < TRIED_COUNT_MAX { HOPS_COUNT_MAX } else { left })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use futures_util::future::BoxFuture;
    use iroh::endpoint::presets;
    use iroh::{Endpoint, EndpointAddr};
    use peat_mesh_core::store::MemoryStore;
    use tokio::sync::mpsc;

    use super::*;
    use crate::blobs::{FIND_ALPN, Providers};
    use crate::config::{Attachments, BlobLimits};

    /// Gives every peer the same access.
    #[derive(Debug)]
    struct FixedAccess(LeafAccess);

    impl Providers for FixedAccess {
        fn all(&self) -> Vec<Provider> {
            Vec::new()
        }

        fn leaf_access(&self, _: EndpointId, _: BlobHash) -> Option<LeafAccess> {
            Some(self.0)
        }

        fn are_more_expected(&self, _: &BTreeSet<EndpointId>) -> bool {
            false
        }

        fn open(&self, _: EndpointId, _: &'static [u8]) -> BoxFuture<'_, Result<Connection, String>> {
            Box::pin(async { Err("there are no peers".to_owned()) })
        }
    }

    async fn endpoint() -> Endpoint {
        let builder = Endpoint::builder(presets::Minimal).alpns(vec![FIND_ALPN.to_vec()]);
        builder.clear_ip_transports().bind_addr((Ipv4Addr::LOCALHOST, 0)).unwrap().bind().await.unwrap()
    }

    /// Returns the bytes with which a node replies to a query of a peer that has this access.
    async fn reply(access: LeafAccess) -> Vec<u8> {
        let (folder, documents) = (tempfile::tempdir().unwrap(), Arc::new(MemoryStore::default()));
        let guard = crate::files::guard::FolderGuard::new(folder.path());
        let opening = crate::blobs::open(
            folder.path(),
            &guard,
            documents,
            Attachments::default(),
            BlobLimits::default(),
        );
        let (accepted, connections) = mpsc::channel(1);
        let (_store, tasks) = opening.await.unwrap().start(Arc::new(FixedAccess(access)), connections);
        let (node, peer) = (endpoint().await, endpoint().await);
        let address = EndpointAddr::new(node.id()).with_ip_addr(node.bound_sockets()[0]);
        let accepting = async { accepted.send(node.accept().await.unwrap().await.unwrap()).await.unwrap() };
        let connection = tokio::join!(peer.connect(address, FIND_ALPN), accepting).0.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        let query = ProviderQuery {
            hash: BlobHash([7; 32]),
            hops: 0,
            tried: BTreeSet::new(),
            purpose: QueryPurpose::Find,
        };
        send.write_all(&query.bytes()).await.unwrap();
        send.finish().unwrap();
        let reply = recv.read_to_end(1024).await.unwrap();
        tasks.shutdown().await;
        reply
    }

    #[tokio::test]
    async fn peer_between_two_sessions_is_not_told_that_the_blob_is_missing() {
        let missing = ProviderReply { has: Availability::Nothing, size: None, have_bytes: 0, busy: 0 };
        assert_eq!(reply(LeafAccess::Nothing).await, missing.bytes());
        assert_eq!(reply(LeafAccess::Unknown).await, [0; 0]);
    }

    #[test]
    fn query_that_enters_a_site_gets_all_hops() {
        let peer = |is_far: bool| Provider {
            peer: EndpointId([is_far.into(); 32]),
            rtt: Duration::ZERO,
            is_relayed: false,
            is_far,
        };
        let both @ [near, far] = [false, true].map(peer);
        assert_eq!(hops_left(1, far.peer, 9, &both), Some(HOPS_COUNT_MAX));
        assert_eq!(hops_left(0, far.peer, 9, &both), None);
        assert_eq!(hops_left(1, near.peer, 9, &both), Some(0));
        assert_eq!(hops_left(1, far.peer, 9, &[far]), Some(0));
        assert_eq!(hops_left(1, far.peer, TRIED_COUNT_MAX, &both), Some(0));
    }
}
