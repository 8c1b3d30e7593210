//! Recognizes a node that is too old for the commands.
//!
//! Since 0.7, a node repeats the id of a read in the content type of its JSON response, so most commands need no additional
//! request. A missing id proves nothing, because a proxy can rewrite either header. In that case, and before a command starts with
//! a write or a download, the client reads the version from `GET /node`, which needs no permissions in any release.

use reqwest::header::CONTENT_TYPE;
use serde::Deserialize;

use super::address::NodeUrl;
use super::error::ClientError;
use super::response::NodeResponse;

/// The major and minor number of the oldest supported release.
const OLDEST_SUPPORTED: [u32; 2] = [0, 7];
/// The `Accept` header of a read. Its id can be constant, because it only has to show that the node knows ids.
pub(super) const ACCEPT_WITH_ID: &str = "*/*; peat-request=command";

/// Returns whether the response to a request with [`ACCEPT_WITH_ID`] is from a node of 0.7 or later.
pub(super) fn repeats_id(answer: &NodeResponse) -> bool {
    answer.header(CONTENT_TYPE).is_some_and(|kind| kind.contains("peat-request="))
}

/// Fails if the response to `GET /node` names an unsupported version.
pub(super) async fn check(answer: NodeResponse, address: &NodeUrl) -> Result<(), ClientError> {
    #[derive(Deserialize)]
    struct NodeVersion {
        version: String,
    }
    let NodeVersion { version } = answer.json().await?;
    if version.split('.').map_while(|number| number.parse::<u32>().ok()).ge(OLDEST_SUPPORTED) {
        return Ok(());
    }
    // Both releases call themselves 0.1.0.
    let version = if version == "0.1.0" { "0.1 or 0.2".to_owned() } else { version };
    Err(ClientError::OldNode { address: address.clone(), version })
}
