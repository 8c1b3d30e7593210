//! Inputs and outputs of the [`Engine`](crate::sync::Engine).
//!
//! An [`Input`] is an event that has happened. An [`Effect`] is an order that the caller carries out. All times are
//! milliseconds of the engine's clock: a monotonic clock that the caller reads.

mod dial;

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;

use crate::clock::ClockState;
use crate::fleet::ReceiptDraft;
use crate::heads::Heads;
use crate::id::{ConnId, DocId, EndpointId, NodeName};
use crate::latest::{RowNote, SharedRows};
use crate::membership::{Admission, LeafStanding, ListRecord, MemberRecord, TrialOrder, TrialResult};
use crate::parts::{PartReply, PartWork};
use crate::presence::PathStats;
use crate::read::{ReadReply, ReadRequest, WithdrawalRead};
use crate::shares::ShareNews;
use crate::store::DocumentChange;
use crate::sync::violations::Violation;
use crate::take::{EvictResult, EvictStep, TakeOrder};
use crate::wire::{ChangesFrame, DeliveryReceipt, FileKey, Frame, Hello, LeafHealth, LeafReport};
use crate::withdrawn::WithdrawalNews;
use crate::write::{Source, WriteHost, WriteOp, WriteOptions, WriteOutcome, WriteRequest, WriterNews};

pub use crate::id::Distance;
pub use dial::DialError;

/// The devices with a file that a hub waits for. Each has the keys of its files that the hub has received and then lost.
pub type MissingFiles = BTreeMap<NodeName, Vec<FileKey>>;

/// An event that the engine processes.
#[derive(Debug)]
#[non_exhaustive]
pub enum Input {
    /// Time has passed, see [`Engine::next_wakeup`](crate::sync::Engine::next_wakeup).
    Tick,
    /// The distance of a peer was estimated from its name and addresses. Comes before [`Input::Discovered`].
    Located {
        /// The peer that discovery found.
        peer: EndpointId,
        /// The distance that a connection is expected to have.
        distance: Distance,
    },
    /// Discovery found a peer, or new addresses of a known peer.
    Discovered {
        /// The peer that discovery found.
        peer: EndpointId,
        /// The name, if discovery knows it.
        name: Option<NodeName>,
        /// Addresses to dial.
        addresses: Vec<SocketAddr>,
    },
    /// No source of discovery lists the peer any longer.
    Forgotten {
        /// The peer that disappeared.
        peer: EndpointId,
    },
    /// An admin has said that a peer is gone permanently. This has no effect while it is connected, or listed by discovery.
    Dismissed {
        /// The peer to drop.
        peer: EndpointId,
    },
    /// This node has lost one of its own addresses.
    ///
    /// The engine cannot know which connections used the address. It dials all connected peers, and the new connections
    /// replace the old ones.
    AddressLost,
    /// The network of this node was switched on, or this node has gained an address.
    Online,
    /// A dial failed.
    DialFailed {
        /// The peer that was dialed.
        peer: EndpointId,
        /// The cause.
        error: DialError,
    },
    /// The handshake has refused the leaf with this valid record, because its version is too old.
    LeafTooOld(Box<MemberRecord>),
    /// An admin has given these records to this node.
    Members(Vec<ListRecord>),
    /// A leaf asks this node, or the question of this node has ended.
    Group(GroupInput),
    /// A connection passed the handshake.
    Connected {
        /// The new connection.
        conn: ConnId,
        /// The peer at the other end.
        peer: EndpointId,
        /// Name and incarnation of the peer.
        hello: Hello,
        /// Whether this node dialed.
        dialed: bool,
        /// Address of the peer.
        address: Option<SocketAddr>,
        /// The distance on which both ends have agreed: near or far.
        distance: Distance,
        /// The record that makes the peer a member, and the state of both member lists.
        admission: Box<Admission>,
    },
    /// A frame arrived.
    Received {
        /// The connection on which the frame arrived.
        conn: ConnId,
        /// The decoded frame.
        frame: Frame,
    },
    /// Data of earlier [`Effect::Send`]s has left this process.
    Sent {
        /// The connection that sent the data.
        conn: ConnId,
        /// Size of the data, calculated with [`crate::limits::frame_cost_bytes`].
        bytes: usize,
    },
    /// A connection has ended.
    Closed {
        /// The connection that ended.
        conn: ConnId,
        /// The cause.
        why: Disconnect,
    },
    /// All changes of a commit that is under way. Peers get them at once, and so do not wait for this node's disk. The next
    /// [`Input::Committed`] must be for this commit. Its changes are not sent again.
    Writing(Vec<(DocId, Bytes)>),
    /// A commit has finished, with these results.
    Committed(Vec<WriteOutcome>),
    /// Documents with these new heads are in the store, although their commit has failed.
    Unreported(Vec<(DocumentChange, Heads)>),
    /// The writer takes other collections from now on.
    Take(TakeOrder),
    /// An [`Effect::Evict`] has finished.
    EvictDone(EvictStep, EvictResult),
    /// An [`Effect::Withdrawal`] has finished.
    Withdrawal(WithdrawalNews),
    /// Rows have left the store, because they were deleted or expired long enough; or documents that a leaf has dropped.
    Ended(Vec<DocId>),
    /// The writer has corrected the dates of unsent writes.
    Dated(u64),
    /// The disk has refused that correction. Rows wait for [`Input::Dated`], but other documents do not.
    Undated(u64),
    /// An [`Effect::Read`] has finished.
    ReadDone {
        /// The connection that gets the answer.
        conn: ConnId,
        /// The data to send.
        answer: Box<ReadReply>,
    },
    /// An [`Effect::Parts`] has finished with a result.
    PartsDone {
        /// The connection of the work.
        conn: ConnId,
        /// The result.
        reply: PartReply,
    },
    /// No packet has arrived on a connection for unusually long. The connection stays open.
    Silent {
        /// The silent connection.
        conn: ConnId,
    },
    /// Packets arrive again on a silent connection.
    Heard {
        /// The connection that recovered.
        conn: ConnId,
    },
    /// The path of a connection was measured.
    Measured {
        /// The measured connection.
        conn: ConnId,
        /// Path, round-trip time and packet loss.
        measure: PathStats,
    },
    /// This hub has read the reports of leaves from its disk.
    Reports(Vec<LeafReport>),
    /// The state of this leaf has changed. The engine decides whether and when its hub learns that.
    Health(Arc<LeafHealth>),
    /// A file has become complete on this node, or a complete one was deleted.
    FilesChanged,
    /// This hub waits for a file of each of these devices, and of no others.
    FilesMissing(MissingFiles),
    /// An [`Effect::FinishFiles`] has finished.
    FilesFinished {
        /// The connection to the hub.
        conn: ConnId,
    },
    /// The first client of this leaf begins to wait for a hub, or the last one has stopped. A sleeping leaf connects, and stays.
    HubNeeded(bool),
    /// An [`Effect::Receipt`] has finished.
    ReceiptDone {
        /// The connection to the hub.
        conn: ConnId,
        /// The result of [`ReceiptDraft::complete`].
        receipt: DeliveryReceipt,
    },
    /// A leaf has used up its share of this hub, or has space again.
    Share(ShareNews),
    /// Whether the store takes no further document, because it is full or keeps failing.
    Full(bool),
    /// A caller starts to wait for other nodes. The wait lasts until [`Input::CancelWait`].
    Wait {
        /// Unique number of the wait.
        wait: u64,
        /// What the caller waits for.
        what: WaitFor,
    },
    /// A caller has stopped waiting.
    CancelWait {
        /// Number of the wait.
        wait: u64,
    },
    /// This node stops soon, so peers get what they lack now. See [`Engine::is_drained`](crate::sync::Engine::is_drained).
    Drain,
}

/// A caller with one thread can collect the inputs of a step, and pass them to the engine afterward.
impl WriteHost for Vec<Input> {
    fn writing(&mut self, changes: Vec<(DocId, Bytes)>) {
        self.push(Input::Writing(changes));
    }
}

impl From<WriterNews> for Input {
    fn from(news: WriterNews) -> Self {
        match news {
            WriterNews::Committed(outcomes) => Self::Committed(outcomes),
            WriterNews::Unreported(documents) => Self::Unreported(documents),
            WriterNews::Ended(docs) => Self::Ended(docs),
            WriterNews::Dated(dating) => Self::Dated(dating),
            WriterNews::Undated(dating) => Self::Undated(dating),
            WriterNews::Share(news) => Self::Share(news),
            WriterNews::Full(is_full) => Self::Full(is_full),
            WriterNews::Take(order) => Self::Take(order),
            WriterNews::EvictDone(step, result) => Self::EvictDone(step, result),
        }
    }
}

/// What a caller waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitFor {
    /// Acks of peers that have these heads of a document on disk, see [`Engine::holding`](crate::sync::Engine::holding).
    Document {
        /// The document to acknowledge.
        doc: DocId,
        /// The heads to acknowledge.
        heads: Heads,
    },
    /// This node has the access rule that each connected peer has for a collection, see
    /// [`Engine::has_rule`](crate::sync::Engine::has_rule).
    Rule {
        /// The collection.
        collection: String,
    },
    /// All connected peers are in sync, see [`Engine::is_in_step`](crate::sync::Engine::is_in_step).
    Sync,
    /// Like `Sync`, but without the collections that wait for a setting which the hub of this leaf has lost.
    Comparison,
}

/// Why a connection has ended, or why this node closes it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Disconnect {
    /// Graceful disconnect: the closing node stops.
    Goodbye,
    /// Another connection between the same nodes is in use.
    Duplicate,
    /// The formation is large, and the two nodes have other neighbors.
    NotNeeded,
    /// The closing node takes or sends other collections from now on, and connects again.
    OtherCollections,
    /// A hub does not take a leaf now, or a leaf has another hub. Has the cause.
    Unavailable(String),
    /// A hub takes no leaves until its start is complete. Has what it waits for.
    Starting(String),
    /// Another process uses the name of the node that is disconnected.
    DuplicateIdentity,
    /// The key of the node that is disconnected is revoked.
    Revoked,
    /// The peer violated the protocol.
    Violation {
        /// The kind of violation.
        kind: Violation,
        /// The cause, for logs and status output.
        reason: String,
    },
    /// Any other cause, such as a timeout, or violations on earlier connections.
    Other(String),
}

/// An order of the engine.
#[derive(Debug)]
pub enum Effect {
    /// Pass the note to [`WriteQueue::take_note`](crate::write::WriteQueue::take_note).
    Rows(RowNote),
    /// Compute the time from this state from now on, also for the changes of later effects. The writer needs a
    /// [turn](crate::write::WriteQueue::step) with it.
    Clock(ClockState),
    /// Connect to a peer. The result is [`Input::Connected`] or [`Input::DialFailed`].
    Dial {
        /// The peer to dial.
        peer: EndpointId,
        /// Addresses to try.
        addresses: Vec<SocketAddr>,
    },
    /// Send an encoded frame. [`Input::Sent`] reports when the frame has left.
    Send {
        /// The connection to use.
        conn: ConnId,
        /// The encoded frame.
        frame: Bytes,
    },
    /// Close a connection.
    Close {
        /// The connection to close.
        conn: ConnId,
        /// The reason that the peer gets.
        reason: Disconnect,
    },
    /// Commit changes of a peer. The result is [`Input::Committed`].
    Merge {
        /// The connection on which the changes arrived.
        conn: ConnId,
        /// The peer that sent the changes.
        from: NodeName,
        /// The rows that the peer once had.
        met: Arc<SharedRows>,
        /// Whether purge markers among the changes need no check.
        is_authority: bool,
        /// The documents with markers among the changes, if the peer is a device that may not read them.
        one_way: HashSet<DocId>,
        /// The changes to commit.
        changes: ChangesFrame,
        /// Whether the changes wait for the next commit, at the latest that of [`Effect::Commit`].
        may_wait: bool,
    },
    /// Commit the changes that wait: pass [`PeerWrites::default`](crate::write::PeerWrites) on, in the order of [`Effect::Merge`].
    Commit,
    /// Give documents of this leaf the version of its hub, in the order of [`Effect::Merge`]. The result is [`Input::Committed`].
    Replace(Vec<WriteRequest>),
    /// Read documents from the store for a peer. The result is [`Input::ReadDone`].
    Read {
        /// The connection that gets the answer.
        conn: ConnId,
        /// The documents, and what the peer already has.
        requests: Vec<ReadRequest>,
    },
    /// Work on a large change for a far connection. A result is passed back as [`Input::PartsDone`].
    Parts {
        /// The connection that the change crosses.
        conn: ConnId,
        /// The work to run.
        work: PartWork,
    },
    /// Add the files to a receipt of this leaf. The result is [`Input::ReceiptDone`].
    Receipt {
        /// The connection to the hub.
        conn: ConnId,
        /// The receipt so far.
        draft: ReceiptDraft,
    },
    /// The hub has lost these files of this leaf, which must offer them again.
    OfferFiles(Vec<FileKey>),
    /// This leaf is about to hang up: try once to fetch and deliver each file that waits. The result is [`Input::FilesFinished`].
    FinishFiles {
        /// The connection to the hub.
        conn: ConnId,
    },
    /// Do a step of an eviction. The result is [`Input::EvictDone`], in the order of the commits.
    Evict(EvictStep),
    /// Read for the removal of withdrawn documents. The result is [`Input::Withdrawal`].
    Withdrawal(Box<WithdrawalRead>),
    /// Report an event to subscribers.
    Notify(Event),
    /// Asks a hub for the invitation of this leaf. Ends in [`GroupInput::Answered`].
    Ask {
        /// The hub. Another key at its addresses can answer, too.
        hub: EndpointId,
        /// Empty if only a relay reaches the hub.
        addresses: Vec<SocketAddr>,
    },
    /// Asks at the open addresses of an order, and over a relay if none works. Ends in [`GroupInput::Tried`], unless a further one
    /// replaces it.
    TryHubs(TrialOrder),
    /// Answers a [`GroupInput::Question`].
    Answer {
        /// The number of the question.
        id: u64,
        /// The bytes for the leaf.
        answer: Vec<u8>,
    },
}

/// Returns the requests for the fields of an [`Effect::Merge`].
#[must_use]
pub fn merge_requests(
    conn: ConnId,
    from: NodeName,
    met: Arc<SharedRows>,
    is_authority: bool,
    one_way: &HashSet<DocId>,
    ChangesFrame { repair, audience, documents }: ChangesFrame,
) -> Vec<WriteRequest> {
    let source = Source::Peer { conn, name: from, audience: audience.into(), repair, met, is_authority };
    let request = |(doc, chunks)| {
        let request = WriteRequest::new(doc, WriteOp::Merge(chunks), source.clone());
        match one_way.contains(&request.doc) {
            true => request.with(WriteOptions { is_one_way: true, ..WriteOptions::default() }),
            false => request,
        }
    };
    documents.into_iter().map(request).collect()
}

/// An event for operators and subscribers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A peer has connected.
    PeerConnected {
        /// The peer's endpoint id.
        peer: EndpointId,
        /// The peer's name.
        name: NodeName,
        /// Known addresses of the peer.
        addresses: Vec<SocketAddr>,
    },
    /// A peer has disconnected.
    PeerDisconnected {
        /// The peer's endpoint id.
        peer: EndpointId,
        /// The peer's name.
        name: NodeName,
        /// The cause, for logs and status output.
        reason: String,
    },
    /// This node rejects a document from a peer. Other documents of the peer are not affected.
    Quarantined {
        /// The peer that sent the document.
        peer: NodeName,
        /// The rejected document.
        document: DocId,
        /// The cause, for logs and status output.
        reason: String,
        /// Size of the rejected changes, in bytes.
        bytes: u64,
    },
    /// This node has learned that a key is revoked.
    Revoked {
        /// The node that is locked out.
        node: PeerRef,
        /// Whether this node has closed a connection to it.
        was_connected: bool,
    },
    /// A member has made two different changes with the same sequence number. The document's history remains
    /// split until an admin repairs it.
    Contradiction {
        /// The document.
        document: DocId,
        /// The node that both changes name as their author, if it is known.
        author: Option<NodeName>,
        /// The peer that has the other change.
        peer: NodeName,
    },
    /// A document cannot be sent to a peer. Reported once for each version of the document.
    Unsendable {
        /// The peer that is missing the document.
        peer: NodeName,
        /// The document that cannot be sent.
        document: DocId,
        /// The cause, for logs and status output.
        reason: String,
    },
    /// Another process runs with this node's name and secret.
    DuplicateIdentity {
        /// How the other process was detected.
        detail: String,
    },
    /// No other process has used this node's name for [`IDENTITY_QUIET_MS`](crate::limits::IDENTITY_QUIET_MS). Follows
    /// after [`Event::DuplicateIdentity`].
    IdentityUnique,
    /// A node can no longer be reached over any chain of links.
    NodeUnreachable {
        /// The unreachable node.
        node: PeerRef,
        /// Start of the outage, on the engine's clock.
        since_ms: u64,
    },
    /// A node that was unreachable, had left or was unknown is now reachable.
    NodeReachable {
        /// The reachable node.
        node: PeerRef,
        /// Length of the outage, in milliseconds. `None` if the node is new or had left.
        after_ms: Option<u64>,
    },
    /// A node has disconnected gracefully.
    NodeLeft {
        /// The node that left.
        node: PeerRef,
    },
    /// Nodes became unreachable at about the same time. They have stopped, or the network is partitioned.
    Partition {
        /// The lost nodes, at most [`PARTITION_NAMES_MAX`](crate::limits::PARTITION_NAMES_MAX).
        nodes: Vec<PeerRef>,
        /// Number of lost nodes.
        count: usize,
        /// Start of the first outage, on the engine's clock.
        since_ms: u64,
        /// Number of other nodes that are reachable now.
        reachable: usize,
        /// Number of all nodes that are unreachable now.
        unreachable: usize,
    },
    /// Unreachable nodes are reachable again.
    Healed {
        /// The found nodes, at most [`PARTITION_NAMES_MAX`](crate::limits::PARTITION_NAMES_MAX).
        nodes: Vec<PeerRef>,
        /// Number of found nodes.
        count: usize,
        /// Length of the longest outage, in milliseconds.
        after_ms: u64,
        /// Number of other nodes that are reachable now.
        reachable: usize,
        /// Number of all nodes that are unreachable now.
        unreachable: usize,
    },
}

/// A node in an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerRef {
    /// The node's endpoint id.
    pub node: EndpointId,
    /// The node's name.
    pub name: NodeName,
}

/// The events of the question that a leaf asks a hub, outside any session.
#[derive(Debug)]
pub enum GroupInput {
    /// A device asks. It can be a stranger.
    Question {
        /// The number for [`Effect::Answer`].
        id: u64,
        /// The key that TLS has proved.
        key: EndpointId,
        /// The same number for all devices at one address.
        origin: u64,
        /// That address; `None` through a relay.
        address: Option<IpAddr>,
        /// The bytes of the device.
        question: Vec<u8>,
    },
    /// An [`Effect::TryHubs`] has found its first way, or has ended.
    Tried {
        /// What is known now.
        result: TrialResult,
        /// Whether it has ended.
        is_last: bool,
    },
    /// An [`Effect::Ask`] has ended.
    Answered {
        /// The hub of that effect.
        hub: EndpointId,
        /// The standing that this leaf has on disk now; `None` if it must restart to use it.
        result: Result<Option<LeafStanding>, DialError>,
    },
}
