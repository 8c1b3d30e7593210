//! A *kept part* is the write that a cut makes for a device which may only write the document.
//!
//! Such a device cannot get the write with the present content, so all its later writes would be concurrent with that one: they would
//! remove no field, and delete nothing. So a cut first writes the values that the device has written itself, as a change that builds
//! only on the markers. The device gets this change, and continues from it. One more write adds the values of others.
//!
//! The actor of a part is part of the format. It begins like an actor of the device:
//!
//! ```text
//! 8 bytes of the cutting run, the tag of the device 8, "peat:kept=", a digest of its name 8, 1 if others have written more (else 0)
//! ```

use automerge::ActorId;
use serde_json::{Map, Value};

use crate::id::{NodeName, NodeTag};

/// What follows the first 16 bytes of the actor.
const ACTOR_MARK: &[u8] = b"peat:kept=";

/// A device that may write a document, but not read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlindWriter {
    /// Its name, which stays when it gets a new invitation.
    pub name: NodeName,
    /// The tags of its present and former keys.
    pub tags: Vec<NodeTag>,
}

/// What the actor of a kept part says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeptPart {
    name_digest: [u8; 8],
    /// Whether the cut has kept more than this part.
    pub(crate) is_partial: bool,
}

impl KeptPart {
    pub(crate) fn new(name: &NodeName, is_partial: bool) -> Self {
        let digest = blake3::hash(name.as_str().as_bytes());
        Self { name_digest: std::array::from_fn(|at| digest.as_bytes()[at]), is_partial }
    }

    pub(crate) fn of_actor(actor: &[u8]) -> Option<Self> {
        let (flag, digest) = actor.get(16..)?.strip_prefix(ACTOR_MARK)?.split_last()?;
        Some(Self { name_digest: digest.try_into().ok()?, is_partial: *flag != 0 })
    }

    pub(crate) fn is_for(self, name: &NodeName) -> bool {
        self == Self::new(name, self.is_partial)
    }

    /// Returns the actor of the part. `cutting` is that of the cutting node after the new marker.
    pub(crate) fn actor(self, cutting: &ActorId, device: NodeTag) -> ActorId {
        let run = blake3::hash(cutting.to_bytes());
        [&run.as_bytes()[..8], &device.0, ACTOR_MARK, &self.name_digest, &[self.is_partial.into()]]
            .concat()
            .into()
    }
}

/// Returns whether an actor is that of a kept part.
#[must_use]
pub fn is_kept_actor(actor: &[u8]) -> bool {
    KeptPart::of_actor(actor).is_some()
}

/// Returns the values of `own` that `present` still has. Lists and tagged values count only as a whole.
pub(crate) fn unchanged(own: Map<String, Value>, present: &Map<String, Value>) -> Map<String, Value> {
    let is_plain = |fields: &Map<String, Value>| !fields.keys().any(|name| name.starts_with('$'));
    let kept = own.into_iter().filter_map(|(name, value)| match (value, present.get(&name)?) {
        (Value::Object(own), Value::Object(present)) if is_plain(&own) && is_plain(present) => {
            Some((name, unchanged(own, present).into()))
        }
        (own, present) => (own == *present).then_some((name, own)),
    });
    kept.collect()
}
