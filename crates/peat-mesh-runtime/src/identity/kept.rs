//! The file `membership` in the data folder of a leaf, which replaces its secret file once it is in a group.

pub(crate) mod configured;
pub(crate) mod spares;

use std::io;
use std::path::Path;
use std::sync::Arc;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::KeptMembership;
use zeroize::Zeroizing;

use super::FormationSecret;
use crate::files::private;
use crate::tokens::TokenKey;

const NAME: &str = "membership";

/// Reads the file. Returns `None` if there is none, and [`io::ErrorKind::InvalidData`] if it is damaged.
pub(crate) fn read(folder: &Path) -> io::Result<Option<KeptMembership>> {
    match std::fs::read(folder.join(NAME)).map(Zeroizing::new) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => {
            let damaged = || io::Error::new(io::ErrorKind::InvalidData, "it is damaged");
            KeptMembership::decode(&bytes?).map(Some).ok_or_else(damaged)
        }
    }
}

/// Replaces the file, also on a full disk, and waits until that is on disk.
pub(crate) fn write(folder: &Path, kept: &KeptMembership) -> io::Result<()> {
    private::replace_file(&folder.join(NAME), |file| file.write_all(&kept.encode()))
        .or_else(|_| spares::swap_in(folder, kept))?;
    std::fs::File::open(folder)?.sync_all()?;
    spares::reserve(folder);
    Ok(())
}

impl FormationSecret {
    /// Returns whether this is an enrollment line.
    ///
    /// With an enrollment line, a node generates its own key when it first starts, and stores it in its data
    /// folder. Unless the line requires approval, the node also derives its name from that key.
    #[must_use]
    pub fn is_enrollment(&self) -> bool {
        self.0.enrollment().is_some()
    }

    /// Returns whether this is an enrollment line that needs no approval. For the program; it changes without notice.
    #[doc(hidden)]
    #[must_use]
    pub fn derives_name(&self) -> bool {
        self.0.enrollment().is_some_and(|line| !line.enrollment().needs_approval)
    }

    /// Returns the name in the file `membership`, whichever line it is of. For the program; it changes without notice.
    #[doc(hidden)]
    #[must_use]
    pub fn enrolled_name(&self, data_dir: &Path) -> Option<NodeName> {
        self.0.enrollment()?;
        Some(read(data_dir).ok()??.name().clone())
    }

    /// Returns the invitations and the name that a leaf in a group uses, given this secret file and this data
    /// folder.
    ///
    /// The result is `None` if only the secret file applies, or if a device with an enrollment line has not
    /// started yet.
    ///
    /// # Errors
    /// Fails if the file `membership` in the folder cannot be read.
    pub fn kept_in(&self, data_dir: impl AsRef<Path>) -> io::Result<Option<(Self, NodeName)>> {
        let kept = if self.can_sign() { None } else { read(data_dir.as_ref())? };
        let kept = kept.filter(|kept| kept.is_of(&self.0));
        Ok(kept.and_then(|kept| Some((self.replaced_by(&kept)?, kept.name().clone()))))
    }

    /// Returns the lines that a leaf uses instead of these; `None` if it has no group.
    pub(crate) fn replaced_by(&self, kept: &KeptMembership) -> Option<Self> {
        Some(Self(Arc::new(kept.keyring(&self.0)?), Arc::clone(&self.1)))
    }

    /// Returns the key for tokens of a leaf, which also accepts those that its hubs accept.
    pub(crate) fn token_key_with(&self, kept: &KeptMembership) -> TokenKey {
        self.token_key_accepting(kept.token_keys())
    }
}
