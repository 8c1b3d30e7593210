//! What Linux says about the memory of this process. Each function returns `None` if the system does not tell.

use std::fs;
use std::path::Path;

/// Returns the memory that the system cannot take back without swap space.
pub(super) fn used_bytes() -> Option<u64> {
    listed_bytes("/proc/self/status", "RssAnon:")
}

/// Returns the memory that the machine can still give to any process.
pub(super) fn available_bytes() -> Option<u64> {
    listed_bytes("/proc/meminfo", "MemAvailable:")
}

fn listed_bytes(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
}

/// Returns the limit that a container or a systemd unit has set.
pub(crate) fn limit_bytes() -> Option<u64> {
    lowest(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// Returns the lowest limit of the control groups in these lines, and of the groups that contain them.
fn lowest(root: &Path, groups: &str) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let file = match controllers {
            "" => "memory.max",
            "memory" => "memory.limit_in_bytes",
            _ => return None,
        };
        let read = |group| fs::read_to_string(root.join(controllers).join(group).join(file)).ok();
        Path::new(group).ancestors().filter_map(|group| read(group)?.trim().parse::<u64>().ok()).min()
    };
    groups.lines().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_counts_in_both_versions_of_control_groups() {
        let root = tempfile::tempdir().unwrap();
        for (folder, file, text) in [
            ("pod", "memory.max", "300\n"),
            ("pod/node", "memory.max", "max\n"),
            ("memory", "memory.limit_in_bytes", "200\n"),
        ] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
            fs::write(root.path().join(folder).join(file), text).unwrap();
        }
        assert_eq!(lowest(root.path(), "0::/pod/node\n"), Some(300));
        assert_eq!(lowest(&root.path().join("pod"), "0::/\n"), Some(300));
        assert_eq!(lowest(root.path(), "5:cpu:/pod\n4:memory:/docker/1\n"), Some(200));
        assert_eq!(lowest(root.path(), "0::/other\n"), None);
    }
}
