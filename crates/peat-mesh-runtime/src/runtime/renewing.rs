//! The membership of a running leaf: asks hubs when the engine says so, stores their answers, and tells when the node must restart.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::membership::{FirstPeer, KeptMembership, LeafRefusal, LeafStanding, RestartNeed};
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::sync::io::{DialError, GroupInput};
use peat_mesh_core::wire::HostName;
use peat_mesh_core::{EndpointId, NodeName};
use tokio::net::lookup_host;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tracing::{debug, info, warn};
use zeroize::Zeroizing;

use crate::config::Config;
use crate::discovery::static_list::{StaticAddress, StaticPeer};
use crate::identity::{FormationSecret, kept};
use crate::node::LeafNews;
use crate::tasks::spawn_blocking;
use crate::transport::HubAsker;

/// Longest wait for the addresses of one host name.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// Wait after a failed write of an answer.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The membership with which a leaf has started.
pub(super) struct LeafStart {
    pub(super) kept: KeptMembership,
    /// The lines of the secret file.
    file: FormationSecret,
    /// What the stored identity overrides of the configuration.
    problem: Option<String>,
}

impl LeafStart {
    /// Returns the entries through which this node can have reached a hub at an address. An answer does not tell the `name` of its hub.
    async fn entries_to(&self, name: Option<&NodeName>, address: Option<SocketAddr>) -> Vec<FirstPeer> {
        let mut entries = Vec::new();
        for peer in self.kept.peers(self.file.keyring()) {
            if name.is_none_or(|name| peer.name == *name)
                && leads_to(&format!("{}@{}", peer.name, peer.address), address).await
            {
                entries.push(peer);
            }
        }
        entries
    }
}

/// Reads the membership of a leaf, or makes the key of a new device. A leaf in a group takes its name, its invitations and its hubs from
/// there. Returns `None` for other nodes.
pub(super) fn begin(
    folder: &Path,
    store: &dyn Store,
    name: &mut NodeName,
    config: &mut Config,
) -> io::Result<Option<LeafStart>> {
    let file = config.secret.clone();
    if file.can_sign() {
        return Ok(None);
    }
    let mut stored = match kept::read(folder) {
        // An invitation has the key, and a hub has the rest.
        Err(cause) if cause.kind() == io::ErrorKind::InvalidData && !file.is_enrollment() => {
            warn!(
                "Ignoring the damaged file `membership`; this device uses its secret file until a hub renews it"
            );
            None
        }
        stored => stored?,
    };
    if let Some(unused) = stored.take_if(|stored| kept::configured::takes_name(stored, &file, name, store)) {
        info!(
            "This device is {name} now, with a new key. As {}, it had no writes and no invitation",
            unused.name()
        );
    }
    let is_stored = stored.as_ref().is_some_and(|stored| stored.is_of(file.keyring()));
    let random = Zeroizing::new(rand::random());
    let Some(kept) = KeptMembership::at_start(stored, file.keyring(), name, &random) else { return Ok(None) };
    if file.is_enrollment() && !is_stored {
        // Before the first write, because ids begin with the name.
        kept::write(folder, &kept)?;
    }
    kept::spares::reserve(folder);
    let problem = kept::configured::problem(folder, &kept, &file, name);
    if let Some(problem) = &problem {
        warn!(folder = %folder.display(), "Keeping the stored identity: {problem}");
    }
    if let Some(secret) = file.replaced_by(&kept) {
        *name = kept.name().clone();
        let peers = secret.peers_of(name);
        for peer in peers.split(',').flat_map(StaticPeer::parse_list).flatten() {
            if !config.static_peers.contains(&peer) {
                config.static_peers.push(peer);
            }
        }
        config.secret = secret;
    }
    Ok(Some(LeafStart { kept, file, problem }))
}

/// The way from the driver to the [`MembershipKeeper`].
pub(super) struct KeeperOrders {
    /// The engine has one question at a time.
    pub(super) questions: mpsc::Sender<(EndpointId, Vec<SocketAddr>)>,
    /// The last hub that has passed a handshake, and its address; `None` over a relay.
    pub(super) reached: watch::Sender<Option<(NodeName, Option<SocketAddr>)>>,
    /// The note with the sync interval of the group.
    pub(super) interval_note: watch::Sender<Vec<u8>>,
}

pub(super) struct MembershipKeeper {
    start: LeafStart,
    /// The lines with which the node runs.
    secret: FormationSecret,
    /// The addresses that it dials.
    dialed: Vec<StaticPeer>,
    /// What is on disk.
    kept: KeptMembership,
    folder: PathBuf,
    asker: HubAsker,
    host: Option<HostName>,
    news: watch::Sender<LeafNews>,
    last_refusal: Option<LeafRefusal>,
    /// The key that has answered for each hub that has rejected the last question. After a change of the secret, finding it takes two handshakes.
    refusing_keys: BTreeMap<EndpointId, EndpointId>,
    /// Whether the last write has failed.
    has_failed: bool,
}

impl MembershipKeeper {
    pub(super) fn new(start: LeafStart, config: &Config, folder: PathBuf, asker: HubAsker) -> Self {
        let (kept, secret, dialed) = (start.kept.clone(), config.secret.clone(), config.static_peers.clone());
        let news = LeafNews {
            token_key: Some(secret.token_key_with(&kept)),
            is_enrolled: start.file.is_enrollment(),
            identity_problem: start.problem.clone(),
            ..LeafNews::default()
        };
        let news = watch::Sender::new(news);
        Self {
            start,
            secret,
            dialed,
            kept,
            folder,
            asker,
            host: config.host_name.clone(),
            news,
            last_refusal: None,
            refusing_keys: BTreeMap::new(),
            has_failed: false,
        }
    }

    pub(super) fn news(&self) -> watch::Receiver<LeafNews> {
        self.news.subscribe()
    }

    /// Returns the way to the task, and the task, which ends with the driver.
    pub(super) fn start(
        mut self,
        mut peers: watch::Receiver<Arc<Vec<PeerView>>>,
        stored_note: &[u8],
    ) -> (KeeperOrders, impl Future<Output = ()> + use<>) {
        let (questions, mut asked) = mpsc::channel(1);
        let (reached, mut has_reached) = watch::channel(None);
        let (interval_note, notes) = watch::channel(stored_note.to_vec());
        let storing = super::interval_file::keep(self.folder.clone(), notes);
        let task = async move {
            let (mut need, mut is_offline) = (RestartNeed::Never, self.asker.watch_offline());
            loop {
                tokio::select! {
                    // The address that works must be on disk before an answer leads to a restart.
                    biased;
                    Ok(()) = has_reached.changed() => {
                        let hub = has_reached.borrow_and_update().clone();
                        if let Some((name, address)) = hub {
                            self.note_reached(name, address).await;
                        }
                    }
                    question = asked.recv() => {
                        let Some((hub, addresses)) = question else { return };
                        let result = self.ask(hub, addresses).await.inspect_err(|cause| debug!(%cause, "The question has brought nothing"));
                        need = self.restart_need();
                        let result = result.map(|standing| (need != RestartNeed::Now).then_some(standing));
                        self.asker.report(GroupInput::Answered { hub, result }).await;
                    }
                    Ok(()) = peers.changed(), if need == RestartNeed::WithoutHub => {}
                    Ok(()) = is_offline.changed(), if need != RestartNeed::Never => {}
                }
                let has_hub = peers
                    .borrow_and_update()
                    .iter()
                    .any(|it| it.conn.is_some() && it.silent_since_ms.is_none());
                let is_due = need == RestartNeed::Now || need == RestartNeed::WithoutHub && !has_hub;
                // A start would switch the network on again.
                if is_due && !*is_offline.borrow_and_update() {
                    self.news.send_if_modified(|news| !std::mem::replace(&mut news.must_restart, true));
                }
            }
        };
        (KeeperOrders { questions, reached, interval_note }, async { _ = tokio::join!(task, storing) })
    }

    fn restart_need(&self) -> RestartNeed {
        let file = self.start.file.keyring();
        let is_dialed = |entry: String| {
            StaticPeer::parse_list(&entry).is_ok_and(|all| all.iter().all(|peer| self.dialed.contains(peer)))
        };
        let mut entries =
            self.kept.peers(file).into_iter().map(|peer| format!("{}@{}", peer.name, peer.address));
        match self.kept.restart_need(&self.start.kept, file) {
            RestartNeed::WithoutHub if entries.all(is_dialed) => RestartNeed::Never,
            need => need,
        }
    }

    /// Returns an answer only when it is on disk.
    async fn ask(&mut self, hub: EndpointId, addresses: Vec<SocketAddr>) -> Result<LeafStanding, DialError> {
        let expected = self.refusing_keys.remove(&hub).unwrap_or(hub);
        let question = self.kept.question_from(self.host.clone());
        let (key, address, answer) = self.asker.ask(expected, addresses, &question).await?;
        let answered = self.kept.answered(key, &answer);
        let refusal = answered.as_ref().err().copied();
        self.refusing_keys.extend(refusal.map(|_| (hub, key)));
        if std::mem::replace(&mut self.last_refusal, refusal) != refusal
            && refusal == Some(LeafRefusal::Pending)
        {
            info!(name = %self.kept.name(), "Not enrolled yet: {}", LeafRefusal::Pending);
        }
        self.news.send_modify(|news| news.is_revoked = refusal == Some(LeafRefusal::Revoked));
        let mut kept = answered?;
        if kept.encode() != self.kept.encode() {
            // The answer can take the only address that works out of the group, before any handshake has passed there.
            self.start.entries_to(None, address).await.into_iter().for_each(|peer| _ = kept.reached(peer));
            // Further questions would cost bytes, and so come ever more rarely, also after the disk has space again.
            while self.store(kept.clone()).await.is_err() {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            if let Some(place) = self.kept.place() {
                let rights = self.kept.present_rights();
                info!(group = %place.group, read = rights.read(), write = rights.write(), "A hub has renewed this device");
            }
            self.news.send_modify(|news| {
                news.token_key = Some(self.secret.token_key_with(&self.kept));
                news.renewed_rights = Some(self.kept.invited_rights().clone());
            });
        }
        Ok(self.kept.standing())
    }

    async fn store(&mut self, kept: KeptMembership) -> io::Result<()> {
        let folder = self.folder.clone();
        let written = spawn_blocking(move || kept::write(&folder, &kept).map(|()| kept)).await?;
        if let (false, Err(cause)) = (std::mem::replace(&mut self.has_failed, written.is_err()), &written) {
            warn!(%cause, "Cannot store the membership of this device, retrying");
        }
        self.kept = written?;
        Ok(())
    }

    /// Keeps the entries through which a hub was reached.
    async fn note_reached(&mut self, name: NodeName, address: Option<SocketAddr>) {
        let (mut kept, mut is_new) = (self.kept.clone(), false);
        for peer in self.start.entries_to(Some(&name), address).await {
            is_new |= kept.reached(peer);
        }
        if is_new {
            // The next connection tries again.
            let _ = self.store(kept).await;
        } else {
            self.kept = kept;
        }
    }
}

/// Returns whether the entry of a hub can have led to a connection at this address. A dial over a relay needs no address.
async fn leads_to(entry: &str, reached: Option<SocketAddr>) -> bool {
    let Some(StaticPeer { place, .. }) = StaticPeer::parse_list(entry).ok().and_then(|mut all| all.pop())
    else {
        return false;
    };
    let is_it = |to: SocketAddr| {
        reached.is_none_or(|at| (at.ip().to_canonical(), at.port()) == (to.ip().to_canonical(), to.port()))
    };
    match place {
        StaticAddress::Relay => true,
        StaticAddress::Address(address) => is_it(address),
        StaticAddress::Host(host) => match timeout(LOOKUP_MAX, lookup_host((host.host, host.port))).await {
            Ok(found) => found.is_ok_and(|mut addresses| addresses.any(is_it)),
            // A slow resolver must not cost the address that works.
            Err(_) => true,
        },
    }
}
