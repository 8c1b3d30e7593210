//! Each plan returns what a scan returns: for any order, page size and count, also while documents and indexes change.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::query::datum::Datum;
use crate::store::Direction;

/// Repeats fields, so that several conditions often concern the same one.
const FIELDS: [&str; 9] =
    ["doc.a", "doc.a", "doc.a", "doc.b", "doc.b", "doc.c", "doc.a.a", "timestamp(doc.a.a)", "fold(doc.c)"];
const INDEXES: [&[&str]; 11] = [
    &["doc.a"],
    &["doc.b"],
    &["doc.a", "doc.b"],
    &["doc.b", "doc.c"],
    &["doc.a", "doc.b", "doc.c"],
    &["doc.c", "doc.a"],
    &["doc.a.a", "doc.b"],
    &["doc.b", "doc.a.a"],
    &["timestamp(doc.a.a)"],
    &["fold(doc.c)"],
    &["fold(doc.a.a)"],
];

/// Has few different values, so that conditions match and orders have ties.
fn scalar() -> impl Strategy<Value = Value> + Clone {
    // An index truncates texts at 60 bytes, an order at 128, and a zero takes two bytes of a key.
    let long = (select(vec!["x", "\0"]), select(vec![59, 60, 127, 128]), "[ab]{0,2}");
    prop_oneof![
        8 => (0..3_i64).prop_map(Value::from),
        2 => "[abÄ\0]{0,2}".prop_map(Value::from),
        2 => long.prop_map(|(letter, count, end)| (letter.repeat(count) + &end).into()),
        2 => select(vec![Value::Null, json!(true), json!(true), json!(false), json!(1.0), json!(-0.5), json!(u64::MAX)]),
        1 => (0..2_i64).prop_map(|ms| json!({"$timestamp": print_moment(ms)})),
        1 => (0..2_i64).prop_map(|ms| print_moment(ms).into()),
    ]
}

/// With `has_lists`, counts cannot come from an index.
fn document(has_lists: bool) -> impl Strategy<Value = Value> {
    let inner = prop_oneof![4 => scalar(), 1 => vec(scalar(), 0..3).prop_map(Value::from)];
    let object = inner.prop_map(|a| json!({ "a": a })).boxed();
    let line =
        prop_oneof![6 => object.clone(), 1 => scalar(), 1 => vec(object.clone(), 0..2).prop_map(Value::from)];
    let odd = prop_oneof![
        4 => vec(scalar(), 0..3).prop_map(Value::from),
        4 => vec(line, 1..4).prop_map(Value::from),
        3 => object,
        1 => select(vec![json!({}), json!({"$counter": 1})]),
        // More keys than an index has for one document.
        1 => select(vec![Value::from_iter(0..70), (0..70).map(|a| json!({ "a": a })).collect()]),
    ];
    let member = (scalar(), odd, 0..8).prop_map(move |(scalar, odd, kind)| match kind {
        0 => None,
        1 | 2 if has_lists => Some(odd),
        _ => Some(scalar),
    });
    vec(member, 3).prop_map(|members| {
        let named = ["a", "b", "c"].into_iter().zip(members);
        Value::Object(named.filter_map(|(name, value)| Some((name.to_owned(), value?))).collect())
    })
}

fn id() -> impl Strategy<Value = String> + Clone {
    "(p|p-|p0|pq|q)(:[0-9]?)?"
}

fn constant() -> BoxedStrategy<String> {
    let constant = scalar().prop_map(|value| match value.get("$timestamp") {
        Some(text) => format!("timestamp({text})"),
        None => value.to_string(),
    });
    prop_oneof![12 => constant, 2 => (0..3).prop_map(|at| format!("args[{at}]")), 1 => Just("[]".to_owned())]
        .boxed()
}

fn comparison() -> impl Strategy<Value = &'static str> + Clone {
    select(vec!["==", "!=", "!=", "<", "<=", ">", ">="])
}

/// Returns a condition on one of these values.
fn condition(fields: &'static [&'static str]) -> BoxedStrategy<String> {
    let (field, is, constant) = (select(fields), comparison(), constant());
    let forms = vec![
        "@",
        "!@",
        "!(@ || doc.b)",
        "1 in [@, doc.b]",
        "@ == 'a' + 'b'",
        "@ + 'b' == 'ab'",
        "has(@)",
        "!has(@)",
        "@.exists(e, e == 1)",
        "[0, 'a'].exists(r, r in @)",
        "[1, 2].exists(r, @ > r)",
    ];
    let atom = prop_oneof![
        6 => (field.clone(), select(forms)).prop_map(|(field, form)| {
            let is_path = field.contains('.') && !field.contains('(');
            if is_path || !form.contains("has") { form.replace('@', field) } else { format!("{field} != null") }
        }),
        6 => (field.clone(), constant.clone()).prop_map(|(field, value)| format!("{field} == {value}")),
        6 => (field.clone(), is.clone(), constant.clone()).prop_map(|(field, is, value)| format!("{field} {is} {value}")),
        1 => (field.clone(), is.clone(), constant.clone()).prop_map(|(field, is, value)| format!("{value} {is} {field}")),
        2 => (field.clone(), vec(constant.clone(), 0..4)).prop_map(|(field, all)| format!("{field} in [{}]", all.join(","))),
        1 => (field.clone(), constant.clone()).prop_map(|(field, value)| format!("{value} in {field}")),
        1 => (field, constant.clone()).prop_map(|(field, start)| format!("{field}.startsWith({start})")),
    ];
    (atom, 0..5).prop_map(|(atom, kind)| if kind == 0 { format!("!({atom})") } else { atom }).boxed()
}

fn expression() -> impl Strategy<Value = String> {
    let (part, is, constant) = (select(vec!["id", "prefix"]), comparison(), constant());
    let body = joined(condition(&["l", "l", "l.a", "l.a", "l.a", "timestamp(l.a)", "fold(l.a)", "doc.b"]));
    let calls = select(vec![
        "doc.a.exists(l, @)",
        "doc.a.exists_one(l, @)",
        "doc.a.all(l, @)",
        "doc.a.exists(m, m.exists(l, @))",
    ]);
    let lists = select(vec!["map(l, l.a)", "map(l, l != 1, l)", "map(l, timestamp(l.a))", "map(l, doc.a.a)"]);
    let atom = prop_oneof![
        24 => condition(&FIELDS),
        1 => condition(&["doc.a['$counter']", "doc.a[0]", "doc.b.a"]),
        8 => (calls, body).prop_map(|(call, body)| call.replace('@', &body)),
        2 => (constant.clone(), lists).prop_map(|(value, list)| format!("{value} in doc.a.{list}")),
        2 => (part.clone(), is.clone(), id()).prop_map(|(part, is, id)| format!("{part} {is} '{id}'")),
        1 => (part.clone(), is, constant).prop_map(|(part, is, value)| format!("{value} {is} {part}")),
        1 => (part.clone(), vec(id(), 0..4)).prop_map(|(part, ids)| format!("{part} in {ids:?}")),
        1 => (part, id()).prop_map(|(part, start)| format!("{part}.startsWith('{start}')")),
        3 => select(vec!["true", "size('a') == 1", "'a'.startsWith('b')"]).prop_map(str::to_owned),
    ];
    joined(atom.boxed())
}

fn joined(atom: BoxedStrategy<String>) -> impl Strategy<Value = String> {
    let tree = atom.clone().prop_recursive(2, 5, 2, |inner| {
        prop_oneof![
            4 => vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" && "))),
            4 => vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" || "))),
            2 => inner.prop_map(|part| format!("!({part})")),
        ]
    });
    prop_oneof![1 => atom, 2 => tree]
}

fn query() -> impl Strategy<Value = (String, String, usize)> {
    let fields = prop_oneof![select(&INDEXES[..]).prop_map(<[_]>::to_vec), vec(select(&FIELDS[..]), 0..3)];
    let order = (fields, any::<bool>(), 0..16_u8).prop_map(|(mut fields, has_id, signs)| {
        fields.extend((has_id || fields.is_empty()).then_some("id"));
        let signed = |(bit, field)| format!("{}{field}", if signs >> bit & 1 == 1 { "-" } else { "" });
        Vec::from_iter(fields.into_iter().enumerate().map(signed)).join(",")
    });
    (expression(), order, 1..6_usize)
}

fn filled(documents: &[(String, Value)], indexes: u16) -> Rig {
    let mut rig = Rig::new();
    for (number, fields) in INDEXES.iter().enumerate().filter(|(bit, _)| indexes >> bit & 1 == 1) {
        rig.define(&number.to_string(), &json!({ "fields": fields }));
    }
    documents.iter().for_each(|(id, document)| rig.put(id, document));
    rig.build();
    rig
}

fn documents() -> impl Strategy<Value = Vec<(String, Value)>> {
    any::<bool>().prop_flat_map(|has_lists| vec((id(), document(has_lists)), 0..120))
}

fn parse((text, order, limit): &(String, String, usize)) -> Query {
    let instants = json!([{"$instant": print_moment(0)}, {"$instant": print_moment(1)}, {"$input": "1"}]);
    let selection = Selection { collection: "c".to_owned(), filter: Some(parsed(text, &instants).unwrap()) };
    Query { selection, order: Order::parse(order).unwrap(), after: None, limit: *limit }
}

/// Returns the ids of the matches in their order, without the planner.
fn scanned(store: &MemoryStore, query: &Query) -> Vec<String> {
    let mut all = store.list("c", None, usize::MAX).unwrap().documents;
    all.retain(|stored| query.selection.matches(stored.doc.key(), &stored.json));
    all.sort_by_cached_key(|stored| {
        query.order.key(stored.doc.key(), &serde_json::from_str(&stored.json).unwrap())
    });
    all.iter().map(|stored| stored.doc.key().to_owned()).collect()
}

/// Returns the ids of each page. Calls `meanwhile` between the reads of the store.
fn pages(store: &MemoryStore, mut query: Query, meanwhile: &mut dyn FnMut()) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    loop {
        let mut may_continue = |_| {
            meanwhile();
            true
        };
        let page = query.run(store, &mut may_continue).unwrap();
        assert!(page.documents.iter().all(|stored| query.selection.matches(stored.doc.key(), &stored.json)));
        pages.push(page.documents.iter().map(|stored| stored.doc.key().to_owned()).collect());
        query.after = page.next;
        if query.after.is_none() {
            return pages;
        }
    }
}

/// Checks the groups and extremes of the fields of the order, where an index has them.
fn check_aggregates(store: &MemoryStore, query: &Query) -> Result<(), TestCaseError> {
    let (selection, paths) = (&query.selection, Vec::from_iter(query.order.paths()));
    let mut all = store.list("c", None, usize::MAX).unwrap().documents;
    all.retain(|stored| selection.matches(stored.doc.key(), &stored.json));
    let (mut groups, mut values) = (BTreeMap::new(), BTreeMap::new());
    let key_of = |value: Datum<'_>| {
        let mut bytes = Vec::new();
        key::put(if matches!(value, Datum::Missing) { Datum::Null } else { value }, usize::MAX, &mut bytes);
        bytes
    };
    let Some(first) = paths.first() else { return Ok(()) };
    for stored in &all {
        let (id, document) = (stored.doc.key().to_owned(), serde_json::from_str(&stored.json).unwrap());
        first.for_each(&document, &mut |value, _| _ = values.entry(key_of(value)).or_insert(id.clone()));
        groups
            .entry(Vec::from_iter(paths.iter().map(|path| path.with_value(&document, key_of))))
            .or_insert((id, 0))
            .1 += 1;
    }
    values.remove(&key_of(Datum::Null));
    if let Some((found, _)) =
        selection.count_by(store, &paths, &mut |_| true, &mut |id, _| id.to_owned()).unwrap()
    {
        prop_assert_eq!(found, Vec::from_iter(groups.into_values()), "{:?}", query);
    }
    for end in [Direction::Forward, Direction::Backward] {
        if let Some((id, _)) =
            selection.extreme(store, first, end, &mut |_| true, &mut |id, _| id.to_owned()).unwrap()
        {
            prop_assert_eq!(Some(&id), end.next(&mut values.values()), "{:?}", query);
            prop_assert_eq!(BTreeSet::from_iter(values.keys().map(|key| key[0])).len(), 1, "{:?}", query);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "extended: many cases"]
    fn pages_and_counts_equal_those_of_a_scan(documents in documents(), indexes in 0..2048_u16, queries in vec(query(), 60)) {
        let rig = filled(&documents, indexes);
        for words in queries {
            let query = parse(&words);
            let wanted = scanned(&rig.store, &query);
            let (count, _) = query.selection.count(&rig.store, &mut |_| true).unwrap();
            prop_assert_eq!(count, wanted.len() as u64, "{:?}", words);
            check_aggregates(&rig.store, &query)?;
            let mut wanted = Vec::from_iter(wanted.chunks(query.limit).map(<[_]>::to_vec));
            wanted.resize(wanted.len().max(1), Vec::new());
            prop_assert_eq!(pages(&rig.store, query, &mut || {}), wanted, "{:?}", words);
        }
    }

    #[test]
    #[ignore = "extended: many cases"]
    fn pages_during_writes_have_each_unchanged_match_once(
        documents in documents(),
        queries in vec((query(), 1..8_usize, vec((id(), document(true), 0..16_usize), 6)), 6),
    ) {
        let mut rig = filled(&documents, u16::MAX);
        let store = rig.store.clone();
        for (words, pause, mut writes) in queries {
            let query = parse(&words);
            let changed = BTreeSet::from_iter(writes.iter().map(|(id, ..)| id.clone()));
            let mut wanted = scanned(&store, &query);
            let mut reads_count = 0;
            let found = pages(&store, query, &mut || {
                reads_count += 1;
                let Some((id, document, kind)) = writes.pop_if(|_| reads_count % pause == 0) else { return };
                let doc = DocId::new("c", &id).unwrap();
                match kind {
                    // The index loses its rows.
                    0 => {
                        rig.define(&(reads_count % INDEXES.len()).to_string(), &json!({"geo": "doc.a"}));
                        rig.build();
                    }
                    1..4 if store.document(&doc).unwrap().is_some() => rig.write(doc, WriteOp::Delete),
                    _ => rig.put(&id, &document),
                }
            });
            prop_assert!(found.iter().all(|page| BTreeSet::from_iter(page).len() == page.len()), "{:?}", words);
            let mut found = found.concat();
            [&mut found, &mut wanted].into_iter().for_each(|ids| ids.retain(|id| !changed.contains(id)));
            prop_assert_eq!(found, wanted, "{:?}", words);
        }
    }

    #[test]
    fn any_cursor_gives_the_documents_after_it(bytes in vec(select(vec![0, 1, 4, 6, 7, b'p', !4, !6, !b'p', u8::MAX]), 0..16)) {
        static STORE: std::sync::LazyLock<MemoryStore> = std::sync::LazyLock::new(|| {
            let values = [json!(1), json!("p"), json!("p"), json!([1]), json!(""), Value::Null];
            filled(&Vec::from_iter((0..).zip(values).map(|(id, a)| (format!("p{id}"), json!({ "a": a })))), 1).store
        });
        for order in ["doc.a", "-doc.a,-id", "-id"] {
            let mut query = parse(&("true".to_owned(), order.to_owned(), 1));
            let mut wanted = scanned(&STORE, &query);
            wanted.retain(|id| {
                let stored = STORE.document(&DocId::new("c", id).unwrap()).unwrap().unwrap();
                query.order.key(id, &serde_json::from_str(&stored.json).unwrap()) > bytes
            });
            query.after = Some(query.order.cursor(&bytes));
            prop_assert_eq!(pages(&STORE, query, &mut || {}).concat(), wanted, "{}", order);
        }
    }
}

#[test]
fn document_that_moves_between_the_parts_of_a_route_is_still_found() {
    for (moment, text) in
        (0..40).flat_map(|moment| ["doc.a != 5", "doc.a in [0, 9]"].map(|text| (moment, text)))
    {
        for (order, function) in
            [("id", None), ("doc.b", None), ("id", Some("count")), ("id", Some("max(doc.b)"))]
        {
            let documents = [("p", 9, 2), ("q", 0, 1), ("r", 5, 0)]
                .map(|(id, a, b)| (id.to_owned(), json!({"a": a, "b": b})));
            let Rig { store, mut writer } = filled(&documents, 0b100);
            let mut calls = 0..;
            let mut write = |_| {
                // Again and again, so that a second attempt does not escape.
                if let Some(call) =
                    calls.next().filter(|call| (moment..100).contains(call) && (call - moment) % 3 == 0)
                {
                    let moved = json!({"a": (call - moment) % 2 * 9, "b": 2}).as_object().unwrap().clone();
                    writer.run(
                        &store,
                        [WriteRequest::of_client("c/p".parse().unwrap(), WriteOp::Put(moved))],
                        0,
                    );
                }
                true
            };
            let selection = Selection { collection: "c".to_owned(), filter: Some(filter(text)) };
            let result = match function {
                Some(name) => {
                    aggregation(name, None, None).unwrap().run(&store, &selection, &mut write).unwrap().groups
                        [0][name]
                        .clone()
                }
                None => {
                    let query =
                        Query { selection, order: Order::parse(order).unwrap(), after: None, limit: 9 };
                    query.run(&store, &mut write).unwrap().documents.len().into()
                }
            };
            assert_eq!(result, 2, "{text}, {order}, {function:?} at {moment}");
        }
    }
}
