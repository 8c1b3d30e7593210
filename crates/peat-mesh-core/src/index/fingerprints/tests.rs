use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::heads::ChangeHash;

fn doc(number: u32) -> DocId {
    DocId::new("c", &format!("d{number}")).unwrap()
}

fn heads(number: u8) -> Heads {
    Heads::new(vec![ChangeHash([number; 32])])
}

#[test]
fn equal_sets_have_equal_fingerprints_whatever_the_order() {
    let mut forward = Fingerprints::default();
    let mut backward = Fingerprints::default();
    for number in 0..1000 {
        forward.set(&doc(number), &heads(number as u8));
        backward.set(&doc(999 - number), &heads(1));
    }
    assert_ne!(forward.summary(), backward.summary());
    for number in 0..1000 {
        backward.set(&doc(number), &heads(number as u8));
    }
    assert_eq!(forward.summary(), backward.summary());
    assert_eq!(forward.len(), 1000);
}

#[test]
fn a_selection_is_like_fingerprints_of_only_these_collections() {
    let names = ["_settings", "a", "b", "c"];
    let all = |names: &[&str]| {
        let mut fingerprints = Fingerprints::default();
        for number in 0..1000 {
            let name = names[number % names.len()];
            fingerprints.set(&DocId::new(name, &format!("{}", number / names.len())).unwrap(), &heads(1));
        }
        fingerprints
    };
    let mut only = Fingerprints::default();
    all(&names).of(&Collections::All).for_each(Prefix::ALL, &mut |entry| {
        if entry.doc().collection() != "c" && entry.doc().collection() != "b" {
            only.set(&entry.doc(), &heads(1));
        }
    });
    let (all, some) = (all(&names), Collections::Only(["a".to_owned()].into()));
    for range in [Prefix::ALL, Prefix::ALL.part(7), Prefix::ALL.part(1).part(2)] {
        assert_eq!(all.of(&some).summary(range), only.of(&Collections::All).summary(range));
    }
    assert_eq!(all.of(&some).summary(Prefix::ALL).count, 500);
    let other = IdHash::of(&"b/1".parse().unwrap());
    assert!(all.of(&some).at(other).is_none() && all.of(&Collections::All).at(other).is_some());
}

#[test]
fn a_prefix_has_sixteen_parts_that_cover_it() {
    let range = Prefix::of(IdHash(0xabcd << 112), 3);
    assert_eq!(format!("{range:?}"), "abc*");
    assert_eq!(format!("{:?}", range.part(0xd)), "abcd*");
    assert!(range.part(0xd).contains(IdHash(0xabcd << 112)));
    assert!(!range.part(0xe).contains(IdHash(0xabcd << 112)));
    let whole = Prefix::of(IdHash(7), 32);
    assert_eq!(whole.part(3), whole);
}

proptest! {
    #[test]
    fn the_tree_agrees_with_a_plain_map(steps in prop::collection::vec((0u32..3_000, 1u8..4), 1..3_000)) {
        let mut fingerprints = Fingerprints::default();
        let mut model = BTreeMap::new();
        for (number, state) in steps {
            fingerprints.set(&doc(number), &heads(state));
            model.insert(IdHash::of(&doc(number)), (doc(number), heads(state)));
        }
        prop_assert_eq!(fingerprints.len(), model.len() as u64);
        let mut rebuilt = Fingerprints::default();
        model.values().for_each(|(doc, heads)| rebuilt.set(doc, heads));
        let (all, again) = (fingerprints.of(&Collections::All), rebuilt.of(&Collections::All));
        for range in [Prefix::ALL, Prefix::ALL.part(3), Prefix::ALL.part(3).part(9), Prefix::of(IdHash(u128::MAX / 3), 5)] {
            prop_assert_eq!(all.summary(range), again.summary(range));
            let mut seen = Vec::new();
            all.for_each(range, &mut |entry| seen.push((entry.position(), entry.doc())));
            let within = model.iter().filter(|(at, _)| range.contains(**at));
            let expected: Vec<_> = within.map(|(at, (doc, _))| (*at, doc.clone())).collect();
            prop_assert_eq!(seen, expected);
        }
        for (position, (doc, heads)) in &model {
            prop_assert_eq!(all.at(*position).map(|entry| entry.doc()), Some(doc.clone()));
            prop_assert_eq!(fingerprints.state(doc), Some(HeadsHash::of(heads)));
        }
    }
}

#[test]
fn removed_documents_leave_no_trace() {
    let [mut all, mut some] = <[Fingerprints; 2]>::default();
    (0..1000).for_each(|number| all.set(&doc(number), &heads(1)));
    (0..50).for_each(|number| some.set(&doc(number), &heads(1)));
    (50..1010).for_each(|number| all.remove(&doc(number)));
    for range in (0..16).map(|part| Prefix::ALL.part(part)).chain([Prefix::ALL]) {
        assert_eq!(all.of(&Collections::All).summary(range), some.of(&Collections::All).summary(range));
    }
    (0..50).for_each(|number| all.remove(&doc(number)));
    assert!(all.is_empty() && !all.has_collection("c"));
}

#[test]
fn documents_whose_hashes_start_alike_stay_apart() {
    let mut starts = BTreeMap::new();
    let earlier = |number| Some([starts.insert(IdHash::of(&doc(number)).0 >> 96, number)?, number]);
    let pair = (0..1_000_000).find_map(earlier).unwrap().map(doc);
    for [first, second] in [pair.clone(), [pair[1].clone(), pair[0].clone()]] {
        let mut fingerprints = Fingerprints::default();
        fingerprints.set(&first, &heads(1));
        assert_eq!(fingerprints.state(&second), None);
        fingerprints.set(&second, &heads(2));
        let (all, mut positions) = (fingerprints.of(&Collections::All), Vec::new());
        all.for_each(Prefix::ALL, &mut |entry| positions.push(entry.position()));
        assert!(positions.is_sorted() && positions.len() == 2);
        assert_eq!(all.summary(Prefix::of(IdHash::of(&first), Prefix::DEPTH_MAX)).count, 1);
        fingerprints.remove(&first);
        assert_eq!(fingerprints.state(&first), None);
        assert_eq!(fingerprints.state(&second), Some(HeadsHash::of(&heads(2))));
    }
}
