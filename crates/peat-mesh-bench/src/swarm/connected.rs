//! Thousands of leaves that stay connected to a hub without limits: first idle, and then with a position every 10 s.

use std::path::Path;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::MIB;
use super::crowd::Crowd;
use super::hub::{self, Hub};
use crate::figure::Figure;
use crate::nodes::Failed;
use crate::report::Report;
use crate::usage::Usage;

/// Time between the starts of two leaves.
const START_EVERY: Duration = Duration::from_millis(50);
/// Longest wait for the last order or position to arrive.
const ARRIVAL_MAX: Duration = Duration::from_secs(120);
/// Time after which the last leaf has finished its questions and its first comparisons.
const SETTLED: Duration = Duration::from_secs(20);
/// Time between two positions of a leaf.
const WRITE_EVERY: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_secs(1);

pub(crate) async fn run(leaves_count: usize, secs: u64, program: Option<&Path>) -> Result<Report, Failed> {
    let setup = format!("{leaves_count} swarm leaves that stay connected, for {secs} s in each phase");
    let mut report = Report::new("swarm-connected", setup);
    let hub = Hub::start(&hub::program(program)?, None).await?;
    let invitations = hub.invite(leaves_count).await?;
    hub.write_orders(&Vec::from_iter(0..leaves_count), 1).await?;
    let starts = START_EVERY.mul_f64(leaves_count as f64);
    let (mut crowd, deadline) =
        (Crowd::start(invitations, starts, None), Instant::now() + starts + ARRIVAL_MAX);
    while Instant::now() < deadline && crowd.progress()?.iter().any(|leaf| leaf.order == 0) {
        sleep(STEP).await;
    }
    sleep(SETTLED).await;
    let joined = crowd.progress()?;
    let no_order = joined.iter().filter(|leaf| leaf.order == 0).count();
    report.add(Figure::new("orders that the leaves lack", no_order as f64, "").budget_most(0.0));

    let before = hub.usage()?;
    sleep(Duration::from_secs(secs)).await;
    let (idle, swarm) = (hub.usage()?, Usage::own()?);
    report.add(Figure::new("CPU of the hub, idle", idle.cpu_percent_since(&before) / 100.0, "cores"));

    let last = 1 + secs.div_ceil(WRITE_EVERY.as_secs());
    let mut turns = tokio::time::interval(WRITE_EVERY.div_f64(leaves_count as f64));
    for number in 2..=last {
        for index in 0..leaves_count {
            turns.tick().await;
            crowd.write_position(index, number);
        }
    }
    let cores = hub.usage()?.cpu_percent_since(&idle) / 100.0;
    report.add(Figure::new("CPU of the hub, with a position of each leaf every 10 s", cores, "cores"));
    let cores = Usage::own()?.cpu_percent_since(&swarm) / 100.0;
    report.add(Figure::new("CPU of all leaves meanwhile", cores, "cores"));

    let deadline = Instant::now() + ARRIVAL_MAX;
    let no_position = loop {
        let count = hub.positions(leaves_count).await?.iter().filter(|has| **has < last).count();
        if count == 0 || Instant::now() >= deadline {
            break count;
        }
        sleep(STEP).await;
    };
    report.add(Figure::new("positions that the hub lacks", no_position as f64, "").budget_most(0.0));
    let leaves = crowd.progress()?.into_iter().zip(joined);
    let cut_count = leaves.filter(|(now, then)| now.connections_count > then.connections_count).count();
    report.add(Figure::new("leaves that had to connect again", cut_count as f64, "").budget_most(0.0));
    report.add(Figure::new(
        "fleet view of all devices",
        hub.fleet(None).await?.1.as_secs_f64() * 1_000.0,
        "ms",
    ));
    report.add(Figure::new("peak memory of the hub", hub.usage()?.peak_bytes as f64 / MIB, "MiB"));
    Ok(report)
}
