//! The command `group`: the rights and hubs of many leaves, and which leaves have them.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use peat_mesh::NodeName;
use peat_mesh::checks::{parse_budget, parse_interval, parse_silence_limit, print_duration, print_size};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::{self, Client, ClientError, Format, GroupOptions, PrintedTable, confirm, or_stopped};
use crate::env::Strings;
use crate::terminal::counted;

/// The settings of a group, in the order in which they are shown.
const SETTINGS: [&str; 10] = [
    "own",
    "read",
    "write",
    "peers",
    "sync_interval",
    "data_budget",
    "silence_limit",
    "former_own",
    "former_write",
    "refused",
];

/// The settings that are not lists, each with the word that removes it.
pub(crate) const OPTIONAL_SETTINGS: [(&str, &str); 3] =
    [("sync_interval", "off"), ("data_budget", "off"), ("silence_limit", "default")];

/// The arguments of `group`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct GroupArguments {
    #[command(flatten)]
    options: GroupOptions,
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// Create a group, or change the settings that you pass. To clear a list, pass ''. Each leaf receives the
    /// change when it next connects
    Set(GroupSetArguments),
    /// Add invited leaves to a group, or move them there from another group
    Add {
        #[arg(value_parser = group_name, help = "The group")]
        group: String,
        #[command(flatten)]
        devices: ChosenNames,
        /// Move leaves out of this group. Without this option, the command only adds leaves that have no
        /// group
        #[arg(long, value_name = "GROUP")]
        from: Option<String>,
        /// Let the leaves keep the documents and files that their new group may not read, although no erasure
        /// reaches them there
        #[arg(long)]
        keep_data: bool,
        /// List the leaves, but change nothing
        #[arg(long)]
        dry_run: bool,
        /// Only passed on, because a node of 0.7 can still ask for it
        #[arg(long, hide = true)]
        force: bool,
    },
    /// Remove a group, after you have moved or revoked all its devices and enrollment lines
    #[command(alias = "remove")]
    Rm {
        #[arg(value_parser = group_name, help = "The group")]
        group: String,
    },
    /// List the groups, or the leaves in one group
    List {
        #[arg(value_parser = group_name, help = "The group whose leaves to list")]
        group: Option<String>,
        /// List the enrollment lines instead
        #[arg(long)]
        enrollments: bool,
    },
}

#[derive(Debug, Args)]
struct GroupSetArguments {
    #[arg(value_parser = group_name, help = "The group")]
    group: String,
    /// Collections in which each leaf may read and write its own documents, whose ids are NAME or begin with
    /// NAME: (where NAME is the leaf's name)
    #[arg(long, value_name = "COLLECTIONS")]
    own: Vec<String>,
    /// What else the leaves receive, as a comma-separated list of collection or collection/prefix, or '*' for
    /// everything
    #[arg(long, value_name = "COLLECTIONS")]
    read: Vec<String>,
    /// What else the leaves may write, in the same form as --read
    #[arg(long, value_name = "COLLECTIONS")]
    write: Vec<String>,
    /// A hub that the leaves connect to, as name@host:port or name@relay. Repeat the option for each hub
    #[arg(long = "peer", value_name = "PEER")]
    peers: Vec<String>,
    /// Let the leaves sync this often, from 10s to 12h, and sleep in between. With `off`, they stay connected
    #[arg(long, value_name = "TIME", value_parser = sync_interval)]
    sync_interval: Option<String>,
    /// Warn if a leaf uses more data than this in a calendar month, such as 100MB. With `off`, the budget is
    /// removed
    #[arg(long, value_name = "SIZE", value_parser = data_budget)]
    data_budget: Option<String>,
    /// Warn if a leaf has been silent for this long, such as 30m or 14d. With `default`, the limit is 4 days
    #[arg(long, value_name = "TIME", value_parser = silence_limit)]
    silence_limit: Option<String>,
    /// Make the hubs reject all uploads under these former write permissions, including writes that a leaf
    /// accepted while it still had the permission. '*' means all former permissions
    #[arg(long, value_name = "COLLECTIONS")]
    refuse: Vec<String>,
    /// If the change takes a permission away, let the leaves keep those documents and files, although no
    /// erasure reaches them there
    #[arg(long, conflicts_with = "remove_data")]
    keep_data: bool,
    /// Order the leaves to remove the documents and files that earlier changes have left on them. A leaf only
    /// removes data that a hub has
    #[arg(long)]
    remove_data: bool,
    /// Print what would change, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Don't ask for confirmation before adding permissions, or for --remove-data. Without a terminal, such a
    /// change requires this option
    #[arg(long)]
    yes: bool,
    /// Apply the change even if a hub doesn't sync one of the collections, or if --refuse could strand writes
    /// that a leaf hasn't uploaded yet
    #[arg(long)]
    force: bool,
}

/// Devices by their names or keys.
#[derive(Debug, Args)]
pub(crate) struct ChosenNames {
    /// Names of the devices, where * matches any text, as in 'truck-*'
    #[arg(required_unless_present = "keys")]
    pub(crate) names: Vec<String>,
    /// Select the device with this key. Give at least 10 digits. Can be repeated
    #[arg(long = "key", value_name = "KEY")]
    pub(crate) keys: Vec<String>,
}

/// A device in the answer of a node.
#[derive(Deserialize)]
pub(crate) struct DeviceRow {
    pub(crate) name: String,
    pub(crate) key: String,
    note: Option<String>,
}

impl std::fmt::Display for DeviceRow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let digits = if f.alternate() { self.key.len() } else { 10 };
        write!(f, "{} (key {:.digits$})", self.name, self.key)?;
        self.note.iter().try_for_each(|note| write!(f, ": {note}"))
    }
}

/// What a node answers when it adds or approves devices.
#[derive(Deserialize)]
pub(crate) struct PlacedRows {
    pub(crate) added: Vec<DeviceRow>,
    unchanged: Vec<DeviceRow>,
    pub(crate) skipped: Vec<DeviceRow>,
    #[serde(default)]
    removes_data: bool,
}

/// What a node answers to a change of a group.
#[derive(Deserialize)]
pub(crate) struct GroupDifference {
    pub(crate) changed: bool,
    pub(crate) before: Option<Value>,
    pub(crate) after: Value,
    pub(crate) count: u64,
    pub(crate) wider: Vec<String>,
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

impl GroupDifference {
    /// Returns the settings that change, for people.
    pub(crate) fn describe(&self, group: &str) -> String {
        let change = |list: &str| {
            let (old, new) = (self.before.as_ref().map(|it| joined(&it[list])), joined(&self.after[list]));
            let none =
                OPTIONAL_SETTINGS.iter().find(|(name, _)| *name == list).map_or("none", |(_, word)| word);
            let shown = |names: &str| if names.is_empty() { none } else { names }.to_owned();
            match old {
                None => (!new.is_empty()).then(|| format!("{list} {new}")),
                Some(old) => {
                    (old != new).then(|| format!("{list} {} (before: {})", shown(&new), shown(&old)))
                }
            }
        };
        match Vec::from_iter(SETTINGS.into_iter().filter_map(change)).join("; ") {
            changes if changes.is_empty() => format!("group {group}, without permissions"),
            changes => format!("group {group}: {changes}"),
        }
    }

    /// Returns what needs a confirmation.
    pub(crate) fn widening(&self, group: &str) -> Option<String> {
        let (devices, rights) = (counted(self.count, "device"), self.wider.join(", "));
        (!rights.is_empty()).then(|| {
            format!(
                "this gives {devices} of {group}, and all that join it later, wider permissions: {rights}"
            )
        })
    }
}

/// Returns a list with commas, or a text as it is.
pub(crate) fn joined(list: &Value) -> String {
    if let Some(text) = list.as_str() {
        return text.to_owned();
    }
    Vec::from_iter(list.as_array().into_iter().flatten().filter_map(Value::as_str)).join(",")
}

/// Checks the name of a group, which becomes a part of a path.
pub(crate) fn group_name(text: &str) -> Result<String, String> {
    let is_valid = NodeName::new(text).is_ok() && !text.contains('/') && !text.trim_matches('.').is_empty();
    is_valid.then(|| text.to_owned()).ok_or_else(|| "use letters a-z A-Z, digits and - _ .".to_owned())
}

/// Checks a sync interval, and returns it as a node prints it.
pub(crate) fn sync_interval(text: &str) -> Result<String, String> {
    let interval = parse_interval(text)?;
    Ok(interval.map_or_else(|| "off".to_owned(), |interval| print_duration(interval.as_millis() as u64)))
}

/// Checks a data budget, and returns it as a node prints it.
pub(crate) fn data_budget(text: &str) -> Result<String, String> {
    Ok(parse_budget(text)?.map_or_else(|| "off".to_owned(), print_size))
}

/// Checks a silence limit, and returns it as a node prints it.
pub(crate) fn silence_limit(text: &str) -> Result<String, String> {
    let limit = parse_silence_limit(text)?;
    Ok(limit.map_or_else(|| "default".to_owned(), |limit| print_duration(limit.as_millis() as u64)))
}

/// Returns all groups.
pub(crate) async fn all_groups(client: &Client) -> Result<Vec<Value>, ClientError> {
    let listed: Value = client.get("/groups").await?.good().await?.json().await?;
    Ok(listed["groups"].as_array().cloned().unwrap_or_default())
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: GroupArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let GroupArguments { options: GroupOptions { node, output }, command } = arguments;
    let work = async |client: &Client| match command {
        GroupCommand::Set(arguments) => set(client, arguments).await,
        GroupCommand::Add { group, devices, from, keep_data, dry_run, force } => {
            let path = format!("/groups/{group}/devices?dry_run={dry_run}&force={force}");
            let mut body = json!({"names": devices.names, "keys": devices.keys, "from": from});
            if keep_data {
                body["keep_data"] = true.into();
            }
            tell_added(&group, &client.send_json(Method::POST, &path, &body).await?.json().await?, dry_run)
        }
        GroupCommand::Rm { group } => {
            client.delete([(format!("/groups/{group}"), format!("group {group}"))]).await
        }
        GroupCommand::List { group, enrollments } => {
            let groups = match &group {
                Some(group) => {
                    vec![client.get(&format!("/groups/{group}")).await?.good().await?.json().await?]
                }
                None => all_groups(client).await?,
            };
            match group {
                _ if enrollments => list_enrollments(&groups, output),
                Some(_) => list_devices(&groups, output),
                None => list(&groups, output),
            }?;
            groups.iter().for_each(tell_unreached);
            Ok(())
        }
    };
    client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
}

async fn set(client: &Client, arguments: GroupSetArguments) -> Result<(), ClientError> {
    let GroupSetArguments {
        group,
        own,
        read,
        write,
        peers,
        sync_interval,
        data_budget,
        silence_limit,
        refuse,
        keep_data,
        remove_data,
        dry_run,
        yes,
        force,
    } = arguments;
    let lists = [("own", own), ("read", read), ("write", write), ("peers", peers), ("refuse", refuse)];
    let given = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let given = given
        .map(|(name, list)| (name, list.into()))
        .chain(sync_interval.map(|interval| ("sync_interval", interval.into())))
        .chain(data_budget.map(|budget| ("data_budget", budget.into())))
        .chain(silence_limit.map(|limit| ("silence_limit", limit.into())))
        .chain((remove_data || keep_data).then_some(("remove_data", remove_data.into())));
    let body = Value::Object(Map::from_iter(given.map(|(name, value)| (name.to_owned(), value))));
    let send = async |option: String| -> Result<GroupDifference, ClientError> {
        client
            .send_json(Method::PUT, &format!("/groups/{group}?force={force}&{option}"), &body)
            .await?
            .json()
            .await
    };
    let planned = send("dry_run=true".to_owned()).await?;
    let verb = if planned.before.is_some() { "update" } else { "create" };
    if !planned.changed && !remove_data {
        if !dry_run {
            // Then the settings also win against an edit that this hub has lost.
            send("confirm=false".to_owned()).await?;
        }
        unchanged!("the group {group} has these settings already");
        return Ok(());
    }
    let devices = counted(planned.count, "device");
    let removal = remove_data.then(|| {
        format!(
            "this removes from {devices} of {group} all documents that they may no longer read, and their \
             files"
        )
    });
    let effects = Vec::from_iter(planned.widening(&group).into_iter().chain(removal));
    let would = planned.changed.then(|| format!("would {verb} {}", planned.describe(&group)));
    planned.warnings.iter().for_each(|warning| say!("warning: {warning}"));
    if dry_run {
        would.iter().try_for_each(|line| client::print(format!("{line}\n").as_bytes()))?;
        effects.iter().for_each(|effect| say!("{effect}"));
        unchanged!("this is a dry run");
        return Ok(());
    }
    if !effects.is_empty() && !yes {
        would.inspect(|line| say!("{line}"));
        confirm(&effects.join("; "), false).await?;
    }
    let done = send(format!("confirm={}", !effects.is_empty())).await?;
    if done.changed {
        changed!("{verb}d {}", done.describe(&group));
    }
    if remove_data {
        changed!("ordered the group {group} to remove what it may no longer read");
    }
    if done.count > 0 {
        note!("The group has {}. Each gets the change when it next connects.", counted(done.count, "device"));
    }
    Ok(())
}

/// Fails if devices match, and none of them is in the group afterwards.
fn tell_added(group: &str, placed: &PlacedRows, is_dry_run: bool) -> Result<(), ClientError> {
    placed.skipped.iter().for_each(|device| say!("skipped {device}"));
    if placed.removes_data {
        say!(
            "warning: the devices of {group} remove their copies of what they may no longer read, as far as a hub \
             has them; `group add --keep-data` adds a device without that"
        );
    }
    if is_dry_run {
        client::print(
            String::from_iter(placed.added.iter().map(|it| format!("would add {it}\n"))).as_bytes(),
        )?;
        unchanged!("this is a dry run");
    } else if placed.added.is_empty() && placed.unchanged.is_empty() {
        unchanged!("all matching devices were skipped");
    } else if placed.added.is_empty() {
        unchanged!("{} in {group} already", counted(placed.unchanged.len() as u64, "matching device"));
    } else {
        placed.added.iter().for_each(|device| changed!("added {device} to {group}"));
    }
    if placed.added.is_empty() && placed.unchanged.is_empty() { Err(ClientError::Told) } else { Ok(()) }
}

fn tell_unreached(group: &Value) {
    for (peer, count) in group["unreached"].as_object().into_iter().flatten() {
        let devices = counted(count.as_u64().unwrap_or_default(), "device");
        say!(
            "warning: {peer} has not worked for {devices} of {}",
            group["name"].as_str().unwrap_or_default()
        );
    }
}

fn list(groups: &[Value], format: Format) -> Result<(), ClientError> {
    let heads = [
        "name",
        "devices",
        "outdated",
        "own",
        "read",
        "write",
        "former_own",
        "former_write",
        "refused",
        "peers",
        "sync_interval",
        "data_budget",
        "silence_limit",
    ];
    let mut table = PrintedTable::new(heads, format);
    for (setting, _) in OPTIONAL_SETTINGS {
        if groups.iter().all(|group| group[setting].is_null()) {
            table.hide(setting);
        }
    }
    for group in groups {
        table.row(heads.map(|head| match &group[if head == "devices" { "count" } else { head }] {
            names @ Value::Array(_) if format == Format::Table => {
                json!(Some(joined(names)).filter(|it| !it.is_empty()))
            }
            other => other.clone(),
        }));
    }
    table.print()
}

/// Shortens a key for people.
pub(crate) fn key_cell(key: &Value, format: Format) -> Value {
    key.as_str()
        .filter(|_| format == Format::Table)
        .map_or_else(|| key.clone(), |key| format!("{key:.10}").into())
}

fn list_devices(groups: &[Value], format: Format) -> Result<(), ClientError> {
    let mut table = PrintedTable::new(["name", "key", "outdated", "enrollment", "enrolled_at"], format);
    for device in groups.iter().filter_map(|group| group["devices"].as_array()).flatten() {
        let [key, enrollment] = ["key", "enrollment"].map(|field| key_cell(&device[field], format));
        table.row([
            device["name"].clone(),
            key,
            device["outdated"].clone(),
            enrollment,
            device["enrolled_at"].clone(),
        ]);
    }
    table.print()
}

fn list_enrollments(groups: &[Value], format: Format) -> Result<(), ClientError> {
    let mut table = PrintedTable::new(["group", "key", "devices", "max", "revoked"], format);
    for group in groups {
        for line in group["enrollments"].as_array().into_iter().flatten() {
            let [count, max, revoked] = ["count", "max", "revoked"].map(|field| line[field].clone());
            table.row([group["name"].clone(), key_cell(&line["key"], format), count, max, revoked]);
        }
    }
    table.print()
}
