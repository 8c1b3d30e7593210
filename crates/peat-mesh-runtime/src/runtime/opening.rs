//! The first step of a start: opens the data folder, and loads the engine and the document writer from it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use peat_mesh_core::membership::MemberList;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::Engine;
use peat_mesh_core::take::Take;
use peat_mesh_core::write::{self, DocumentWriter, FormerKeys};
use tracing::{debug, warn};

use super::{StartError, folder, member_file, memory_limit};
use crate::config::Config;
use crate::identity::Identity;
use crate::node::lives::Lives;
use crate::node::{KnownRules, NodeClock};
use crate::store::RedbStore;

/// What a node has from its data folder.
pub(super) struct OpenedFolder {
    pub(super) folder: PathBuf,
    pub(super) database: Arc<RedbStore>,
    pub(super) list: Arc<MemberList>,
    pub(super) engine: Engine,
    pub(super) clock: Arc<NodeClock>,
    pub(super) document_writer: DocumentWriter,
    pub(super) lives: Lives,
    pub(super) take: Take,
    pub(super) known_rules: KnownRules,
}

pub(super) fn open(
    config: &Config,
    identity: &Identity,
    started: Instant,
) -> Result<OpenedFolder, StartError> {
    let folder = folder::prepare(&config.data_folder)?;
    let database = RedbStore::open(&folder.join("automerge"))?
        .with_bytes_max(config.store_bytes_max)
        .with_copy_limit(&folder, config.compaction_bytes_max);
    let list = member_file::load(&folder, config.secret.keyring()).map_err(StartError::Members)?;
    let store_id = database.id();
    if let Some(bytes) = memory_limit::read() {
        peat_mesh_core::memory::set_process_limit(bytes);
    }
    write::remove_forgeries(
        &database,
        config.secret.keyring(),
        |doc| {
            warn!(document = %doc, "Removed a purge marker that no present secret has signed; if you had erased the document, do it again");
        },
        |saved, reason| database.keep_unverified(saved, reason),
    )?;
    let fingerprints = database.take_fingerprints()?;
    let database = Arc::new(database);
    let store: Arc<dyn Store> = database.clone();
    // A node must start with a full disk, too. The next start tries again.
    let _ = peat_mesh_core::adoption::remember_key(&*store, identity.endpoint_id().tag());
    let _ = FormerKeys::read(&*store, config.secret.keyring()).and_then(|keys| keys.remember(&*store));
    let actor = write::actor(rand::random(), identity.endpoint_id().tag());
    let mut engine = Engine::new(identity.endpoint_id(), fingerprints, rand::random());
    let clock = Arc::new(NodeClock::default());
    clock.state.send_replace(engine.load_clock(&*store, config.secret.can_sign(), clock.reading())?);
    let document_writer = DocumentWriter::new(&*store, actor)?
        .with_cache_bytes(config.cache_bytes)
        .with_marker_authority(config.secret.keyring().clone())
        .with_rights(identity.keys.rights());
    let last_seq = document_writer.last_seq();
    let now_ms = clock.now_ms().unsigned_abs();
    let lives = Lives::start(&folder.join("automerge"), store_id, last_seq, identity.endpoint_id(), now_ms);
    let mut document_writer = document_writer.with_first_seq(lives.first_seq());
    engine.load_rules(&*store)?;
    let order = document_writer.configure_take(&*store, config.take.clone())?;
    engine.count_hidden(&identity.keys.rights());
    engine.set_take(order.clone());
    engine.load_sync_checkpoints(&*store)?;
    let known_rules = KnownRules::new(!engine.fingerprints().is_empty());
    debug!(
        documents = engine.fingerprints().len(),
        ms = started.elapsed().as_millis() as u64,
        "store opened"
    );
    Ok(OpenedFolder {
        folder,
        database,
        list,
        engine,
        clock,
        document_writer,
        lives,
        take: order.take,
        known_rules,
    })
}
