//! The JSON of the Kubernetes API (`discovery.k8s.io/v1`), as far as discovery reads it.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

/// One page of a list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct EndpointSliceList {
    pub(super) metadata: ListMeta,
    #[serde(deserialize_with = "list_or_null")]
    pub(super) items: Vec<EndpointSlice>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ListMeta {
    pub(super) resource_version: Option<String>,
    /// The token for the next page. Missing or empty on the last page.
    #[serde(rename = "continue")]
    pub(super) next: Option<String>,
}

/// One line of a watch.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
pub(super) enum WatchEvent {
    Added(EndpointSlice),
    Modified(EndpointSlice),
    Deleted(EndpointSlice),
    /// A slice that has only a newer resource version.
    Bookmark(EndpointSlice),
    Error(ApiFailure),
}

/// The `Status` of a failed request or watch.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ApiFailure {
    pub(super) code: u16,
    pub(super) message: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct EndpointSlice {
    pub(super) metadata: ObjectMeta,
    pub(super) address_type: String,
    #[serde(deserialize_with = "list_or_null")]
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) ports: Option<Vec<EndpointPort>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ObjectMeta {
    pub(super) name: Option<String>,
    pub(super) resource_version: Option<String>,
    pub(super) annotations: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Endpoint {
    #[serde(deserialize_with = "list_or_null")]
    pub(super) addresses: Vec<String>,
    pub(super) conditions: Option<EndpointConditions>,
    pub(super) hostname: Option<String>,
    pub(super) target_ref: Option<ObjectReference>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct EndpointConditions {
    pub(super) terminating: Option<bool>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct ObjectReference {
    pub(super) kind: Option<String>,
    pub(super) name: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct EndpointPort {
    pub(super) name: Option<String>,
    pub(super) port: Option<i32>,
    pub(super) protocol: Option<String>,
}

/// Reads a list. The API server writes an empty one as `null`.
fn list_or_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(json: D) -> Result<Vec<T>, D::Error> {
    Option::deserialize(json).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bookmark_with_null_lists_and_unknown_fields_is_read() {
        let line = r#"{"type":"BOOKMARK","object":{"kind":"EndpointSlice","addressType":"","endpoints":null,
            "ports":null,"metadata":{"resourceVersion":"7","creationTimestamp":null}}}"#;
        let WatchEvent::Bookmark(slice) = serde_json::from_str(line).unwrap() else { panic!("no bookmark") };
        assert_eq!(slice.metadata.resource_version.as_deref(), Some("7"));
    }
}
