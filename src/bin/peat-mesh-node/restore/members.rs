//! Merges the member list of a backup: invitations, groups, and which leaves are in them.

use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use crate::backup::BackupSummary;
use crate::client::{Client, ClientError, print};
use crate::terminal::counted;

/// Most records in one request. Each has less than 3 kB.
const REQUEST_RECORDS_COUNT_MAX: usize = 512;

#[derive(Deserialize)]
struct MergedRecords {
    added: u64,
    lost_groups: u64,
}

/// Warns of what the node does not take, because the documents are worth a restore even then.
pub(super) async fn restore(
    client: &Client,
    backup: &BackupSummary,
    has_revocations: bool,
) -> Result<(), ClientError> {
    let mut lines =
        Vec::from_iter(backup.members.iter().filter(|line| has_revocations || !line.starts_with("revoked:")));
    lines.extend(backup.member_notes.iter().chain(&backup.member_budgets));
    let (mut added, mut lost_groups) = (0, 0);
    for records in lines.chunks(REQUEST_RECORDS_COUNT_MAX) {
        match client.send_json(Method::POST, "/members/records", &json!({ "records": records })).await {
            Ok(answer) => {
                let merged: MergedRecords = answer.json().await?;
                (added, lost_groups) = (added + merged.added, lost_groups + merged.lost_groups);
            }
            Err(error @ ClientError::Refused { .. }) => {
                // Invitations come back with their devices, as they did before backups had them.
                if lines.iter().any(|line| line.starts_with("group:")) {
                    say!(
                        "warning: the groups were not restored: {error}. Repeat the restore as an admin of a hub"
                    );
                }
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
    if lost_groups > 0 {
        say!(
            "warning: the groups in the backup belong to a secret that this node does not know. After a \
             planned change of the secret, add the line `retired:` to the node's secret file, restart the \
             node, and repeat the restore"
        );
    }
    if added > 0 {
        print(format!("Restored {} of the member list.\n", counted(added, "record")).as_bytes())?;
    }
    Ok(())
}
