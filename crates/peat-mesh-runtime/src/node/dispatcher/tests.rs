//! Tests that the live queries of one client do not delay others, and that none loses an event.

use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use serde_json::{Value, json};

use crate::rig::{Rig, within};
use crate::{Live, LiveEvent, Node};

/// Returns a filter that all documents of [`put`] match, after many milliseconds for a large one.
fn expensive() -> String {
    let words: Vec<String> = (0..8).map(|number| format!("search(doc.text, 'missing{number}')")).collect();
    format!("!({})", words.join(" || "))
}

async fn watch(node: &Node, filter: &str) -> Live {
    let mut live =
        node.collection::<Value>("c").unwrap().watch().filter(filter).without_snapshot().await.unwrap();
    assert!(matches!(within(live.next()).await.unwrap(), Some(LiveEvent::Ready(_))));
    live
}

async fn next_id(live: &mut Live) -> String {
    loop {
        match within(live.next()).await.unwrap().expect("the stream has not ended") {
            LiveEvent::Enter(document, _) | LiveEvent::Update(document, _) => {
                return document.doc.key().to_owned();
            }
            LiveEvent::Position(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

async fn put(node: &Node, id: &str, words: usize) {
    let document = json!({ "text": "Zürich ".repeat(words) });
    node.collection("c").unwrap().put(id, &document).await.unwrap();
}

#[tokio::test]
async fn expensive_live_queries_of_one_client_delay_no_other() {
    let rig = Rig::new();
    let greedy = rig.node().for_client("greedy");
    let mut streams = Vec::new();
    for _ in 0..20 {
        streams.push(watch(&greedy, &expensive()).await);
    }
    let mut other = watch(&rig.node().for_client("other"), "has(doc.text)").await;

    let ids = ["large", "small-1", "small-2", "small-3"];
    for id in ids {
        put(&rig.node(), id, if id == "large" { 2_000 } else { 1 }).await;
    }
    for id in ids {
        assert_eq!(next_id(&mut other).await, id);
    }
    let last = streams.last_mut().unwrap();
    assert!(last.next().now_or_never().is_none(), "the queries of the greedy client are still being checked");
    // New streams do not wait, either.
    watch(&rig.node().for_client("third"), "true").await;
    for stream in &mut streams {
        for id in ids {
            assert_eq!(next_id(stream).await, id);
        }
    }
}

#[tokio::test]
async fn stream_with_too_many_waiting_changes_misses_no_document() {
    let rig = Rig::new();
    rig.node().shared().live.registry().delayed_bytes_max = Some(64 * 1024);
    let greedy = rig.node().for_client("greedy");
    let mut streams = [watch(&greedy, &expensive()).await, watch(&greedy, &expensive()).await];
    // Together, they are larger than what can wait.
    let ids: Vec<String> = (0..12).map(|number| format!("large-{number}")).collect();
    for id in &ids {
        put(&rig.node(), id, 1_000).await;
    }
    for stream in &mut streams {
        for id in &ids {
            assert_eq!(next_id(stream).await, *id);
        }
    }
}

#[tokio::test]
async fn delayed_client_keeps_its_registration_with_a_large_document() {
    let rig = Rig::new();
    let mut stream = watch(&rig.node(), "has(doc.text)").await;
    rig.node().shared().live.registry().client(None).is_delayed.store(true, Ordering::Relaxed);
    put(&rig.node(), "large", 20_000).await;
    // From the change index, it would come as an update.
    assert!(matches!(within(stream.next()).await.unwrap(), Some(LiveEvent::Enter(..))));
}
