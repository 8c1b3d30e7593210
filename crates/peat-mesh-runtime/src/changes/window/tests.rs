//! Tests that a window is the page that a query would return.

use std::time::{Duration, Instant};

use futures_util::FutureExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::rig::{Rig, secret, within};
use crate::{Collection, CollectionSettings, Cursor, Live, LiveEvent, Node, Token};

/// What a client makes of the events.
struct Reader {
    live: Live,
    list: Vec<(String, String)>,
    cursor: Option<Cursor>,
    is_ready: bool,
}

impl Reader {
    fn new(live: Live) -> Self {
        Self { live, list: Vec::new(), cursor: None, is_ready: false }
    }

    /// Applies the next event, and returns it in words.
    async fn next(&mut self) -> String {
        let event = loop {
            match within(self.live.next()).await.unwrap().expect("the stream has not ended") {
                LiveEvent::Position(_) => {}
                event => break event,
            }
        };
        let (is_erased, was_ready) = (self.live.is_erased(&event), std::mem::take(&mut self.is_ready));
        let count = self.list.len();
        match &event {
            LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) => {
                let (id, index) = (found.doc.key(), found.index.unwrap());
                self.list.retain(|(other, _)| other != id);
                assert_eq!(self.list.len() == count, matches!(event, LiveEvent::Enter(..)), "{id}");
                self.list.insert(index, (id.to_owned(), found.json.clone()));
                format!("{id} at {index}")
            }
            LiveEvent::Leave(doc, _) => {
                self.list.retain(|(other, _)| other != doc.key());
                assert!(self.list.len() < count || is_erased, "{doc} was not in the list");
                self.is_ready = was_ready && self.list.len() == count;
                format!("{} {}", doc.key(), if is_erased { "erased" } else { "leaves" })
            }
            LiveEvent::Ready(cursor) => {
                (self.cursor, self.is_ready) = (Some(*cursor), true);
                "ready".to_owned()
            }
            _ => {
                self.list.clear();
                "reset".to_owned()
            }
        }
    }

    async fn group(&mut self) -> Vec<String> {
        let mut events = vec![self.next().await];
        while events.last().is_some_and(|last| last != "ready") {
            events.push(self.next().await);
        }
        events
    }
}

async fn top_two(rig: &Rig) -> (Collection<Value>, Reader) {
    for (id, value) in [("c/a", 1), ("c/b", 2), ("c/c", 3)] {
        rig.put(id, value).await;
    }
    let collection = rig.node().collection::<Value>("c").unwrap();
    let mut reader = Reader::new(collection.watch().order("-doc.value").limit(2).await.unwrap());
    assert_eq!(reader.group().await, ["c at 0", "b at 1", "ready"]);
    (collection, reader)
}

#[tokio::test]
async fn documents_push_each_other_out_and_move_up() {
    let rig = Rig::new();
    let (collection, mut reader) = top_two(&rig).await;
    rig.put("c/d", 9).await;
    assert_eq!(reader.group().await, ["b leaves", "d at 0", "ready"]);
    rig.put("c/c", 10).await;
    assert_eq!(reader.group().await, ["c at 0", "ready"]);
    rig.delete("c/c").await;
    assert_eq!(reader.group().await, ["c leaves", "b at 1", "ready"]);
    // Only the erased document gets the flag, also if it is outside the window.
    collection.erase("a").await.unwrap();
    assert_eq!(reader.next().await, "a erased");
    rig.put("c/e", 5).await;
    assert_eq!(reader.group().await, ["b leaves", "e at 1", "ready"]);
}

#[tokio::test]
async fn document_that_changes_after_the_page_was_read_gets_the_place_of_its_content() {
    let rig = Rig::new();
    let (_, mut reader) = top_two(&rig).await;
    rig.put("c/d", 9).await;
    assert_eq!(reader.next().await, "b leaves");
    rig.put("c/d", 0).await;
    assert_eq!(reader.group().await, ["d at 1", "ready"]);
    assert_eq!(reader.group().await, ["d leaves", "b at 1", "ready"]);
}

#[tokio::test]
async fn change_behind_the_window_causes_no_read() {
    let rig = Rig::new();
    let (collection, mut reader) = top_two(&rig).await;
    let window =
        |reader: &Reader| reader.live.window.as_ref().map(|window| (window.read_seq, window.is_stale));
    let before = window(&reader);
    rig.put("c/a", 0).await;
    rig.put("c/z", 2).await;
    collection.erase("a").await.unwrap();
    assert_eq!(reader.next().await, "a erased");
    assert_eq!(window(&reader), before);
}

#[tokio::test]
async fn window_that_waits_for_its_turn_holds_up_no_other_client() {
    let rig = Rig::new();
    let busy = rig.node().for_client("busy");
    let mut waiting = Reader::new(busy.collection::<Value>("c").unwrap().watch().limit(1).await.unwrap());
    let turns = Vec::from_iter(std::iter::from_fn(|| busy.turn().now_or_never()).take(100));
    assert!(waiting.live.next().now_or_never().is_none());
    let (_, mut other) = top_two(&rig).await;
    rig.put("c/d", 9).await;
    assert_eq!(other.group().await, ["b leaves", "d at 0", "ready"]);
    drop(turns);
    assert_eq!(waiting.group().await, ["a at 0", "ready"]);
}

#[tokio::test]
async fn window_larger_than_one_page_of_the_store_is_whole() {
    let rig = Rig::new();
    let collection = rig.node().collection::<Value>("c").unwrap();
    collection.configure(CollectionSettings::latest()).await.unwrap();
    let bytes = 500_000;
    let count = peat_mesh_core::limits::PAGE_JSON_BYTES_TARGET / bytes + 3;
    for n in 0..=count {
        collection.put(&n.to_string(), &json!({ "n": n, "note": "x".repeat(bytes) })).await.unwrap();
    }
    let mut reader = Reader::new(collection.watch().order("-doc.n").limit(count).await.unwrap());
    let expected = (0..count).map(|index| format!("{} at {index}", count - index));
    assert_eq!(reader.group().await, Vec::from_iter(expected.chain(["ready".to_owned()])));
}

/// Makes one random change, mostly to a document.
async fn change(all: &Collection<Value>, has_rows: bool, random: &mut StdRng) {
    let id = format!("{}:{}", ["a", "b"][random.random_range(0..2)], random.random_range(0..7));
    let ranks = [json!(1), json!(2), json!(2.5), json!(3), json!(7), json!("7"), json!([1]), json!(null)];
    let mut document = json!({
        "driver": if random.random_ratio(3, 4) { "anna" } else { "ben" },
        "open": random.random_ratio(4, 5),
        "note": "x".repeat([1, 2, 6_000][random.random_range(0..3)]),
    });
    if let Some(rank) = ranks.get(random.random_range(0..=ranks.len())) {
        document["rank"] = rank.clone();
    }
    let exists = all.get(&id).await.unwrap().is_some();
    match random.random_range(0..24) {
        0..3 if exists => _ = all.delete(&id).await.unwrap(),
        3 if exists => _ = all.erase(&id).await.unwrap(),
        4 => {
            let rule = ["doc.driver == auth.name", "prefix == 'a'", "true"][random.random_range(0..3)];
            all.set_rule(&json!({ "read": rule })).await.unwrap();
        }
        // This one is never deleted, because it can expire at any time.
        5 if has_rows => _ = all.put("a:short", &document).ttl(Duration::from_secs(1)).await.unwrap(),
        _ => _ = all.put(&id, &document).await.unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: many steps"]
async fn window_equals_a_fresh_query_after_each_random_step() {
    let mut random = StdRng::seed_from_u64(peat_mesh_testing::seed());
    let folder = tempfile::tempdir().unwrap();
    let builder = Node::builder("depot", secret()).data_dir(folder.path());
    let node = builder.bind([127, 0, 0, 1].into()).discovery([]).start().await.unwrap();
    // A new node admits other clients than admins only when it is ready.
    within(async {
        while !node.has_settings() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let anna = node.on_behalf_of(Token::new("anna", "read=*".parse().unwrap()).unwrap().principal().into());
    let queries = [
        ("-doc.rank", 3, "true"),
        ("doc.rank,-id", 5, "doc.open"),
        ("id", 2, "prefix == 'a'"),
        ("-id", 20, "true"),
    ];
    for (name, has_rows) in [("documents", false), ("rows", true)] {
        let (all, own) = (node.collection::<Value>(name).unwrap(), anna.collection::<Value>(name).unwrap());
        if has_rows {
            all.configure(CollectionSettings::latest()).await.unwrap();
        }
        all.set_rule(&json!({ "read": "doc.driver == auth.name" })).await.unwrap();
        let mut readers = Vec::new();
        for (order, limit, filter) in queries {
            readers.push(Reader::new(own.watch().filter(filter).order(order).limit(limit).await.unwrap()));
        }
        for step in 0..=100 {
            for _ in 0..random.random_range(1..4) {
                change(&all, has_rows, &mut random).await;
            }
            // The last step is an expiry.
            while step == 100 && all.get("a:short").await.unwrap().is_some() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            for (reader, (order, limit, filter)) in readers.iter_mut().zip(queries) {
                if reader.cursor.is_some() && random.random_ratio(1, 20) {
                    reader.live = own
                        .watch()
                        .filter(filter)
                        .order(order)
                        .limit(limit)
                        .since(reader.cursor)
                        .await
                        .unwrap();
                    reader.is_ready = false;
                }
                let deadline = Instant::now() + Duration::from_secs(60);
                loop {
                    let fresh =
                        own.list_json().filter(filter).order(order).limit(limit).await.unwrap().documents;
                    let fresh = Vec::from_iter(fresh.iter().map(|it| (it.id().to_owned(), it.to_string())));
                    if reader.is_ready && reader.list == fresh {
                        break;
                    }
                    assert!(Instant::now() < deadline, "{name}, {order}, step {step}: the list stays wrong");
                    // An expiry can make the list right without an event.
                    let _ = tokio::time::timeout(Duration::from_secs(5), reader.next()).await;
                    assert!(reader.list.len() <= limit, "{name}, {order}, step {step}");
                }
            }
        }
    }
    node.shutdown().await;
}
