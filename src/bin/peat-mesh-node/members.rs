//! The commands `invite`, `revoke`, `members` and `repair`.
//!
//! Either the node or the environment of the command must have the formation secret.

mod enrolled;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use peat_mesh::{
    DocId, EndpointId, FormationSecret, MemberKind, MemberRights, MemberSelection, NodeName, SignError,
};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use self::enrolled::{EnrollmentOptions, LineRow};
use crate::client::{
    self, Client, ClientError, Format, NodeOption, NodeResponse, Options, PrintedTable, or_stopped, print,
};
use crate::documents::document;
use crate::env::{Strings, optional_secret};
use crate::group::{all_groups, group_name, joined};

/// Most nodes that `revoke` names in one sentence.
const NAMES_COUNT_MAX: usize = 20;

#[derive(Debug, Subcommand)]
pub(crate) enum MembersCommand {
    /// Print an invitation, which a device uses instead of the formation secret
    #[command(after_help = client::AFTER_HELP)]
    Invite {
        #[command(flatten)]
        node: NodeOption,
        #[command(flatten)]
        invitees: Invitees,
    },
    /// Permanently lock an invited device out of all nodes
    #[command(after_help = client::AFTER_HELP)]
    Revoke {
        #[command(flatten)]
        node: NodeOption,
        /// Name of the device, or 'cluster/*' for a whole cluster. All keys with that name are revoked
        #[arg(required_unless_present = "key")]
        name: Option<String>,
        /// Revoke only this key, which can also be an enrollment key or a pending device's key. Give at least
        /// 10 digits
        #[arg(long)]
        key: Option<String>,
        #[command(flatten)]
        enrollment: EnrollmentOptions,
    },
    /// List the nodes that have the secret or an invitation, including revoked ones
    #[command(after_help = client::AFTER_HELP)]
    Members(Options),
    /// Repair a document that has contradicting changes, by making all nodes use this node's history
    #[command(after_help = client::AFTER_HELP)]
    Repair {
        #[command(flatten)]
        node: NodeOption,
        /// The document, as collection/id
        #[arg(value_parser = document)]
        document: DocId,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Invitees {
    /// Names of the nodes to invite, including the cluster if they have one, such as vehicle-7 or
    /// site7/peat-mesh-0
    #[arg(required = true, value_parser = NodeName::new)]
    names: Vec<NodeName>,
    /// Make the node a leaf in this group. It uses the group's permissions and hubs, and follows later
    /// changes to them
    #[arg(long, value_parser = group_name, conflicts_with_all = ["peers", "own", "read", "write", "leaf", "mesh"])]
    group: Option<String>,
    /// A peer that the node connects to, as name@host:port or name@relay. Can be repeated
    #[arg(long = "peer", value_name = "PEER")]
    peers: Vec<String>,
    /// Collections in which the node may read and write its own documents, whose ids are NAME or begin with
    /// NAME: (where NAME is the node's name). This makes the node a leaf
    #[arg(long, value_name = "COLLECTIONS")]
    own: Vec<String>,
    /// What the node receives, as a comma-separated list of collection or collection/prefix, or '*' for
    /// everything [default: everything, or nothing if you pass --own or --write]
    #[arg(long, value_name = "COLLECTIONS")]
    read: Vec<String>,
    /// What the node may write, in the same form as --read [default: everything, or nothing if you pass --own
    /// or --read]
    #[arg(long, value_name = "COLLECTIONS")]
    write: Vec<String>,
    /// Make the node a leaf, which connects to one hub at a time and knows no other device. A node whose
    /// permissions include a prefix is a leaf by default
    #[arg(long)]
    leaf: bool,
    /// Don't make the node a leaf, so that it also syncs with other devices
    #[arg(long, conflicts_with = "leaf")]
    mesh: bool,
}

impl Invitees {
    /// Returns the rights for each name.
    fn rights(&self) -> Result<Vec<MemberRights>, SignError> {
        let shared = match self.own.is_empty() && self.read.is_empty() && self.write.is_empty() {
            true => MemberRights::ALL,
            false => MemberRights::new(&self.read.join(","), &self.write.join(","))?,
        };
        let rights = |name| {
            let rights = shared.clone().own(&self.own.join(","), name)?;
            let is_leaf = !self.mesh && (self.leaf || rights.is_leaf());
            Ok(rights.leaf(is_leaf))
        };
        self.names.iter().map(rights).collect()
    }
}

#[derive(Deserialize)]
struct MemberRows {
    can_sign: bool,
    members: Vec<MemberRow>,
}

#[derive(Deserialize)]
struct MemberRow {
    name: String,
    key: String,
    kind: String,
    read: Vec<String>,
    write: Vec<String>,
    #[serde(default)]
    leaf: bool,
    group: Option<String>,
    enrollment: Option<String>,
    reachable: bool,
    secrets: Vec<String>,
}

impl MemberRow {
    fn identity(&self) -> Option<(NodeName, EndpointId)> {
        NodeName::new(&self.name).ok().zip(self.key.parse().ok())
    }

    fn kind(&self) -> Option<MemberKind> {
        let kinds = [MemberKind::Invited, MemberKind::Secret, MemberKind::Revoked];
        kinds.into_iter().find(|kind| kind.as_str() == self.kind)
    }
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    command: MembersCommand,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let secret = match optional_secret(strings) {
        Ok(secret) => secret.filter(FormationSecret::can_sign),
        Err(mistakes) => return client::misused(mistakes),
    };
    match command {
        MembersCommand::Invite { node, invitees } => {
            let rights = match invitees.rights() {
                Ok(rights) => rights,
                Err(error) => return client::misused(error),
            };
            client::run(node, strings, async |client| match (&invitees.group, &secret) {
                (Some(group), _) => or_stopped(invite_into(client, group, &invitees.names), stop).await,
                (None, Some(secret)) => {
                    or_stopped(invite_here(client, secret, &invitees, &rights), stop).await
                }
                (None, None) => or_stopped(invite_there(client, &invitees, &rights), stop).await,
            })
            .await
        }
        MembersCommand::Revoke { node, name, key, enrollment } => {
            let selection = MemberSelection { name: name.as_deref(), key: key.as_deref() };
            client::run(node, strings, async |client| {
                or_stopped(revoke(client, secret, selection, &enrollment), stop).await
            })
            .await
        }
        MembersCommand::Members(Options { node, output }) => {
            client::run(node, strings, async |client| or_stopped(list(client, output), stop).await).await
        }
        MembersCommand::Repair { node, document } => {
            client::run(node, strings, async |client| or_stopped(repair(client, &document), stop).await).await
        }
    }
}

async fn members(client: &Client) -> Result<MemberRows, ClientError> {
    client.get("/members").await?.good().await?.json().await
}

async fn post(client: &Client, path: &str, body: Value) -> Result<NodeResponse, ClientError> {
    client.send_json(Method::POST, path, &body).await
}

fn print_invitation(
    name: &NodeName,
    key: &str,
    rights: &MemberRights,
    line: &str,
) -> Result<(), ClientError> {
    changed!("invited {name} (key {key:.10}). Anyone who has this invitation can act as {name}.");
    print(format!("{line}\n").as_bytes())?;
    if rights.are_limited() {
        let [read, write] = [rights.read(), rights.write()]
            .map(|names| if names.is_empty() { "nothing".into() } else { names });
        note!("It receives {read} and may write {write}.");
    }
    if rights.is_leaf() {
        note!("It is a leaf: it connects to one hub (a node with the secret) at a time.");
    }
    Ok(())
}

/// Warns of collections with history that the invited devices may write, but not read. Without a node, each may have a history.
async fn tell_write_only(client: &Client, rights: &[MemberRights]) {
    let mut names = Vec::new();
    for name in BTreeSet::from_iter(rights.iter().flat_map(MemberRights::write_only_collections)) {
        let settings = client.find(&format!("/collections/{name}")).await.ok().flatten();
        names.extend(settings.is_none_or(|settings| settings["history"] != "latest").then_some(name));
    }
    MemberRights::write_only_warning(&names).inspect(|warning| say!("warning: {warning}"));
}

/// Signs invitations. A node that answers gets their records.
async fn invite_here(
    client: &Client,
    secret: &FormationSecret,
    invitees: &Invitees,
    rights: &[MemberRights],
) -> Result<(), ClientError> {
    let listed = members(client).await;
    let rows = || listed.iter().flat_map(|rows| &rows.members);
    let peers = invitees.peers.iter().flat_map(|peers| peers.split(','));
    for peer in peers.filter_map(|peer| peer.trim().strip_suffix("@relay")) {
        if !rows().any(|row| {
            row.name == peer && matches!(row.kind(), Some(MemberKind::Invited | MemberKind::Secret))
        }) {
            note!(
                "Cannot look up the key of {peer}, so {peer}@relay works only if {peer} has the formation secret. If {peer} has \
                 an invitation, add --node with a node that knows {peer}."
            );
        }
    }
    let invited = rows().filter(|row| row.kind() == Some(MemberKind::Invited));
    let known: Vec<_> = invited.filter_map(MemberRow::identity).collect();
    let mut records = Vec::new();
    for (name, rights) in invitees.names.iter().zip(rights) {
        let invitation = secret.invite(name, rights.clone(), &invitees.peers.join(","), &known);
        let invitation = invitation.map_err(|error| ClientError::Member(error.into()))?;
        print_invitation(name, &invitation.record().key().to_string(), rights, &invitation.to_text())?;
        for (_, key) in known.iter().filter(|(known, _)| known == name) {
            note!(
                "Its earlier invitation stays valid until you run: peat-mesh-node revoke --key {:.10}",
                key.to_string()
            );
        }
        tell_left_group(rows(), name);
        records.push(invitation.record().clone());
    }
    tell_write_only(client, rights).await;
    let lines: Vec<String> = records.iter().map(ToString::to_string).collect();
    let sent = async {
        listed?;
        post(client, "/members", json!({ "records": lines })).await
    };
    if let Err(error) = sent.await {
        if !matches!(error, ClientError::NoNode { .. }) {
            error.tell();
        }
        note!(
            "No node was told about this, so the nodes learn of the invitation when it is first used. To \
             revoke it before that, run:"
        );
        records
            .iter()
            .for_each(|record| note!("  peat-mesh-node revoke {} --key {}", record.name(), record.key()));
    }
    Ok(())
}

#[derive(Deserialize)]
struct InvitedRow {
    key: String,
    invitation: String,
}

/// Warns if a plain invitation takes a device out of its group.
fn tell_left_group<'a>(rows: impl Iterator<Item = &'a MemberRow>, name: &NodeName) {
    if let Some(group) = rows.filter(|row| row.name == name.as_str()).find_map(|row| row.group.as_ref()) {
        note!(
            "With this invitation, {name} is not in its group, and doesn't receive changes to the group. To \
             keep it there, use --group {group}."
        );
    }
}

/// Lets the node invite leaves into a group.
async fn invite_into(client: &Client, group: &str, names: &[NodeName]) -> Result<(), ClientError> {
    let groups = all_groups(client).await?;
    let before = members(client).await?.members;
    for name in names {
        let body = json!({"name": name.as_str(), "group": group});
        let InvitedRow { key, invitation } = post(client, "/members/invite", body).await?.json().await?;
        changed!(
            "invited {name} (key {key:.10}) into {group}. Anyone who has this invitation can act as {name}."
        );
        print(format!("{invitation}\n").as_bytes())?;
        for row in
            before.iter().filter(|row| row.name == name.as_str() && row.kind() == Some(MemberKind::Invited))
        {
            note!(
                "Its earlier invitation stays valid until you run: peat-mesh-node revoke --key {:.10}",
                row.key
            );
        }
    }
    let settings = groups.iter().filter(|it| it["name"] == group);
    let rights =
        settings.filter_map(|it| MemberRights::new(&joined(&it["read"]), &joined(&it["write"])).ok());
    tell_write_only(client, &Vec::from_iter(rights)).await;
    Ok(())
}

/// Lets the node sign invitations.
async fn invite_there(
    client: &Client,
    invitees: &Invitees,
    rights: &[MemberRights],
) -> Result<(), ClientError> {
    let listed = members(client).await;
    for (name, rights) in invitees.names.iter().zip(rights) {
        let body = json!({
            "name": name.as_str(), "read": [rights.read()], "write": [rights.write()], "leaf": rights.is_leaf(),
            "peers": invitees.peers,
        });
        let InvitedRow { key, invitation } = match post(client, "/members/invite", body).await {
            Err(cause @ ClientError::NoNode { .. }) => {
                let remedy =
                    "without a node, PEAT_FORMATION_SECRET must contain the formation secret".to_owned();
                return Err(ClientError::Incomplete { cause: Box::new(cause), remedy });
            }
            answer => answer?.json().await?,
        };
        print_invitation(name, &key, rights, &invitation)?;
        tell_left_group(listed.iter().flat_map(|rows| &rows.members), name);
    }
    tell_write_only(client, rights).await;
    Ok(())
}

/// Joins names, and counts those beyond the limit.
fn some_of(mut names: Vec<String>) -> String {
    if let more @ 1.. = names.len().saturating_sub(NAMES_COUNT_MAX) {
        names.truncate(NAMES_COUNT_MAX);
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

async fn revoke(
    client: &Client,
    secret: Option<FormationSecret>,
    selection: MemberSelection<'_>,
    options: &EnrollmentOptions,
) -> Result<(), ClientError> {
    #[derive(Deserialize)]
    struct Revoked {
        name: String,
        key: String,
    }
    #[derive(Deserialize)]
    struct Outcome {
        revoked: Vec<Revoked>,
        lines: Vec<String>,
        reachable: usize,
        unreachable: Vec<String>,
        remaining: Vec<String>,
        #[serde(default)]
        enrollments: Vec<LineRow>,
    }
    let MemberRows { can_sign, members } = members(client).await?;
    let Outcome { revoked, lines, reachable, unreachable, remaining, enrollments } = match secret
        .filter(|_| !can_sign)
    {
        None => {
            let body = options.confirmed_body(client, selection).await?;
            post(client, "/members/revoke", body).await?.json::<Outcome>().await?
        }
        Some(secret) => {
            let member = |row: &MemberRow| row.identity().map(|(name, key)| (name, key, row.kind()));
            let mut signed =
                selection.revoke(&secret, members.iter().filter_map(member)).map_err(ClientError::Member)?;
            let of_lines = options.sign_here(&secret, &members, &signed.records)?;
            signed.records.extend(of_lines);
            let body = json!({"records": Vec::from_iter(signed.records.iter().map(ToString::to_string))});
            let remaining = signed.remaining.iter().map(ToString::to_string).collect();
            Outcome { remaining, ..post(client, "/members", body).await?.json::<Outcome>().await? }
        }
    };
    for Revoked { name, key } in &revoked {
        let is_valid = |row: &MemberRow| {
            row.kind() == Some(MemberKind::Invited) && revoked.iter().all(|it| it.key != row.key)
        };
        tell_revoked(name, key, &members, members.iter().any(|row| row.name == *name && is_valid(row)));
    }
    let mut text = Vec::from_iter(
        revoked.iter().map(|Revoked { name, key }| format!("Revoked {name} (key {key:.10}) for good.")),
    );
    text.extend(enrollments.iter().flat_map(LineRow::tell));
    let sent = format!("Sent to {reachable} reachable {}.", if reachable == 1 { "node" } else { "nodes" });
    text.push(match some_of(unreachable) {
        names if names.is_empty() => sent,
        names => format!(
            "{sent} Not reachable: {names}. They learn of the revocation from the first node that they meet."
        ),
    });
    let mut names: Vec<&str> = revoked.iter().map(|revoked| revoked.name.as_str()).collect();
    names.dedup();
    // This command would give all rights to the replacement of a leaf.
    names.retain(|name| !members.iter().any(|row| (row.leaf || row.group.is_some()) && row.name == *name));
    // Neither a pending device nor an enrollment key is listed.
    let is_enrolled = !enrollments.is_empty() || members.iter().any(|row| row.enrollment.is_some());
    names.retain(|name| !is_enrolled || members.iter().any(|row| row.name == *name));
    if !names.is_empty() {
        text.push(format!("For a replacement: peat-mesh-node invite {}", names.join(" ")));
    }
    text.push(
        "Add this to your safe copy of the secret file. If no node has a disk, also add it to the nodes' \
         secret file, or to `revoked` in the Helm chart:"
            .to_owned(),
    );
    let printed = print(format!("{}\n{}\n", text.join("\n"), lines.join("\n")).as_bytes());
    remaining.iter().for_each(|reason| say!("not locked out: {reason}"));
    if remaining.is_empty() { printed } else { Err(ClientError::Told) }
}

/// Reports a revocation. `before` has the members from before it. `is_replaced`: the name has another valid key.
fn tell_revoked(name: &str, key: &str, before: &[MemberRow], is_replaced: bool) {
    let row = before.iter().find(|row| row.key == key);
    if row.is_some_and(|row| row.kind() == Some(MemberKind::Revoked)) {
        return unchanged!("{name} (key {key:.10}) was revoked already");
    }
    changed!("revoked {name} (key {key:.10})");
    let row = row.filter(|_| !is_replaced);
    // A plain `invite` would give the replacement all rights.
    if let Some(group) = row.and_then(|row| row.group.as_ref()) {
        say!("for a replacement with this name: peat-mesh-node invite {name} --group {group}");
    } else if let Some(row) = row.filter(|row| {
        row.kind() == Some(MemberKind::Invited) && (row.leaf || row.read != ["*"] || row.write != ["*"])
    }) {
        let options =
            [("read", &row.read), ("write", &row.write)].into_iter().filter(|(_, names)| !names.is_empty());
        let options: String =
            options.map(|(right, names)| format!(" --{right} '{}'", names.join(","))).collect();
        let kind = match (row.leaf, options.contains('/')) {
            (true, false) => " --leaf",
            (false, true) => " --mesh",
            _ => "",
        };
        say!(
            "to give a replacement the same limited permissions: peat-mesh-node invite {name}{options}{kind}"
        );
    }
}

async fn list(client: &Client, format: Format) -> Result<(), ClientError> {
    let mut table =
        PrintedTable::new(["name", "key", "kind", "read", "write", "reachable", "secrets", "group"], format);
    let is_table = matches!(format, Format::Table);
    let cell = |names: Vec<String>| {
        if is_table { json!((!names.is_empty()).then(|| names.join(","))) } else { json!(names) }
    };
    let rows = members(client).await?.members;
    if rows.iter().all(|row| row.group.is_none()) {
        table.hide("group");
    }
    for MemberRow { name, key, kind, read, write, reachable, secrets, group, .. } in rows {
        let key = if is_table { format!("{key:.10}") } else { key };
        table.row([
            name.into(),
            key.into(),
            kind.into(),
            cell(read),
            cell(write),
            reachable.into(),
            cell(secrets),
            group.into(),
        ]);
    }
    table.print()
}

async fn repair(client: &Client, doc: &DocId) -> Result<(), ClientError> {
    post(client, "/repair", json!({"collection": doc.collection(), "id": doc.key()})).await?;
    changed!("started the repair of {doc}");
    print(
        format!("All nodes take this node's history of {doc}, and drop the changes that contradict it.\n")
            .as_bytes(),
    )
}
