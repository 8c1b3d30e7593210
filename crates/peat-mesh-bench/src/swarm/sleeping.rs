//! Thousands of sleeping leaves at a hub with the limits of the chart, over two intervals.
//!
//! In the first interval, each leaf joins, hands in a position and gets an order. Then the hub gets SIGKILL, and starts again. In the
//! second interval, each leaf hands in another position and gets another order, both written while it slept.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::MIB;
use super::cgroup::Cgroup;
use super::crowd::Crowd;
use super::hub::{self, Hub};
use super::leaf::Progress;
use crate::figure::Figure;
use crate::nodes::Failed;
use crate::report::Report;
use crate::samples::Samples;
use crate::usage::Usage;

/// The limits of a pod in the Helm chart.
const HUB_CORES_MAX: f64 = 0.5;
const HUB_MEMORY_BYTES_MAX: u64 = 256 << 20;
/// The budget of the fleet view, in milliseconds.
const VIEW_MS_MAX: f64 = 1_000.0;
/// Devices on a page of the fleet view.
const PAGE_COUNT: usize = 100;
/// Time between two looks at the leaves.
const STEP: Duration = Duration::from_secs(1);
/// Steps between two requests for a page of the fleet view, and for all of it.
const PAGE_EVERY_STEPS: u64 = 10;
const LIST_EVERY_STEPS: u64 = 30;
/// What a round may take beyond one and a quarter intervals. That leaves time for the jitter, and for a sync that the kill has cut.
const ROUND_GRACE: Duration = Duration::from_secs(60);

struct SleepingRun {
    hub: Hub,
    crowd: Crowd,
    interval: Duration,
    /// For each leaf: whether its second order and position are written.
    has_second: Vec<bool>,
    pages: Samples,
    lists: Samples,
    /// Most devices that one list has shown as `off`. No leaf is ever switched off.
    off_count_max: usize,
    /// The highest CPU usage of the hub between two lists, in percent of a core.
    busiest_percent: f64,
}

pub(crate) async fn run(leaves_count: usize, secs: u64, program: Option<&Path>) -> Result<Report, Failed> {
    let setup =
        format!("{leaves_count} swarm leaves that sync every {secs} s; the hub has 256 MiB and half a core");
    let mut report = Report::new("swarm", setup);
    let interval = Duration::from_secs(secs);
    let cgroup = Cgroup::new(HUB_CORES_MAX, HUB_MEMORY_BYTES_MAX)?;
    let hub = Hub::start(&hub::program(program)?, Some(cgroup)).await?;
    let begun = Instant::now();
    let invitations = hub.invite(leaves_count).await?;
    report.add(Figure::new("time for all invitations", begun.elapsed().as_secs_f64(), "s"));
    hub.write_orders(&Vec::from_iter(0..leaves_count), 1).await?;
    let mut run = SleepingRun {
        hub,
        crowd: Crowd::start(invitations, interval, Some(interval)),
        interval,
        has_second: vec![false; leaves_count],
        pages: Samples::default(),
        lists: Samples::default(),
        off_count_max: 0,
        busiest_percent: 0.0,
    };
    run.round(1, &mut report).await?;
    run.kill(&mut report).await?;
    run.round(2, &mut report).await?;
    report.add(Figure::new("memory of all leaves", Usage::own()?.peak_bytes as f64 / MIB, "MiB"));
    Ok(report)
}

fn off_count(devices: &[Value]) -> usize {
    devices.iter().filter(|device| device["state"] == "off").count()
}

/// Returns whether a leaf has synced the order and the position with this number.
fn has_synced(leaf: &Progress, number: u64) -> bool {
    leaf.order >= number && leaf.handed_in >= number
}

impl SleepingRun {
    /// Waits until each leaf has synced the order and the position with this number, and reports what that has cost.
    async fn round(&mut self, number: u64, report: &mut Report) -> Result<(), Failed> {
        let (begun, before) = (Instant::now(), self.hub.usage()?);
        let (deadline, mut at_list) = (begun + self.interval.mul_f64(1.25) + ROUND_GRACE, before);
        let syncs_count = |leaves: &[Progress]| leaves.iter().map(|leaf| leaf.syncs_count).sum::<u64>();
        let mut leaves = self.crowd.progress()?;
        let earlier_syncs_count = syncs_count(&leaves);
        let mut step = 0;
        while Instant::now() < deadline && !leaves.iter().all(|leaf| has_synced(leaf, number)) {
            tokio::time::sleep(STEP).await;
            step += 1;
            leaves = self.crowd.progress()?;
            self.write_second(&leaves).await?;
            if step % PAGE_EVERY_STEPS == 0 {
                self.pages.push(self.hub.fleet(Some(PAGE_COUNT)).await?.1);
            }
            if step % LIST_EVERY_STEPS == 0 {
                self.list().await?;
                let now = self.hub.usage()?;
                let percent = now.cpu_percent_since(&std::mem::replace(&mut at_list, now));
                self.busiest_percent = self.busiest_percent.max(percent);
                let done_count = leaves.iter().filter(|leaf| has_synced(leaf, number)).count();
                let (secs, mib) = (begun.elapsed().as_secs(), now.rss_bytes as f64 / MIB);
                eprintln!(
                    "  after {secs} s: {done_count} leaves have synced; hub: {mib:.0} MiB, {percent:.0} % of a core"
                );
            }
        }
        self.pages.push(self.hub.fleet(Some(PAGE_COUNT)).await?.1);
        self.list().await?;
        let positions = self.hub.positions(leaves.len()).await?;
        let after = self.hub.usage()?;
        let figure =
            |what: &str, value: f64, unit| Figure::new(format!("interval {number}: {what}"), value, unit);
        let no_position = positions.iter().filter(|has| **has < number).count();
        let no_order = leaves.iter().filter(|leaf| leaf.order < number).count();
        let awake = leaves.iter().filter(|leaf| leaf.handed_in < number).count();
        report.add(figure("time until all leaves have synced", begun.elapsed().as_secs_f64(), "s"));
        report.add(figure("positions that the hub lacks", no_position as f64, "").budget_most(0.0));
        report.add(figure("orders that the leaves lack", no_order as f64, "").budget_most(0.0));
        report.add(figure("leaves that have not finished their sync", awake as f64, "").budget_most(0.0));
        let syncs = (syncs_count(&leaves) - earlier_syncs_count) as f64;
        let cores = after.cpu_percent_since(&before) / 100.0;
        report.add(figure("syncs", syncs, ""));
        report.add(figure("CPU of the hub", cores, "cores").budget_most(HUB_CORES_MAX));
        let busiest = std::mem::take(&mut self.busiest_percent) / 100.0;
        report.add(figure("CPU of the hub in its busiest half minute", busiest, "cores"));
        let (peak_mib, limit_mib) = (after.peak_bytes as f64 / MIB, HUB_MEMORY_BYTES_MAX as f64 / MIB);
        report.add(figure("peak memory of the hub", peak_mib, "MiB").budget_most(limit_mib));
        let written_kb = after.written_bytes.saturating_sub(before.written_bytes) as f64 / 1_000.0;
        report.add(figure("written to the hub's disk for a sync", written_kb / syncs, "kB"));
        for (what, samples) in [("a page", &mut self.pages), ("all devices", &mut self.lists)] {
            let samples = std::mem::take(samples);
            report.add(figure(&format!("fleet view of {what}, median"), samples.median_ms(), "ms"));
            let slowest = figure(&format!("fleet view of {what}, slowest"), samples.quantile_ms(1.0), "ms");
            report.add(slowest.budget_most(VIEW_MS_MAX));
        }
        report.add(figure("most devices shown as off", std::mem::take(&mut self.off_count_max) as f64, ""));
        Ok(())
    }

    /// Writes the second order and position of each leaf that sleeps after its first sync.
    async fn write_second(&mut self, leaves: &[Progress]) -> Result<(), Failed> {
        let is_due = |index: &usize| !self.has_second[*index] && has_synced(&leaves[*index], 1);
        let due = Vec::from_iter((0..leaves.len()).filter(is_due));
        self.hub.write_orders(&due, 2).await?;
        for index in due {
            self.crowd.write_position(index, 2);
            self.has_second[index] = true;
        }
        Ok(())
    }

    /// Requests the whole fleet view. Returns how many devices are shown as `off`.
    async fn list(&mut self) -> Result<usize, Failed> {
        let (devices, took) = self.hub.fleet(None).await?;
        self.lists.push(took);
        self.off_count_max = self.off_count_max.max(off_count(&devices));
        Ok(off_count(&devices))
    }

    /// Kills and starts the hub, and checks that it still has each position after which a leaf has fallen asleep.
    async fn kill(&mut self, report: &mut Report) -> Result<(), Failed> {
        let (leaves, begun) = (self.crowd.progress()?, Instant::now());
        self.hub.restart().await?;
        report.add(Figure::new("kill: time until the hub is ready", begun.elapsed().as_secs_f64(), "s"));
        self.pages.push(self.hub.fleet(Some(PAGE_COUNT)).await?.1);
        report.add(Figure::new("kill: devices shown as off", self.list().await? as f64, ""));
        let positions = self.hub.positions(leaves.len()).await?;
        let lost_count = leaves.iter().zip(positions).filter(|(leaf, has)| *has < leaf.handed_in).count();
        report.add(Figure::new("kill: lost positions", lost_count as f64, "").budget_most(0.0));
        Ok(())
    }
}
