//! Reads the variables of a relay.

use std::path::Path;

use peat_mesh::{Relay, RelayKeys, RelaySettings};

use super::secret::{SECRET, SECRET_FILE, read};
use super::{EnvReader, Mistakes, Strings};

const RELAY_KEYS_FILE: &str = "PEAT_RELAY_KEYS_FILE";
const RELAY_KEYS_EXAMPLE: &str =
    "PEAT_RELAY_KEYS_FILE=/run/secrets/relay-keys, a file from `peat-mesh-node relay-keys`";

impl EnvReader<'_> {
    /// Reads the keys of a relay from their file, or derives them from the secret.
    pub(super) fn relay_keys(&mut self) -> Option<RelayKeys> {
        let Some(path) = self.text(RELAY_KEYS_FILE) else {
            if let Some(secret) = self.given_secret() {
                return self.relay_keys_of(&secret?);
            }
            self.wrong(
                RELAY_KEYS_FILE,
                "not set, and the formation secret is not set either",
                RELAY_KEYS_EXAMPLE,
            );
            return None;
        };
        let keys = match [SECRET, SECRET_FILE].into_iter().find(|variable| self.text(variable).is_some()) {
            Some(other) => Err(format!("{other} is also set; a relay with keys needs no secret")),
            None => read(Path::new(&path), |text| RelayKeys::parse(text).map_err(|error| error.to_string())),
        };
        keys.map_err(|error| self.wrong(RELAY_KEYS_FILE, error, RELAY_KEYS_EXAMPLE)).ok()
    }
}

/// Reads the settings of a relay.
///
/// # Errors
/// Returns all mistakes at once.
pub(crate) fn relay(strings: &dyn Strings) -> Result<RelaySettings, Mistakes> {
    let mut reader = EnvReader { strings, mistakes: Vec::new() };
    let keys = reader.relay_keys();
    let bind = reader.bind("PEAT_RELAY_BIND", "PEAT_RELAY_PORT", "PEAT_RELAY_BIND=0.0.0.0");
    let port = reader.port("PEAT_RELAY_PORT", Relay::PORT, "PEAT_RELAY_PORT=3340");
    let tls = reader.flag("PEAT_RELAY_TLS", "PEAT_RELAY_TLS=false").unwrap_or(true);
    match keys {
        Some(keys) if reader.mistakes.is_empty() => Ok(RelaySettings { keys, bind, port, tls }),
        _ => Err(Mistakes(reader.mistakes)),
    }
}
