//! Tests of live queries under a rule with `now()`. The tests set the time of the node, and that of the timers, separately.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};

use crate::rig::Rig;
use crate::{Collection, CollectionSettings, Cursor, Live, LiveEvent, LiveRequest, Token};

const RULE: &str =
    "doc.customer == auth.name && timestamp(doc.from) <= now() && now() < timestamp(doc.until)";
/// 2030-01-01T00:00:00Z.
const MIDNIGHT_MS: u64 = 1_893_456_000_000;
const PROMISED: Duration = Duration::from_secs(15 * 60);

/// The same trips for an admin, and for the customer Anna.
struct Trips {
    rig: Rig,
    all: Collection<Value>,
    own: Collection<Value>,
    note_bytes: usize,
}

impl Trips {
    async fn new(rule: &str) -> Self {
        let rig = Rig::stopped_at(MIDNIGHT_MS);
        let all = rig.node().collection::<Value>("trips").unwrap();
        all.set_rule(&json!({ "read": rule })).await.unwrap();
        let anna = Token::new("anna", "read=*".parse().unwrap()).unwrap().principal();
        let own = rig.node().on_behalf_of(anna.into()).collection("trips").unwrap();
        Self { rig, all, own, note_bytes: 1 }
    }

    /// Returns small documents with history, and large ones without.
    async fn of_both_kinds() -> [Self; 2] {
        let rows = Self { note_bytes: 140_000, ..Self::new(RULE).await };
        rows.all.configure(CollectionSettings::latest()).await.unwrap();
        [Self::new(RULE).await, rows]
    }

    /// Changes a trip, which Anna can read during these hours, and waits for the dispatcher.
    async fn put(&self, id: &str, hours: Range<u8>) {
        let [from, until] = [hours.start, hours.end].map(|hour| format!("2030-01-01T{hour:02}:00:00Z"));
        let (note, n) = ("x".repeat(self.note_bytes), self.all.changes().await.unwrap().count());
        let trip = json!({ "customer": "anna", "from": from, "until": until, "note": note, "n": n });
        self.all.put(id, &trip).await.unwrap();
        self.wait_for_dispatcher().await;
    }

    async fn wait_for_dispatcher(&self) {
        let (marks, n) = (self.rig.node().collection::<Value>("marks").unwrap(), rand::random::<u32>());
        let mut live = marks.watch().without_snapshot().await.unwrap();
        self.rig.put("marks/last", n.into()).await;
        while !matches!(live.next().await.unwrap(), Some(LiveEvent::Enter(..) | LiveEvent::Update(..))) {}
    }

    fn set_hour(&self, hour: u64) {
        self.rig.set_time(MIDNIGHT_MS + hour * 3_600_000);
    }
}

struct TripReader {
    live: Live,
    cursor: Option<Cursor>,
}

impl TripReader {
    async fn open(request: LiveRequest, expected: &[&str]) -> Self {
        let mut reader = Self { live: request.await.unwrap(), cursor: None };
        reader.gets(expected).await;
        reader
    }

    async fn gets(&mut self, expected: &[&str]) {
        for (at, expected) in expected.iter().enumerate() {
            assert_eq!(crate::rig::within(self.next()).await, *expected, "event {at}");
        }
    }

    async fn next(&mut self) -> String {
        loop {
            return match self.live.next().await.unwrap().unwrap() {
                LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) => format!("+{}", found.doc.key()),
                LiveEvent::Leave(doc, _) => format!("-{}", doc.key()),
                LiveEvent::Ready(cursor) => {
                    self.cursor = Some(cursor);
                    "live".to_owned()
                }
                LiveEvent::Reset => "reset".to_owned(),
                LiveEvent::Position(_) => continue,
            };
        }
    }
}

/// Lets the timers run for the time in which documents must enter and leave.
async fn pass_15_minutes() {
    tokio::time::pause();
    tokio::time::advance(PROMISED).await;
    tokio::time::resume();
}

#[tokio::test]
async fn change_is_judged_at_its_own_time_and_names_no_hidden_id() {
    for trips in Trips::of_both_kinds().await {
        for (id, hours) in [("ends", 0..1), ("begins", 1..9), ("never", 8..9)] {
            trips.put(id, hours).await;
        }
        let mut reader = TripReader::open(trips.own.watch(), &["+ends", "live"]).await;
        let mut list = TripReader::open(trips.own.watch().limit(5), &["+ends", "live"]).await;
        trips.set_hour(1);
        trips.put("never", 8..9).await;
        trips.all.erase("never").await.unwrap();
        trips.put("ends", 0..1).await;
        trips.put("ends", 0..1).await;
        trips.put("begins", 1..9).await;
        reader.gets(&["-ends", "+begins"]).await;
        list.gets(&["-ends", "+begins", "live"]).await;
    }
}

#[tokio::test]
async fn slow_reader_gets_nothing_that_was_read_before_its_access_ended() {
    for trips in Trips::of_both_kinds().await {
        for (id, hours) in [("a", 0..9), ("b", 0..1), ("c", 0..9)] {
            trips.put(id, hours).await;
        }
        let mut in_changes = TripReader::open(trips.own.watch(), &["+a", "+b", "+c", "live"]).await;
        trips.put("b", 0..1).await;
        let mut in_snapshot = TripReader::open(trips.own.watch(), &["+a"]).await;
        let mut in_list = TripReader::open(trips.own.watch().limit(5), &["+a"]).await;
        let mut in_replay = TripReader::open(trips.own.watch().since_seq(0), &[]).await;
        while in_replay.next().await != "+a" {}
        trips.set_hour(1);
        in_changes.gets(&["-b"]).await;
        for reader in [&mut in_snapshot, &mut in_list, &mut in_replay] {
            reader.gets(&["+c", "live"]).await;
        }
    }
}

#[tokio::test]
async fn slow_reader_gets_no_version_that_was_replaced_before_its_time() {
    let trips = Trips::new(RULE).await;
    let mut reader = TripReader::open(trips.own.watch(), &["live"]).await;
    trips.put("postponed", 1..9).await;
    trips.put("postponed", 8..9).await;
    trips.set_hour(1);
    trips.put("last", 1..9).await;
    reader.gets(&["+last"]).await;
}

#[tokio::test]
async fn documents_enter_and_leave_by_time_alone_without_a_new_snapshot() {
    for trips in Trips::of_both_kinds().await {
        for (id, hours) in [("a", 0..1), ("b", 0..9), ("c", 1..9), ("d", 0..9), ("e", 0..1), ("f", 8..9)] {
            trips.put(id, hours).await;
        }
        let (watch, first) = (|| trips.own.watch(), ["+a", "+b", "+d", "+e", "live"]);
        let mut list = TripReader::open(watch().limit(9), &first).await;
        let readers = [
            TripReader::open(watch(), &first).await,
            TripReader::open(watch().without_snapshot().with_late_work(true), &["live"]).await,
        ];
        trips.set_hour(1);
        // Other settings are no reason for a snapshot, either.
        let other = trips.rig.node().collection::<Value>("other").unwrap();
        other.set_rule(&json!({ "read": "false" })).await.unwrap();
        pass_15_minutes().await;
        list.gets(&["-a", "-e", "+c", "live"]).await;
        let [mut one, mut other] = readers;
        one.gets(&["-a", "+c", "-e"]).await;
        other.gets(&["-a", "+c", "-e"]).await;
        pass_15_minutes().await;
        trips.put("d", 0..9).await;
        for reader in [&mut one, &mut other, &mut list] {
            reader.gets(&["+d"]).await;
        }
    }
}

#[tokio::test]
async fn rule_that_shows_everything_for_a_while_begins_and_ends() {
    let trips = Trips::new("now() != timestamp('2030-01-01T01:00:00Z')").await;
    trips.put("a", 0..1).await;
    let mut reader = TripReader::open(trips.own.watch(), &["+a", "live"]).await;
    let mut changes = trips.own.changes().await.unwrap();
    trips.set_hour(1);
    trips.put("a", 0..1).await;
    reader.gets(&["-a"]).await;
    assert_eq!(changes.try_next(), None);
    trips.set_hour(2);
    pass_15_minutes().await;
    reader.gets(&["+a"]).await;
}

#[tokio::test]
async fn resumed_query_begins_again_only_if_the_time_matters_for_its_reader() {
    for (exempt, expected) in [("ben", &["reset", "+b", "live"][..]), ("anna", &["live"])] {
        let trips = Trips::new(&format!("auth.name == '{exempt}' || {RULE}")).await;
        trips.put("a", 0..1).await;
        trips.put("b", 1..2).await;
        let cursor = TripReader::open(trips.own.watch().without_snapshot(), &["live"]).await.cursor;
        trips.set_hour(1);
        TripReader::open(trips.own.watch().since(cursor), expected).await;
    }
}

#[tokio::test]
async fn time_of_a_filter_stays_while_that_of_the_rule_moves() {
    let trips = Trips::new("timestamp(doc.from) <= now()").await;
    let mut reader =
        TripReader::open(trips.own.watch().filter("now() < timestamp(doc.until)"), &["live"]).await;
    trips.set_hour(3);
    trips.put("a", 1..2).await;
    reader.gets(&["+a"]).await;
}

#[tokio::test]
async fn result_with_too_many_ids_gets_its_changes_and_then_a_new_snapshot() {
    let trips = Trips::new(RULE).await;
    let mut reader = TripReader::open(trips.own.watch(), &["live"]).await;
    for id in 0..20 {
        trips.put(&id.to_string(), 0..1).await;
        reader.gets(&[&format!("+{id}")]).await;
    }
    trips.put("never", 8..9).await;
    trips.all.delete("never").await.unwrap();
    trips.all.delete("3").await.unwrap();
    reader.gets(&["-3"]).await;
    trips.set_hour(1);
    trips.put("4", 0..1).await;
    trips.put("last", 1..2).await;
    reader.gets(&["+last"]).await;
    pass_15_minutes().await;
    reader.gets(&["reset", "+last", "live"]).await;
}

#[tokio::test]
async fn reader_that_overflows_its_queue_gets_the_present_result_and_no_hidden_id() {
    let trips = Trips::new(RULE).await;
    trips.put("ends", 0..1).await;
    let mut reader = TripReader::open(trips.own.watch(), &["+ends", "live"]).await;
    trips.set_hour(1);
    for number in 0..300 {
        trips.put(&format!("never-{number}"), 8..9).await;
    }
    trips.all.delete("ends").await.unwrap();
    trips.put("begins", 1..9).await;
    reader.gets(&["reset", "+begins", "live"]).await;
}

#[tokio::test]
async fn event_that_its_caller_holds_beyond_the_end_of_access_becomes_a_reset() {
    for has_limit in [false, true] {
        let trips = Trips::new(RULE).await;
        trips.put("a", 0..1).await;
        trips.put("b", 0..9).await;
        let watch = trips.own.watch();
        let mut reader = TripReader::open(if has_limit { watch.limit(5) } else { watch }, &[]).await;
        let event = reader.live.next().await.unwrap().unwrap();
        assert!(reader.live.confirm(&event).await.unwrap());
        trips.set_hour(1);
        assert!(!reader.live.confirm(&event).await.unwrap());
        reader.gets(&["reset", "+b", "live"]).await;
    }
}
