//! The cost of a rolling restart: an empty node joins, restarts with its documents, reconnects to its peer, and stops
//! while its peers answer or do not.

use std::pin::pin;
use std::process::Command;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use crate::figure::Figure;
use crate::join;
use crate::machine::Machine;
use crate::nodes::{Failed, Formation, Node};
use crate::report::Report;
use crate::samples::Samples;
use crate::usage::Usage;

const MB: f64 = 1e6;
/// Budget for the anonymous memory of each of the two nodes in a join of up to [`BUDGET_DOCUMENTS_COUNT`] documents.
const PEAK_MB_MAX: f64 = 64.0;
/// A larger join has no budget, because each document adds to the memory of a node.
const BUDGET_DOCUMENTS_COUNT: usize = 50_000;
/// Interval between two reads of a node's memory, in milliseconds. The kernel records no peak of anonymous memory.
const SAMPLE_MS: u64 = 5;
/// How long a node runs before its memory at rest is measured, in milliseconds.
const REST_MS: u64 = 3_000;
/// Repetitions for one figure, which is their median.
const TIMES_COUNT: usize = 5;
/// The entry of a peer that does not exist.
const ABSENT_PEER: &str = "absent@127.0.0.1:9";

pub(crate) async fn run(docs: usize) -> Result<Report, Failed> {
    let mut report = Report::new("restart", format!("nodes with {docs} documents restart and join"));
    let formation = Formation::new()?;
    Machine::measure(formation.path(), &mut report).await?;
    let (first, _) = join::full(&formation, docs, &mut report).await?;
    let second = joins(&formation, &first, docs, &mut report).await?;
    meets(&formation, [first, second], &mut report).await?;
    stops(&formation, &mut report).await?;
    Ok(report)
}

/// Measures an empty node that joins, and its restart with all documents.
async fn joins(
    formation: &Formation,
    first: &Node,
    docs: usize,
    report: &mut Report,
) -> Result<Node, Failed> {
    let second = formation.start("second", &[first]).await?;
    let ([peak, sender_peak], joined) = filled([&second, first], docs).await?;
    second.in_sync(1).await?;
    let after = at_rest(&second).await?;
    second.stop().await?;

    let second = formation.start("second", &[first]).await?;
    let started = second.usage()?;
    second.in_sync(1).await?;
    let unused = at_rest(&second).await?;
    second.order("read").await?;
    let rest = at_rest(&second).await?;
    let peak_figure = |what: &str, bytes: f64| {
        let figure = Figure::new(what, bytes / MB, "MB");
        if docs <= BUDGET_DOCUMENTS_COUNT { figure.budget_most(PEAK_MB_MAX) } else { figure }
    };
    report.add(Figure::new("anonymous memory: after a restart, before the first read", unused / MB, "MB"));
    report.add(Figure::new("anonymous memory: at rest, after all documents were read", rest / MB, "MB"));
    report.add(peak_figure("anonymous memory: peak while the node joined", peak));
    report.add(Figure::new("anonymous memory: 3 s after the node joined", after / MB, "MB"));
    report.add(peak_figure("anonymous memory: peak of the node that sent them", sender_peak));
    report.add(Figure::new("CPU: start of an empty node until it has all documents", joined.cpu_s(), "s"));
    report.add(Figure::new("CPU: start with all documents until the node serves", started.cpu_s(), "s"));

    let third = formation.start("third", &[first, &second]).await?;
    let ([peak, _, _], joined) = filled([&third, first, &second], docs).await?;
    report.add(Figure::new("two peers: anonymous memory: peak while the node joined", peak / MB, "MB"));
    report.add(Figure::new(
        "two peers: CPU: start of an empty node until it has all documents",
        joined.cpu_s(),
        "s",
    ));
    third.stop().await?;
    Ok(second)
}

/// Returns the anonymous memory of a node after a pause, in bytes.
async fn at_rest(node: &Node) -> Result<f64, Failed> {
    sleep(Duration::from_millis(REST_MS)).await;
    Ok(node.usage()?.anonymous_bytes as f64)
}

/// Waits until the first node has all documents. Returns the peak of the anonymous memory of each node, in bytes, and the
/// usage of the first one at the end.
async fn filled<const COUNT: usize>(
    nodes: [&Node; COUNT],
    docs: usize,
) -> Result<([f64; COUNT], Usage), Failed> {
    let mut joining = pin!(nodes[0].holds(docs as u64));
    let mut peaks = [0.0_f64; COUNT];
    loop {
        for (peak, node) in peaks.iter_mut().zip(nodes) {
            *peak = peak.max(node.usage()?.anonymous_bytes as f64);
        }
        if let Ok(joined) = timeout(Duration::from_millis(SAMPLE_MS), &mut joining).await {
            joined?;
            return Ok((peaks, nodes[0].usage()?));
        }
    }
}

/// Restarts both nodes in turn, because the node with the smaller id dials first.
async fn meets(formation: &Formation, nodes: [Node; 2], report: &mut Report) -> Result<(), Failed> {
    let [mut one, mut other] = nodes;
    let mut waits = [Samples::default(), Samples::default()];
    for turn in 0..2 * TIMES_COUNT {
        let name = one.name().to_owned();
        one.stop().await?;
        one = formation.start(&name, &[&other]).await?;
        waits[turn % 2].push(one.met().await?);
        other.order("connected 1").await?;
        std::mem::swap(&mut one, &mut other);
    }
    let slower = waits[0].median_ms().max(waits[1].median_ms());
    report.add(
        Figure::new("time from start to connection, slower of the two ids", slower, "ms").budget_most(50.0),
    );
    one.stop().await?;
    other.stop().await
}

/// Measures how fast a node stops while its peer is absent, in sync, killed or frozen.
async fn stops(formation: &Formation, report: &mut Report) -> Result<(), Failed> {
    let mut alone = Samples::default();
    let mut absent = Samples::default();
    for _ in 0..TIMES_COUNT {
        alone.push(stopped(formation.start("leaver", &[]).await?).await?);
        let node = formation.start_beside("leaver", vec![ABSENT_PEER.to_owned()], None).await?;
        // The node has begun to dial.
        sleep(Duration::from_millis(SAMPLE_MS)).await;
        absent.push(stopped(node).await?);
    }
    let figure = |what: &str, samples: &Samples| {
        Figure::new(format!("time from signal to exit: {what}"), samples.median_ms(), "ms").budget_most(200.0)
    };
    report.add(figure("no peer", &alone));
    report.add(figure("an absent peer", &absent));
    for (state, signal) in [
        ("a peer in sync", None),
        ("a peer that was just killed", Some("KILL")),
        ("a frozen peer", Some("STOP")),
    ] {
        let mut samples = Samples::default();
        for _ in 0..TIMES_COUNT {
            let peer = formation.start("stayer", &[]).await?;
            let node = formation.start("leaver", &[&peer]).await?;
            node.in_sync(1).await?;
            node.compared(1).await?;
            if let Some(signal) = signal {
                let sent = Command::new("kill")
                    .args([format!("-{signal}"), peer.process_id().to_string()])
                    .status()?;
                if !sent.success() {
                    return Err("cannot send a signal to the peer".into());
                }
                sleep(Duration::from_millis(SAMPLE_MS)).await;
            }
            samples.push(stopped(node).await?);
            peer.kill();
        }
        report.add(figure(state, &samples));
    }
    Ok(())
}

async fn stopped(node: Node) -> Result<Duration, Failed> {
    let asked = Instant::now();
    node.stop().await?;
    Ok(asked.elapsed())
}
