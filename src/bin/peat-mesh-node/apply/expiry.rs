//! The settings that delete documents, which are the `ttl` and the retention: which of them a file has set, and whether a change shortens them.
//!
//! Most settings that a file omits are harmless to keep, but these would go on deleting. So they end, unless an admin has set them by hand.

use peat_mesh::checks::{FileSettings, parse_duration};
use serde_json::Value;

use super::file::{Declared, DeclaredFile};
use super::state::{self, ApplyTarget};
use crate::collection::retention::{self, AGES};

/// Returns the `ttl` and the retention of a collection in the form in which nodes record them.
fn of(declared: &Declared) -> FileSettings {
    FileSettings {
        ttl: declared.ttl.clone(),
        retention: declared.retention.as_ref().map(retention::describe),
    }
}

/// Returns those settings of a node's collection that it still has as a file has set them.
pub(super) fn set_by_file(present: &Declared) -> FileSettings {
    let FileSettings { ttl, retention } = of(present);
    FileSettings {
        ttl: ttl.filter(|ttl| present.from_files.ttl.as_ref() == Some(ttl)),
        retention: retention.filter(|ages| present.from_files.retention.as_ref() == Some(ages)),
    }
}

/// Records which of these settings the node has from this file, or still from an earlier one. Call it after the steps of a plan.
pub(super) async fn record<T: ApplyTarget>(node: &T, file: &DeclaredFile) -> Result<(), T::Error> {
    for (name, present) in state::read(node).await? {
        let wanted = file.collections.get(&name).map(of).unwrap_or_default();
        let (now, earlier) = (of(&present), set_by_file(&present));
        let origin = FileSettings {
            ttl: wanted.ttl.filter(|ttl| now.ttl.as_ref() == Some(ttl)).or(earlier.ttl),
            retention: wanted
                .retention
                .filter(|ages| now.retention.as_ref() == Some(ages))
                .or(earlier.retention),
        };
        if origin != present.from_files {
            node.record_origin(&name, &origin).await?;
        }
    }
    Ok(())
}

/// Returns the longer one of two times, of which `None` is forever.
pub(super) fn longer<'a>(one: Option<&'a str>, other: Option<&'a str>) -> Option<&'a str> {
    one.zip(other).map(|(one, other)| if parse_duration(one) < parse_duration(other) { other } else { one })
}

/// Returns the retention that has the longer one of each age.
pub(super) fn longer_retention(present: Option<&Value>, wanted: &Value) -> Value {
    let age = |name| Some((name, longer(present?[name].as_str(), wanted[name].as_str())?));
    AGES.into_iter().filter_map(age).collect()
}
