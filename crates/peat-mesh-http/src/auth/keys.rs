//! The public keys of an issuer: loaded at the start, then regularly, and when a token names an unknown key.
//!
//! One task for each issuer loads the keys. If that fails, the earlier keys stay valid, because links fail.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_runtime::Node;
use peat_mesh_runtime::tasks::spawn_blocking;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use super::jwt::IssuerKey;
use super::provider::{RESPONSE_BYTES_MAX, RESPONSE_SECS_MAX, discover, get};

/// Time after which keys are loaded again, in seconds. A removed key is accepted for this long.
const RELOAD_SECS: u64 = 600;
/// Time after which a failed attempt is repeated, in seconds.
const RETRY_SECS: u64 = 30;
/// Shortest time between two attempts, in seconds. Anyone can send tokens with unknown keys.
const PAUSE_SECS: u64 = if cfg!(test) { 0 } else { 10 };
/// Most requests that wait for the keys of one issuer. Further ones fail at once, so that they do not take all connections.
pub(super) const WAITS_COUNT_MAX: usize = 128;

/// Where an issuer publishes its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeySource {
    /// The address is in `/.well-known/openid-configuration` below this URL of the issuer.
    Discovery(String),
    Url(String),
    File(PathBuf),
}

impl KeySource {
    async fn load(&self) -> Result<Vec<IssuerKey>, String> {
        let text = match self {
            Self::Discovery(issuer) => get(&discover(issuer).await?.jwks_uri).await?,
            Self::Url(url) => get(url).await?,
            Self::File(path) => {
                let (path, shown) = (path.clone(), path.display().to_string());
                let read = spawn_blocking(move || read_file(&path)).await;
                let read = read.map_err(|error| error.to_string())?;
                read.map_err(|error| format!("{shown} cannot be read: {error}"))?
            }
        };
        match IssuerKey::read_set(&text) {
            Ok(keys) if keys.is_empty() => Err("the key set has no key that signs tokens".to_owned()),
            Ok(keys) => Ok(keys),
            Err(error) => Err(format!("the key set is invalid: {error}")),
        }
    }
}

fn read_file(path: &std::path::Path) -> std::io::Result<Vec<u8>> {
    use std::io::Read as _;
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(peat_mesh_runtime::decode_text(&bytes).map_err(std::io::Error::other)?.as_bytes().to_vec())
}

/// What is known about the keys of an issuer.
#[derive(Debug, Clone, Default)]
struct LoadedKeys {
    keys: Arc<[IssuerKey]>,
    /// Changes together with the keys.
    version: u64,
    tried_at: Option<Instant>,
    problem: Option<String>,
}

/// The keys of one issuer.
#[derive(Debug)]
pub(super) struct IssuerKeys {
    known: watch::Receiver<LoadedKeys>,
    wanted: Arc<Notify>,
    waits: Semaphore,
}

impl IssuerKeys {
    /// Starts to load the keys. The task ends with the node.
    pub(super) fn start(issuer: String, source: KeySource, node: &Node) -> Self {
        let (sender, known) = watch::channel(LoadedKeys::default());
        let (wanted, stopping) = (Arc::new(Notify::new()), node.stopping());
        let loading = load(issuer, source, sender, Arc::clone(&wanted));
        node.add_server(async move {
            stopping.run_until_cancelled(loading).await;
        });
        Self { known, wanted, waits: Semaphore::new(WAITS_COUNT_MAX) }
    }

    /// Returns the keys that can have signed a token with this key id.
    ///
    /// # Errors
    /// When there is none. The error has the reason.
    pub(super) async fn find(&self, id: Option<&str>) -> Result<Vec<IssuerKey>, String> {
        let mut known = self.known.clone();
        let matching = |known: &LoadedKeys| -> Vec<IssuerKey> {
            known.keys.iter().filter(|key| key.has_id(id)).cloned().collect()
        };
        let (keys, tried_at) = {
            let now = known.borrow_and_update();
            (matching(&now), now.tried_at)
        };
        if !keys.is_empty() {
            return Ok(keys);
        }
        if tried_at.is_none_or(|at| at.elapsed() >= Duration::from_secs(PAUSE_SECS)) {
            let busy = "too many requests are waiting for the issuer to respond";
            let _permit = self.waits.try_acquire().map_err(|_| busy.to_owned())?;
            self.wanted.notify_one();
            // After a timeout, the error says why there are no keys.
            let _ = timeout(Duration::from_secs(RESPONSE_SECS_MAX), known.changed()).await;
        }
        let now = known.borrow();
        match matching(&now) {
            keys if !keys.is_empty() => Ok(keys),
            _ => Err(now.problem.clone().unwrap_or_else(|| "the issuer has no such key".to_owned())),
        }
    }

    /// Returns a number that changes together with the keys.
    pub(super) fn version(&self) -> u64 {
        self.known.borrow().version
    }
}

async fn load(issuer: String, source: KeySource, known: watch::Sender<LoadedKeys>, wanted: Arc<Notify>) {
    loop {
        let loaded = source.load().await;
        let pause = if loaded.is_ok() { RELOAD_SECS } else { RETRY_SECS };
        known.send_modify(|known| {
            known.tried_at = Some(Instant::now());
            match loaded {
                Ok(keys) => {
                    if *keys != *known.keys {
                        tracing::info!(%issuer, keys = keys.len(), "Keys of the issuer loaded");
                        known.version += 1;
                        known.keys = keys.into();
                    }
                    known.problem = None;
                }
                Err(error) => {
                    // Once for each outage.
                    if known.problem.is_none() {
                        tracing::warn!(%issuer, %error, "Cannot load the keys of the issuer, trying again");
                    }
                    known.problem = Some(error);
                }
            }
        });
        sleep(Duration::from_secs(PAUSE_SECS)).await;
        // Fails if no request needs other keys.
        let _ = timeout(Duration::from_secs(pause - PAUSE_SECS), wanted.notified()).await;
    }
}
