//! Tests that hidden changes cost a reader nothing, and that no document stays with a reader that cannot see it any more.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::rig::{Rig, within};
use crate::{Collection, CollectionSettings, Cursor, Filter, Live, LiveEvent, Token};

const BY_FIELD: &str = "doc.driver == auth.name";
const LARGE_BYTES: usize = 6_000;

/// The same orders for an admin, and for the driver Anna.
struct Depot {
    _rig: Rig,
    all: Collection<Value>,
    own: Collection<Value>,
}

impl Depot {
    async fn new(rule: &str, has_rows: bool) -> Self {
        let rig = Rig::new();
        let all = rig.node().collection::<Value>("orders").unwrap();
        if has_rows {
            all.configure(CollectionSettings::latest()).await.unwrap();
        }
        all.set_rule(&json!({ "read": rule })).await.unwrap();
        let anna = Token::new("anna", "read=*".parse().unwrap()).unwrap().principal();
        let own = rig.node().on_behalf_of(anna.into()).collection("orders").unwrap();
        Self { _rig: rig, all, own }
    }

    async fn put(&self, id: &str, driver: &str, n: usize, bytes: usize) {
        self.all.put(id, &json!({ "driver": driver, "n": n, "note": "x".repeat(bytes) })).await.unwrap();
    }

    async fn leave(&self) -> Cursor {
        until_ready(&mut self.own.watch().await.unwrap()).await.1
    }

    async fn resume(&self, cursor: Cursor) -> Vec<String> {
        until_ready(&mut self.own.watch().since(cursor).await.unwrap()).await.0
    }
}

async fn next(live: &mut Live) -> LiveEvent {
    loop {
        match within(live.next()).await.unwrap().expect("the stream has not ended") {
            LiveEvent::Position(_) => {}
            event => return event,
        }
    }
}

fn words(event: &LiveEvent) -> String {
    match event {
        LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) => format!("put {}", found.doc.key()),
        LiveEvent::Leave(doc, _) => format!("leave {}", doc.key()),
        other => format!("{other:?}"),
    }
}

async fn until_ready(live: &mut Live) -> (Vec<String>, Cursor) {
    let mut events = Vec::new();
    loop {
        match next(live).await {
            LiveEvent::Ready(cursor) => return (events, cursor),
            event => events.push(words(&event)),
        }
    }
}

#[tokio::test]
async fn hidden_changes_of_any_size_reach_neither_an_open_nor_a_resumed_query() {
    for (has_rows, bytes) in [(false, 1), (false, LARGE_BYTES), (true, 1), (true, LARGE_BYTES)] {
        let depot = Depot::new(BY_FIELD, has_rows).await;
        for id in ["changed", "deleted", "moved"] {
            depot.put(id, "ben", 0, bytes).await;
        }
        depot.put("own", "anna", 0, bytes).await;
        let mut live = depot.own.watch().await.unwrap();
        let cursor = until_ready(&mut live).await.1;
        depot.put("changed", "ben", 1, bytes).await;
        depot.put("moved", "cleo", 0, bytes).await;
        depot.put("new", "ben", 0, bytes).await;
        depot.all.delete("deleted").await.unwrap();
        depot.put("own", "anna", 1, bytes).await;
        assert_eq!(words(&next(&mut live).await), "put own");
        assert_eq!(depot.resume(cursor).await, ["put own"]);

        depot.put("own", "ben", 1, bytes).await;
        assert_eq!(words(&next(&mut live).await), "leave own");
        assert_eq!(depot.resume(cursor).await, ["Reset"]);
    }
}

#[tokio::test]
async fn departure_resets_before_the_position_passes_it() {
    // The first reader was there before the fields were noted, as after a restart.
    for is_noted in [false, true] {
        let depot = Depot::new(BY_FIELD, false).await;
        depot.put("gone", "anna", 0, 1).await;
        let cursor = if is_noted { depot.leave().await } else { depot.all.changes().await.unwrap().cursor() };
        depot.put("gone", "ben", 0, 1).await;
        depot.leave().await;
        for number in 0..300 {
            depot.put(&format!("own-{number}"), "anna", 0, 1).await;
        }
        // Now the change index has this document only on its second page.
        depot.put("gone", "ben", 1, 1).await;
        assert_eq!(next(&mut depot.own.watch().since(cursor).await.unwrap()).await, LiveEvent::Reset);
    }
}

#[tokio::test]
async fn id_decides_without_any_note() {
    let depot = Depot::new("prefix == auth.name || 'dispatch' in auth.roles", false).await;
    depot.put("anna:1", "", 0, 1).await;
    depot.put("ben:1", "", 0, 1).await;
    let cursor = depot.all.changes().await.unwrap().cursor();
    depot.put("ben:2", "", 0, 1).await;
    depot.all.erase("ben:1").await.unwrap();
    depot.all.delete("anna:1").await.unwrap();
    assert_eq!(depot.resume(cursor).await, ["leave anna:1"]);
}

#[tokio::test]
async fn delete_reaches_a_reader_whose_rule_has_a_costly_pattern_for_the_id() {
    let depot = Depot::new(r"prefix == auth.name && id.matches(r'^[\pL\pN:-]{1,64}$')", false).await;
    depot.put("anna:1", "", 0, 1).await;
    let cursor = depot.leave().await;
    depot.all.delete("anna:1").await.unwrap();
    assert_eq!(depot.resume(cursor).await, ["leave anna:1"]);
}

#[tokio::test]
async fn query_with_a_prefix_names_no_other_ids() {
    let depot = Depot::new(BY_FIELD, true).await;
    let watch = || depot.all.watch().filter(Filter::prefix("a"));
    let mut live = watch().await.unwrap();
    let cursor = until_ready(&mut live).await.1;
    for (id, n) in [("b:1", 0), ("b:1", 1), ("ab:1", 0), ("a:1", 0)] {
        depot.put(id, "", n, LARGE_BYTES).await;
    }
    assert_eq!(words(&next(&mut live).await), "put a:1");
    assert_eq!(until_ready(&mut watch().since(cursor).await.unwrap()).await.0, ["put a:1"]);
}

#[tokio::test]
#[ignore = "extended: many steps"]
async fn reader_with_random_pauses_has_its_documents_and_resets_only_after_a_departure() {
    let mut random = StdRng::seed_from_u64(peat_mesh_testing::seed());
    for has_rows in [false, true] {
        let depot = Depot::new(BY_FIELD, has_rows).await;
        let watch = || depot.own.watch().filter("doc.n % 3 != 1");
        let (mut live, mut cursor, mut is_ready) = (None, None, false);
        let (mut copy, mut drivers) = (BTreeMap::new(), BTreeMap::new());
        let mut ever_own = BTreeSet::from(["end".to_owned()]);
        for round in 0..150 {
            let mut has_departure = false;
            for _ in 0..random.random_range(0..4) {
                // New ids come all the time, so some were never those of the reader.
                let id = (round / 5 + random.random_range(0..6)).to_string();
                let driver = ["anna", "ben", "cleo", ""][random.random_range(0..4)];
                let before = drivers.insert(id.clone(), driver).unwrap_or_default();
                has_departure |= before == "anna" && driver != "anna";
                ever_own.extend((driver == "anna").then(|| id.clone()));
                if !driver.is_empty() {
                    depot
                        .put(
                            &id,
                            driver,
                            random.random_range(0..9),
                            [1, LARGE_BYTES][random.random_range(0..2)],
                        )
                        .await;
                } else if !before.is_empty() {
                    depot.all.delete(&id).await.unwrap();
                }
            }
            depot.put("end", "anna", 3 * round, 1).await;
            while !is_ready || copy.get("end").is_none_or(|end: &Value| end["n"] != 3 * round) {
                if live.is_none() {
                    live = Some(watch().since(cursor).await.unwrap());
                    copy.retain(|_, _| cursor.is_some());
                }
                match next(live.as_mut().unwrap()).await {
                    LiveEvent::Enter(found, None) => {
                        copy.insert(found.doc.key().to_owned(), serde_json::from_str(&found.json).unwrap());
                    }
                    LiveEvent::Enter(found, Some(at)) | LiveEvent::Update(found, at) => {
                        copy.insert(found.doc.key().to_owned(), serde_json::from_str(&found.json).unwrap());
                        cursor = Some(at);
                    }
                    LiveEvent::Leave(doc, at) => {
                        assert!(ever_own.contains(doc.key()), "{doc} was always hidden");
                        copy.remove(doc.key());
                        cursor = Some(at);
                    }
                    LiveEvent::Ready(at) => (cursor, is_ready) = (Some(at), true),
                    event => {
                        assert!(has_departure, "{event:?} in round {round}");
                        (copy, cursor, is_ready) = Default::default();
                    }
                }
                if random.random_ratio(1, 8) {
                    (live, is_ready) = (None, false);
                }
            }
            let fresh = depot.own.list().filter("doc.n % 3 != 1").await.unwrap().documents;
            let fresh =
                BTreeMap::from_iter(fresh.into_iter().map(|it| (it.id().to_owned(), it.into_value())));
            assert!(copy == fresh, "round {round}: {:?} instead of {:?}", copy.keys(), fresh.keys());
        }
    }
}
