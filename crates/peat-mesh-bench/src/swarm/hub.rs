//! The hub of a swarm: the real program, and the requests of its admin.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use peat_mesh::FormationSecret;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::cgroup::Cgroup;
use super::{ORDERS, POSITIONS, leaf_name, order_id};
use crate::http::{Client, is_success};
use crate::nodes::Failed;
use crate::process::Process;
use crate::usage::Usage;

pub(super) const HUB_NAME: &str = "hub";
/// The bench has its own network namespace, so the ports are free.
pub(super) const HUB_QUIC: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 11204);
const HUB_HTTP_PORT: u16 = 8081;
const GROUP: &str = "vans";
/// Longest wait for a start, or for one response.
const ANSWER_MAX: Duration = Duration::from_secs(120);
/// Most orders in one request.
const BATCH_COUNT_MAX: usize = 500;
/// Lines of the log that an error shows.
const LOG_LINES_COUNT: usize = 10;

/// Returns the program to measure: the chosen one, or the one beside the bench.
pub(super) fn program(chosen: Option<&Path>) -> Result<PathBuf, Failed> {
    let beside = std::env::current_exe()?.with_file_name("peat-mesh-node");
    let program = chosen.map_or(beside, Path::to_owned);
    if !program.is_file() {
        return Err(format!("{} is missing; run `cargo build --release`", program.display()).into());
    }
    Ok(program)
}

/// Sends one request to the program at a port, on a new connection. Returns the body of the response.
pub(super) async fn request(port: u16, method: &str, path: &str, body: &str) -> Result<String, Failed> {
    let head = format!("{method} /api/v1{path}");
    let exchange =
        async { Client::connect((Ipv4Addr::LOCALHOST, port).into()).await?.request(&head, body).await };
    match timeout(ANSWER_MAX, exchange).await {
        Ok(Ok((status, answer))) if is_success(status) => Ok(answer),
        Ok(Ok((status, answer))) => Err(format!("{head} failed with {status}: {answer}").into()),
        Ok(Err(error)) => Err(format!("{head} failed: {error}").into()),
        Err(_) => Err(format!("{head} got no response in {} s", ANSWER_MAX.as_secs()).into()),
    }
}

/// Waits until the program at a port answers this request.
pub(super) async fn until_answered(port: u16, path: &str) -> Result<(), Failed> {
    let deadline = Instant::now() + ANSWER_MAX;
    loop {
        match request(port, "GET", path, "").await {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(50)).await,
            answer => return answer.map(drop),
        }
    }
}

/// A hub with one group. On drop, its process ends, and its folder is deleted.
#[derive(Debug)]
pub(super) struct Hub {
    /// `None` during a restart. It comes first, because the process must end before its cgroup and folder go.
    process: Option<Process>,
    cgroup: Option<Cgroup>,
    folder: TempDir,
    program: PathBuf,
    secret: String,
}

impl Hub {
    pub(super) async fn start(program: &Path, cgroup: Option<Cgroup>) -> Result<Self, Failed> {
        let secret = FormationSecret::generate().to_text().to_string();
        let mut hub =
            Self { process: None, cgroup, folder: tempfile::tempdir()?, program: program.into(), secret };
        hub.restart().await?;
        hub.call("PUT", &format!("/collections/{POSITIONS}"), &json!({"history": "latest"})).await?;
        let group = json!({"own": [ORDERS, POSITIONS], "peers": [format!("{HUB_NAME}@{HUB_QUIC}")]});
        hub.call("PUT", &format!("/groups/{GROUP}"), &group).await?;
        Ok(hub)
    }

    /// Ends the process with SIGKILL, if there is one. Returns when a new one is ready.
    pub(super) async fn restart(&mut self) -> Result<(), Failed> {
        self.process = None;
        let log = File::options().create(true).append(true).open(self.log_path())?;
        let mut command =
            self.cgroup.as_ref().map_or_else(|| Command::new(&self.program), |it| it.command(&self.program));
        command
            .env("HOSTNAME", HUB_NAME)
            .env("PEAT_FORMATION_SECRET", &self.secret)
            .env("PEAT_DATA_DIR", self.folder.path().join(HUB_NAME))
            .env("PEAT_DISCOVERY", "static")
            .env("PEAT_STATIC_PEERS", format!("{HUB_NAME}@{HUB_QUIC}"))
            .env("PEAT_START_ALONE", "true")
            .env("PEAT_SITE", "center")
            .env("PEAT_HTTP_ACCESS", "open")
            .env("PEAT_BROKER_PORT", HUB_HTTP_PORT.to_string())
            .env("PEAT_IROH_BIND_PORT", HUB_QUIC.port().to_string())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.process = Some(Process::start_without_orders("the hub".to_owned(), &mut command)?);
        until_answered(HUB_HTTP_PORT, "/ready").await.map_err(|error| self.with_log(&error))
    }

    /// Returns a folder that is deleted together with the hub.
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("hub.log")
    }

    /// Adds the end of the log to an error, because the log is deleted with the hub.
    fn with_log(&self, error: &Failed) -> Failed {
        let log = std::fs::read_to_string(self.log_path()).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        let last = lines[lines.len().saturating_sub(LOG_LINES_COUNT)..].join("\n");
        format!("{error}. At its memory limit, the hub is killed without a word. Its log ends with:\n{last}")
            .into()
    }

    pub(super) fn usage(&self) -> Result<Usage, Failed> {
        Usage::of(self.process.as_ref().ok_or("the hub is not running")?.id())
    }

    async fn call(&self, method: &str, path: &str, body: &Value) -> Result<String, Failed> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        request(HUB_HTTP_PORT, method, path, &body).await.map_err(|error| self.with_log(&error))
    }

    /// Invites leaves into the group. Returns their invitations, in the order of their indexes.
    pub(super) async fn invite(&self, leaves_count: usize) -> Result<Vec<String>, Failed> {
        let mut invitations = Vec::new();
        for index in 0..leaves_count {
            let body = json!({"name": leaf_name(index), "group": GROUP});
            let answer: Value = serde_json::from_str(&self.call("POST", "/members/invite", &body).await?)?;
            invitations
                .push(answer["invitation"].as_str().ok_or("the hub returned no invitation")?.to_owned());
        }
        Ok(invitations)
    }

    /// Writes the order with this number for each of these leaves.
    pub(super) async fn write_orders(&self, indexes: &[usize], number: u64) -> Result<(), Failed> {
        let put = |index: &usize| {
            let document =
                json!({"state": "open", "address": format!("{index} Main Street"), "parcels": number});
            json!({"op": "put", "collection": ORDERS, "id": order_id(&leaf_name(*index), number), "document": document})
        };
        for batch in indexes.chunks(BATCH_COUNT_MAX) {
            self.call("POST", "/batch", &json!({"operations": Vec::from_iter(batch.iter().map(put))}))
                .await?;
        }
        Ok(())
    }

    /// Returns the number of the position that the hub has of each leaf; 0 if it has none.
    pub(super) async fn positions(&self, leaves_count: usize) -> Result<Vec<u64>, Failed> {
        let (mut numbers, mut after) = (BTreeMap::new(), String::new());
        // Each page has at least one position.
        for _ in 0..=leaves_count {
            let path = format!("/documents/{POSITIONS}?limit=1000{after}");
            let page: Value = serde_json::from_str(&self.call("GET", &path, &Value::Null).await?)?;
            for entry in page["documents"].as_array().into_iter().flatten() {
                numbers.extend(
                    entry["id"].as_str().map(str::to_owned).zip(entry["document"]["number"].as_u64()),
                );
            }
            let Some(next) = page["next"].as_str() else { break };
            after = format!("&after={next}");
        }
        Ok((0..leaves_count).map(|index| numbers.get(&leaf_name(index)).copied().unwrap_or(0)).collect())
    }

    /// Returns the devices in the fleet view, and how long the hub took. With `None`, it asks for all.
    pub(super) async fn fleet(&self, limit: Option<usize>) -> Result<(Vec<Value>, Duration), Failed> {
        let path = limit.map_or_else(|| "/fleet".to_owned(), |limit| format!("/fleet?limit={limit}"));
        let begun = Instant::now();
        let answer = self.call("GET", &path, &Value::Null).await?;
        let took = begun.elapsed();
        match serde_json::from_str::<Value>(&answer)?["devices"].take() {
            Value::Array(devices) => Ok((devices, took)),
            _ => Err("the fleet view has no devices".into()),
        }
    }
}
