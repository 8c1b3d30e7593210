//! Limits for CPU and memory like those of a pod, with version 1 or 2 of cgroups.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::nodes::Failed;

const ROOT: &str = "/sys/fs/cgroup";
/// The period of the CPU quota, in microseconds. Kubernetes has the same.
const PERIOD_US: u64 = 100_000;

/// A cgroup that is removed on drop. Its processes must have ended by then.
#[derive(Debug)]
pub(super) struct Cgroup {
    /// One for each controller with version 1.
    folders: Vec<PathBuf>,
}

impl Cgroup {
    pub(super) fn new(cores: f64, memory_bytes: u64) -> Result<Self, Failed> {
        let quota_us = (cores * PERIOD_US as f64) as u64;
        let (memory, mut group) = (memory_bytes.to_string(), Self { folders: Vec::new() });
        // With the highest weight, the leaves on the same machine do not lower the limit.
        if Path::new(ROOT).join("cgroup.controllers").exists() {
            let cpu = format!("{quota_us} {PERIOD_US}");
            group.add("", &[("cpu.max", &cpu), ("cpu.weight", "10000"), ("memory.max", &memory)])?;
        } else {
            let (period, quota) = (PERIOD_US.to_string(), quota_us.to_string());
            let cpu =
                [("cpu.cfs_period_us", &*period), ("cpu.cfs_quota_us", &quota), ("cpu.shares", "262144")];
            group.add("cpu", &cpu)?;
            group.add("memory", &[("memory.limit_in_bytes", &memory)])?;
        }
        Ok(group)
    }

    fn add(&mut self, controller: &str, settings: &[(&str, &str)]) -> Result<(), Failed> {
        let folder = Path::new(ROOT).join(controller).join(format!("peat-swarm-{}", std::process::id()));
        let failed = |error| format!("cannot limit the hub with {}: {error}", folder.display());
        std::fs::create_dir(&folder).map_err(failed)?;
        self.folders.push(folder.clone());
        for (name, value) in settings {
            std::fs::write(folder.join(name), value).map_err(failed)?;
        }
        Ok(())
    }

    /// Returns a command that joins the cgroup, and then becomes the program. So the limits also apply to its start.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"for group; do echo $$ >"$group/cgroup.procs" || exit; done; exec "$0""#]);
        command.arg(program).args(&self.folders);
        command
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        for folder in &self.folders {
            // An empty cgroup that stays costs nothing.
            let _ = std::fs::remove_dir(folder);
        }
    }
}
