//! Each form of a document keeps the authors, and makes the same bytes as Automerge.

use bytes::Bytes;
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use crate::forms::head_state::HeadState;
use crate::forms::single_change;
use crate::{ActorId, Author, Document, EditableDocument, IdempotencyKey, Intent, OpSet, Thresholds};

fn by(name: &str) -> Intent {
    Intent { by: Author::new(name), ..Intent::at(7_000) }
}

fn content(value: Value) -> Map<String, Value> {
    Map::from_iter([("value".to_owned(), value)])
}

fn authors(chunks: &[u8]) -> Vec<Option<Author>> {
    let mut document = Document::load([chunks], &ActorId::from([0; 16])).unwrap();
    document.history(None, 100).unwrap().into_iter().rev().map(|change| change.by).collect()
}

#[test]
fn writes_with_authors_need_no_automerge() {
    let actor = ActorId::from([1; 16]);
    for value in [json!(1), json!([1, 2]), json!("large ".repeat(50_000))] {
        let (mut full, first) = (Document::new(&actor), content(value));
        full.write(&first, &by("anna")).unwrap();
        let created =
            EditableDocument::create(Thresholds::DEFAULT, &first, &actor, &by("anna")).unwrap().unwrap();
        assert_eq!(created.heads, full.heads());
        assert_eq!(single_change::decode(&created.new).as_ref(), Some(&created));
        assert_eq!(authors(&created.new), [Author::new("anna")]);
        assert_eq!(Author::of_newest(&created.new), Author::new("anna"));
        if first["value"].is_string() {
            continue;
        }
        let mut state = HeadState::load(&[created.new]).done().unwrap();
        let mut peer = state.clone();
        for next in [json!(2), json!([3])].map(content) {
            let change = state.put_with(&next, &actor, &by("ben")).unwrap();
            assert_eq!(full.write(&next, &by("ben")).unwrap().unwrap(), change);
            assert_eq!(peer.receive(&change), Some(change));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn any_name_survives_saving_and_folding(
        writes in prop::collection::vec(("|anna|a next key=00|%20 %25|\\PC{1,60}", 0..3, any::<bool>()), 1..12),
    ) {
        let mut document = Document::new(&ActorId::from([0xff; 16]));
        let mut peer = Document::new(&ActorId::from([2; 16]));
        let (mut changes, mut wanted): (Vec<Bytes>, _) = (Vec::new(), Vec::new());
        for (number, (name, kind, has_key)) in writes.iter().enumerate() {
            let key = IdempotencyKey::new(name, &number.to_le_bytes()).naming(&blake3::hash(b""));
            let intent = Intent { key: has_key.then_some(key), ..by(name) };
            let change = match kind {
                0 if !document.is_deleted() => document.write_tombstone(&intent),
                1 => document.write(&content(json!([number])), &intent).unwrap(),
                _ => document.write(&content(json!(number)), &intent).unwrap(),
            };
            let change = change.unwrap();
            peer.merge(&change).unwrap();
            prop_assert_eq!(&Author::of_newest(&change), &intent.by);
            prop_assert_eq!(&Author::of_newest(&peer.save()), &intent.by);
            changes.push(change);
            wanted.push(intent.by);
        }
        let folded = OpSet::fold(&changes).done().unwrap().unwrap();
        prop_assert_eq!(Some(Author::of_newest(&folded)), wanted.last().cloned());
        prop_assert_eq!(authors(&folded), wanted);
        prop_assert_eq!(peer.used_keys().len(), writes.iter().filter(|write| write.2).count());
    }
}
