//! Applies the revocations in a backup, so that a restore lets no stolen device or token back in. Warns of each one that fails.

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};

use super::archive::BackupLine;
use super::sender::DocumentSender;
use crate::backup::RevokedDevice;
use crate::client::{Client, ClientError, ProgressLine, print};

/// The collection with the revoked names of tokens and logins.
pub(super) const BLOCKED: &str = peat_mesh::checks::SettingKind::Block.collection();
/// The member of a document of [`BLOCKED`] that revokes only the earlier tokens of the names in it.
const EARLIER_OF: &str = "tokens_of";

fn warn(text: &str) {
    say!("warning: {text}");
}

/// Revokes devices. `None`: the backup has no list of them.
pub(super) async fn revoke_devices(
    client: &Client,
    devices: Option<&[RevokedDevice]>,
) -> Result<(), ClientError> {
    let Some(devices) = devices else {
        warn(
            "this backup does not list revoked devices; check `peat-mesh-node members`, and revoke them again",
        );
        return Ok(());
    };
    for device in devices {
        let shown =
            format!("{} (key {:.10})", device.name.escape_debug(), device.key.escape_debug().to_string());
        match revoke_device(client, device, &shown).await {
            Ok(()) => print(format!("Revoked {shown} for good.\n").as_bytes())?,
            Err(error @ ClientError::Refused { .. }) => warn(&format!(
                "the revocation of {shown} was not applied: {error}. Repeat the restore as an admin of a node that has the secret"
            )),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Sends the signed revocations. If there are none that the node trusts, lets the node sign new ones.
async fn revoke_device(client: &Client, device: &RevokedDevice, shown: &str) -> Result<(), ClientError> {
    let post = async |path: &str, body: Value| client.send_json(Method::POST, path, &body).await.map(drop);
    if !device.records.is_empty() {
        match post("/members", json!({ "records": device.records })).await {
            Err(ClientError::Refused { status: reqwest::StatusCode::BAD_REQUEST, .. }) => {
                warn(&format!(
                    "the revocation of {shown} is from another formation secret, so it needs a new signature"
                ));
            }
            sent => return sent,
        }
    }
    // The backup lists an enrollment key separately if it was revoked.
    post("/members/revoke", json!({ "name": device.name, "key": device.key, "keep_enrollment": true })).await
}

/// Returns the name that a document of [`BLOCKED`] revokes.
fn blocked_name(line: &BackupLine) -> String {
    let content = line.content();
    content["name"].as_str().or(content[EARLIER_OF][0].as_str()).unwrap_or(&line.id).to_owned()
}

/// Takes out the revocation of the name with which this command runs. It must come last.
pub(super) async fn take_own(
    client: &Client,
    blocks: &mut Vec<BackupLine>,
) -> Result<Vec<BackupLine>, ClientError> {
    if blocks.is_empty() {
        return Ok(Vec::new());
    }
    let caller: Value = client.get("/login").await?.json().await?;
    Ok(blocks.extract_if(.., |line| caller["name"] == blocked_name(line)).collect())
}

/// Revokes the names of tokens and logins.
pub(super) async fn revoke_names(
    client: &Client,
    progress: &ProgressLine,
    blocks: &[BackupLine],
) -> Result<(), ClientError> {
    // One request for each name, because the first revocation can end the access of this command.
    let mut by_name: BTreeMap<String, Vec<&BackupLine>> = BTreeMap::new();
    blocks.iter().for_each(|line| by_name.entry(blocked_name(line)).or_default().push(line));
    for (name, lines) in by_name {
        let (what, option) = match lines.iter().all(|line| line.content()[EARLIER_OF].is_array()) {
            true => (format!("the earlier tokens and logins of {name:?}"), " --before now"),
            false => (format!("the token or login {name:?} for good"), ""),
        };
        let mut sender = DocumentSender::new(client, progress.clone());
        match sender.merge(&lines).await {
            Ok(()) if sender.done.failed == 0 => print(format!("Revoked {what}.\n").as_bytes())?,
            Ok(()) => warn(&format!(
                "the revocation of {name:?} was not applied; run `peat-mesh-node token revoke {name:?}{option}`"
            )),
            Err(error @ ClientError::Refused { .. }) => {
                warn(&format!("the revocation of {name:?} was not applied: {error}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
