//! The name of a node without `HOSTNAME`, which shells do not export: the name of its last run, or that of the machine.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use peat_mesh::NodeName;
use rustix::fs::{Access, access};

use super::{EnvReader, HOSTNAME_DEFAULT};

/// The file in the data folder that has the name.
const NAME_FILE: &str = "hostname";
/// The folder in the data folder that each node creates.
const STORE_FOLDER: &str = "automerge";
/// Names that machines have until their owners choose one.
const COMMON_NAMES: [&str; 12] = [
    "",
    "alpine",
    "archlinux",
    "beaglebone",
    "buildroot",
    "debian",
    "fedora",
    "localhost",
    "nixos",
    "openwrt",
    "raspberrypi",
    "ubuntu",
];

/// The name of a node without its cluster, and the data folder that keeps it.
#[derive(Debug)]
pub(crate) struct KeptName {
    folder: PathBuf,
    host: String,
}

impl KeptName {
    /// Saves the name if the folder has no store yet. After a crash, a store without a name would count as one of 7436514.
    pub(crate) fn save_if_new(&self) -> io::Result<()> {
        if self.folder.join(STORE_FOLDER).exists() { Ok(()) } else { self.save() }
    }

    /// Saves the name for later runs.
    pub(crate) fn save(&self) -> io::Result<()> {
        if earlier_name(&self.folder).as_ref() == Some(&self.host) {
            return Ok(());
        }
        fs::create_dir_all(&self.folder)?;
        crate::write_private(&self.folder.join(NAME_FILE), format!("{}\n", self.host).as_bytes())
    }
}

impl EnvReader<'_> {
    /// Returns the name of this node without its cluster.
    pub(super) fn host(&self) -> String {
        self.text("HOSTNAME").or_else(|| earlier_name(&self.used_folder())).unwrap_or_else(|| {
            let id = fs::read("/etc/machine-id").ok().filter(|id| !id.trim_ascii().is_empty());
            distinct(
                machine_name().unwrap_or_default().trim(),
                &id.unwrap_or_else(|| rand::random::<[u8; 16]>().into()),
            )
        })
    }

    pub(super) fn kept_name(&self, name: &NodeName) -> KeptName {
        let host = name.as_str().rsplit('/').next().unwrap_or_default().to_owned();
        KeptName { folder: self.used_folder(), host }
    }

    /// Returns the data folder that the node will use, without creating it.
    fn used_folder(&self) -> PathBuf {
        let (folder, fallback) = self.data_folders();
        let existing = folder.ancestors().find(|path| path.exists());
        let is_usable = existing.is_some_and(|path| path.is_dir() && access(path, Access::WRITE_OK).is_ok());
        fallback.filter(|_| !is_usable).unwrap_or(folder)
    }
}

fn earlier_name(folder: &Path) -> Option<String> {
    match fs::read_to_string(folder.join(NAME_FILE)) {
        Ok(name) => Some(name.trim().to_owned()),
        Err(_) => folder.join(STORE_FOLDER).exists().then(|| HOSTNAME_DEFAULT.to_owned()),
    }
}

fn machine_name() -> Option<String> {
    let without_proc = || String::from_utf8(Command::new("uname").arg("-n").output().ok()?.stdout).ok();
    fs::read_to_string("/proc/sys/kernel/hostname").ok().or_else(without_proc)
}

/// Returns the name of a machine as that of a node. A name that is common or not valid gets a suffix from the id of the machine.
fn distinct(machine: &str, id: &[u8]) -> String {
    let first = machine.split('.').next().unwrap_or_default();
    if NodeName::new(machine).is_ok() && !COMMON_NAMES.iter().any(|name| first.eq_ignore_ascii_case(name)) {
        return machine.to_owned();
    }
    let suffix = blake3::hash(&[b"peat-mesh name", machine.as_bytes(), id].concat()).to_hex();
    let words = first.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.chain([&suffix[..8]]).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_with_a_common_name_get_different_names() {
        assert_eq!(distinct("Truck-1.example", b"1"), "Truck-1.example");
        for (machine, start) in [
            ("raspberrypi", "raspberrypi-"),
            ("localhost.localdomain", "localhost-"),
            ("Anna’s Mac", "Anna-s-Mac-"),
            ("", ""),
        ] {
            let name = distinct(machine, b"1");
            assert!(name.starts_with(start) && NodeName::new(&name).is_ok(), "{name}");
            assert_ne!(name, distinct(machine, b"2"));
        }
    }

    #[test]
    fn systemd_unit_names_only_a_store_without_a_name() {
        let unit = include_str!("../../../../deploy/peat-mesh-node.service");
        assert!(!unit.contains("HOSTNAME="));
        let script = unit.lines().find_map(|line| line.strip_prefix("ExecStartPre=/bin/sh -c ")).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let name_on = |machine: &str| {
            let script = script.trim_matches('\'').replace("$$", "$").replace("%H", machine);
            let status =
                Command::new("sh").args(["-c", &script]).env("PEAT_DATA_DIR", folder.path()).status();
            assert!(status.unwrap().success());
            earlier_name(folder.path())
        };
        assert_eq!(name_on("raspberrypi"), None);
        fs::create_dir(folder.path().join(STORE_FOLDER)).unwrap();
        assert_eq!(name_on("raspberrypi").unwrap(), "raspberrypi");
        assert_eq!(name_on("renamed").unwrap(), "raspberrypi");
    }
}
