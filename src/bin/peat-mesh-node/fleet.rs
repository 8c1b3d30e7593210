//! `fleet`: lists the leaves of the formation.

use std::process::ExitCode;

use clap::Args;
use reqwest::Url;
use serde_json::{Value, json};

use crate::client::{
    self, AFTER_HELP, Client, ClientError, Format, Options, PrintedTable, or_stopped, print,
};
use crate::env::Strings;

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct FleetArguments {
    /// List only devices with this text in their name, hub or version
    search: Option<String>,
    /// Field of the JSON output to sort by; a minus sign reverses the order: -last_contact_secs
    #[arg(long, value_name = "FIELD", default_value = "name", allow_hyphen_values = true)]
    order: String,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(
    arguments: FleetArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let FleetArguments { search, order, options: Options { node, output } } = arguments;
    let query = [("search", search.unwrap_or_default()), ("order", order)];
    let query = Url::parse_with_params("http://localhost", query).ok();
    let path = format!("/fleet?{}", query.as_ref().and_then(Url::query).unwrap_or_default());
    client::run(node, strings, async |client| or_stopped(list(client, &path, output), stop).await).await
}

async fn list(client: &Client, path: &str, output: Format) -> Result<(), ClientError> {
    let fleet: Value = client.get(path).await?.good().await?.json().await?;
    let devices = fleet["devices"].as_array().into_iter().flatten();
    match output {
        Format::Json => return print(format!("{:#}\n", fleet["devices"]).as_bytes()),
        Format::Ndjson => {
            return print(String::from_iter(devices.map(|device| format!("{device}\n"))).as_bytes());
        }
        Format::Table => {}
    }
    let heads = [
        "device",
        "hub",
        "state",
        "last contact",
        "waiting",
        "sent",
        "received",
        "version",
        "clock",
        "ahead",
        "warnings",
    ];
    let mut table = PrintedTable::new(heads, output);
    for device in devices {
        let state = match (device["hub"].is_null(), device["connected"] == true, device["in_sync"] == true) {
            (true, ..) => "invited",
            (_, false, _) => "off",
            _ if device["paused"].is_array() => "paused",
            (_, _, false) => "syncing",
            _ => "in sync",
        };
        let bytes = |field: &str| {
            json!(device[field].as_u64().map(|bytes| indicatif::DecimalBytes(bytes).to_string()))
        };
        table.row([
            device["name"].clone(),
            device["hub"].clone(),
            state.into(),
            json!(device["last_contact_secs"].as_u64().map(ago)),
            device["waiting"].clone(),
            bytes("bytes_sent"),
            bytes("bytes_received"),
            device["version"].clone(),
            json!(device["clock_ahead_secs"].as_i64().map(|secs| format!("{secs:+} s"))),
            device["ahead"].clone(),
            json!(
                device["warnings"]
                    .as_array()
                    .map(|all| Vec::from_iter(all.iter().filter_map(Value::as_str)).join(","))
            ),
        ]);
    }
    let ahead = fleet["ahead"].as_u64().unwrap_or_default();
    if fleet["warnings"].is_null() {
        table.hide_last_column();
        if ahead == 0 {
            table.hide_last_column();
        }
    }
    table.print()?;
    note!("Devices: {}, connected: {}, in sync: {}", fleet["count"], fleet["connected"], fleet["in_sync"]);
    for lost in fleet["lost_settings"].as_array().into_iter().flatten() {
        note!("{}", lost["message"].as_str().unwrap_or_default());
    }
    if ahead > 0 {
        note!("Documents ahead: {ahead}. Save them with `backup --ahead` on the device, or run `drop-ahead`");
    }
    Ok(())
}

fn ago(secs: u64) -> String {
    match secs {
        0..120 => format!("{secs} s ago"),
        120..7_200 => format!("{} min ago", secs / 60),
        7_200..172_800 => format!("{} h ago", secs / 3_600),
        _ => format!("{} days ago", secs / 86_400),
    }
}
