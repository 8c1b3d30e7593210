//! What a principal can do, whatever the documents contain.

use std::fmt;
use std::str::FromStr;

use crate::assignments::assignments;
use crate::limits::RIGHTS_BYTES_MAX;

/// A list of collection names, in which `*` matches any characters, such as `tracks,sensor-*`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Patterns(Vec<String>);

impl Patterns {
    /// Returns whether a pattern matches a name.
    #[must_use]
    pub fn match_name(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| matches(pattern, name))
    }

    /// Returns whether there are no patterns, so that no name matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, other: &Self) {
        let new = other.0.iter().filter(|pattern| !self.0.contains(pattern)).cloned().collect::<Vec<_>>();
        self.0.extend(new);
    }
}

/// Matches the parts between the stars from left to right. The first place of each part is always a good one.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    let Some(mut name) = name.strip_prefix(start) else { return false };
    let mut parts = rest.split('*').peekable();
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return name.ends_with(part);
        }
        let Some(at) = name.find(part) else { return false };
        name = &name[at + part.len()..];
    }
    true
}

impl FromStr for Patterns {
    type Err = RightsError;

    fn from_str(text: &str) -> Result<Self, RightsError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte);
        let pattern = |part: &str| match part.trim() {
            part if !part.is_empty() && part.bytes().all(is_allowed) => Ok(part.to_owned()),
            part => Err(RightsError::Pattern(part.to_owned())),
        };
        text.split(',').map(pattern).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Patterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// What a principal may read and write. The string form is `read=tracks,orders write=notes`, or `admin`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rights {
    /// Collections whose documents the principal can read.
    pub read: Patterns,
    /// Collections to which the principal can write.
    pub write: Patterns,
    /// Whether the principal can do everything, including changes of rules and tokens.
    pub is_admin: bool,
}

impl Rights {
    /// Returns the permissions of an admin.
    #[must_use]
    pub fn admin() -> Self {
        Self { is_admin: true, ..Self::default() }
    }

    /// Returns whether the principal may see the fleet's devices, because it is an admin or `read` names
    /// `_fleet`. A `*` never matches that name.
    #[must_use]
    pub fn can_see_fleet(&self) -> bool {
        self.is_admin || self.read.0.iter().any(|pattern| pattern == "_fleet")
    }

    /// Adds another set of permissions to this one.
    pub fn add(&mut self, other: &Self) {
        self.read.add(&other.read);
        self.write.add(&other.write);
        self.is_admin |= other.is_admin;
    }

    /// Returns whether the principal can do nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.is_admin && self.read.is_empty() && self.write.is_empty()
    }
}

/// The error returned when a string does not describe valid permissions.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RightsError {
    /// An entry is not a valid collection name.
    #[error("{0:?} is not the name of a collection, in which * can stand for any characters")]
    Pattern(String),
    /// A word is not a known permission.
    #[error("{0:?} is not a right; rights are read=tracks,orders write=notes, or admin")]
    Word(String),
    /// The string is too long.
    #[error("rights can have at most {RIGHTS_BYTES_MAX} bytes")]
    TooLong,
}

impl FromStr for Rights {
    type Err = RightsError;

    fn from_str(text: &str) -> Result<Self, RightsError> {
        if text.len() > RIGHTS_BYTES_MAX {
            return Err(RightsError::TooLong);
        }
        let mut rights = Self::default();
        for word in &assignments(text) {
            match word.split_once('=') {
                Some(("read", names)) => rights.read.add(&names.parse()?),
                Some(("write", names)) => rights.write.add(&names.parse()?),
                None if word == "admin" => rights.is_admin = true,
                _ => return Err(RightsError::Word(word.to_owned())),
            }
        }
        Ok(rights)
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |name, patterns: &Patterns| (!patterns.is_empty()).then(|| format!("{name}={patterns}"));
        let words = [names("read", &self.read), names("write", &self.write)];
        let admin = self.is_admin.then(|| "admin".to_owned());
        f.write_str(&words.into_iter().chain([admin]).flatten().collect::<Vec<_>>().join(" "))
    }
}
