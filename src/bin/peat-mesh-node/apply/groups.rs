//! The groups in the file of `apply`. `--prune` never touches a group, because one slip would cut off a fleet.

use std::collections::BTreeMap;

use peat_mesh::{GroupChange, GroupPreview, GroupSettings};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::group::GroupDifference;

/// The bodies for `PUT /groups/{group}`, by name.
pub(super) type DeclaredGroups = BTreeMap<String, Value>;

/// A list that is missing keeps its value. `refuse` is an order and no state, so it is not here.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "an object with `own`, `read`, `write` or `peers`")]
pub(super) struct WrittenGroup {
    own: Option<Vec<String>>,
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
    peers: Option<Vec<String>>,
}

impl WrittenGroup {
    /// Returns the body. The order of rights has no meaning, and must not change the hash of the file.
    pub(super) fn into_body(mut self) -> Value {
        [&mut self.own, &mut self.read, &mut self.write].into_iter().flatten().for_each(|list| list.sort());
        json!(self)
    }
}

/// Returns a body as a change for the node in this process. Nobody is there to ask, so the file is the confirmation.
pub(super) fn change(body: &Value) -> GroupChange {
    let WrittenGroup { own, read, write, peers } = WrittenGroup::deserialize(body).unwrap_or_default();
    let setters: [fn(GroupChange, String) -> GroupChange; 4] =
        [GroupChange::own, GroupChange::read, GroupChange::write, GroupChange::peers];
    let given =
        setters.into_iter().zip([own, read, write, peers]).filter_map(|(set, list)| Some((set, list?)));
    given.fold(GroupChange::default().confirm(true), |change, (set, list)| set(change, list.join(",")))
}

/// Returns the preview of the node in this process as its HTTP API would.
pub(super) fn difference(preview: GroupPreview) -> GroupDifference {
    let lists = |it: &GroupSettings| {
        json!({"own": it.own, "read": it.read, "write": it.write, "peers": it.peers, "former_own": it.former_own,
            "former_write": it.former_write, "refused": it.refused})
    };
    GroupDifference {
        changed: preview.is_change(),
        before: preview.before.as_ref().map(lists),
        after: lists(&preview.after),
        count: preview.devices_count as u64,
        wider: preview.wider,
    }
}
