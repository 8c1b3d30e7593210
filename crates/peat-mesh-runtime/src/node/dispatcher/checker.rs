//! Checks each change against all live queries.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use peat_mesh_core::limits::CONTENT_BYTES_MAX;
use peat_mesh_core::memory::with_parsed;
use peat_mesh_core::query::{Filter, LiveAction, LiveQueries, Moment, Selection};
use peat_mesh_core::write::JsonSnapshot;
use peat_mesh_core::{Author, Version};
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
/// The streams get their positions in at most this many groups, so the last group is done before the next round.
const POSITION_GROUPS_COUNT_MAX: usize = 250;

/// A change with the content of the document before and after it.
#[derive(Debug)]
pub(super) struct CheckedChange {
    change: Arc<DocumentChange>,
    by: Option<Author>,
    before: Before,
    after: Option<Arc<Arc<str>>>,
    previous: Option<Version>,
    deadline_ms: Option<u64>,
    is_erasure: bool,
    /// The time of the node when the change arrived. A delayed check must not show a version that was replaced before its time.
    now_ms: i64,
}

#[derive(Debug)]
enum Before {
    Absent,
    Json(Arc<str>),
    /// The document was large. The writer has noted that the change keeps the fields that rules read.
    SameFields,
    /// The document was large, and had these fields that rules read.
    Fields(Arc<str>),
    Unknown,
}

impl Before {
    fn of_large(node: &Node, change: &DocumentChange) -> Self {
        let earlier = &node.shared().changes.earlier;
        match earlier.between(change.doc.collection(), change.seq.saturating_sub(1), change.seq, 1) {
            Some(mut changed) => changed.pop().map_or(Self::SameFields, |changed| Self::Fields(changed.json)),
            None => Self::Unknown,
        }
    }

    fn json(&self) -> &str {
        if let Self::Json(json) | Self::Fields(json) = self { json } else { "" }
    }
}

/// The parsed content of a [`CheckedChange`].
pub(super) struct ParsedContent {
    before: Option<Option<Value>>,
    /// The value of [`Before::Fields`].
    fields: Option<Value>,
    after: Option<Value>,
}

impl CheckedChange {
    /// Reads what the change does not contain.
    fn read(node: &Node, committed: CommittedChange) -> Self {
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
            // Without the version before, the change can stand for several ones of a failed commit.
            JsonSnapshot::Large(_) if content.previous.is_some() => Before::of_large(node, &change),
            JsonSnapshot::Large(_) => Before::Unknown,
        };
        Self {
            change: Arc::new(change),
            by,
            before,
            after: after.map(Arc::new),
            previous,
            deadline_ms: content.deadline_ms,
            is_erasure,
            now_ms: node.now_ms(),
        }
    }

    /// Returns the memory for the content, in bytes.
    pub(super) fn weight_bytes(&self) -> usize {
        self.before.json().len() + self.after.as_ref().map_or(0, |json| json.len())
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
        let before = self.before.json();
        let after = self.after.as_ref().map_or("", |json| &***json);
        // The estimate for a text is that for two parsed copies.
        let larger = if before.len() > after.len() { before } else { after };
        with_parsed(larger, || work(&self.parse(|json| serde_json::from_str(json).ok())))
    }

    fn parse(&self, parse: impl Fn(&str) -> Option<Value>) -> ParsedContent {
        let before = match &self.before {
            Before::Absent => Some(None),
            Before::Json(json) => parse(json).map(Some),
            Before::SameFields | Before::Fields(_) | Before::Unknown => None,
        };
        let fields = if let Before::Fields(json) = &self.before { parse(json) } else { None };
        ParsedContent { before, fields, after: self.after.as_ref().and_then(|json| parse(json)) }
    }

    /// Returns the signal for a stream that the change concerns.
    fn signal(&self, action: LiveAction, is_hidden: bool) -> Signal {
        let json = self.after.as_ref().filter(|_| action != LiveAction::Leave).map(SignalJson::new);
        Signal::Change {
            action,
            change: Arc::clone(&self.change),
            by: self.by.clone(),
            json,
            previous: self.previous.clone(),
            deadline_ms: self.deadline_ms,
            is_erasure: self.is_erasure,
            is_hidden,
        }
    }

    /// Returns the signal for a stream; `Some(None)` if it gets none, and `None` if `may_continue` has returned false.
    fn signal_for(
        &self,
        stream: &RegisteredQuery,
        parsed: &ParsedContent,
        may_continue: &dyn Fn() -> bool,
    ) -> Option<Option<Signal>> {
        let action =
            self.action(stream, stream.readable.as_ref(), &stream.selection, parsed, may_continue)?;
        let (Some(_), Some(timed)) = (action, &stream.timed) else {
            return Some(action.map(|action| self.signal(action, false)));
        };
        let (rule, selection) = timed.at(self.now_ms);
        let action = self.action(stream, Some(&rule), &selection, parsed, may_continue)?;
        Some(Some(self.signal(action.unwrap_or(LiveAction::Leave), action.is_none())))
    }

    /// Returns what the change means for a stream, as `Selection::action` does.
    fn action(
        &self,
        stream: &RegisteredQuery,
        readable: Option<&Filter>,
        selection: &Selection,
        parsed: &ParsedContent,
        may_continue: &dyn Fn() -> bool,
    ) -> Option<Option<LiveAction>> {
        let (doc, mut before) = (&self.change.doc, parsed.before());
        if let (Some(rule), Moment::Unknown) = (readable, before)
            && selection.admits_id(doc)
        {
            let Some(was_readable) = self.was_large_readable(stream, rule, parsed, may_continue)? else {
                // The stream continues in the change index, and gets `reset` there if the document is hidden.
                stream.end();
                return Some(None);
            };
            if !was_readable {
                before = Moment::Absent;
            }
        }
        if !self.is_erasure {
            return selection.action(doc, before, parsed.after(), may_continue);
        }
        // A reader can have kept a document that has left its filter, or was deleted. So only the id and the rule decide.
        let was_readable = match (readable, before) {
            (None, _) | (_, Moment::Unknown) => true,
            (Some(rule), Moment::Content(before)) => rule.matches_while(doc.key(), before, may_continue)?,
            (Some(rule), Moment::Absent) => rule.known_for_id(doc.key()) == Some(true),
        };
        Some((was_readable && selection.admits_id(doc)).then_some(LiveAction::Leave))
    }

    /// Returns whether a rule allowed a large document before the change; `Some(None)` if that is unknown, and `None` if
    /// `may_continue` has returned false.
    fn was_large_readable(
        &self,
        stream: &RegisteredQuery,
        rule: &Filter,
        parsed: &ParsedContent,
        may_continue: &dyn Fn() -> bool,
    ) -> Option<Option<bool>> {
        let (id, seq) = (self.change.doc.key(), self.change.seq);
        if let Some(known) = rule.known_for_id(id) {
            return Some(Some(known));
        }
        let is_noted = stream.noted_after.is_some_and(|after| after < seq);
        match (&self.before, &parsed.fields, &parsed.after) {
            // The content after the change can be newer. If its fields differ, the change that has made them so follows.
            (Before::SameFields, _, Some(fields)) | (_, Some(fields), _) if is_noted => {
                rule.matches_while(id, fields, may_continue).map(Some)
            }
            (Before::SameFields, _, None) if is_noted => Some(Some(false)),
            _ => Some(None),
        }
    }

    /// Sends the change to a stream, if it concerns the query. Ends the registration if `may_continue` returns false.
    pub(super) fn pass(
        &self,
        stream: &RegisteredQuery,
        parsed: &ParsedContent,
        may_continue: &dyn Fn() -> bool,
    ) {
        match self.signal_for(stream, parsed, may_continue) {
            Some(Some(signal)) => stream.send(signal),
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
    /// The numbers of the streams that still get a position in this round.
    owed_positions: Vec<u64>,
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
            owed_positions: Vec::new(),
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
                self.queries.remove(number, &stream.selection);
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
        let checked = CheckedChange::read(&self.node, committed);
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
                if let Some(stream) = self.streams.get(&number).filter(|stream| !stream.has_ended()) {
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
            let signal = checked.signal_for(stream, parsed, &|| started.elapsed() < left);
            let time = started.elapsed();
            *spent += time;
            client.spent.add(time);
            match signal {
                Some(signal) if *spent < Duration::from_millis(CLIENT_MS_MAX) => {
                    found.extend(signal.map(|signal| (Arc::clone(stream), signal)));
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
        for (stream, signal) in found {
            stream.send(signal);
        }
        for streams in late.into_values() {
            self.delayed.add(DelayedCheck::new(checked, streams));
        }
    }

    /// Begins a round in which all streams learn how far the changes are checked.
    pub(super) fn begin_positions(&mut self) {
        self.update();
        self.contents.drop_unused();
        if self.seq > self.published_seq && !self.owes_positions() {
            self.published_seq = self.seq;
            self.owed_positions.extend(self.streams.keys());
        }
    }

    pub(super) fn owes_positions(&self) -> bool {
        !self.owed_positions.is_empty()
    }

    /// Sends the position to the next group of streams.
    pub(super) fn send_positions(&mut self) {
        let count = self.streams.len() / POSITION_GROUPS_COUNT_MAX + 1;
        let group = self.owed_positions.drain(self.owed_positions.len().saturating_sub(count)..);
        // The events of a delayed client have a lower position, and come later.
        let is_current = |stream: &&Arc<RegisteredQuery>| !self.delayed.has(&stream.client);
        let streams = group.filter_map(|number| self.streams.get(&number));
        streams.filter(is_current).for_each(|stream| stream.send(Signal::Position(self.seq)));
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
    use peat_mesh_core::query::Variables;

    use super::*;
    use crate::rig::Rig;

    #[tokio::test]
    async fn thousand_streams_get_their_positions_a_few_at_a_time() {
        let (rig, dispatcher) = (Rig::new(), Arc::<Dispatcher>::default());
        // The test is the task that checks.
        dispatcher.registry().is_running = true;
        let selection = Selection { collection: "c".to_owned(), filter: None };
        let register = |_| dispatcher.register(&rig.node(), selection.clone(), None, None, None);
        let streams = Vec::from_iter((0..1_000).map(register));
        let mut checker = Checker::new(Arc::clone(&dispatcher), rig.node(), Arc::default());
        checker.seq = 7;
        checker.begin_positions();
        let mut counts = vec![0];
        while checker.owes_positions() {
            checker.send_positions();
            counts.push(streams.iter().map(|stream| stream.signals.len()).sum());
        }
        assert!(counts.windows(2).all(|pair| pair[1] - pair[0] <= 5), "{counts:?}");
        assert!(
            counts.len() <= POSITION_GROUPS_COUNT_MAX
                && streams.iter().all(|stream| stream.signals.len() == 1)
        );
    }

    #[tokio::test]
    async fn large_content_is_parsed_only_for_filters_and_in_the_shared_memory() {
        let rig = Rig::new();
        let mut changes = rig.node().shared().changes.subscribe();
        rig.put("c/x", 1).await;
        let mut checked = CheckedChange::read(&rig.node(), changes.recv().await.unwrap());
        checked.after = Some(Arc::new(serde_json::json!({"list": vec![0; 50_000]}).to_string().into()));
        let stream = |collection: &str, filter: Option<&str>| {
            let names = serde_json::Map::new();
            let filter =
                filter.map(|text| Filter::parse(text, Variables { names: &names, now_ms: 0 }).unwrap());
            let selection = Arc::new(Selection { collection: collection.to_owned(), filter });
            let (client, signals) = (Arc::default(), Mutex::default());
            Arc::new(RegisteredQuery {
                selection,
                client,
                readable: None,
                noted_after: None,
                timed: None,
                signals,
            })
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
