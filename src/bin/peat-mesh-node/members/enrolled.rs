//! What `revoke` does for a device that has enrolled: a thief also has its enrollment line.

use std::collections::BTreeSet;

use clap::Args;
use peat_mesh::checks::enrollment_name;
use peat_mesh::{EndpointId, FormationSecret, MemberRecord, MemberSelection};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{MemberRow, post};
use crate::client::{Client, ClientError, confirm};
use crate::group::DeviceRow;
use crate::terminal::counted;

#[derive(Debug, Args)]
pub(crate) struct EnrollmentOptions {
    /// Don't revoke the enrollment line that the device joined with. Only use this if the device wasn't
    /// stolen
    #[arg(long)]
    keep_enrollment: bool,
    /// Also revoke the devices that joined with the same enrollment line at or after this time, such as
    /// 2030-01-31T08:00:00Z
    #[arg(long, value_name = "TIME")]
    enrolled_since: Option<String>,
    /// Don't ask for confirmation before --enrolled-since revokes devices. Without a terminal,
    /// --enrolled-since requires this option
    #[arg(long)]
    yes: bool,
}

impl EnrollmentOptions {
    /// Returns the request for a node with the secret. Asks first if it is for devices that the admin has not named.
    pub(super) async fn confirmed_body(
        &self,
        client: &Client,
        selection: MemberSelection<'_>,
    ) -> Result<Value, ClientError> {
        #[derive(Deserialize)]
        struct Planned {
            revoked: Vec<DeviceRow>,
        }
        let mut body = json!({"name": selection.name, "key": selection.key});
        if self.keep_enrollment {
            body["keep_enrollment"] = true.into();
        }
        if let Some(time) = &self.enrolled_since {
            body["enrolled_since"] = time.as_str().into();
            if !self.yes {
                let Planned { revoked } =
                    post(client, "/members/revoke?dry_run=true", body.clone()).await?.json().await?;
                revoked.iter().for_each(|device| note!("  {device}"));
                confirm(
                    &format!("this revokes {} permanently", counted(revoked.len() as u64, "device")),
                    false,
                )
                .await?;
            }
        }
        Ok(body)
    }

    /// Signs the revocations of the enrollment keys of revoked devices, for a node without the secret.
    pub(super) fn sign_here(
        &self,
        secret: &FormationSecret,
        members: &[MemberRow],
        revoked: &[MemberRecord],
    ) -> Result<Vec<MemberRecord>, ClientError> {
        if self.enrolled_since.is_some() {
            return Err(ClientError::Stopped(
                "--enrolled-since needs a node with the formation secret".to_owned(),
            ));
        }
        let keys = BTreeSet::from_iter(revoked.iter().map(|record| record.key().to_string()));
        let rows = members.iter().filter(|row| !self.keep_enrollment && keys.contains(&row.key));
        let mut records = Vec::new();
        for key in BTreeSet::from_iter(rows.filter_map(|row| row.enrollment.as_deref())) {
            let name = key.parse::<EndpointId>().ok().and_then(|key| enrollment_name(key).ok());
            let selection = MemberSelection { name: name.as_ref().map(|name| name.as_str()), key: Some(key) };
            records.extend(selection.revoke(secret, []).map_err(ClientError::Member)?.records);
        }
        Ok(records)
    }
}

/// An enrollment key in the answer of a node.
#[derive(Deserialize)]
pub(super) struct LineRow {
    key: String,
    revoked: bool,
    latest: Vec<EnrolledRow>,
}

#[derive(Deserialize)]
struct EnrolledRow {
    name: String,
    enrolled_at: Option<String>,
}

impl LineRow {
    /// Reports the change, and returns the lines for the result.
    pub(super) fn tell(&self) -> Vec<String> {
        let Self { key, revoked, latest } = self;
        if !revoked {
            return vec![format!("The enrollment line (key {key:.10}) stays valid.")];
        }
        changed!("revoked the enrollment line with key {key:.10}");
        let mut text = vec![format!(
            "Revoked the enrollment line (key {key:.10}). Devices that have already joined with it keep \
             working, and new ones wait for `approve`."
        )];
        if !latest.is_empty() {
            text.push(
                "These devices were the last to join with the line. If a thief has enrolled some of them, \
                 repeat this command with --enrolled-since TIME:"
                    .to_owned(),
            );
        }
        text.extend(
            latest.iter().map(|it| format!("  {}  {}", it.enrolled_at.as_deref().unwrap_or("-"), it.name)),
        );
        text
    }
}
