//! Checks each change against all live queries.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use peat_mesh_core::Author;
use peat_mesh_core::limits::CONTENT_BYTES_MAX;
use peat_mesh_core::memory::with_parsed;
use peat_mesh_core::query::{LiveAction, LiveQueries, Moment};
use peat_mesh_core::write::JsonSnapshot;
use peat_mesh_core::{DocId, Version, panics, read};
use serde_json::Value;

use super::contents::{KeptContents, SignalJson};
use super::delayed::{Delayed, DelayedCheck};
use super::{CommittedChange, Dispatcher, LiveClient, RegisteredQuery, Signal};
use crate::DocumentChange;
use crate::node::Node;

/// Changes that can wait for the check before a client is delayed.
const WAITING_COUNT_MAX: usize = 32;
/// Time for which the queries of one client can hold up the others with one change, in milliseconds.
const CLIENT_MS_MAX: u64 = 2;
/// Time after which the checker measures again how much each client needs, in milliseconds.
const PERIOD_MS: u64 = 1_000;
/// Part of a period below which a client is not delayed, and not delayed any more, in milliseconds.
const CLIENT_PERIOD_MS_MIN: u64 = 50;

/// A change with the content of the document before and after it.
#[derive(Debug)]
pub(super) struct CheckedChange {
    change: Arc<DocumentChange>,
    by: Option<Author>,
    before: Before,
    after: Option<Arc<Arc<str>>>,
    previous: Option<Version>,
    is_erasure: bool,
}

#[derive(Debug)]
enum Before {
    Absent,
    Json(Arc<str>),
    Unknown,
}

/// The parsed content of a [`CheckedChange`].
pub(super) struct ParsedContent {
    before: Option<Option<Value>>,
    after: Option<Value>,
}

impl CheckedChange {
    /// Reads what the change does not contain; `None` if that fails.
    fn read(node: &Node, committed: CommittedChange, has_restricted: bool) -> Option<Self> {
        let mut previous = committed.previous();
        let is_erasure = committed.is_erasure();
        let CommittedChange { change, by, content } = committed;
        let after = match content.after {
            JsonSnapshot::Absent => None,
            JsonSnapshot::Json(json) => Some(json),
            // The store may have a newer version already, whose change follows.
            JsonSnapshot::Large(_) => {
                let stored =
                    node.shared().store().ok().and_then(|store| store.document(&change.doc).ok().flatten());
                previous.take_if(|_| stored.as_ref().is_none_or(|stored| stored.version != change.version));
                stored.map(|stored| stored.json.into())
            }
        };
        let before = match content.before {
            JsonSnapshot::Absent => Before::Absent,
            JsonSnapshot::Json(json) => Before::Json(json),
            // It costs time to find out, so only streams with a rule make this necessary.
            JsonSnapshot::Large(version) if has_restricted => {
                Before::Json(old_json(node, &change.doc, &version)?.into())
            }
            JsonSnapshot::Large(_) => Before::Unknown,
        };
        Some(Self { change: Arc::new(change), by, before, after: after.map(Arc::new), previous, is_erasure })
    }

    /// Returns the memory for the content, in bytes.
    pub(super) fn weight_bytes(&self) -> usize {
        let before = if let Before::Json(json) = &self.before { json.len() } else { 0 };
        before + self.after.as_ref().map_or(0, |json| json.len())
    }

    /// Passes the content to `work`. Large content is parsed only if one of the streams has a filter, and waits for its memory.
    pub(super) fn with_content<'a, T>(
        &self,
        mut streams: impl Iterator<Item = &'a Arc<RegisteredQuery>>,
        work: impl FnOnce(&ParsedContent) -> T,
    ) -> T {
        let has_filter = |stream: &Arc<RegisteredQuery>| {
            stream.selection.filter.is_some() && stream.selection.collection == self.change.doc.collection()
        };
        if self.weight_bytes() > 2 * CONTENT_BYTES_MAX && !streams.any(has_filter) {
            return work(&self.parse(|_| Some(Value::Null)));
        }
        let before = if let Before::Json(json) = &self.before { &**json } else { "" };
        let after = self.after.as_ref().map_or("", |json| &***json);
        // The estimate for a text is that for two parsed copies.
        let larger = if before.len() > after.len() { before } else { after };
        with_parsed(larger, || work(&self.parse(|json| serde_json::from_str(json).ok())))
    }

    fn parse(&self, parse: impl Fn(&str) -> Option<Value>) -> ParsedContent {
        let before = match &self.before {
            Before::Absent => Some(None),
            Before::Json(json) => parse(json).map(Some),
            Before::Unknown => None,
        };
        ParsedContent { before, after: self.after.as_ref().and_then(|json| parse(json)) }
    }

    /// Returns the signal for a stream that the change concerns.
    fn signal(&self, action: LiveAction) -> Signal {
        let json = self.after.as_ref().filter(|_| action != LiveAction::Leave).map(SignalJson::new);
        Signal::Change {
            action,
            change: Arc::clone(&self.change),
            by: self.by.clone(),
            json,
            previous: self.previous.clone(),
            is_erasure: self.is_erasure,
        }
    }

    /// Returns what the change means for a stream, as `Selection::action` does.
    fn action(
        &self,
        stream: &RegisteredQuery,
        parsed: &ParsedContent,
        may_continue: &dyn Fn() -> bool,
    ) -> Option<Option<LiveAction>> {
        let doc = &self.change.doc;
        if !self.is_erasure {
            return stream.selection.action(doc, parsed.before(), parsed.after(), may_continue);
        }
        // A reader can have kept a document that has left its filter, or was deleted. So only the id and the rule decide.
        let was_readable = match (&stream.readable, parsed.before()) {
            (None, _) => true,
            (Some(rule), Moment::Content(before)) => rule.matches_while(doc.key(), before, may_continue)?,
            (Some(rule), _) => rule.known_for_id(doc.key()) == Some(true),
        };
        Some((was_readable && stream.selection.admits_id(doc)).then_some(LiveAction::Leave))
    }

    /// Sends the change to a stream, if it concerns the query. Ends the registration if `may_continue` returns false.
    pub(super) fn pass(
        &self,
        stream: &RegisteredQuery,
        parsed: &ParsedContent,
        may_continue: &dyn Fn() -> bool,
    ) {
        match self.action(stream, parsed, may_continue) {
            Some(Some(action)) => stream.send(self.signal(action)),
            Some(None) => {}
            None => stream.end(),
        }
    }
}

impl ParsedContent {
    fn before(&self) -> Moment<'_> {
        match &self.before {
            Some(Some(value)) => Moment::Content(value),
            Some(None) => Moment::Absent,
            None => Moment::Unknown,
        }
    }

    fn after(&self) -> Moment<'_> {
        self.after.as_ref().map_or(Moment::Absent, Moment::Content)
    }
}

/// Returns the JSON of an earlier version of a document; `None` if it cannot be read.
fn old_json(node: &Node, doc: &DocId, version: &Version) -> Option<String> {
    let store = node.shared().store().ok()?;
    let json = panics::caught(|| read::with_history(&*store, doc, |history| history.json_at(version)));
    json.ok()?.ok()??
}

/// Checks changes. Has all streams of its own, so that no lock is held during a check.
pub(super) struct Checker {
    dispatcher: Arc<Dispatcher>,
    node: Node,
    queries: LiveQueries,
    streams: HashMap<u64, Arc<RegisteredQuery>>,
    delayed: Arc<Delayed>,
    contents: KeptContents,
    /// The last change that was checked.
    seq: u64,
    published_seq: u64,
    period_started: Instant,
}

impl Drop for Checker {
    fn drop(&mut self) {
        self.delayed.end();
    }
}

impl Checker {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, node: Node, delayed: Arc<Delayed>) -> Self {
        Self {
            dispatcher,
            node,
            queries: LiveQueries::default(),
            streams: HashMap::new(),
            delayed,
            contents: KeptContents::default(),
            seq: 0,
            published_seq: 0,
            period_started: Instant::now(),
        }
    }

    /// Adds new streams, and removes those that have ended. A stream is registered before it reads the position from which it
    /// needs changes, so this comes before each check.
    fn update(&mut self) {
        let (added, removed) = {
            let mut registry = self.dispatcher.registry();
            (std::mem::take(&mut registry.added), std::mem::take(&mut registry.removed))
        };
        for (number, stream) in added {
            self.queries.insert(number, Arc::clone(&stream.selection));
            self.streams.insert(number, stream);
        }
        for number in removed {
            if let Some(stream) = self.streams.remove(&number) {
                self.queries.remove(number, &stream.selection.collection);
            }
        }
    }

    pub(super) fn check(&mut self, committed: CommittedChange) {
        self.update();
        self.seq = committed.change.seq;
        let collection = committed.change.doc.collection();
        if !self.queries.has(collection) || self.node.shared().changes.is_aside(&committed.change.doc) {
            return;
        }
        let is_restricted = |stream: &Arc<RegisteredQuery>| {
            stream.readable.is_some() && stream.selection.collection == collection
        };
        // Small documents come with their change.
        let mut has_restricted = matches!(committed.content.before, JsonSnapshot::Large(_))
            && self.streams.values().any(is_restricted);
        if has_restricted && committed.change.doc.is_row() {
            // The earlier content is gone, so these streams continue in the change index.
            self.streams.values().filter(|stream| is_restricted(stream)).for_each(|stream| stream.end());
            has_restricted = false;
        }
        let Some(checked) = CheckedChange::read(&self.node, committed, has_restricted) else {
            return self.reset();
        };
        checked.after.iter().for_each(|json| self.contents.add(json));
        let checked = Arc::new(checked);
        checked.with_content(self.streams.values(), |parsed| self.pass_to_all(&checked, parsed));
    }

    /// Sends a change to the streams that it concerns, or leaves it to the thread for delayed clients.
    fn pass_to_all(&self, checked: &Arc<CheckedChange>, parsed: &ParsedContent) {
        let (mut found, mut late) = (Vec::new(), HashMap::new());
        let candidates = |visit: &mut dyn FnMut(&Arc<RegisteredQuery>)| {
            let before = if checked.is_erasure { Moment::Unknown } else { parsed.before() };
            self.queries.for_each_candidate(&checked.change.doc, before, parsed.after(), &mut |number, _| {
                if let Some(stream) = self.streams.get(&number).filter(|stream| !stream.has_ended())
                    && !(stream.readable.is_some() && matches!(checked.before, Before::Unknown))
                {
                    visit(stream);
                }
            });
        };
        let mut times: HashMap<*const LiveClient, Duration> = HashMap::new();
        candidates(&mut |stream| {
            let client = &stream.client;
            if client.is_delayed.load(Ordering::Relaxed) {
                late.entry(Arc::as_ptr(client)).or_insert_with(Vec::new);
                return;
            }
            let spent = times.entry(Arc::as_ptr(client)).or_default();
            let left = Duration::from_millis(CLIENT_MS_MAX).saturating_sub(*spent);
            let started = Instant::now();
            let action = checked.action(stream, parsed, &|| started.elapsed() < left);
            let time = started.elapsed();
            *spent += time;
            client.spent.add(time);
            match action {
                Some(action) if *spent < Duration::from_millis(CLIENT_MS_MAX) => {
                    found.extend(action.map(|action| (Arc::clone(stream), action)));
                }
                _ => {
                    client.is_delayed.store(true, Ordering::Relaxed);
                    late.entry(Arc::as_ptr(client)).or_insert_with(Vec::new);
                }
            }
        });
        if !late.is_empty() {
            // Also the queries that were checked before their client had used up its time.
            candidates(&mut |stream| {
                if let Some(streams) = late.get_mut(&Arc::as_ptr(&stream.client)) {
                    streams.push(Arc::clone(stream));
                }
            });
            found.retain(|(stream, _)| !late.contains_key(&Arc::as_ptr(&stream.client)));
        }
        for (stream, action) in found {
            stream.send(checked.signal(action));
        }
        for streams in late.into_values() {
            self.delayed.add(DelayedCheck::new(checked, streams));
        }
    }

    /// Tells all streams how far the changes are checked.
    pub(super) fn publish_position(&mut self) {
        self.update();
        self.contents.drop_unused();
        if self.seq > self.published_seq {
            self.published_seq = self.seq;
            // The events of a delayed client have a lower position, and come later.
            let is_current = |stream: &&Arc<RegisteredQuery>| !self.delayed.has(&stream.client);
            self.streams
                .values()
                .filter(is_current)
                .for_each(|stream| stream.send(Signal::Position(self.seq)));
        }
    }

    /// Ends all registrations, because changes were missed.
    pub(super) fn reset(&mut self) {
        self.update();
        self.streams.values().for_each(|stream| stream.end());
    }

    /// Delays the client that has needed the most time if changes wait for the checker. Lets delayed clients return.
    pub(super) fn balance(&mut self, waiting: usize) {
        let is_behind = waiting > WAITING_COUNT_MAX;
        let period = self.period_started.elapsed();
        if period < Duration::from_millis(if is_behind { PERIOD_MS / 10 } else { PERIOD_MS }) {
            return;
        }
        self.period_started = Instant::now();
        let least = Duration::from_millis(CLIENT_PERIOD_MS_MIN).mul_f64(period.as_secs_f64());
        let mut most = None;
        for client in self.streams.values().map(|stream| &stream.client) {
            let spent = client.spent.get();
            if client.is_delayed.load(Ordering::Relaxed) {
                if spent < least && !self.delayed.has(client) {
                    client.is_delayed.store(false, Ordering::Relaxed);
                }
            } else if spent > most.map_or(least, |(most, _)| most) {
                most = Some((spent, client));
            }
        }
        if let Some((_, client)) = most.filter(|_| is_behind) {
            client.is_delayed.store(true, Ordering::Relaxed);
        }
        self.streams.values().for_each(|stream| stream.client.spent.clear());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};

    use peat_mesh_core::memory::with_memory;
    use peat_mesh_core::query::{Filter, Selection, Variables};

    use super::*;
    use crate::rig::Rig;

    #[tokio::test]
    async fn large_content_is_parsed_only_for_filters_and_in_the_shared_memory() {
        let rig = Rig::new();
        let mut changes = rig.node().shared().changes.subscribe();
        rig.put("c/x", 1).await;
        let mut checked = CheckedChange::read(&rig.node(), changes.recv().await.unwrap(), false).unwrap();
        checked.after = Some(Arc::new(serde_json::json!({"list": vec![0; 50_000]}).to_string().into()));
        let stream = |collection: &str, filter: Option<&str>| {
            let names = serde_json::Map::new();
            let filter =
                filter.map(|text| Filter::parse(text, Variables { names: &names, now_ms: 0 }).unwrap());
            let selection = Arc::new(Selection { collection: collection.to_owned(), filter });
            let (client, signals) = (Arc::default(), Mutex::default());
            Arc::new(RegisteredQuery { selection, client, readable: None, signals })
        };
        let others = [stream("c", None), stream("other", Some("has(doc.list)"))];
        checked.with_content(others.iter(), |parsed| assert_eq!(parsed.after, Some(Value::Null)));

        let (began, other_work) = mpsc::channel();
        checked.with_content([stream("c", Some("has(doc.list)"))].iter(), |parsed| {
            assert!(parsed.after.as_ref().unwrap().is_object());
            std::thread::spawn(move || with_memory(u64::MAX, || began.send(())));
            assert!(
                other_work.recv_timeout(Duration::from_millis(200)).is_err(),
                "the content does not count"
            );
        });
        other_work.recv().unwrap();
    }
}
