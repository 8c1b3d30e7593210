//! The files of released versions.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use peat_mesh_testing::{Setup, released_program};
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
/// The versions whose nodes can be in one formation with those of today.
pub const RELEASES: [&str; 6] = [FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH];
/// The releases that know neither purge markers nor schemas.
pub const BEFORE_FOURTH: [&str; 3] = [FIRST, SECOND, THIRD];
/// The releases that have invitations, and collections without history.
pub const SINCE_SECOND: [&str; 5] = [SECOND, THIRD, FOURTH, FIFTH, SIXTH];
/// The releases that have leaves, and revoke earlier tokens.
pub const SINCE_THIRD: [&str; 4] = [THIRD, FOURTH, FIFTH, SIXTH];
/// The releases that have purge markers, retention and schemas.
pub const SINCE_FOURTH: [&str; 3] = [FOURTH, FIFTH, SIXTH];
/// The releases that have groups, moves and the keys of former secrets.
pub const SINCE_FIFTH: [&str; 2] = [FIFTH, SIXTH];
/// The last build with format 2 of the store.
pub const FORMAT_2: &str = "2ffcc34";

/// Returns the programs of all releases.
pub fn programs() -> impl Iterator<Item = PathBuf> {
    RELEASES.into_iter().filter_map(released_program)
}

/// Returns the hub's address in the stored groups, which a stored leaf dials in addition to its static peers.
///
/// Bind it to keep the nodes of other tests off this port. A test also works if the port is already taken.
pub fn stored_hub_address(release: &str) -> &'static str {
    match release {
        FIFTH => "127.0.0.1:56658",
        SIXTH => "127.0.0.1:34496",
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

/// Prepares a node of the formation in which the data was written.
pub fn node(name: &str, data: &Path) -> Setup {
    use base64::Engine as _;
    let secret = base64::engine::general_purpose::STANDARD.encode("released versions stay readable!");
    Setup::node(name, data).set("PEAT_FORMATION_SECRET", &secret)
}

/// Unpacks the content of one folder in the archive of a version.
fn unpack(version: &str, folder: &str) -> TempDir {
    let archive = format!("{}/tests/released/data/{version}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let unpacked = tempfile::tempdir().unwrap();
    let depth = format!("--strip-components={}", folder.split('/').count());
    let mut tar = Command::new("tar");
    tar.args(["-xzmf", &archive, &depth, folder]).current_dir(unpacked.path());
    assert!(tar.status().unwrap().success(), "{tar:?}");
    // An upload expires a day after its file was last modified. `-m` takes the kernel's clock, which ignores `faketime`.
    for upload in std::fs::read_dir(unpacked.path().join("blobs/uploads")).into_iter().flatten() {
        File::open(upload.unwrap().path()).unwrap().set_modified(SystemTime::now()).unwrap();
    }
    unpacked
}
