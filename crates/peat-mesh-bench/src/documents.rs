//! Measures what large documents cost a node and its other clients, and how fast a document with many updates is.

mod content;
mod load;
mod updates;

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::arguments::Arguments;
use crate::figure::Figure;
use crate::fill;
use crate::http::{Client, is_success};
use crate::nodes::{Failed, Formation, Node};
use crate::report::Report;
use crate::usage::{Usage, forget_peak};
use content::{EDITS, Edit, KINDS, Kind};
use load::SmallWrites;

const MIB: f64 = 1024.0 * 1024.0;
/// How long other clients write at least, so that there are enough writes for a quantile.
const WRITES_MIN: Duration = Duration::from_secs(1);
/// Small documents that each node has before its memory at rest is measured.
const WARM_COUNT: usize = 500;
/// Most operations in one request.
const BATCH_COUNT: usize = 1_000;
/// Timeout until the nodes have these.
const WARM_MAX: Duration = Duration::from_secs(60);
/// How long a node runs before its memory at rest is measured.
const REST: Duration = Duration::from_millis(300);

/// For all large documents that a node works on at the same time.
const MEMORY_MIB_MAX: f64 = 128.0;
/// For each document.
const CPU_S_MAX: f64 = 3.0;
const SMALL_WRITE_MS_MAX: f64 = 50.0;
/// Documents of a node for which the memory of the Helm chart must be enough.
const POD_DOCUMENTS_COUNT: usize = 50_000;
/// Memory limit of the Helm chart.
const POD_MIB_MAX: f64 = 256.0;

const TOGETHER: &str = "all common ones at once";
const HISTORY: &str = "long history";
/// Updates of the long history in one request.
const HISTORY_BATCH_COUNT: usize = 50;

/// Head of the table in `docs/reference/performance.md`. Each row has the highest figures of all nodes.
const SUMMARY_HEAD: &str =
    "| document | memory above idle, MiB | CPU, s | other writes, p99, ms |\n|---|--:|--:|--:|";

/// `secs` is the timeout for each step. A document that has not arrived by then is a missed budget.
pub(crate) async fn run(updates: usize, secs: u64, arguments: &Arguments) -> Result<Report, Failed> {
    let (step, program) = (Duration::from_secs(secs), arguments.node.as_deref());
    let is_wanted = |name: &str| name.contains(&arguments.only);
    let mut report = Report::new(
        "documents",
        format!("large documents while other clients write; one document with {updates} updates"),
    );
    let mut rows = Vec::new();
    for Kind { name, is_common, json } in KINDS.iter().filter(|kind| is_wanted(kind.name)) {
        let is_common = *is_common;
        let scene =
            Scene { name, documents: vec![json()], is_common, small_count: WARM_COUNT, step, program };
        rows.push(scene.measure(&mut report).await?);
    }
    if is_wanted(TOGETHER) {
        let documents = KINDS.iter().filter(|kind| kind.is_common).map(|kind| (kind.json)()).collect();
        let (name, small_count) = (TOGETHER, POD_DOCUMENTS_COUNT);
        let scene = Scene { name, documents, is_common: true, small_count, step, program };
        rows.push(scene.measure(&mut report).await?);
    }
    for edit in EDITS.iter().filter(|edit| is_wanted(edit.name)) {
        rows.push(last_version(edit, step, program, &mut report).await?);
    }
    if is_wanted(HISTORY) {
        rows.push(history(updates, step, program, &mut report).await?);
    }
    if is_wanted(updates::NAME) {
        updates::measure(updates, program, &mut report).await?;
    }
    println!("\n{SUMMARY_HEAD}\n{}", rows.join("\n"));
    Ok(report)
}

/// What a node needed for large documents.
#[derive(Debug, Clone, Copy)]
struct Cost {
    /// Peak above the memory of an idle node.
    memory_mib: f64,
    peak_mib: f64,
    cpu_s: f64,
    /// 99th percentile of the small writes of its other clients, in milliseconds.
    small_p99_ms: f64,
}

/// A node while it works on large documents.
struct Watched<'a> {
    node: &'a Node,
    idle_bytes: u64,
    before: Usage,
    small: SmallWrites,
}

impl<'a> Watched<'a> {
    fn start(node: &'a Node, idle_bytes: u64) -> Result<Self, Failed> {
        forget_peak(node.process_id())?;
        Ok(Self { node, idle_bytes, before: node.usage()?, small: SmallWrites::start(node) })
    }

    async fn stop(self) -> Result<Cost, Failed> {
        let small_p99_ms = self.small.stop().await?.p99_ms();
        let after = self.node.usage()?;
        Ok(Cost {
            memory_mib: (after.peak_bytes as f64 - self.idle_bytes as f64) / MIB,
            peak_mib: after.peak_bytes as f64 / MIB,
            cpu_s: after.cpu_s_since(&self.before),
            small_p99_ms,
        })
    }
}

/// Documents that are written at the same time, and then sent to nodes in different situations.
struct Scene<'a> {
    name: &'static str,
    documents: Vec<String>,
    is_common: bool,
    /// Number of small documents that the nodes have before.
    small_count: usize,
    /// Timeout of each step.
    step: Duration,
    program: Option<&'a Path>,
}

/// What was measured: the costs by the role of the node, and how long each transfer took, in seconds.
#[derive(Default)]
struct Found {
    costs: Vec<(&'static str, Cost)>,
    transfers_s: Vec<f64>,
}

impl Scene<'_> {
    async fn measure(self, report: &mut Report) -> Result<String, Failed> {
        let formation = Formation::running(self.program)?;
        let first = formation.start("first", &[]).await?;
        let second = formation.start("second", &[&first]).await?;
        let away = formation.start("away", &[&first]).await?;
        warm(&first, self.small_count, 2).await?;
        away.stop().await?;
        sleep(REST).await;
        let idle_bytes = first.usage()?.rss_bytes;

        let mut found = Found::default();
        let (writer, receiver) = (Watched::start(&first, idle_bytes)?, Watched::start(&second, idle_bytes)?);
        let begun = Instant::now();
        let ids = self.write(&first, report).await;
        if !ids.is_empty() {
            found.transfers_s.push(arrival(&first, "second", &ids, begun, self.step).await);
        }
        sleep(WRITES_MIN.saturating_sub(begun.elapsed())).await;
        found.costs.push(("node that writes", writer.stop().await?));
        if !ids.is_empty() {
            found.costs.push(("node that receives", receiver.stop().await?));
            self.patch([&first, &second], &ids, idle_bytes, &mut found).await?;
        }
        // A node that still works on a document does not stop in time.
        first.kill();
        second.kill();
        if !ids.is_empty() {
            self.send(&formation, "away", "node that returns", &ids, idle_bytes, &mut found).await?;
            self.send(&formation, "new", "node that joins", &ids, idle_bytes, &mut found).await?;
        }
        Ok(self.report(&found, report))
    }

    /// Adds a field to each document.
    async fn patch(
        &self,
        [first, second]: [&Node; 2],
        ids: &[usize],
        idle_bytes: u64,
        found: &mut Found,
    ) -> Result<(), Failed> {
        let (writer, receiver) = (Watched::start(first, idle_bytes)?, Watched::start(second, idle_bytes)?);
        let begun = Instant::now();
        let mut client = Client::connect(first.http).await?;
        for id in ids {
            let request = format!("PATCH /api/v1/documents/large/d{id}");
            let (status, body) = client.request(&request, r#"{"checked":true}"#).await?;
            if !is_success(status) {
                return Err(format!("a patch failed with {status}: {body}").into());
            }
        }
        found.transfers_s.push(arrival(first, "second", ids, Instant::now(), self.step).await);
        sleep(WRITES_MIN.saturating_sub(begun.elapsed())).await;
        found.costs.push(("node that patches", writer.stop().await?));
        found.costs.push(("node that receives the patch", receiver.stop().await?));
        Ok(())
    }

    /// Writes all documents at the same time. Returns the numbers of those that were accepted.
    async fn write(&self, node: &Node, report: &mut Report) -> Vec<usize> {
        let writes = self.documents.iter().enumerate().map(|(id, json)| put(node, id, json, self.step));
        let (mut accepted, mut wrong) = (Vec::new(), 0.0);
        for (id, answer) in join_all(writes).await.into_iter().enumerate() {
            let (cause, is_wrong) = match answer {
                Answer::Accepted => {
                    accepted.push(id);
                    continue;
                }
                Answer::Refused(cause) => (cause, self.is_common),
                Answer::None(cause) => (cause, true),
            };
            report.note(format!("{}: {cause}", self.name));
            wrong += f64::from(u8::from(is_wrong));
        }
        let what =
            if self.is_common { "documents that were not accepted" } else { "documents without a response" };
        report.add(Figure::new(format!("{}: {what}", self.name), wrong, "").budget_most(0.0));
        accepted
    }

    /// Starts the first node again, and another one that gets the documents from it.
    async fn send(
        &self,
        formation: &Formation,
        name: &str,
        role: &'static str,
        ids: &[usize],
        idle_bytes: u64,
        found: &mut Found,
    ) -> Result<(), Failed> {
        let first = formation.start("first", &[]).await?;
        sleep(REST).await;
        let sender = Watched::start(&first, idle_bytes)?;
        let begun = Instant::now();
        let node = formation.start(name, &[&first]).await?;
        let receiver = Watched::start(&node, idle_bytes)?;
        found.transfers_s.push(arrival(&first, name, ids, begun, self.step).await);
        sleep(WRITES_MIN.saturating_sub(begun.elapsed())).await;
        found.costs.push((role, receiver.stop().await?));
        let sending = if name == "new" {
            "node that sends to the joining one"
        } else {
            "node that sends to the returning one"
        };
        found.costs.push((sending, sender.stop().await?));
        Ok(())
    }

    /// Adds the figures to the report. Returns a row for [`SUMMARY_HEAD`].
    fn report(&self, found: &Found, report: &mut Report) -> String {
        let name = self.name;
        for (role, cost) in &found.costs {
            let what = format!("{name}: memory above idle, {role}");
            report.add(Figure::new(what, cost.memory_mib, "MiB").budget_most(MEMORY_MIB_MAX));
        }
        let most = |of: fn(&Cost) -> f64| found.costs.iter().map(|(_, cost)| of(cost)).fold(0.0, f64::max);
        if self.small_count == POD_DOCUMENTS_COUNT {
            let what =
                format!("{name}: memory of a node with {POD_DOCUMENTS_COUNT} other documents, at most");
            report.add(Figure::new(what, most(|cost| cost.peak_mib), "MiB").budget_most(POD_MIB_MAX));
        }
        let cpu = Figure::new(format!("{name}: CPU of a node, at most"), most(|cost| cost.cpu_s), "s");
        report.add(cpu.budget_most(CPU_S_MAX * self.documents.len() as f64));
        let small = most(|cost| cost.small_p99_ms);
        let small = Figure::new(format!("{name}: small writes of other clients, p99"), small, "ms");
        report.add(small.budget_most(SMALL_WRITE_MS_MAX));
        if !found.transfers_s.is_empty() {
            let slowest = found.transfers_s.iter().copied().fold(0.0, f64::max);
            let transfer = Figure::new(format!("{name}: until another node has it, at most"), slowest, "s");
            report.add(transfer.budget_most(self.step.as_secs_f64()));
        }
        let detail = |(role, cost): &(&str, Cost)| {
            format!("{role} {:.2} s of CPU, p99 {:.0} ms", cost.cpu_s, cost.small_p99_ms)
        };
        report.note(format!("{name}: {}", found.costs.iter().map(detail).collect::<Vec<_>>().join("; ")));
        let (memory, cpu) = (most(|cost| cost.memory_mib), most(|cost| cost.cpu_s));
        format!("| {name} | {memory:.0} | {cpu:.1} | {:.0} |", most(|cost| cost.small_p99_ms))
    }
}

/// Writes small documents, and waits until this many peers have them.
async fn warm(node: &Node, count: usize, peers: u64) -> Result<(), Failed> {
    let mut client = Client::connect(node.http).await?;
    for from in (0..count).step_by(BATCH_COUNT) {
        let write = |number| {
            let document = fill::document(number, 0);
            json!({"op": "put", "collection": "airports", "id": format!("x{number}"), "document": document})
        };
        let operations: Vec<Value> = (from..count.min(from + BATCH_COUNT)).map(write).collect();
        let body = json!({ "operations": operations }).to_string();
        client.request("POST /api/v1/batch", &body).await?;
    }
    let begun = Instant::now();
    while begun.elapsed() < WARM_MAX {
        let (_, answer) = client.request("GET /api/v1/sync?wait_ms=1000", "").await?;
        let answer: Value = serde_json::from_str(&answer)?;
        if answer["in_sync"] == true && answer["connected"].as_u64() >= Some(peers) {
            return Ok(());
        }
        sleep(Duration::from_millis(5)).await;
    }
    Err(format!("{peers} peers are not in sync after {} s", WARM_MAX.as_secs()).into())
}

/// How a node answers to a document.
enum Answer {
    Accepted,
    Refused(String),
    None(String),
}

async fn put(node: &Node, id: usize, json: &str, step: Duration) -> Answer {
    let written = async {
        let mut client = Client::connect(node.http).await?;
        client.request(&format!("PUT /api/v1/documents/large/d{id}"), json).await
    };
    match timeout(step, written).await {
        Ok(Ok((status, _))) if is_success(status) => Answer::Accepted,
        Ok(Ok((status, body))) if status < 500 => {
            Answer::Refused(format!("refused with {status}: {}", body.trim()))
        }
        Ok(Ok((status, body))) => Answer::None(format!("failed with {status}: {}", body.trim())),
        Ok(Err(error)) => Answer::None(format!("no response: {error}")),
        Err(_) => Answer::None(format!("no response within {} s", step.as_secs())),
    }
}

/// Waits until `node` knows that `receiver` has all documents. Returns the seconds since `begun`, or infinity after `step`.
async fn arrival(node: &Node, receiver: &str, ids: &[usize], begun: Instant, step: Duration) -> f64 {
    let all = async {
        let mut client = Client::connect(node.http).await?;
        for id in ids {
            let request = format!("GET /api/v1/documents/large/d{id}/sync?wait_ms=1000");
            loop {
                let (_, answer) = client.request(&request, "").await?;
                let answer: Value = serde_json::from_str(&answer)?;
                let replicas = answer["replicas"].as_array().map(Vec::as_slice).unwrap_or_default();
                if replicas.iter().any(|replica| replica == receiver) {
                    break;
                }
                // Without a connected peer, the node answers at once.
                sleep(Duration::from_millis(5)).await;
            }
        }
        Ok::<(), Failed>(())
    };
    match timeout(step, all).await {
        Ok(Ok(())) => begun.elapsed().as_secs_f64(),
        // Either the node does not answer, or the document does not arrive.
        _ => f64::INFINITY,
    }
}

/// Measures the write of the last version of a document.
async fn last_version(
    edit: &Edit,
    step: Duration,
    program: Option<&Path>,
    report: &mut Report,
) -> Result<String, Failed> {
    let formation = Formation::running(program)?;
    let first = formation.start("first", &[]).await?;
    let second = formation.start("second", &[&first]).await?;
    warm(&first, WARM_COUNT, 1).await?;
    sleep(REST).await;
    let idle_bytes = first.usage()?.rss_bytes;
    let (name, mut earlier) = (edit.name, (edit.versions)());
    let documents = earlier.pop().into_iter().collect();
    for json in earlier {
        if !matches!(put(&first, 0, &json, step).await, Answer::Accepted) {
            return Err(format!("{name}: an earlier version was not accepted").into());
        }
        arrival(&first, "second", &[0], Instant::now(), step).await;
    }

    let (writer, receiver) = (Watched::start(&first, idle_bytes)?, Watched::start(&second, idle_bytes)?);
    let begun = Instant::now();
    let scene = Scene { name, documents, is_common: true, small_count: WARM_COUNT, step, program };
    scene.write(&first, report).await;
    let response_s = begun.elapsed().as_secs_f64();
    let transfers_s = vec![arrival(&first, "second", &[0], begun, step).await];
    sleep(WRITES_MIN.saturating_sub(begun.elapsed())).await;
    let costs =
        vec![("node that writes", writer.stop().await?), ("node that receives", receiver.stop().await?)];
    report.add(Figure::new(format!("{name}: until the response"), response_s, "s"));
    first.kill();
    second.kill();
    Ok(scene.report(&Found { costs, transfers_s }, report))
}

/// Measures a document that gets this many updates while a node is away.
async fn history(
    count: usize,
    step: Duration,
    program: Option<&Path>,
    report: &mut Report,
) -> Result<String, Failed> {
    let formation = Formation::running(program)?;
    let first = formation.start("first", &[]).await?;
    let second = formation.start("second", &[&first]).await?;
    let away = formation.start("away", &[&first]).await?;
    let documents = vec![updates::vehicle().to_string()];
    let scene = Scene { name: HISTORY, documents, is_common: true, small_count: WARM_COUNT, step, program };
    let ids = scene.write(&first, report).await;
    warm(&first, WARM_COUNT, 2).await?;
    away.stop().await?;
    sleep(REST).await;
    let idle_bytes = first.usage()?.rss_bytes;

    let (writer, receiver) = (Watched::start(&first, idle_bytes)?, Watched::start(&second, idle_bytes)?);
    let (mut client, mut slowest) = (Client::connect(first.http).await?, Duration::ZERO);
    for from in (0..count).step_by(HISTORY_BATCH_COUNT) {
        let begun = Instant::now();
        updates::update(&mut client, ("large", "d0"), from, HISTORY_BATCH_COUNT.min(count - from)).await?;
        slowest = slowest.max(begun.elapsed());
    }
    report.add(Figure::new(format!("{HISTORY}: slowest update"), slowest.as_secs_f64(), "s"));
    let mut found = Found::default();
    found.transfers_s.push(arrival(&first, "second", &ids, Instant::now(), step).await);
    for (role, node) in [("node that writes", writer), ("node that receives", receiver)] {
        let cost = node.stop().await?;
        // The budget is for one request.
        found
            .costs
            .push((role, Cost { cpu_s: cost.cpu_s / count.div_ceil(HISTORY_BATCH_COUNT) as f64, ..cost }));
    }
    first.kill();
    second.kill();
    scene.send(&formation, "away", "node that returns", &ids, idle_bytes, &mut found).await?;
    scene.send(&formation, "new", "node that joins", &ids, idle_bytes, &mut found).await?;
    Ok(scene.report(&found, report))
}
