//! Routes for members: list, invite and revoke them, and repair a document in which one has contradicted itself.

use std::collections::BTreeSet;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{
    AffectedEnrollment, DocId, Invitation, MemberError, MemberInfo, MemberKind, MemberRecord, MemberRights,
    MemberSelection, Node, NodeName, RevokeOptions,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::groups::PlacedLeaf;
use crate::error::ApiError;
use crate::request::deadlines::parse_time;
use crate::request::{Params, flag, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

#[derive(Serialize, ToSchema)]
struct ListedMembers {
    /// Whether this node has the formation secret, and so can invite and revoke.
    can_sign: bool,
    /// The ids of the secrets that this node trusts, newest first.
    secrets: Vec<String>,
    members: Vec<ListedMember>,
}

#[derive(Serialize, ToSchema)]
struct ListedMember {
    name: String,
    /// The endpoint id.
    key: String,
    /// `secret`, `invited`, `revoked`, or `unknown` if this node has no record of the key and cannot derive it.
    kind: &'static str,
    /// The collections that the node receives. `*` stands for all.
    read: Vec<String>,
    /// The collections that the node may write.
    write: Vec<String>,
    /// Whether the node is a leaf, which connects to one hub and knows no other device.
    leaf: bool,
    /// The leaf's group, whose permissions `read` and `write` show. Omitted if the node has no group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// The enrollment key with which a leaf has joined. Omitted if it came with an invitation.
    #[serde(skip_serializing_if = "Option::is_none")]
    enrollment: Option<String>,
    reachable: bool,
    /// The ids of the secrets that the node has, or of the one that has signed its invitation. Empty if they are not known here.
    secrets: Vec<String>,
    /// The revocations of the key, as lines for `POST /members` or the secret file. Omitted unless the key is
    /// revoked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    revocations: Vec<String>,
}

impl From<MemberInfo> for ListedMember {
    fn from(member: MemberInfo) -> Self {
        let names = |list: String| list.split_terminator(',').map(str::to_owned).collect();
        Self {
            name: member.name.to_string(),
            key: member.key.to_string(),
            kind: member.kind.map_or("unknown", MemberKind::as_str),
            read: names(member.rights.read()),
            write: names(member.rights.write()),
            leaf: member.rights.is_leaf(),
            group: member.group.map(|group| group.to_string()),
            enrollment: member.enrollment.map(|key| key.to_string()),
            reachable: member.is_reachable,
            secrets: member.secrets,
            revocations: member.revocations.iter().map(ToString::to_string).collect(),
        }
    }
}

/// A node to invite. If you set none of `group`, `own`, `read` and `write`, the node has unlimited
/// permissions.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "vehicle-7", "read": ["maps"], "write": ["tracks"]}))]
struct NewMember {
    name: String,
    /// The group from which the leaf gets its permissions and peers, now and after later changes. You cannot
    /// combine it with the other fields.
    group: Option<String>,
    /// The collections in which the node reads and writes the ids with its name as their prefix.
    own: Option<Vec<String>>,
    /// What the node receives: `collection` or `collection/prefix`. `*` stands for all.
    read: Option<Vec<String>>,
    /// What the node may write.
    write: Option<Vec<String>>,
    /// Whether the node connects only to one hub at a time. The default is true if its permissions have a
    /// prefix.
    leaf: Option<bool>,
    /// Peers that the node dials: `name@host:port` or `name@relay`.
    #[serde(default)]
    peers: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct InvitedMember {
    name: String,
    key: String,
    /// The line to give to the node in place of the formation secret.
    invitation: String,
}

/// The invitations to revoke.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "vehicle-7"}))]
struct MembersToRevoke {
    /// A name, or `<cluster>/*`.
    name: Option<String>,
    /// At least 10 hex digits of one key. It can also be an enrollment key, or that of a pending device.
    key: Option<String>,
    /// Whether the enrollment keys of these devices remain valid. By default they are revoked, because a
    /// thief can read the enrollment line from a device.
    #[serde(default)]
    keep_enrollment: bool,
    /// Also revokes the devices that have joined with these enrollment keys at this time or later.
    #[schema(format = DateTime)]
    enrolled_since: Option<String>,
}

/// Records that were signed elsewhere.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"records": ["revoked:…"]}))]
struct SignedRecords {
    /// Lines that begin with `invited:` or `revoked:`.
    records: Vec<String>,
}

#[derive(Serialize, ToSchema, PartialEq, Eq, PartialOrd, Ord)]
struct RevokedKey {
    name: String,
    key: String,
}

/// An enrollment key that a revoked device joined with, or that was itself revoked.
#[derive(Serialize, ToSchema)]
struct KeyOfLine {
    key: String,
    revoked: bool,
    /// Up to 10 devices that joined with this key and are still members, most recent first. A thief may have
    /// enrolled them.
    latest: Vec<PlacedLeaf>,
}

#[derive(Serialize, ToSchema)]
struct MemberListChange {
    /// The device keys that were revoked.
    revoked: BTreeSet<RevokedKey>,
    /// The revocations as lines for the secret file.
    lines: Vec<String>,
    /// Number of other nodes that receive the change now.
    reachable: usize,
    /// The unreachable nodes, which receive the change from the first node that they meet.
    unreachable: BTreeSet<String>,
    /// Always empty. The field remains because programs written for version 0.7 require it.
    not_sent: BTreeSet<String>,
    /// Why some keys with the selected names are still members. The selected nodes are locked out only if
    /// this is empty.
    remaining: Vec<String>,
    /// The enrollment keys of the revoked devices. Their revocations are included in `lines`. Present only if
    /// there are any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    enrollments: Vec<KeyOfLine>,
}

fn changed(
    node: &Node,
    mut records: Vec<MemberRecord>,
    remaining: &[MemberError],
    enrollments: Vec<AffectedEnrollment>,
) -> MemberListChange {
    records.retain(|record| record.kind() == MemberKind::Revoked);
    let key =
        |record: &MemberRecord| RevokedKey { name: record.name().to_string(), key: record.key().to_string() };
    let mut others = node.members();
    others.retain(|member| member.kind != Some(MemberKind::Revoked) && member.name != *node.name());
    // A leaf needs no list, because it connects only to hubs.
    others.retain(|member| !member.rights.is_leaf());
    let names = |is_wanted: fn(&MemberInfo) -> bool| -> BTreeSet<String> {
        others.iter().filter(|member| is_wanted(member)).map(|member| member.name.to_string()).collect()
    };
    let reachable = names(|member| member.is_reachable);
    MemberListChange {
        revoked: records
            .iter()
            .filter(|it| enrollments.iter().all(|line| line.key != it.key()))
            .map(key)
            .collect(),
        lines: records.iter().map(ToString::to_string).collect(),
        reachable: reachable.len(),
        unreachable: &names(|_| true) - &reachable,
        not_sent: BTreeSet::new(),
        remaining: remaining.iter().map(ToString::to_string).collect(),
        enrollments: Vec::from_iter(enrollments.into_iter().map(|line| KeyOfLine {
            key: line.key.to_string(),
            revoked: line.is_revoked,
            latest: line.latest.into_iter().map(PlacedLeaf::from).collect(),
        })),
    }
}

/// A document whose history on this node wins.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"collection": "airports", "id": "EDDF"}))]
struct DocumentToRepair {
    collection: String,
    id: String,
}

/// Lists all invited and revoked keys, and those of the other known nodes.
#[utoipa::path(
    get, path = "/api/v1/members", tag = "Access", operation_id = "list_members",
    responses((status = 200, description = "The members, sorted by name", body = ListedMembers)),
)]
pub(crate) async fn list(app: AppState, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let members = app.node.members().into_iter().map(ListedMember::from).collect();
    Ok(Json(ListedMembers { can_sign: app.node.can_invite(), secrets: app.node.secret_ids(), members })
        .into_response())
}

/// Adds records to the member list. This node needs no secret for that.
#[utoipa::path(
    post, path = "/api/v1/members", tag = "Access", operation_id = "add_members", request_body = SignedRecords,
    responses((status = 200, description = "The records are stored", body = MemberListChange), Fails<408, 413, 415, 507>),
)]
pub(crate) async fn add(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let SignedRecords { records } = read_json(&app, &headers, body, "records").await?;
    let records: Option<Vec<_>> = records.iter().map(|line| MemberRecord::parse(line)).collect();
    let records =
        records.ok_or_else(|| ApiError::Malformed("a record is incomplete or was changed".to_owned()))?;
    app.node.add_members(records.clone()).await?;
    Ok(Json(changed(&app.node, records, &[], Vec::new())).into_response())
}

/// Invites a node.
#[utoipa::path(
    post, path = "/api/v1/members/invite", tag = "Access", operation_id = "invite_member", request_body = NewMember,
    responses(
        (status = 200, description = "The invitation. You cannot retrieve it again", body = InvitedMember),
        Fails<404, 408, 409, 413, 415, 507>,
    ),
)]
pub(crate) async fn invite(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let NewMember { name, group, own, read, write, leaf, peers } =
        read_json(&app, &headers, body, "a member").await?;
    let device = NodeName::new(&name)?;
    let answer = |invitation: Invitation| {
        let (key, invitation) = (invitation.record().key().to_string(), invitation.to_text().to_string());
        Json(InvitedMember { name, key, invitation }).into_response()
    };
    if let Some(group) = group {
        if [own, read, write].iter().any(Option::is_some) || leaf.is_some() || !peers.is_empty() {
            return Err(ApiError::Malformed(
                "a leaf in a group gets its permissions and peers from that group".to_owned(),
            ));
        }
        return Ok(answer(app.node.invite_into(&device, &group).await?));
    }
    let rights = match (read, write) {
        (None, None) if own.is_none() => Ok(MemberRights::ALL),
        (read, write) => {
            MemberRights::new(&read.unwrap_or_default().join(","), &write.unwrap_or_default().join(","))
        }
    };
    let rights = rights.and_then(|rights| rights.own(&own.unwrap_or_default().join(","), &device));
    let rights = rights.map_err(|error| ApiError::Member(error.into()))?;
    let is_leaf = leaf.unwrap_or(rights.is_leaf());
    Ok(answer(app.node.invite(&device, rights.leaf(is_leaf), &peers.join(",")).await?))
}

/// Revokes invitations permanently. All connected nodes disconnect these keys within a second.
#[utoipa::path(
    post, path = "/api/v1/members/revoke", tag = "Access", operation_id = "revoke_members", request_body = MembersToRevoke,
    params(("dry_run" = Option<bool>, Query, description = "List what would be revoked, without changing anything or returning `lines`")),
    responses(
        (status = 200, description = "The revocations are stored. Check `remaining`", body = MemberListChange),
        Fails<404, 408, 409, 413, 415, 507>,
    ),
)]
pub(crate) async fn revoke(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [dry_run] = params.only(["dry_run"])?;
    let is_dry_run = flag("dry_run", dry_run)?;
    let MembersToRevoke { name, key, keep_enrollment, enrolled_since } =
        read_json(&app, &headers, body, "a name or a key").await?;
    let wrong_time =
        |_| ApiError::Malformed("enrolled_since must be a time such as 2030-01-31T08:00:00Z".to_owned());
    let since = enrolled_since.as_deref().map(parse_time).transpose().map_err(wrong_time)?;
    let options = RevokeOptions::default().keep_enrollment(keep_enrollment).enrolled_since(since);
    let selection = MemberSelection { name: name.as_deref(), key: key.as_deref() };
    let done = app.node.revoke_with(selection, options.dry_run(is_dry_run)).await?;
    let mut change = changed(&app.node, done.records, &done.remaining, done.enrollments);
    if is_dry_run {
        change.lines.clear();
    }
    Ok(Json(change).into_response())
}

/// Makes all nodes adopt this node's history of a document wherever theirs contradicts it.
#[utoipa::path(
    post, path = "/api/v1/repair", tag = "Access", operation_id = "repair_document", request_body = DocumentToRepair,
    responses((status = 204, description = "The choice is stored"), Fails<404, 408, 413, 415, 507>),
)]
pub(crate) async fn repair(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    let DocumentToRepair { collection, id } =
        read_json(&app, &headers, body, "a collection and an id").await?;
    app.node.repair(&DocId::new(&collection, &id)?).await?;
    Ok(StatusCode::NO_CONTENT)
}
