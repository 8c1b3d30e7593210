//! The commands `secret list` and `secret remove`: the secrets whose purge markers a node accepts.

mod retire;

use std::process::ExitCode;

use clap::Subcommand;
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use crate::client::{self, Client, ClientError, Format, NodeOption, Options, PrintedTable, or_stopped};
use crate::env::Strings;

#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// List the ids of the current and former secrets. Nodes still obey erasures that were signed with a
    /// former secret
    #[command(after_help = client::AFTER_HELP)]
    List(Options),
    /// Make all nodes permanently reject erasures that were signed with a former secret. Use this after that
    /// secret was stolen
    #[command(after_help = client::AFTER_HELP)]
    Remove {
        #[command(flatten)]
        node: NodeOption,
        /// Ids of the former secrets, from `secret list`
        #[arg(required_unless_present = "all")]
        ids: Vec<String>,
        /// Remove all former secrets
        #[arg(long, conflicts_with = "ids")]
        all: bool,
    },
    /// Finish a planned change of the secret. The command lists which devices keep working without the old
    /// secret and which are cut off, and prints the `retired:` line that replaces it in the secret file
    #[command(after_help = client::AFTER_HELP)]
    Retire {
        #[command(flatten)]
        node: NodeOption,
        /// Id of the old secret, which is the last one with the state `present` in `secret list`
        id: String,
        /// Don't ask for confirmation if members would be cut off. Without a terminal, cutting them off
        /// requires this option
        #[arg(long)]
        yes: bool,
    },
}

/// The public keys that a node knows, in hex.
#[derive(Deserialize)]
pub(crate) struct NodeSecrets {
    pub(crate) can_sign: bool,
    pub(crate) present: Vec<String>,
    pub(crate) former: Vec<String>,
    pub(crate) removed: Vec<String>,
}

impl NodeSecrets {
    pub(crate) async fn read(client: &Client) -> Result<Self, ClientError> {
        client.get("/former-keys").await?.good().await?.json().await
    }
}

/// Returns the id of a secret, as `members` shows it.
pub(crate) fn secret_id(key: &str) -> String {
    format!("{key:.6}")
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    command: SecretCommand,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    match command {
        SecretCommand::List(Options { node, output }) => {
            client::run(node, strings, async |client| or_stopped(list(client, output), stop).await).await
        }
        SecretCommand::Remove { node, ids, all } => {
            client::run(node, strings, async |client| or_stopped(remove(client, &ids, all), stop).await).await
        }
        SecretCommand::Retire { node, id, yes } => {
            client::run(node, strings, async |client| {
                or_stopped(retire::retire(client, &id, yes), stop).await
            })
            .await
        }
    }
}

async fn list(client: &Client, format: Format) -> Result<(), ClientError> {
    let NodeSecrets { present, former, removed, .. } = NodeSecrets::read(client).await?;
    let mut table = PrintedTable::new(["id", "state"], format);
    for (keys, state) in [(present, "present"), (former, "former"), (removed, "removed")] {
        keys.iter().for_each(|key| table.row([secret_id(key).into(), state.into()]));
    }
    table.print()
}

async fn remove(client: &Client, ids: &[String], all: bool) -> Result<(), ClientError> {
    let NodeSecrets { present, mut former, removed, .. } = NodeSecrets::read(client).await?;
    for id in ids {
        let is_among = |keys: &[String]| keys.iter().any(|key| secret_id(key) == *id);
        if !is_among(&former) && !is_among(&removed) {
            return Err(ClientError::Stopped(match is_among(&present) {
                true => format!(
                    "the node still has secret {id}; take it out of the secret file, and restart the node"
                ),
                false => format!(
                    "the node knows no former secret {id:?}; `peat-mesh-node secret list` shows the ids"
                ),
            }));
        }
    }
    former.retain(|key| all || ids.contains(&secret_id(key)));
    // Also without keys: this passes on a removal that an earlier run could not store as a setting.
    client.send_json(Method::POST, "/former-keys/remove", &json!({ "keys": former })).await?;
    if former.is_empty() {
        unchanged!("no former secret was left to remove");
    }
    for key in &former {
        changed!("removed the former secret {} permanently", secret_id(key));
    }
    Ok(())
}
