//! The first step of a start: opens the data folder, and starts the core of the node on it.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::membership::{KeptMembership, MemberList};
use peat_mesh_core::open::{NodeCore, NodeSetup, StartFiles};
use peat_mesh_core::scope::Collections;
use peat_mesh_core::store::{SavedDocument, Store, StoreError};
use peat_mesh_core::sync::StartOptions;
use peat_mesh_core::write::WriteOutcome;
use peat_mesh_core::{DocId, EndpointId};
use peat_mesh_gossip::gossip_for;
use tokio::sync::oneshot;
use tracing::{debug, warn};

use super::{StartError, member_file, presence, sources};
use crate::config::Config;
use crate::files::guard::FolderGuard;
use crate::identity::Identity;
use crate::node::NodeClock;
use crate::node::lives::Lives;
use crate::process_memory;
use crate::store::{RedbStore, StartupProgress};

const STORE_FOLDER: &str = "automerge";

/// What a node has from its data folder.
pub(super) struct OpenedFolder {
    pub(super) database: Arc<RedbStore>,
    pub(super) list: Arc<MemberList>,
    pub(super) core: NodeCore<oneshot::Sender<WriteOutcome>, oneshot::Sender<Vec<WriteOutcome>>>,
    pub(super) clock: Arc<NodeClock>,
    pub(super) lives: Lives,
}

/// The files beside the database.
struct StoreFiles<'a> {
    folder: &'a Path,
    database: &'a RedbStore,
    node: EndpointId,
    lives: Lives,
}

impl StartFiles for StoreFiles<'_> {
    fn fingerprints(&mut self, _: &dyn Store, sets: &[&Collections]) -> Result<Fingerprints, StoreError> {
        self.database.take_fingerprints(sets)
    }

    fn forgery_removed(&self, doc: &DocId) {
        warn!(document = %doc, "Removed a purge marker that no current secret has signed; if you had erased \
            the document, erase it again");
    }

    fn keep_unverified(&self, saved: &SavedDocument, reason: &str) -> Result<(), StoreError> {
        self.database.keep_unverified(saved, reason)
    }

    fn first_seq(&mut self, last_seq: u64, now_ms: u64) -> u64 {
        self.lives = Lives::start(self.folder, self.database.id(), last_seq, self.node, now_ms);
        self.lives.first_seq()
    }
}

pub(super) fn open_store(
    config: &Config,
    guard: &Arc<FolderGuard>,
    progress: &StartupProgress,
) -> Result<RedbStore, StartError> {
    let folder = guard.folder();
    Ok(RedbStore::open_with(&folder.join(STORE_FOLDER), Arc::clone(guard), Some(progress))?
        .with_bytes_max(config.store_bytes_max)
        .with_copy_limit(folder, config.compaction_bytes_max))
}

pub(super) fn open(
    config: &Config,
    identity: &Identity,
    (folder, kept): (&Path, Option<&KeptMembership>),
    incarnation: u64,
    (started, database): (Instant, RedbStore),
) -> Result<OpenedFolder, StartError> {
    let store_folder = folder.join(STORE_FOLDER);
    let list = member_file::load(folder, config.secret.keyring()).map_err(StartError::Members)?;
    if let Some(bytes) = process_memory::limit_bytes() {
        peat_mesh_core::memory::set_process_limit(bytes);
    }
    if config.sync_interval.flatten().is_some() && !identity.keys.rights().is_leaf() {
        warn!("Ignoring PEAT_SYNC_INTERVAL: only a leaf can sleep, so this node stays connected");
    }
    let (node, clock) = (identity.endpoint_id(), Arc::new(NodeClock::default()));
    let setup = NodeSetup {
        actor: rand::random(),
        reading: clock.reading(),
        presence: Some(presence::me(identity.name(), config, incarnation)),
        members: Some(Arc::clone(&list)),
        rights: identity.keys.rights(),
        present_rights: kept.filter(|kept| kept.group().is_some()).map(KeptMembership::present_rights),
        standing: kept.map(KeptMembership::standing),
        authority: Some(config.secret.keyring().clone()),
        gossip: Some(gossip_for(node, config.max_peers)),
        is_relayed: !config.relays.is_empty(),
        link_scopes: config.link_scopes.clone(),
        kept: sources::kept(config, identity),
        leaves_count_max: config.max_leaves,
        sync_interval_ms: config.own_interval_ms(),
        interval_note: kept.map(|_| super::interval_file::read(folder)).unwrap_or_default(),
        take: config.take.clone(),
        catch_up: Some((
            0,
            StartOptions {
                start_alone: config.start_alone,
                is_pod: config.is_pod(),
                is_ephemeral: config.is_ephemeral,
            },
        )),
        cache_bytes: config.cache_bytes,
        ..NodeSetup::new(node, rand::random())
    };
    let mut files =
        StoreFiles { folder: &store_folder, database: &database, node, lives: Lives::new(database.id()) };
    let core = peat_mesh_core::open::open(&database, setup, &mut files)?;
    let lives = files.lives;
    clock.state.send_replace(core.clock);
    debug!(
        documents = core.engine.fingerprints().len(),
        ms = started.elapsed().as_millis() as u64,
        "store opened"
    );
    Ok(OpenedFolder { database: Arc::new(database), list, core, clock, lives })
}
