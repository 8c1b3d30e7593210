//! The requests that a node answers before it has the settings of `PEAT_APPLY_FILE`.

use axum::http::Method;
use peat_mesh_runtime::Node;

use super::Need;

/// Admins can find the cause, change settings, and make a backup. Even they write no document, because the first one decides
/// the history of its collection.
pub(super) fn is_served(need: Need, caller: Option<&Node>, method: &Method, path: &str) -> bool {
    let is_admin = caller.is_some_and(|caller| caller.check_admin().is_ok());
    let mut parts = path.strip_prefix("/api/v1/").unwrap_or_default().split('/');
    match (need, parts.next().unwrap_or_default()) {
        (Need::Probe | Need::Nothing | Need::Metrics, _) | (_, "login") => true,
        _ if !is_admin => false,
        (_, "documents") => parts.next().is_none_or(|collection| collection.starts_with('_')),
        (_, "backup") => method.is_safe(),
        (Need::Admin | Need::Fleet, _) | (_, "collections" | "blobs" | "uploads" | "nodes") => true,
        _ => false,
    }
}
