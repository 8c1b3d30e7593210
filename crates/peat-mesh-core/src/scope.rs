//! The collections that this node sends to each peer and receives from it. Operators configure them as text:
//!
//! ```text
//! bravo/*: send=tracks,alerts receive=orders; charlie/*: send=* receive=
//! ```
//!
//! The first entry that matches a peer applies. A peer without an entry has no limits.

mod collections;

use std::collections::BTreeSet;
use std::fmt;

pub use collections::{Collections, Coverage};

use crate::assignments::assignments;
use crate::id::NodeName;
use crate::limits;

/// The collections that one end of a session allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// Collections that this end sends.
    pub send: Collections,
    /// Collections that this end receives.
    pub receive: Collections,
}

/// The configured scopes of a node, by peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkScopes(Vec<(PeerPattern, Scope)>);

/// The peers to which a setting applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerPattern {
    /// All peers.
    All,
    /// All peers whose names start with this text, which is a cluster name and a slash.
    Cluster(String),
    /// The peer with this name.
    One(NodeName),
}

impl Scope {
    /// Allows all collections in both directions.
    pub const ALL: Self = Self { send: Collections::All, receive: Collections::All };
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "send={} receive={}", self.send, self.receive)
    }
}

impl PeerPattern {
    /// Parses a name, `<cluster>/*` or `*`.
    ///
    /// # Errors
    /// When the name is not valid.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == "*" {
            return Ok(Self::All);
        }
        let (cluster, is_cluster) = text.strip_suffix("/*").map_or((text, false), |cluster| (cluster, true));
        let name = NodeName::new(cluster).map_err(|error| error.to_string())?;
        if is_cluster && cluster.contains('/') {
            return Err("a cluster name must not contain a slash".to_owned());
        }
        Ok(if is_cluster { Self::Cluster(format!("{cluster}/")) } else { Self::One(name) })
    }

    /// Returns whether the pattern matches a peer.
    #[must_use]
    pub fn has(&self, name: &NodeName) -> bool {
        match self {
            Self::All => true,
            Self::Cluster(cluster) => name.as_str().starts_with(cluster.as_str()),
            Self::One(one) => one == name,
        }
    }

    /// Returns whether a setting with this pattern applies to a peer. As in host names, the case of letters does not count.
    #[must_use]
    pub fn applies_to(&self, name: &NodeName) -> bool {
        match self {
            Self::All => true,
            Self::Cluster(cluster) => {
                name.as_str().get(..cluster.len()).is_some_and(|start| start.eq_ignore_ascii_case(cluster))
            }
            Self::One(one) => one.as_str().eq_ignore_ascii_case(name.as_str()),
        }
    }
}

impl LinkScopes {
    /// Parses entries of the form `<peers>: send=<collections> receive=<collections>`, separated by semicolons.
    ///
    /// `<peers>` is a name, `<cluster>/*` or `*`. `<collections>` is a comma-separated list, `*` or nothing. A
    /// direction that is not given has no limits.
    ///
    /// # Errors
    /// Returns all mistakes, with one text for each.
    pub fn parse(text: &str) -> Result<Self, Vec<String>> {
        let (mut entries, mut mistakes) = (Vec::new(), Vec::new());
        for entry in text.split(';').map(str::trim).filter(|entry| !entry.is_empty()) {
            match Self::entry(entry) {
                Ok(entry) => entries.push(entry),
                Err(error) => mistakes.push(format!("{entry:?}: {error}")),
            }
        }
        if entries.len() > limits::SCOPE_ENTRIES_COUNT_MAX {
            mistakes.push(format!("more than {} entries", limits::SCOPE_ENTRIES_COUNT_MAX));
        }
        if mistakes.is_empty() { Ok(Self(entries)) } else { Err(mistakes) }
    }

    fn entry(text: &str) -> Result<(PeerPattern, Scope), String> {
        let (peers, bounds) = text.split_once(':').ok_or("missing colon after the peers")?;
        let peers = PeerPattern::parse(peers.trim())?;
        let mut scope = Scope::ALL;
        let bounds = assignments(bounds);
        let mut seen = BTreeSet::new();
        for bound in &bounds {
            let (direction, collections) =
                bound.split_once('=').ok_or_else(|| format!("missing equals sign in {bound:?}"))?;
            let collections = Collections::parse(collections)?;
            if !seen.insert(direction) {
                return Err(format!("{direction}= is given twice"));
            }
            match direction {
                "send" => scope.send = collections,
                "receive" => scope.receive = collections,
                other => return Err(format!("{other:?} is neither send nor receive")),
            }
        }
        if seen.is_empty() {
            return Err("missing send= or receive=".to_owned());
        }
        Ok((peers, scope))
    }

    /// Returns the scope of a peer. `None` means that the peer has no limits.
    #[must_use]
    pub fn of(&self, peer: &NodeName) -> Option<&Scope> {
        let scope = self.0.iter().find(|(peers, _)| peers.applies_to(peer)).map(|(_, scope)| scope)?;
        (*scope != Scope::ALL).then_some(scope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope_of(text: &str, peer: &str) -> Option<String> {
        let peer = NodeName::new(peer).unwrap();
        LinkScopes::parse(text).unwrap().of(&peer).map(ToString::to_string)
    }

    #[test]
    fn scopes_apply_in_any_letter_case() {
        for text in ["Bravo/*: send=a", "bravo/ship-7: send=a"] {
            assert_eq!(scope_of(text, "bravo/SHIP-7").as_deref(), Some("send=a receive=*"));
        }
    }

    #[test]
    fn the_first_matching_entry_applies() {
        let text = "bravo/gw: send=* receive=*; bravo/*: send=tracks,alerts receive=orders; x: receive= ;";
        assert_eq!(scope_of(text, "bravo/gw"), None);
        assert_eq!(scope_of(text, "bravo/peat-1").unwrap(), "send=alerts,tracks receive=orders");
        assert_eq!(scope_of(text, "x").unwrap(), "send=* receive=");
        assert_eq!(scope_of(text, "bravo"), None);
        assert_eq!(scope_of("*: send=", "other").unwrap(), "send= receive=*");
    }

    #[test]
    fn parse_returns_every_mistake() {
        for (text, what) in [
            ("bravo/*", "missing colon"),
            ("bravo/*: tracks", "missing equals sign"),
            ("bravo/*: give=tracks", "neither send nor receive"),
            ("bravo/*:", "missing send= or receive="),
            ("b: send=a send=b", "twice"),
            ("b c: send=a", "' '"),
            ("a/b/*: send=a", "slash"),
            ("b: send=a/b", "'/'"),
        ] {
            let mistakes = LinkScopes::parse(&format!("{text}; fine: send=a")).unwrap_err();
            assert!(mistakes.len() == 1 && mistakes[0].contains(what), "{text}: {mistakes:?}");
        }
    }
}
