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

fn packed(fingerprints: &Fingerprints) -> Vec<u8> {
    let mut bytes = Vec::new();
    fingerprints.pack(&mut |piece| bytes.extend(piece));
    bytes
}

fn unpacked(mut bytes: &[u8]) -> Fingerprints {
    Fingerprints::unpack(&mut |buffer| std::io::Read::read_exact(&mut bytes, buffer).is_ok()).unwrap()
}

fn of_empty_store() -> Fingerprints {
    Fingerprints::load(&crate::store::MemoryStore::default(), &[]).unwrap()
}

/// Checks that the documents of a set look like fingerprints that have no others.
fn assert_has_only(fingerprints: &Fingerprints, set: &Collections, model: &BTreeMap<DocId, Heads>) {
    let mut only = Fingerprints::default();
    model.iter().filter(|(doc, _)| set.has(doc)).for_each(|(doc, heads)| only.set(doc, heads));
    let (scoped, only) = (fingerprints.of(set), only.of(&Collections::All));
    let listed = |documents: ScopedFingerprints<'_>, range| {
        let mut entries = BTreeMap::new();
        documents.for_each(range, &mut |it| assert!(entries.insert(it.doc(), it.state()).is_none()));
        entries
    };
    let around =
        model.keys().take(3).flat_map(|doc| [1, 2, 3, 8, 32].map(|it| Prefix::of(IdHash::of(doc), it)));
    for range in around.chain([Prefix::ALL]) {
        assert_eq!(scoped.summary(range), only.summary(range), "{range:?}");
        assert_eq!(listed(scoped, range), listed(only, range), "{range:?}");
    }
    for doc in model.keys() {
        assert_eq!(scoped.at(IdHash::of(doc)).is_some(), set.has(doc), "{doc}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn prefix_has_its_documents_whenever_it_is_named_and_saved(
        steps in prop::collection::vec((0usize..4, 0u32..1_000, 0u8..6), 1..4_000),
        named_at in prop::array::uniform3(0usize..4_000),
        saved_at in 0usize..4_000,
    ) {
        let sets = ["c/a", "c/ab", "c/b"].map(|name| Collections::parse_with_partitions(name).unwrap());
        let (mut fingerprints, mut model) = (of_empty_store(), BTreeMap::new());
        for (step, (kind, number, state)) in steps.into_iter().enumerate() {
            let start = ["c/a", "c~/a", "c~/ab", "c~/b"][kind];
            let doc: DocId = if number < 9 { start.to_owned() } else { format!("{start}:{number}") }.parse().unwrap();
            if state == 0 {
                fingerprints.remove(&doc);
                model.remove(&doc);
            } else {
                fingerprints.set(&doc, &heads(state));
                model.insert(doc, heads(state));
            }
            fingerprints.add_prefixes(sets.iter().zip(named_at).filter(|(_, at)| *at == step).map(|(set, _)| set));
            if step == saved_at {
                fingerprints = unpacked(&packed(&fingerprints));
            }
        }
        for set in &sets {
            fingerprints.add_prefixes([set]);
            assert_has_only(&fingerprints, set, &model);
        }
    }
}

#[test]
fn prefix_keeps_documents_apart_whose_hashes_start_alike() {
    let doc = |number: u32| DocId::new("c", &format!("a:{number}")).unwrap();
    let mut starts = BTreeMap::new();
    let earlier = |number| Some([starts.insert(IdHash::of(&doc(number)).0 >> 96, number)?, number]);
    let pair = (0..1_000_000).find_map(earlier).unwrap().map(doc);
    let set = Collections::parse_with_partitions("c/a").unwrap();
    let (mut fingerprints, mut model) = (of_empty_store(), BTreeMap::new());
    fingerprints.add_prefixes([&set]);
    for doc in &pair {
        fingerprints.set(doc, &heads(1));
        model.insert(doc.clone(), heads(1));
    }
    assert_has_only(&fingerprints, &set, &model);
    fingerprints.remove(&pair[0]);
    model.remove(&pair[0]);
    assert_has_only(&fingerprints, &set, &model);
}

#[test]
fn prefix_is_found_among_more_others_than_are_remembered_and_in_the_bytes_of_version_0_5() {
    let (mut fingerprints, mut model) = (of_empty_store(), BTreeMap::new());
    for number in 0..5_000 {
        let doc = DocId::new("c", &format!("p{number}:1")).unwrap();
        fingerprints.set(&doc, &heads(1));
        model.insert(doc, heads(1));
    }
    let mut earlier =
        packed(&Fingerprints { partitions: Partitions::default(), ..unpacked(&packed(&fingerprints)) });
    // These bytes end the keyspaces, and say that there are no partitions.
    assert_eq!(earlier.split_off(earlier.len() - 4), [0; 4]);
    let set = Collections::parse_with_partitions("c/p4999").unwrap();
    for mut fingerprints in [fingerprints, unpacked(&earlier)] {
        fingerprints.add_prefixes([&set]);
        assert_has_only(&fingerprints, &set, &model);
    }
}

#[test]
fn loaded_fingerprints_are_those_of_single_writes_whenever_a_prefix_is_named() {
    use crate::write::{DocumentWriter, WriteOp, WriteRequest};
    let store = crate::store::MemoryStore::default();
    let small = (0..3_000).map(|n| format!("{}/v{}:{n}", if n < 50 { "few" } else { "c~" }, n % 13));
    let large = (0..5_000).map(|n| format!("c~/big:{n}"));
    // `v1` has documents of both kinds, and the ids of another prefix sort between its own. `v2` is only named later.
    let odd = ["c/v1:a", "c~/v1", "c~/v1-x:1", "c~/v2", "c~/v1:", "c~/v1:a:b"].map(str::to_owned);
    let puts = small.chain(large).chain(odd);
    let puts =
        puts.map(|doc| WriteRequest::of_client(doc.parse().unwrap(), WriteOp::Put(Default::default())));
    let written =
        DocumentWriter::new(&store, [1; 16]).unwrap().run(&store, puts, crate::latest::CLOCK_MS_MIN);
    let mut model = BTreeMap::from_iter(written.into_iter().map(|it| (it.doc, it.result.unwrap().heads)));
    let [first, later] = ["c/big,c/v1,c/v12,c/absent,few/v1", "c/v2,c/v1-x,few/v3"]
        .map(|names| Collections::parse_with_partitions(names).unwrap());
    let [mut early, mut late] = [&[&first][..], &[]].map(|sets| Fingerprints::load(&store, sets).unwrap());
    assert!(early.partitions.tree("c~", "big").is_some() && late.partitions.tree("c~", "big").is_none());
    for loaded in [&mut early, &mut late] {
        for set in [&Collections::All, &first, &later] {
            loaded.add_prefixes([set]);
            assert_has_only(loaded, set, &model);
        }
    }
    for number in (0..5_000).step_by(3) {
        let [old, new] = [number, number + 5_000].map(|n| format!("c~/big:{n}").parse::<DocId>().unwrap());
        early.remove(&old);
        early.set(&new, &heads(1));
        model.remove(&old);
        model.insert(new, heads(1));
    }
    assert_has_only(&early, &first, &model);
}
