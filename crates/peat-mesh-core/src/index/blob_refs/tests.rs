use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::id::DocId;
use crate::index::Indexes;
use crate::limits::INDEX_KEYS_COUNT_MAX;
use crate::store::{IndexRange, MemoryStore, Store};
use crate::write::{DocumentWriter, WriteOp, WriteRequest};

fn hex(byte: u8) -> String {
    HEXLOWER.encode(&[byte; 32])
}

/// Returns the hashes that the index finds in a JSON text, and whether some were left out.
fn find(json: &str) -> (BTreeSet<[u8; 32]>, bool) {
    let doc = DocId::new("c", "x").unwrap();
    let keys = Indexes::default().keys(&doc, Some(json));
    let changes = keys.since(&Default::default());
    (changes.added.iter().map(|key| (*key.key).try_into().unwrap()).collect(), !keys.truncated.is_empty())
}

fn found(value: &Value) -> Vec<u8> {
    let (hashes, is_truncated) = find(&value.to_string());
    assert!(!is_truncated);
    hashes.iter().map(|hash| hash[0]).collect()
}

#[test]
fn references_are_found_in_objects_and_lists_at_any_depth() {
    let reference = |byte| json!({"$blob": hex(byte), "size": 3, "name": "a.bin", "type": "image/png"});
    assert_eq!(found(&reference(1)), [1]);
    assert_eq!(
        found(&json!({"a": {"b": [0, [reference(2)], {"c": reference(3)}]}, "d": reference(1)})),
        [1, 2, 3]
    );
    let inside = json!({"$blob": hex(1), "preview": {"$blob": hex(2)}});
    assert_eq!(found(&inside), [1, 2]);
    assert_eq!(found(&json!([reference(7), reference(7)])), [7], "each once");
    assert_eq!(found(&json!({"$blob": hex(0xab).to_uppercase()})), [0xab]);
}

#[test]
fn a_blob_member_without_a_hash_is_no_reference() {
    let text = hex(1);
    for wrong in
        [json!(1), json!(null), json!(""), json!(text[1..]), json!(format!("{text}00")), json!([text])]
    {
        assert_eq!(found(&json!({"$blob": wrong})), [0; 0], "{wrong}");
    }
    assert_eq!(found(&json!({"$blob": {"$blob": hex(5)}})), [5], "its value is searched as well");
    assert_eq!(found(&json!({"text": format!("\"$blob\":\"{text}\"")})), [0; 0], "text about a reference");
    assert_eq!(found(&json!({"blob": text, "$blobs": text, "x": "$blob"})), [0; 0]);
    for text in ["", "{", "\"$blob\"", "{\"$blob\":"] {
        assert_eq!(find(text), (BTreeSet::new(), false));
    }
}

#[test]
fn references_over_the_limit_are_left_out_and_reported() {
    let reference = |number: usize| {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_be_bytes());
        json!({"$blob": HEXLOWER.encode(&hash)})
    };
    let mut all: Vec<Value> = (0..INDEX_KEYS_COUNT_MAX).map(reference).collect();
    all.push(reference(0));
    let fits = find(&json!({"all": all}).to_string());
    assert_eq!((fits.0.len(), fits.1), (INDEX_KEYS_COUNT_MAX, false));
    all.push(reference(INDEX_KEYS_COUNT_MAX));
    assert_eq!(find(&json!({"all": all}).to_string()), (fits.0, true));
}

#[test]
fn stored_documents_have_the_same_references() {
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    let object = json!({"é\"": [{"$blob": hex(1), "name": "\u{1}/ü"}], "k": {"$blob": hex(2)}});
    let doc = DocId::new("c", "x").unwrap();
    let work = WriteOp::Put(object.as_object().unwrap().clone());
    writer.run(&store, vec![WriteRequest::of_client(doc.clone(), work)], 0);
    let rows = store.index_rows(NAME, &IndexRange::all(), 10).unwrap();
    assert_eq!(rows.iter().map(|row| row.key[0]).collect::<Vec<_>>(), [1, 2]);
    assert!(rows.iter().all(|row| row.doc == doc));
}

/// Generates JSON with references, and the referenced hashes.
fn documents() -> impl Strategy<Value = (Value, BTreeSet<[u8; 32]>)> {
    let nothing = |value| (value, BTreeSet::new());
    let leaf = prop_oneof![
        any::<i32>().prop_map(move |number| nothing(json!(number))),
        any::<String>().prop_map(move |text| nothing(json!(text))),
        any::<[u8; 32]>()
            .prop_map(|hash| (json!({"$blob": HEXLOWER.encode(&hash), "size": 1}), BTreeSet::from([hash]))),
        "[0-9a-f]{0,63}".prop_map(move |text| nothing(json!({"$blob": text}))),
    ];
    leaf.prop_recursive(5, 48, 6, |inner| {
        let list = vec(inner.clone(), 0..6).prop_map(|items| {
            let (values, hashes): (Vec<_>, Vec<_>) = items.into_iter().unzip();
            (Value::Array(values), hashes.into_iter().flatten().collect())
        });
        let object = btree_map("[a-z$]{0,4}", inner, 0..6).prop_map(|members| {
            let hashes = members.values().flat_map(|(_, hashes)| hashes.clone()).collect();
            (Value::Object(members.into_iter().map(|(key, (value, _))| (key, value)).collect()), hashes)
        });
        prop_oneof![list, object]
    })
}

proptest! {
    #[test]
    fn all_references_are_found_and_nothing_else((value, hashes) in documents()) {
        prop_assert_eq!(find(&value.to_string()).0, hashes);
    }

    #[test]
    fn no_text_leads_to_a_panic(text in ".*") {
        let _ = find(&format!("{{\"$blob\":{text}}}"));
    }
}
