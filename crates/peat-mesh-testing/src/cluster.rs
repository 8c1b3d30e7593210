//! A Kubernetes API server for tests. It serves EndpointSlices over HTTPS with its own certificate authority, returns
//! lists in pages, sends watch events and bookmarks, and can fail on request.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

mod http;

pub const NAMESPACE: &str = "fleet";
const PATIENCE: Duration = Duration::from_secs(30);
/// EndpointSlices on a page of a list. With 1, a list of 2 slices already has 2 pages.
const PAGE_MAX: usize = 1;

/// An API server and the service account files that a pod gets for it.
pub struct Cluster {
    pub folder: TempDir,
    pub address: SocketAddr,
    shared: Arc<Shared>,
    tls: TlsAcceptor,
    listening: JoinSet<()>,
}

struct Shared {
    state: Mutex<State>,
    /// Changes with every event, so that waiting tasks check their condition again.
    changed: watch::Sender<u64>,
}

struct State {
    token: String,
    slices: BTreeMap<String, Value>,
    version: u64,
    /// A watch from an older version gets status 410.
    oldest: u64,
    events: Vec<(u64, &'static str, Value)>,
    forbidden: Option<&'static str>,
    /// Whether 410 is sent as HTTP status. Otherwise it is sent as an event of the watch.
    gone_is_a_status: bool,
    /// Number of next watches that end immediately.
    short_watches: usize,
    /// Increases when all open connections must be closed.
    cut: u64,
    /// Whether requests are accepted but not answered.
    mute: bool,
    requests: Vec<String>,
}

fn now(shared: &Shared) -> MutexGuard<'_, State> {
    shared.state.lock().unwrap()
}

/// Returns an EndpointSlice as JSON. `pods` has names and IP addresses; `quic` is the port of all of them.
pub fn slice(name: &str, pods: &[(&str, &str)], quic: u16) -> Value {
    let endpoint = |&(pod, ip): &(&str, &str)| {
        json!({
            "addresses": [ip],
            "conditions": {"ready": false, "serving": false, "terminating": false},
            "targetRef": {"kind": "Pod", "name": pod, "namespace": NAMESPACE},
        })
    };
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"app": "peat-mesh"}},
        "addressType": "IPv4",
        "ports": [
            {"name": "http", "port": 8081, "protocol": "TCP"},
            {"name": "quic", "port": quic, "protocol": "UDP"},
        ],
        "endpoints": pods.iter().map(endpoint).collect::<Vec<_>>(),
    })
}

impl Cluster {
    pub async fn start() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(params, key).unwrap();
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &ca).unwrap();
        let tls = ServerConfig::builder_with_provider(iroh_relay::tls::default_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let tls = tls.with_single_cert(vec![certificate.der().clone()], key.into()).unwrap();

        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.crt"), ca.pem()).unwrap();
        std::fs::write(folder.path().join("namespace"), format!("{NAMESPACE}\n")).unwrap();
        std::fs::write(folder.path().join("token"), "token-1").unwrap();
        let state = State {
            token: "token-1".to_owned(),
            slices: BTreeMap::new(),
            version: 100,
            oldest: 0,
            events: Vec::new(),
            forbidden: None,
            gone_is_a_status: false,
            short_watches: 0,
            cut: 0,
            mute: false,
            requests: Vec::new(),
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: watch::Sender::new(0) });
        let address = SocketAddr::from(([127, 0, 0, 1], crate::reserve_port()));
        let tls = TlsAcceptor::from(Arc::new(tls));
        let mut cluster = Self { folder, address, shared, tls, listening: JoinSet::new() };
        cluster.up().await;
        cluster
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    pub fn account(&self) -> &Path {
        self.folder.path()
    }

    /// Starts to listen. After `down`, the address stays the same.
    pub async fn up(&mut self) {
        let listener = TcpListener::bind(self.address).await.unwrap();
        let (shared, tls) = (Arc::clone(&self.shared), self.tls.clone());
        self.listening.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(http::connection(Arc::clone(&shared), tls.clone(), stream));
            }
        });
    }

    /// Closes all connections and refuses new ones.
    pub async fn down(&mut self) {
        self.listening.shutdown().await;
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let done = change(&mut now(&self.shared));
        self.shared.changed.send_modify(|count| *count += 1);
        done
    }

    pub fn put(&self, slice: Value) {
        self.change(|state| state.put(slice));
    }

    pub fn delete(&self, name: &str) {
        self.change(|state| {
            state.version += 1;
            let mut slice = state.slices.remove(name).unwrap();
            slice["metadata"]["resourceVersion"] = state.version.to_string().into();
            state.events.push((state.version, "DELETED", slice));
        });
    }

    /// Sends a bookmark with a new version, as if another object in the cluster had changed.
    pub fn bookmark(&self) {
        self.change(|state| {
            state.version += 1;
            let version = state.version.to_string();
            let bookmark = json!({
                "kind": "EndpointSlice",
                "apiVersion": "discovery.k8s.io/v1",
                "metadata": {"resourceVersion": version},
            });
            state.events.push((state.version, "BOOKMARK", bookmark));
        });
    }

    /// Replaces all slices without sending events: closes all watches and forgets their versions.
    pub fn change_behind_its_back(&self, gone_is_a_status: bool, slices: Vec<Value>) {
        self.change(|state| {
            state.slices.clear();
            slices.into_iter().for_each(|slice| state.put(slice));
            state.version += 10;
            state.events.clear();
            (state.oldest, state.cut) = (state.version, state.cut + 1);
            state.gone_is_a_status = gone_is_a_status;
        });
    }

    pub fn cut(&self) {
        self.change(|state| state.cut += 1);
    }

    pub fn mute(&self, mute: bool) {
        self.change(|state| state.mute = mute);
    }

    pub fn forbid(&self, verb: Option<&'static str>) {
        self.change(|state| state.forbidden = verb);
    }

    pub fn end_watches_at_once(&self, count: usize) {
        self.change(|state| (state.short_watches, state.cut) = (count, state.cut + 1));
    }

    /// Accepts only this token from now on. The token file stays as it is.
    pub fn demand(&self, token: &str) {
        self.change(|state| (state.token, state.cut) = (token.to_owned(), state.cut + 1));
    }

    pub fn write_token(&self, token: &str) {
        std::fs::write(self.account().join("token"), token).unwrap();
    }

    pub fn requests(&self) -> Vec<String> {
        now(&self.shared).requests.clone()
    }

    /// Waits until `wanted` accepts the list of all requests so far. `what` describes this for the failure message.
    pub async fn until_asked(&self, what: &str, wanted: impl Fn(&[String]) -> bool) {
        let mut changed = self.shared.changed.subscribe();
        let waited = timeout(PATIENCE, async {
            while !wanted(&self.requests()) {
                changed.changed().await.unwrap();
            }
        });
        assert!(waited.await.is_ok(), "timeout: {what}: {:#?}", self.requests());
    }
}

impl State {
    fn put(&mut self, mut slice: Value) {
        self.version += 1;
        slice["metadata"]["resourceVersion"] = self.version.to_string().into();
        let name = slice["metadata"]["name"].as_str().unwrap().to_owned();
        let is_new = self.slices.insert(name, slice.clone()).is_none();
        self.events.push((self.version, if is_new { "ADDED" } else { "MODIFIED" }, slice));
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Value {
        let after = query.get("continue").cloned().unwrap_or_default();
        let mut rest = self.slices.iter().filter(|(name, _)| **name > after);
        let page: Vec<_> = rest.by_ref().take(PAGE_MAX).collect();
        let next = if rest.next().is_some() { page[page.len() - 1].0 } else { "" };
        json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSliceList",
            "metadata": {"resourceVersion": self.version.to_string(), "continue": next},
            "items": page.iter().map(|(_, slice)| slice).collect::<Vec<_>>(),
        })
    }
}
