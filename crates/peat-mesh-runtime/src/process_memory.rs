//! What Linux says about the memory of this process. A result is `None` if the system does not tell.

use std::fs;
use std::path::{Path, PathBuf};

const GROUPS_ROOT: &str = "/sys/fs/cgroup";

/// The memory of this process, and what limits it.
#[derive(Debug)]
pub(crate) struct MemoryUse {
    /// The memory that the system cannot take back without swap space.
    pub(crate) bytes: u64,
    /// The memory that the machine can still give to any process.
    pub(crate) available_bytes: Option<u64>,
    /// Limits that this process can share with others, each with the memory that they all use.
    pub(crate) shared: Vec<(u64, u64)>,
}

impl MemoryUse {
    /// Blocks.
    pub(crate) fn read() -> Option<Self> {
        let bytes = listed_bytes("/proc/self/status", "RssAnon:")?;
        let available_bytes = listed_bytes("/proc/meminfo", "MemAvailable:");
        let groups = own_groups();
        let mut shared = Vec::from_iter(groups.iter().filter_map(ControlGroup::limit_and_use));
        // `ProcSubset=pid` in a systemd unit hides /proc/meminfo. The outermost group knows what all processes use.
        if available_bytes.is_none()
            && let Some(machine_bytes) = machine_bytes()
        {
            let used = groups.iter().map(|group| group.used_bytes(&group.text("memory.stat"))).max();
            shared.push((machine_bytes, used.unwrap_or(0)));
        }
        Some(Self { bytes, available_bytes, shared })
    }

    /// Returns the most memory that the node can have, if it has `own_bytes` now.
    pub(crate) fn bytes_max(&self, own_bytes: u64) -> Option<u64> {
        let of_groups =
            self.shared.iter().map(|(limit, used)| limit.saturating_sub(used.saturating_sub(own_bytes)));
        of_groups.chain(self.available_bytes.map(|left| own_bytes + left)).min().map(|max| max.max(1))
    }
}

fn listed_bytes(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
}

#[cfg(target_os = "linux")]
fn machine_bytes() -> Option<u64> {
    let machine = rustix::system::sysinfo();
    (machine.totalram as u128 * u128::from(machine.mem_unit)).try_into().ok()
}

#[cfg(not(target_os = "linux"))]
fn machine_bytes() -> Option<u64> {
    None
}

/// Returns the limit at which a container or a systemd unit kills the process.
pub(crate) fn limit_bytes() -> Option<u64> {
    own_groups().iter().filter_map(ControlGroup::hard_limit_bytes).min()
}

/// Returns the memory of the machine, or a lower limit at which the process is killed or slowed down.
pub(crate) fn allowed_bytes() -> Option<u64> {
    let limits = own_groups().into_iter().filter_map(|group| Some(group.limit_and_use()?.0));
    limits.chain(machine_bytes()).min()
}

fn own_groups() -> Vec<ControlGroup> {
    groups(Path::new(GROUPS_ROOT), &fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
}

/// A control group for memory that contains this process.
struct ControlGroup {
    folder: PathBuf,
    is_version_1: bool,
}

/// Returns the control groups in these lines, and the groups that contain them.
fn groups(root: &Path, lines: &str) -> Vec<ControlGroup> {
    let mut all = Vec::new();
    for line in lines.lines() {
        if let Some((controllers @ ("" | "memory"), group)) =
            line.split_once(':').and_then(|it| it.1.split_once(":/"))
        {
            let folders = Path::new(group).ancestors().map(|group| root.join(controllers).join(group));
            all.extend(folders.map(|folder| ControlGroup { folder, is_version_1: !controllers.is_empty() }));
        }
    }
    all
}

impl ControlGroup {
    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.folder.join(file)).unwrap_or_default()
    }

    fn hard_limit_bytes(&self) -> Option<u64> {
        self.text(if self.is_version_1 { "memory.limit_in_bytes" } else { "memory.max" }).trim().parse().ok()
    }

    /// Returns the lowest limit that harms the node, and the memory that counts for it.
    fn limit_and_use(&self) -> Option<(u64, u64)> {
        // Above `memory.high`, the kernel slows the process down until it is of no use.
        let high = self.text("memory.high").trim().parse().ok();
        let limit = self.hard_limit_bytes().into_iter().chain(high).min()?;
        let statistics = self.text("memory.stat");
        // Version 1 also tells the limits of the groups that a container cannot see.
        let inherited = statistic(&statistics, "hierarchical_memory_limit").unwrap_or(u64::MAX);
        Some((limit.min(inherited), self.used_bytes(&statistics)))
    }

    /// Leaves out the page cache, which the kernel frees when it needs to.
    fn used_bytes(&self, statistics: &str) -> u64 {
        let names = if self.is_version_1 { ["total_rss", "total_shmem"] } else { ["anon", "shmem"] };
        names.into_iter().filter_map(|name| statistic(statistics, name)).sum()
    }
}

fn statistic(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (folder, file, text) in [
            ("pod", "memory.max", "300\n"),
            ("pod", "memory.stat", "anon_thp 7\nanon 100\nfile 150\nshmem 20\n"),
            ("pod/node", "memory.max", "max\n"),
            ("unit", "memory.max", "max\n"),
            ("unit", "memory.high", "90\n"),
            ("memory", "memory.limit_in_bytes", "200\n"),
            ("memory", "memory.stat", "hierarchical_memory_limit 150\ntotal_cache 99\ntotal_rss 60\n"),
        ] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
            fs::write(root.path().join(folder).join(file), text).unwrap();
        }
        root
    }

    #[test]
    fn the_lowest_limit_counts_in_both_versions_of_control_groups() {
        let root = root();
        let lowest =
            |root: &Path, lines| groups(root, lines).iter().filter_map(ControlGroup::hard_limit_bytes).min();
        assert_eq!(lowest(root.path(), "0::/pod/node\n"), Some(300));
        assert_eq!(lowest(&root.path().join("pod"), "0::/\n"), Some(300));
        assert_eq!(lowest(root.path(), "5:cpu:/pod\n4:memory:/docker/1\n"), Some(200));
        assert_eq!(lowest(root.path(), "0::/other\n"), None);
        assert_eq!(lowest(root.path(), "0::/unit\n"), None, "memory.high must not reject writes");
    }

    #[test]
    fn forecast_also_counts_neighbors_throttling_and_hidden_parents() {
        let root = root();
        let bytes_max = |lines| {
            let shared = groups(root.path(), lines).iter().filter_map(ControlGroup::limit_and_use).collect();
            MemoryUse { bytes: 50, available_bytes: Some(1_000), shared }.bytes_max(50)
        };
        let lines = ["0::/pod/node\n", "0::/unit\n", "4:memory:/docker/1\n", "0::/other\n"];
        assert_eq!(lines.map(bytes_max), [230, 90, 140, 1_050].map(Some));
    }
}
