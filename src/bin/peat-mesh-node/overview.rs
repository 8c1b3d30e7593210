//! The commands that show the state of the mesh: `status`, `peers` and `topology`.

mod space;

use std::process::ExitCode;

use clap::Subcommand;
use serde_json::{Value, json};

use crate::client::{self, Client, ClientError, Format, Options, PrintedTable, or_stopped, print};
use crate::env::Strings;

/// Most blobs of each kind that `status` names.
const BLOBS_COUNT_MAX: usize = 5;

#[derive(Debug, Subcommand)]
pub(crate) enum OverviewCommand {
    /// Show whether a node is ready, who is connected, what isn't in sync and why, and the space used
    #[command(after_help = client::AFTER_HELP)]
    Status(Options),
    /// List the peers of a node
    #[command(after_help = client::AFTER_HELP)]
    Peers(Options),
    /// List all nodes of the formation
    #[command(after_help = client::AFTER_HELP)]
    Topology {
        #[command(flatten)]
        options: Options,
        /// Print a graph for Graphviz, as in: peat-mesh-node topology --dot | dot -Tsvg
        #[arg(long)]
        dot: bool,
    },
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    command: OverviewCommand,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let (Options { node, output }, dot) = match command {
        OverviewCommand::Status(options) => {
            let Options { node, output } = options;
            return client::run(node, strings, async |client| or_stopped(status(client, output), stop).await)
                .await;
        }
        OverviewCommand::Peers(options) => (options, None),
        OverviewCommand::Topology { options, dot } => (options, Some(dot)),
    };
    client::run(node, strings, async |client| {
        let shown = async {
            match dot {
                None => peers(client, output).await,
                Some(true) => graph(&read(client, "/topology").await?),
                Some(false) => nodes(&read(client, "/topology").await?, output),
            }
        };
        or_stopped(shown, stop).await
    })
    .await
}

async fn read(client: &Client, path: &str) -> Result<Value, ClientError> {
    client.get(path).await?.good().await?.json().await
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_default()
}

fn list<'a>(value: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> {
    value[name].as_array().into_iter().flatten()
}

async fn status(client: &Client, output: Format) -> Result<(), ClientError> {
    // A node that is not ready answers with an error status and the same JSON.
    let ready: Value = client.get("/ready").await?.json().await?;
    let (sync, topology) = (read(client, "/sync").await?, read(client, "/topology").await?);
    // If the store fails, a check says so.
    let space = read(client, "/space").await.unwrap_or_default();
    let is_ready = ready["ready"] == true;
    let formation = &topology["formation"];
    if output != Format::Table {
        let mut all = json!({ "ready": is_ready, "checks": ready["checks"], "sync": sync, "formation": formation, "space": space });
        for name in ["relay_problem", "identity_problem"] {
            if let Some(problem) = ready.get(name) {
                all[name] = problem.clone();
            }
        }
        print(output.text(&all, String::new).as_bytes())?;
        return if is_ready { Ok(()) } else { Err(ClientError::Told) };
    }
    let count = |name: &str| formation[name].as_u64().unwrap_or_default();
    let mut screen =
        format!("{}: {}\n", text(&ready, "node_id"), if is_ready { "ready" } else { "not ready" });
    for check in list(&ready, "checks").filter(|check| check["ok"] != true) {
        screen.push_str(&format!("  {}: {}\n", text(check, "name"), text(check, "detail")));
    }
    screen.push_str(&format!("{}\n", text(&sync, "summary")));
    if let Some(schedule) = sync.get("schedule") {
        let awake = if sync["connected"] == 0 { "when it reaches a hub" } else { "under way" };
        let (last, next) = (
            schedule["last_sync"].as_str().unwrap_or("none yet"),
            schedule["next_sync"].as_str().unwrap_or(awake),
        );
        let interval = text(schedule, "interval");
        screen.push_str(&format!("syncs every {interval}; last sync: {last}, next sync: {next}\n"));
        screen.extend(schedule["warning"].as_str().map(|warning| format!("warning: {warning}\n")));
    }
    if sync["usage_month"].is_object() {
        let [today, month] =
            ["usage_today", "usage_month"].map(|period| crate::fleet::used_data(&sync[period]));
        screen.push_str(&format!("data usage: {today} today, {month} this month\n"));
    }
    let documents = sync["documents"].as_u64().map_or("?".to_owned(), |documents| documents.to_string());
    let (reachable, unreachable) = (count("reachable"), count("unreachable"));
    screen.push_str(&format!(
        "{documents} documents, {reachable} nodes reachable, {unreachable} unreachable\n"
    ));
    print(screen.as_bytes())?;
    let mut table = PrintedTable::new(["peer", "state", "in sync", "link", "reason"], output);
    for peer in list(&sync, "peers") {
        let in_sync = if peer["in_sync"] == true { "yes" } else { "no" };
        table.row([
            peer["name"].clone(),
            peer["state"].clone(),
            json!(in_sync),
            link(peer),
            peer["reason"].clone(),
        ]);
    }
    if list(&sync, "peers").next().is_some() {
        print(b"\n")?;
        table.print()?;
    }
    absent_peers(&sync, output)?;
    space::print_all(&space)?;
    if let Some(problem) = ready["relay_problem"].as_str() {
        // The text can quote a relay.
        print(format!("\nRelay: {}\n", problem.replace(char::is_control, " ")).as_bytes())?;
    }
    if let Some(problem) = ready["identity_problem"].as_str() {
        print(format!("\nStored identity: {problem}\n").as_bytes())?;
    }
    if let Some(warning) = sync["clock"]["warning"].as_str() {
        print(format!("\nWrong clock: {warning}\n").as_bytes())?;
    }
    blobs(&sync["blobs"], output)?;
    if is_ready { Ok(()) } else { Err(ClientError::Told) }
}

/// Prints when each peer that is not connected last synced.
fn absent_peers(sync: &Value, output: Format) -> Result<(), ClientError> {
    if list(sync, "absent_peers").next().is_none() {
        return Ok(());
    }
    let mut table = PrintedTable::new(["absent peer", "last sync"], output);
    for peer in list(sync, "absent_peers") {
        table.row([peer["name"].clone(), json!(last_sync(peer))]);
    }
    print(b"\n")?;
    table.print()
}

/// Describes the last sync with a peer: `2026-03-02T17:04:11Z, 3 days ago`.
fn last_sync(peer: &Value) -> String {
    let age = peer["last_in_sync_secs"].as_u64().map(crate::fleet::ago);
    let parts: Vec<_> = peer["last_sync"].as_str().map(str::to_owned).into_iter().chain(age).collect();
    if parts.is_empty() { "unknown".to_owned() } else { parts.join(", ") }
}

/// Prints the blobs that are missing, or only on this node.
fn blobs(risks: &Value, output: Format) -> Result<(), ClientError> {
    for (name, title) in
        [("missing", "missing on this node"), ("only_here", "that no other node is known to have")]
    {
        let count = risks[format!("{name}_count")].as_u64().unwrap_or_default();
        if count == 0 {
            continue;
        }
        let rest = if count > BLOBS_COUNT_MAX as u64 { "; --output json lists more" } else { "" };
        print(format!("\n{count} {} {title}{rest}\n", if count == 1 { "blob" } else { "blobs" }).as_bytes())?;
        let mut table = PrintedTable::new(["hash", "document", "reason"], output);
        for blob in list(risks, name).take(BLOBS_COUNT_MAX) {
            let document = format!("{}/{}", text(blob, "collection"), text(blob, "id"));
            table.row([blob["hash"].clone(), json!(document), blob["reason"].clone()]);
        }
        table.print()?;
    }
    Ok(())
}

async fn peers(client: &Client, output: Format) -> Result<(), ClientError> {
    let found = read(client, "/peers").await?;
    let mut table = PrintedTable::new(
        ["peer", "state", "in_sync", "rtt_ms", "loss", "path", "link", "last_error"],
        output,
    );
    for peer in list(&found, "peers") {
        let cell = |name| if name == "link" { link(peer) } else { peer[name].clone() };
        table.row(["id", "state", "in_sync", "rtt_ms", "loss", "path", "link", "last_error"].map(cell));
    }
    table.print()
}

/// Describes the link to a peer: `near`, or `far, 22.5 kB/s, 900 kB left, 40 s`.
fn link(peer: &Value) -> Value {
    let Some(distance) = peer["distance"].as_str() else { return Value::Null };
    let thousands = |name: &str| peer["link"][name].as_f64().map(|number| number / 1e3);
    let mut parts = vec![distance.to_owned()];
    parts.extend((peer["link"]["standby"] == true).then(|| "standby".to_owned()));
    parts.extend(thousands("bytes_per_sec").map(|rate| format!("{rate:.1} kB/s")));
    if let Some(left) = thousands("bytes_left").filter(|left| *left >= 1.0) {
        parts.push(format!("{left:.0} kB left"));
        parts.extend(thousands("ms_left").map(|seconds| format!("{seconds:.0} s")));
    }
    json!(parts.join(", "))
}

fn nodes(topology: &Value, output: Format) -> Result<(), ClientError> {
    let mut table = PrintedTable::new(["node", "state", "since", "version", "links"], output);
    for node in list(topology, "nodes") {
        let links: Vec<String> = list(node, "links")
            .map(|link| match text(link, "state") {
                "up" => text(link, "peer").to_owned(),
                state => format!("{} ({state})", text(link, "peer")),
            })
            .collect();
        let [name, state, since, version] =
            ["node_id", "state", "since", "version"].map(|name| node[name].clone());
        table.row([name, state, since, version, json!(links.join(", "))]);
    }
    table.print()
}

/// Prints the formation in the language of Graphviz.
fn graph(topology: &Value) -> Result<(), ClientError> {
    print(dot(topology).as_bytes())
}

fn dot(topology: &Value) -> String {
    let quoted = |name: &str| format!("\"{}\"", name.replace(['"', '\\'], "_"));
    let mut graph = "graph formation {\n".to_owned();
    for node in list(topology, "nodes") {
        let name = text(node, "node_id");
        let style = if text(node, "state") == "reachable" { "" } else { " [style=dashed]" };
        graph.push_str(&format!("  {}{style};\n", quoted(name)));
        for link in list(node, "links") {
            let peer = text(link, "peer");
            // Both ends list a link that works.
            if name < peer || text(link, "state") == "down" {
                let style = if text(link, "state") == "up" { "" } else { ", style=dashed" };
                let rtt = link["rtt_ms"].as_f64().map_or(String::new(), |rtt| format!("{rtt:.1} ms"));
                graph.push_str(&format!(
                    "  {} -- {} [label=\"{rtt}\"{style}];\n",
                    quoted(name),
                    quoted(peer)
                ));
            }
        }
    }
    graph.push_str("}\n");
    graph
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_shows_distance_speed_and_backlog() {
        let far = |load: Value| link(&json!({ "distance": "far", "link": load }));
        assert_eq!(link(&json!({})), Value::Null);
        assert_eq!(far(json!({ "standby": true, "bytes_left": 0 })), "far, standby");
        let load = json!({ "bytes_per_sec": 22_500, "bytes_left": 900_000, "ms_left": 40_000 });
        assert_eq!(far(load), "far, 22.5 kB/s, 900 kB left, 40 s");
    }

    #[test]
    fn the_graph_has_each_link_once() {
        let link = |peer: &str, state: &str| json!({ "peer": peer, "state": state, "rtt_ms": 1.25 });
        let topology = json!({ "nodes": [
            { "node_id": "a", "state": "reachable", "links": [link("b", "up")] },
            { "node_id": "b", "state": "reachable", "links": [link("a", "up"), link("c", "down")] },
            { "node_id": "c", "state": "unreachable", "links": [] },
        ]});
        let graph = "graph formation {\n  \"a\";\n  \"a\" -- \"b\" [label=\"1.2 ms\"];\n  \"b\";\n  \"b\" -- \"c\" [label=\"1.2 ms\", \
                     style=dashed];\n  \"c\" [style=dashed];\n}\n";
        assert_eq!(dot(&topology), graph);
    }
}
