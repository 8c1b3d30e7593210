//! Tests that [`HeadState`] makes and merges changes as Automerge does.

use proptest::prelude::*;

use super::laws::any_object;
use super::*;

fn first(json: &str) -> Bytes {
    create(&object(json), &actor(1), 1_000).unwrap().unwrap().new
}

fn state(chunks: &[Bytes]) -> HeadState {
    HeadState::load(chunks).done().unwrap()
}

/// Checks that Automerge reads the chunks as the same document.
fn check(state: &HeadState, chunks: &[Bytes]) {
    let doc = Document::load(chunks.iter().map(|chunk| &chunk[..]), &actor(9)).unwrap();
    assert_eq!((state.heads(), Ok(state.to_json())), (doc.heads(), doc.to_json()));
    // The saved document has the same changes.
    assert_eq!(copy(&doc, 9).heads(), doc.heads());
}

#[test]
fn fields_are_changed_without_automerge() {
    let steps = [
        r#"{"a":1,"b":{"c":"x","d":{"e":true}},"l":[1,{"k":2}],"t":{"$text":"hi"},"n":{"$counter":3}}"#,
        r#"{"a":2,"b":{"c":"x","d":{"e":true}},"l":[1,{"k":2}],"t":{"$text":"hi"},"n":{"$counter":3}}"#,
        r#"{"a":2,"b":{"c":"y","d":{"e":false,"f":{"g":1}}},"l":[1,{"k":2}],"t":{"$text":"hi"},"n":{"$counter":3}}"#,
        r#"{"b":{"c":"y","d":{"f":{"g":1,"h":[{}]}}},"l":"gone","t":{"$text":"hi"},"n":0}"#,
        r#"{"b":[],"l":{"a":{"$text":""}}}"#,
        r#"{"l":{"a":{"$text":""},"b":{"$bytes":"AAEC"}}}"#,
        "{}",
        r#"{"a":1}"#,
    ];
    let mut chunks = vec![first(steps[0])];
    let (mut one, mut other) = (state(&chunks), state(&chunks));
    for (number, json) in (1..).zip(&steps[1..]) {
        let chunk = one.put(&object(json), &actor(number % 3), 2_000).expect(json);
        assert_eq!(one.to_json(), object_text(json));
        assert_eq!(other.receive(&chunk).as_ref(), Some(&chunk), "{json}");
        assert_eq!(other.receive(&chunk), Some(Bytes::new()));
        assert_eq!((one.heads(), one.to_json()), (other.heads(), other.to_json()));
        assert_eq!(one.put(&object(json), &actor(1), 3_000), Some(Bytes::new()));
        chunks.push(chunk);
        check(&one, &chunks);
        check(&state(&chunks), &chunks);
    }
}

fn object_text(json: &str) -> String {
    Value::Object(object(json)).to_string()
}

#[test]
fn automerge_edits_texts() {
    let before = r#"{"l":[1],"t":{"$text":"a"}}"#;
    for after in [r#"{"l":[1],"t":{"$text":"b"}}"#, r#"{"":1}"#] {
        assert_eq!(state(&[first(before)]).put(&object(after), &actor(1), 0), None, "{after}");
    }
}

#[test]
fn lists_and_counters_are_changed_in_place() {
    let steps = [
        r#"{"at":[8.5,50.25],"n":{"$counter":3},"l":[{"a":1},{"b":[1,2]},"x"]}"#,
        r#"{"at":[8.6,50.5],"n":{"$counter":4},"l":[{"a":1},{"b":[1,3]},"x"]}"#,
        r#"{"at":[8.6,50],"n":{"$counter":-4},"l":[{"a":2},"x"]}"#,
        r#"{"at":[8.7,50.5,1],"n":{"$counter":-4},"l":["x",{"a":2},{"c":[{}]}]}"#,
        r#"{"at":[],"n":{"$counter":0},"l":["y",{"c":[{"d":{"$counter":1}}]}]}"#,
        r#"{"at":[1],"n":{"$counter":9223372036854775807},"l":["y",{"c":[{"d":{"$counter":2}}]}]}"#,
        r#"{"at":[1],"n":{"$counter":-9},"l":"y"}"#,
    ];
    let mut chunks = vec![first(steps[0])];
    let mut one = state(&chunks);
    for json in &steps[1..] {
        let mut full = Document::load(chunks.iter().map(|chunk| &chunk[..]), &actor(1)).unwrap();
        let chunk = one.put(&object(json), &actor(1), 2_000).expect(json);
        assert_eq!(Some(&chunk), put(&mut full, json).as_ref(), "{json}");
        assert_eq!(one.to_json(), object_text(json));
        chunks.push(chunk);
        check(&one, &chunks);
        check(&state(&chunks), &chunks);
    }
}

#[test]
fn automerge_handles_documents_that_need_much_memory() {
    let objects = |count: usize| {
        let fields = (0..count).map(|number| (number.to_string(), serde_json::json!({ "b": 1 })));
        serde_json::json!({ "a": 1, "all": fields.collect::<Map<_, _>>() }).to_string()
    };
    let mut doc = state(&[first(r#"{"a":1}"#)]);
    let empty_bytes = doc.weight_bytes();
    for count in [100, 0, 100] {
        assert!(doc.put(&object(&objects(count)), &actor(1), 0).is_some());
        assert!(doc.weight_bytes() > empty_bytes + 1000 * count);
    }
    assert!(doc.put(&object(r#"{"a":1}"#), &actor(1), 0).is_some());
    assert_eq!(doc.weight_bytes(), empty_bytes);
    assert_eq!(doc.put(&object(&objects(400)), &actor(1), 0), None);
}

#[test]
fn automerge_edits_documents_with_long_actors_or_many_operations() {
    let long = ActorId::from(vec![1; 1000]);
    let change = create(&object(r#"{"a":1}"#), &long, 0).unwrap().unwrap().new;
    assert!(HeadState::load(&[change]).done().is_none());
    let mut doc = new(1);
    let change =
        doc.put(&object(&serde_json::json!({ "a": vec![0; 2000] }).to_string()), 0).unwrap().unwrap();
    assert!(change.len() <= crate::limits::HEAD_STATE_BYTES_MAX);
    assert!(HeadState::load(&[change]).done().is_none());
}

#[test]
fn automerge_merges_concurrent_changes_and_deletions() {
    let start = first(r#"{"a":1}"#);
    let load = |number| Document::load([&start[..]], &actor(number)).unwrap();
    let (mut one, mut other) = (load(2), load(3));
    let (to_two, to_three) = (put(&mut one, r#"{"a":2}"#).unwrap(), put(&mut other, r#"{"a":3}"#).unwrap());
    let mut doc = state(std::slice::from_ref(&start));
    assert_eq!(doc.receive(&to_two), Some(to_two.clone()));
    assert_eq!(doc.receive(&to_three), None);
    assert!(HeadState::load(&[start.clone(), to_two.clone(), to_three]).done().is_none());
    let tombstone = one.delete(3_000).unwrap();
    assert_eq!(state(&[start.clone(), to_two.clone()]).receive(&tombstone), None);
    assert!(HeadState::load(&[start, to_two, tombstone]).done().is_none());
    assert!(HeadState::load(&[]).done().is_none());
}

/// One of two nodes changes a field or everything, deletes the document, or gets the changes of the other.
#[derive(Debug, Clone)]
enum Act {
    Set(usize, String, Value),
    Put(usize, Map<String, Value>),
    Delete(usize),
    Meet,
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let act = prop_oneof![
        6 => (0..2_usize, "[abc]", any_value()).prop_map(|(who, key, value)| Act::Set(who, key, value)),
        1 => (0..2_usize, any_object()).prop_map(|(who, object)| Act::Put(who, object)),
        1 => (0..2_usize).prop_map(Act::Delete),
        4 => Just(Act::Meet),
    ];
    prop::collection::vec(act, 1..16)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn both_forms_of_a_document_make_the_same_changes(acts in acts()) {
        let mut docs = [with(1, r#"{"a":1}"#), new(2)];
        let mut state: Option<HeadState> = None;
        for act in acts {
            let (who, want) = match act {
                Act::Set(who, key, value) => {
                    let mut want = object(&docs[who].to_json().unwrap());
                    want.insert(key, value);
                    (who, want)
                }
                Act::Put(who, want) => (who, want),
                Act::Delete(who) => {
                    docs[who].delete(1_000);
                    continue;
                }
                Act::Meet => {
                    let [one, other] = &mut docs;
                    meet(one, other);
                    continue;
                }
            };
            let before = docs[who].to_json().unwrap();
            // One form has followed the changes, and one is read from the history.
            let known = state.take().filter(|state| state.heads() == docs[who].heads());
            let read = HeadState::read(&mut copy(&docs[who], 9)).unwrap();
            if let (Some(known), Some(read)) = (&known, &read) {
                prop_assert_eq!(known.clone().pack(&actor(9)), read.clone().pack(&actor(9)));
            }
            let made = docs[who].put(&want, 2_000).unwrap().unwrap_or_default();
            for mut form in known.into_iter().chain(read) {
                prop_assert_eq!(form.to_json(), before.clone());
                form = HeadState::unpack(&form.pack(&actor(9)).unwrap()).unwrap();
                let mut other = form.clone();
                if let Some(change) = form.put(&want, &actor(who as u8 + 1), 2_000) {
                    prop_assert_eq!(&change, &made);
                    prop_assert_eq!(form.heads(), docs[who].heads());
                    prop_assert_eq!(form.to_json(), docs[who].to_json().unwrap());
                    if !made.is_empty() {
                        prop_assert_eq!(other.receive(&made), Some(made.clone()));
                    }
                    state = Some(form);
                }
            }
        }
    }

    #[test]
    fn a_corrupt_change_is_merged_as_automerge_merges_it(
        want in any_object(),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let start = first(r#"{"a":1,"b":{"a":true,"b":{}},"c":[1]}"#);
        let Some(change) = state(std::slice::from_ref(&start)).put(&want, &actor(2), 2_000) else {
            return Ok(());
        };
        if change.is_empty() {
            return Ok(());
        }
        let bytes = corrupt(&change, &flips);
        let mut one = state(std::slice::from_ref(&start));
        if let Ok(Some(new)) = crate::panics::caught(|| one.receive(&bytes)) {
            let mut other = Document::load([&start[..]], &actor(3)).unwrap();
            prop_assert_eq!(other.merge(&bytes).unwrap().new, new);
            prop_assert_eq!((other.heads(), other.to_json().unwrap()), (one.heads(), one.to_json()));
        }
    }
}
