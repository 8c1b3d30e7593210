//! Opens the file of a backup. The content of a pipe is copied to a temporary file first: a restore reads the archive twice,
//! and must not begin before it has seen the end.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use peat_mesh::tasks::spawn_blocking;

use crate::client::ClientError;
use crate::env::Strings;

/// Returns a file that can be read at any position, and its name for messages. `-` is standard input.
pub(super) async fn open(path: &Path, strings: &dyn Strings) -> Result<(File, PathBuf), ClientError> {
    let path = (path != Path::new("-")).then(|| path.to_owned());
    let name = path.clone().unwrap_or_else(|| "standard input".into());
    // In a pod, only the data folder can be written.
    let fallback = strings.get("PEAT_DATA_DIR").filter(|_| strings.get("TMPDIR").is_none());
    let opened = spawn_blocking(move || {
        let mut file = match path {
            Some(path) => File::open(path)?,
            None => io::stdin().as_fd().try_clone_to_owned()?.into(),
        };
        let kind = file.metadata()?.file_type();
        if kind.is_dir() || file.is_terminal() {
            return Err(io::Error::other("expected a file from `peat-mesh-node backup`"));
        }
        if kind.is_file() && file.stream_position()? == 0 {
            return Ok(file);
        }
        copy(file, fallback).map_err(|error| {
            io::Error::other(format!(
                "cannot copy the backup to a temporary file: {error}; set TMPDIR to a folder with space for it"
            ))
        })
    });
    match opened.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
        Ok(file) => Ok((file, name)),
        Err(error) => Err(ClientError::file(name, error)),
    }
}

/// The copy has no name, so that it vanishes with the process, and other users cannot open it.
fn copy(mut pipe: File, fallback: Option<String>) -> io::Result<File> {
    let mut file =
        tempfile::tempfile().or_else(|error| fallback.map_or(Err(error), tempfile::tempfile_in))?;
    io::copy(&mut pipe, &mut file)?;
    file.rewind()?;
    Ok(file)
}
