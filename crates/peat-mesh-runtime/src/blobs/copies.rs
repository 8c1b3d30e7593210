//! Waits until enough nodes have the blobs of a write. In: the nodes that have the document. Out: those that also have its
//! blobs on disk, and what the others lack.
//!
//! Each node is asked what it has. Only as many nodes as necessary get the order to fetch the rest, because each copy can cross
//! a thin link. If one of them fails or stalls, a further node gets the order.

use std::cmp::Reverse;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use peat_mesh_core::{EndpointId, NodeName};
use tokio::time::{Instant, sleep_until};

use super::api::{BlobHash, MissingBlob};
use super::fetch::Fetcher;
use super::find::{CopyOrder, CopyState};
use crate::patience::allowance;

/// Blobs that a node is asked for in one round. The result names at most this many for each node.
const ROUND_BLOBS_COUNT_MAX: usize = 32;
/// Shortest interval between two rounds with the same order and blobs.
const ROUND_EVERY: Duration = Duration::from_millis(250);
/// How long the choice of nodes waits for their first replies.
const CHOOSE_WITHIN: Duration = Duration::from_millis(250);
/// A node on a LAN that has received nothing for this long is stalled.
const STALL: Duration = Duration::from_secs(5);

/// Delivers orders to nodes.
pub(super) trait CopyOrders: Send + Sync {
    /// Returns the reply of a peer, or of this node if `peer` is `None`. `failures` counts earlier rounds without a reply.
    fn send(
        &self,
        peer: Option<EndpointId>,
        hash: BlobHash,
        order: CopyOrder,
        failures: u32,
    ) -> BoxFuture<'_, Option<CopyState>>;

    /// Returns the round-trip time to a peer.
    fn round_trip(&self, _peer: EndpointId) -> Duration {
        Duration::ZERO
    }
}

impl CopyOrders for Fetcher {
    fn send(
        &self,
        peer: Option<EndpointId>,
        hash: BlobHash,
        order: CopyOrder,
        failures: u32,
    ) -> BoxFuture<'_, Option<CopyState>> {
        match peer {
            Some(peer) => Box::pin(self.providers.order(peer, hash, order, failures)),
            None => Box::pin(async move { Some(self.copy(hash, order).await) }),
        }
    }

    fn round_trip(&self, peer: EndpointId) -> Duration {
        self.providers.round_trip(peer)
    }
}

/// The replies of one node, for the first of its missing blobs.
struct CopyRound {
    node: usize,
    order: CopyOrder,
    replies: Vec<Option<CopyState>>,
    rtt: Duration,
}

/// A node that has the document.
struct CopyNode {
    name: NodeName,
    /// `None` for this node.
    peer: Option<EndpointId>,
    /// The blobs that the node has not confirmed, each with the last reply.
    missing: Vec<(BlobHash, Option<CopyState>)>,
    order: CopyOrder,
    /// The order of the last round that has ended.
    last_order: Option<CopyOrder>,
    is_in_round: bool,
    next_round: Instant,
    progress_at: Instant,
    /// Rounds in which a reply was missing.
    failures: u32,
    /// Whether the last round has shown that the node does not get the blobs now.
    is_stuck: bool,
}

impl CopyNode {
    fn have_bytes(&self) -> u64 {
        let bytes = self.missing.iter().map(|(_, state)| match state {
            Some(CopyState::Idle { have_bytes } | CopyState::Fetching { have_bytes }) => *have_bytes,
            _ => 0,
        });
        bytes.fold(0, u64::saturating_add)
    }

    fn record(&mut self, now: Instant, CopyRound { order, replies, rtt, .. }: CopyRound) {
        let (count, bytes) = (self.missing.len(), self.have_bytes());
        self.missing.iter_mut().zip(&replies).for_each(|((_, state), reply)| *state = *reply);
        self.missing.retain(|(_, state)| *state != Some(CopyState::OnDisk));
        if self.missing.len() < count {
            self.next_round = now;
        }
        if order == CopyOrder::Confirm || self.missing.len() < count || self.have_bytes() > bytes {
            self.progress_at = now;
        }
        let is_failure = |reply: &Option<CopyState>| match reply {
            Some(CopyState::OnDisk | CopyState::Fetching { .. }) => false,
            Some(CopyState::Idle { .. }) => order == CopyOrder::Store,
            _ => true,
        };
        self.is_stuck = replies.iter().any(is_failure) || now >= self.progress_at + allowance(STALL, rtt);
        self.failures += u32::from(replies.contains(&None));
        (self.last_order, self.is_in_round) = (Some(order), false);
    }

    fn reason(&self, state: Option<CopyState>) -> String {
        let reason = match state {
            Some(CopyState::Fetching { have_bytes }) => {
                return format!("the node is fetching it, and has {have_bytes} bytes");
            }
            Some(CopyState::Idle { .. }) => match (self.last_order, self.order) {
                // A hub replies like this to a leaf that has no access to the blob.
                (Some(CopyOrder::Store), _) => "the node has declined to fetch it",
                (_, CopyOrder::Store) => "the node was asked to fetch it",
                (_, CopyOrder::Confirm | CopyOrder::Pin | CopyOrder::Yield) => {
                    "the node was not asked to fetch it"
                }
            },
            Some(CopyState::NotFound) => "no peer of the node has sent it",
            Some(CopyState::NoSpace) => "the disk of the node is full, or its PEAT_BLOB_MAX_BYTES is reached",
            Some(CopyState::Busy) => "the node has too many other fetches",
            Some(CopyState::Failed) => "the blob store of the node has failed, or its copy is corrupt",
            Some(CopyState::Stopping) => "the node is shutting down",
            Some(CopyState::OnDisk | CopyState::Copied) | None => "the node has not replied",
        };
        reason.to_owned()
    }
}

/// A wait for copies of the blobs of one document.
pub(crate) struct BlobCopies {
    orders: Arc<dyn CopyOrders>,
    hashes: Vec<BlobHash>,
    required: usize,
    nodes: Vec<CopyNode>,
    rounds: FuturesUnordered<BoxFuture<'static, CopyRound>>,
}

impl BlobCopies {
    pub(super) fn new(orders: Arc<dyn CopyOrders>, hashes: Vec<BlobHash>, required: usize) -> Self {
        Self { orders, hashes, required, nodes: Vec::new(), rounds: FuturesUnordered::new() }
    }

    /// Waits until enough nodes have all blobs, or for `end`. `peers` delivers each peer once, when it has the document.
    /// Returns the nodes with all blobs, and what the others lack if these are too few.
    pub(crate) async fn wait(
        mut self,
        me: NodeName,
        peers: impl Stream<Item = (NodeName, EndpointId)>,
        end: impl Future<Output = ()>,
    ) -> (Vec<NodeName>, Vec<MissingBlob>) {
        // This node is checked even if no time is left.
        self.add(me, None);
        let begun = Instant::now();
        self.start_rounds(begun);
        while let Some(round) = self.rounds.next().await {
            self.nodes[0].record(begun, round);
            self.start_rounds(begun);
        }
        let (mut peers, mut end) = (pin!(peers.fuse()), pin!(end));
        let choose_at = begun + CHOOSE_WITHIN;
        while self.complete().count() < self.required {
            let now = Instant::now();
            let have_replied = self.nodes.iter().all(|node| node.last_order.is_some());
            if now >= choose_at || have_replied && self.nodes.len() >= self.required {
                self.choose(now);
            }
            self.start_rounds(now);
            let times = self.nodes.iter().map(|node| node.next_round).chain([choose_at]);
            let wakeup = times.filter(|at| *at > now).min();
            tokio::select! {
                biased;
                () = &mut end => return (self.complete().collect(), self.missing()),
                Some((name, peer)) = peers.next() => self.add(name, Some(peer)),
                Some(round) = self.rounds.next() => self.nodes[round.node].record(Instant::now(), round),
                () = sleep_until(wakeup.unwrap_or(now)), if wakeup.is_some() => {}
            }
        }
        (self.complete().collect(), Vec::new())
    }

    fn add(&mut self, name: NodeName, peer: Option<EndpointId>) {
        self.nodes.push(CopyNode {
            name,
            peer,
            missing: self.hashes.iter().map(|hash| (*hash, None)).collect(),
            order: CopyOrder::Confirm,
            last_order: None,
            is_in_round: false,
            next_round: Instant::now(),
            progress_at: Instant::now(),
            failures: 0,
            is_stuck: false,
        });
    }

    /// Orders further nodes to fetch until enough are on their way. Prefers nodes that have the most, so that a repeated write
    /// continues the same transfers.
    fn choose(&mut self, now: Instant) {
        let usable = self.nodes.iter_mut().filter(|node| !node.is_stuck && node.last_order.is_some());
        let (chosen, mut others): (Vec<_>, Vec<_>) =
            usable.partition(|node| node.missing.is_empty() || node.order == CopyOrder::Store);
        others.sort_by_key(|node| (node.missing.len(), Reverse(node.have_bytes())));
        for node in others.into_iter().take(self.required.saturating_sub(chosen.len())) {
            (node.order, node.next_round) = (CopyOrder::Store, now);
        }
    }

    fn start_rounds(&mut self, now: Instant) {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if node.is_in_round || node.missing.is_empty() || now < node.next_round {
                continue;
            }
            (node.is_in_round, node.next_round) = (true, now + ROUND_EVERY);
            let hashes: Vec<_> =
                node.missing.iter().take(ROUND_BLOBS_COUNT_MAX).map(|(hash, _)| *hash).collect();
            let (orders, peer, order, failures) =
                (Arc::clone(&self.orders), node.peer, node.order, node.failures);
            self.rounds.push(Box::pin(async move {
                let replies =
                    join_all(hashes.into_iter().map(|hash| orders.send(peer, hash, order, failures))).await;
                let rtt = peer.map_or(Duration::ZERO, |peer| orders.round_trip(peer));
                CopyRound { node: index, order, replies, rtt }
            }));
        }
    }

    fn complete(&self) -> impl Iterator<Item = NodeName> {
        self.nodes.iter().filter(|node| node.missing.is_empty()).map(|node| node.name.clone())
    }

    /// Returns what the nodes lack, first of those that have the order to fetch.
    fn missing(&self) -> Vec<MissingBlob> {
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.sort_by_key(|node| node.order != CopyOrder::Store);
        let mut missing = Vec::new();
        for node in nodes {
            for &(hash, state) in node.missing.iter().take(ROUND_BLOBS_COUNT_MAX) {
                missing.push(MissingBlob { node: node.name.clone(), hash, reason: node.reason(state) });
            }
        }
        missing
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Mutex;

    use futures_util::stream;

    use super::*;

    /// The replies of a node to `Confirm` and to `Store`.
    type ScriptedReplies = [Option<CopyState>; 2];

    const EMPTY: Option<CopyState> = Some(CopyState::Idle { have_bytes: 0 });
    const HAS: ScriptedReplies = [Some(CopyState::OnDisk); 2];
    const GETS: ScriptedReplies = [EMPTY, Some(CopyState::OnDisk)];

    struct ScriptedNodes {
        replies: Vec<ScriptedReplies>,
        ordered: Mutex<BTreeSet<u8>>,
    }

    impl CopyOrders for ScriptedNodes {
        fn send(
            &self,
            peer: Option<EndpointId>,
            _: BlobHash,
            order: CopyOrder,
            _: u32,
        ) -> BoxFuture<'_, Option<CopyState>> {
            let (node, is_store) = (peer.map_or(0, |peer| peer.0[0]), order == CopyOrder::Store);
            self.ordered.lock().unwrap().extend(is_store.then_some(node));
            Box::pin(std::future::ready(self.replies[usize::from(node)][usize::from(is_store)]))
        }
    }

    /// Waits for 2 copies of 3 blobs. Checks which nodes count, and which got the order to fetch. Node 0 is this one.
    async fn check(replies: &[ScriptedReplies], counted: &[u8], ordered: &[u8]) -> Vec<MissingBlob> {
        let nodes = Arc::new(ScriptedNodes { replies: replies.to_vec(), ordered: Mutex::default() });
        let name = |node: u8| NodeName::new(&format!("n{node}")).unwrap();
        let peers = stream::iter((1..replies.len() as u8).map(|node| (name(node), EndpointId([node; 32]))));
        let copies = BlobCopies::new(
            Arc::clone(&nodes) as Arc<_>,
            (0..3).map(|byte| BlobHash([byte; 32])).collect(),
            2,
        );
        let (complete, missing) =
            copies.wait(name(0), peers, tokio::time::sleep(Duration::from_secs(60))).await;
        assert_eq!(complete, counted.iter().copied().map(name).collect::<Vec<_>>(), "{replies:?}");
        assert_eq!(*nodes.ordered.lock().unwrap(), ordered.iter().copied().collect(), "{replies:?}");
        missing
    }

    #[tokio::test(start_paused = true)]
    async fn only_necessary_nodes_fetch() {
        check(&[HAS, GETS, GETS, GETS], &[0, 1], &[1]).await;
        check(&[HAS, GETS, HAS], &[0, 2], &[]).await;
        check(&[GETS, GETS, HAS], &[0, 2], &[0]).await;
        check(&[GETS, HAS, HAS], &[1, 2], &[]).await;
        check(&[HAS, GETS, [Some(CopyState::Idle { have_bytes: 9 }), HAS[1]]], &[0, 2], &[2]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn node_that_fails_is_replaced_or_named() {
        for (reply, reason) in [
            (None, "has not replied"),
            (EMPTY, "has declined"),
            (Some(CopyState::NoSpace), "is full"),
            (Some(CopyState::Fetching { have_bytes: 7 }), "has 7 bytes"),
        ] {
            assert_eq!(check(&[HAS, [EMPTY, reply], GETS], &[0, 2], &[1, 2]).await, []);
            let missing = check(&[HAS, [EMPTY, reply]], &[0], &[1]).await;
            assert_eq!(missing.len(), 3);
            assert!(
                missing.iter().all(|blob| blob.node.as_str() == "n1" && blob.reason.contains(reason)),
                "{missing:?}"
            );
        }
    }
}
