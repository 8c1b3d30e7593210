//! Tests that the first change of a document is written and read without Automerge as Automerge does it.

use automerge::transaction::Transactable;
use automerge::{Change, ObjType, ScalarValue};
use proptest::prelude::*;

use super::hostile::{document, run};
use super::*;
use crate::forms::full::options;
use crate::forms::single_change::{SingleChange, decode, encode};
use crate::limits;

const NOW_MS: u64 = 1_700_000_000_000;

fn written(object: &Map<String, Value>) -> Option<SingleChange> {
    encode(&value::root(object).unwrap(), &actor(1), NOW_MS, None)
}

/// Returns a document with this content, which Automerge has written in one change.
fn by_automerge(object: &Map<String, Value>) -> Document {
    let mut doc = new(1);
    let mut tx = doc.automerge.transaction();
    tx.init_root_from_hydrate(&value::automerge_map(&value::root(object).unwrap())).unwrap();
    if tx.commit_with(options(NOW_MS)).0.is_none() {
        doc.automerge.empty_commit(options(NOW_MS));
    }
    doc
}

/// Checks that both ways give the same document.
#[track_caller]
fn check(object: &Map<String, Value>) {
    let (single, doc) = (written(object).unwrap(), by_automerge(object));
    let change = Bytes::from(all(&doc));
    assert_eq!(single.change(), change);
    assert_eq!(single.heads(), doc.heads());
    let saved = single.save();
    assert_eq!(saved, doc.save());
    for chunk in [change, saved] {
        chunks::check(&chunk).unwrap();
        let read = decode(&chunk).unwrap();
        let (heads, json) = (doc.heads(), doc.to_json().ok());
        assert_eq!(read, ParsedDocument { heads, json, new: chunk.clone(), plain: None });
        let mut other = new(2);
        other.merge(&chunk).unwrap();
        check_same(&doc, &other);
    }
}

#[test]
fn every_type_is_written_as_by_automerge() {
    for json in [
        "{}",
        r#"{"":1}"#,
        r#"{"a":1}"#,
        r#"{"b":{"y":1,"x":{"q":true}},"a":[1,{"k":{"z":null},"c":"s"},[2,3],{"$text":"hé"},[],{}],
        "c":{"$counter":-5},"d":{},"e":{"$text":""},"f":1.5,"g":{"$bytes":"AAEC"},"h":18446744073709551615,
        "i":{"$timestamp":"2026-05-06T07:08:09.123Z"},"j":"","k":-1,"🦊":"🦊","":{"":[{"$text":"🦊é-"}]}}"#,
        r#"{"a":[[[[1],[]],[]],{"$text":"x"},{"$text":"xy"},{"$text":"xyz"}],"b":[{"$text":""}]}"#,
        r#"{"a":[1],"b":[2],"c":[3],"d":{"e":"f"}}"#,
    ] {
        check(&object(json));
    }
}

#[test]
fn saved_document_keeps_its_format() {
    let object = object(r#"{"a":[1,true,{"$text":"hé"}],"b":{"c":"d"}}"#);
    check(&object);
    let golden = "856f4a83357a264700b8010110010101010101010101010101010101010101d2e85da2020bd5951905f36b3ad675bef51903c3\
        0b2b418d7dec8d033f7340060102030213022306400256020c010402081108130b150c2102230234044209560a57058001027f007f017f08\
        7f80e2cfaa067f007f0700020600000203017f0202050003020000027f0000027d00030100017e7c077e0161016200037f01630002080008\
        01020301027e020002017f04030102007d14020002167f26016468c3a9080000";
    assert_eq!(data_encoding::HEXLOWER.encode(&written(&object).unwrap().save()), golden);
}

#[test]
fn document_with_many_more_operations_than_bytes_is_not_deflated() {
    let text = serde_json::json!({ "a": { "$text": "x".repeat(600_000) } });
    let single = written(text.as_object().unwrap()).unwrap();
    let saved = single.save();
    assert!(saved.len() > 600_000);
    chunks::check(&saved).unwrap();
    assert_eq!(decode(&saved).unwrap().heads, single.heads());
}

#[test]
fn change_that_nodes_refuse_is_not_written() {
    let is_written =
        |list: Vec<Value>| written(serde_json::json!({ "list": list }).as_object().unwrap()).is_some();
    assert!(is_written(vec![Value::Null; 50_000]));
    assert!(!is_written(vec![Value::Null; 70_000]));
    // Each key counts as often as it is used.
    let long_key = serde_json::json!({ "x".repeat(1 << 10): "y" });
    assert!(!is_written(vec![long_key; 1 << 16]));
}

/// Checks that a chunk is not read, or is read as Automerge reads it. Returns whether it is read.
fn check_read(chunk: &Bytes) -> bool {
    let Some(read) = decode(chunk) else { return false };
    let mut doc = new(2);
    let merged = doc.merge(chunk).unwrap();
    assert!(!merged.missing);
    assert_eq!((doc.heads(), doc.to_json().ok()), (read.heads, read.json));
    check_same(&copy(&doc, 3), &doc);
    true
}

#[test]
fn documents_with_other_operations_are_not_read() {
    let mut twice = with(1, r#"{"a":1}"#);
    put(&mut twice, r#"{"a":2}"#);
    let mut deleted = with(1, r#"{"a":1}"#);
    deleted.delete(1).unwrap();
    for doc in [&twice, &deleted] {
        assert_eq!(decode(&doc.save()), None);
        assert_eq!(decode(&all(doc).into()), None);
        assert_eq!(decode(&doc.changes_since(&[], 1)[1]), None);
    }
    let mut tombstone = new(1);
    tombstone.automerge.empty_commit(options(0).with_message(TOMBSTONE));
    assert_eq!(decode(&tombstone.save()), None);

    type Edit = fn(&mut automerge::transaction::Transaction<'_>);
    let edits: [(&str, Edit); 8] = [
        ("keys in another order", |tx| {
            tx.put(automerge::ROOT, "b", 1).unwrap();
            tx.put(automerge::ROOT, "a", 1).unwrap();
        }),
        ("an object before the next field", |tx| {
            let map = tx.put_object(automerge::ROOT, "a", ObjType::Map).unwrap();
            tx.put(map, "x", 1).unwrap();
            tx.put(automerge::ROOT, "b", 1).unwrap();
        }),
        ("a value that was replaced", |tx| {
            tx.put(automerge::ROOT, "a", 1).unwrap();
            tx.put(automerge::ROOT, "a", 2).unwrap();
        }),
        ("elements in another order", |tx| {
            let list = tx.put_object(automerge::ROOT, "a", ObjType::List).unwrap();
            tx.insert(&list, 0, 1).unwrap();
            tx.insert(&list, 0, 2).unwrap();
        }),
        ("a deleted element", |tx| {
            let list = tx.put_object(automerge::ROOT, "a", ObjType::List).unwrap();
            tx.insert(&list, 0, 1).unwrap();
            tx.delete(&list, 0).unwrap();
        }),
        ("a counter that was increased", |tx| {
            tx.put(automerge::ROOT, "a", ScalarValue::counter(1)).unwrap();
            tx.increment(automerge::ROOT, "a", 1).unwrap();
        }),
        ("an unknown type", |tx| {
            tx.put(automerge::ROOT, "a", ScalarValue::Unknown { type_code: 12, bytes: vec![1] }).unwrap();
        }),
        ("a reserved key", |tx| {
            tx.put(automerge::ROOT, "$serde_json::private::Number", "1").unwrap();
        }),
    ];
    for (what, edit) in edits {
        let mut doc = new(1);
        let mut tx = doc.automerge.transaction();
        edit(&mut tx);
        tx.commit();
        assert_eq!(decode(&doc.save()), None, "{what}");
        assert_eq!(decode(&all(&doc).into()), None, "{what}");
    }
}

#[test]
fn values_that_only_other_programs_write_are_read_as_by_automerge() {
    let mut doc = new(1);
    let mut tx = doc.automerge.transaction();
    tx.put(automerge::ROOT, "a", f64::NAN).unwrap();
    tx.put(automerge::ROOT, "b", f64::NEG_INFINITY).unwrap();
    tx.put(automerge::ROOT, "c", 7_u64).unwrap();
    tx.put(automerge::ROOT, "d", ScalarValue::Timestamp(i64::MIN)).unwrap();
    tx.commit();
    assert!(check_read(&doc.save()) && check_read(&all(&doc).into()));
}

#[test]
fn document_that_is_nested_too_deep_is_left_to_automerge() {
    let nested = |levels: usize| {
        let mut doc = new(1);
        let mut tx = doc.automerge.transaction();
        let mut parent = automerge::ROOT;
        for _ in 1..levels {
            parent = tx.put_object(parent, "a", ObjType::Map).unwrap();
        }
        tx.put_object(parent, "a", ObjType::Text).unwrap();
        tx.commit();
        doc.save()
    };
    assert!(check_read(&nested(limits::DOCUMENT_DEPTH_LEVELS_MAX)));
    assert_eq!(decode(&nested(limits::DOCUMENT_DEPTH_LEVELS_MAX + 1)), None);
}

#[test]
fn chunk_that_claims_too_much_is_not_read() {
    let many = 1_i64 << 62;
    let operations = [(0x42, run(many, &[1])), (0x56, run(many, &[0]))];
    let changes = [(0x01, run(1, &[0])), (0x03, run(1, &[1])), (0x23, run(1, &[0]))];
    assert_eq!(decode(&document(1, &changes, &operations).into()), None);
}

/// Generates an object with any keys, and lists and texts that are long enough for compressed columns.
fn any_document() -> impl Strategy<Value = Map<String, Value>> {
    let key = prop_oneof!["[a-c]{0,2}", any::<String>()];
    let text = "[ab 🦊é]{0,700}".prop_map(|text| serde_json::json!({ "$text": text }));
    let value = prop_oneof![
        6 => any_value(),
        1 => text,
        1 => (any_value(), 0..200_usize).prop_map(|(value, count)| vec![value; count].into()),
        1 => prop::collection::vec(any::<i32>(), 0..400).prop_map(Value::from),
    ];
    prop::collection::vec((key, value), 0..8).prop_map(|fields| fields.into_iter().collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    #[ignore = "extended: many cases"]
    fn any_document_is_written_as_by_automerge(object in any_document()) {
        check(&object);
    }

    #[test]
    #[ignore = "extended: many cases"]
    fn corrupt_chunks_are_read_as_by_automerge(
        object in any_document(),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let doc = by_automerge(&object);
        let change = corrupt(&all(&doc), &flips);
        check_read(&change);
        for saved in [doc.save(), doc.automerge.save_nocompress().into()] {
            check_read(&corrupt(&saved, &flips));
        }
        // A document whose change is valid, but different.
        let mut other = new(2);
        if other.merge(&change).is_ok() {
            check_read(&other.save());
        }
    }

    #[test]
    fn other_operations_are_read_as_by_automerge(
        object in any_document(),
        edits in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0..8_u8), 1..3),
    ) {
        let mut change = Change::try_from(&all(&by_automerge(&object))[..]).unwrap().decode();
        for (one, other, what) in edits {
            if change.operations.is_empty() {
                break;
            }
            let one = one.index(change.operations.len());
            let other = change.operations[other.index(change.operations.len())].clone();
            let op = &mut change.operations[one];
            match what {
                0 => op.key = other.key,
                1 => op.obj = other.obj,
                2 => op.action = other.action,
                3 => op.insert = !op.insert,
                4 => change.operations.insert(one, other),
                5 => _ = change.operations.remove(one),
                6 => change.operations.push(other),
                _ => change.operations.swap(one, 0),
            }
        }
        let chunk = Bytes::copy_from_slice(Change::from(change).raw_bytes());
        check_read(&chunk);
        let mut doc = new(2);
        if doc.merge(&chunk).is_ok() {
            check_read(&doc.save());
        }
    }
}
