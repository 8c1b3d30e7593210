//! A node that reaches its relay through an HTTP proxy, and what `status` says when it does not.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use peat_mesh::{FormationSecret, Relay, RelaySettings};
use peat_mesh_testing::{PATIENCE, Process, Setup, reserve_port, secret_text, until, until_within};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

const MODE: &str = "PEAT_IROH_RELAY_PROXY";

/// A relay, and a proxy that leads every tunnel to it.
struct Factory {
    relay: Relay,
    proxy: SocketAddr,
    state: Arc<ProxyState>,
    folder: TempDir,
    _runtime: Runtime,
}

#[derive(Default)]
struct ProxyState {
    requests: AtomicUsize,
    refuses: AtomicBool,
}

async fn tunnel(client: TcpStream, relay: SocketAddr, state: Arc<ProxyState>) -> std::io::Result<()> {
    let mut client = BufReader::new(client);
    let mut head = String::new();
    while client.read_line(&mut head).await? > 2 {}
    state.requests.fetch_add(1, Ordering::Relaxed);
    let login = data_encoding::BASE64.encode(b"box:sesame@7");
    if !head.contains(&login) || state.refuses.load(Ordering::Relaxed) {
        return client.write_all(b"HTTP/1.1 407 No\r\ncontent-length: 0\r\n\r\n").await;
    }
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut client, &mut TcpStream::connect(relay).await?).await.map(drop)
}

impl Factory {
    fn new() -> Self {
        let runtime = Runtime::new().unwrap();
        let keys = secret_text(1).parse::<FormationSecret>().unwrap().relay_keys();
        let settings =
            RelaySettings { keys, bind: Some(Ipv4Addr::LOCALHOST.into()), port: reserve_port(), tls: true };
        let relay = runtime.block_on(Relay::start(settings)).unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let proxy = listener.local_addr().unwrap();
        let state = Arc::new(ProxyState::default());
        let shared = Arc::clone(&state);
        let target = relay.address();
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(tunnel(client, target, Arc::clone(&shared)));
            }
        });
        Self { relay, proxy, state, folder: tempfile::tempdir().unwrap(), _runtime: runtime }
    }

    /// Returns a node that reaches the relay both ways.
    fn outside(&self, name: &str) -> Setup {
        Setup::node(name, &self.folder.path().join(name))
            .set("PEAT_IROH_RELAY_URLS", &format!("https://{}", self.relay.address()))
            .set("HTTPS_PROXY", &format!("http://box:sesame%407@{}", self.proxy))
    }

    /// Returns a node whose direct dials find a closed port.
    fn inside(&self) -> Setup {
        self.outside("box").set("PEAT_IROH_RELAY_URLS", &format!("https://127.0.0.1:{}", reserve_port()))
    }
}

fn status(node: &Process) -> String {
    Setup::empty().set("PEAT_BROKER_PORT", &node.broker().port().to_string()).arguments(&["status"]).run().out
}

#[test]
fn node_uses_the_proxy_only_if_a_direct_dial_fails_and_hides_its_password() {
    let factory = Factory::new();
    let hub = factory.outside("hub").serve();
    assert!(!hub.line_with("Relay: connected to").contains("proxy"));
    let node =
        factory.inside().set("NO_PROXY", ".example,10.0.0.0/8").peers(&["hub@relay".to_owned()]).serve();
    node.put("c/a", &json!({"n": 1}));
    hub.until_document("c/a", &json!({"n": 1}));
    let line = node.line_with("Relay: connected to");
    assert!(line.ends_with(&format!("through the proxy http://{}", factory.proxy)), "{line}");
    assert!(!status(&node).contains("Relay"));
    let settings = node.get("/api/v1/settings").1.to_string();
    assert!(!(settings + &node.stop().all()).contains("sesame"));
}

#[test]
fn always_uses_the_proxy_although_a_direct_dial_works() {
    let factory = Factory::new();
    let node = factory.outside("hub").set(MODE, "always").set("NO_PROXY", "*").serve();
    assert!(node.line_with("Relay: connected to").contains("through the proxy"));
    assert!(factory.state.requests.load(Ordering::Relaxed) > 0);
}

#[test]
fn never_and_no_proxy_keep_a_node_from_the_proxy() {
    let factory = Factory::new();
    for (variable, value) in [(MODE, "never"), ("NO_PROXY", "a.example, 127.0.0.0/8"), ("no_proxy", "*")] {
        let node = factory.inside().set(variable, value).serve();
        assert!(status(&node).contains("\nRelay: no answer from https://127.0.0.1:"), "{variable}");
        assert_eq!(factory.state.requests.load(Ordering::Relaxed), 0, "{variable}");
    }
}

#[test]
fn invalid_proxy_stops_only_a_node_that_must_use_it() {
    let factory = Factory::new();
    let socks = factory.outside("hub").set("HTTPS_PROXY", &format!("socks5://box:sesame@{}", factory.proxy));
    socks.serve().line_with("ignoring HTTPS_PROXY");
    let forced = socks.set(MODE, "always");
    for (setup, cause) in [
        (forced.clone(), "HTTPS_PROXY: the proxy is not http://"),
        (forced.clone().unset("HTTPS_PROXY"), "HTTPS_PROXY is not set"),
        (forced.set(MODE, "sesame"), "not auto, always or never"),
    ] {
        let ended = setup.run();
        assert_eq!(ended.status.code(), Some(64));
        assert!(ended.err.contains(cause) && !ended.all().contains("sesame"), "{}", ended.all());
    }
}

#[test]
#[ignore = "extended: waits for two tests of the relay"]
fn status_names_the_refusal_of_a_proxy_and_the_remedy_when_it_works_later() {
    let factory = Factory::new();
    factory.state.refuses.store(true, Ordering::Relaxed);
    let node = factory.inside().serve();
    until("the cause", || {
        let status = status(&node);
        status.contains("407 Proxy Authentication Required").then_some(()).ok_or(status)
    });
    factory.state.refuses.store(false, Ordering::Relaxed);
    until_within(2 * PATIENCE, "the remedy", || {
        node.get("/api/v1/ready").1["relay_problem"].to_string().contains("PEAT_IROH_RELAY_PROXY=always")
    });
}
