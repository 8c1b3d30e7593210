//! Tests that [`HeadState`] creates and reads the same changes as Automerge.

use automerge::{Change, ExpandedChange, ObjType, ScalarValue};

use super::*;
use crate::format::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use crate::limits;

fn single(json: &str) -> ParsedDocument {
    create(&object(json), &actor(1), 1_000).unwrap().unwrap()
}

/// Returns the change that Automerge creates for the same object.
fn by_automerge(object: &Map<String, Value>) -> ParsedDocument {
    let mut doc = new(1);
    let new = doc.put(object, 1_000).unwrap().unwrap();
    ParsedDocument { new, heads: doc.heads(), json: doc.to_json().ok(), plain: None }
}

#[test]
fn every_type_gives_the_change_of_automerge() {
    let json = r#"{"b":{"y":1,"x":{"q":true}},"a":[1,{"k":{"z":null},"c":"s"},[2,3],{"$text":"hé"},[],{}],
        "c":{"$counter":-5},"d":{},"e":{"$text":""},"f":1.5,"g":{"$bytes":"AAEC"},"h":18446744073709551615,
        "i":{"$timestamp":"2026-05-06T07:08:09.123Z"},"j":"","k":-1}"#;
    let made = single(json);
    assert_eq!(made, by_automerge(&object(json)));
    assert_eq!(parse_simple(&made.new), Some(made.clone()));
    let loaded = Document::load([&*made.new], &actor(2)).unwrap();
    assert_eq!((loaded.heads(), loaded.to_json().ok()), (made.heads, made.json));
}

#[test]
fn large_documents_are_snapshots() {
    let large = format!(r#"{{"a":"{}"}}"#, "x".repeat(limits::SINGLE_CHANGE_BYTES_MAX));
    let made = single(&large);
    assert!(made.new.len() < 300);
    let loaded = Document::load([&*made.new], &actor(2)).unwrap();
    assert_eq!((loaded.heads(), loaded.to_json().ok()), (made.heads, made.json));
    assert_eq!(create(&Map::new(), &actor(1), 0), Ok(None));
    let wrong = create(&object(r#"{"a":{"$counter":"x"}}"#), &actor(1), 0);
    assert!(wrong.unwrap_err().to_string().contains("at /a: $counter must be"));
}

#[test]
fn changes_of_any_other_form_are_not_read() {
    type Edit = fn(&mut ExpandedChange);
    fn id(number: u64, by: u8) -> OpId {
        OpId::new(number, &actor(by))
    }
    fn again(change: &mut ExpandedChange, of: usize, edit: impl FnOnce(&mut Op)) {
        let mut op = change.operations[of].clone();
        edit(&mut op);
        change.operations.push(op);
    }
    // Operations: 1 is the list, 2 the map, 3 the text, 4 and 5 the elements, 6 the field, 7 the character.
    let edits: [(&str, Edit); 15] = [
        ("it builds on something", |change| change.deps.push(ChangeHash([1; 32]))),
        ("it is not the first of its actor", |change| change.seq = 2),
        ("its operations begin later", |change| change.start_op = 2.try_into().unwrap()),
        ("it is a tombstone", |change| change.message = Some(TOMBSTONE.to_owned())),
        ("it has more bytes", |change| change.extra_bytes = vec![1]),
        ("a key twice", |change| again(change, 1, |_| {})),
        ("a deletion", |change| again(change, 5, |op| op.action = OpType::Delete)),
        ("an increment", |change| again(change, 5, |op| op.action = OpType::Increment(1))),
        ("a table", |change| change.operations[1].action = OpType::Make(ObjType::Table)),
        ("an object that is not there", |change| change.operations[5].obj = ObjectId::Id(id(9, 1))),
        ("an object of another actor", |change| change.operations[5].obj = ObjectId::Id(id(2, 7))),
        ("a field of a scalar", |change| change.operations[5].obj = ObjectId::Id(id(4, 1))),
        ("an element after one that is not the last", |change| {
            again(change, 4, |op| op.key = Key::Seq(ElementId::Id(id(4, 1))));
        }),
        ("a key in a list", |change| {
            change.operations[4].key = Key::Map("x".into());
            change.operations[4].insert = false;
        }),
        ("two characters in one", |change| {
            change.operations[6].action = OpType::Put(ScalarValue::Str("xy".into()));
        }),
    ];
    let want = value::root(&object(r#"{"a":[1,2],"b":{"c":3},"d":{"$text":"x"}}"#)).unwrap();
    let made =
        parse_simple(&crate::forms::single_change::encode(&want, &actor(1), 0, None).unwrap().change())
            .unwrap();
    for (what, edit) in edits {
        let mut change = Change::try_from(&made.new[..]).unwrap().decode();
        edit(&mut change);
        let forged = Bytes::copy_from_slice(Change::from(change).raw_bytes());
        assert_ne!(forged, made.new, "{what}");
        assert_eq!(parse_simple(&forged), None, "{what}");
    }
}

#[test]
fn a_document_that_is_nested_too_deep_is_not_read() {
    let nested = |levels: usize| {
        let mut content = Value::from(1);
        for _ in 1..levels {
            content = serde_json::json!({ "a": content });
        }
        content
    };
    let deepest = limits::DOCUMENT_DEPTH_LEVELS_MAX + 1;
    let made = create(nested(deepest).as_object().unwrap(), &actor(1), 0).unwrap().unwrap();
    assert!(parse_simple(&made.new).is_some());
    // Adds one more level, as a peer could.
    let mut change = Change::try_from(&made.new[..]).unwrap().decode();
    let last = change.operations.len();
    change.operations[last - 1].action = OpType::Make(ObjType::Map);
    let mut op = change.operations[last - 1].clone();
    op.obj = ObjectId::Id(OpId::new(last as u64, &actor(1)));
    op.action = OpType::Put(ScalarValue::Int(1));
    change.operations.push(op);
    let deeper = Bytes::copy_from_slice(Change::from(change).raw_bytes());
    assert!(parse_simple(&deeper).is_none());
    let mut doc = new(2);
    doc.merge(&deeper).unwrap();
    assert!(matches!(doc.to_json(), Err(DocumentError::TooDeep { .. })));
}
