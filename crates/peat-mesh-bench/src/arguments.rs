//! The command line.

use std::path::PathBuf;

pub(crate) const USAGE: &str = "usage: peat-mesh-bench SCENARIO [--docs N] [--secs N] [--bytes N] [--json FILE] [--table] [--check] [--node PROGRAM] [--only TEXT]

  propagate   time from a write on one node to the event on another [1000 documents slowly, ten times that fast]
  reconnect   two nodes with equal documents reconnect [100000 documents]
  join        an empty node joins [100000]
  differ      two nodes reconnect, and 1 % of the documents differ [100000]
  puts        durable PUTs over HTTP from 64 clients [50000]
  queries     import, queries with and without indexes, and 1000 live queries [100000]
  memory      memory and start time with 1 %, 10 % and all of the documents [100000]
  idle        CPU of an idle node with documents and 3 peers [100000; 20 s]
  fanout      bytes per update with 2, 4 and 8 nodes [200 updates]
  bigdoc      documents of 1 MiB, and one with a long history [20000 changes]
  documents   cost of large documents, and of one with many updates, for the node and its other clients [100000 updates; 10 s for each step]
  churn       one document updated 100 times a second [60 s]
  soak        mixed load with restarts [600 s]
  lifecycle   with `history` and `latest`: `puts`, `size`, a `join` of ten times as many, one `hot` document [100000; 60 s]
  latest-soak size of stores without history: 1000 writes a second, deletes, expiry, restarts [10000; 3600 s]
  rest        traffic between two idle nodes [60 s]
  restart     memory and CPU of a node that joins or starts; time to connect and to stop [50000]
  blob        blobs between nodes, compared with bare iroh-blobs and nginx; many small ones; memory [1 GiB, 10000 small ones]
  all         all scenarios above with smaller sizes, and a table at the end

These need root and the program peat-mesh-node. --docs is the number of leaves, and --check is always on:
  swarm            sleeping leaves over two intervals, and a kill of their hub, which has 256 MiB and half a core [10000; 900 s]
  swarm-connected  leaves that stay connected, idle and with writes [3000; 60 s for each]
  swarm-compare    packets of swarm leaves and of real ones, `sleeping` and `connected` [100; an interval of 15 s]

--json writes the figures to a file, --table also prints them as a table. --check exits with 1 if a budget is missed.
For `memory`, `documents` and the swarm: --node measures another build of peat-mesh-node.
For `documents`, `lifecycle` and `swarm-compare`: --only measures the parts whose name contains the text.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    Propagate,
    Reconnect,
    Join,
    Differ,
    Puts,
    Queries,
    Memory,
    Idle,
    Fanout,
    Bigdoc,
    Documents,
    Churn,
    Soak,
    Lifecycle,
    LatestSoak,
    Rest,
    Restart,
    Blob,
    Swarm,
    SwarmConnected,
    SwarmCompare,
}

impl Scenario {
    /// Returns whether the scenario needs root, and so is no part of `all`.
    pub(crate) fn is_swarm(self) -> bool {
        matches!(self, Self::Swarm | Self::SwarmConnected | Self::SwarmCompare)
    }
}

/// Default documents or changes and seconds of a scenario, alone and within `all`.
struct Sizes {
    scenario: Scenario,
    name: &'static str,
    alone: (usize, u64),
    modest: (usize, u64),
    /// Whether `all --docs` applies to this scenario.
    is_set: bool,
}

const fn sizes(
    scenario: Scenario,
    name: &'static str,
    alone: (usize, u64),
    modest: (usize, u64),
    is_set: bool,
) -> Sizes {
    Sizes { scenario, name, alone, modest, is_set }
}

/// Default size of the large blob in bytes, alone and within `all`.
const BLOB_BYTES: (u64, u64) = (1 << 30, 1 << 26);

const SCENARIOS: [Sizes; 21] = [
    sizes(Scenario::Propagate, "propagate", (1_000, 0), (300, 0), false),
    sizes(Scenario::Reconnect, "reconnect", (100_000, 0), (10_000, 0), true),
    sizes(Scenario::Join, "join", (100_000, 0), (10_000, 0), true),
    sizes(Scenario::Differ, "differ", (100_000, 0), (10_000, 0), true),
    sizes(Scenario::Puts, "puts", (50_000, 0), (20_000, 0), false),
    sizes(Scenario::Queries, "queries", (100_000, 0), (10_000, 0), true),
    sizes(Scenario::Memory, "memory", (100_000, 0), (10_000, 0), true),
    sizes(Scenario::Idle, "idle", (100_000, 20), (10_000, 10), true),
    sizes(Scenario::Fanout, "fanout", (200, 0), (100, 0), false),
    sizes(Scenario::Bigdoc, "bigdoc", (20_000, 0), (2_000, 0), false),
    sizes(Scenario::Documents, "documents", (100_000, 10), (2_000, 10), false),
    sizes(Scenario::Churn, "churn", (0, 60), (0, 10), false),
    sizes(Scenario::Soak, "soak", (0, 600), (0, 30), false),
    sizes(Scenario::Lifecycle, "lifecycle", (100_000, 60), (5_000, 6), false),
    sizes(Scenario::LatestSoak, "latest-soak", (10_000, 3_600), (200, 24), false),
    sizes(Scenario::Rest, "rest", (0, 60), (0, 20), false),
    sizes(Scenario::Restart, "restart", (50_000, 0), (10_000, 0), true),
    sizes(Scenario::Blob, "blob", (10_000, 0), (1_000, 0), false),
    sizes(Scenario::Swarm, "swarm", (10_000, 900), (0, 0), false),
    sizes(Scenario::SwarmConnected, "swarm-connected", (3_000, 60), (0, 0), false),
    sizes(Scenario::SwarmCompare, "swarm-compare", (100, 15), (0, 0), false),
];

/// One scenario with its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Task {
    pub(crate) scenario: Scenario,
    pub(crate) docs: usize,
    pub(crate) secs: u64,
    /// Size of the large blob. Only `blob` uses it.
    pub(crate) bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Arguments {
    pub(crate) tasks: Vec<Task>,
    pub(crate) json: Option<PathBuf>,
    /// A `peat-mesh-node` program. Only `memory`, `documents` and the swarm use it.
    pub(crate) node: Option<PathBuf>,
    /// The parts of `documents`, `lifecycle` or `swarm-compare` to measure: those whose name contains this text.
    pub(crate) only: String,
    pub(crate) is_checked: bool,
    /// Whether to print a table at the end. Always true for several scenarios.
    pub(crate) is_table: bool,
}

impl Arguments {
    pub(crate) fn parse(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let name = words.next().ok_or("missing scenario")?;
        let (mut docs, mut secs, mut bytes, mut json, mut node) = (None, None, None, None, None);
        let (mut is_checked, mut is_table, mut only) = (false, false, String::new());
        while let Some(option) = words.next() {
            let flag = match option.as_str() {
                "--check" => Some(&mut is_checked),
                "--table" => Some(&mut is_table),
                _ => None,
            };
            if let Some(flag) = flag {
                *flag = true;
                continue;
            }
            let value = words.next().ok_or(format!("missing value for {option}"))?;
            let count = || match value.parse::<u64>() {
                Ok(count) if count > 0 && count <= u64::from(u32::MAX) << 10 => Ok(count),
                _ => Err(format!("invalid value {value:?} for {option}: expected a number above 0")),
            };
            match option.as_str() {
                "--docs" => docs = Some(count()? as usize),
                "--secs" => secs = Some(count()?),
                "--bytes" => bytes = Some(count()?),
                "--json" => json = Some(value.into()),
                "--node" => node = Some(value.into()),
                "--only" => only = value,
                _ => return Err(format!("unknown option {option:?}")),
            }
        }
        let is_all = name == "all";
        let task = |of: &Sizes| {
            let (own_docs, own_secs) = if is_all { of.modest } else { of.alone };
            let docs = docs.filter(|_| !is_all || of.is_set).unwrap_or(own_docs);
            let own_bytes = if is_all { BLOB_BYTES.1 } else { BLOB_BYTES.0 };
            let bytes = bytes.filter(|_| !is_all).unwrap_or(own_bytes);
            Task { scenario: of.scenario, docs, secs: secs.unwrap_or(own_secs), bytes }
        };
        let is_chosen = |of: &&Sizes| is_all && !of.scenario.is_swarm() || of.name == name;
        let tasks: Vec<Task> = SCENARIOS.iter().filter(is_chosen).map(task).collect();
        is_checked |= tasks.iter().any(|task| task.scenario.is_swarm());
        if tasks.is_empty() {
            return Err(format!("unknown scenario {name:?}"));
        }
        Ok(Self { is_table: is_table || tasks.len() > 1, tasks, json, node, only, is_checked })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, String> {
        Arguments::parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn a_scenario_has_its_size_unless_another_is_given() {
        let size = |line| parse(line).map(|arguments| (arguments.tasks[0].docs, arguments.tasks[0].secs));
        assert_eq!(size("join"), Ok((100_000, 0)));
        assert_eq!(size("idle --docs 7 --secs 3 --check"), Ok((7, 3)));
        assert!(size("join --docs 0").is_err() && size("jion").is_err() && size("").is_err());
        assert_eq!(parse("blob --bytes 5 --table").map(|arguments| arguments.tasks[0].bytes), Ok(5));
        assert!(size("join --docs").is_err() && size("join --dogs 3").is_err());
    }

    #[test]
    fn the_size_given_to_all_is_for_the_sets_only() {
        let tasks = parse("all --docs 500").map(|arguments| arguments.tasks).unwrap_or_default();
        assert_eq!(tasks.len(), SCENARIOS.iter().filter(|of| !of.scenario.is_swarm()).count());
        let docs = |scenario| tasks.iter().find(|task| task.scenario == scenario).map(|task| task.docs);
        assert_eq!((docs(Scenario::Join), docs(Scenario::Puts)), (Some(500), Some(20_000)));
    }
}
