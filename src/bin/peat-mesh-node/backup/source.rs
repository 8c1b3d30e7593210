//! What a backup records about its node: the revoked devices, and why the node may lack documents of the formation.
//!
//! All of it comes from routes that older nodes have, too.

use reqwest::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::{Client, ClientError};

/// How long a backup waits for a node that has not caught up, in milliseconds.
const CATCH_UP_MS_MAX: u64 = 5_000;
/// A connected peer that was not in sync for longer can have more than the latest writes, in seconds.
const LAG_SECS_MAX: u64 = 60;

/// A key that is locked out.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RevokedDevice {
    pub(crate) name: String,
    pub(crate) key: String,
    /// The signed revocations. Nodes of version 0.2 do not show them.
    pub(crate) records: Vec<String>,
}

/// The node of a backup.
pub(super) struct BackupSource {
    pub(super) name: String,
    /// `None` if the node has not listed them.
    pub(super) revoked: Option<Vec<RevokedDevice>>,
    /// Why the node may lack documents, for people.
    pub(super) gaps: Vec<String>,
}

#[derive(Deserialize)]
struct NodeNames {
    node_id: String,
    endpoint_id: String,
}

#[derive(Default, Deserialize)]
struct SourceMembers {
    members: Vec<SourceMember>,
}

#[derive(Deserialize)]
struct SourceMember {
    name: String,
    key: String,
    kind: String,
    read: Vec<String>,
    write: Vec<String>,
    #[serde(default)]
    revocations: Vec<String>,
}

impl SourceMembers {
    /// Returns the member with this key, if its invitation has limits.
    fn limited(&self, key: &str) -> Option<&SourceMember> {
        let is_limited = |member: &SourceMember| member.read != ["*"] || member.write != ["*"];
        self.members.iter().find(|member| member.key == key && member.kind == "invited" && is_limited(member))
    }
}

#[derive(Default, Deserialize)]
struct SourceTake {
    collections: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct SourceChecks {
    checks: Vec<SourceCheck>,
}

#[derive(Deserialize)]
struct SourceCheck {
    name: String,
    ok: bool,
    detail: String,
}

#[derive(Deserialize)]
struct SourceSync {
    summary: String,
    connected: u64,
    peers: Vec<SourcePeer>,
    quarantined: Vec<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct SourcePeer {
    endpoint_id: String,
    state: String,
    in_sync: bool,
    last_in_sync_secs: Option<u64>,
    documents_to_send: u64,
    documents_to_receive: u64,
}

impl SourcePeer {
    /// Returns whether the peer can have more than its latest writes that the node lacks.
    fn may_be_ahead(&self, members: &SourceMembers) -> bool {
        // A device with limits is never in sync, and a peer that gets documents is the one that is behind.
        let differs = self.last_in_sync_secs.is_none_or(|secs| secs > LAG_SECS_MAX)
            && self.documents_to_send == 0
            && members.limited(&self.endpoint_id).is_none();
        self.state == "connected" && !self.in_sync && (self.documents_to_receive > 0 || differs)
    }
}

impl BackupSource {
    pub(super) async fn read(client: &Client) -> Result<Self, ClientError> {
        let node: NodeNames = client.get("/node").await?.good().await?.json().await?;
        // This also refuses a token that is no admin, before anything waits.
        let take: SourceTake = or_default(client, "/take").await?;
        let mut gaps = Vec::from_iter(take.collections.map(|names| format!("it takes {}", only(&names))));
        // The documents are worth a backup in any case.
        let members = or_default::<SourceMembers>(client, "/members").await;
        gaps.extend(members.as_ref().err().map(|error| format!("it has not listed its members: {error}")));
        let is_listed = members.is_ok();
        let members = members.unwrap_or_default();
        if let Some(own) = members.limited(&node.endpoint_id).filter(|own| own.read != ["*"]) {
            gaps.push(format!("its invitation lets it receive {}", only(&own.read)));
        }
        let lags = match lags(client, &members, "").await {
            Ok(lags) if lags.is_empty() => Ok(lags),
            _ => lags(client, &members, &format!("?wait_ms={CATCH_UP_MS_MAX}")).await,
        };
        gaps.extend(lags.unwrap_or_else(|error| vec![format!("it may not have caught up: {error}")]));
        let revoked = members.members.into_iter().filter(|member| member.kind == "revoked");
        let revoked = revoked.map(|SourceMember { name, key, revocations, .. }| RevokedDevice {
            name,
            key,
            records: revocations,
        });
        Ok(Self { name: node.node_id, revoked: is_listed.then(|| revoked.collect()), gaps })
    }
}

/// Reads a route that version 0.1 does not have.
async fn or_default<T: DeserializeOwned + Default>(client: &Client, path: &str) -> Result<T, ClientError> {
    match client.get(path).await? {
        answer if answer.status == StatusCode::NOT_FOUND => Ok(T::default()),
        answer => answer.good().await?.json().await,
    }
}

fn only(collections: &[String]) -> String {
    if collections.is_empty() {
        "no collection".to_owned()
    } else {
        format!("only {}", collections.join(", "))
    }
}

/// Returns why the node may lack documents of its peers. `query` is that of `/sync`.
async fn lags(client: &Client, members: &SourceMembers, query: &str) -> Result<Vec<String>, ClientError> {
    // Both routes have their usual body also with the status of a failure.
    let sync: SourceSync = client.get(&format!("/sync{query}")).await?.json().await?;
    let ready: SourceChecks = client.get("/ready").await?.json().await?;
    let start = ready.checks.into_iter().find(|check| check.name == "sync" && !check.ok);
    let is_behind = sync.connected == 0 && !sync.peers.is_empty()
        || sync.peers.iter().any(|peer| peer.may_be_ahead(members));
    let reason = start.map(|check| check.detail).or(is_behind.then_some(sync.summary));
    let mut lags = Vec::from_iter(reason.map(|reason| format!("it has not caught up: {reason}")));
    if let count @ 1.. = sync.quarantined.len() {
        lags.push(format!("it refuses {count} documents of its peers, which `GET /sync` lists"));
    }
    Ok(lags)
}
