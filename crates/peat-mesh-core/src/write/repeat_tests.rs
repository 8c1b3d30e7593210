//! Writes that clients repeat at the same node or at another one, and edits of what a client has read earlier.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::any_json::any_value;
use crate::document::{Document, IdempotencyKey, Patch};
use crate::heads::Version;
use crate::store::MemoryStore;

/// A node with one document. Its clock shows its number, in seconds.
struct Shop {
    store: MemoryStore,
    writer: DocumentWriter,
    number: u8,
}

impl Shop {
    fn new(number: u8) -> Self {
        let store = MemoryStore::default();
        Self { writer: DocumentWriter::new(&store, [number; 16]).unwrap(), store, number }
    }

    fn restart(&mut self) {
        self.number += 2;
        self.writer = DocumentWriter::new(&self.store, [self.number; 16]).unwrap();
    }

    fn run(&mut self, request: WriteRequest) -> Result<Committed, WriteError> {
        self.writer.run(&self.store, [request], u64::from(self.number) * 1000).remove(0).result
    }

    fn write(&mut self, request: WriteRequest) -> Version {
        let done = self.run(request).unwrap();
        done.version()
    }

    fn get(&self) -> Value {
        let stored = self.store.document(&order()).unwrap();
        stored.map_or(Value::Null, |stored| serde_json::from_str(&stored.json).unwrap())
    }

    fn chunks(&self) -> Vec<u8> {
        self.store.chunks(&order()).unwrap().concat()
    }

    fn past(&self) -> Document {
        Document::load([&self.chunks()[..]], &ActorId::from([0; 16])).unwrap()
    }
}

fn order() -> DocId {
    "orders/17".parse().unwrap()
}

fn request(work: WriteOp) -> WriteRequest {
    WriteRequest::of_client(order(), work)
}

fn put(value: &Value) -> WriteRequest {
    request(WriteOp::Put(value.as_object().unwrap().clone()))
}

fn steps(steps: Value) -> WriteRequest {
    request(WriteOp::Patch(Patch::steps(steps.to_string().as_bytes()).unwrap()))
}

fn inc(by: i64) -> WriteRequest {
    steps(json!([{"op": "inc", "path": "/n", "by": by}]))
}

fn count(n: usize) -> Value {
    json!({"n": {"$counter": n}})
}

fn keyed(key: &str, op: WriteRequest) -> WriteRequest {
    let options = op.options().clone();
    op.with(WriteOptions { key: Some(IdempotencyKey::new("anna", key.as_bytes())), ..options })
}

fn on_version(version: &Version, op: WriteRequest) -> WriteRequest {
    op.with(WriteOptions { base: Some(EditBase::Version(version.clone())), ..WriteOptions::default() })
}

fn on_json(base: &Value, op: WriteRequest) -> WriteRequest {
    op.with(WriteOptions { base: Some(EditBase::Json(base.to_string().into())), ..WriteOptions::default() })
}

/// Returns two nodes that have this document, and its version.
fn two(start: &Value) -> ([Shop; 2], Version) {
    let mut shops = [Shop::new(1), Shop::new(2)];
    let version = shops[0].write(put(start));
    meet(&mut shops);
    (shops, version)
}

/// Exchanges all changes, and returns the document that both nodes have then.
fn meet([one, other]: &mut [Shop; 2]) -> Value {
    let version = other.write(request(WriteOp::Merge(one.chunks().into())));
    assert_eq!(one.write(request(WriteOp::Merge(other.chunks().into()))), version);
    assert_eq!(one.get(), other.get());
    one.get()
}

/// Gives each node a write before they meet.
fn apart(shops: &mut [Shop; 2], one: WriteRequest, other: WriteRequest) -> Value {
    shops[0].write(one);
    shops[1].write(other);
    meet(shops)
}

fn twice(shops: &mut [Shop; 2], op: WriteRequest) -> Value {
    apart(shops, op.clone(), op)
}

#[test]
fn repeated_put_and_restore_have_one_effect() {
    let start = json!({"l": ["bolt"], "n": {"$counter": 0}, "t": {"$text": "to do"}, "x": 1});
    let next = json!({"l": [{"sku": "nut"}], "n": {"$counter": 25}, "t": {"$text": "done"}, "x": 2});
    let (mut shops, first) = two(&start);
    assert_eq!(twice(&mut shops, put(&next)), next);
    let history = shops[0].past().history(None, 9).unwrap();
    let writers: Vec<_> = history.iter().map(|change| (change.node.unwrap().0[0], change.at_ms)).collect();
    assert_eq!(writers, [(2, 2000), (1, 1000), (1, 1000)]);
    assert!(history.iter().all(|change| change.fields == ["doc.l", "doc.n", "doc.t", "doc.x"]));
    assert_eq!(twice(&mut shops, request(WriteOp::Restore(first))), start);
}

#[test]
fn repeated_put_of_several_changes_has_one_effect() {
    let (mut shops, _) = two(&json!({"t": {"$text": ""}}));
    let long = json!({"t": {"$text": "x".repeat(limits::PART_OPERATIONS_COUNT_MAX + 9)}});
    assert!(twice(&mut shops, put(&long)) == long);
}

#[test]
fn edits_of_a_twice_created_document_all_stay() {
    for pad in [String::new(), "x".repeat(limits::SINGLE_CHANGE_BYTES_MAX)] {
        let mut shops = [Shop::new(1), Shop::new(2)];
        let with = |list: Value| json!({"l": list, "pad": pad});
        for shop in &mut shops {
            let created = shop.run(put(&with(json!([5])))).unwrap();
            assert_eq!(crate::document::claimed_heads(&created.new), Some(shop.past().heads()));
        }
        assert_eq!(
            apart(&mut shops, put(&with(json!([4, 5]))), put(&with(json!([5, 6])))),
            with(json!([4, 5, 6]))
        );
    }
}

#[test]
fn equal_values_are_no_conflict() {
    let mut shops = [Shop::new(1), Shop::new(2)];
    apart(
        &mut shops,
        put(&json!({"a": 1, "l": [1], "o": {"x": 1}})),
        put(&json!({"a": 1, "b": 2, "l": [1], "o": {"x": 1}})),
    );
    assert_eq!(shops[0].past().conflicts().unwrap(), []);
    shops[0].write(put(&json!({"o": {"x": 2}})));
    assert_eq!(shops[0].past().conflicts().unwrap(), []);
}

#[test]
fn lost_value_of_a_shared_change_has_node_and_time() {
    let (mut shops, _) = two(&json!({"by": 0, "l": []}));
    let merged = apart(&mut shops, put(&json!({"by": 1, "l": [1]})), put(&json!({"by": 2, "l": [2]})));
    let lost = 3 - merged["by"].as_i64().unwrap();
    let conflict = shops[0].past().conflicts().unwrap().remove(0);
    assert_eq!((conflict.node, conflict.at_ms), (Some(NodeTag([lost as u8; 8])), lost * 1000));
    assert_eq!(
        shops[0].past().json_at(&conflict.version),
        Ok(Some(json!({"by": lost, "l": [lost]}).to_string()))
    );
}

#[test]
fn relative_patches_are_separate_without_a_common_key() {
    let (mut shops, _) = two(&count(0));
    assert_eq!(twice(&mut shops, inc(1)), count(2));
    assert_eq!(apart(&mut shops, keyed("a", inc(1)), keyed("b", inc(1))), count(4));
    assert_eq!(twice(&mut shops, keyed("c", inc(1))), count(5));
    for step in [
        json!({"op": "splice", "path": "/l", "at": 0, "insert": [7]}),
        json!({"op": "add", "path": "/l/-", "value": 7}),
    ] {
        assert_eq!(twice(&mut two(&json!({"l": []})).0, steps(json!([step]))), json!({"l": [7, 7]}));
    }
}

#[test]
fn equal_edits_of_one_base_count_once_for_each_key() {
    let with = |n: usize| json!({"l": vec![7; n], "n": {"$counter": n}});
    for by_version in [true, false] {
        let (mut shops, first) = two(&with(0));
        let edit = |key| {
            let op = put(&with(1));
            keyed(key, if by_version { on_version(&first, op) } else { on_json(&with(0), op) })
        };
        assert_eq!(twice(&mut shops, edit("a")), with(1));
        for _ in 0..2 {
            assert_eq!(twice(&mut shops, edit("b")), with(2));
        }
    }
}

#[test]
fn equal_creations_with_different_keys_are_one() {
    let (mut shop, start) = (Shop::new(1), json!({"l": [7], "n": {"$counter": 5}}));
    for key in ["a", "b"] {
        shop.write(keyed(key, on_json(&json!({}), put(&start))));
    }
    assert_eq!(shop.get(), start);
}

#[test]
fn actors_are_limited_and_keys_outlive_a_restart() {
    let (mut shops, _) = two(&count(0));
    let writes = limits::USED_KEYS_COUNT_MAX;
    let versions: Vec<_> = (0..writes).map(|n| shops[0].write(keyed(&n.to_string(), inc(1)))).collect();
    let actors =
        automerge::ReadDoc::stats(&automerge::Automerge::load(&shops[0].chunks()).unwrap()).num_actors;
    assert_eq!(actors, limits::SHARED_ACTORS_COUNT_MAX);
    meet(&mut shops);
    for shop in &mut shops {
        shop.restart();
        assert_eq!((&shop.write(keyed("0", inc(1))), shop.get()), (&versions[0], count(writes)));
    }
    assert_eq!(twice(&mut shops, put(&count(writes + 1))), count(writes + 2), "each node uses its own actor");
}

#[test]
fn late_copy_of_a_write_with_a_key_changes_nothing() {
    let first = two(&count(0)).1;
    let text = request(WriteOp::PutText(count(8).to_string().into()));
    for op in [
        put(&count(0)),
        put(&json!({"a": 1})),
        text,
        inc(3),
        request(WriteOp::Delete),
        request(WriteOp::Restore(first.clone())),
    ] {
        let (mut shops, _) = two(&count(0));
        let condition = Some(Condition::Version(vec![first.clone()]));
        let op = keyed("k", op.with(WriteOptions { condition, ..WriteOptions::default() }));
        let version = shops[0].write(op.clone());
        shops[0].write(put(&count(77)));
        meet(&mut shops);
        for shop in &mut shops {
            assert_eq!((&shop.write(op.clone()), shop.get()), (&version, count(77)), "{op:?}");
            assert!(matches!(shop.run(keyed("k", inc(9))), Err(WriteError::KeyReused { .. })));
            assert_eq!(shop.past().history(None, 9).unwrap().len(), 3);
        }
    }
}

#[test]
fn repeated_edit_of_a_version_has_no_effect() {
    for edited in [json!({"a": 1, "l": []}), json!({"a": 1, "l": [1]})] {
        let (mut shops, first) = two(&json!({"a": 0, "l": []}));
        let edit = on_version(&first, put(&edited));
        assert_eq!(twice(&mut shops, edit.clone()), edited);
        let later = shops[0].write(put(&json!({"a": 2, "l": []})));
        assert_eq!(shops[0].write(edit), later);
    }
}

#[test]
fn patch_and_delete_refer_to_their_base() {
    let start = json!({"l": ["a", "b"], "n": {"$counter": 0}});
    for by_version in [true, false] {
        let ([mut shop, _], first) = two(&start);
        let based = |op| if by_version { on_version(&first, op) } else { on_json(&start, op) };
        shop.write(put(&json!({"l": ["new", "a", "b"], "n": {"$counter": 1}})));
        shop.write(based(steps(json!([{"op": "remove", "path": "/l/0"}]))));
        shop.write(based(inc(1)));
        assert_eq!(shop.get(), json!({"l": ["new", "b"], "n": {"$counter": 2}}));
        assert!(matches!(
            shop.run(based(request(WriteOp::Delete))),
            Err(WriteError::Unexpected { current: Some(_), .. })
        ));
        shop.write(put(&start));
        shop.write(based(request(WriteOp::Delete)));
        assert_eq!(shop.get(), Value::Null);
    }
}

#[test]
fn edit_of_a_sent_base_keeps_other_changes() {
    let text = |text: &str| json!({ "$text": text });
    for [base, edited, present, merged] in [
        [
            json!({"a": 1, "b": 1, "c": 1}),
            json!({"a": 2, "b": 1}),
            json!({"a": 3, "b": 3, "c": 1}),
            json!({"a": 2, "b": 3}),
        ],
        [json!(["a"]), json!(["a", "b"]), json!(["a", "c"]), json!(["a", "c", "b"])],
        [json!(["a", "far"]), json!(["a", "far", "b"]), json!(["a"]), json!(["a", "b"])],
        [
            json!([{"id": 1, "n": 1}]),
            json!([{"id": 1, "n": 2}]),
            json!([7, {"id": 1, "m": 1, "n": 1}]),
            json!([7, {"id": 1, "m": 1, "n": 2}]),
        ],
        [text("the fox"), text("the 🦊"), text("see the fox"), text("see the 🦊")],
    ] {
        let ([mut shop, _], _) = two(&json!({ "v": present }));
        for _ in 0..2 {
            shop.write(on_json(&json!({ "v": base }), put(&json!({ "v": edited }))));
            assert_eq!(shop.get()["v"], merged);
        }
    }
    let mut shop = Shop::new(1);
    shop.write(on_json(&count(1), put(&count(10))));
    shop.write(on_json(&count(1), put(&count(3))));
    assert_eq!(shop.get(), count(12));
}

#[test]
fn different_items_of_a_list_never_mix() {
    let forms: [fn(u64, u64) -> Value; 6] = [
        |article, qty| json!({"sku": format!("a{article}"), "qty": qty}),
        |article, qty| json!({"id": 1, "sku": article, "qty": qty}),
        |article, qty| json!({"what": format!("a{article}"), "qty": qty}),
        |article, qty| json!({"article": article, "unit": "box", "qty": qty}),
        |article, qty| json!({"product": {"id": article}, "qty": {"$counter": qty}}),
        |article, qty| json!([format!("a{article}"), qty]),
    ];
    for (item, length) in forms.into_iter().flat_map(|form| [(form, 1), (form, 80)]) {
        let items =
            |first, qty| (first..first + length).map(|article| item(article, qty)).collect::<Vec<_>>();
        let (cranes, bolts) = (items(500, 1), items(0, 40));
        let (mut shops, _) = two(&json!({"l": items(0, 1)}));
        let merged = apart(&mut shops, put(&json!({ "l": cranes })), put(&json!({ "l": bolts })));
        let others = merged["l"].as_array().unwrap().iter().filter(|item| !bolts.contains(item));
        assert!(others.eq(&cranes), "{merged}");
    }
}

#[test]
fn items_of_a_long_list_are_found_by_id() {
    let list = |first: u64, price: u64, stock: u64| {
        let items = (first..100).map(|id| json!({"id": id, "price": price, "stock": id * stock}));
        json!({"l": items.collect::<Vec<_>>()})
    };
    let (mut shops, _) = two(&list(0, 1, 1));
    assert_eq!(apart(&mut shops, put(&list(3, 2, 1)), put(&list(0, 1, 5))), list(3, 2, 5));
}

#[test]
fn history_names_what_a_restore_brought_back() {
    let (mut shops, first) = two(&json!({"a": 1, "b": [2]}));
    shops[1].write(request(WriteOp::Delete));
    meet(&mut shops);
    shops[0].write(request(WriteOp::Restore(first.clone())));
    let newest = shops[0].past().history(None, 1).unwrap().remove(0);
    assert_eq!(newest.fields, ["doc.a", "doc.b"]);
    assert_eq!(newest.restored, Some(first));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_repeated_put_has_one_effect(values in prop::collection::vec(any_value(), 1..6)) {
        let (mut shops, mut alone) = ([Shop::new(1), Shop::new(2)], Shop::new(9));
        for value in values {
            let op = put(&json!({ "l": [&value, 1], "v": value }));
            alone.write(op.clone());
            prop_assert_eq!(twice(&mut shops, op), alone.get());
            prop_assert_eq!(shops[0].past().conflicts().unwrap(), []);
            shops[1].restart();
        }
    }
}
