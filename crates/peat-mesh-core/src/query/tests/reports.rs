//! Expressions in aggregates, groups and orders, and the notes about what they leave out.

use super::notes::noted;
use super::*;

fn invoices() -> Rig {
    let mut rig = Rig::new();
    let lines = json!([{"qty": 2, "price": "1.25"}, {"qty": 1, "price": 3}]);
    let times = ["2026-03-10T10:00:00Z", "2026-03-10T10:01:30Z"];
    rig.put(
        "a",
        &json!({"name": "zora", "qty": 2, "price": 10, "day": "2026-03-10", "lines": lines, "times": times}),
    );
    rig.put("b", &json!({"name": "Émile", "qty": 2, "price": "90.50", "lines": []}));
    rig.put("c", &json!({"name": "Fritz", "qty": 1, "price": null}));
    rig
}

fn report(rig: &Rig, functions: &str, groups: Option<&str>) -> (Vec<Value>, String) {
    let selection = Selection { collection: "c".to_owned(), filter: None };
    let found =
        aggregation(functions, groups, None).unwrap().run(&rig.store, &selection, &mut |_| true).unwrap();
    (found.groups, found.notes.join("\n"))
}

#[track_caller]
fn assert_note(notes: &str, wanted: &str) {
    assert!(notes.contains(wanted) && notes.is_empty() == wanted.is_empty(), "{wanted:?} for {notes:?}");
}

#[test]
fn function_is_right_or_says_what_it_leaves_out() {
    let rig = invoices();
    for (function, value, note) in [
        ("sum(doc.qty * double(doc.price))", json!(201.0), ""),
        ("sum(doc.lines.map(l, l.qty * double(l.price)))", json!(5.5), ""),
        ("avg(timestamp(doc.times[1]) - timestamp(doc.times[0]))", json!(90.0), ""),
        ("min(fold(doc.name))", json!("emile"), ""),
        ("sum(doc.lines.qty)", json!(3), ""),
        ("sum(doc.price)", json!(10), "doc.price is a text in a document, which sum(doc.price) leaves out"),
        ("sum(doc.qty * doc.price)", json!(20), "write double(doc.price)"),
        ("sum(double(doc.name))", json!(0), "double() cannot read doc.name"),
        ("sum(doc.lines.qty * 2)", json!(0), "doc.lines.map(x, x.qty)"),
        ("sum(doc.lines.qtty)", json!(0), "no examined document has doc.lines.qtty"),
        ("sum(doc.lines.map(l, l.qtty))", json!(0), "no examined document has doc.lines.qtty"),
        ("sum(size(doc.qty))", json!(0), "has a value for no examined document"),
        ("max(doc.price)", json!("90.50"), "a number in one document and a text in another"),
        ("max(timestamp(doc.day))", Value::Null, "timestamp() cannot read doc.day"),
    ] {
        let (groups, notes) = report(&rig, function, None);
        assert_eq!(groups, [json!({ function: value })]);
        assert_note(&notes, note);
    }
}

#[test]
fn group_is_right_or_says_why_it_is_null() {
    let rig = invoices();
    for (group, values, note) in [
        ("doc.qty > 1", json!([false, true]), ""),
        ("[doc.qty, 'a,b']", json!([[1, "a,b"], [2, "a,b"]]), ""),
        ("month(doc.day + 'T00:00:00Z')", json!([null, "2026-03-01T00:00:00+00:00"]), ""),
        ("month(doc.day)", json!([null]), "timestamp() cannot read doc.day"),
        ("doc.lines.qty", json!([null]), "doc.lines is a list"),
        ("doc.nme", json!([null]), "no examined document has doc.nme"),
    ] {
        let (groups, notes) = report(&rig, "count", Some(group));
        assert_eq!(Value::from_iter(groups.iter().map(|found| found[group].clone())), values);
        assert_note(&notes, note);
    }
}

#[test]
fn order_is_right_or_says_why_not() {
    let mut rig = invoices();
    for _ in ["without indexes", "with them"] {
        for (order, ids, note) in [
            ("fold(doc.name)", "bca", ""),
            ("doc.qty,\u{a0}-double(doc.price)", "cba", ""),
            ("-(doc.qty + size(doc.name)),-id", "bca", ""),
            ("doc.price", "cab", "a number in one document and a text in another"),
            ("doc.lines", "abc", "has no order"),
            ("-doc.lines.qty", "abc", "doc.lines is a list"),
            ("doc.nme", "abc", "no examined document has doc.nme"),
        ] {
            assert_eq!(rig.ordered(order).concat(), ids, "{order}");
            assert_note(&noted(&rig, None, "true", order, 5).1, note);
        }
        assert_note(&noted(&rig, Some("doc.name != 'Émile'"), "true", "doc.price", 1).1, "");
        rig.define("name", &json!({"fields": ["fold(doc.name)"]}));
        rig.define("qty", &json!({"fields": ["doc.qty"]}));
        rig.build();
    }
    for order in
        ["'name'", "name", "-doc.a + doc.b", "doc.a desc", "doc.at < now()", "doc.a,", "id,id,id,id,id"]
    {
        assert!(Order::parse(order).is_err(), "{order}");
    }
}

#[test]
fn indexes_serve_the_nearest_and_folded_names_with_the_pages_of_a_scan() {
    let mut rig = Rig::new();
    rig.put("nowhere", &json!({}));
    for n in 0..900 {
        let position =
            json!({"lat": 50.0 + f64::from(n / 30) / 100.0, "lon": 8.0 + f64::from(n % 30) / 100.0});
        let name = format!("{}{n}", ["É", "e", "D"][n as usize % 3]);
        rig.put(&n.to_string(), &json!({"p": position, "name": name, "odd": n % 2 == 1, "n": n}));
    }
    let cases = [
        ("true", "distance(doc.p, 50.15, 8.15)"),
        ("doc.odd", "distance(doc.p, 50.15, 8.15),-id"),
        ("true", "-fold(doc.name)"),
        ("fold(doc.name).startsWith(fold('É1'))", "fold(doc.name)"),
        ("!(doc.n > 7)", "distance(doc.p, 0, 0)"),
        ("true", "doc.odd,-(doc.n % 100)"),
    ];
    let pages = |rig: &Rig, (text, order)| {
        let selection =
            Selection { collection: "c".to_owned(), filter: Some(filter(text).observed_within(None)) };
        let query = Query { selection, order: Order::parse(order).unwrap(), after: None, limit: 5 };
        let first = query.run(&rig.store, &mut |_| true).unwrap();
        let second = Query { after: first.next, ..query }.run(&rig.store, &mut |_| true).unwrap();
        ([first.documents, second.documents], first.explanation.documents_read)
    };
    let scanned = cases.map(|case| pages(&rig, case).0);
    rig.define("p", &json!({"geo": "doc.p"}));
    rig.define("name", &json!({"fields": ["fold(doc.name)"]}));
    rig.define("odd", &json!({"fields": ["doc.odd"]}));
    rig.build();
    let indexed = cases.map(|case| pages(&rig, case));
    assert_eq!(indexed.clone().map(|(documents, _)| documents), scanned);
    let reads = indexed.map(|(_, count)| count);
    // What comes later in the order costs nothing.
    (0..900).for_each(|n| {
        rig.put(&format!("far{n}"), &json!({"p": {"lat": 60, "lon": 8}, "name": "A", "odd": true}))
    });
    assert_eq!(Vec::from_iter(cases[..4].iter().map(|case| pages(&rig, *case).1)), reads[..4]);
}

#[test]
fn position_belongs_to_the_values_of_its_order() {
    let order = |lat: u8| {
        let names = Map::from_iter([("args".to_owned(), json!({ "lat": lat }))]);
        Order::parse_with("distance(doc.p, args.lat, 8)", &names).unwrap()
    };
    let cursor = order(50).cursor(b"key");
    assert_eq!([50, 51].map(|lat| order(lat).key_of(&cursor)), [Some(b"key".to_vec()), None]);
}

#[test]
fn fields_say_why_they_are_missing() {
    let page = [r#"{"lines": {"part": "a"}}"#, r#"{"lines": [{"part": "b"}], "name": null}"#];
    for (fields, note) in [
        ("doc.lines,doc.name,doc.moved_to", ""),
        ("doc.lines.part", "ask for doc.lines"),
        ("doc.name,doc.nme", "has doc.nme;"),
    ] {
        assert_note(&Projection::parse(fields).unwrap().notes(&MemoryStore::new(), "c", page).concat(), note);
    }
}

#[test]
fn indexes_answer_counts_and_extremes_like_a_scan() {
    let mut rig = Rig::new();
    for n in 0..60 {
        let at = if n == 59 { json!("2026-03-10") } else { Value::Null };
        rig.put(
            &n.to_string(),
            &json!({"state": json!(["open", 4.0, 4])[n % 3], "n": {"$counter": n}, "at": at}),
        );
    }
    let run = |rig: &Rig, (functions, group)| {
        let selection = Selection { collection: "c".to_owned(), filter: None };
        let found =
            aggregation(functions, group, None).unwrap().run(&rig.store, &selection, &mut |_| true).unwrap();
        ((found.groups, found.notes), found.explanation.documents_read)
    };
    let cases = [
        ("count", Some("doc.state")),
        ("max(doc.n),count,min(doc.n)", None),
        ("max(doc.n),avg(doc.n)", None),
        ("max(doc.state)", None),
        ("count", Some("timestamp(doc.at)")),
    ];
    let scanned = cases.map(|case| run(&rig, case).0);
    for (name, field) in [("state", "doc.state"), ("n", "doc.n"), ("at", "timestamp(doc.at)")] {
        rig.define(name, &json!({ "fields": [field] }));
    }
    rig.build();
    assert_eq!(cases.map(|case| run(&rig, case).0), scanned);
    assert_eq!(cases.map(|case| run(&rig, case).1), [2, 2, 60, 60, 60]);
}

#[test]
fn count_by_an_index_has_a_document_once_that_changes_meanwhile() {
    for moment in 0..12 {
        let mut rig = Rig::new();
        rig.define("state", &json!({"fields": ["doc.state"]}));
        (10..70).for_each(|n| rig.put(&n.to_string(), &json!({"state": n % 2})));
        rig.build();
        let (selection, mut calls) = (Selection { collection: "c".to_owned(), filter: None }, 0..);
        let found =
            aggregation("count", Some("doc.state"), None).unwrap().run(&rig.store, &selection, &mut |_| {
                if calls.next() == Some(moment) {
                    let put = WriteOp::Put(Map::from_iter([("state".to_owned(), 0.into())]));
                    rig.writer.run(&rig.store, [WriteRequest::of_client("c/69".parse().unwrap(), put)], 0);
                }
                true
            });
        let count: u64 = found.unwrap().groups.iter().map(|group| group["count"].as_u64().unwrap()).sum();
        assert_eq!(count, 60, "{moment}");
    }
}
