//! The groups in the file of `apply`. `--prune` never touches a group, because one slip would cut off a fleet.

use std::collections::BTreeMap;

use peat_mesh::checks::{parse_budget, parse_interval, parse_silence_limit, print_duration, print_size};
use peat_mesh::{GroupChange, GroupPreview, GroupSettings};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use crate::group::{GroupDifference, OPTIONAL_SETTINGS, data_budget, joined, silence_limit, sync_interval};

/// The bodies for `PUT /groups/{group}`, by name, each with its [lists without items](WrittenGroup::blank_lists).
pub(super) type DeclaredGroups = BTreeMap<String, (Vec<&'static str>, Value)>;

/// A list that is missing keeps its value. `refuse` is an order and no state, so it is not here.
#[derive(Default, Deserialize, Serialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `own`, `read`, `write`, `peers`, `sync_interval`, `data_budget` or `silence_limit`"
)]
pub(super) struct WrittenGroup {
    #[serde(default, deserialize_with = "named")]
    own: WrittenList,
    #[serde(default, deserialize_with = "named")]
    read: WrittenList,
    #[serde(default, deserialize_with = "named")]
    write: WrittenList,
    #[serde(default, deserialize_with = "named")]
    peers: WrittenList,
    /// This field and the next two are left out if the file does not name them. Otherwise, the stored hash of the file would change.
    #[serde(default, deserialize_with = "interval", skip_serializing_if = "Option::is_none")]
    sync_interval: Option<String>,
    #[serde(default, deserialize_with = "budget", skip_serializing_if = "Option::is_none")]
    data_budget: Option<String>,
    #[serde(default, deserialize_with = "silence", skip_serializing_if = "Option::is_none")]
    silence_limit: Option<String>,
}

/// `Some(None)`: the file names the list, but has no items below it. That keeps its value, too.
type WrittenList = Option<Option<Vec<String>>>;

fn named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<WrittenList, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// In YAML 1.1, an unquoted `off` is the same as `false`.
fn text_or_off<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(match Value::deserialize(deserializer)? {
        Value::Bool(false) => "off".to_owned(),
        Value::String(text) => text,
        other => other.to_string(),
    })
}

fn budget<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let text = text_or_off(deserializer)?;
    data_budget(&text).map(Some).map_err(|reason| D::Error::custom(format!("data_budget: {reason}")))
}

fn interval<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let text = text_or_off(deserializer)?;
    sync_interval(&text).map(Some).map_err(|reason| D::Error::custom(format!("sync_interval: {reason}")))
}

fn silence<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let text = text_or_off(deserializer)?;
    silence_limit(&text).map(Some).map_err(|reason| D::Error::custom(format!("silence_limit: {reason}")))
}

impl WrittenGroup {
    /// Returns the names of the lists without items.
    pub(super) fn blank_lists(&self) -> Vec<&'static str> {
        let all = [("own", &self.own), ("read", &self.read), ("write", &self.write), ("peers", &self.peers)];
        all.into_iter().filter(|(_, list)| **list == Some(None)).map(|(name, _)| name).collect()
    }

    /// Returns the body. The order of rights has no meaning, and must not change the hash of the file.
    pub(super) fn into_body(mut self) -> Value {
        [&mut self.own, &mut self.read, &mut self.write]
            .into_iter()
            .flatten()
            .flatten()
            .for_each(|list| list.sort());
        json!(self)
    }
}

/// Adds the default of each setting that a body leaves out, so that the group keeps nothing from before.
pub(super) fn fill_in_defaults(body: &mut Value) {
    for (key, default) in ["own", "read", "write", "peers"]
        .map(|list| (list, json!([])))
        .into_iter()
        .chain(OPTIONAL_SETTINGS.map(|(name, word)| (name, json!(word))))
    {
        if body[key].is_null() {
            body[key] = default;
        }
    }
}

/// Returns the warnings of a change, and one for each list without items that leaves something in place.
pub(super) fn warnings(group: &str, blank_lists: &[&str], difference: &GroupDifference) -> Vec<String> {
    let kept = blank_lists
        .iter()
        .map(|list| (list, joined(&difference.after[list])))
        .filter(|(_, kept)| !kept.is_empty());
    let kept = kept.map(|(list, kept)| {
        format!("`{list}:` has no items, so {kept} stays unchanged; to clear the list, write `{list}: []`")
    });
    kept.chain(difference.warnings.iter().cloned())
        .map(|warning| format!("group {group}: {warning}"))
        .collect()
}

/// Returns a body as a change for the node in this process. Nobody is there to ask, so the file is the confirmation.
pub(super) fn change(body: &Value) -> GroupChange {
    let WrittenGroup { own, read, write, peers, sync_interval, data_budget, silence_limit } =
        WrittenGroup::deserialize(body).unwrap_or_default();
    let setters: [fn(GroupChange, String) -> GroupChange; 4] =
        [GroupChange::own, GroupChange::read, GroupChange::write, GroupChange::peers];
    let given =
        setters.into_iter().zip([own, read, write, peers]).filter_map(|(set, list)| Some((set, list??)));
    let change =
        given.fold(GroupChange::default().confirm(true), |change, (set, list)| set(change, list.join(",")));
    let change = data_budget
        .and_then(|text| parse_budget(&text).ok())
        .into_iter()
        .fold(change, GroupChange::data_budget);
    let change = silence_limit
        .and_then(|text| parse_silence_limit(&text).ok())
        .into_iter()
        .fold(change, GroupChange::silence_limit);
    sync_interval
        .and_then(|text| parse_interval(&text).ok())
        .into_iter()
        .fold(change, GroupChange::sync_interval)
}

/// Returns the preview of the node in this process as its HTTP API would.
pub(super) fn difference(preview: GroupPreview) -> GroupDifference {
    let lists = |it: &GroupSettings| {
        json!({"own": it.own, "read": it.read, "write": it.write, "peers": it.peers, "former_own": it.former_own,
            "former_write": it.former_write, "refused": it.refused, "data_budget": it.data_budget.map(print_size),
            "silence_limit": it.silence_limit.map(|limit| print_duration(limit.as_millis() as u64)),
            "sync_interval": it.sync_interval.map(|interval| print_duration(interval.as_millis() as u64))})
    };
    GroupDifference {
        changed: preview.is_change(),
        before: preview.before.as_ref().map(lists),
        after: lists(&preview.after),
        count: preview.devices_count as u64,
        wider: preview.wider,
        warnings: preview.warnings,
    }
}
