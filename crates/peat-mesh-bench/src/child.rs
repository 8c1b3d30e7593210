//! Child process that runs one node. It reads orders from its input, one per line, and answers with lines of JSON.
//!
//! It exits when its input ends, which also happens if the bench is killed.

use std::time::{Duration, Instant};

use peat_mesh::internals::peer_views;
use peat_mesh::{BlobState, FetchStep, FormationSecret, HttpAccess, HttpServer, Node, Token};
use peat_mesh_core::sync::{PeerState, PeerView};
use serde_json::{Value, json};

use crate::fill;
use crate::nodes::Failed;
use crate::process::{answer, orders};

/// Command line argument that starts the child process.
pub(crate) const ARGUMENT: &str = "node";
pub(crate) const SECRET: &str = "BENCH_SECRET";
pub(crate) const NAME: &str = "BENCH_NAME";
pub(crate) const FOLDER: &str = "BENCH_FOLDER";
pub(crate) const PEERS: &str = "BENCH_PEERS";
/// Bandwidth limit for blobs, as in `PEAT_BLOB_BANDWIDTH`, in bytes per second.
pub(crate) const BANDWIDTH: &str = "BENCH_BLOB_BANDWIDTH";

/// Documents that are read at a time.
const PAGE_DOCUMENTS_COUNT: usize = 100;
/// Timeout for one order.
const PATIENCE: Duration = Duration::from_secs(600);

pub(crate) async fn run() -> Result<(), Failed> {
    let variable = |name: &str| std::env::var(name).map_err(|_| format!("{name} is not set"));
    let secret: FormationSecret = variable(SECRET)?.parse()?;
    let token = secret.token_key().sign(&Token::new("reader", "read=*".parse()?)?);
    let loopback = [127, 0, 0, 1].into();
    let node =
        Node::builder(&variable(NAME)?, secret).data_dir(variable(FOLDER)?).bind(loopback).discovery([]);
    let mut node = node.peers(&variable(PEERS)?);
    if let Ok(rate) = variable(BANDWIDTH) {
        node = node.blob_bandwidth(rate.parse()?);
    }
    let node = node.start().await?;
    let http = HttpServer::bind((loopback, 0))?.access(HttpAccess::open()).serve(&node);
    let closed = HttpServer::bind((loopback, 0))?.serve(&node);
    let served_ms = uptime_ms(&node);
    let [http, closed_http] = [http.address(), closed.address()];
    answer(&json!({"http": http, "closed_http": closed_http, "token": token, "quic": node.addresses()}))?;
    let mut coming = orders();
    while let Some(order) = coming.recv().await {
        let done = tokio::time::timeout(PATIENCE, obey(&node, served_ms, &order)).await;
        match done {
            Ok(Ok(done)) => answer(&done)?,
            Ok(Err(problem)) => answer(&json!({"error": problem.to_string()}))?,
            Err(_) => {
                answer(&json!({"error": format!("{order:?} took more than {} s", PATIENCE.as_secs())}))?
            }
        }
    }
    // Exits in the same way as `peat-mesh-node`.
    node.leave().await;
    std::process::exit(0);
}

async fn obey(node: &Node, served_ms: u64, order: &str) -> Result<Value, Failed> {
    let mut words = order.split(' ');
    let name = words.next().unwrap_or_default();
    if name == "fetch" {
        return fetch(node, words.next().unwrap_or_default()).await;
    }
    let numbers = words.map(str::parse).collect::<Result<Vec<usize>, _>>()?;
    match (name, numbers.as_slice()) {
        ("fill", [from, count, step, round, at_once]) => {
            let begun = Instant::now();
            let documents = (0..*count).map(|index| from + index * step);
            let bytes = fill::write(node, documents, *round, *at_once).await?;
            Ok(json!({"bytes": bytes, "s": begun.elapsed().as_secs_f64()}))
        }
        ("grow", [count]) => {
            let begun = Instant::now();
            let bytes = fill::grow(node, *count).await?;
            Ok(json!({"bytes": bytes, "s": begun.elapsed().as_secs_f64()}))
        }
        ("read", []) => read(node).await,
        ("holds", [seq]) => holds(node, *seq as u64).await,
        ("connected", [count]) => until(node, *count, |_| true).await,
        ("met", []) => {
            until(node, 1, |_| true).await?;
            let peers = peer_views(node).borrow().clone();
            let since_ms = peers.iter().filter(|peer| is_connected(peer)).map(|peer| peer.since_ms).min();
            Ok(json!({"ms": since_ms.unwrap_or(0).saturating_sub(served_ms)}))
        }
        ("in-step", [count]) => until(node, *count, |peer| peer.in_sync).await,
        ("compared", [count]) => {
            let now_ms = uptime_ms(node);
            let is_fresh = |at_ms: u64| at_ms >= now_ms;
            until(node, *count, |peer| peer.in_sync && peer.in_step_at_ms.is_some_and(is_fresh)).await
        }
        _ => Err(format!("unknown order {order:?}").into()),
    }
}

/// Fetches a blob as `POST /api/v1/blobs/{hash}/fetch` does, and waits until it is complete.
async fn fetch(node: &Node, hash: &str) -> Result<Value, Failed> {
    let blobs = node.blobs();
    let hash = hash.parse()?;
    let begun = Instant::now();
    let mut state = blobs.request(hash).await?;
    while !matches!(state, BlobState::Complete { .. }) {
        if let Some(mut progress) = blobs.progress(hash) {
            // An error means that the fetch is over. The state shows the result.
            let last = progress.wait_for(|fetching| fetching.step.is_last()).await;
            if let Ok(fetching) = last
                && let FetchStep::Ended { reason } = &fetching.step
            {
                return Err(format!("the fetch failed: {reason}").into());
            }
        }
        state = blobs.state(hash).await?;
    }
    Ok(json!({"s": begun.elapsed().as_secs_f64()}))
}

fn uptime_ms(node: &Node) -> u64 {
    u64::try_from(node.uptime().as_millis()).unwrap_or(u64::MAX)
}

/// Reads all documents, as a client that lists them.
async fn read(node: &Node) -> Result<Value, Failed> {
    let mut bytes = 0;
    for peat_mesh::CollectionInfo { name: collection, .. } in node.collections().await? {
        let documents = node.collection::<Value>(&collection)?;
        let mut after = None;
        loop {
            let page = documents.list_json().after(after).limit(PAGE_DOCUMENTS_COUNT).await?;
            bytes += page.documents.iter().map(|document| document.len()).sum::<usize>();
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(json!({ "bytes": bytes }))
}

/// Waits until the node has `seq` changes. Answers with the milliseconds since the first peer connected.
async fn holds(node: &Node, seq: u64) -> Result<Value, Failed> {
    let mut changes = node.changes().await?;
    while changes.count() < seq {
        if changes.next().await?.is_none() {
            return Err("the node has stopped".into());
        }
    }
    let last = changes.count();
    let now_ms = uptime_ms(node);
    let peers = peer_views(node).borrow().clone();
    let since_ms = peers.iter().filter(|peer| is_connected(peer)).map(|peer| peer.since_ms).min();
    Ok(json!({"ms": now_ms - since_ms.unwrap_or(0).min(now_ms), "seq": last}))
}

fn is_connected(peer: &PeerView) -> bool {
    peer.state == PeerState::Connected
}

/// Waits until `count` connected peers match `like`. Answers with the most milliseconds from connection to sync.
async fn until(node: &Node, count: usize, like: impl Fn(&PeerView) -> bool) -> Result<Value, Failed> {
    let is_like = |peer: &&PeerView| is_connected(peer) && like(peer);
    let mut peers = peer_views(node);
    let found = peers.wait_for(|peers| peers.iter().filter(is_like).count() >= count).await?;
    let equal_ms =
        |peer: &PeerView| peer.in_step_at_ms.unwrap_or(peer.since_ms).saturating_sub(peer.since_ms);
    let ms = found.iter().filter(is_like).map(equal_ms).max();
    Ok(json!({"ms": ms}))
}
