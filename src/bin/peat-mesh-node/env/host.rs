//! The name of a node without `HOSTNAME`, which shells do not export: the name of its last run, or that of the machine.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use peat_mesh::{FormationSecret, NodeName, decode_text};
use rustix::fs::{Access, access};
use tracing::{info, warn};

use super::{EnvReader, HOSTNAME_DEFAULT};

/// The file in the data folder that has the name.
const NAME_FILE: &str = "hostname";
/// The folder in the data folder that each node creates.
pub(crate) const STORE_FOLDER: &str = "automerge";
/// Hex digits that make a common name distinct.
const SUFFIX_DIGITS: usize = 8;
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
    source: NameSource,
}

/// What decides the name of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameSource {
    /// `HOSTNAME`, or an invitation.
    Given,
    /// The data folder, or the machine if that is new.
    Found,
}

impl KeptName {
    /// Logs it if the name in the data folder is damaged, or is not the one that the operator may expect.
    pub(crate) fn log_difference(&self) {
        let (path, host) = (self.folder.join(NAME_FILE), &self.host);
        let file = path.display();
        match (earlier_name(&self.folder), self.source) {
            (Ok(None), _) => {}
            (Err(damage), _) => warn!("The name in {file} is damaged ({damage}), replacing it with {host}"),
            (Ok(Some(earlier)), NameSource::Given) if earlier != *host => info!(
                "This node is {host} now, with a new key. Its last name in {file} was {earlier}; \
                 set HOSTNAME={earlier} to be that node again"
            ),
            (Ok(Some(_)), NameSource::Given) => {}
            (Ok(Some(_)), NameSource::Found) => {
                let machine = machine_name();
                if is_name_of(host, &machine, machine_id().as_deref()) {
                    return;
                }
                if is_container_id(&machine) {
                    info!("This node keeps the name {host} from {file}. Set HOSTNAME to change it");
                } else {
                    warn!(
                        "This node takes the name {host} from {file} in its data folder, but the machine is \
                         {machine:?}. If the folder is a copy, two nodes have one name: write another name into \
                         that file, and restart. Otherwise, set HOSTNAME={host} to end this warning"
                    );
                }
            }
        }
    }

    /// Saves the name if the folder has no store yet. After a crash, a store without a name would count as one of version 0.1.
    pub(crate) fn save_if_new(&self) -> io::Result<()> {
        if self.folder.join(STORE_FOLDER).exists() { Ok(()) } else { self.save() }
    }

    /// Saves the name for later runs.
    pub(crate) fn save(&self) -> io::Result<()> {
        if earlier_name(&self.folder).is_ok_and(|name| name.as_ref() == Some(&self.host)) {
            return Ok(());
        }
        fs::create_dir_all(&self.folder)?;
        crate::write_private(&self.folder.join(NAME_FILE), format!("{}\n", self.host).as_bytes())
    }
}

impl EnvReader<'_> {
    /// Returns the name of this node without its cluster; `None` after a mistake, which is recorded.
    pub(super) fn host(&mut self) -> Option<String> {
        if let Some(host) = self.text("HOSTNAME") {
            return Some(host);
        }
        let folder = self.used_folder();
        match earlier_name(&folder) {
            Ok(Some(name)) => Some(name),
            // A guess would change the key of the node, and peers that list its name would refuse it.
            Err(damage) if folder.join(STORE_FOLDER).exists() => {
                let problem = format!(
                    "it is not set, and the name in {} is damaged ({damage}). Write the name of this node into \
                     that file, or set this variable. `peat-mesh-node topology` on a peer shows the names",
                    folder.join(NAME_FILE).display()
                );
                self.wrong("HOSTNAME", problem, "HOSTNAME=vehicle-7");
                None
            }
            Ok(None) | Err(_) => Some(new_name(&machine_name())),
        }
    }

    /// Returns what a leaf calls its machine before its hubs.
    pub(super) fn claimed_host(&self) -> String {
        self.text("HOSTNAME").unwrap_or_else(machine_name)
    }

    /// Returns the configured name of a device with an enrollment line. The node takes a change for a sign of another machine, so the
    /// name must be the same at each start on this one.
    pub(super) fn enrolling_host(&mut self, line: &FormationSecret) -> String {
        let (given, machine) = (self.text("HOSTNAME").or_else(|| self.written_host(line)), machine_name());
        if line.derives_name() {
            let host = given.unwrap_or_else(|| distinct(&machine, &machine_id().unwrap_or_default()));
            return if is_container_id(&host) { HOSTNAME_DEFAULT.to_owned() } else { host };
        }
        let stored = line.enrolled_name(&self.used_folder()).map(|name| without_cluster(&name));
        let is_own =
            |host: &String| is_container_id(&machine) || is_name_of(host, &machine, machine_id().as_deref());
        given.or(stored.filter(is_own)).unwrap_or_else(|| new_name(&machine))
    }

    /// Returns the name in the data folder, if that decides for a device with this enrollment line. Such a device saves no name itself.
    pub(super) fn written_host(&self, line: &FormationSecret) -> Option<String> {
        let folder = self.used_folder();
        let counts =
            !line.derives_name() && self.text("HOSTNAME").is_none() && folder.join(NAME_FILE).exists();
        // The systemd unit of version 0.5 writes the name of the machine there, without the suffix of a common name.
        earlier_name(&folder).ok()?.filter(|name| counts && *name != machine_name())
    }

    pub(super) fn kept_name(&self, name: &NodeName, is_invited: bool) -> KeptName {
        let is_given = is_invited || self.text("HOSTNAME").is_some();
        let source = if is_given { NameSource::Given } else { NameSource::Found };
        KeptName { folder: self.used_folder(), host: without_cluster(name), source }
    }

    /// Returns the data folder that the node will use, without creating it.
    pub(super) fn used_folder(&self) -> PathBuf {
        let (folder, fallback) = self.data_folders();
        let existing = folder.ancestors().find(|path| path.exists());
        let is_usable = existing.is_some_and(|path| path.is_dir() && access(path, Access::WRITE_OK).is_ok());
        fallback.filter(|_| !is_usable).unwrap_or(folder)
    }
}

/// Returns the name of the last run; `None` for a new folder. The error describes the damage of the file.
fn earlier_name(folder: &Path) -> Result<Option<String>, String> {
    let path = folder.join(NAME_FILE);
    if !path.exists() {
        return Ok(folder.join(STORE_FOLDER).exists().then(|| HOSTNAME_DEFAULT.to_owned()));
    }
    let bytes = fs::read(path).map_err(|error| format!("it cannot be read: {error}"))?;
    match decode_text(&bytes).map_err(|_| "it is not text")?.trim() {
        "" => Err("it is empty".to_owned()),
        name if name.contains('\0') => Err("it has NUL bytes".to_owned()),
        name if name.contains('/') || NodeName::new(name).is_err() => {
            Err("it is not one name of letters, digits, `-`, `_` and `.`".to_owned())
        }
        name => Ok(Some(name.to_owned())),
    }
}

fn without_cluster(name: &NodeName) -> String {
    name.as_str().rsplit('/').next().unwrap_or_default().to_owned()
}

fn new_name(machine: &str) -> String {
    distinct(machine, &machine_id().unwrap_or_else(|| rand::random::<[u8; 16]>().into()))
}

fn machine_id() -> Option<Vec<u8>> {
    fs::read("/etc/machine-id").ok().filter(|id| !id.trim_ascii().is_empty())
}

/// Returns whether a machine has this name, with or without its domain, or would give it to a new node.
fn is_name_of(host: &str, machine: &str, id: Option<&[u8]>) -> bool {
    let label = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let derived = distinct(machine, id.unwrap_or_default());
    // Without an id, the suffix is random.
    let stem =
        |name: &str| name.len().checked_sub(SUFFIX_DIGITS).and_then(|end| name.get(..end)).map(str::to_owned);
    label(host) == label(machine)
        || host == derived
        || id.is_none() && derived != machine && stem(host) == stem(&derived)
}

/// Returns whether a container runtime has made up this host name, as it does for each new container.
fn is_container_id(machine: &str) -> bool {
    machine.len() >= 12 && machine.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

fn machine_name() -> String {
    let without_proc = || String::from_utf8(Command::new("uname").arg("-n").output().ok()?.stdout).ok();
    fs::read_to_string("/proc/sys/kernel/hostname")
        .ok()
        .or_else(without_proc)
        .unwrap_or_default()
        .trim()
        .to_owned()
}

/// Returns the name of a machine as that of a node. A name that is common or not valid gets a suffix from the id of the machine.
fn distinct(machine: &str, id: &[u8]) -> String {
    let first = machine.split('.').next().unwrap_or_default();
    if NodeName::new(machine).is_ok() && !COMMON_NAMES.iter().any(|name| first.eq_ignore_ascii_case(name)) {
        return machine.to_owned();
    }
    let suffix = blake3::hash(&[b"peat-mesh name", machine.as_bytes(), id].concat()).to_hex();
    let words = first.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.chain([&suffix[..SUFFIX_DIGITS]]).collect::<Vec<_>>().join("-")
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
    fn copy_on_another_machine_is_noticed() {
        let pi = distinct("raspberrypi", b"1");
        for (host, machine, id, is_same) in [
            ("truck-1", "Truck-1.example", Some("1"), true),
            ("truck-1", "truck-2", Some("1"), false),
            ("vehicle-0001", "vehicle-0002", None, false),
            (&*pi, "raspberrypi", Some("1"), true),
            (&*pi, "raspberrypi", Some("2"), false),
            (&*pi, "raspberrypi", None, true),
            (&*pi, "ubuntu", None, false),
        ] {
            assert_eq!(is_name_of(host, machine, id.map(str::as_bytes)), is_same, "{host} on {machine}");
        }
        assert!(
            is_container_id("3f4e9a1c77b0") && !is_container_id("cafe-1") && !is_container_id("vehicle-0001")
        );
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
            earlier_name(folder.path()).unwrap()
        };
        assert_eq!(name_on("raspberrypi"), None);
        fs::create_dir(folder.path().join(STORE_FOLDER)).unwrap();
        fs::write(folder.path().join("membership"), "").unwrap();
        assert_ne!(name_on("master").unwrap(), "master");
        fs::remove_file(folder.path().join("membership")).unwrap();
        assert_eq!(name_on("raspberrypi").unwrap(), "raspberrypi");
        assert_eq!(name_on("renamed").unwrap(), "raspberrypi");
    }
}
