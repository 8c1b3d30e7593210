//! Passes each change to the live queries that it concerns.
//!
//! One task checks each change once for all queries, see [`checker`]. A client whose queries need too much time gets its events
//! later, see [`delayed`], and holds up no other client. A stream that does not keep up loses its registration. It then reads the
//! change index, as after a pause.

mod checker;
mod contents;
mod delayed;
mod timed_rule;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use peat_mesh_core::Author;
use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::query::{LiveAction, Selection};
use peat_mesh_core::write::{ContentChange, JsonSnapshot};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use self::checker::Checker;
pub(crate) use self::contents::SignalJson;
use self::delayed::{Delayed, Spent};
pub(crate) use self::timed_rule::TimedRule;
use crate::access::Readable;
use crate::node::Node;
use crate::tasks::spawn_blocking;
use crate::{DocumentChange, Version};

/// Log filters can name this target, so it does not follow the name of the module.
const LOG_TARGET: &str = "peat_mesh_runtime::node::hub";
/// Most events that wait for one stream.
const EVENTS_COUNT_MAX: usize = 256;
/// Interval in which streams get their position if no change concerns them, in seconds.
const POSITION_EVERY_SECS: u64 = 10;
/// Pause between two groups of streams that get their position, in milliseconds. Each position is a write to a socket, so all of
/// them at once would hold up the requests and events of all clients.
const POSITIONS_PAUSE_MS: u64 = 20;

/// A change that is on disk, with the JSON of small documents.
#[derive(Debug, Clone)]
pub(crate) struct CommittedChange {
    pub(crate) change: DocumentChange,
    pub(crate) by: Option<Author>,
    pub(crate) content: ContentChange,
}

impl CommittedChange {
    pub(crate) fn is_erasure(&self) -> bool {
        self.content.marker == Some(MarkerKind::Erase) && self.content.after == JsonSnapshot::Absent
    }

    /// Returns whether the change has added a marker to a document that was deleted here, and still is.
    pub(crate) fn marks_tombstone(&self) -> bool {
        let ContentChange { before, after, previous, marker, .. } = &self.content;
        marker.is_some()
            && previous.is_some()
            && *before == JsonSnapshot::Absent
            && *after == JsonSnapshot::Absent
    }

    /// Returns the version before, unless the change has erased it. A client must not continue its copy then.
    pub(crate) fn previous(&self) -> Option<Version> {
        self.content.previous.clone().filter(|_| !self.content.marker.is_some_and(MarkerKind::is_hard))
    }

    /// Returns whether the content does not come with the change.
    fn is_large(&self) -> bool {
        let is_large = |content: &JsonSnapshot| matches!(content, JsonSnapshot::Large(_));
        is_large(&self.content.before) || is_large(&self.content.after)
    }
}

/// What a stream gets.
#[derive(Debug, Clone)]
pub(crate) enum Signal {
    /// A change that concerns the query.
    Change {
        action: LiveAction,
        change: Arc<DocumentChange>,
        by: Option<Author>,
        json: Option<SignalJson>,
        previous: Option<Version>,
        deadline_ms: Option<u64>,
        is_erasure: bool,
        /// Whether the rule hides the document before and after the change, but may have shown it at another time.
        is_hidden: bool,
    },
    /// No change up to this sequence number concerns the query, apart from those before this signal.
    Position(u64),
}

impl Signal {
    pub(crate) fn json(&self) -> Option<&SignalJson> {
        if let Self::Change { json, .. } = self { json.as_ref() } else { None }
    }
}

/// The live queries of a node.
#[derive(Debug, Default)]
pub(crate) struct Dispatcher {
    registry: Mutex<Registry>,
    /// The memory of the ids that queries under a [`TimedRule`] remember, in bytes.
    pub(crate) held_bytes: Arc<AtomicUsize>,
}

/// What the checker has to know before it checks the next change. Its lock is never held during a check.
#[derive(Debug, Default)]
struct Registry {
    is_running: bool,
    last_number: u64,
    /// New streams, by number.
    added: BTreeMap<u64, Arc<RegisteredQuery>>,
    /// Numbers of streams that have ended.
    removed: Vec<u64>,
    clients: HashMap<Option<Arc<str>>, Weak<LiveClient>>,
    /// Less memory for delayed changes, for a test of that limit. Other tests need all of it: a busy machine can delay any client.
    delayed_bytes_max: Option<usize>,
}

/// A client with live queries.
#[derive(Debug, Default)]
struct LiveClient {
    /// The time that its queries have needed in the present period.
    spent: Spent,
    /// Whether its events are delayed.
    is_delayed: AtomicBool,
}

#[derive(Debug)]
struct RegisteredQuery {
    selection: Arc<Selection>,
    client: Arc<LiveClient>,
    /// The condition of a rule. The stream must not get the id of a document that it could not read before.
    readable: Readable,
    /// The sequence number after which the writer notes the fields that this condition reads; `None` if it reads none.
    noted_after: Option<u64>,
    /// With such a rule, `selection` and `readable` lack its conditions on the time, and only find the candidates.
    timed: Option<Arc<TimedRule>>,
    /// `None` after the registration has ended.
    signals: Mutex<Option<mpsc::Sender<Signal>>>,
}

impl RegisteredQuery {
    fn signals(&self) -> MutexGuard<'_, Option<mpsc::Sender<Signal>>> {
        self.signals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a signal, or ends the registration.
    fn send(&self, signal: Signal) {
        let mut signals = self.signals();
        if signals.as_ref().is_none_or(|signals| signals.try_send(signal).is_err()) {
            *signals = None;
        }
    }

    /// Ends the registration, because changes were missed.
    fn end(&self) {
        *self.signals() = None;
    }

    fn has_ended(&self) -> bool {
        self.signals().as_ref().is_none_or(mpsc::Sender::is_closed)
    }
}

/// The registration of a query, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    dispatcher: Arc<Dispatcher>,
    number: u64,
    pub(crate) signals: mpsc::Receiver<Signal>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut registry = self.dispatcher.registry();
        if registry.added.remove(&self.number).is_none() {
            registry.removed.push(self.number);
        }
    }
}

impl Dispatcher {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a query. From now on, the stream gets a signal for each commit that concerns the query. `readable` is the
    /// part of the selection that a rule has added.
    pub(crate) fn register(
        self: &Arc<Self>,
        node: &Node,
        selection: Selection,
        readable: Readable,
        noted_after: Option<u64>,
        timed: Option<Arc<TimedRule>>,
    ) -> Registration {
        let selection = Arc::new(selection);
        let (sender, signals) = mpsc::channel(EVENTS_COUNT_MAX);
        let mut registry = self.registry();
        if !registry.is_running {
            registry.is_running = true;
            let changes = node.shared().changes.subscribe();
            node.add_server(run(Arc::clone(self), node.detached(), changes));
        }
        let client = registry.client(node.client.as_ref());
        registry.last_number += 1;
        let number = registry.last_number;
        let stream = RegisteredQuery {
            selection,
            client,
            readable,
            noted_after,
            timed,
            signals: Mutex::new(Some(sender)),
        };
        registry.added.insert(number, Arc::new(stream));
        Registration { dispatcher: Arc::clone(self), number, signals }
    }
}

impl Registry {
    fn client(&mut self, name: Option<&Arc<str>>) -> Arc<LiveClient> {
        if let Some(client) = self.clients.get(&name.cloned()).and_then(Weak::upgrade) {
            return client;
        }
        self.clients.retain(|_, client| client.strong_count() > 0);
        let client = Arc::default();
        self.clients.insert(name.cloned(), Arc::downgrade(&client));
        client
    }
}

/// Checks all changes until the node stops.
async fn run(dispatcher: Arc<Dispatcher>, node: Node, changes: broadcast::Receiver<CommittedChange>) {
    let delayed = Arc::new(Delayed::new(dispatcher.registry().delayed_bytes_max));
    let stopping = node.stopping();
    let (later, stops) = (Arc::clone(&delayed), stopping.clone());
    let thread = spawn_blocking(move || later.run(&stops));
    // The thread ends with the checker.
    check_all(Checker::new(Arc::clone(&dispatcher), node, delayed), changes, stopping).await;
    if let Err(error) = thread.await {
        tracing::error!(target: LOG_TARGET, %error, "The thread of delayed live queries panicked; this is a bug");
    }
    // The next registration starts again.
    let mut registry = dispatcher.registry();
    (registry.is_running, registry.added, registry.removed) = Default::default();
}

async fn check_all(
    mut checker: Checker,
    mut changes: broadcast::Receiver<CommittedChange>,
    stopping: CancellationToken,
) {
    let mut position = tokio::time::interval(Duration::from_secs(POSITION_EVERY_SECS));
    let mut next_group = tokio::time::interval(Duration::from_millis(POSITIONS_PAUSE_MS));
    next_group.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = stopping.cancelled() => return,
            change = changes.recv() => match change {
                Ok(change) if change.is_large() => {
                    // The content has to be read and parsed, which takes time.
                    let check = move || {
                        checker.check(change);
                        checker
                    };
                    checker = match spawn_blocking(check).await {
                        Ok(checker) => checker,
                        Err(error) => {
                            tracing::error!(target: LOG_TARGET, %error, "The check of live queries panicked; this is a bug");
                            return;
                        }
                    };
                }
                Ok(change) => checker.check(change),
                Err(RecvError::Lagged(_)) => checker.reset(),
                Err(RecvError::Closed) => return,
            },
            _ = position.tick() => checker.begin_positions(),
            _ = next_group.tick(), if checker.owes_positions() => checker.send_positions(),
        }
        checker.balance(changes.len());
    }
}

#[cfg(test)]
mod tests;
