//! The variables of `run --child`: the environment, with defaults that let any number of nodes run on one machine.

use std::path::{Path, PathBuf};
use std::{fs, io};

use peat_mesh::FormationSecret;
use tempfile::TempDir;

use super::host::STORE_FOLDER;
use super::secret::{SECRET, SECRET_FILE};
use super::{EnvReader, Environment, Strings};

/// The file in the data folder with the secret of a node that was given none.
const OWN_SECRET_FILE: &str = "secret";

/// The environment of this process, with other defaults.
pub(crate) struct ChildEnvironment {
    pub(crate) folder: PathBuf,
    defaults: Vec<(&'static str, String)>,
    /// Dropping it deletes the data of a node that was given no folder.
    _temporary: Option<TempDir>,
}

impl ChildEnvironment {
    /// Creates the data folder and the secret, unless the environment has them.
    ///
    /// # Errors
    /// Names the folder or file that cannot be written.
    pub(crate) fn prepare() -> Result<Self, String> {
        let reader = EnvReader { strings: &Environment, mistakes: Vec::new() };
        let is_set = |variable: &str| reader.text(variable).is_some();
        let (folder, temporary) = if is_set("PEAT_DATA_DIR") {
            (reader.used_folder(), None)
        } else {
            let created = tempfile::Builder::new().prefix("peat-mesh-").tempdir();
            let created =
                created.map_err(|error| format!("a temporary folder cannot be created: {error}"))?;
            (created.path().to_owned(), Some(created))
        };
        let discovery = if is_set("PEAT_STATIC_PEERS") { "static" } else { "none" };
        let mut defaults = vec![
            ("PEAT_DATA_DIR", folder.display().to_string()),
            ("PEAT_BROKER_PORT", "0".to_owned()),
            ("PEAT_IROH_BIND_PORT", "0".to_owned()),
            ("PEAT_HTTP_ACCESS", "token".to_owned()),
            ("PEAT_DISCOVERY", discovery.to_owned()),
            ("RUST_LOG", "warn".to_owned()),
        ];
        if ![SECRET, SECRET_FILE, "CREDENTIALS_DIRECTORY"].into_iter().any(is_set) {
            let file = folder.join(OWN_SECRET_FILE);
            // A new secret would silently take a node that has run before out of its formation.
            if !file.exists() && !folder.join(STORE_FOLDER).exists() {
                create_secret(&folder, &file)
                    .map_err(|error| format!("{} cannot be written: {error}", file.display()))?;
            }
            if file.exists() {
                defaults.push((SECRET_FILE, file.display().to_string()));
            }
        }
        Ok(Self { folder, defaults, _temporary: temporary })
    }
}

impl Strings for ChildEnvironment {
    fn get(&self, name: &str) -> Option<String> {
        let given = Environment.get(name).filter(|value| !super::spelling::unquoted(value).is_empty());
        let default = self.defaults.iter().find(|(variable, _)| *variable == name);
        given.or_else(|| default.map(|(_, value)| value.clone()))
    }
}

pub(crate) fn create_secret(folder: &Path, file: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut line = FormationSecret::generate().to_text();
    line.push('\n');
    crate::write_private(file, line.as_bytes())
}
