//! The commands `enroll` and `approve`: one line for many devices, and the devices that wait for an admin.

use std::process::ExitCode;

use clap::Subcommand;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{
    self, Client, ClientError, Format, NodeOption, Options, PrintedTable, confirm, or_stopped, print,
};
use crate::env::Strings;
use crate::group::{PlacedRows, all_groups, group_name, key_cell};
use crate::terminal::counted;

#[derive(Debug, Subcommand)]
pub(crate) enum EnrollCommand {
    /// Print an enrollment line for a disk image, with which each device joins a group with its own key
    #[command(after_help = client::AFTER_HELP)]
    Enroll {
        #[command(flatten)]
        node: NodeOption,
        #[arg(value_parser = group_name, help = "The group")]
        group: String,
        /// How many devices can join without approval. Their names are derived from their keys. Any further
        /// devices wait for `approve`
        #[arg(long, value_name = "COUNT", required_unless_present = "approve", value_parser = clap::value_parser!(u32).range(1..))]
        max: Option<u32>,
        /// Make every device wait for `approve`, and use its HOSTNAME as its name
        #[arg(long)]
        approve: bool,
    },
    /// Let pending devices join a group, or list them if you give no names or keys
    #[command(after_help = client::AFTER_HELP)]
    Approve {
        #[command(flatten)]
        options: Options,
        #[arg(value_parser = group_name, help = "The group")]
        group: Option<String>,
        /// Names of the devices, where * matches any text, as in 'truck-*'. The command skips any device that
        /// could be a thief's, which you can only approve with --key
        names: Vec<String>,
        /// Approve the device with this key, which `identity` prints on the device. Give at least 10 digits.
        /// Can be repeated
        #[arg(long = "key", value_name = "KEY", requires = "group")]
        keys: Vec<String>,
        /// Don't ask for confirmation. Required without a terminal
        #[arg(long)]
        yes: bool,
    },
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    command: EnrollCommand,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    match command {
        EnrollCommand::Enroll { max: Some(_), approve: true, .. } => {
            client::misused("with --approve, no device joins by itself, so leave out --max")
        }
        EnrollCommand::Enroll { node, group, max, .. } => {
            client::run(node, strings, async |client| or_stopped(enroll(client, &group, max), stop).await)
                .await
        }
        EnrollCommand::Approve { options: Options { node, output }, group, names, keys, yes } => {
            let work = async |client: &Client| match &group {
                Some(group) if !names.is_empty() || !keys.is_empty() => {
                    approve(client, group, json!({"names": names, "keys": keys}), yes).await
                }
                _ => list_pending(client, group.as_deref(), output).await,
            };
            client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
        }
    }
}

async fn enroll(client: &Client, group: &str, max: Option<u32>) -> Result<(), ClientError> {
    #[derive(Deserialize)]
    struct Created {
        key: String,
        line: String,
    }
    let groups = all_groups(client).await?;
    let (path, body) =
        (format!("/groups/{group}/enrollments"), json!({"max": max, "approve": max.is_none()}));
    let Created { key, line } = client.send_json(Method::POST, &path, &body).await?.json().await?;
    let effect = match max {
        Some(max) => format!("Up to {} can join with it", counted(max.into(), "device")),
        None => "Each device that uses it waits for `peat-mesh-node approve`".to_owned(),
    };
    changed!("created an enrollment line for {group} (key {key:.10}). {effect}.");
    print(format!("{line}\n").as_bytes())?;
    note!(
        "Put the line into the disk image instead of the formation secret, and leave the image's data \
         folder empty. The line is shown only once."
    );
    if groups.iter().any(|it| it["name"] == group && it["peers"] == json!([])) {
        note!(
            "The group has no --peer, so each device needs PEAT_STATIC_PEERS or another way to find a hub."
        );
    }
    Ok(())
}

async fn list_pending(client: &Client, group: Option<&str>, format: Format) -> Result<(), ClientError> {
    let listed: Value = client.get("/members/pending").await?.good().await?.json().await?;
    let heads = ["name", "key", "group", "reason", "objection"];
    let mut table = PrintedTable::new(heads, format);
    for device in listed["devices"].as_array().into_iter().flatten() {
        if group.is_none_or(|group| device["group"] == group) {
            table.row(heads.map(|head| {
                // Whoever had a retired secret has had time to find a key with the same first digits.
                if head == "key" && device["reason"] != "retired" {
                    key_cell(&device[head], format)
                } else {
                    device[head].clone()
                }
            }));
        }
    }
    table.print()
}

async fn approve(client: &Client, group: &str, choice: Value, yes: bool) -> Result<(), ClientError> {
    let send = async |body: Value, is_dry_run: bool| -> Result<PlacedRows, ClientError> {
        let path = format!("/groups/{group}/approvals?dry_run={is_dry_run}");
        client.send_json(Method::POST, &path, &body).await?.json().await
    };
    let planned = send(choice, true).await?;
    planned.skipped.iter().for_each(|device| say!("skipped {device}"));
    if !planned.skipped.is_empty() {
        note!(
            "To approve a skipped device, check that `peat-mesh-node identity` prints the same key on your \
             device, and pass that key with --key."
        );
    }
    if planned.added.is_empty() {
        unchanged!("no device is left to approve");
        return Err(ClientError::Told);
    }
    if !yes {
        planned.added.iter().for_each(|device| note!("  {device}"));
    }
    confirm(&format!("this lets {} into {group}", counted(planned.added.len() as u64, "device")), yes)
        .await?;
    // By their keys, so that no device gets in that has asked since the list was shown.
    let done =
        send(json!({"keys": Vec::from_iter(planned.added.iter().map(|device| &device.key))}), false).await?;
    done.added.iter().for_each(|device| changed!("approved {device}"));
    done.skipped.iter().for_each(|device| say!("skipped {device}"));
    Ok(())
}
