//! Tests that a reader of any speed misses no document and gets no change twice.

use peat_mesh_core::store::{DocumentChange, Removal};

use super::{Change, Changes};
use crate::rig::{BROADCAST_CHANGES, Rig, doc, within};

async fn open(rig: &Rig, collection: Option<&str>, since: Option<u64>) -> Changes {
    let node = rig.node();
    let request = match collection {
        Some(name) => node.collection::<serde_json::Value>(name).unwrap().changes(),
        None => node.changes(),
    };
    let request = if let Some(seq) = since { request.since_seq(seq) } else { request };
    request.await.unwrap()
}

async fn next(changes: &mut Changes) -> Change {
    within(changes.next()).await.unwrap().expect("the stream has not ended")
}

async fn next_document(changes: &mut Changes) -> DocumentChange {
    match next(changes).await {
        Change::Put(document, _) | Change::Delete(document, _) => document,
        other => panic!("{other:?}"),
    }
}

async fn next_seq(changes: &mut Changes) -> u64 {
    next_document(changes).await.seq
}

#[tokio::test]
async fn stream_without_a_start_has_new_changes_only() {
    let rig = Rig::new();
    rig.put("c/old", 1).await;
    let mut changes = open(&rig, None, None).await;
    assert_eq!(changes.try_next(), None);
    rig.put("c/new", 1).await;
    let Change::Put(change, cursor) = next(&mut changes).await else { panic!("not a write") };
    assert_eq!((change.seq, change.doc, cursor.seq()), (2, doc("c/new"), 2));
}

#[tokio::test]
async fn past_start_gives_newest_changes_then_live_ones() {
    let rig = Rig::new();
    rig.put("c/x", 1).await;
    rig.put("c/y", 1).await;
    rig.put("c/x", 2).await;
    let mut changes = open(&rig, None, Some(0)).await;
    assert_eq!(next_seq(&mut changes).await, 2);
    assert_eq!(next_seq(&mut changes).await, 3);
    rig.delete("c/y").await;
    let Change::Delete(change, _) = next(&mut changes).await else { panic!("not a delete") };
    assert_eq!(change.seq, 4);
}

#[tokio::test]
async fn long_past_is_read_in_pages_during_new_writes() {
    let rig = Rig::new();
    for number in 0..600 {
        rig.put(&format!("c/{number}"), 1).await;
    }
    let mut changes = open(&rig, None, Some(10)).await;
    for seq in 11..=900 {
        assert_eq!(next_seq(&mut changes).await, seq);
        if seq <= 310 {
            rig.put(&format!("d/{seq}"), 1).await;
        }
    }
    assert_eq!(changes.try_next(), None);
}

#[tokio::test]
async fn change_between_subscribing_and_reading_comes_once() {
    let rig = Rig::new();
    rig.put("c/x", 1).await;
    let mut changes = open(&rig, None, Some(0)).await;
    // Committed and broadcast before the first page is read: it is in both.
    rig.put("c/y", 1).await;
    assert_eq!(next_seq(&mut changes).await, 1);
    rig.put("c/z", 1).await;
    assert_eq!(next_seq(&mut changes).await, 2);
    assert_eq!(next_seq(&mut changes).await, 3);
    assert_eq!(changes.try_next(), None);
}

#[tokio::test]
async fn slow_reader_loses_no_document() {
    let rig = Rig::new();
    let mut changes = open(&rig, None, None).await;
    rig.put("c/first", 1).await;
    assert_eq!(next_seq(&mut changes).await, 1);
    let many = u64::try_from(BROADCAST_CHANGES).unwrap() * 3;
    for number in 0..many {
        rig.put(&format!("c/{number}"), 1).await;
    }
    let Change::Skipped(cursor) = next(&mut changes).await else { panic!("the reader is behind") };
    assert_eq!(cursor.seq(), 1);
    for number in 0..many {
        assert_eq!(next_seq(&mut changes).await, number + 2);
    }
    assert_eq!(changes.try_next(), None);
    rig.put("c/last", 1).await;
    assert_eq!(next_seq(&mut changes).await, many + 2);
}

#[tokio::test]
async fn collection_filter_applies_to_past_and_live_changes() {
    let rig = Rig::new();
    rig.put("a/x", 1).await;
    rig.put("b/x", 1).await;
    let mut changes = open(&rig, Some("b"), Some(0)).await;
    assert_eq!(next_seq(&mut changes).await, 2);
    rig.put("a/y", 1).await;
    rig.put("b/y", 1).await;
    assert_eq!(next_seq(&mut changes).await, 4);
    rig.put("a/z", 1).await;
    assert_eq!(changes.try_next(), None);
    assert_eq!(changes.cursor().seq(), 5);
}

#[tokio::test]
async fn start_beyond_the_last_change_resets_the_reader() {
    let rig = Rig::new();
    rig.put("c/x", 1).await;
    let mut changes = open(&rig, None, Some(1_000)).await;
    let Change::Reset(cursor) = next(&mut changes).await else { panic!("no such position") };
    assert_eq!(cursor.seq(), 0);
    assert_eq!(next_seq(&mut changes).await, 1);
}

#[tokio::test]
async fn stream_ends_when_the_node_stops() {
    let rig = Rig::new();
    let mut changes = open(&rig, None, None).await;
    rig.stopping.cancel();
    assert_eq!(within(changes.next()).await.unwrap(), None);
}

#[tokio::test]
async fn saved_cursor_continues_and_one_of_another_store_resets() {
    let rig = Rig::new();
    rig.put("c/x", 1).await;
    let saved = open(&rig, None, None).await.cursor().to_string();
    rig.put("c/y", 1).await;
    let mut changes = rig.node().changes().since(saved.parse::<super::Cursor>().unwrap()).await.unwrap();
    assert_eq!(next_seq(&mut changes).await, 2);
    let other = saved.replacen('0', "1", 1).parse::<super::Cursor>().unwrap();
    let mut changes = rig.node().changes().since(other).await.unwrap();
    assert!(matches!(next(&mut changes).await, Change::Reset(_)));
    assert_eq!(next_seq(&mut changes).await, 1);
}

#[tokio::test]
async fn each_change_comes_with_its_own_document() {
    let rig = Rig::new();
    let mut changes = open(&rig, None, None).await;
    rig.put("c/x", 1).await;
    rig.put("c/x", 2).await;
    for value in [1, 2] {
        let change = next_document(&mut changes).await;
        let document = changes.document().await.unwrap().expect("the document exists");
        assert_eq!(*document.version(), change.version);
        assert_eq!(document.as_str(), format!("{{\"value\":{value}}}"));
    }
    rig.delete("c/x").await;
    next_document(&mut changes).await;
    assert_eq!(changes.document().await.unwrap(), None);
}

#[tokio::test]
async fn reader_that_has_missed_a_forgotten_delete_begins_again() {
    let rig = Rig::new();
    rig.put("c/gone", 1).await;
    rig.put("c/stays", 1).await;
    rig.delete("c/gone").await;
    let early = open(&rig, Some("c"), Some(2)).await;
    let removal = Removal { doc: doc("c/gone"), index: Default::default() };
    rig.node().shared().store().unwrap().remove(&[removal]).unwrap();
    for mut changes in [early, open(&rig, None, Some(2)).await] {
        assert!(matches!(next(&mut changes).await, Change::Reset(_)));
        assert_eq!(next_seq(&mut changes).await, 2);
    }
    assert!(
        !open(&rig, Some("other"), Some(2)).await.is_reset() && !open(&rig, None, Some(3)).await.is_reset()
    );
}

#[tokio::test]
async fn events_that_wait_for_their_reader_have_no_erased_content() {
    let rig = Rig::new();
    let collection = rig.node().collection::<serde_json::Value>("c").unwrap();
    rig.put("c/a", 1).await;
    let mut changes = open(&rig, None, None).await;
    let mut present = collection.watch().without_snapshot().await.unwrap();
    rig.put("c/x", 1).await;
    let mut snapshot = collection.watch().await.unwrap();
    for live in [&mut present, &mut snapshot] {
        live.next().await.unwrap();
    }
    collection.erase("x").await.unwrap();

    assert!(matches!(next(&mut changes).await, Change::Put(..)));
    assert_eq!(changes.document().await.unwrap(), None);
    assert!(matches!(next(&mut changes).await, Change::Delete(..)) && changes.is_erased());
    for mut live in [present, snapshot] {
        let event = loop {
            match within(live.next()).await.unwrap().unwrap() {
                super::LiveEvent::Position(_) => {}
                event => break event,
            }
        };
        assert!(live.is_erased(&event), "{event:?}");
    }
}
