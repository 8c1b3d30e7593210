//! The secret of a client at its provider. It is in a file, because admins and Kubernetes show the other settings.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::PathBuf;

use peat_mesh_runtime::decode_text;
use peat_mesh_runtime::tasks::spawn_blocking;
use zeroize::Zeroizing;

/// Largest file, in bytes.
const FILE_BYTES_MAX: usize = 4_096;

/// Each request reads the file again, so a new secret needs no restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClientSecretFile(pub(super) PathBuf);

impl ClientSecretFile {
    /// Returns the secret. Clients without a token see the error, so it has no path: that may be a misplaced secret.
    pub(super) fn read_blocking(&self) -> Result<Zeroizing<String>, String> {
        self.content().map_err(|error| format!("cannot read secret_file= of PEAT_JWT_ISSUERS: {error}"))
    }

    pub(super) async fn read(&self) -> Result<Zeroizing<String>, String> {
        let file = self.clone();
        spawn_blocking(move || file.read_blocking()).await.map_err(|error| error.to_string())?
    }

    fn content(&self) -> io::Result<Zeroizing<String>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX + 1));
        if File::open(&self.0)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > FILE_BYTES_MAX {
            return Err(io::Error::other(format!("the file has more than {FILE_BYTES_MAX} bytes")));
        }
        let text = Zeroizing::new(decode_text(&bytes).map_err(io::Error::other)?.into_owned());
        let secret = text.trim();
        // Google offers a file of JSON for download.
        if secret.is_empty() || secret.contains(char::is_control) || secret.starts_with("{\"") {
            return Err(io::Error::other("the file must have one line with only the secret"));
        }
        Ok(Zeroizing::new(secret.to_owned()))
    }
}
