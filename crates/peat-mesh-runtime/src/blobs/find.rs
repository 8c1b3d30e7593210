//! Finds peers that have a blob: a [`ProviderQuery`] goes out, a [`ProviderReply`] comes back.
//!
//! A peer without the blob can forward the query. If one of its own peers has the blob, it fetches the blob and serves
//! what has arrived, so a blob can cross a chain of nodes. The query names the peers that have been asked already.
//!
//! A write that waits for replicas adds a [`CopyOrder`] to its query, and gets a [`CopyState`] back. A survey adds whether
//! the asking node has the blob.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use iroh::endpoint::{RecvStream, SendStream};
use peat_mesh_core::EndpointId;

use super::providers::{Provider, ProviderConnections};
use crate::blobs::api::{BlobHash, BlobProvider, BlobState};
use crate::patience::allowance;

/// ALPN of the protocol.
pub const FIND_ALPN: &[u8] = b"peat/blob-find/1";
/// How many nodes in a row can forward a query.
pub(super) const HOPS_COUNT_MAX: u8 = 4;
/// Most peers that a query names as already asked.
pub(super) const TRIED_COUNT_MAX: usize = 64;
/// Most peers that are asked at the same time, the nearest first.
const ASKED_COUNT_MAX: usize = 32;
/// Timeout on a LAN for the reply to a query that is not forwarded. Each hop adds twice this time.
const ANSWER: Duration = Duration::from_millis(1_500);
/// The timeout for an order grows to this many times [`ANSWER`].
const ANSWER_FACTOR_MAX: u32 = 16;
/// Timeout on a LAN for listing the providers of a blob.
const HOLDERS: Duration = Duration::from_secs(1);
/// Most open queries on one connection. A query stays open while this node fetches the blob for the peer.
pub const QUESTIONS_COUNT_MAX: u32 = 256;

const QUESTION_BYTES_MIN: usize = 34;
const ANSWER_BYTES: usize = 19;
/// The last byte of a query whose sender has the blob, and of one whose sender lacks it.
const SENDER_HAS: u8 = 3;
const SENDER_LACKS: u8 = 4;
/// The last byte of a query that only introduces an offer.
const OFFER: u8 = 6;
/// The last byte of a query for the role of a near peer.
const TURN: u8 = 7;

/// Asks a peer whether it has a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProviderQuery {
    pub(super) hash: BlobHash,
    /// How many nodes in a row can still forward the query.
    pub(super) hops: u8,
    pub(super) tried: BTreeSet<EndpointId>,
    pub(super) purpose: QueryPurpose,
}

/// The last byte of a query. A node that does not know it replies as to [`QueryPurpose::Find`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueryPurpose {
    Find,
    Order(CopyOrder),
    Survey {
        sender_has: bool,
    },
    /// A list of blobs follows, see `offers`.
    Offer,
    /// The sender is about to fetch the blob from another site, see `fetch/turn.rs`. The reply is [`Availability::Growing`]
    /// only if the peer already does that.
    Turn,
}

impl ProviderQuery {
    /// Reads a query. Returns `None` if it is invalid.
    pub(super) async fn read(recv: &mut RecvStream) -> Option<Self> {
        let mut head = [0; QUESTION_BYTES_MIN];
        recv.read_exact(&mut head).await.ok()?;
        let (hash, rest) = head.split_first_chunk::<32>()?;
        let count = usize::from(rest[1]);
        if count > TRIED_COUNT_MAX || rest[0] > HOPS_COUNT_MAX {
            return None;
        }
        let mut tried = BTreeSet::new();
        for _ in 0..count {
            let mut peer = [0; 32];
            recv.read_exact(&mut peer).await.ok()?;
            tried.insert(EndpointId(peer));
        }
        let mut code = [0];
        // Fails if the query ends here.
        let _ = recv.read_exact(&mut code).await;
        let order = [CopyOrder::Confirm, CopyOrder::Store, CopyOrder::Pin, CopyOrder::Yield]
            .into_iter()
            .find(|order| [*order as u8] == code);
        let purpose = match code {
            [SENDER_HAS | SENDER_LACKS] => QueryPurpose::Survey { sender_has: code == [SENDER_HAS] },
            [OFFER] => QueryPurpose::Offer,
            [TURN] => QueryPurpose::Turn,
            _ => order.map_or(QueryPurpose::Find, QueryPurpose::Order),
        };
        Some(Self { hash: BlobHash(*hash), hops: rest[0], tried, purpose })
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let tried = self.tried.iter().take(TRIED_COUNT_MAX);
        let mut bytes = Vec::with_capacity(QUESTION_BYTES_MIN + 32 * tried.len());
        bytes.extend(self.hash.0);
        bytes.extend([self.hops, tried.len() as u8]);
        tried.for_each(|peer| bytes.extend(peer.0));
        bytes.extend(match self.purpose {
            QueryPurpose::Find => None,
            QueryPurpose::Order(order) => Some(order as u8),
            QueryPurpose::Survey { sender_has } => Some(if sender_has { SENDER_HAS } else { SENDER_LACKS }),
            QueryPurpose::Offer => Some(OFFER),
            QueryPurpose::Turn => Some(TURN),
        });
        bytes
    }
}

/// How much of a blob a peer has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Availability {
    Nothing,
    /// A part that no running fetch extends.
    Part,
    /// A part that a running fetch extends. It can be empty at first.
    Growing,
    Whole,
    /// Only in replies to [`QueryPurpose::Turn`]: the peer wants the turn too. `have_bytes` is its ticket.
    Contending,
}

/// The reply to a [`ProviderQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProviderReply {
    pub(super) has: Availability,
    pub(super) size: Option<u64>,
    pub(super) have_bytes: u64,
    /// Number of blob requests that the peer is answering.
    pub(super) busy: u16,
}

impl ProviderReply {
    pub(super) fn bytes(&self) -> [u8; ANSWER_BYTES] {
        let mut bytes = [0; ANSWER_BYTES];
        bytes[0] = match self.has {
            Availability::Nothing => 0,
            Availability::Part => 1,
            Availability::Growing => 2,
            Availability::Whole => 3,
            Availability::Contending => 4,
        };
        bytes[1..9].copy_from_slice(&self.size.unwrap_or(u64::MAX).to_be_bytes());
        bytes[9..17].copy_from_slice(&self.have_bytes.to_be_bytes());
        bytes[17..].copy_from_slice(&self.busy.to_be_bytes());
        bytes
    }

    fn read(bytes: &[u8; ANSWER_BYTES]) -> Result<Self, String> {
        let has = match bytes[0] {
            0 => Availability::Nothing,
            1 => Availability::Part,
            2 => Availability::Growing,
            3 => Availability::Whole,
            4 => Availability::Contending,
            other => return Err(format!("unknown availability {other} in the reply")),
        };
        let size = Some(number(bytes, 1)).filter(|size| *size != u64::MAX);
        if has == Availability::Whole && size.is_none() {
            return Err("reply without the size of a complete blob".to_owned());
        }
        let busy = u16::from_be_bytes([bytes[17], bytes[18]]);
        Ok(Self { has, size, have_bytes: number(bytes, 9), busy })
    }
}

/// What a node that waits for copies of a blob asks of another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyOrder {
    /// Report whether the blob is on disk.
    Confirm = 1,
    /// Fetch the blob if it is missing. The reply can wait for the fetch for a moment.
    Store = 2,
    /// Like `Confirm`, and pin the blob. Only a replica can order this, when it hands over.
    Pin = 5,
    /// Like `Confirm`, from a far peer that offers to make the second copy. [`CopyState::OnDisk`] lets it fetch the blob,
    /// [`CopyState::Busy`] says that another peer does so, and [`CopyState::Copied`] that it is too late.
    Yield = 8,
}

/// The reply to a [`CopyOrder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyState {
    OnDisk,
    /// The node does not fetch the blob.
    Idle {
        have_bytes: u64,
    },
    Fetching {
        have_bytes: u64,
    },
    /// No peer of the node has sent the blob.
    NotFound,
    NoSpace,
    /// The node has too many fetches.
    Busy,
    /// The store of the node has failed, or its copy is corrupt.
    Failed,
    /// The node stops, and hands over its own blobs.
    Stopping,
    /// Only in replies to [`CopyOrder::Yield`]: the blob has a second copy.
    Copied,
}

impl CopyState {
    /// Encodes the state like a [`ProviderReply`], with further values in the first byte.
    pub(super) fn bytes(self) -> [u8; ANSWER_BYTES] {
        let (code, have_bytes) = match self {
            Self::Idle { have_bytes } => (1, have_bytes),
            Self::Fetching { have_bytes } => (2, have_bytes),
            Self::OnDisk => (3, 0),
            Self::NotFound => (4, 0),
            Self::NoSpace => (5, 0),
            Self::Busy => (6, 0),
            Self::Failed => (7, 0),
            Self::Stopping => (8, 0),
            Self::Copied => (9, 0),
        };
        let mut bytes = ProviderReply { has: Availability::Nothing, size: None, have_bytes, busy: 0 }.bytes();
        bytes[0] = code;
        bytes
    }

    fn read(bytes: &[u8; ANSWER_BYTES]) -> Self {
        match (bytes[0], number(bytes, 9)) {
            (0 | 1, have_bytes) => Self::Idle { have_bytes },
            (2, have_bytes) => Self::Fetching { have_bytes },
            (3, _) => Self::OnDisk,
            (4, _) => Self::NotFound,
            (5, _) => Self::NoSpace,
            (6, _) => Self::Busy,
            (8, _) => Self::Stopping,
            (9, _) => Self::Copied,
            _ => Self::Failed,
        }
    }
}

fn timeout_after(failures: u32) -> Duration {
    ANSWER * 2_u32.saturating_pow(failures).min(ANSWER_FACTOR_MAX)
}

/// Returns the number of 8 bytes at a position of a reply.
fn number(bytes: &[u8; ANSWER_BYTES], at: usize) -> u64 {
    bytes[at..at + 8].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// A peer that has replied. The peer may fetch the blob for this node, until this value is dropped.
#[derive(Debug)]
pub(super) struct FoundProvider {
    pub(super) provider: Provider,
    pub(super) answer: ProviderReply,
    pub(super) interest: RecvStream,
}

/// A queried peer with its reply, or the reason why there is none.
pub(super) type AskedPeer = (EndpointId, Result<FoundProvider, String>);

impl ProviderConnections {
    /// Asks the nearest connected peers at the same time, except those in `tried`.
    pub(super) fn ask_all(
        self: &Arc<Self>,
        hash: BlobHash,
        hops: u8,
        tried: &BTreeSet<EndpointId>,
    ) -> FuturesUnordered<BoxFuture<'static, AskedPeer>> {
        let mut providers: Vec<Provider> =
            self.all().into_iter().filter(|provider| !tried.contains(&provider.peer)).collect();
        providers.sort_by_key(|provider| (provider.is_relayed, provider.rtt, provider.peer));
        providers.truncate(ASKED_COUNT_MAX);
        let mut all = BTreeSet::new();
        if hops > 0 {
            // Peers that are queried in one round must not query each other.
            all.extend(tried.iter().copied().chain(providers.iter().map(|provider| provider.peer)));
        }
        let question = ProviderQuery { hash, hops, tried: all, purpose: QueryPurpose::Find };
        // A leaf forwards nothing, and must not learn of other nodes.
        let plain = ProviderQuery { hops: 0, tried: BTreeSet::new(), ..question.clone() };
        let leaves = self.leaves_for(hash).into_iter().filter(|leaf| !tried.contains(&leaf.peer));
        let leaves = leaves.take(ASKED_COUNT_MAX).map(|leaf| (leaf, &plain));
        let ask = |(provider, question): (Provider, &ProviderQuery)| -> BoxFuture<'static, AskedPeer> {
            let (this, question) = (Arc::clone(self), question.clone());
            Box::pin(async move { (provider.peer, this.ask(provider, question).await) })
        };
        providers.into_iter().map(|provider| (provider, &question)).chain(leaves).map(ask).collect()
    }

    /// Asks the nearest peers of this site, except those in `skipped`, whether they fetch a blob from another site.
    pub(super) async fn ask_site(&self, hash: BlobHash, skipped: &BTreeSet<EndpointId>) -> Vec<AskedPeer> {
        let mut near = self.all();
        near.retain(|provider| !provider.is_far && !skipped.contains(&provider.peer));
        near.sort_by_key(|provider| (provider.rtt, provider.peer));
        near.truncate(ASKED_COUNT_MAX);
        let question = &ProviderQuery { hash, hops: 0, tried: BTreeSet::new(), purpose: QueryPurpose::Turn };
        let ask =
            |provider: Provider| async move { (provider.peer, self.ask(provider, question.clone()).await) };
        join_all(near.into_iter().map(ask)).await
    }

    async fn ask(&self, provider: Provider, question: ProviderQuery) -> Result<FoundProvider, String> {
        // Giving up on a busy peer of the site would put a second copy of the blob on the far link.
        let hops = question.hops.max((question.purpose == QueryPurpose::Turn).into());
        let timeout = ANSWER * (1 + 2 * u32::from(hops));
        let (bytes, interest) = self.exchange(provider.peer, &question, timeout).await?;
        Ok(FoundProvider { provider, answer: ProviderReply::read(&bytes)?, interest })
    }

    /// Sends an order to a peer. Returns `None` if it does not reply. The timeout doubles with each of the earlier `failures`,
    /// because the peer may be overloaded.
    pub(super) async fn order(
        &self,
        peer: EndpointId,
        hash: BlobHash,
        order: CopyOrder,
        failures: u32,
    ) -> Option<CopyState> {
        let question =
            ProviderQuery { hash, hops: 0, tried: BTreeSet::new(), purpose: QueryPurpose::Order(order) };
        let (bytes, _) = self.exchange(peer, &question, timeout_after(failures)).await.ok()?;
        Some(CopyState::read(&bytes))
    }

    /// Tells a peer whether this node has a blob, and asks whether the peer has it. The timeout is that of an order.
    pub(super) async fn compare(
        &self,
        peer: EndpointId,
        hash: BlobHash,
        is_here: bool,
        failures: u32,
    ) -> Option<ProviderReply> {
        let question = ProviderQuery {
            hash,
            hops: 0,
            tried: BTreeSet::new(),
            purpose: QueryPurpose::Survey { sender_has: is_here },
        };
        let (bytes, _) = self.exchange(peer, &question, timeout_after(failures)).await.ok()?;
        ProviderReply::read(&bytes).ok()
    }

    async fn exchange(
        &self,
        peer: EndpointId,
        question: &ProviderQuery,
        timeout: Duration,
    ) -> Result<([u8; ANSWER_BYTES], RecvStream), String> {
        let asking = |mut send: SendStream, mut recv: RecvStream| async move {
            let mut bytes = [0; ANSWER_BYTES];
            send.write_all(&question.bytes()).await.map_err(|error| error.to_string())?;
            send.finish().map_err(|error| error.to_string())?;
            recv.read_exact(&mut bytes).await.map_err(|error| error.to_string())?;
            Ok((bytes, recv))
        };
        self.query(peer, timeout, asking).await
    }

    /// Returns the connected peers that have all or a part of the blob.
    pub(super) async fn list(self: &Arc<Self>, hash: BlobHash) -> Vec<BlobProvider> {
        let asked = self.ask_all(hash, 0, &BTreeSet::new());
        let slowest = self.peers_for(hash).into_iter().map(|peer| self.round_trip(peer)).max();
        let end = tokio::time::Instant::now() + allowance(HOLDERS, slowest.unwrap_or_default());
        let asked = asked.take_until(tokio::time::sleep_until(end));
        let provider = |(peer, found): AskedPeer| {
            let answer = found.ok()?.answer;
            let state = match (answer.has, answer.size) {
                (Availability::Nothing | Availability::Contending, _) => return None,
                (Availability::Whole, Some(size)) => BlobState::Complete { size },
                (_, size) => BlobState::Partial { size, have_bytes: answer.have_bytes },
            };
            Some(BlobProvider { peer, state })
        };
        let mut providers: Vec<BlobProvider> =
            asked.filter_map(|asked| std::future::ready(provider(asked))).collect().await;
        providers.sort_by_key(|provider| provider.peer);
        providers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_survive_encoding_and_decoding() {
        for has in [Availability::Nothing, Availability::Part, Availability::Growing, Availability::Whole] {
            let answer = ProviderReply { has, size: Some(1 << 40), have_bytes: 77, busy: 300 };
            assert_eq!(ProviderReply::read(&answer.bytes()), Ok(answer));
        }
        let unknown = ProviderReply { has: Availability::Growing, size: None, have_bytes: 0, busy: 0 };
        assert_eq!(ProviderReply::read(&unknown.bytes()), Ok(unknown));
        assert!(ProviderReply::read(&[9; ANSWER_BYTES]).is_err());
        assert!(ProviderReply::read(&ProviderReply { has: Availability::Whole, ..unknown }.bytes()).is_err());
    }

    #[test]
    fn a_query_names_a_limited_number_of_peers() {
        let tried = (0..=255).map(|number| EndpointId([number; 32])).collect();
        let bytes =
            ProviderQuery { hash: BlobHash([7; 32]), hops: 2, tried, purpose: QueryPurpose::Find }.bytes();
        assert_eq!(bytes.len(), QUESTION_BYTES_MIN + 32 * TRIED_COUNT_MAX);
        assert_eq!(bytes[32..34], [2, 64]);
    }
}
