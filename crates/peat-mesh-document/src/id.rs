//! Names and ids of documents, nodes and connections.
//!
//! Constructors check text from users, files and peers. A [`NameError`] shows the first character that is not
//! allowed.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::limits;

/// The error for an invalid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name is empty.
    #[error("{what} is empty")]
    Empty {
        /// The kind of name: "collection", "document id", "prefix" or "node name".
        what: &'static str,
    },
    /// The name is longer than its limit.
    #[error("{what} is {bytes} bytes long; at most {bytes_max} are allowed")]
    TooLong {
        /// The kind of name.
        what: &'static str,
        /// The length of the name, in bytes.
        bytes: usize,
        /// The maximum length, in bytes.
        bytes_max: usize,
    },
    /// The name has a character that is not allowed.
    #[error("{what} has the character {character:?} at position {position}; allowed: {allowed}")]
    Character {
        /// The kind of name.
        what: &'static str,
        /// The first character that is not allowed.
        character: char,
        /// The position of this character, counted in characters from 1.
        position: usize,
        /// The allowed characters, in human-readable form.
        allowed: &'static str,
    },
    /// The name has only dots. Programs that handle URLs or paths rewrite `.` and `..`.
    #[error("{what} must not be only dots")]
    OnlyDots {
        /// The kind of name.
        what: &'static str,
    },
}

struct Alphabet {
    what: &'static str,
    bytes_max: usize,
    /// For each byte, whether a name may contain it. A start after a crash checks every stored id several times.
    bytes: [bool; 256],
    allowed: &'static str,
}

const fn alphanumeric_and(mut punctuation: &[u8]) -> [bool; 256] {
    let (mut bytes, mut byte) = ([false; 256], 0_u8);
    while byte.is_ascii() {
        bytes[byte as usize] = byte.is_ascii_alphanumeric();
        byte += 1;
    }
    while let [first, rest @ ..] = punctuation {
        (bytes[*first as usize], punctuation) = (true, rest);
    }
    bytes
}

static COLLECTION: Alphabet = Alphabet {
    what: "collection",
    bytes_max: limits::COLLECTION_BYTES_MAX,
    bytes: alphanumeric_and(b"-_."),
    allowed: "letters a-z A-Z, digits and - _ .",
};
static DOCUMENT: Alphabet = Alphabet {
    what: "document id",
    bytes_max: limits::DOCUMENT_ID_BYTES_MAX,
    bytes: alphanumeric_and(b"-_.:@+=~,"),
    allowed: "letters a-z A-Z, digits and - _ . : @ + = ~ ,",
};
static PREFIX: Alphabet = Alphabet {
    what: "prefix",
    bytes_max: limits::DOCUMENT_ID_BYTES_MAX,
    bytes: alphanumeric_and(b"-_.@+=~"),
    allowed: "letters a-z A-Z, digits and - _ . @ + = ~",
};
static NODE: Alphabet = Alphabet {
    what: "node name",
    bytes_max: limits::NODE_NAME_BYTES_MAX,
    bytes: alphanumeric_and(b"-_./"),
    allowed: "letters a-z A-Z, digits and - _ . (and one / after the cluster)",
};

impl Alphabet {
    fn check(&self, name: &str) -> Result<(), NameError> {
        let what = self.what;
        if name.is_empty() {
            return Err(NameError::Empty { what });
        }
        if name.len() > self.bytes_max {
            return Err(NameError::TooLong { what, bytes: name.len(), bytes_max: self.bytes_max });
        }
        if let Some(at) = name.bytes().position(|byte| !self.bytes[usize::from(byte)]) {
            // All earlier characters are ASCII, so this byte begins a character, and `at` also counts characters.
            let character = name[at..].chars().next().unwrap_or_default();
            return Err(NameError::Character { what, character, position: at + 1, allowed: self.allowed });
        }
        if name.bytes().all(|byte| byte == b'.') {
            return Err(NameError::OnlyDots { what });
        }
        Ok(())
    }
}

/// Checks a collection name without creating a [`DocId`].
///
/// # Errors
/// When the name is empty, too long or has a character that is not allowed.
pub fn check_collection(name: &str) -> Result<(), NameError> {
    COLLECTION.check(name)
}

/// Returns the [prefix](DocId::prefix) of an id.
#[must_use]
#[inline]
pub fn prefix_of(id: &str) -> &str {
    id.split_once(':').map_or(id, |(prefix, _)| prefix)
}

/// Checks a text that is meant as the [prefix](DocId::prefix) of ids.
///
/// # Errors
/// When no id has this prefix, or a list cannot name it.
pub fn check_prefix(prefix: &str) -> Result<(), NameError> {
    PREFIX.check(prefix)
}

/// The last character of a keyspace with rows. No collection has it in its name.
const ROW_MARK: char = '~';

/// Returns the [keyspace](DocId::keyspace) for the rows of a collection.
#[must_use]
#[inline]
pub fn row_keyspace(collection: &str) -> String {
    format!("{collection}{ROW_MARK}")
}

/// Returns the collection to which a [keyspace](DocId::keyspace) belongs.
#[must_use]
#[inline]
pub fn collection_of(keyspace: &str) -> &str {
    keyspace.strip_suffix(ROW_MARK).unwrap_or(keyspace)
}

/// Returns whether a [keyspace](DocId::keyspace) has rows.
#[must_use]
#[inline]
pub fn is_row_keyspace(keyspace: &str) -> bool {
    keyspace.ends_with(ROW_MARK)
}

/// The address of a document: a collection and an id within it.
///
/// Printed and stored as `collection/id`. Neither part can contain a slash, so this text is unambiguous.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DocId {
    text: Arc<str>,
}

impl DocId {
    /// Creates the address of a document. `key` is the id within the collection.
    ///
    /// # Errors
    /// Fails if one of the names is empty, too long or has a character that is not allowed.
    pub fn new(collection: &str, key: &str) -> Result<Self, NameError> {
        COLLECTION.check(collection)?;
        DOCUMENT.check(key)?;
        Ok(Self::from_checked(collection, key))
    }

    /// Returns the address of a document whose names were checked before.
    pub fn from_checked(collection: &str, key: &str) -> Self {
        let mut text = String::with_capacity(collection.len() + 1 + key.len());
        text.push_str(collection);
        text.push('/');
        text.push_str(key);
        Self { text: text.into() }
    }

    /// Returns the name of the collection.
    #[must_use]
    #[inline]
    pub fn collection(&self) -> &str {
        collection_of(self.keyspace())
    }

    /// Returns the name under which stores and peers keep the collection. For rows, a `~` follows the name of the collection. So
    /// they never meet documents with history that were written under the same name.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn keyspace(&self) -> &str {
        self.split().0
    }

    /// Returns whether this is the stored address of a document without history.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn is_row(&self) -> bool {
        is_row_keyspace(self.keyspace())
    }

    /// Returns the address of the row with this collection and id. Settings are never rows.
    #[doc(hidden)]
    #[must_use]
    pub fn into_row(self) -> Self {
        if self.is_setting() {
            self
        } else {
            Self::from_checked(&row_keyspace(self.collection()), self.key())
        }
    }

    /// Returns the address as clients know it, which is the same for both kinds of documents.
    #[doc(hidden)]
    #[must_use]
    pub fn into_public(self) -> Self {
        if self.is_row() { Self::from_checked(self.collection(), self.key()) } else { self }
    }

    /// Returns the id within the collection.
    #[must_use]
    #[inline]
    pub fn key(&self) -> &str {
        self.split().1
    }

    /// Returns the part of the id before its first `:`, or the whole id if it has none.
    #[must_use]
    #[inline]
    pub fn prefix(&self) -> &str {
        prefix_of(self.key())
    }

    /// Returns `collection/id`, the form that is stored and sent.
    #[must_use]
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the document is a setting of the formation, such as a token or a rule.
    #[must_use]
    #[inline]
    pub fn is_setting(&self) -> bool {
        self.text.starts_with('_')
    }

    fn split(&self) -> (&str, &str) {
        split_at_slash(&self.text).expect("a DocId is made with a slash")
    }
}

#[inline]
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    // For so few bytes, this is faster than the search of `str`.
    let at = text.bytes().position(|byte| byte == b'/')?;
    Some((&text[..at], &text[at + 1..]))
}

impl FromStr for DocId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (keyspace, key) = split_at_slash(text).unwrap_or((text, ""));
        COLLECTION.check(if keyspace.starts_with('_') { keyspace } else { collection_of(keyspace) })?;
        DOCUMENT.check(key)?;
        Ok(Self { text: text.into() })
    }
}

impl fmt::Display for DocId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.collection(), self.key())
    }
}

impl fmt::Debug for DocId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The name of a node: its host name, or `<cluster>/<host name>`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName(Arc<str>);

impl NodeName {
    /// Creates a name from text.
    ///
    /// # Errors
    /// Fails if the string is empty, too long, has a character that is not allowed, or more than one slash.
    pub fn new(name: &str) -> Result<Self, NameError> {
        NODE.check(name)?;
        for part in name.splitn(2, '/') {
            if part.is_empty() {
                return Err(NameError::Empty { what: NODE.what });
            }
            if let Some(offset) = part.find('/') {
                return Err(NameError::Character {
                    what: NODE.what,
                    character: '/',
                    position: name.len() - part.len() + offset + 1,
                    allowed: NODE.allowed,
                });
            }
        }
        Ok(Self(name.into()))
    }

    /// Returns the name as text.
    #[must_use]
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The Ed25519 public key of a node. Identifies the peer of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct EndpointId(pub [u8; 32]);

/// The order of the bytes. The first 8 nearly always decide, which saves a call of `memcmp` at each step of a lookup.
impl Ord for EndpointId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let first = |id: &Self| u64::from_be_bytes(std::array::from_fn(|at| id.0[at]));
        first(self).cmp(&first(other)).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for EndpointId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl EndpointId {
    /// Returns the first 10 hex digits, the form in log lines.
    #[must_use]
    pub fn short(&self) -> String {
        data_encoding::HEXLOWER.encode(&self.0[..5])
    }

    /// Returns the tag that stands for this node in frames.
    #[must_use]
    #[inline]
    pub fn tag(&self) -> NodeTag {
        let mut tag = [0; 8];
        tag.copy_from_slice(&self.0[..8]);
        NodeTag(tag)
    }
}

impl fmt::Display for EndpointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&data_encoding::HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for EndpointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

impl FromStr for EndpointId {
    type Err = EndpointIdError;

    fn from_str(text: &str) -> Result<Self, EndpointIdError> {
        let bytes =
            data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| EndpointIdError)?;
        Ok(Self(bytes.try_into().map_err(|_| EndpointIdError)?))
    }
}

/// The error for text that is not an endpoint id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an endpoint id is 64 hex digits")]
pub struct EndpointIdError;

/// The first 8 bytes of an [`EndpointId`]. If two nodes have the same tag, a change may reach one of them a few
/// seconds later.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeTag(pub [u8; 8]);

impl NodeTag {
    /// Stands for all nodes that gossip reaches.
    pub const OVERLAY: Self = Self([0xff; 8]);
}

/// Whether a connection stays within one site.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    /// The peer uses protocol version 4, which does not report distances.
    #[default]
    Unknown,
    /// Both nodes are in one network or cluster.
    Near,
    /// The link may be slow or metered.
    Far,
}

/// The number of a connection to a peer. The caller of the core assigns it, and uses each number once per process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnId(pub u64);

impl fmt::Display for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "conn-{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_address_prints_as_it_parses() {
        let doc: DocId = "airports/EDDF".parse().unwrap();
        assert_eq!((doc.collection(), doc.key()), ("airports", "EDDF"));
        assert_eq!(doc.to_string(), "airports/EDDF");
    }

    #[test]
    fn name_errors_show_the_character_and_its_position() {
        let error = DocId::new("air ports", "x").unwrap_err().to_string();
        assert!(error.contains("collection has the character ' ' at position 4"), "{error}");
        let error = DocId::new("airports", "a/b").unwrap_err().to_string();
        assert!(error.contains("document id has the character '/'"), "{error}");
        let error = DocId::new("airports", "über").unwrap_err().to_string();
        assert!(error.contains("'ü' at position 1"), "{error}");
        assert!(DocId::new("airports", "..").is_err());
        assert!(DocId::new("", "x").is_err());
        assert!(DocId::new("c", &"x".repeat(193)).is_err());
    }

    #[test]
    fn a_node_name_has_at_most_one_cluster() {
        assert!(NodeName::new("alpha/peat-mesh-0").is_ok());
        assert!(NodeName::new("a/b/c").is_err());
        assert!(NodeName::new("/b").is_err());
        assert!(NodeName::new("b/").is_err());
    }

    #[test]
    fn an_endpoint_id_prints_as_it_parses() {
        let id = EndpointId([0xab; 32]);
        assert_eq!(id.to_string().parse::<EndpointId>().unwrap(), id);
        assert_eq!(id.short(), "ababababab");
        assert!("abc".parse::<EndpointId>().is_err());
    }
}
