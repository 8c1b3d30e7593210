//! What a backup records about its node: the member list, and why the node may lack documents of the formation.

use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::{Client, ClientError, start_obstacle};

/// How long a backup waits for a node that has not caught up.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// How long a backup waits for the start of a node that has a connected peer. Such a node waits up to 30 s for its other peers.
const START_MAX: Duration = Duration::from_secs(35);
/// Interval in which a backup asks whether the start is over.
const START_CHECK_EVERY: Duration = Duration::from_millis(50);
/// A connected peer that was not in sync for longer can have more than the latest writes, in seconds.
const LAG_SECS_MAX: u64 = 60;
/// Stands for all collections. A node also has a verdict on one that does not exist.
const ANY_COLLECTION: &str = "any";

/// A key that is locked out.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RevokedDevice {
    pub(crate) name: String,
    pub(crate) key: String,
    /// The signed revocations. Empty in backups of nodes of version 0.2.
    pub(crate) records: Vec<String>,
}

/// The node of a backup.
pub(super) struct BackupSource {
    pub(super) name: String,
    /// `None` if the node has not listed them.
    pub(super) revoked: Option<Vec<RevokedDevice>>,
    pub(super) members: Vec<String>,
    pub(super) member_notes: Vec<String>,
    pub(super) member_budgets: Vec<String>,
    /// Why the node may lack documents, for people.
    pub(super) gaps: Vec<String>,
    pub(super) completeness: Completeness,
}

/// How much a node has of what it should have. What its configuration leaves out doesn't count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Completeness {
    /// The node knows that it is missing something.
    Incomplete,
    /// The node has caught up before, but no peer is connected now.
    CutOff,
    /// No peer can tell the node what it has lost with a disk, or devices with limited permissions are away or have more. In a fleet,
    /// there is always such a device.
    Unconfirmed,
    Complete,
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

#[derive(Default, Deserialize)]
struct SourceRecords {
    records: Vec<String>,
    #[serde(default)]
    budgets: Vec<String>,
}

impl SourceMembers {
    /// Returns the member with this key, if its invitation has limits.
    fn limited(&self, key: &str) -> Option<&SourceMember> {
        let is_limited = |member: &SourceMember| member.read != ["*"] || member.write != ["*"];
        self.members.iter().find(|member| member.key == key && member.kind == "invited" && is_limited(member))
    }
}

#[derive(Deserialize)]
struct SourceTake {
    collections: Option<Vec<String>>,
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

/// The verdict of the node on one collection.
#[derive(Deserialize)]
struct SourceCollection {
    complete: bool,
}

impl SourcePeer {
    /// Returns whether the peer can have more than its latest writes that the node lacks.
    async fn may_be_ahead(&self, client: &Client, members: &SourceMembers) -> Result<bool, ClientError> {
        if self.state != "connected" || self.in_sync {
            return Ok(false);
        }
        // A peer that gets documents is the one that is behind.
        let differs =
            self.last_in_sync_secs.is_none_or(|secs| secs > LAG_SECS_MAX) && self.documents_to_send == 0;
        let is_receiving = self.documents_to_receive > 0;
        let Some(device) = members.limited(&self.endpoint_id).filter(|_| differs && !is_receiving) else {
            return Ok(differs || is_receiving);
        };
        // Only the node knows whether it can get in sync with a device that has limits.
        for written in &device.write {
            let name = written.split('/').next().filter(|name| *name != "*").unwrap_or(ANY_COLLECTION);
            let answer = client.get(&format!("/collections/{name}/sync")).await?;
            // A collection that the node does not take is a gap of its own.
            if answer.status.is_success() && !answer.json::<SourceCollection>().await?.complete {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl SourceSync {
    /// `query` is that of `/sync`, which has its usual body also with the status of a failure.
    async fn read(client: &Client, query: &str) -> Result<Self, ClientError> {
        client.get(&format!("/sync{query}")).await?.json().await
    }

    /// Returns how much the node has of what its peers have.
    async fn completeness(
        &self,
        client: &Client,
        members: &SourceMembers,
    ) -> Result<Completeness, ClientError> {
        let mut least = Completeness::Complete;
        for peer in &self.peers {
            let gap = match peer.may_be_ahead(client, members).await? {
                true => Completeness::Incomplete,
                false if self.connected == 0 => Completeness::CutOff,
                false => continue,
            };
            least = least.min(members.limited(&peer.endpoint_id).map_or(gap, |_| Completeness::Unconfirmed));
        }
        Ok(least)
    }
}

impl BackupSource {
    pub(super) async fn read(client: &Client) -> Result<Self, ClientError> {
        let node: NodeNames = fetch(client, "/node").await?;
        // This also refuses a token that is no admin, before anything waits.
        let take: SourceTake = fetch(client, "/take").await?;
        let mut gaps = Vec::from_iter(take.collections.map(|names| format!("it takes {}", only(&names))));
        let lags = wait_for_peers(client).await;
        // Revocations can arrive during the wait. The documents are worth a backup even without the members.
        let members = fetch::<SourceMembers>(client, "/members").await;
        gaps.extend(members.as_ref().err().map(|error| format!("it has not listed its members: {error}")));
        let is_listed = members.is_ok();
        let members = members.unwrap_or_default();
        if let Some(own) = members.limited(&node.endpoint_id).filter(|own| own.read != ["*"]) {
            gaps.push(format!("its invitation lets it receive {}", only(&own.read)));
        }
        let (lags, completeness) = lags.unwrap_or_else(|error| {
            (vec![format!("it may not have caught up: {error}")], Completeness::Incomplete)
        });
        gaps.extend(lags);
        let revoked = members.members.into_iter().filter(|member| member.kind == "revoked");
        let revoked = revoked.map(|SourceMember { name, key, revocations, .. }| RevokedDevice {
            name,
            key,
            records: revocations,
        });
        let saved = fetch::<SourceRecords>(client, "/members/records").await;
        let notes = fetch::<SourceRecords>(client, "/members/notes").await;
        let unsaved = saved.as_ref().and(notes.as_ref()).err().filter(|_| is_listed);
        gaps.extend(unsaved.map(|error| format!("it has not sent its member list: {error}")));
        let completeness =
            if is_listed && unsaved.is_none() { completeness } else { Completeness::Incomplete };
        let [saved, notes] = [saved, notes].map(Result::unwrap_or_default);
        Ok(Self {
            name: node.node_id,
            revoked: is_listed.then(|| revoked.collect()),
            members: saved.records,
            member_notes: notes.records,
            member_budgets: notes.budgets,
            gaps,
            completeness,
        })
    }
}

async fn fetch<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, ClientError> {
    client.get(path).await?.good().await?.json().await
}

fn only(collections: &[String]) -> String {
    if collections.is_empty() {
        "no collection".to_owned()
    } else {
        format!("only {}", collections.join(", "))
    }
}

/// Waits for the end of the node's start. Returns what the node still waits for at the deadline.
async fn wait_for_start(client: &Client, deadline: Instant) -> Result<Option<String>, ClientError> {
    loop {
        let obstacle = start_obstacle(client).await?;
        if obstacle.is_none() || Instant::now() >= deadline {
            return Ok(obstacle);
        }
        tokio::time::sleep(START_CHECK_EVERY).await;
    }
}

/// Gives the node time to catch up. Returns why it may still lack documents of its peers.
async fn wait_for_peers(client: &Client) -> Result<(Vec<String>, Completeness), ClientError> {
    let begun = Instant::now();
    // The start comes first: until its end, `/sync` can lack peers, and succeeds if the connected ones are in sync.
    let mut obstacle = wait_for_start(client, begun + CATCH_UP_MAX).await?;
    let mut sync = SourceSync::read(client, "").await?;
    if obstacle.is_some() && sync.connected > 0 {
        obstacle = wait_for_start(client, begun + START_MAX).await?;
        sync = SourceSync::read(client, "").await?;
    }
    // Without the list, each peer counts as one that can be ahead.
    let members: SourceMembers = fetch(client, "/members").await.unwrap_or_default();
    // A node that is cut off does not get its time twice.
    let wait = if sync.connected > 0 { CATCH_UP_MAX } else { CATCH_UP_MAX.saturating_sub(begun.elapsed()) };
    if obstacle.is_none()
        && (sync.completeness(client, &members).await? != Completeness::Complete
            || !sync.quarantined.is_empty())
    {
        sync = SourceSync::read(client, &format!("?wait_ms={}", wait.as_millis())).await?;
    }
    let of_peers = sync.completeness(client, &members).await?;
    let completeness = match obstacle {
        Some(_) => Completeness::Incomplete,
        None if sync.peers.iter().all(|peer| members.limited(&peer.endpoint_id).is_some()) => {
            Completeness::Unconfirmed
        }
        None => of_peers,
    };
    let reason = obstacle.or((of_peers != Completeness::Complete).then_some(sync.summary));
    let mut lags = Vec::from_iter(reason.map(|reason| format!("it has not caught up: {reason}")));
    if let count @ 1.. = sync.quarantined.len() {
        // These never arrive, so one device could otherwise make every backup fail.
        lags.push(format!("it rejects {count} documents from its peers, which `GET /sync` lists"));
    }
    Ok((lags, completeness))
}
