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
    /// List only devices whose name, group, hub or version contains this text. You can also give the name of
    /// a warning, or `pending`, `asleep` or `files_missing`
    search: Option<String>,
    /// List only devices in these states, such as off,paused
    #[arg(long, value_name = "STATES")]
    state: Option<String>,
    /// List only devices that need your attention, and say why
    #[arg(long)]
    attention: bool,
    /// Show each device's notices, which are normal states that need no attention
    #[arg(long)]
    notices: bool,
    /// Show and search the host name that each device reports, and its last address
    #[arg(long)]
    hosts: bool,
    /// Has no effect. Scripts for version 0.7 pass it to see the data usage
    #[arg(long = "usage", hide = true)]
    _usage: bool,
    /// Sort by this field of the JSON output. A minus sign reverses the order, as in -last_contact_secs or
    /// -usage_month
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
    let FleetArguments {
        search,
        state,
        attention,
        notices,
        hosts,
        _usage,
        order,
        options: Options { node, output },
    } = arguments;
    let query = [("search", search.unwrap_or_default()), ("order", order)];
    let filters = [
        ("state", state),
        ("attention", attention.then(|| "any".to_owned())),
        ("hosts", hosts.then(|| "true".to_owned())),
    ];
    let filters = filters.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let query = Url::parse_with_params("http://localhost", query.into_iter().chain(filters)).ok();
    let unasked =
        [("claimed host", hosts), ("address", hosts), ("attention", attention), ("notices", notices)];
    let hidden =
        Vec::from_iter(unasked.into_iter().filter_map(|(head, is_asked)| (!is_asked).then_some(head)));
    let path = format!("/fleet?{}", query.as_ref().and_then(Url::query).unwrap_or_default());
    client::run(node, strings, async |client| or_stopped(list(client, &path, output, &hidden), stop).await)
        .await
}

async fn list(
    client: &Client,
    path: &str,
    output: Format,
    hidden: &[&'static str],
) -> Result<(), ClientError> {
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
        "claimed host",
        "address",
        "group",
        "hub",
        "state",
        "last contact",
        "due",
        "waiting",
        "sent",
        "received",
        "version",
        "clock",
        "ahead",
        "warnings",
        "attention",
        "notices",
        "data today",
        "data this month",
    ];
    let mut table = PrintedTable::new(heads, output);
    for device in devices {
        let state = match (device["hub"].is_null(), device["connected"] == true, device["in_sync"] == true) {
            _ if device["state"] == "pending" => "pending",
            _ if device["state"] == "asleep" => "asleep",
            (true, ..) => "invited",
            (_, false, _) => "off",
            _ if device["paused"].is_array() => "paused",
            (_, _, false) => "syncing",
            _ => "in sync",
        };
        let state = with_missing_files(state, device);
        let bytes = |field: &str| {
            json!(device[field].as_u64().map(|bytes| indicatif::DecimalBytes(bytes).to_string()))
        };
        let names = |field: &str| {
            json!(
                device[field]
                    .as_array()
                    .map(|all| Vec::from_iter(all.iter().filter_map(Value::as_str)).join(","))
            )
        };
        table.row([
            device["name"].clone(),
            device["host"].clone(),
            device["address"].clone(),
            device["group"].clone(),
            device["hub"].clone(),
            if device["inactive_key"] == true { format!("{state}, inactive key") } else { state }.into(),
            json!(device["last_contact_secs"].as_u64().map(ago)),
            device["due_at"].clone(),
            device["waiting"].clone(),
            bytes("bytes_sent"),
            bytes("bytes_received"),
            device["version"].clone(),
            json!(device["clock_ahead_secs"].as_i64().map(|secs| format!("{secs:+} s"))),
            device["ahead"].clone(),
            names("warnings"),
            names("attention"),
            names("notices"),
            used_data(&device["usage_today"]).into(),
            used_data(&device["usage_month"]).into(),
        ]);
    }
    hidden.iter().for_each(|head| table.hide(head));
    let ahead = fleet["ahead"].as_u64().unwrap_or_default();
    if fleet["warnings"].is_null() {
        table.hide("warnings");
        if ahead == 0 {
            table.hide("ahead");
        }
    }
    for (head, field) in [("group", "group"), ("due", "due_at")] {
        if fleet["devices"].as_array().into_iter().flatten().all(|device| device[field].is_null()) {
            table.hide(head);
        }
    }
    table.print()?;
    let asleep = fleet["asleep"].as_u64().map(|count| format!(", asleep: {count}")).unwrap_or_default();
    let missing = fleet["files_missing"].as_u64().filter(|count| *count > 0);
    let missing = missing.map(|count| format!(", with files missing: {count}")).unwrap_or_default();
    note!(
        "Devices: {}, connected: {}, in sync: {}{asleep}{missing}",
        fleet["count"],
        fleet["connected"],
        fleet["up_to_date"]
    );
    for lost in fleet["lost_settings"].as_array().into_iter().flatten() {
        note!("{}", lost["message"].as_str().unwrap_or_default());
    }
    for device in fleet["devices"].as_array().into_iter().flatten() {
        let stranded = device["stranded"].as_array().into_iter().flatten();
        let names = Vec::from_iter(stranded.filter_map(|it| it["collection"].as_str())).join(", ");
        if let Some(name) = device["name"].as_str().filter(|_| !names.is_empty()) {
            note!("{name} can no longer deliver its writes in {names}");
        }
    }
    if ahead > 0 {
        note!(
            "Documents ahead: {ahead}. The hubs are missing these documents, and the devices may not send \
             them. Save them with `backup --ahead` on the device and restore that archive on a hub, or run \
             `drop-ahead`"
        );
    }
    Ok(())
}

/// Returns the state of a device for people, who would take "in sync" to include its files.
pub(crate) fn with_missing_files(state: &str, device: &Value) -> String {
    match (state, device["files_missing"] == true) {
        (_, false) => state.to_owned(),
        ("in sync", true) => "files missing".to_owned(),
        (_, true) => format!("{state}, files missing"),
    }
}

/// Returns the bytes of a data usage, which is unknown until the device has reported it.
pub(crate) fn used_data(usage: &Value) -> String {
    usage["bytes"]
        .as_u64()
        .map_or_else(|| "unknown".to_owned(), |bytes| indicatif::DecimalBytes(bytes).to_string())
}

pub(crate) fn ago(secs: u64) -> String {
    format!("{} ago", span(secs))
}

pub(crate) fn span(secs: u64) -> String {
    match secs {
        0..120 => format!("{secs} s"),
        120..7_200 => format!("{} min", secs / 60),
        7_200..172_800 => format!("{} h", secs / 3_600),
        _ => format!("{} days", secs / 86_400),
    }
}
