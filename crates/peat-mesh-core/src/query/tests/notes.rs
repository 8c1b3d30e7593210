//! The notes about filters.

use super::*;
use crate::schema::{SCHEMA_MEMBER, SCHEMAS};

/// Returns the notes of a query that finds nothing, and the index that it has used.
fn notes(rig: &Rig, rule: Option<&str>, text: &str) -> (String, Option<String>) {
    let (found, notes) = noted(rig, rule, text, "id", 1);
    assert!(found.documents.is_empty(), "{text}");
    (notes, found.explanation.index)
}

/// Returns the first page of a query, and its notes after a count of all matches.
pub(super) fn noted(rig: &Rig, rule: Option<&str>, text: &str, order: &str, limit: usize) -> (Found, String) {
    let visible =
        rule.map(|rule| Filter::parse_rule(rule, Variables { names: &Map::new(), now_ms: 0 }).unwrap());
    let selection =
        Selection { collection: "c".to_owned(), filter: Some(filter(text).observed_within(visible)) };
    let query = Query { selection, order: Order::parse(order).unwrap().observed(), after: None, limit };
    let found = query.run(&rig.store, &mut |_| true).unwrap();
    query.selection.count(&rig.store, &mut |_| true).unwrap();
    let notes = query.notes(&rig.store, &found, rule.is_some(), &mut |_| true).join("\n");
    (found, notes)
}

#[test]
fn note_names_the_field_and_the_remedy() {
    let mut rig = Rig::new();
    // Only the last of many documents has the fields.
    (0..200).for_each(|id| rig.put(&id.to_string(), &json!({"at": null})));
    let lines = json!([{"part": "valve", "qty": 2, "taxes": [{"rate": 7}]}]);
    let seen = json!({"$timestamp": "2026-03-01T10:00:00Z"});
    let many = Vec::from_iter(0..1_000);
    rig.put(
        "z",
        &json!({"at": "2026-03-01 10:00", "seen": seen, "n": 7, "tags": ["a"], "lines": lines, "many": many}),
    );
    for (text, wanted) in [
        (
            "doc.at > now()",
            "doc.at is a text in a document, but the filter has a time for it; write timestamp(doc.at)",
        ),
        ("now() - doc.at > duration('1h')", "write timestamp(doc.at)"),
        ("doc.seen > doc.at", "write timestamp(doc.at)"),
        ("'2026' < doc.seen", "write the time as timestamp("),
        ("timestamp(doc.at) < now()", "timestamp() cannot read doc.at"),
        ("doc.n in ['7']", "without quotes"),
        ("doc.tags == 'a'", "doc.tags.exists(x, x == …)"),
        ("doc.tags.contains('a')", "'x' in doc.tags"),
        (
            "doc.lines.part == 'valve'",
            "so doc.lines.part is missing; test its elements, as in doc.lines.exists(x, x.part == …)",
        ),
        ("'valve' in doc.lines.part", "doc.lines.exists(x, x.part"),
        ("has(doc.lines.part)", "doc.lines.exists(x, x.part"),
        ("'valve' in doc.lines", "an element of doc.lines is an object"),
        ("doc.lines.exists(line, line.qty == '2')", "line.qty is a number"),
        ("doc.lines.exists(line, line.taxes.rate == 7)", "line.taxes.exists(x, x.rate"),
        ("doc.other.x == 1", "no examined document has doc.other.x"),
        (
            "doc.n > 9 && search(doc.lines.prt, doc.lines.part, 'x')",
            "no examined document has doc.lines.prt;",
        ),
        ("doc.at", "needs true or false"),
        ("doc.at * 2 > 1", "write double(doc.at)"),
        ("distance(doc.tags, 1, 1) < 5", "not a position"),
        ("doc.at.exists(x, true)", "needs a list"),
        ("doc.many.exists(a, doc.many.exists(b, a + b < 0))", "more than 1000000 steps"),
    ] {
        let (note, _) = notes(&rig, None, text);
        assert!(note.contains(wanted), "{text}: {note}");
    }
    for text in ["doc.n > 7.5", "doc.n == null", "'b' in doc.tags", "doc.n in ['x', 8]", "false"] {
        assert_eq!(notes(&rig, None, text).0, "", "{text}");
    }
}

/// Checks filters that match all documents or none. `wanted` is the field that the note names.
#[track_caller]
fn assert_misspelled(rig: &Rig, cases: &[(&str, Option<&str>)]) {
    for (text, wanted) in cases {
        let wanted = wanted.map(|field| format!("no examined document has {field}; check the spelling"));
        for rule in [None, Some("prefix == 'van'")] {
            let (_, notes) = noted(rig, rule, text, "id", 10);
            assert_eq!(notes, wanted.clone().unwrap_or_default(), "{text} under {rule:?}");
        }
    }
}

fn rig_with_orders() -> Rig {
    let mut rig = Rig::new();
    let order =
        json!({"state": "open", "customer": {"name": "Dairy"}, "lines": [], "stops": [{"city": "Ulm"}]});
    ["van:1", "van:2"].iter().for_each(|id| rig.put(id, &order));
    rig
}

#[test]
fn field_that_the_filter_treats_as_optional_gets_a_note_only_for_a_typo() {
    let correct = [
        "!has(doc.moved_to)",
        "doc.state == 'done' && !has(doc.cargo_celsius) && !has(doc.moved_to)",
        "doc.moved_to.startsWith('van')",
        "has(doc.checked)",
        "!doc.done",
        "!(doc.archived == true) && !('late' in doc.tags)",
        "!has(doc.due) || doc.due < now()",
        "has(doc.invoice) && doc.invoice.total > 5",
        "has(doc.photos) && doc.photos.exists(p, p.size > 5)",
        "doc.urgent ? true : doc.state == 'open'",
        "doc.stops.exists(s, !has(s.reached))",
        "doc.lines.exists(l, l.qty > 1)",
        "doc.stops[1].city == 'Ulm'",
    ];
    let rig = rig_with_orders();
    assert_misspelled(&rig, &correct.map(|text| (text, None)));
    assert_misspelled(
        &rig,
        &[
            ("!has(doc.movedTo)", Some("doc.movedTo")),
            ("has(doc.custmer)", Some("doc.custmer")),
            ("!(doc.stat == 'open')", Some("doc.stat")),
            ("!has(doc.customer.nmae)", Some("doc.customer.nmae")),
            ("doc.stops.exists(s, !has(s.citty))", Some("doc.stops.citty")),
            ("has(doc.customer) && doc.customer.title == 'x'", Some("doc.customer.title")),
            ("doc.status == 'open' && !has(doc.moved_to)", Some("doc.status")),
            ("doc.stops.exists(s, s.town == 'Ulm')", Some("doc.stops.town")),
            ("doc.halts[0] == 'Ulm'", Some("doc.halts")),
        ],
    );
}

#[test]
fn field_that_the_schema_or_an_index_names_gets_no_note() {
    let mut rig = rig_with_orders();
    let schema = json!({
        "properties": {
            "approved": {"type": "boolean"},
            "stops": {"items": {"$ref": "#/$defs/stop"}},
            "roles": {"additionalProperties": {"type": "string"}},
        },
        "anyOf": [{"required": ["due"]}, {"$ref": "#"}],
        "$defs": {"stop": {"properties": {"reached": {}}}},
    });
    let content = Map::from_iter([(SCHEMA_MEMBER.to_owned(), schema.to_string().into())]);
    rig.write(DocId::new(SCHEMAS, "c").unwrap(), WriteOp::Put(content));
    rig.define("rank", &json!({"fields": ["doc.rank"]}));
    rig.build();
    assert_misspelled(
        &rig,
        &[
            ("doc.approved == true || doc.due < now() || doc.rank == 1", None),
            ("doc.stops.exists(s, s.reached == true) || doc.roles['anna'] == 'editor'", None),
            ("!has(doc.aproved)", Some("doc.aproved")),
            ("doc.reached == true", Some("doc.reached")),
        ],
    );
    assert_eq!(noted(&rig, None, "true", "doc.approved,timestamp(doc.due),doc.rank", 10).1, "");
    let selection = Selection { collection: "c".to_owned(), filter: None };
    let report = aggregation("sum(doc.due * 2),max(has(doc.fee) ? doc.fee : 0)", Some("doc.approved"), None);
    assert_eq!(report.unwrap().run(&rig.store, &selection, &mut |_| true).unwrap().notes, [""; 0]);
    assert_eq!(Projection::parse("doc.approved").unwrap().notes(&rig.store, "c", ["{}"]), [""; 0]);
}

#[test]
fn hidden_document_does_not_make_an_optional_field_a_typo() {
    let mut rig = rig_with_orders();
    rig.put("office:1", &json!({"salary": 1}));
    for text in ["has(doc.salery)", "!has(doc.salery)"] {
        assert_eq!(noted(&rig, Some("prefix == 'van'"), text, "id", 10).1, "");
        assert!(noted(&rig, None, text, "id", 10).1.contains("doc.salery"));
    }
}

#[test]
fn note_comes_neither_from_hidden_documents_nor_from_the_rule() {
    let mut rig = Rig::new();
    rig.put("hidden", &json!({"owner": ["ben"], "at": "text", "lines": [{}]}));
    rig.put("own", &json!({"owner": "anna", "level": "high", "n": 1}));
    let rule = Some("doc.level > 3 || doc.lines.open || doc.owner == 'anna'");
    for has_index in [false, true] {
        for text in ["doc.at > now()", "doc.at == 1 && doc.lines.part == 'x'"] {
            let (note, index) = notes(&rig, rule, text);
            assert!(
                note.lines().all(|line| line.starts_with("no examined document has doc.at")),
                "{text}: {note}"
            );
            assert_eq!(index.is_some(), has_index, "{text}");
            assert!(notes(&rig, None, text).0.starts_with("doc.at is a text"), "{text}");
        }
        assert!(notes(&rig, rule, "doc.n == '1'").0.starts_with("doc.n is a number"));
        rig.define("at", &json!({"fields": ["doc.at"]}));
        rig.build();
    }
}

#[test]
fn empty_answer_of_an_index_reads_only_a_sample() {
    let mut rig = Rig::new();
    rig.define("open", &json!({"fields": ["doc.status", "doc.at"]}));
    (0..300)
        .for_each(|id| rig.put(&id.to_string(), &json!({"status": "done", "at": "2026-03-01T10:00:00Z"})));
    rig.build();
    let (note, index) = notes(&rig, None, "doc.status == 'open' && doc.at < now()");
    assert!(note.ends_with("write timestamp(doc.at)") && index.is_some(), "{note} with {index:?}");

    // The query asks before each of the 16 documents, and before each of its two reads of the store.
    for (rule, allowed) in [(None, 1..=18), (Some(filter("has(doc.shared)")), 0..=0)] {
        let observed = filter("doc.status == 'open'").observed_within(rule);
        let selection = Selection { collection: "c".to_owned(), filter: Some(observed) };
        let (explanation, mut questions) = (&Explanation { index: index.clone(), documents_read: 0 }, 0);
        let answered = observer::ObservedAnswer {
            explanation,
            is_first: true,
            is_whole: true,
            is_empty: true,
            may_have_walked: false,
            page: &[],
        };
        let notes = selection.notes(&rig.store, &answered, &mut |_| {
            questions += 1;
            true
        });
        assert!(notes.is_empty() && allowed.contains(&questions), "{notes:?} after {questions} documents");
    }
}

#[test]
fn number_of_hidden_documents_does_not_decide_whether_there_is_a_note() {
    for is_rule_indexed in [false, true] {
        let notes_after = |hidden_count: usize| {
            let mut rig = Rig::new();
            rig.define("n", &json!({"fields": ["doc.n"]}));
            if is_rule_indexed {
                rig.define("owner", &json!({"fields": ["doc.owner"]}));
            }
            (0..hidden_count).for_each(|id| rig.put(&format!("a{id}"), &json!({"owner": "ben", "n": "x"})));
            rig.put("b", &json!({"owner": "anna", "n": 1}));
            rig.build();
            notes(&rig, Some("doc.owner == 'anna'"), "doc.n == 'x'").0
        };
        assert_eq!(notes_after(0), notes_after(150));
        assert_eq!(notes_after(0).is_empty(), !is_rule_indexed);
    }
}

#[test]
fn undecided_documents_get_a_note_beside_the_matches() {
    let mut rig = Rig::new();
    rig.put("draft", &json!({"owner": "anna", "open": true, "many": [1]}));
    for (id, owner) in [("a", "anna"), ("b", "anna"), ("c", "ben")] {
        rig.put(
            id,
            &json!({"owner": owner, "open": true, "customer": "Dairy", "many": Vec::from_iter(0..600)}),
        );
    }
    for _ in ["without indexes", "with them"] {
        for (rule, count) in [(None, 3), (Some("doc.owner == 'anna'"), 2)] {
            for (text, wanted) in [
                ("!doc.customer", "! is an error for doc.customer, which is a text".to_owned()),
                (
                    "doc.open == true && doc.many.all(a, doc.many.all(b, a + b >= 0))",
                    format!("steps for {count} of the examined"),
                ),
            ] {
                let (found, notes) = noted(&rig, rule, text, "id", 10);
                assert!(
                    found.documents.len() == 1 && notes.contains(&wanted),
                    "{text} under {rule:?}: {notes}"
                );
            }
            assert_eq!(noted(&rig, rule, "!doc.customer || doc.open", "id", 10).1, "");
        }
        for name in ["owner", "open", "customer"] {
            rig.define(name, &json!({"fields": [format!("doc.{name}")]}));
        }
        rig.build();
    }
}

#[test]
fn index_neither_hides_a_rare_error_nor_makes_a_rare_field_a_typo() {
    let mut rig = Rig::new();
    (0..300).for_each(|id| rig.put(&id.to_string(), &json!({"paid": id != 7})));
    rig.put("z", &json!({"paid": "no", "courier": "anna"}));
    for _ in ["without indexes", "with them"] {
        assert!(noted(&rig, None, "!doc.paid", "id", 10).1.starts_with("! is an error for doc.paid"));
        assert_eq!(notes(&rig, None, "doc.courier == 'ben'").0, "");
        assert!(noted(&rig, None, "!doc.payd", "id", 10).1.starts_with("no examined document has doc.payd"));
        for name in ["paid", "courier"] {
            rig.define(name, &json!({"fields": [format!("doc.{name}")]}));
        }
        rig.build();
    }
    for (definition, wanted) in [
        (json!({"fields": ["timestamp(doc.paid)"]}), "timestamp() cannot read doc.paid"),
        (json!({"text": ["doc.paid"]}), "which a search leaves out"),
    ] {
        let warning = Definition::new("c", "x", &definition).unwrap().warning(&rig.store).unwrap();
        assert!(warning.unwrap().contains(wanted), "{definition}");
    }
}

#[test]
fn notes_do_not_tell_whether_a_hidden_document_has_the_greatest_value() {
    let notes_beside = |salary: u32| {
        let mut rig = Rig::new();
        rig.define("salary", &json!({"fields": ["doc.salary"]}));
        rig.put("a", &json!({"owner": "anna", "salary": 50}));
        rig.put("b", &json!({"owner": "anna", "salary": 1, "mark": "x"}));
        rig.put("c", &json!({"owner": "ben", "salary": salary}));
        rig.build();
        let filter = Some(filter("!doc.mark").observed_within(Some(filter("doc.owner == 'anna'"))));
        let selection = Selection { collection: "c".to_owned(), filter };
        aggregation("max(doc.salary)", None, None)
            .unwrap()
            .run(&rig.store, &selection, &mut |_| true)
            .unwrap()
            .notes
    };
    assert_eq!(notes_beside(40), notes_beside(60));
}
