//! The files of released versions.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use peat_mesh_testing::{Setup, unpack_released};
use serde_json::{Map, Value};
use tempfile::TempDir;

/// The first release, with format 5 of the store. It knows neither invitations nor collections without history.
pub const FIRST: &str = "7436514";
/// The second release, with format 6.
pub const SECOND: &str = "d925518";
/// The third release, also with format 6. It adds leaves, prefixes, and the revocation of earlier tokens.
pub const THIRD: &str = "89ddaa7";
/// The fourth release, with format 7. It adds purge markers, retention and schemas.
pub const FOURTH: &str = "277f507";
/// The fifth release, also with format 7. It adds groups, moves, resumable uploads and the keys of former secrets.
pub const FIFTH: &str = "f36768d";
/// The sixth release, also with format 7. It adds sleeping leaves, more kinds of indexes, and a longer memory of expiries.
pub const SIXTH: &str = "94a8ccb";
/// The seventh release, also with format 7. It adds data budgets, silence limits and the count of data usage. Its nodes sync with
/// those of today.
pub const SEVENTH: &str = "d5082d9";
pub const RELEASES: [&str; 7] = [FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH];
/// The releases that have leaves, and revoke earlier tokens.
pub const SINCE_THIRD: [&str; 5] = [THIRD, FOURTH, FIFTH, SIXTH, SEVENTH];
/// The releases that have purge markers, retention and schemas.
pub const SINCE_FOURTH: [&str; 4] = [FOURTH, FIFTH, SIXTH, SEVENTH];
/// The releases that have groups, moves and the keys of former secrets.
pub const SINCE_FIFTH: [&str; 3] = [FIFTH, SIXTH, SEVENTH];
/// The releases that have sleeping leaves.
pub const SINCE_SIXTH: [&str; 2] = [SIXTH, SEVENTH];
/// The last build with format 2 of the store.
pub const FORMAT_2: &str = "2ffcc34";

/// Returns the hub's address in the stored groups, which a stored leaf dials in addition to its static peers.
///
/// Bind it to keep the nodes of other tests off this port. A test also works if the port is already taken.
pub fn stored_hub_address(release: &str) -> &'static str {
    match release {
        FIFTH => "127.0.0.1:56658",
        SIXTH => "127.0.0.1:34496",
        SEVENTH => "127.0.0.1:41708",
        _ => panic!("add the address of the hub in the groups of {release}"),
    }
}

/// A data folder of the node `released-0` or of its leaf, as a version has left it.
pub struct Stored {
    /// A copy of the data folder.
    pub data: TempDir,
    /// What the API answered just before.
    pub answers: TempDir,
}

impl Stored {
    /// Unpacks a data folder. `end` is `stopped`, `crashed`, or one of the leaves that `data/README.md` describes.
    pub fn unpack(version: &str, end: &str) -> Self {
        Self { data: unpack(version, &format!("{end}/data")), answers: unpack(version, end) }
    }

    /// Returns the responses that the release has recorded, by path. Leaves and format 2 have none.
    pub fn responses(&self) -> Map<String, Value> {
        let path = self.answers.path().join("answers.json");
        if path.exists() {
            serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
        } else {
            Map::new()
        }
    }

    /// Prepares the node with this data.
    pub fn node(&self) -> Setup {
        node("released-0", self.data.path())
    }

    /// Prepares the leaf with this data and its invitation or enrollment line.
    pub fn leaf(&self, name: &str) -> Setup {
        let invitation = std::fs::read_to_string(self.answers.path().join("invitation")).unwrap();
        node(name, self.data.path()).set("PEAT_FORMATION_SECRET", invitation.trim())
    }
}

/// A copy of an archive in `data/cases`, in which each data folder has the name of its node.
pub struct Case(TempDir);

impl Case {
    pub fn unpack(name: &str, release: &str) -> Self {
        Self(unpack_released(&format!("cases/{name}-{release}"), ""))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns what the release has answered.
    pub fn recorded(&self) -> Value {
        serde_json::from_slice(&std::fs::read(self.path("recorded.json")).unwrap()).unwrap()
    }

    /// Prepares a node with its stored data and its invitation, if the archive has them.
    pub fn node(&self, name: &str) -> Setup {
        let setup = node(name, &self.path(name));
        match std::fs::read_to_string(self.path(&format!("{name}.invitation"))) {
            Ok(invitation) => setup.set("PEAT_FORMATION_SECRET", &invitation),
            Err(_) => setup,
        }
    }
}

/// Prepares a node of the formation in which the data was written.
pub fn node(name: &str, data: &Path) -> Setup {
    use base64::Engine as _;
    let secret = base64::engine::general_purpose::STANDARD.encode("released versions stay readable!");
    Setup::node(name, data).set("PEAT_FORMATION_SECRET", &secret)
}

/// Unpacks the content of one folder in the archive of a version.
fn unpack(version: &str, folder: &str) -> TempDir {
    let unpacked = unpack_released(version, folder);
    // An upload expires a day after its file was last modified. `-m` takes the kernel's clock, which ignores `faketime`.
    for upload in std::fs::read_dir(unpacked.path().join("blobs/uploads")).into_iter().flatten() {
        File::open(upload.unwrap().path()).unwrap().set_modified(SystemTime::now()).unwrap();
    }
    unpacked
}
