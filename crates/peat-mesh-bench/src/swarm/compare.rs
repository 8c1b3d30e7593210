//! Checks that a hub gets the same packets from swarm leaves as from real processes, both asleep and connected.
//!
//! In each interval, each leaf writes a position, and the hub writes an order for it.

use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tokio::time::interval;

use super::crowd::Crowd;
use super::hub::{self, Hub};
use super::{LEAF_SITE, ORDERS, POSITIONS, leaf_name, namespace, order_id, position};
use crate::figure::Figure;
use crate::nodes::Failed;
use crate::process::Process;
use crate::report::Report;

/// The HTTP port of the first real leaf. The others follow it.
const FIRST_PORT: u16 = 20_000;
/// Most real leaves. Each takes 14 MB.
const LEAVES_COUNT_MAX: usize = 1_000;
/// Intervals between the start of the last leaf and the measurement, in which the leaves finish their first sync.
const WARM_UP_COUNT: u64 = 1;
/// Intervals that are measured.
const MEASURED_COUNT: u64 = 4;
/// Largest difference between the packets of both kinds, in percent of those of real leaves.
const DIFFERENCE_PERCENT_MAX: f64 = 20.0;

enum Leaves {
    Real(#[expect(dead_code, reason = "the processes end on drop")] Vec<Process>),
    Swarm(Crowd),
}

/// What one leaf costs in one interval.
struct LeafCost {
    /// In both directions.
    packets_count: f64,
    hub_cpu_ms: f64,
}

pub(crate) async fn run(
    leaves_count: usize,
    secs: u64,
    program: Option<&Path>,
    only: &str,
) -> Result<Report, Failed> {
    if leaves_count > LEAVES_COUNT_MAX {
        return Err(format!("swarm-compare takes at most {LEAVES_COUNT_MAX} leaves").into());
    }
    let setup = format!("{leaves_count} leaves, each with a position and an order every {secs} s");
    let mut report = Report::new("swarm-compare", setup);
    let (program, every) = (hub::program(program)?, Duration::from_secs(secs));
    for (kind, sleep) in [("sleeping", Some(every)), ("connected", None)] {
        if !kind.contains(only) {
            continue;
        }
        let mut packets = Vec::new();
        for (leaf, is_real) in [("real", true), ("swarm", false)] {
            let hub = Hub::start(&program, None).await?;
            let invitations = hub.invite(leaves_count).await?;
            let leaves =
                Leaves::start(is_real.then_some((&program, hub.folder())), invitations, every, sleep).await?;
            let cost = measure(&hub, leaves, leaves_count, every).await?;
            report.add(Figure::new(
                format!("{kind} {leaf} leaf: packets in an interval"),
                cost.packets_count,
                "",
            ));
            report.add(Figure::new(
                format!("{kind} {leaf} leaf: CPU of the hub in an interval"),
                cost.hub_cpu_ms,
                "ms",
            ));
            packets.push(cost.packets_count);
        }
        let percent = (packets[1] / packets[0] - 1.0).abs() * 100.0;
        let difference = Figure::new(format!("{kind}: difference of the packets"), percent, "%");
        report.add(difference.budget_most(DIFFERENCE_PERCENT_MAX));
    }
    Ok(report)
}

async fn measure(
    hub: &Hub,
    mut leaves: Leaves,
    leaves_count: usize,
    every: Duration,
) -> Result<LeafCost, Failed> {
    let mut turns = interval(every.div_f64(leaves_count as f64));
    let mut write = async |numbers: RangeInclusive<u64>| {
        for (number, index) in numbers.flat_map(|number| (0..leaves_count).map(move |index| (number, index)))
        {
            turns.tick().await;
            hub.write_orders(&[index], number).await?;
            leaves.write_position(index, number).await?;
        }
        Ok::<_, Failed>((namespace::packets_count()?, hub.usage()?))
    };
    let last = WARM_UP_COUNT + MEASURED_COUNT;
    let (packets_before, before) = write(1..=WARM_UP_COUNT).await?;
    let (packets_after, after) = write(WARM_UP_COUNT + 1..=last).await?;
    // Equal packets mean nothing unless the leaves have done their work. The writes of the last two intervals can still wait.
    let due = last - 2;
    for (index, has) in hub.positions(leaves_count).await?.into_iter().enumerate() {
        if has < due || !leaves.has_order(index, due).await? {
            return Err(format!("{} has not synced for two intervals", leaf_name(index)).into());
        }
    }
    let count = (MEASURED_COUNT * leaves_count as u64) as f64;
    Ok(LeafCost {
        packets_count: (packets_after - packets_before) as f64 / count,
        hub_cpu_ms: after.cpu_s_since(&before) * 1_000.0 / count,
    })
}

fn port(index: usize) -> u16 {
    FIRST_PORT + index as u16
}

impl Leaves {
    /// Starts the leaves evenly over a time, and returns after it. `real` has the program and the parent of the data folders.
    /// `sleep` is their sync interval.
    async fn start(
        real: Option<(&Path, &Path)>,
        invitations: Vec<String>,
        over: Duration,
        sleep: Option<Duration>,
    ) -> Result<Self, Failed> {
        let Some((program, folder)) = real else {
            let crowd = Crowd::start(invitations, over, sleep);
            tokio::time::sleep(over).await;
            return Ok(Self::Swarm(crowd));
        };
        let (mut processes, mut turns) = (Vec::new(), interval(over.div_f64(invitations.len() as f64)));
        for (index, invitation) in invitations.iter().enumerate() {
            turns.tick().await;
            let (name, mut command) = (leaf_name(index), Command::new(program));
            command
                .env("HOSTNAME", &name)
                .env("PEAT_FORMATION_SECRET", invitation)
                .env("PEAT_DATA_DIR", folder.join(&name))
                .env("PEAT_SITE", LEAF_SITE)
                .env("PEAT_HTTP_ACCESS", "open")
                .env("PEAT_BROKER_PORT", port(index).to_string())
                .env("PEAT_IROH_BIND_PORT", "0")
                .envs(sleep.map(|sleep| ("PEAT_SYNC_INTERVAL", format!("{}s", sleep.as_secs()))))
                .env("RUST_LOG", "off")
                .stdout(Stdio::null());
            processes.push(Process::start_without_orders(name, &mut command)?);
        }
        for index in 0..invitations.len() {
            hub::until_answered(port(index), "/ready").await?;
        }
        Ok(Self::Real(processes))
    }

    async fn write_position(&self, index: usize, number: u64) -> Result<(), Failed> {
        match self {
            Self::Real(_) => {
                let path = format!("/documents/{POSITIONS}/{}", leaf_name(index));
                hub::request(port(index), "PUT", &path, &position(number).to_string()).await?;
            }
            Self::Swarm(crowd) => crowd.write_position(index, number),
        }
        Ok(())
    }

    async fn has_order(&mut self, index: usize, number: u64) -> Result<bool, Failed> {
        match self {
            Self::Real(_) => {
                let path = format!("/documents/{ORDERS}/{}", order_id(&leaf_name(index), number));
                Ok(hub::request(port(index), "GET", &path, "").await.is_ok())
            }
            Self::Swarm(crowd) => Ok(crowd.progress()?[index].order >= number),
        }
    }
}
