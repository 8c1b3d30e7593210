//! The op set gives the same bytes and the same documents as Automerge.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::format::claims::ChunkReader;
use crate::format::columns::put_prefixed;
use crate::forms::op_set::{OpSet, OpSetDocument};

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
    #[ignore = "extended: many cases"]
    fn both_directions_give_the_bytes_of_automerge((earlier, doc) in any_history()) {
        let op_set = OpSet::read(&[doc.save()]).unwrap();
        prop_assert_eq!(op_set.next_changes(&[], usize::MAX, usize::MAX).0, [changes(&doc)]);
        for chunks in [vec![changes(&doc)], vec![earlier.clone(), changes(&doc)], vec![earlier, doc.save()]] {
            prop_assert_eq!(OpSet::fold(&chunks).done(), Some(Some(doc.save())));
        }
    }

    #[test]
    #[ignore = "extended: many cases"]
    fn known_changes_agree_with_automerge((earlier, doc) in any_history(), pick: prop::sample::Index) {
        let before = Document::load([&*earlier], &actor(9)).unwrap();
        let (whole, later) = (changes(&doc), doc.changes_since(before.heads().as_slice(), 0));
        let all: Vec<_> = chunks::split(&whole).unwrap().iter().map(|chunk| whole.slice_ref(chunk.bytes)).collect();
        let (picked, is_equal) = (claimed_heads(&all[pick.index(all.len())]).unwrap(), later.is_empty());
        let addition = |stored: &Bytes, sent| KnownChanges::read(std::slice::from_ref(stored)).unwrap().addition(sent);
        let newest = all.last().unwrap();
        prop_assert_eq!(addition(&doc.save(), &whole), Ok(Addition::Nothing));
        prop_assert_eq!(addition(&earlier, &whole) == Ok(Addition::Nothing), is_equal);
        let looked = |stored: &[Bytes], heads: Heads| {
            let mut known = KnownChanges::read(stored).unwrap();
            known.look_for(heads.as_slice()).unwrap();
            known
        };
        let has_heads = |stored: &[Bytes]| looked(stored, doc.heads()).knows_all(doc.heads().as_slice());
        prop_assert_eq!(has_heads(std::slice::from_ref(&earlier)), earlier == doc.save());
        prop_assert!(has_heads(&[earlier.clone(), whole.clone()]));
        prop_assert_eq!(looked(&[doc.save()], before.heads()).addition(&earlier), Ok(Addition::Nothing));
        let merged = copy(&before, 8).merge(newest).unwrap();
        let expected = match (merged.missing, merged.new.is_empty()) {
            (true, _) => Addition::Missing,
            (_, true) => Addition::Nothing,
            _ => Addition::Chunks(newest.clone()),
        };
        prop_assert_eq!(addition(&earlier, newest), Ok(expected));

        let usual = [vec![earlier.clone()], later].concat();
        let forms = [usual.clone(), all.clone(), vec![earlier.clone(), whole.clone()], vec![earlier, doc.save()]];
        for stored in forms {
            let mut known = KnownChanges::read(&stored).unwrap();
            for have in [&picked, &before.heads()].map(Heads::as_slice) {
                let lacked = doc.changes_since(have, 0);
                match known.changes_after(have, usize::MAX) {
                    Some(found) if stored == usual || stored == all => prop_assert_eq!(found, lacked.concat()),
                    Some(found) => prop_assert!(found.len() >= lacked.concat().len()),
                    None => prop_assert!(stored != all && (stored != usual || have != before.heads().as_slice())),
                }
            }
            let saved = known.look_for(&[ChangeHash([0; 32])]).unwrap();
            prop_assert!(known.knows_all(picked.as_slice()));
            prop_assert_eq!(known.heads(), doc.heads());
            prop_assert_eq!(known.op_set(saved, &stored).unwrap().heads(), doc.heads());
            prop_assert_eq!(known.have().into_iter().collect::<BTreeSet<_>>(), doc.have().into_iter().collect());
        }
    }

    #[test]
    #[ignore = "extended: many cases"]
    fn corrupt_chunks_are_refused_or_read_as_automerge_does(
        (_, doc) in any_history(),
        flips in prop::collection::vec((any::<prop::sample::Index>(), 0..8_u8), 32),
    ) {
        let mut before = doc.changes_since(&[], 0);
        let last = before.pop().unwrap();
        for flip in flips.chunks(1) {
            let saved = corrupt(&doc.automerge.save_nocompress(), flip);
            if let Some(again) = OpSet::read(&[doc.save()]).unwrap().reread(&saved) {
                prop_assert_eq!(again.next_changes(&[], usize::MAX, usize::MAX).0, [changes(&doc)]);
            }
            if let Some(folded) = OpSet::fold(&[saved]).done() {
                prop_assert_eq!(folded, Some(doc.save()));
            }
            let chunks = Bytes::from([&before.concat()[..], &corrupt(&last, flip)].concat());
            if let Some(Some(folded)) = OpSet::fold(std::slice::from_ref(&chunks)).done() {
                prop_assert_eq!(changes(&Document::load([&*folded], &actor(9)).unwrap()), chunks);
            }
        }
    }
}

#[test]
fn a_saved_document_with_leftover_bytes_is_refused() {
    let is_read = |data: &[u8]| {
        let mut chunk = chunks::begin(chunks::ChunkKind::Document, data.len());
        put_prefixed(&mut chunk, data);
        let signed = corrupt(&chunk, &[]);
        let is_read = OpSet::read(std::slice::from_ref(&signed)).is_some();
        assert_eq!(is_read, chunks::load(&signed).is_ok());
        is_read
    };
    let saved = with(1, r#"{"n":1}"#).save();
    let data = ChunkReader(&saved[chunks::FIXED_BYTES..]).prefixed().unwrap();
    assert!(is_read(data));
    assert!(is_read(&data[..data.len() - 1]), "the index of the head is optional");
    assert!(!is_read(&[data, &[0]].concat()));
    assert!(!is_read(&[&[0; 4], data].concat()), "four zeros are an empty document");
}

/// Returns the changes of a document that has more of them than Automerge gets at a time.
fn long_history() -> Vec<Bytes> {
    let mut state = HeadState::default();
    let update = |at: u64| {
        let want = json!({"at": at, "state": at / 1_000});
        state.put(want.as_object().unwrap(), &actor(1), at * 1_000).unwrap()
    };
    (0..15_000).map(update).collect()
}

#[test]
fn a_long_history_merges_with_a_concurrent_edit() {
    let history = long_history();
    let saved = OpSet::fold(&history).done().unwrap().unwrap();
    assert!(chunks::check(&saved).unwrap().needs_op_set());
    let loaded = OpSet::read(std::slice::from_ref(&saved)).unwrap().into_automerge().unwrap();
    assert!(loaded.save() == saved);
    let has = |heads: Heads| {
        let mut known = KnownChanges::read(std::slice::from_ref(&saved)).unwrap();
        known.look_for(heads.as_slice()).unwrap();
        known.knows_all(heads.as_slice())
    };
    assert!(has(claimed_heads(&history[7]).unwrap()));
    assert!(!has(with(2, r#"{"n":1}"#).heads()));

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
fn a_large_change_of_a_peer_becomes_a_saved_document() {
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

/// Makes one write with Automerge and with the op set, and checks that both give the same.
fn write_both(doc: &mut Document, op_set: OpSetDocument, want: &Value, intent: &Intent) -> OpSetDocument {
    let want = want.as_object().unwrap();
    let made = doc.write(want, intent).unwrap().unwrap_or_default();
    let (op_set, new) = op_set.write(want, &doc.actor, intent).unwrap().done().unwrap();
    assert!(new == made, "the changes differ");
    check_op_set(doc, &op_set);
    op_set
}

fn check_op_set(doc: &Document, op_set: &OpSetDocument) {
    assert_eq!((op_set.heads(), op_set.is_deleted()), (doc.heads(), doc.is_deleted()));
    assert!(op_set.to_json() == doc.to_json(), "{:.500?}, not {:.500?}", op_set.to_json(), doc.to_json());
    let sorted = |keys: Vec<UsedKey>| keys.iter().map(|key| format!("{key:?}")).collect::<BTreeSet<_>>();
    assert_eq!(sorted(op_set.used_keys()), sorted(doc.used_keys()));
    // Concurrent changes can be in another order, so this op set is read anew.
    let state = OpSetDocument::load(&[doc.save()]).done().unwrap().to_head_state(&actor(9));
    let read = HeadState::read(&mut copy(doc, 9)).unwrap();
    let [state, read] = [state, read].map(|form| form.map(|mut form| form.pack(&actor(9))));
    assert_eq!(state, read);
}

/// Generates a document whose fields often have the same types, so that they are edited in place and get conflicts.
fn any_similar() -> impl Strategy<Value = Value> {
    let count = || (0..4_i64).prop_map(|count| json!({"$counter": count}));
    let small = move || prop_oneof![(0..3_i64).prop_map(Value::from), count(), any_value()];
    let map = move || prop::collection::btree_map("[a-c]", small(), 0..3).prop_map(|fields| json!(fields));
    let list = prop::collection::vec(prop_oneof![small(), map()], 0..5).prop_map(Value::from);
    let text = "[ab\u{301}🇩🇪\r\n]{0,9}".prop_map(|text| json!({"$text": text}));
    let nested = map().prop_map(|map| json!({"in": map}));
    let field =
        |usual: BoxedStrategy<Value>| prop::option::weighted(0.9, prop_oneof![5 => usual, 1 => small()]);
    [list.boxed(), text.boxed(), nested.boxed(), count().boxed()].map(field).prop_map(|fields| {
        let named = ["list", "text", "map", "count"].into_iter().zip(fields);
        named.filter_map(|(name, value)| Some((name, value?))).collect()
    })
}

proptest! {
    #[test]
    #[ignore = "extended: many cases"]
    fn an_op_set_is_read_changed_and_merged_as_automerge_does(
        steps in prop::collection::vec((0..3_usize, 0..12_usize, any_similar()), 1..24),
    ) {
        let mut docs = [1, 2, 3].map(|number| with(number, r#"{"map":{"in":{}}}"#));
        let mut op_sets = docs.each_ref().map(|doc| OpSetDocument::load(&[doc.save()]).done());
        for ((who, what, want), at) in steps.into_iter().zip(0_u64..) {
            let key = IdempotencyKey::new("", &at.to_le_bytes()).naming(&blake3::hash(b""));
            let intent = Intent { key: (at % 3 == 0).then_some(key), is_relative: what == 11, ..Intent::at(at * 700) };
            let other = docs.get(what % 6).map(|other| if what < 3 { changes(other) } else { other.save() });
            let doc = &mut docs[who];
            let mut op_set = op_sets[who].take().unwrap();
            if let Some(other) = other {
                let merged;
                (op_set, merged) = op_set.merge(&other).done().unwrap();
                prop_assert_eq!(merged.new.is_empty(), doc.merge(&other).unwrap().new.is_empty());
                check_op_set(doc, &op_set);
            }
            op_set = write_both(doc, op_set, &want, &intent);
            match what {
                3 => op_set = write_both(doc, op_set, &want, &intent),
                4 => {
                    let new;
                    (op_set, new) = op_set.write_tombstone(&doc.actor, &intent).done().unwrap();
                    prop_assert_eq!(Some(new), doc.write_tombstone(&intent));
                }
                5 => {
                    let saved = op_set.snapshot().unwrap().unwrap();
                    check_same(doc, &Document::load([&*saved], &actor(9)).unwrap());
                }
                _ => {}
            }
            check_op_set(doc, &op_set);
            op_sets[who] = Some(op_set);
        }
    }

    #[test]
    #[ignore = "extended: many cases"]
    fn an_op_set_shows_the_corrupt_changes_that_it_accepts_as_automerge_does(
        (_, doc) in any_history(),
        flips in prop::collection::vec((any::<prop::sample::Index>(), 0..10_u8), 32),
    ) {
        let mut before = doc.automerge.get_changes(&[]);
        let last = before.iter().rposition(|change| !change.is_empty()).unwrap();
        let last = before.drain(last..).next().unwrap();
        let before: Vec<u8> = before.iter().flat_map(|change| change.raw_bytes()).copied().collect();
        for flip in flips.chunks(1) {
            let chunks = Bytes::from([&before[..], &corrupt(last.raw_bytes(), flip)].concat());
            if let Some(op_set) = OpSetDocument::load(std::slice::from_ref(&chunks)).done() {
                check_op_set(&Document::load([&*chunks], &actor(9)).unwrap(), &op_set);
            }
        }
    }
}

#[test]
fn an_op_set_divides_large_edits_as_automerge_does() {
    let mut doc = with(1, r#"{"list":[1,2],"text":{"$text":"ab"}}"#);
    let mut op_set = OpSetDocument::load(&[doc.save()]).done().unwrap();
    let lines = |word: &str| (0..4_000).map(|number| format!("{word} {number}\n")).collect::<String>();
    let items: Vec<Value> = (0..12_000).map(|number| json!([number, true])).collect();
    let edited = lines("road").replace("road 7", "way").replace("999", "");
    for want in [
        json!({"list": [1, 7, {"items": items}, 8, 2], "text": {"$text": format!("a{}b", lines("road"))}}),
        json!({"list": items, "text": {"$text": edited}}),
        json!({"list": items[100..], "text": {"$text": "closed"}, "new": {"$text": lines("river")}}),
    ] {
        op_set = write_both(&mut doc, op_set, &want, &Intent::at(5_000));
    }
}

#[test]
fn all_forms_replace_a_file_as_automerge_does() {
    let order = |hash: &str| {
        let file = json!({"$blob": hash, "name": "a.pdf", "size": 1, "pages": [1, 2]});
        json!({"report": file, "photos": [{"$blob": hash, "name": "b.jpg"}]})
    };
    let mut doc = with(1, &order("a").to_string());
    let mut op_set = OpSetDocument::load(&[doc.save()]).done().unwrap();
    for want in [order("b"), order("c")] {
        let mut state = HeadState::read(&mut copy(&doc, 9)).unwrap().unwrap();
        op_set = write_both(&mut doc, op_set, &want, &Intent::at(5_000));
        state.put(want.as_object().unwrap(), &actor(1), 5_000).unwrap();
        assert_eq!((state.heads(), state.to_json()), (doc.heads(), want.to_string()));
    }
}

#[test]
fn an_op_set_reports_missing_changes() {
    let mut doc = with(1, r#"{"n":1}"#);
    let op_set = OpSetDocument::load(&[doc.save()]).done().unwrap();
    let [second, third] = [r#"{"n":2}"#, r#"{"n":3}"#].map(|json| put(&mut doc, json).unwrap());
    let (op_set, merged) = op_set.merge(&third).done().unwrap();
    assert_eq!(merged, Merged { missing: true, ..Merged::default() });
    let both = Bytes::from([second, third].concat());
    let (op_set, merged) = op_set.merge(&both).done().unwrap();
    assert_eq!(merged.new, both);
    check_op_set(&doc, &op_set);
}

#[test]
fn an_op_set_leaves_the_texts_of_other_programs_to_automerge() {
    use automerge::transaction::Transactable;

    let mut doc = with(1, r#"{"n":1}"#);
    let mut tx = doc.automerge.transaction();
    let id = tx.put_object(automerge::ROOT, "body", automerge::ObjType::Text).unwrap();
    tx.insert(&id, 0, "word").unwrap();
    tx.insert(&id, 4, 7).unwrap();
    tx.commit();
    let op_set = OpSetDocument::load(&[doc.save()]).done().unwrap();
    check_op_set(&doc, &op_set);
    let written = op_set.write(&object(r#"{"body":{"$text":"words"}}"#), &actor(1), &Intent::at(0));
    assert!(written.unwrap().done().is_none());
}
