//! Reads the formation secret. It can be in a file, so that it is not in the environment.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::{EnvReader, Mistakes, Strings};
use peat_mesh::{FormationSecret, NodeName, RelayKeys, SecretError, decode_text};

pub(super) const SECRET: &str = "PEAT_FORMATION_SECRET";
pub(super) const SECRET_FILE: &str = "PEAT_FORMATION_SECRET_FILE";
/// The name of the credential in `LoadCredential=` of a systemd unit.
const CREDENTIAL: &str = "peat-formation-secret";
/// Largest file with a secret or with keys, in bytes: as large as a Secret of Kubernetes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The expected size of a file that reports none, in bytes.
const PIPE_BYTES: u64 = 4096;

const SECRET_EXAMPLE: &str = "PEAT_FORMATION_SECRET=\"$(openssl rand -base64 32)\", the same on every node \
                              (`peat-mesh-node secret` prints one too)";
const SECRET_FILE_EXAMPLE: &str = "PEAT_FORMATION_SECRET_FILE=/run/secrets/peat, a file with the secret";

impl EnvReader<'_> {
    pub(super) fn secret(&mut self) -> Option<FormationSecret> {
        if let Some(secret) = self.given_secret() {
            return secret;
        }
        self.wrong(SECRET, "it is not set", SECRET_EXAMPLE);
        None
    }

    /// Reads the name of the node. Without HOSTNAME, it is that of the only invitation.
    pub(super) fn member_name(&mut self, secret: Option<&FormationSecret>) -> Option<NodeName> {
        match secret.filter(|secret| !secret.can_sign()).map(FormationSecret::invited_names).as_deref() {
            Some([name]) if self.text("HOSTNAME").is_none() => Some(name.clone()),
            _ => self.name(secret),
        }
    }

    /// Returns the invitations and the name that a leaf in a group has in its data folder. Only there, a device with an enrollment line
    /// has a key, so it is a mistake if that cannot be read.
    pub(super) fn kept_membership(
        &mut self,
        secret: &FormationSecret,
    ) -> Option<(FormationSecret, NodeName)> {
        let folder = self.used_folder();
        let cause = match secret.kept_in(&folder) {
            Ok(None) if secret.is_enrollment() => "the node has not started with this line yet".to_owned(),
            Err(cause) if secret.is_enrollment() => cause.to_string(),
            kept => return kept.ok().flatten(),
        };
        let problem = format!(
            "an enrolled device has its key in {}, which cannot be read: {cause}",
            folder.join("membership").display()
        );
        self.wrong("PEAT_DATA_DIR", problem, "PEAT_DATA_DIR=/var/lib/peat-mesh, as the user of the node");
        None
    }

    /// Derives the keys of a relay, which an invitation does not have.
    pub(super) fn relay_keys_of(&mut self, secret: &FormationSecret) -> Option<RelayKeys> {
        if !secret.can_sign() {
            self.wrong(
                SECRET,
                "it contains an invitation, but the keys of a relay can only be derived from the formation \
                 secret",
                SECRET_EXAMPLE,
            );
        }
        secret.can_sign().then(|| secret.relay_keys())
    }

    /// Reads the secret. `None` when no variable or credential has one, `Some(None)` after a mistake, which is recorded.
    pub(super) fn given_secret(&mut self) -> Option<Option<FormationSecret>> {
        let text = self.text(SECRET).map(Zeroizing::new);
        let file = self.text(SECRET_FILE).map(PathBuf::from);
        let credential = self.text("CREDENTIALS_DIRECTORY").map(|folder| Path::new(&folder).join(CREDENTIAL));
        let credential = credential.filter(|path| path.exists());
        let (variable, example, secret) = match (text, file, credential) {
            (Some(text), None, None) => (SECRET, SECRET_EXAMPLE, parse(&text)),
            (None, Some(path), None) => (SECRET_FILE, SECRET_FILE_EXAMPLE, read(&path, parse)),
            (None, None, Some(path)) => (SECRET, SECRET_EXAMPLE, read(&path, parse)),
            (None, None, None) => return None,
            (_, Some(_), None) => {
                (SECRET_FILE, SECRET_FILE_EXAMPLE, Err(format!("{SECRET} is also set; set only one of them")))
            }
            (_, _, Some(path)) => {
                let reason =
                    format!("the secret is also in the systemd credential {}; use only one", path.display());
                (SECRET, SECRET_EXAMPLE, Err(reason))
            }
        };
        Some(secret.map_err(|error| self.wrong(variable, error, example)).ok())
    }
}

fn parse(text: &str) -> Result<FormationSecret, String> {
    FormationSecret::parse(text).map_err(|error| {
        // On its own, a valid line of this kind is only an empty secret.
        let has_wrong_name = |line: &str| {
            line.contains("revoked:token:")
                && FormationSecret::parse(line).err() == Some(SecretError::Revocation)
        };
        match text.lines().position(has_wrong_name).filter(|_| error == SecretError::Revocation) {
            Some(index) => format!(
                "line {} revokes no token: revoked:token: must be followed by one name, either a token's \
                 (letters a-z A-Z, digits and - _ .) or a login's (ISSUER:NAME)",
                index + 1
            ),
            None => error.to_string(),
        }
    })
}

/// Reads a small file and parses its text. Errors name the file and show nothing of its content.
pub(super) fn read<T>(path: &Path, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, String> {
    let shown = path.display();
    let unreadable = |error: &dyn std::error::Error| format!("{shown} cannot be read: {error}");
    let file = File::open(path).map_err(|error| unreadable(&error))?;
    // With enough capacity from the start, the bytes never move, and no copy of the secret stays in memory.
    let size = file.metadata().map_or(0, |metadata| metadata.len()).clamp(PIPE_BYTES, FILE_BYTES_MAX);
    let mut bytes = Zeroizing::new(Vec::with_capacity(size as usize + 1));
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| unreadable(&error))? as u64
        > FILE_BYTES_MAX
    {
        return Err(format!("{shown} has more than {FILE_BYTES_MAX} bytes"));
    }
    let text = Zeroizing::new(decode_text(&bytes).map_err(|error| unreadable(&error))?.into_owned());
    parse(&text).map_err(|error| format!("{shown}: {error}"))
}

/// Reads only the formation secret, and derives the keys of a relay.
///
/// # Errors
/// When the secret is missing or invalid.
pub(crate) fn derived_relay_keys(strings: &dyn Strings) -> Result<RelayKeys, Mistakes> {
    let mut reader = EnvReader { strings, mistakes: Vec::new() };
    reader.secret().and_then(|secret| reader.relay_keys_of(&secret)).ok_or(Mistakes(reader.mistakes))
}

/// Returns the file with the formation secret, if it can be read again: a pipe cannot.
pub(crate) fn secret_file(strings: &dyn Strings) -> Option<PathBuf> {
    let reader = EnvReader { strings, mistakes: Vec::new() };
    reader.text(SECRET_FILE).map(PathBuf::from).filter(|path| path.is_file())
}

/// Reads a file with a formation secret. Errors name the file and show nothing of its content.
pub(crate) fn read_secret(path: &Path) -> Result<FormationSecret, String> {
    read(path, parse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_name_of_a_revoked_token_is_refused_with_its_line() {
        let text =
            format!("{}\nrevoked:token:app\nrevoked:token:my app\n", *FormationSecret::generate().to_text());
        assert!(parse(&text).unwrap_err().starts_with("line 3 revokes no token"));
    }
}
