//! The command `demo`: runs three nodes on this machine and shows on standard output how they sync.
//!
//! It writes airports to the first node and waits until all nodes have them. Then it edits one airport on two nodes at the
//! same time, and prints the merged document of the third.

/// Prints a line to standard output. Fails if that is closed, which ends the demo.
macro_rules! show {
    ($($text:tt)*) => { crate::client::print((format!($($text)*) + "\n").as_bytes()).map_err(DemoError::new) };
}

mod airports;
mod fleet;
mod logs;
mod progress;
mod vehicles;

use std::future::IntoFuture;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use logs::NodeThreads;
pub(crate) use logs::tail_of_thread;
use peat_mesh::{
    Collection, FormationSecret, HttpServer, NameError, Node, Patch, ReadError, Rights, Token, WriteError,
};
use progress::DemoProgress;
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::token::link::login_link;

type JsonObject = Map<String, Value>;

/// A node with its HTTP API.
struct DemoNode {
    node: Node,
    http: HttpServer,
    /// The token of an admin.
    token: String,
    _threads: NodeThreads,
}

impl DemoNode {
    /// Returns a link that logs in to the node's console.
    fn console(&self) -> String {
        login_link(format!("http://{}/console/", self.http.address()), &self.token)
    }
}

const NAMES: [&str; 3] = ["alpha", "bravo", "charlie"];
const COLLECTION: &str = "airports";
/// The airport that two nodes edit at the same time.
const EDITED: &str = "EDDF";
/// The demo fails if the nodes are not in sync after this time, in seconds.
const AGREE_SECS_MAX: u64 = 60;
/// Most concurrent writes.
const WRITES_COUNT_MAX: usize = 64;

/// Why the demo failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct DemoError(String);

/// Something to show instead of three equal nodes.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum DemoScene {
    /// A hub, and vehicles that drive around, lose their link, and catch up
    Fleet,
}

impl From<NameError> for DemoError {
    fn from(error: NameError) -> Self {
        Self::new(error)
    }
}

impl From<ReadError> for DemoError {
    fn from(error: ReadError) -> Self {
        Self::new(error)
    }
}

impl From<WriteError> for DemoError {
    fn from(error: WriteError) -> Self {
        Self::new(error)
    }
}

impl DemoError {
    fn new(error: impl ToString) -> Self {
        Self(error.to_string())
    }
}

/// Runs the demo. With `exit` it ends when all nodes are in sync, otherwise when `stop` completes.
///
/// # Errors
/// When a node cannot start, or the nodes are not in sync within a minute.
pub(crate) async fn run(
    scene: Option<DemoScene>,
    exit: bool,
    stop: impl Future<Output = ()>,
) -> Result<(), DemoError> {
    let mut folders = Vec::new();
    let mut members = Vec::new();
    match scene {
        Some(DemoScene::Fleet) => fleet::start_all(&mut members, &mut folders).await?,
        None => {
            let secret = FormationSecret::generate();
            for name in NAMES {
                let data = folder()?;
                members.push(start(&secret, name, &data, &members).await?);
                folders.push(data);
            }
        }
    }
    let nodes: Vec<Node> = members.iter().map(|member| member.node.clone()).collect();
    let shown = async {
        if scene.is_some() {
            return fleet::show(&members, exit).await;
        }
        let limit = Duration::from_secs(AGREE_SECS_MAX);
        let late = || DemoError(format!("the three nodes were not in sync within {AGREE_SECS_MAX} s"));
        tokio::time::timeout(limit, show(&nodes)).await.map_err(|_| late())??;
        print_what_to_try(&members)?;
        if !exit {
            show!("\nPress Ctrl-C to end the demo and delete its data.")?;
            open_browser(&members[0].console());
            vehicles::drive(&nodes).await.map_err(DemoError::new)?;
        }
        Ok(())
    };
    let shown = tokio::select! {
        shown = shown => shown,
        () = stop => if exit { Err(DemoError::new("stopped before the nodes were in sync")) } else { Ok(()) },
    };
    let mut stopping = JoinSet::new();
    nodes.into_iter().for_each(|node| _ = stopping.spawn(async move { node.shutdown().await }));
    stopping.join_all().await;
    shown
}

fn folder() -> Result<TempDir, DemoError> {
    tempfile::tempdir().map_err(|error| DemoError(format!("cannot create a temporary folder: {error}")))
}

async fn start(
    secret: &FormationSecret,
    name: &str,
    folder: &TempDir,
    others: &[DemoNode],
) -> Result<DemoNode, DemoError> {
    let address = |other: &DemoNode| format!("{}@{}", other.node.name(), other.node.addresses()[0]);
    let peers: Vec<String> = others.iter().map(address).collect();
    let loopback = IpAddr::from([127, 0, 0, 1]);
    let node = Node::builder(name, secret.clone()).data_dir(folder.path()).bind(loopback).discovery([]);
    let builder = node.peers(&peers.join(","));
    let threads = NodeThreads::start().map_err(DemoError::new)?;
    let started = threads.handle.spawn(async move {
        let node = builder.start().await.map_err(DemoError::new)?;
        let http = HttpServer::bind((loopback, 0)).map_err(DemoError::new)?;
        Ok::<_, DemoError>((http.about(tail_of_thread(), Vec::new()).serve(&node), node))
    });
    let (http, node) = started.await.map_err(DemoError::new)??;
    let token = secret.token_key().sign(&Token::new("demo", Rights::admin()).map_err(DemoError::new)?);
    Ok(DemoNode { node, http, token, _threads: threads })
}

async fn show(nodes: &[Node]) -> Result<(), DemoError> {
    let airports = airports::all().map_err(DemoError)?;
    let count = airports.len();
    show!("Three nodes of one formation run on this machine: {}.", NAMES.join(", "))?;
    show!("Writing {count} airports to {}. Each write is acknowledged when it is on disk.\n", NAMES[0])?;
    let started = Instant::now();
    let mut arrivals = DemoProgress::start(nodes, COLLECTION, count as u64).await.map_err(DemoError::new)?;
    write(&nodes[0], airports).await?;
    let written = started.elapsed();
    arrivals.all_arrived().await;
    let arrived = started.elapsed();
    show!(
        "{count} airports are on the disk of {} after {} ms, and on all three disks after {} ms.\n",
        NAMES[0],
        written.as_millis(),
        arrived.as_millis()
    )?;
    edit_at_once(nodes).await?;
    let status = nodes[0].wait_in_sync(Duration::from_secs(AGREE_SECS_MAX)).await.map_err(DemoError::new)?;
    let documents = status.documents.unwrap_or_default();
    show!(
        "\nAll three nodes have the same {documents} documents after {} ms.",
        started.elapsed().as_millis()
    )?;
    Ok(())
}

async fn write(node: &Node, airports: Vec<airports::Airport>) -> Result<(), DemoError> {
    let collection = node.collection::<JsonObject>(COLLECTION).map_err(DemoError::new)?;
    let mut writes = JoinSet::new();
    for (id, object) in airports {
        if writes.len() >= WRITES_COUNT_MAX {
            finished(writes.join_next().await)?;
        }
        writes.spawn(collection.put(&id, &object).into_future());
    }
    while !writes.is_empty() {
        finished(writes.join_next().await)?;
    }
    Ok(())
}

fn finished<T, E: ToString>(
    joined: Option<Result<Result<T, E>, tokio::task::JoinError>>,
) -> Result<(), DemoError> {
    match joined {
        Some(Ok(Err(error))) => Err(DemoError::new(error)),
        Some(Err(error)) => Err(DemoError::new(error)),
        _ => Ok(()),
    }
}

/// Edits one airport on two nodes at the same time, and prints the result on the third.
async fn edit_at_once(nodes: &[Node]) -> Result<(), DemoError> {
    let on = |node: &Node| node.collection::<JsonObject>(COLLECTION).map_err(DemoError::new);
    let (alpha, bravo, charlie) = (on(&nodes[0])?, on(&nodes[1])?, on(&nodes[2])?);
    let (fuel, runways) = (json!({"jet_a1": true}), json!({"07C/25C": "4000 m"}));
    show!("Now {EDITED} is edited on two nodes at the same time:")?;
    show!("  {:<8} adds  fuel    = {fuel}", NAMES[0])?;
    show!("  {:<8} adds  runways = {runways}", NAMES[1])?;
    // Only the new field is written, because the edit of the other node can arrive first.
    let add = |field: &str, value: &Value| {
        Patch::merge(json!({ field: value }).to_string().as_bytes()).map_err(DemoError::new)
    };
    let (fuel, runways) = (add("fuel", &fuel)?, add("runways", &runways)?);
    let mut changes = charlie.changes().await.map_err(DemoError::new)?;
    let both =
        tokio::join!(alpha.patch(EDITED, fuel).into_future(), bravo.patch(EDITED, runways).into_future());
    both.0.map_err(DemoError::new)?;
    both.1.map_err(DemoError::new)?;
    let merged = loop {
        let merged = read(&charlie).await?;
        if merged.contains_key("fuel") && merged.contains_key("runways") {
            break merged;
        }
        changes.next().await.map_err(DemoError::new)?;
    };
    let text = serde_json::to_string_pretty(&merged).map_err(DemoError::new)?;
    show!("{} has both edits:\n{text}", NAMES[2])?;
    Ok(())
}

async fn read(airports: &Collection<JsonObject>) -> Result<JsonObject, DemoError> {
    let found = airports.get(EDITED).await.map_err(DemoError::new)?;
    Ok(found.ok_or_else(|| DemoError(format!("{EDITED} is missing")))?.into_value())
}

/// Opens a page in the browser, if there is a desktop.
fn open_browser(url: &str) {
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let program = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    if has_desktop || cfg!(target_os = "macos") {
        let null = std::process::Stdio::null;
        // Without such a program, the address is on the terminal.
        let _ =
            std::process::Command::new(program).arg(url).stdin(null()).stdout(null()).stderr(null()).spawn();
    }
}

fn print_what_to_try(nodes: &[DemoNode]) -> Result<(), DemoError> {
    show!(
        "\nThese links log you in to each node's console. Cut its network there, edit on both sides, and connect it again:"
    )?;
    for member in nodes {
        show!("  {:<8} {}", member.node.name(), member.console())?;
    }
    let (first, last) = (nodes[0].http.address(), nodes[2].http.address());
    show!("\n  AUTH='authorization: Bearer {}'", nodes[0].token)?;
    show!("  curl -H \"$AUTH\" -X PUT -H 'content-type: application/json' -d '{{\"hello\":\"mesh\"}}' \\")?;
    show!("    http://{first}/api/v1/documents/notes/one")?;
    show!("  curl -H \"$AUTH\" http://{last}/api/v1/documents/notes/one")
}
