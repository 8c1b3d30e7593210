//! Decides whether the purge markers of unknown secrets count in a restore, and reports what markers have done.
//!
//! The backup can be from another formation that once had the same documents. So its word counts only where nothing can be erased yet.

use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use crate::backup::BackupSummary;
use crate::client::{Client, ClientError, ProgressLine};
use crate::import::ImportReport;
use crate::secret::secret_id;
use crate::terminal::counted;

/// How a restore sends the lines with `verified`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MarkerTrust {
    /// Without that field, so that the node checks their markers.
    Checked,
    /// With the field, and with `trust_markers`.
    Trusted,
}

#[derive(Deserialize)]
struct AdoptionAnswer {
    empty: bool,
    adopted: Vec<String>,
}

impl MarkerTrust {
    /// Also lets an empty hub adopt the keys of the backup. Call this before the first document is written.
    pub(super) async fn settle(
        client: &Client,
        progress: &ProgressLine,
        summary: &BackupSummary,
        is_ordered: bool,
    ) -> Result<Self, ClientError> {
        let is_of_device =
            summary.only_ahead || summary.marker_keys.as_ref().is_some_and(|keys| keys.trusted.is_empty());
        let mut is_trusted = is_ordered;
        if !is_of_device {
            let keys = json!(summary.marker_keys.clone().unwrap_or_default());
            let answer: AdoptionAnswer =
                client.send_json(Method::POST, "/former-keys/adopt", &keys).await?.json().await?;
            for id in answer.adopted.iter().map(|key| secret_id(key)) {
                progress.tell(&format!(
                    "changed: this node now obeys erasures that were signed with the backup's secret {id}; \
                     if that secret was stolen, or is not yours, run `peat-mesh-node secret remove {id}`"
                ));
            }
            is_trusted |= answer.empty;
        }
        Ok(if is_trusted { Self::Trusted } else { Self::Checked })
    }
}

/// Prints what the markers of a backup have done.
pub(super) fn tell(&ImportReport { erased, unverified, .. }: &ImportReport) {
    if erased > 0 {
        changed!(
            "the backup has erased {} on this node, or their earlier versions",
            counted(erased, "document")
        );
    }
    if unverified > 0 {
        say!(
            "warning: skipped the erasures of {}, because no secret of this formation has signed them; if \
             the backup is from this formation, repeat the restore with --trust-markers",
            counted(unverified, "document")
        );
    }
}
