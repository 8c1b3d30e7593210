//! The start of a node's core: makes its engine and its writer from a store.
//!
//! The node, the simulator and the rigs all start here, so that tests run the same order as a real start.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::clock::{ClockReading, ClockRule, ClockState};
use crate::document::Thresholds;
use crate::id::{DocId, EndpointId};
use crate::index::fingerprints::Fingerprints;
use crate::limits;
use crate::membership::{LeafStanding, MemberList, MemberRights};
use crate::presence::LocalNode;
use crate::scope::{Collections, LinkScopes};
use crate::store::{SavedDocument, Store, StoreError, remember_key};
use crate::sync::gossip::Gossip;
use crate::sync::{Engine, StartOptions};
use crate::take::Take;
use crate::write::{self, DocumentWriter, FormerKeys, MarkerAuthority, QueueRule, WriteQueue};

/// The settings of a node that its store does not have.
#[derive(Debug)]
pub struct NodeSetup {
    /// The key of the node.
    pub id: EndpointId,
    /// The first half of the actor. It must be random and new in each run, or two changes can get the same number.
    pub actor: [u8; 8],
    /// Makes the jitter of retries differ between nodes.
    pub seed: u64,
    /// The clocks of the machine.
    pub reading: ClockReading,
    /// What the node publishes about itself. With `None`, it only forwards the records of other nodes, and reports no leaves.
    pub presence: Option<LocalNode>,
    /// The stored member list, with the keys of the node. `None` only in tests without handshakes.
    pub members: Option<Arc<MemberList>>,
    /// The rights of the node.
    pub rights: MemberRights,
    /// The rights of its clients, if a group narrows those of the node.
    pub present_rights: Option<MemberRights>,
    /// What a leaf has of its group. With `None`, the node asks no hub.
    pub standing: Option<LeafStanding>,
    /// Signs and accepts purge markers. With `None`, the node does neither.
    pub authority: Option<Arc<dyn MarkerAuthority>>,
    /// The overlay, and the size of the largest formation without it. With `None`, the node connects to all peers.
    pub gossip: Option<(Box<dyn Gossip>, usize)>,
    /// Whether relays are available. Then the node dials discovered peers even without an address.
    pub is_relayed: bool,
    /// Which collections the node exchanges with which peers.
    pub link_scopes: LinkScopes,
    /// The peers that are always connected.
    pub kept: BTreeSet<EndpointId>,
    /// Most leaves that the node accepts.
    pub leaves_count_max: usize,
    /// The sync interval of a leaf, in milliseconds. With 0, it stays connected. With `None`, its group decides.
    pub sync_interval_ms: Option<u64>,
    /// What [`Engine::interval_note`] returned at the end of the last run.
    pub interval_note: Vec<u8>,
    /// The fewest writes in a keyspace that a leaf sends as a backlog. Simulations have fewer documents than real nodes.
    pub backlog_count_min: u64,
    /// The fewest frames of leaves in a second from which a hub coalesces their writes. Simulations have fewer writes, too.
    pub coalescing_count_min: usize,
    /// The configured collections. A list that an admin has set since this one was configured wins.
    pub take: Take,
    /// The time of the engine's clock at which the node begins to catch up, and what it waits for. With `None`, it is ready at once.
    pub catch_up: Option<(u64, StartOptions)>,
    /// Limit for the memory of loaded documents, in bytes.
    pub cache_bytes: usize,
    /// The sizes at which documents change their form.
    pub thresholds: Thresholds,
    /// What a simulated node leaves out.
    pub omissions: Omissions,
}

/// What a simulated node leaves out, to show that a check notices it. A real node omits nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct Omissions {
    /// The writer ignores the rights of its node.
    pub rights: bool,
    /// A rule that the queue of the writer does not follow.
    pub queue: Option<QueueRule>,
    /// A rule for unsent writes that the node does not follow.
    pub clock: Option<ClockRule>,
}

impl NodeSetup {
    /// Returns the setup of a node without keys, presence and gossip, which takes all collections. `seed` also makes the actor.
    #[must_use]
    pub fn new(id: EndpointId, seed: u64) -> Self {
        Self {
            id,
            actor: seed.to_be_bytes(),
            seed,
            reading: ClockReading::default(),
            presence: None,
            members: None,
            rights: MemberRights::ALL,
            present_rights: None,
            standing: None,
            authority: None,
            gossip: None,
            is_relayed: false,
            link_scopes: LinkScopes::default(),
            kept: BTreeSet::new(),
            leaves_count_max: limits::LEAVES_COUNT_DEFAULT,
            sync_interval_ms: None,
            interval_note: Vec::new(),
            backlog_count_min: crate::read::BACKLOG_COUNT_MIN,
            coalescing_count_min: crate::sync::COALESCING_FRAMES_COUNT_MIN,
            take: Take::ALL,
            catch_up: None,
            cache_bytes: limits::DOCUMENT_CACHE_BYTES_MAX,
            thresholds: Thresholds::DEFAULT,
            omissions: Omissions::default(),
        }
    }
}

/// What a start needs from the files beside the store.
pub trait StartFiles {
    /// Returns the fingerprints of the store. A file that has them saves reading the heads of all documents. Without one, pass `sets`
    /// on to [`Fingerprints::load`].
    ///
    /// # Errors
    /// When the store fails.
    fn fingerprints(&mut self, store: &dyn Store, sets: &[&Collections]) -> Result<Fingerprints, StoreError>;
    /// Reports a document that has lost a forged purge marker.
    fn forgery_removed(&self, _doc: &DocId) {}
    /// Durably saves a document that must leave the store, because its markers cannot be checked for this reason.
    ///
    /// # Errors
    /// When the document cannot be saved. The start then fails, so that it is not lost.
    fn keep_unverified(&self, saved: &SavedDocument, reason: &str) -> Result<(), StoreError> {
        Err(StoreError::Io { operation: format!("keep {}", saved.doc), reason: reason.to_owned() })
    }
    /// Returns the lowest sequence number for the changes of this run. `now_ms` is the time of the node.
    fn first_seq(&mut self, _last_seq: u64, _now_ms: u64) -> u64 {
        0
    }
}

/// A node in memory has no files, except perhaps its fingerprints.
impl StartFiles for Option<Fingerprints> {
    fn fingerprints(&mut self, store: &dyn Store, sets: &[&Collections]) -> Result<Fingerprints, StoreError> {
        self.take().map_or_else(|| Fingerprints::load(store, sets), Ok)
    }
}

/// The core of a node that has no connections yet.
#[derive(Debug)]
pub struct NodeCore<C = (), G = ()> {
    /// The sync engine.
    pub engine: Engine,
    /// The writer. It needs a first turn, also without a write.
    pub queue: WriteQueue<C, G>,
    /// The first state of the node's time. Each later one is an [`Effect::Clock`](crate::sync::io::Effect::Clock).
    pub clock: ClockState,
    /// The collections that the node takes.
    pub take: Take,
}

/// Starts the core of a node.
///
/// # Errors
/// When the store or one of the files fails. The node must not start then.
pub fn open<C, G>(
    store: &dyn Store,
    setup: NodeSetup,
    files: &mut dyn StartFiles,
) -> Result<NodeCore<C, G>, StoreError> {
    let NodeSetup { id, rights, reading, omissions, .. } = setup;
    let keyring = setup.members.as_ref().map(|list| list.keyring());
    // First, because this changes heads, and because the indexes of the writer record that the check is done.
    if let Some(keyring) = keyring {
        let keep = |saved: &SavedDocument, reason: &str| files.keep_unverified(saved, reason);
        write::remove_forgeries(store, keyring, |doc| files.forgery_removed(doc), keep)?;
    }
    let hub_list = setup.members.iter().filter(|_| !rights.are_limited());
    let fingerprints =
        files.fingerprints(store, &Vec::from_iter(hub_list.flat_map(|list| list.permitted_sets())))?;
    // A node must start with a full disk, too. The next start tries again.
    let _ = remember_key(store, id.tag());
    let _ = keyring.map(|keyring| FormerKeys::read(store, keyring)?.remember(store));

    let mut engine = Engine::new(id, fingerprints, setup.seed);
    let has_secret = keyring.is_none_or(|keyring| keyring.secrets().next().is_some());
    let clock = engine.load_clock(store, has_secret, reading)?;
    let mut writer = DocumentWriter::new(store, write::actor(setup.actor, id.tag()))?
        .with_cache_bytes(setup.cache_bytes)
        .with_thresholds(setup.thresholds)
        .omitting(omissions.clock)
        .with_rights(if omissions.rights { MemberRights::ALL } else { rights.clone() });
    if let Some(authority) = setup.authority {
        writer = writer.with_marker_authority(authority);
    }
    // Before the list of collections, because a gap for readers takes a sequence number.
    let first_seq = files.first_seq(writer.last_seq(), clock.at(reading).now_ms);
    let mut writer = writer.with_first_seq(first_seq);
    let order = writer.configure_take(store, setup.take)?;
    let take = order.take.clone();

    if omissions.clock == Some(ClockRule::Floor) {
        engine.omit_floor();
    }
    engine.load_rules(store)?;
    engine.count_withdrawn(setup.present_rights.unwrap_or_else(|| rights.clone()), rights.clone());
    engine.set_take(order);
    engine.load_sync_checkpoints(store)?;
    engine.load_backlog(store, setup.backlog_count_min)?;
    if let Some(me) = setup.presence {
        engine.report_as(me.name.clone());
        engine.answer_as(me.name.clone());
        engine = engine.announcing(me);
    }
    if let Some((gossip, max_peers)) = setup.gossip {
        engine = engine.with_gossip(gossip, max_peers);
    }
    engine.set_relayed(setup.is_relayed);
    engine.set_link_scopes(setup.link_scopes);
    engine.coalesce_from(setup.coalescing_count_min);
    engine.keep(setup.kept);
    engine.set_leaves_count_max(setup.leaves_count_max);
    // After gossip and the kept peers, because limited rights turn these off.
    if let Some(list) = setup.members {
        engine.set_members(list, rights);
    }
    if let Some(standing) = setup.standing {
        engine.set_standing(standing);
    }
    engine.set_sync_interval(setup.sync_interval_ms);
    engine.interval_told(&setup.interval_note);
    // After the rights, because a leaf waits for other things than a hub.
    if let Some((now_ms, options)) = setup.catch_up {
        engine.begin_catch_up(now_ms, options);
    }
    Ok(NodeCore { engine, queue: WriteQueue::new(writer, omissions.queue), clock, take })
}
