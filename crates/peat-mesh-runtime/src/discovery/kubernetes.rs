//! The `kubernetes` source: finds the pods of a service in its EndpointSlices.
//!
//! In: the slices with a certain label, from the API server. Out: the peers in them. The source lists all slices once and
//! then watches for changes, so it finds a new pod as soon as the API server knows it. While the API server is not
//! available, all known peers stay and the source retries. So an outage of the API server does not disconnect nodes.
//!
//! Kubernetes adds a pod to the slices only after its start. So the list counts as complete only when it has this pod, and one of
//! its gateways: an empty node is ready if a complete list has no peers.
//!
//! The source uses only the API server in the settings, with the token of the pod's service account. It reads no kubeconfig.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use peat_mesh_core::id::{EndpointId, NodeName};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, info, warn};

use super::{DiscoveryError, DiscoveryEvent, EndpointOf, PeerSource, SourceContext};
use crate::config::{KubernetesOptions, is_listed_as};

mod client;
mod objects;
mod selector;
mod slices;
mod trouble;

use client::{ApiClient, SliceWatch};
use objects::WatchEvent;
pub use selector::{check_namespace, check_selector};
use slices::SlicePeers;
use trouble::{Trouble, Verb};

/// First wait before a retry, in milliseconds.
const RETRY_MS_MIN: u64 = 250;
/// Longest wait before a retry, in milliseconds.
const RETRY_MS_MAX: u64 = 10_000;
/// How much longer than requested a watch may last, in milliseconds. After that, its connection counts as dead.
const WATCH_GRACE_MS: u64 = 5_000;
/// Duration of a watch that counts as success, in milliseconds. It resets the backoff.
const WATCH_GOOD_MS: u64 = 5_000;
/// How long after the first list the source waits for this pod and its gateways to appear, in milliseconds. A node can also run in
/// a pod that the selected services do not have.
const LISTING_MS_MAX: u64 = 60_000;

/// The `kubernetes` source.
pub struct Kubernetes {
    settings: KubernetesOptions,
    index: SlicePeers,
    pace: RetryBackoff,
    /// The namespace, once it is known.
    namespace: Option<String>,
    /// Kinds of failures that were logged since the last success.
    logged: BTreeSet<String>,
    has_worked: bool,
    /// The gateways of this cluster, unless this node is one.
    gateways: Vec<String>,
    listing: Listing,
}

/// How far the first list of peers is.
#[derive(Debug, Clone, Copy)]
enum Listing {
    NotBegun,
    /// A pod is missing in it, and is awaited until this time.
    Until(Instant),
    Complete,
}

impl fmt::Debug for Kubernetes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kubernetes")
            .field("settings", &self.settings)
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}

/// Why a session ended.
enum WatchEnd {
    Trouble(Trouble),
    /// Discovery is shutting down.
    Closed(DiscoveryError),
}

impl From<Trouble> for WatchEnd {
    fn from(trouble: Trouble) -> Self {
        Self::Trouble(trouble)
    }
}

impl From<DiscoveryError> for WatchEnd {
    fn from(closed: DiscoveryError) -> Self {
        Self::Closed(closed)
    }
}

impl Kubernetes {
    /// Creates a source for the node `own` with the name `name`. The node names of other pods get the same cluster, if any,
    /// before the slash.
    #[must_use]
    pub fn new(
        settings: KubernetesOptions,
        own: EndpointId,
        name: &NodeName,
        endpoint_of: EndpointOf,
    ) -> Self {
        Self {
            settings,
            index: SlicePeers::new(own, name, endpoint_of),
            pace: RetryBackoff::default(),
            namespace: None,
            logged: BTreeSet::new(),
            has_worked: false,
            gateways: Vec::new(),
            listing: Listing::NotBegun,
        }
    }

    /// Makes the first list wait for one of these nodes, through which this one gets the documents of other clusters.
    #[must_use]
    pub fn behind(self, gateways: Vec<String>) -> Self {
        Self { gateways, ..self }
    }

    /// Returns which pod must still appear in the slices.
    fn awaited(&self) -> Option<String> {
        let is_gateway =
            |name: &NodeName| self.gateways.iter().any(|listed| is_listed_as(name.as_str(), listed));
        match self.listing {
            Listing::Complete => None,
            _ if !self.index.has_self() => Some("this pod".to_owned()),
            _ if self.gateways.is_empty() || self.index.names().any(is_gateway) => None,
            _ => Some(format!("the gateway {}", self.gateways.join(" or "))),
        }
    }

    /// Reports the list as complete, as soon as it is.
    fn check_listing(&mut self, context: &SourceContext) {
        let until = match self.listing {
            Listing::NotBegun => Instant::now() + Duration::from_millis(LISTING_MS_MAX),
            Listing::Until(until) => until,
            Listing::Complete => return,
        };
        self.listing = Listing::Until(until);
        match self.awaited() {
            Some(_) if Instant::now() < until => return,
            Some(pod) => {
                info!("Kubernetes discovery: continuing without {pod}, which the endpointslices do not list")
            }
            None => {}
        }
        self.listing = Listing::Complete;
        context.status.complete();
    }

    async fn work(mut self, context: SourceContext) -> Result<(), DiscoveryError> {
        loop {
            let end = tokio::select! {
                () = context.cancel.cancelled() => return Ok(()),
                end = self.session(&context) => end,
            };
            let trouble = match end {
                Err(WatchEnd::Closed(closed)) => return Err(closed),
                Err(WatchEnd::Trouble(trouble)) => trouble,
                Ok(never) => match never {},
            };
            let wait = if self.pace.is_fresh() && trouble.is_passing() {
                debug!("{}", trouble.words(&self.settings, self.namespace.as_deref()));
                self.pace.skip()
            } else {
                self.say(&trouble, &context);
                self.pace.next()
            };
            tokio::select! {
                () = context.cancel.cancelled() => return Ok(()),
                () = sleep(wait) => {}
            }
        }
    }

    /// Lists all slices, then watches for changes until a failure.
    async fn session(&mut self, context: &SourceContext) -> Result<Infallible, WatchEnd> {
        let namespace = client::namespace(&self.settings)?;
        let client = ApiClient::open(&self.settings, &namespace)?;
        self.namespace = Some(namespace);
        let listed = client.list().await?;
        context.events.send_all(self.index.replace(&listed.slices)).await?;
        self.check_listing(context);
        let mut version = listed.version;
        let agreed_ms = u64::from(self.settings.watch_secs.max(1)) * 1_000;
        loop {
            let started = Instant::now();
            let mut changes = client.watch(&version).await?;
            self.works(context);
            let deadline = started + Duration::from_millis(agreed_ms + WATCH_GRACE_MS);
            let end = self.follow(&mut changes, &mut version, deadline, context).await;
            let is_good = started.elapsed() >= Duration::from_millis(WATCH_GOOD_MS.min(agreed_ms * 3 / 4));
            if is_good {
                self.pace.reset();
            }
            end?;
            self.check_listing(context);
            if !is_good {
                // A watch that ended at once must not be repeated without a pause.
                sleep(self.pace.next()).await;
            }
        }
    }

    /// Applies the events of one watch until it ends or its connection breaks. The next watch continues from `version`.
    async fn follow(
        &mut self,
        changes: &mut SliceWatch,
        version: &mut String,
        deadline: Instant,
        context: &SourceContext,
    ) -> Result<(), WatchEnd> {
        let deadline = match self.listing {
            Listing::Until(until) => until.min(deadline),
            Listing::NotBegun | Listing::Complete => deadline,
        };
        while let Ok(Some(change)) = timeout_at(deadline, changes.next()).await {
            let (events, newer) = self.take(change?)?;
            if let Some(events) = events {
                context.events.send_all(events).await?;
                self.check_listing(context);
                context.status.running(self.summary());
            }
            if let Some(newer) = newer {
                *version = newer;
            }
        }
        Ok(())
    }

    /// Applies an event. Returns the changes of peers, and the new resource version.
    fn take(&mut self, event: WatchEvent) -> Result<(Option<Vec<DiscoveryEvent>>, Option<String>), Trouble> {
        match event {
            WatchEvent::Added(slice) | WatchEvent::Modified(slice) => {
                Ok((Some(self.index.apply(&slice)), slice.metadata.resource_version))
            }
            WatchEvent::Deleted(slice) => Ok((
                Some(self.index.delete(&slice.metadata.name.unwrap_or_default())),
                slice.metadata.resource_version,
            )),
            WatchEvent::Bookmark(bookmark) => Ok((None, bookmark.metadata.resource_version)),
            WatchEvent::Error(status) => Err(Trouble::of_status(Verb::Watch, &status)),
        }
    }

    fn works(&mut self, context: &SourceContext) {
        let summary = self.summary();
        if !self.has_worked {
            info!("Kubernetes discovery: {summary}");
        } else if !self.logged.is_empty() {
            info!("Kubernetes discovery recovered: {summary}");
        }
        self.has_worked = true;
        self.logged.clear();
        context.status.running(summary);
    }

    fn say(&mut self, trouble: &Trouble, context: &SourceContext) {
        let mut words = trouble.words(&self.settings, self.namespace.as_deref());
        if self.has_worked {
            words.push_str("; known peers are kept");
        }
        if self.logged.insert(trouble.kind()) {
            warn!("Kubernetes discovery failed, retrying: {words}");
        }
        context.status.waiting(format!("{words}; retrying"));
    }

    fn summary(&self) -> String {
        let awaited =
            self.awaited().map(|pod| format!("; waiting until they list {pod}")).unwrap_or_default();
        format!(
            "watching endpointslices with {} in namespace {:?}: {}{awaited}",
            self.settings.label_selector,
            self.namespace.as_deref().unwrap_or_default(),
            self.index.summary()
        )
    }
}

/// The backoff between attempts: doubles each time, with jitter so that nodes do not retry together.
#[derive(Debug, Default)]
struct RetryBackoff {
    attempts: u32,
}

impl RetryBackoff {
    /// Returns whether no attempt has failed since the last success.
    fn is_fresh(&self) -> bool {
        self.attempts == 0
    }

    /// Counts an attempt without a wait.
    fn skip(&mut self) -> Duration {
        self.attempts += 1;
        Duration::ZERO
    }

    fn next(&mut self) -> Duration {
        let longest_ms = (RETRY_MS_MIN << self.attempts.min(16)).min(RETRY_MS_MAX);
        self.attempts = self.attempts.saturating_add(1);
        Duration::from_millis(rand::random_range(longest_ms / 2..=longest_ms))
    }

    fn reset(&mut self) {
        self.attempts = 0;
    }
}

impl PeerSource for Kubernetes {
    fn name(&self) -> &'static str {
        "kubernetes"
    }

    fn run(self: Box<Self>, context: SourceContext) -> BoxFuture<'static, Result<(), DiscoveryError>> {
        self.work(context).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_ten_seconds_with_jitter() {
        let mut pace = RetryBackoff::default();
        for longest_ms in [250, 500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000] {
            let waited_ms = pace.next().as_millis();
            assert!((longest_ms / 2..=longest_ms).contains(&waited_ms), "{waited_ms} of {longest_ms}");
            assert!(!pace.is_fresh());
        }
        pace.reset();
        assert!(pace.is_fresh() && pace.skip().is_zero() && !pace.is_fresh());
    }
}
