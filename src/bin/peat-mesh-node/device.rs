//! `device`: shows all that a hub knows about one leaf.

use std::process::ExitCode;

use clap::Args;
use indicatif::DecimalBytes;
use peat_mesh::checks::print_duration;
use serde_json::{Value, json};

use crate::client::{
    self, AFTER_HELP, Client, ClientError, Format, Options, or_stopped, percent_encoded, print,
};
use crate::env::Strings;
use crate::fleet::{ago, span, used_data, with_missing_files};

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DeviceArguments {
    /// Name or key of the device
    device: String,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(
    arguments: DeviceArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let DeviceArguments { device, options: Options { node, output } } = arguments;
    client::run(node, strings, async |client| or_stopped(show(client, &device, output), stop).await).await
}

async fn show(client: &Client, name: &str, output: Format) -> Result<(), ClientError> {
    let path = format!("/fleet/devices/{}", percent_encoded(name));
    let device: Value = client.get(&path).await?.good().await?.json().await?;
    print(output.text(&device, || page(&device)).as_bytes())
}

/// Returns a value as one line. A device cannot send control characters to the terminal.
fn text(value: &Value) -> String {
    value.as_str().unwrap_or("-").replace(char::is_control, "\u{fffd}")
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn space(space: &Value) -> Value {
    json!(space["bytes"].as_u64().map(|bytes| match space["bytes_max"].as_u64() {
        Some(max) => format!("{} of {}", DecimalBytes(bytes), DecimalBytes(max)),
        None => DecimalBytes(bytes).to_string(),
    }))
}

fn size(bytes: &Value) -> Value {
    json!(bytes.as_u64().map(|bytes| DecimalBytes(bytes).to_string()))
}

fn usage(usage: &Value) -> Value {
    let [sent, received] = ["sent_bytes", "received_bytes"].map(|field| text(&size(&usage[field])));
    let directions = usage.is_object().then(|| format!(" ({sent} sent, {received} received)"));
    json!(used_data(usage) + &directions.unwrap_or_default())
}

fn forecast(forecast: &Value) -> Value {
    let resource = text(&forecast["resource"]);
    json!(match forecast["full_in_secs"].as_u64() {
        Some(secs) => Some(format!("{resource} full in about {}", span(secs))),
        None => (forecast["warning"] == true).then(|| format!("{resource} nearly full")),
    })
}

fn page(device: &Value) -> String {
    let names = |field: &str| {
        let names = Vec::from_iter(list(&device[field]).map(text));
        json!((!names.is_empty()).then(|| names.join(",")))
    };
    let contact = |device: &Value| device["last_contact_secs"].as_u64().map_or("never".to_owned(), ago);
    let facts = [
        ("device", device["name"].clone()),
        ("key", device["key"].clone()),
        ("state", json!(with_missing_files(&text(&device["state"]).replace('_', " "), device))),
        ("group", device["group"].clone()),
        ("hub", device["hub"].clone()),
        ("last contact", json!(contact(device))),
        ("version", device["version"].clone()),
        ("uptime", json!(device["uptime_secs"].as_u64().map(span))),
        ("sync interval", device.get("sync_interval").map(|it| it.as_str().unwrap_or("off")).into()),
        ("data today", usage(&device["usage_today"])),
        ("data in month", usage(&device["usage_month"])),
        ("reads", names("read")),
        ("writes", names("write")),
        ("disk", space(&device["disk"])),
        ("store", space(&device["store"])),
        ("files", space(&device["files"])),
        ("store share", space(&device["store_share"])),
        ("files share", space(&device["files_share"])),
    ];
    let rarer_facts = [
        ("due", device["due_at"].clone()),
        ("data forecast", size(&device["usage_forecast_bytes"])),
        ("data budget", size(&device["data_budget_bytes"])),
        ("claimed host", device["host"].clone()),
        ("address", device["address"].clone()),
        ("pending for", json!(device["pending_secs"].as_u64().map(span))),
        ("forecast", forecast(&device["space_forecast"])),
        (
            "silence limit",
            json!(
                device["silence_limit_secs"].as_u64().map(|secs| print_duration(secs.saturating_mul(1_000)))
            ),
        ),
        ("attention", names("attention")),
        ("notices", names("notices")),
    ];
    let mut page = String::from_iter(
        facts
            .iter()
            .chain(rarer_facts.iter().filter(|(_, value)| !value.is_null()))
            .map(|(name, value)| format!("{name:<14}{}\n", text(value))),
    );
    let mut section = |title: &str, lines: Vec<String>| {
        if !lines.is_empty() {
            page.push_str(&format!("\n{title}\n  {}\n", lines.join("\n  ")));
        }
    };
    let secs = |value: &Value| value.as_u64().unwrap_or_default();
    let problem = |it: &Value| format!("{}: {}", text(&it["kind"]), text(&it["message"]));
    let is_notice = |it: &&Value| {
        let mut names = list(&device["notices"]).filter_map(Value::as_str);
        names.any(|name| it["kind"] == name.trim_start_matches("reports:"))
    };
    let (notices, problems): (Vec<_>, Vec<_>) = list(&device["problems"]).partition(is_notice);
    section("Problems", problems.into_iter().map(problem).collect());
    section("Notices", notices.into_iter().map(problem).collect());
    let withdrawn = device["withdrawn"]
        .as_object()
        .map(|it| vec![Vec::from_iter(list(&it["collections"]).map(text)).join(","), text(&it["remedy"])]);
    section("May still hold data that it may no longer read", withdrawn.unwrap_or_default());
    let refusal = device["refusal"]
        .as_object()
        .map(|it| format!("{}: {}", ago(secs(&it["ago_secs"])), text(&it["reason"])));
    section("Refused by this hub", refusal.into_iter().collect());
    let connection = |it: &Value| {
        let end = if it["end"].is_null() { "connected".to_owned() } else { text(&it["reason"]) };
        format!(
            "{} to {}, for {}: {end}",
            ago(secs(&it["began_secs"])),
            text(&it["hub"]),
            span(secs(&it["duration_secs"]))
        )
    };
    section("Connections", list(&device["connections"]).map(connection).collect());
    let key = |other: &Value| format!("{}, last contact: {}", text(&other["key"]), contact(other));
    section("Other keys with this name", list(&device["other_keys"]).map(key).collect());
    page
}
