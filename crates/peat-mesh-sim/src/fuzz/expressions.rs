//! Any text as an expression, and queries on a store with indexes.
//!
//! An input that begins with a printable character is the text of an expression. Other inputs describe writes, indexes and
//! expressions, most of which are valid.

use std::ops::ControlFlow;
use std::sync::LazyLock;

use peat_mesh_core::DocId;
use peat_mesh_core::index::Indexes;
use peat_mesh_core::query::definition::Definition;
use peat_mesh_core::query::{
    Aggregation, ExpressionError, Filter, LiveAction, LiveQueries, Moment, Order, Projection, Query,
    Selection, Variables, parse_key,
};
use peat_mesh_core::store::{MemoryStore, Store, StoredDocument};
use peat_mesh_core::write::{DocumentWriter, WriteError, WriteOp, WriteRequest};
use serde_json::{Map, Value, json};

use super::input::Input;

const COLLECTION: &str = "c";
/// Different ids of documents.
const DOCUMENTS_COUNT: usize = 12;
/// Maximum number of writes, changes of indexes and queries of an input.
const STEPS_COUNT_MAX: usize = 24;
/// Deepest nesting of an expression that is made here, in levels.
const LEVELS_MAX: usize = 4;
/// 2026-12-17T00:00:00Z.
const NOW_MS: i64 = 1_797_465_600_000;

/// Returns how much memory [`parse_expressions`] may use at any time for an input, in bytes.
///
/// The worst case is a list of short constants: 2 bytes per value in the text. Each is a token, a part of the tree and a value in
/// memory, and a growing `Vec` is copied. A short pattern can reach the limit of compiled patterns, and the compiler needs a
/// multiple of that.
#[must_use]
pub fn parsed_bytes_max(input: &[u8]) -> usize {
    let has_pattern = input.windows(7).any(|word| word == b"matches");
    64 * 1024 + 1024 * input.len() + if has_pattern { 32 * 1024 * 1024 } else { 0 }
}

/// Parses the input as everything that can have an expression.
///
/// # Panics
/// Panics if an error has a place outside the text, or if a path changes when it is printed and parsed again.
pub fn parse_expressions(data: &[u8]) {
    let text = &*String::from_utf8_lossy(data);
    check_error(text, filter(text).err());
    check_error(text, Order::parse(text).err());
    check_error(text, Projection::parse(text).err());
    check_error(text, aggregation(text, None, None).err());
    check_error(text, aggregation("count", Some(text), None).err());
    check_error(text, aggregation("count", Some("doc.a"), Some(text)).err());
    match parse_key(text) {
        Ok(path) => {
            let printed = path.to_string();
            assert_eq!(parse_key(&printed), Ok(path), "{printed:?} is the same path as {text:?}");
        }
        error => check_error(text, error.err()),
    }
}

fn check_error(text: &str, error: Option<ExpressionError>) {
    let Some(error) = error else { return };
    assert!(!error.to_string().trim().is_empty(), "an error has a text");
    if let ExpressionError::Invalid { position, .. } = error {
        let end = text.chars().count() + 1;
        assert!((1..=end).contains(&position), "{error} is outside of {text:?}");
    }
}

fn aggregation(
    functions: &str,
    groups: Option<&str>,
    order: Option<&str>,
) -> Result<Aggregation, ExpressionError> {
    Aggregation::parse(functions, groups, order, Variables { names: &Map::new(), now_ms: NOW_MS })
}

fn filter(text: &str) -> Result<Filter, ExpressionError> {
    static NAMES: LazyLock<Map<String, Value>> = LazyLock::new(|| {
        let args =
            json!({"n": 1, "text": "a", "list": [1, "a", null, 2.5, {"$timestamp": "2026-12-17T00:00:00Z"}]});
        Map::from_iter([("args".to_owned(), args)])
    });
    Filter::parse(text, Variables { names: &NAMES, now_ms: NOW_MS })
}

/// Runs queries with and without indexes.
///
/// # Panics
/// Panics if an index, the size of the pages or a live query changes a result.
pub fn expressions(data: &[u8]) {
    /// A store with complete indexes.
    static FILLED: LazyLock<MemoryStore> = LazyLock::new(|| {
        let mut node = Node::new();
        // Any bytes will do, if they differ.
        let bytes: Vec<u8> = (0..4_000_u32).map(|number| (number * number / 7) as u8).collect();
        let mut input = Input::new(&bytes);
        (0..DOCUMENTS_COUNT).for_each(|id| node.write(address(id), WriteOp::Put(document(&mut input))));
        (0..DEFINITIONS.len()).for_each(|index| node.define(index, 0));
        node.build();
        node.store
    });
    if data.first().is_some_and(|first| *first >= b' ') {
        return check(&*FILLED, &String::from_utf8_lossy(data), "doc.a", 3);
    }
    let mut input = Input::new(data);
    let mut node = Node::new();
    // The first byte is the number of documents.
    for id in 0..input.below(DOCUMENTS_COUNT) {
        node.write(address(id), WriteOp::Put(document(&mut input)));
    }
    for _ in 0..STEPS_COUNT_MAX {
        if input.is_empty() {
            break;
        }
        match input.below(8) {
            0 | 1 => {
                let id = input.below(DOCUMENTS_COUNT);
                node.write(address(id), WriteOp::Put(document(&mut input)));
            }
            2 => node.write(address(input.below(DOCUMENTS_COUNT)), WriteOp::Delete),
            3 => node.define(input.below(DEFINITIONS.len()), input.below(3)),
            4 => _ = node.writer.build_indexes(&node.store).expect("the memory has no errors"),
            5 => node.build(),
            _ => {
                let order = ORDERS[input.below(ORDERS.len())];
                let limit = 1 + input.below(DOCUMENTS_COUNT);
                check(&node.store, &expression(&mut input, LEVELS_MAX), order, limit);
            }
        }
    }
    node.build();
}

/// Orders that the ids, one of the indexes, or only the documents serve.
const ORDERS: [&str; 12] = [
    "id",
    "-timestamp(doc.a)",
    "-id",
    "doc.a",
    "-doc.b,doc.a",
    "doc.text,-id",
    "-doc.a",
    "doc.a,-doc.text",
    "doc.b.x,doc.a",
    "fold(doc.text)",
    "distance(doc.place, 0, 0)",
    "doc.a,-size(doc.text + id)",
];

/// Each index, with two definitions.
const DEFINITIONS: [(&str, [&str; 2]); 6] = [
    ("a", [r#"{"fields":["doc.a"]}"#, r#"{"fields":["doc.a","doc.text"]}"#]),
    ("ba", [r#"{"fields":["doc.b","doc.a"]}"#, r#"{"fields":["doc.b.x"]}"#]),
    ("place", [r#"{"geo":"doc.place"}"#, r#"{"text":["doc.a"]}"#]),
    ("text", [r#"{"text":["doc.text","doc.a"]}"#, r#"{"fields":["doc.text"]}"#]),
    ("time", [r#"{"fields":["timestamp(doc.a)"]}"#, r#"{"text":["doc.b.x","doc.b"]}"#]),
    ("fold", [r#"{"fields":["fold(doc.text)"]}"#, r#"{"fields":["doc.a","fold(doc.text)"]}"#]),
];

/// A store and its writer.
struct Node {
    store: MemoryStore,
    writer: DocumentWriter,
}

impl Node {
    fn new() -> Self {
        let store = MemoryStore::new();
        let writer = DocumentWriter::new(&store, [1; 16]).expect("the memory has no errors");
        Self { store, writer }
    }

    fn write(&mut self, doc: DocId, work: WriteOp) {
        let request = WriteRequest::of_client(doc, work);
        for outcome in self.writer.run(&self.store, [request], NOW_MS as u64) {
            match outcome.result {
                Ok(_) | Err(WriteError::NotFound { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Defines an index in one of its forms, or deletes the index.
    fn define(&mut self, index: usize, form: usize) {
        let (name, forms) = DEFINITIONS[index];
        let doc = Definition::address(COLLECTION, name).expect("a valid name");
        let Some(form) = forms.get(form) else { return self.write(doc, WriteOp::Delete) };
        let json: Value = serde_json::from_str(form).expect("valid JSON");
        let definition = Definition::new(COLLECTION, name, &json).expect("a valid definition");
        self.write(doc, WriteOp::Put(definition.to_document()));
    }

    /// Completes all indexes, and compares them with the documents.
    fn build(&mut self) {
        while self.writer.build_indexes(&self.store).expect("the memory has no errors") {}
        let indexes = Indexes::default().with_definitions(&self.store).expect("the memory has no errors");
        indexes.check(&self.store).expect("the indexes have the keys of the documents");
    }
}

fn address(id: usize) -> DocId {
    DocId::new(COLLECTION, &format!("{}{id}", ["", "a:", "a-", "b:"][id % 4])).expect("a valid id")
}

/// Compares the results of a query with those of a plain scan.
fn check(store: &dyn Store, text: &str, order: &str, limit: usize) {
    let Ok(filter) = filter(text) else { return };
    let all = store.list(COLLECTION, None, usize::MAX).expect("the memory has no errors").documents;
    let parse = |stored: &StoredDocument| serde_json::from_str(&stored.json).expect("the store has JSON");
    let values: Vec<Value> = all.iter().map(parse).collect();
    let matches: Vec<bool> =
        all.iter().zip(&values).map(|(stored, value)| filter.matches(stored.doc.key(), value)).collect();
    let wanted = all.iter().zip(&matches).filter(|(_, matches)| **matches).map(|(stored, _)| &stored.doc);
    let wanted: Vec<DocId> = wanted.cloned().collect();

    let selection = Selection { collection: COLLECTION.to_owned(), filter: Some(filter) };
    let mut found = Vec::new();
    let explanation = selection.for_each(store, None, &mut |_| true, &mut |stored| {
        found.push(stored.doc);
        ControlFlow::Continue(())
    });
    let explanation = explanation.expect("nothing stops the query");
    assert_eq!(found, wanted, "{text:?} with {explanation:?}");
    let counted = aggregation("count", None, None).expect("a function").run(store, &selection, &mut |_| true);
    assert_eq!(
        counted.expect("nothing stops the query").groups,
        [json!({"count": wanted.len()})],
        "{text:?}"
    );

    // No index serves a negation, or an order that begins with a field which no document has.
    let scanned = Selection { filter: self::filter(&format!("!!({text})")).ok(), ..selection.clone() };
    if scanned.filter.is_some() {
        let scanned = pages(store, &scanned, &format!("doc.none,{order}"), usize::MAX);
        assert_eq!(scanned.len(), wanted.len(), "{text:?} in the order {order:?}");
        assert_eq!(pages(store, &selection, order, limit), scanned, "{text:?} in the order {order:?}");
    }
    check_live(&selection, &values, &matches, &all);
}

/// Returns the results in this order, read in pages of this size.
fn pages(store: &dyn Store, selection: &Selection, order: &str, limit: usize) -> Vec<DocId> {
    let order = Order::parse(order).expect("a valid order");
    let mut query = Query { selection: selection.clone(), order, after: None, limit };
    let mut found = Vec::new();
    loop {
        let page = query.run(store, &mut |_| true).expect("nothing stops the query");
        assert!(page.documents.len() <= limit, "a page has at most {limit} documents");
        found.extend(page.documents.into_iter().map(|stored| stored.doc));
        query.after = page.next;
        if query.after.is_none() {
            return found;
        }
    }
}

/// Changes a document from each content to the next one, and checks what a live query gets.
fn check_live(selection: &Selection, values: &[Value], matches: &[bool], all: &[StoredDocument]) {
    let mut queries = LiveQueries::default();
    queries.insert(1, selection.clone());
    for (number, pair) in values.windows(2).enumerate() {
        let doc = &all[number].doc;
        let after = selection.matches(doc.key(), &all[number + 1].json);
        let mut found = None;
        let (old, new) = (Moment::Content(&pair[0]), Moment::Content(&pair[1]));
        queries.for_each_concerned(doc, old, new, &mut |_, action| found = Some(action));
        let wanted = match (matches[number], after) {
            (false, false) => None,
            (false, true) => Some(LiveAction::Enter),
            (true, true) => Some(LiveAction::Update),
            (true, false) => Some(LiveAction::Leave),
        };
        assert_eq!(found, wanted, "{selection:?} after a change from {} to {}", pair[0], pair[1]);
    }
}

const WORDS: [&str; 8] = ["a", "b", "Berlin", "Zürich", "zurich-west", "ΣΟΦΙΑ", "", "\0"];

fn scalar(input: &mut Input<'_>) -> Value {
    match input.below(12) {
        0 => Value::Null,
        1 => input.byte().is_multiple_of(2).into(),
        2..=4 => (input.below(5) as i64 - 2).into(),
        5 => (input.below(9) as f64 / 2.0 - 2.0).into(),
        6 => [i64::MIN, i64::MAX, 1 << 53, (1 << 53) + 1][input.below(4)].into(),
        7 => [1e300, -1e300, 5e-324, 9_007_199_254_740_992.0, u64::MAX as f64][input.below(5)].into(),
        8 => u64::MAX.into(),
        9 => match input.below(6) {
            year @ 0..3 => json!({"$timestamp": format!("{:04}-12-17T00:00:00.000Z", 2026 + year)}),
            year => format!("{:04}-12-17 01:00+01", 2023 + year).into(),
        },
        // Only the beginning of a long text is in an index.
        10 => format!("{}{}", "x".repeat(56 + input.below(8)), WORDS[input.below(8)]).into(),
        _ => WORDS[input.below(8)].into(),
    }
}

fn member(input: &mut Input<'_>) -> Value {
    let mut scalars = |count: usize| (0..count).map(|_| scalar(input)).collect::<Vec<_>>();
    match scalars(1).remove(0) {
        // Some values stand for others.
        Value::Bool(true) => scalars(3).into(),
        Value::Number(number) if number.as_i64() == Some(-2) => {
            scalars(2).iter().map(|x| json!({ "x": x })).collect()
        }
        // So many that an index does not have all of them.
        Value::Number(number) if number.as_u64() == Some(u64::MAX) => (0..70).collect::<Vec<_>>().into(),
        Value::Number(number) if number.as_i64() == Some(2) => json!({"x": scalars(1).remove(0), "y": 1}),
        Value::Number(number) if number.as_i64() == Some(1) => json!({"$counter": 1}),
        value => value,
    }
}

fn document(input: &mut Input<'_>) -> Map<String, Value> {
    let present = input.byte();
    let mut document = Map::new();
    let mut add = |bit: u8, name: &str, value: Value| {
        if present & 1 << bit != 0 {
            document.insert(name.to_owned(), value);
        }
    };
    add(0, "a", member(input));
    add(1, "b", member(input));
    let (lat, lon) = (input.below(37) as i64 * 5 - 90, input.below(73) as i64 * 5 - 180);
    add(2, "place", json!({"lat": lat, "lon": lon}));
    // More words than an index has for one document, but few different ones.
    let count = if input.below(16) == 15 { 1_100 } else { 1 + input.below(3) };
    let text = format!("{} {}", [WORDS[input.below(8)]].repeat(count).join(" "), WORDS[input.below(8)]);
    // To compare long texts that can be edited takes many milliseconds.
    let is_editable = count < 4 && input.byte().is_multiple_of(4);
    add(3, "text", if is_editable { json!({ "$text": text }) } else { text.into() });
    document
}

/// Returns an expression about the fields of [`document`].
fn expression(input: &mut Input<'_>, levels: usize) -> String {
    let kind = if levels == 0 { 7 } else { input.below(8) };
    let mut part = || expression(input, levels.saturating_sub(1));
    match kind {
        0 | 1 => format!("{} && {}", part(), part()),
        2 => format!("({} && {} && {})", part(), part(), part()),
        3 => format!("({} || {})", part(), part()),
        4 => format!("!({})", part()),
        5 => format!("({} ? {} : {})", part(), part(), part()),
        _ => condition(input),
    }
}

fn condition(input: &mut Input<'_>) -> String {
    let field = ["doc.a", "doc.b", "doc.text", "doc.b.x", "doc.a[1]", "id", "prefix", "timestamp(doc.a)"]
        [input.below(8)];
    let place = |input: &mut Input<'_>| (input.below(37) as i64 * 5 - 90, input.below(73) as i64 * 5 - 180);
    match input.below(15) {
        0..=3 => {
            let comparison = ["==", "!=", "<", "<=", ">", ">="][input.below(6)];
            let value = constant(&scalar(input));
            match input.below(4) {
                0 => format!("{value} {comparison} {field}"),
                1 => format!("{field} + 1 {comparison} {value}"),
                _ => format!("{field} {comparison} {value}"),
            }
        }
        4 | 5 => {
            let values: Vec<_> = (0..input.below(5)).map(|_| constant(&scalar(input))).collect();
            format!("{field} in [{}]", values.join(", "))
        }
        6 => format!("{} in {field}", constant(&scalar(input))),
        7 => {
            let test = ["startsWith", "endsWith", "contains"][input.below(3)];
            format!("{field}.{test}({})", constant(&scalar(input)))
        }
        8 => {
            let ((lat, lon), comparison) = (place(input), ["<", "<=", ">"][input.below(3)]);
            format!("distance(doc.place, {lat}, {lon}) {comparison} {}", input.below(1 << 25))
        }
        9 => {
            let ((south, west), (north, east)) = (place(input), place(input));
            format!("within(doc.place, {}, {west}, {}, {east})", south.min(north), south.max(north))
        }
        10 => {
            let fields = ["doc.text", "doc.a, doc.text", "doc.b", "doc.b.x"][input.below(4)];
            format!("search({fields}, {})", constant(&scalar(input)))
        }
        11 => format!("has({field})"),
        12 => format!(
            "{field}.matches(r'{}')",
            ["^a", r"(?i)\bz.rich", r"x{58,}\w$", r"[^\pL]", ""][input.below(5)]
        ),
        _ => list_condition(input, field),
    }
}

/// Returns a condition with a macro.
fn list_condition(input: &mut Input<'_>, field: &str) -> String {
    let value = constant(&scalar(input));
    let test = match input.below(6) {
        0 => format!("e == {value}"),
        1 => format!("e.x >= {value}"),
        2 => "has(e.x)".to_owned(),
        3 => format!("{field}[e] != {value}"),
        4 => "doc.b.exists(f, f == e)".to_owned(),
        _ => "search(e, 'zur')".to_owned(),
    };
    match input.below(7) {
        kind @ 0..3 => format!("{field}.{}(e, {test})", ["exists", "all", "exists_one"][kind]),
        3 => format!("size({field}.filter(e, {test})) > 1"),
        4 => format!("{value} in {field}.map(e, e.x)"),
        5 => format!("{field}.map(e, {test}, e) == doc.b"),
        _ => format!("args.list.exists(e, e == {field})"),
    }
}

fn constant(value: &Value) -> String {
    match value.get("$timestamp") {
        Some(time) => format!("timestamp({time})"),
        None => value.to_string(),
    }
}
