//! The heads of a document: the hashes of its newest changes. Replicas with the same heads have the same content.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

pub use automerge::ChangeHash;

use crate::limits::VERSION_CHANGES_COUNT_MAX;

/// The sorted, unique heads of a document. Empty if the document does not exist on this node.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Heads(Arc<[ChangeHash]>);

impl Heads {
    /// Returns the heads of a document that does not exist.
    #[must_use]
    pub fn none() -> Self {
        Self(Arc::default())
    }

    /// Creates heads from hashes in any order. Removes duplicates.
    #[must_use]
    pub fn new(mut hashes: Vec<ChangeHash>) -> Self {
        hashes.sort_unstable();
        hashes.dedup();
        Self(hashes.into())
    }

    /// Returns the hashes, sorted.
    #[must_use]
    #[inline]
    pub fn as_slice(&self) -> &[ChangeHash] {
        &self.0
    }

    /// Returns whether `other` contains all of these heads.
    #[must_use]
    pub fn are_among(&self, other: &Self) -> bool {
        self.0.iter().all(|hash| other.0.binary_search(hash).is_ok())
    }

    /// Returns whether there are no heads.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the version of the document with these heads. It is the same on all nodes with the same content.
    #[must_use]
    pub fn version(&self) -> Version {
        let short = |hash: &[u8; 32]| std::array::from_fn(|index| hash[index]);
        if self.0.len() <= VERSION_CHANGES_COUNT_MAX {
            return Version(self.0.iter().map(|hash| short(&hash.0)).collect());
        }
        Version(Arc::from([short(blake3::hash(&self.to_bytes()).as_bytes())]))
    }

    /// Returns the version in a change. That of an expiry has only zeros, because no write has made it.
    #[must_use]
    pub fn version_of_change(&self, is_expiry: bool) -> Version {
        if is_expiry { Version(Arc::from([[0; Version::CHANGE_BYTES]])) } else { self.version() }
    }

    /// Returns the concatenated hashes, 32 bytes each.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(size_of_val(self.as_slice()));
        self.0.iter().for_each(|hash| bytes.extend_from_slice(&hash.0));
        bytes
    }

    /// Reads the output of [`Heads::to_bytes`]. Returns `None` when the length is not a multiple of 32.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match bytes.as_chunks::<32>() {
            // Nearly all documents have one head, which needs no list to sort.
            ([only], []) => Some(Self(Arc::from([ChangeHash(*only)]))),
            (hashes, []) => Some(Self::new(hashes.iter().map(|hash| ChangeHash(*hash)).collect())),
            _ => None,
        }
    }
}

impl fmt::Debug for Heads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|hash| data_encoding::HEXLOWER.encode(&hash.0[..4])))
            .finish()
    }
}

/// The version of a document as clients see it, which consists of the first 8 bytes of the hash of each of
/// its newest changes.
///
/// Any node that has these changes can reconstruct the version. If there are more than
/// [`VERSION_CHANGES_COUNT_MAX`] newest changes, the version is a single hash of all of them, and no node can
/// reconstruct it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Version(Arc<[[u8; Version::CHANGE_BYTES]]>);

impl Version {
    /// Length of the hash of a change, in bytes.
    pub const CHANGE_BYTES: usize = 8;

    /// Returns the hashes, concatenated.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.concat()
    }

    /// Reads the output of [`Version::to_bytes`]. Returns `None` when the length is not valid.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (hashes, rest) = bytes.as_chunks();
        (rest.is_empty() && hashes.len() <= VERSION_CHANGES_COUNT_MAX).then(|| Self(hashes.into()))
    }

    /// Returns whether a change is one of the newest ones of this version.
    #[must_use]
    pub fn has(&self, change: &ChangeHash) -> bool {
        self.0.iter().any(|hash| change.0.starts_with(hash))
    }

    /// Returns the number of newest changes.
    #[must_use]
    pub fn changes_count(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, hash) in self.0.iter().enumerate() {
            let dot = if index > 0 { "." } else { "" };
            write!(f, "{dot}{:016x}", u64::from_be_bytes(*hash))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error returned when a string is not a valid version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a version; a version looks like 5f2ab81c09d3e674")]
pub struct VersionError;

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        let decode = |hash: &str| data_encoding::HEXLOWER.decode(hash.as_bytes()).ok();
        let hashes: Option<Vec<_>> = text.split('.').map(|hash| decode(hash)?.try_into().ok()).collect();
        let hashes = hashes.filter(|hashes| hashes.len() <= VERSION_CHANGES_COUNT_MAX).ok_or(VersionError)?;
        Ok(Self(hashes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_prints_as_it_parses() {
        for count in [1, 2, VERSION_CHANGES_COUNT_MAX, VERSION_CHANGES_COUNT_MAX + 1] {
            let heads = Heads::new((0..count).map(|number| ChangeHash([number as u8 + 1; 32])).collect());
            let version = heads.version();
            assert_eq!(version.to_string().parse(), Ok(version.clone()));
            assert_eq!(Version::from_bytes(&version.to_bytes()), Some(version.clone()));
            let is_known = heads.as_slice().iter().all(|hash| version.has(hash));
            assert_eq!(is_known, count <= VERSION_CHANGES_COUNT_MAX);
        }
        for text in ["", "5f2a", "5f2ab81c09d3e674.", "5F2AB81C09D3E674", "zf2ab81c09d3e674"] {
            assert_eq!(text.parse::<Version>(), Err(VersionError), "{text}");
        }
    }
}
