//! Measures documents with and without history side by side: size, PUTs, a join, and one document that changes all the time.

pub(crate) mod soak;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::figure::Figure;
use crate::http::Client;
use crate::machine::Machine;
use crate::nodes::{Failed, Formation, Node};
use crate::report::Report;
use crate::samples::Samples;
use crate::{fill, puts};

/// Updates of each document before the size is measured.
const UPDATES_COUNT: usize = 10;
/// The join has this many times as many documents.
const JOIN_FACTOR: usize = 10;
/// Updates of the single document per second.
const HOT_PER_S: u32 = 100;
/// Long measurements compare the first of this many parts with the last one.
const PARTS_COUNT: u32 = 6;
/// Twice the budget of the scenario `puts`, whose documents have a history. The clients share the cores with the node.
const PUTS_PER_S_MIN: f64 = 10_000.0;
/// One core is enough for that rate.
const PUT_CPU_US_MAX: f64 = 1e6 / PUTS_PER_S_MIN;
/// Scattered updates make a checkpoint copy most pages, and redb keeps the freed ones. So the file has each page about twice.
const DOCUMENT_BYTES_MAX: f64 = 1_500.0;

/// The history that the collection keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kept {
    History,
    Latest,
}

impl Kept {
    fn name(self) -> &'static str {
        if self == Self::Latest { "latest" } else { "history" }
    }

    fn figure(self, what: &str, value: f64, unit: &'static str) -> Figure {
        Figure::new(format!("{}: {what}", self.name()), value, unit)
    }

    /// Only documents without history have budgets.
    fn at_most(self, budget: f64, figure: Figure) -> Figure {
        if self == Self::Latest { figure.budget_most(budget) } else { figure }
    }

    fn at_least(self, budget: f64, figure: Figure) -> Figure {
        if self == Self::Latest { figure.budget_least(budget) } else { figure.rate() }
    }

    async fn start(self) -> Result<(Formation, Node), Failed> {
        let formation = Formation::new()?;
        let node = formation.start("first", &[]).await?;
        if self == Self::Latest {
            set_collection(&node, "things", &json!({"history": "latest"})).await?;
        }
        Ok((formation, node))
    }
}

/// Measures the parts whose name contains `only`, such as `latest join`.
pub(crate) async fn run(docs: usize, secs: u64, only: &str) -> Result<Report, Failed> {
    let mut report =
        Report::new("lifecycle", format!("{docs} documents of about 200 bytes, with and without history"));
    Machine::measure(Formation::new()?.path(), &mut report).await?;
    for kept in [Kept::History, Kept::Latest] {
        let is_wanted = |part: &str| format!("{} {part}", kept.name()).contains(only);
        if is_wanted("puts") || is_wanted("size") {
            writes(kept, docs, is_wanted("size"), &mut report).await?;
        }
        if is_wanted("join") {
            join(kept, docs * JOIN_FACTOR, &mut report).await?;
        }
        if is_wanted("hot") {
            hot(kept, secs, &mut report).await?;
        }
    }
    Ok(report)
}

async fn set_collection(node: &Node, name: &str, settings: &Value) -> Result<(), Failed> {
    Client::connect(node.http).await?.put(&format!("/api/v1/collections/{name}"), &settings.to_string()).await
}

/// Returns the space that the database of a node takes on disk, and the length of its file, whose end is not written yet.
fn store_bytes(formation: &Formation, name: &str) -> Result<(f64, f64), Failed> {
    let file = formation.folder(name).join("automerge/documents.redb").metadata()?;
    Ok((file.blocks() as f64 * 512.0, file.len() as f64))
}

fn thing(number: usize, round: usize) -> (String, String) {
    (format!("/api/v1/documents/things/x{number}"), Value::Object(fill::document(number, round)).to_string())
}

/// Returns a number that looks random.
fn scattered(number: usize) -> usize {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(number) as usize
}

async fn writes(kept: Kept, docs: usize, has_updates: bool, report: &mut Report) -> Result<(), Failed> {
    let (formation, node) = kept.start().await?;
    let (count, before) = (docs as f64, node.usage()?);
    let (_, spent) = puts::write(&node, 0..docs, |number| thing(number, 0)).await?;
    let cpu_us = node.usage()?.cpu_s_since(&before) * 1e6 / count;
    report.add(kept.at_least(
        PUTS_PER_S_MIN,
        kept.figure("durable PUTs from 64 clients", count / spent.as_secs_f64(), "/s"),
    ));
    report.add(kept.at_most(PUT_CPU_US_MAX, kept.figure("CPU of the node per PUT", cpu_us, "µs")));
    if has_updates {
        let mut order: Vec<usize> = (0..docs * UPDATES_COUNT).collect();
        order.sort_by_cached_key(|number| scattered(*number));
        let (updates, order) = (order.len(), Arc::new(order));
        let (_, spent) =
            puts::write(&node, 0..updates, move |at| thing(order[at] % docs, 1 + order[at] / docs)).await?;
        report.add(kept.figure("updates in random order", updates as f64 / spent.as_secs_f64(), "/s"));
        let (bytes, length) = store_bytes(&formation, "first")?;
        report.add(kept.at_most(
            DOCUMENT_BYTES_MAX,
            kept.figure("file on disk per document, after 10 updates each", bytes / count, "B"),
        ));
        report.add(kept.figure("length of the sparse file per document", length / count, "B"));
    }
    node.stop().await
}

async fn join(kept: Kept, docs: usize, report: &mut Report) -> Result<(), Failed> {
    let (formation, first) = kept.start().await?;
    fill::import(first.http, "things", docs).await?;
    let second = formation.start("second", &[&first]).await?;
    let rate = docs as f64 * 1e3 / second.holds(docs as u64).await?;
    report.add(
        kept.at_least(70_000.0, kept.figure(&format!("an empty node gets {docs} documents"), rate, "/s")),
    );
    report.add(kept.figure("RSS after the join", second.usage()?.rss_bytes as f64 / 1e6, "MB"));
    first.stop().await?;
    second.stop().await?;
    let second = formation.start("second", &[]).await?;
    let rss_mb = second.usage()?.rss_bytes as f64 / 1e6;
    report.add(
        kept.at_most(70.0, kept.figure(&format!("RSS after a start with {docs} documents"), rss_mb, "MB")),
    );
    second.stop().await
}

async fn hot(kept: Kept, secs: u64, report: &mut Report) -> Result<(), Failed> {
    let (formation, node) = kept.start().await?;
    let mut client = Client::connect(node.http).await?;
    let mut pace = tokio::time::interval(Duration::from_secs(1) / HOT_PER_S);
    let (mut round, mut first) = (0, None);
    for part in 1..=PARTS_COUNT {
        let (mut times, until) =
            (Samples::default(), Instant::now() + Duration::from_secs(secs) / PARTS_COUNT);
        while Instant::now() < until {
            pace.tick().await;
            round += 1;
            let ((path, body), begun) = (thing(0, round), Instant::now());
            client.put(&path, &body).await?;
            times.push(begun.elapsed());
        }
        let now = [times.median_ms(), store_bytes(&formation, "first")?.0 / 1e3];
        let then = *first.get_or_insert(now);
        if part == PARTS_COUNT {
            for (at, (what, unit)) in [("median PUT", "ms"), ("file on disk", "kB")].into_iter().enumerate() {
                let figure = |when, value| {
                    kept.figure(&format!("one document at 100/s, {what}, {when} sixth"), value, unit)
                };
                report.add(figure("first", then[at]));
                report.add(kept.at_most(then[at] * 1.1, figure("last", now[at])));
            }
        }
    }
    node.stop().await
}
