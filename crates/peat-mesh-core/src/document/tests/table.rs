//! The table of changes gives the same bytes and the same documents as Automerge.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::document::table::ChangeTable;

/// Generates the saved document at some moment, and the document after more edits of three replicas.
fn any_history() -> impl Strategy<Value = (Bytes, Document)> {
    let step = (0..3_usize, 0..8_usize, any_value(), "[a-dé]{0,8}", prop::collection::vec(0..4_i64, 0..6));
    (prop::collection::vec(step, 1..16), any::<prop::sample::Index>()).prop_map(|(steps, moment)| {
        let first = with(2, r#"{"text":{"$text":"abc"},"list":[1,2],"count":{"$counter":0}}"#);
        let mut docs = [copy(&first, 3), copy(&first, 1), first];
        let mut saved = Vec::new();
        for ((who, what, value, text, list), at) in steps.into_iter().zip(0..) {
            let key = ["", "a", "b"][what % 3];
            let want =
                json!({key: value, "count": {"$counter": list.len()}, "text": {"$text": text}, "list": list});
            docs[who].put(want.as_object().unwrap(), at % 5 * 1_000).unwrap();
            match docs.get(what).map(changes) {
                Some(other) => _ = docs[who].merge(&other).unwrap(),
                None if what == 3 => _ = docs[who].delete(0),
                None => {}
            }
            saved.push(docs[0].save());
        }
        let [mut doc, others @ ..] = docs;
        others.iter().for_each(|other| _ = doc.merge(&changes(other)).unwrap());
        (moment.get(&saved).clone(), doc)
    })
}

fn changes(doc: &Document) -> Bytes {
    doc.automerge.save_after(&[]).into()
}

proptest! {
    #[test]
    fn both_directions_give_the_bytes_of_automerge((earlier, doc) in any_history()) {
        let table = ChangeTable::read(&[doc.save()]).unwrap();
        prop_assert_eq!(table.next_changes(&[], usize::MAX, usize::MAX).0, [changes(&doc)]);
        prop_assert!(ChangeTable::has_all(&[doc.save()], &earlier));
        prop_assert_eq!(ChangeTable::has_all(std::slice::from_ref(&earlier), &changes(&doc)), earlier == doc.save());
        let heads = doc.heads();
        prop_assert_eq!(ChangeTable::has_changes(std::slice::from_ref(&earlier), heads.as_slice()), Ok(earlier == doc.save()));
        prop_assert_eq!(ChangeTable::has_changes(&[earlier.clone(), changes(&doc)], heads.as_slice()), Ok(true));
        for chunks in [vec![changes(&doc)], vec![earlier.clone(), changes(&doc)], vec![earlier, doc.save()]] {
            prop_assert_eq!(ChangeTable::fold(&chunks), Some(Some(doc.save())));
        }
    }

    #[test]
    fn corrupt_chunks_are_refused_or_read_as_automerge_does(
        (_, doc) in any_history(),
        flips in prop::collection::vec((any::<prop::sample::Index>(), 0..8_u8), 32),
    ) {
        let mut before = doc.changes_since(&[], 0);
        let last = before.pop().unwrap();
        for flip in flips.chunks(1) {
            let saved = corrupt(&doc.automerge.save_nocompress(), flip);
            if let Some(folded) = ChangeTable::fold(&[saved]) {
                prop_assert_eq!(folded, Some(doc.save()));
            }
            let chunks = Bytes::from([&before.concat()[..], &corrupt(&last, flip)].concat());
            if let Some(Some(folded)) = ChangeTable::fold(std::slice::from_ref(&chunks)) {
                prop_assert_eq!(changes(&Document::load([&*folded], &actor(9)).unwrap()), chunks);
            }
        }
    }
}

/// Returns the changes of a document that has more of them than Automerge gets at a time.
fn long_history() -> Vec<Bytes> {
    let mut plain = PlainDocument::default();
    let update = |at: u64| {
        let want = json!({"at": at, "state": at / 1_000});
        plain.put(want.as_object().unwrap(), &actor(1), at * 1_000).unwrap().unwrap()
    };
    (0..15_000).map(update).collect()
}

#[test]
fn a_long_history_merges_with_a_concurrent_edit() {
    let history = long_history();
    let saved = ChangeTable::fold(&history).unwrap().unwrap();
    assert!(chunks::check(&saved).unwrap().needs_table());
    let loaded = ChangeTable::read(std::slice::from_ref(&saved)).unwrap().into_automerge().unwrap();
    assert!(loaded.save() == saved);
    let has = |heads: Heads| ChangeTable::has_changes(std::slice::from_ref(&saved), heads.as_slice());
    assert_eq!(has(claimed_heads(&history[7]).unwrap()), Ok(true));
    assert_eq!(has(with(2, r#"{"n":1}"#).heads()), Ok(false));

    let mut away = Document::load([&*history[0]], &actor(2)).unwrap();
    put(&mut away, r#"{"at":0,"state":0,"name":"A"}"#);
    let merged = away.merge(&saved).unwrap();
    assert!(merged.is_whole && merged.new == away.save());
    check_reads(&away, r#"{"at":14999,"state":14,"name":"A"}"#);
    assert!(away.merge(&saved).unwrap().new.is_empty());
    let version = claimed_heads(&history[14_500]).unwrap().version();
    assert_eq!(away.json_at(&version).unwrap().unwrap(), r#"{"at":14500,"state":14}"#);
}

#[test]
fn a_large_change_of_an_older_node_becomes_a_saved_document() {
    use automerge::transaction::Transactable;

    let mut old = with(1, r#"{"n":1}"#);
    let mut doc = copy(&old, 2);
    put(&mut doc, r#"{"n":2}"#);
    let text = "road closed ".repeat(6_000);
    let mut tx = old.automerge.transaction();
    let id = tx.put_object(automerge::ROOT, "body", automerge::ObjType::Text).unwrap();
    tx.splice_text(&id, 0, 0, &text).unwrap();
    tx.commit();
    let merged = doc.merge(&changes(&old)).unwrap();
    assert!(merged.is_whole && merged.new == doc.save());
    check_reads(&doc, &json!({"n": 2, "body": {"$text": text}}).to_string());
    check_same(&old, &Document::load([&*changes(&old)], &actor(3)).unwrap());
}

#[test]
fn a_history_above_the_memory_is_loaded_in_steps_and_then_refused() {
    let limit = |mib: u64| crate::memory::TEST_BYTES_MAX.set(Some(mib << 20));
    let text = |word: &str| json!({"body": {"$text": word.repeat(40_000)}}).to_string();
    let saved = with(1, &text("closed\n")).snapshot().unwrap();
    let load = || Document::load([&*saved], &actor(2));

    limit(40);
    assert!(!chunks::check(&saved).unwrap().loads_at_once());
    let mut doc = load().unwrap();
    check_reads(&doc, &text("closed\n"));
    assert!(doc.delete(0).is_some());
    assert_eq!(doc.put(&object(&text("opened\n")), 0), Err(DocumentError::Memory { needed_mib: 47 }));

    limit(16);
    assert!(matches!(load(), Err(DocumentError::Memory { .. })));
    assert_eq!(Document::fold(std::slice::from_ref(&saved)), Ok(None));
}
