//! The files of released versions.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Once;

use peat_mesh_testing::Setup;
use tempfile::TempDir;

/// The first release, with format 5 of the store. It knows neither invitations nor collections without history.
pub const FIRST: &str = "7436514";
/// The second release, with format 6.
pub const SECOND: &str = "d925518";
/// The versions whose nodes can be in one formation with those of today.
pub const RELEASES: [&str; 2] = [FIRST, SECOND];
/// The last build with format 2 of the store.
pub const FORMAT_2: &str = "2ffcc34";

/// Returns the folder with the files of a version. Without it, prints that the tests are skipped.
pub fn version(name: &str) -> Option<PathBuf> {
    static SKIPPED: Once = Once::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../shared/released");
    if folder.is_dir() {
        return Some(folder.join(name));
    }
    SKIPPED.call_once(|| skipped(&format!("released versions, because {} is missing", folder.display())));
    None
}

/// Prints what is skipped. `println!` shows nothing of a test that passes.
pub fn skipped(what: &str) {
    io::stdout().write_all(format!("skipped: {what}\n").as_bytes()).unwrap();
}

/// Returns the program of a release.
pub fn program(release: &str) -> Option<PathBuf> {
    version(release).map(|folder| folder.join("peat-mesh-node"))
}

/// Returns the programs of all releases.
pub fn programs() -> impl Iterator<Item = PathBuf> {
    RELEASES.into_iter().filter_map(program)
}

/// A data folder of the node `released-0`, as a version has left it.
pub struct Stored {
    /// A copy of the data folder.
    pub data: TempDir,
    /// What the API answered just before.
    pub answers: PathBuf,
}

impl Stored {
    /// Copies a data folder. `end` is `stopped` or `crashed`.
    pub fn copy(version_name: &str, end: &str) -> Option<Self> {
        let answers = version(version_name)?.join(end);
        let data = tempfile::tempdir().unwrap();
        copy(&answers.join("data"), data.path());
        Some(Self { data, answers })
    }

    /// Prepares the node with this data.
    pub fn node(&self) -> Setup {
        node("released-0", self.data.path())
    }
}

/// Prepares a node of the formation in which the data was written.
pub fn node(name: &str, data: &Path) -> Setup {
    use base64::Engine as _;
    let secret = base64::engine::general_purpose::STANDARD.encode("released versions stay readable!");
    Setup::node(name, data).set("PEAT_FORMATION_SECRET", &secret)
}

/// Copies a folder of files that may be read-only. The copies can be written.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::write(to, fs::read(entry.path()).unwrap()).unwrap();
        }
    }
}
