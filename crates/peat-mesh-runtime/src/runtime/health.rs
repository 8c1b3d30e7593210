//! Measures the health of a leaf for the engine, and stores how far hubs have confirmed its writes.

mod forecast;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use peat_mesh_core::fleet::{HubConfirmation, stranded_writes};
use peat_mesh_core::index::blob_refs::Policies;
use peat_mesh_core::wire::{DeviceProblem, HostName, LeafHealth, SpaceUse, StrandedWrites};
use tokio::sync::watch;
use tracing::{debug, info, warn};

use self::forecast::ForecastWatch;
use super::watchdog::WriterProgress;
use crate::node::Node;
use crate::status::CheckName;
use crate::store::RedbStore;
use crate::tasks::spawn_blocking;

/// Time between two measurements.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// Shortest time between two notes about the same collections. Each costs a commit, and a clean stop writes the last one.
const NOTE_EVERY: Duration = Duration::from_secs(15 * 60);
/// How long the store counts as full after its limit has refused a write, although smaller ones fit.
const REFUSAL_LASTS: Duration = Duration::from_secs(5 * 60);
/// Shortest time between two log lines about expired writes.
const EXPIRED_LOG_EVERY: Duration = Duration::from_secs(60 * 60);
/// Stranded writes are counted again after this many times as long as the last count took.
const RECOUNT_FACTOR: u32 = 1_000;

/// The task of a leaf that measures it.
pub(super) struct HealthMeter {
    pub(super) node: Node,
    pub(super) database: Arc<RedbStore>,
    pub(super) folder: PathBuf,
    pub(super) policies: Policies,
    pub(super) host: Option<HostName>,
    pub(super) own_interval_ms: Option<u64>,
    pub(super) writer: Arc<WriterProgress>,
    pub(super) confirmations: watch::Receiver<Option<Arc<HubConfirmation>>>,
    pub(super) health: watch::Sender<Option<Arc<LeafHealth>>>,
}

/// What the meter keeps between two measurements.
#[derive(Default)]
struct MeterState {
    /// The last stored confirmation, and when that was.
    noted: Option<(Arc<HubConfirmation>, Instant)>,
    /// The last count, and until when it is used.
    stranded: Option<(Vec<StrandedWrites>, Instant)>,
    /// The expired writes that the log need not name, and when it has last named some.
    expired_count: u64,
    expired_logged: Option<Instant>,
    /// Whether the log has warned about the present lost writes.
    has_logged_loss: bool,
    forecast: ForecastWatch,
    limit_refusals_count: u64,
    /// When the limit was last seen to refuse a write; `None` once there is space again.
    refused_at: Option<Instant>,
    /// The warning about a ttl that the log has last had.
    short_ttl: Option<String>,
    /// The same for the cause of an unfinished sync.
    unfinished: Option<String>,
}

impl HealthMeter {
    /// Ends when the node stops.
    pub(super) async fn run(self) {
        let stopping = self.node.shared().stopping.clone();
        let state = MeterState { expired_count: self.node.expired_writes_count(), ..MeterState::default() };
        let mut parts = (self, state);
        loop {
            parts.1.forecast.read_if_due(&parts.0.node).await;
            let step = spawn_blocking(move || {
                parts.0.step(&mut parts.1);
                parts
            });
            let Ok(next) = step.await else { return };
            parts = next;
            if stopping.run_until_cancelled(tokio::time::sleep(MEASURE_EVERY)).await.is_none() {
                return;
            }
        }
    }

    fn step(&self, state: &mut MeterState) {
        self.note_confirmation(state);
        self.count_stranded(state);
        self.log_expired(state);
        let health = Some(Arc::new(self.measure(state)));
        self.health.send_if_modified(|old| std::mem::replace(old, health.clone()) != health);
        let shared = self.node.shared();
        if let Some(usage) = &shared.usage {
            usage.save(&shared.clock, false);
        }
    }

    fn note_confirmation(&self, state: &mut MeterState) {
        let Some(newest) = self.confirmations.borrow().clone() else { return };
        if state
            .noted
            .as_ref()
            .is_none_or(|(noted, at)| !noted.covers_same(&newest) || at.elapsed() >= NOTE_EVERY)
        {
            // The store reports a full or broken disk.
            if let Err(cause) = newest.keep(&*self.database) {
                debug!(%cause, "Cannot record which writes a hub has");
            }
            state.noted = Some((newest, Instant::now()));
        }
    }

    /// The rights of a run are fixed, so the count can only fall. A count of none is repeated so that the next start has little to read.
    fn count_stranded(&self, state: &mut MeterState) {
        let begun = Instant::now();
        if state.stranded.as_ref().is_some_and(|(_, until)| begun < *until) {
            return;
        }
        // A leaf in a group still hands in the writes of its former rights.
        let rights = &self.node.shared().members.invited;
        // The next step tries again.
        let Ok(found) = stranded_writes(&*self.database, self.node.endpoint_id().tag(), rights) else {
            return;
        };
        for StrandedWrites { collection, documents, .. } in found.iter().filter(|_| state.stranded.is_none())
        {
            warn!(
                collection,
                documents,
                "This device has writes that no hub has confirmed, and its invitation does not let it send \
                 them; invite it with permission to write this collection"
            );
        }
        let pause = if found.is_empty() { NOTE_EVERY } else { begun.elapsed() * RECOUNT_FACTOR };
        state.stranded = Some((found, begun + pause));
    }

    fn log_expired(&self, state: &mut MeterState) {
        let count = self.node.expired_writes_count();
        if count > state.expired_count
            && state.expired_logged.is_none_or(|at| at.elapsed() >= EXPIRED_LOG_EVERY)
        {
            info!(
                documents = count - state.expired_count,
                "Writes of this device have expired before a hub got them"
            );
            (state.expired_count, state.expired_logged) = (count, Some(Instant::now()));
        }
        let [_, lost_count] = self.expired_counts();
        if !std::mem::replace(&mut state.has_logged_loss, lost_count > 0) && lost_count > 0 {
            warn!(
                documents = lost_count,
                "Writes of this device are lost, because they expired before a hub got them and no newer write has replaced them; \
                 to keep such writes, make their ttl longer than the time without a hub"
            );
        }
    }

    /// Returns the number of expired writes that the leaf still reports, and how many of them are lost.
    fn expired_counts(&self) -> [u64; 2] {
        let ((expired, lost), now_ms) =
            (self.node.shared().changes.expired(), self.node.now_ms().unsigned_abs());
        let lost_count = lost.count(now_ms);
        [expired.recent_count(now_ms).max(lost_count), lost_count]
    }

    fn measure(&self, state: &mut MeterState) -> LeafHealth {
        let is_near_limit = self.writer.is_near_limit.load(Ordering::Relaxed);
        let refusals_count = self.writer.limit_refusals_count.load(Ordering::Relaxed);
        if std::mem::replace(&mut state.limit_refusals_count, refusals_count) != refusals_count {
            state.refused_at = Some(Instant::now());
        }
        state.refused_at.take_if(|at| !is_near_limit && at.elapsed() >= REFUSAL_LASTS);
        let mut checks = self.node.checks();
        // The hub sees by itself whether the leaf has found it, and is in sync.
        checks.retain(|check| !check.ok && !matches!(check.name, CheckName::Sync | CheckName::Discovery));
        let mut problems =
            Vec::from_iter(checks.iter().map(|it| DeviceProblem::new(it.name.as_str(), &it.detail)));
        if state.refused_at.is_some() {
            let detail = "the store is at PEAT_STORE_MAX_BYTES, and refuses writes; delete documents, or raise the limit";
            problems.push(DeviceProblem::new("store", detail));
        } else if is_near_limit {
            problems.push(DeviceProblem::new("store", "the store is near PEAT_STORE_MAX_BYTES"));
        }
        let [expired_count, lost_count] = self.expired_counts();
        if expired_count > 0 {
            let mut detail = format!("writes that expired before a hub got them: {expired_count}");
            detail.extend((lost_count > 0).then(|| format!("; not replaced by a newer write: {lost_count}")));
            problems.push(DeviceProblem::new(DeviceProblem::EXPIRED_WRITES, &detail));
        }
        problems.extend(self.other_problems());
        let short_ttl = self.node.short_ttl_warning();
        if let Some(warning) = short_ttl.as_ref().filter(|_| state.short_ttl != short_ttl) {
            warn!("Short ttl: {warning}");
        }
        problems
            .extend(short_ttl.iter().map(|warning| DeviceProblem::new(DeviceProblem::SHORT_TTL, warning)));
        state.short_ttl = short_ttl;
        let unfinished = self.node.sleep_status().and_then(|sleep| sleep.unfinished);
        if let Some(cause) = unfinished.as_ref().filter(|_| state.unfinished.is_none()) {
            warn!("The last sync is unfinished: {cause}");
        }
        problems.extend(unfinished.iter().map(|cause| DeviceProblem::new("unfinished_sync", cause)));
        state.unfinished = unfinished;
        let (blobs, shared) = (self.node.blobs().counts(), self.node.shared());
        let (store, disk) = (self.database.space_use(), crate::store::disk_use(&self.folder));
        state.forecast.note_use([disk, store]);
        LeafHealth {
            store,
            files: SpaceUse::new(blobs.bytes, blobs.bytes_max),
            disk,
            refuses_writes: state.refused_at.is_some()
                || checks.iter().any(|check| check.name == CheckName::Store),
            problems,
            stranded: state.stranded.as_ref().map(|(found, _)| found.clone()).unwrap_or_default(),
            policies: Some(self.policies.clone()),
            take: Some(self.node.shared().changes.taken().clone()),
            host: self.host.clone(),
            usage: shared.usage.as_ref().map(|usage| usage.report(&shared.clock)),
            own_interval_ms: self.own_interval_ms,
            forecast: state.forecast.report(&*self.database, self.node.uptime()),
            are_expired_writes_replaced: expired_count > 0 && lost_count == 0,
        }
    }

    /// Returns the problems that leave a node ready. They name no document, because the right to see the fleet opens none.
    fn other_problems(&self) -> impl Iterator<Item = DeviceProblem> {
        let node = &self.node;
        let counts = [
            ("quarantine", node.quarantined().len() as u64, "documents of its hub that the device refuses"),
            (
                "dropped_writes",
                node.dropped_writes().count,
                "writes that were dropped, because their documents were erased",
            ),
            ("corrupt_blobs", node.blobs().counts().corrupt, "files that are corrupt on the disk"),
            (
                "refused_blobs",
                node.undelivered_blobs().map_or(0, |it| it.refused),
                "files that the hub cannot store",
            ),
        ];
        let found = counts.into_iter().filter(|(_, count, _)| *count > 0);
        found.map(|(kind, count, what)| DeviceProblem::new(kind, &format!("{what}: {count}")))
    }
}
