//! The files of released versions.

use std::path::{Path, PathBuf};
use std::process::Command;

use peat_mesh_testing::{Setup, released_program};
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
/// The versions whose nodes can be in one formation with those of today.
pub const RELEASES: [&str; 5] = [FIRST, SECOND, THIRD, FOURTH, FIFTH];
/// The releases that know neither purge markers nor schemas.
pub const BEFORE_FOURTH: [&str; 3] = [FIRST, SECOND, THIRD];
/// The releases that have leaves, and revoke earlier tokens.
pub const SINCE_THIRD: [&str; 3] = [THIRD, FOURTH, FIFTH];
/// The releases that have purge markers, retention and schemas.
pub const SINCE_FOURTH: [&str; 2] = [FOURTH, FIFTH];
/// The last build with format 2 of the store.
pub const FORMAT_2: &str = "2ffcc34";

/// Returns the programs of all releases.
pub fn programs() -> impl Iterator<Item = PathBuf> {
    RELEASES.into_iter().filter_map(released_program)
}

/// A data folder of the node `released-0` or of its leaf, as a version has left it.
pub struct Stored {
    /// A copy of the data folder.
    pub data: TempDir,
    /// What the API answered just before.
    pub answers: TempDir,
}

impl Stored {
    /// Unpacks a data folder. `end` is `stopped`, `crashed`, from the third release on `leaf`, or from the fifth on `enrolled`.
    pub fn unpack(version: &str, end: &str) -> Self {
        Self { data: unpack(version, &format!("{end}/data")), answers: unpack(version, end) }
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
    // With `m`, the files get the present time, so the stored upload has not expired.
    tar.args(["-xzmf", &archive, &depth, folder]).current_dir(unpacked.path());
    assert!(tar.status().unwrap().success(), "{tar:?}");
    unpacked
}
