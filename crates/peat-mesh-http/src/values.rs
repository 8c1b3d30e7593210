//! Parses JSON values of clients that are not stored as documents, such as schemas and the arguments of queries.

use peat_mesh_core::document::normalize;
use serde_json::Value;

/// Parses JSON with the same result whichever features serde_json has.
pub(crate) fn json_value(text: &[u8]) -> serde_json::Result<Value> {
    let mut value = serde_json::from_slice(text)?;
    normalize(&mut value).map_err(serde::de::Error::custom)?;
    Ok(value)
}
