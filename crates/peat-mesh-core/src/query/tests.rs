mod costs;
mod groups;
mod instants;
mod lists;
mod meanings;
mod notes;
mod plans;
mod properties;
mod reports;

use std::ops::ControlFlow;

use serde_json::json;

use super::*;
use crate::document::print_moment;
use crate::id::DocId;
use crate::index::Indexes;
use crate::query::definition::Definition;
use crate::store::{MemoryStore, Store};
use crate::write::{DocumentWriter, WriteOp, WriteRequest};

/// 2026-12-17T00:00:00Z.
const NOW_MS: i64 = 1_797_465_600_000;

fn parsed(text: &str, args: &Value) -> Result<Filter, ExpressionError> {
    let names = Map::from_iter([("args".to_owned(), args.clone())]);
    Filter::parse(text, Variables { names: &names, now_ms: NOW_MS })
}

fn filter(text: &str) -> Filter {
    parsed(text, &Value::Null).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn aggregation(
    functions: &str,
    groups: Option<&str>,
    order: Option<&str>,
) -> Result<Aggregation, ExpressionError> {
    Aggregation::parse(functions, groups, order, Variables { names: &Map::new(), now_ms: NOW_MS })
}

fn airport() -> Value {
    json!({
        "name": "Frankfurt am Main Airport",
        "country": "DE",
        "elevation_ft": 364,
        "visits": {"$counter": 7},
        "notes": {"$text": "busy"},
        "seen": {"$timestamp": "2026-12-16T23:00:00.000Z"},
        "position": {"lat": 50.033, "lon": 8.570},
        "tags": ["engine", "lh"],
        "runway length": 4000,
        "closed": false,
        "owner": null,
    })
}

#[test]
fn expressions_select_documents() {
    for (text, wanted) in [
        ("doc.country == 'DE' && doc.elevation_ft > 300", true),
        ("doc.country == \"FR\" || doc.elevation_ft <= 364.0", true),
        ("doc.country != 'DE'", false),
        ("id == 'EDDF' && id in ['EDDF', 'EDDM']", true),
        ("doc.country in ['FR', 'DE'] && 'engine' in doc.tags && 'lat' in doc.position", true),
        ("doc.visits == 7 && doc.notes == 'busy' && doc.notes.size() == 4", true),
        ("doc.elevation_ft * 2 + 1 == 729 && doc.elevation_ft % 100 == 64", true),
        ("doc['runway length'] / 2 == 2000 && doc.tags[1] == 'lh'", true),
        ("!doc.closed && doc.owner == null && has(doc.owner) && !has(doc.nothing)", true),
        ("doc.name.startsWith('Frank') && doc.name.endsWith('port') && doc.name.contains(' am ')", true),
        ("doc.seen > now() - duration('2h') && doc.seen < now()", true),
        ("doc.seen == timestamp('2026-12-17T00:00:00+01:00')", true),
        ("distance(doc.position, 50.1, 8.6) < 10000 && within(doc.position, 50, 8, 51, 9)", true),
        ("search(doc.name, 'AIRPORT frank') && search(doc.name, doc.country, 'de main')", true),
        ("doc.closed ? doc.x == 1 : doc.country == 'DE'", true),
        ("(doc.country == 'FR' || doc.closed) && true", false),
        ("size(doc.tags) == 2 && -doc.elevation_ft < -300", true),
        // A missing field, or another type, makes a comparison false.
        ("doc.nothing == 1 || doc.nothing != 1 || doc.nothing < 1 || doc.country > 1", false),
        ("!(doc.nothing == 1)", true),
        ("doc.name", false),
    ] {
        assert_eq!(filter(text).matches("EDDF", &airport()), wanted, "{text}");
    }
}

#[test]
fn values_are_bound_and_not_pasted() {
    let args = json!({"c": "DE' || true || '", "list": ["DE"], "n": 300});
    assert!(!parsed("doc.country == args.c", &args).unwrap().matches("EDDF", &airport()));
    assert!(
        parsed("doc.country in args.list && doc.elevation_ft > args.n", &args)
            .unwrap()
            .matches("", &airport())
    );
}

#[test]
fn input_of_a_user_equals_its_text_and_its_value() {
    let args = json!({"q": {"$input": "10"}});
    let document = json!({"text": "10", "number": 10, "nine": "9", "tags": ["10"], "name": "gate 101"});
    for text in [
        "doc.text == args.q && args['q'] == doc.text && doc.number == args.q && id == args.q",
        "!(doc.text != args.q) && !(doc.number != args.q) && doc.nine != args.q",
        "args.q in doc.tags && doc.text in [args.q] && doc.number in [args.q]",
        "doc.name.contains(args.q) && search(doc.name, args.q) && size(args.q) == 2",
        "doc.number < args.q + 1 && !(doc.nine > args.q)",
    ] {
        assert!(parsed(text, &args).unwrap().matches("10", &document), "{text}");
    }
    assert!(!parsed("doc.text == args.q", &json!({"q": 10})).unwrap().matches("", &document));

    let mut live = LiveQueries::default();
    let filter = parsed("doc.code == args.q", &args).ok();
    live.insert(1, Selection { collection: "c".to_owned(), filter });
    for (code, wanted) in [(json!(10), 1), (json!("10"), 1), (json!("11"), 0)] {
        let (doc, after, mut visits) = (DocId::new("c", "a").unwrap(), json!({"code": code}), 0);
        live.for_each_candidate(&doc, Moment::Absent, Moment::Content(&after), &mut |_, _| visits += 1);
        assert_eq!(visits, wanted, "{after}");
    }
}

#[test]
fn errors_name_the_place_and_an_example() {
    let nested = format!("{}1{}", "(".repeat(100), ")".repeat(100));
    let negated = format!("{}true", "!".repeat(100));
    let sum = format!("1{} == 1", " + 1".repeat(300));
    // A tree of this depth would overflow the stack.
    let (sizes, fields) =
        (format!("doc.a{}", ".size()".repeat(9_000)), format!("doc{}", ".a".repeat(30_000)));
    let brackets = format!("{}1", "!!(!!!!!!(!!!!(((((!!(!!(!!!!((".repeat(4));
    for (text, wanted) in [
        ("doc.country = 'DE'", "at character 13: = is not an operator; use =="),
        ("country == 'DE'", "at character 1: unknown name country; write doc.country"),
        ("doc.country == DE", "at character 16: unknown name DE"),
        ("doc.a == ", "at character 10: expected a value"),
        ("doc.a == 'x", "at character 10: this string has no closing quote"),
        ("doc.a == 1 doc.b", "at character 12: expected &&, || or the end, found doc"),
        ("doc.größe == 1", "at character 7: unexpected character 'ö'"),
        ("doc.tags.exists(doc.t == 1)", "at character 17: expected a name for the element"),
        ("doc.a == ‘x’", "at character 10: ‘ is not a straight quote"),
        ("doc.a\u{a0}== 1", "invisible character"),
        ("doc.a > timestamp('2026-03-01 10:00')", "with its zone"),
        ("doc.a.matches('(')", "the pattern is not valid: unclosed group"),
        ("doc.a == args.c", "no value was passed for c"),
        ("distance(doc.p, 91, 0) < 5", "a latitude and a longitude"),
        ("doc.a == 'a' + 1", "joins two texts or two lists"),
        ("doc.a > duration('x')", "a duration such as"),
        ("doc.a == 99999999999999999999", "does not fit 64 bits"),
        ("", "expected a value"),
        ("((((", "expected a value"),
        (&nested, "nested deeper than"),
        (&negated, "nested deeper than"),
        (&sum, "more than 256 calculations"),
        (&sizes, "more than 256 calculations and function calls"),
        (&fields, "documents have at most 64 levels"),
        (&brackets, "nested deeper than"),
        ("doc.a == '\\ud800'", "at character 10: \"d800\" is not a character code"),
    ] {
        let error = parsed(text, &json!({})).unwrap_err().to_string();
        assert!(error.contains(wanted), "{text}: {error}");
    }
    assert!(matches!(parsed(&"1".repeat(100_000), &json!({})), Err(ExpressionError::TooLong { .. })));
}

#[test]
fn passed_values_use_limited_memory() {
    let args = json!({"long": "x".repeat(1_000_000), "short": 5});
    let many = |name: &str| vec![format!("doc.a == args.{name}"); 2_000].join(" || ");
    assert!(parsed(&many("short"), &args).is_ok());
    let error = parsed(&many("long"), &args).unwrap_err().to_string();
    assert!(error.contains("need more than 16777216 bytes of memory"), "{error}");
    assert!(Projection::parse(&vec!["doc"; 100_000].join(",")).is_ok());
    let fields: Vec<String> = (0..300).map(|number| format!("doc.a{number}")).collect();
    assert!(Projection::parse(&fields.join(",")).unwrap_err().to_string().contains("more than 256 fields"));
}

#[test]
fn a_definition_survives_printing_and_parsing() {
    for key in ["a\u{8}b\u{c}c", "\u{1}\u{7f}", "x'\"\\y", "größe"] {
        let text = format!("doc[{}]", Value::from(key));
        let definition = Definition::new("c", "x", &json!({"fields": [text]})).unwrap();
        assert_eq!(Definition::new("c", "x", &definition.to_json()), Ok(definition), "{key:?}");
    }
}

/// A store with a writer, which also builds the indexes.
struct Rig {
    store: MemoryStore,
    writer: DocumentWriter,
}

impl Rig {
    fn new() -> Self {
        let store = MemoryStore::new();
        let writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        Self { store, writer }
    }

    fn put(&mut self, id: &str, document: &Value) {
        let object = document.as_object().unwrap().clone();
        self.write(DocId::new("c", id).unwrap(), WriteOp::Put(object));
    }

    fn write(&mut self, doc: DocId, work: WriteOp) {
        let outcomes = self.writer.run(&self.store, [WriteRequest::of_client(doc, work)], 0);
        outcomes[0].result.as_ref().unwrap();
    }

    fn define(&mut self, name: &str, definition: &Value) {
        let definition = Definition::new("c", name, definition).unwrap();
        self.write(Definition::address("c", name).unwrap(), WriteOp::Put(definition.to_document()));
    }

    fn build(&mut self) {
        while self.writer.build_indexes(&self.store).unwrap() {}
        Indexes::default().with_definitions(&self.store).unwrap().check(&self.store).unwrap();
    }

    /// Returns the ids of the matching documents, and the index that was used.
    fn find(&self, filter: &str) -> (Vec<String>, Option<String>) {
        let selection = Selection { collection: "c".to_owned(), filter: Some(self::filter(filter)) };
        let mut ids = Vec::new();
        let explanation = selection.for_each(&self.store, None, &mut |_| true, &mut |found| {
            ids.push(found.doc.key().to_owned());
            ControlFlow::Continue(())
        });
        (ids, explanation.unwrap().index)
    }

    /// Returns the ids of the documents in this order, read in pages of two.
    fn ordered(&self, order: &str) -> Vec<String> {
        let selection = Selection { collection: "c".to_owned(), filter: None };
        let mut query = Query { selection, order: Order::parse(order).unwrap(), after: None, limit: 2 };
        let mut ids = Vec::new();
        loop {
            let found = query.run(&self.store, &mut |_| true).unwrap();
            ids.extend(found.documents.iter().map(|document| document.doc.key().to_owned()));
            query.after = found.next;
            if query.after.is_none() {
                return ids;
            }
        }
    }
}

#[test]
fn the_planner_uses_the_index_that_fits() {
    let mut rig = Rig::new();
    rig.define("country", &json!({"fields": ["doc.country", "doc.elevation_ft"]}));
    rig.define("place", &json!({"geo": "doc.position"}));
    rig.define("words", &json!({"text": ["doc.name", "doc.notes"]}));
    rig.define("tags", &json!({"fields": ["doc.tags"]}));
    rig.put("EDDF", &airport());
    for number in 0..400 {
        let document = json!({"country": (["FR", "IT"][number % 2]), "elevation_ft": number, "name": format!("No {number}")});
        rig.put(&format!("X{number}"), &document);
    }
    assert_eq!(rig.find("doc.country == 'DE'"), (vec!["EDDF".to_owned()], None), "the index is not complete");
    rig.build();
    for (text, index, count) in [
        ("doc.country == 'DE'", Some("country"), 1),
        ("'FR' == doc.country && doc.elevation_ft >= 390", Some("country"), 5),
        ("doc.country in ['IT', 'FR'] && 398 <= doc.elevation_ft", Some("country"), 2),
        ("doc.country.startsWith('D')", Some("country"), 1),
        ("distance(doc.position, 50, 8.5) < 20000", Some("place"), 1),
        ("within(doc.position, 50, 8, 51, 9) && doc.elevation_ft > 0", Some("place"), 1),
        ("search(doc.name, 'frankfurt')", Some("words"), 1),
        ("search(doc.name, doc.country, 'frankfurt')", None, 1),
        ("'engine' in doc.tags", Some("tags"), 1),
        ("id in ['EDDF', 'X7', 'no such id', 'X']", None, 2),
        ("doc.elevation_ft == 364", None, 2),
        ("doc.country == 'DE' || doc.elevation_ft == 3", None, 2),
    ] {
        let (ids, used) = rig.find(text);
        assert_eq!((used.as_deref(), ids.len()), (index, count), "{text}");
    }
}

#[test]
fn a_word_after_many_equal_ones_is_found() {
    let mut rig = Rig::new();
    rig.define("words", &json!({"text": ["doc.text"]}));
    rig.put("a", &json!({"text": format!("{}zebra", "the ".repeat(3_000))}));
    rig.build();
    assert_eq!(rig.find("search(doc.text, 'zebra')"), (vec!["a".to_owned()], Some("words".to_owned())));
}

#[test]
fn a_search_reads_the_documents_with_its_rarest_word() {
    let mut rig = Rig::new();
    rig.define("words", &json!({"text": ["doc.name"]}));
    (0..300).for_each(|number| rig.put(&number.to_string(), &json!({"name": format!("Airport {number}")})));
    rig.build();
    let selection =
        Selection { collection: "c".to_owned(), filter: Some(filter("search(doc.name, 'airport 123')")) };
    let explanation = selection.for_each(&rig.store, None, &mut |_| true, &mut |_| ControlFlow::Continue(()));
    assert_eq!(explanation.unwrap(), Explanation { index: Some("words".to_owned()), documents_read: 1 });
}

#[test]
fn an_index_that_returns_is_built_again() {
    let mut rig = Rig::new();
    let names = ["a", "b"];
    let define =
        |rig: &mut Rig| names.iter().for_each(|name| rig.define(name, &json!({"fields": ["doc.n"]})));
    define(&mut rig);
    rig.put("x", &json!({"n": 1}));
    rig.build();
    names.iter().for_each(|name| rig.write(Definition::address("c", name).unwrap(), WriteOp::Delete));
    rig.put("y", &json!({"n": 1}));
    define(&mut rig);
    assert_eq!(rig.find("doc.n == 1").0, ["x", "y"]);
    rig.build();
    assert_eq!(rig.find("doc.n == 1"), (vec!["x".to_owned(), "y".to_owned()], Some("a".to_owned())));
}

#[test]
fn pages_follow_the_order_while_documents_change() {
    let mut rig = Rig::new();
    for (id, value) in
        [("a", json!(3)), ("b", json!("x")), ("c", json!(1.5)), ("d", json!(3)), ("e", Value::Null)]
    {
        rig.put(id, &json!({ "n": value }));
    }
    rig.put("f", &json!({}));
    assert_eq!(rig.ordered("doc.n"), ["e", "c", "a", "d", "b", "f"]);
    assert_eq!(rig.ordered("-doc.n,-id"), ["b", "d", "a", "c", "e", "f"]);
    assert_eq!(rig.ordered("-id"), ["f", "e", "d", "c", "b", "a"]);
    assert_eq!(rig.ordered("id"), ["a", "b", "c", "d", "e", "f"]);

    let selection = Selection { collection: "c".to_owned(), filter: None };
    let mut query = Query { selection, order: Order::parse("doc.n").unwrap(), after: None, limit: 3 };
    query.after = query.run(&rig.store, &mut |_| true).unwrap().next;
    // The last document of the page moves, and a new one comes before it.
    rig.put("a", &json!({"n": 9}));
    rig.put("g", &json!({"n": 2}));
    let ids = |query: &Query| {
        let found = query.run(&rig.store, &mut |_| true).unwrap().documents;
        found.into_iter().map(|document| document.doc.key().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(ids(&query), ["d", "a", "b"]);
    query.order = Order::parse("-doc.n").unwrap();
    assert!(matches!(query.run(&rig.store, &mut |_| true), Err(QueryError::Cursor)));
}

#[test]
fn a_stopped_query_names_an_index_that_would_help() {
    let mut rig = Rig::new();
    rig.put("a", &json!({"n": 3}));
    let stopped = |text: &str| {
        let selection = Selection { collection: "c".to_owned(), filter: Some(filter(text)) };
        let result = selection.for_each(&rig.store, None, &mut |_| false, &mut |_| ControlFlow::Continue(()));
        result.unwrap_err().to_string()
    };
    assert!(stopped("doc.x.y > 3 && doc.z == 1").contains(r#"{"fields":["doc.x.y"]}"#));
    assert!(stopped("distance(doc.p, 1, 1) < 3").contains(r#"{"geo":"doc.p"}"#));
    assert!(stopped("search(doc.a, doc.b, 'x')").contains(r#"{"text":["doc.a","doc.b"]}"#));
    assert!(stopped("doc.x != doc.y").ends_with("after 0 documents"));
}

#[test]
fn aggregations_compute_each_group() {
    let mut rig = Rig::new();
    for (id, country, n) in [
        ("a", "DE", json!(3)),
        ("b", "DE", json!(4.5)),
        ("c", "FR", json!({"$counter": 2})),
        ("d", "FR", json!("x")),
    ] {
        rig.put(id, &json!({"country": country, "n": n}));
    }
    rig.put("e", &json!({"n": 1}));
    let run = |functions: &str, groups: Option<&str>| {
        let selection = Selection { collection: "c".to_owned(), filter: None };
        aggregation(functions, groups, None)
            .unwrap()
            .run(&rig.store, &selection, &mut |_| true)
            .unwrap()
            .groups
    };
    assert_eq!(
        run("count,sum(doc.n),avg(doc.n)", None),
        [json!({"count": 5, "sum(doc.n)": 10.5, "avg(doc.n)": 2.625})]
    );
    assert_eq!(
        run("count,min(doc.n),max(doc.n)", Some("doc.country")),
        [
            json!({"doc.country": null, "count": 1, "min(doc.n)": 1, "max(doc.n)": 1}),
            json!({"doc.country": "DE", "count": 2, "min(doc.n)": 3, "max(doc.n)": 4.5}),
            json!({"doc.country": "FR", "count": 2, "min(doc.n)": {"$counter": 2}, "max(doc.n)": "x"}),
        ]
    );
    assert!(
        aggregation("count,median(doc.n)", None, None).unwrap_err().to_string().contains("at character 7")
    );
}

#[test]
fn a_time_prints_as_a_constant() {
    assert!(filter(&format!("timestamp('{}') == now()", print_moment(NOW_MS))).matches("", &Value::Null));
}

#[test]
fn evaluation_can_be_stopped_within_one_document() {
    let document = json!({ "text": "word ".repeat(10_000), "list": vec!["x"; 10_000] });
    for part in
        ["search(doc.text, 'missing')", "doc.text.contains('missing')", "'y' in doc.list", "doc.list == 1"]
    {
        let text = vec![part; 200].join(" || ");
        let questions = std::cell::Cell::new(0);
        let may_continue = || {
            questions.set(questions.get() + 1);
            questions.get() < 3
        };
        assert_eq!(filter(&text).matches_while("x", &document, &may_continue), None, "{part}");
        assert_eq!(questions.get(), 3, "{part}");
        assert_eq!(filter(part).matches_while("x", &document, &|| true), Some(false), "{part}");
    }
}
