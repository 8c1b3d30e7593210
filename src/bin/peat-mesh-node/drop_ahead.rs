//! `drop-ahead`: makes a leaf drop the documents by which it is ahead of the hubs.

use std::process::ExitCode;

use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};

use crate::client::{self, AFTER_HELP, Client, ClientError, NodeOption, or_stopped, query};
use crate::env::Strings;
use crate::terminal::counted;

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DropAheadArguments {
    /// Name or key of the device
    device: String,
    /// Drop the documents, even though the device may have the last copy. Without this option, the command
    /// only counts them
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeOption,
}

pub(crate) async fn run(
    arguments: DropAheadArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let DropAheadArguments { device, yes, node } = arguments;
    client::run(node, strings, async |client| or_stopped(order(client, &device, yes), stop).await).await
}

async fn order(client: &Client, name: &str, is_confirmed: bool) -> Result<(), ClientError> {
    let device = find(client, name).await?;
    let Some(ahead) = device["ahead"].as_u64() else {
        return Err(ClientError::Stopped(format!(
            "{name} has not reported which documents it has that the hubs are missing; it must connect once"
        )));
    };
    if ahead == 0 {
        unchanged!("{name} is not ahead");
        return Ok(());
    }
    let documents = counted(ahead, "document");
    if !is_confirmed {
        let remedy = "add --yes to drop that data, or save it with `backup --ahead` on the device";
        unchanged!("{name} is ahead by {documents}, and may have the last copy; {remedy}");
        return Err(ClientError::Told);
    }
    let body = json!({ "key": device["key"], "ahead": ahead });
    client.send_json(Method::POST, "/fleet/drop-ahead", &body).await?;
    let when = if device["connected"] == true { "" } else { " when it connects" };
    changed!("ordered {name} to drop {documents}{when}; it keeps any revocations");
    Ok(())
}

async fn find(client: &Client, name: &str) -> Result<Value, ClientError> {
    let path = format!("/fleet{}", query([("search", Some(name.to_owned()))]));
    let fleet: Value = client.get(&path).await?.good().await?.json().await?;
    let devices = fleet["devices"].as_array().into_iter().flatten();
    let mut named = devices.filter(|device| device["name"] == name || device["key"] == name);
    let problem = match (named.next(), named.next()) {
        (Some(device), None) => return Ok(device.clone()),
        (Some(_), _) => format!("several devices have the name {name:?}; use a key from `fleet -o json`"),
        (None, _) => format!("this node knows no leaf {name:?}; run `fleet` on a hub to list the leaves"),
    };
    Err(ClientError::Stopped(problem))
}
