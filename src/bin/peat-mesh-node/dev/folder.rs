//! The folder `.peat-mesh`, in which a development node keeps everything.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use peat_mesh::FormationSecret;

use crate::env::{STORE_FOLDER, create_secret};

const FOLDER: &str = ".peat-mesh";
/// Proves that `dev` has created the folder. The running node holds a lock on this file.
const MARKER_FILE: &str = "created-by-dev";
const MARKER: &str = "\
`peat-mesh-node dev` keeps its data and its secret here. Start it with --fresh to delete them.

They are in a folder named .git, which is not a repository. Vite serves every other folder of a
project, unless a plugin prevents that.
";
/// The subfolder with the data and the secret. [`MARKER`] explains its name.
const DATA_FOLDER: &str = ".git";
const SECRET_FILE: &str = "secret";

/// The folder, which no other development node can use while this value exists.
pub(super) struct DevFolder {
    path: PathBuf,
    _lock: File,
}

/// Returns a function that adds the path to an error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot use {}: {error}", path.display())
}

impl DevFolder {
    /// Opens or creates the folder in the current one.
    ///
    /// # Errors
    /// When something else has that name, or another development node is running here.
    pub(super) fn open() -> Result<Self, String> {
        let path = std::path::absolute(FOLDER).map_err(at(Path::new(FOLDER)))?;
        match fs::create_dir(&path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(at(&path)(error)),
            _ => {}
        }
        let marker = path.join(MARKER_FILE);
        // A link can lead to the folder of another project.
        let is_folder = fs::symlink_metadata(&path).map_err(at(&path))?.is_dir();
        if is_folder && fs::read_dir(&path).map_err(at(&path))?.next().is_none() {
            fs::write(&marker, MARKER).map_err(at(&marker))?;
        }
        if !is_folder || !marker.is_file() {
            return Err(format!(
                "`peat-mesh-node dev` has not created {}, so it neither uses nor deletes it; move it away, or run the command \
                 in another folder",
                path.display()
            ));
        }
        reject_links(&path)?;
        reject_links(&path.join(DATA_FOLDER))?;
        let lock = lock(&marker)?;
        let ignore = path.join(".gitignore");
        if !fs::read(&ignore).is_ok_and(|content| content == b"*\n") {
            fs::write(&ignore, "*\n").map_err(at(&ignore))?;
        }
        Ok(Self { path, _lock: lock })
    }

    /// Returns the folder itself. Its files survive `--fresh`.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the data folder of the node, which `--fresh` deletes.
    pub(super) fn data(&self) -> PathBuf {
        self.path.join(DATA_FOLDER)
    }

    /// Returns the path of the secret from the current folder.
    pub(super) fn secret_file() -> PathBuf {
        [FOLDER, DATA_FOLDER, SECRET_FILE].iter().collect()
    }

    /// Deletes the data and the secret.
    ///
    /// # Errors
    /// When a node uses the data, for example because `PEAT_DATA_DIR` has led `run` there.
    pub(super) fn clear(&self) -> Result<(), String> {
        let data = self.data();
        // A node locks the store's folder.
        let store = data.join(STORE_FOLDER);
        let _lock = store.exists().then(|| lock(&store)).transpose()?;
        let unless_missing = |result: io::Result<()>| match result {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(at(&data)(error)),
            _ => Ok(()),
        };
        // The secret goes first, so that no node starts with the half of the data that an interruption leaves.
        unless_missing(fs::remove_file(data.join(SECRET_FILE)))?;
        unless_missing(fs::remove_dir_all(&data))
    }

    /// Returns the secret, and creates one for a node without data.
    ///
    /// # Errors
    /// When the data has no usable secret.
    pub(super) fn secret(&self) -> Result<FormationSecret, String> {
        let (data, file) = (self.data(), self.data().join(SECRET_FILE));
        if !file.exists() && fs::read_dir(&data).into_iter().flatten().next().is_none() {
            create_secret(&data, &file).map_err(at(&file))?;
        }
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.map_err(at(&file))?,
        };
        // An invitation would make the node dial its hubs.
        FormationSecret::parse(&text).ok().filter(FormationSecret::can_sign).ok_or_else(|| {
            format!("the secret in {} is missing or damaged; start over with --fresh", file.display())
        })
    }
}

/// A link could lead to the data or the secret of a real node.
fn reject_links(folder: &Path) -> Result<(), String> {
    let mut paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    match paths.find(|path| path.is_symlink()) {
        Some(link) => Err(format!(
            "{} is a symbolic link, which can lead to the files of another node; delete the link",
            link.display()
        )),
        None => Ok(()),
    }
}

fn lock(path: &Path) -> Result<File, String> {
    let file = File::open(path).map_err(at(path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let folder = path.parent().unwrap_or(path).display();
            Err(format!("another node is running with the data in {folder}; stop it first"))
        }
        Err(TryLockError::Error(error)) => Err(at(path)(error)),
    }
}
