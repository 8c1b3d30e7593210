//! Markers in commits. The document crate tests their merge rules.

use serde_json::{Value, json};

use super::*;
use crate::document::MarkerKind;
use crate::store::MemoryStore;

#[derive(Debug)]
struct HashingAuthority;

impl MarkerAuthority for HashingAuthority {
    fn sign(&self, statement: &[u8]) -> Option<[u8; 64]> {
        blake3::hash(statement).as_bytes().repeat(2).try_into().ok()
    }

    fn accepts(&self, _: &Source, statement: &[u8], signature: &[u8; 64]) -> bool {
        self.sign(statement) == Some(*signature)
    }
}

fn start() -> (MemoryStore, DocumentWriter) {
    let store = MemoryStore::default();
    let writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    (store, writer.with_marker_authority(Arc::new(HashingAuthority)))
}

fn request(address: &str, work: WriteOp) -> WriteRequest {
    WriteRequest::of_client(address.parse().unwrap(), work)
}

fn put(address: &str) -> WriteRequest {
    request(address, WriteOp::Put(json!({"name": "Meyer"}).as_object().unwrap().clone()))
}

#[test]
fn a_marker_fits_only_its_own_document() {
    let (store, mut writer) = start();
    let outcomes = writer.run(
        &store,
        [put("c/x"), put("c/y"), request("c/x", WriteOp::Purge(MarkerKind::Erase))],
        1_000,
    );
    assert!(queue::batch::early_changes(&outcomes).is_empty());
    let chunks = outcomes[2].result.as_ref().unwrap().new.clone();
    let merge = WriteOp::MergeParsed { prepared: prepare(&chunks).unwrap(), chunks };
    for outcome in writer.run(&store, ["c/y", "d/new"].map(|address| request(address, merge.clone())), 1_000)
    {
        assert!(matches!(outcome.result, Err(WriteError::Refused { .. })), "{outcome:?}");
    }
    assert_eq!(Vec::from_iter(marked_collections(&store).unwrap()), ["c"]);
}

#[test]
fn the_base_of_a_client_returns_after_retention_and_not_after_an_erasure() {
    for kind in [MarkerKind::Soft, MarkerKind::Erase] {
        let (store, mut writer) = start();
        let base = Some(EditBase::Json(r#"{"name":"Meier"}"#.into()));
        let edit = put("c/x").with(WriteOptions { base, ..WriteOptions::default() });
        let requests =
            [put("c/x"), request("c/x", WriteOp::Delete), request("c/x", WriteOp::Purge(kind)), edit];
        let outcome = writer.run(&store, requests, 1_000).remove(3);
        assert_eq!(marks(&store, &outcome.doc).unwrap().strongest(), Some(kind));
        assert_eq!(matches!(outcome.result, Err(WriteError::Erased { .. })), kind.is_hard());
        assert_eq!(store.document(&outcome.doc).unwrap().is_none(), kind.is_hard());
    }
}

#[test]
fn retention_purges_no_live_document() {
    let (store, mut writer) = start();
    let outcome =
        writer.run(&store, [put("c/x"), request("c/x", WriteOp::Purge(MarkerKind::Soft))], 1_000).remove(1);
    assert_eq!(outcome.result.unwrap().seq, None);
    assert!(marked_collections(&store).unwrap().is_empty());
}

fn putting(content: &Value) -> WriteOp {
    WriteOp::Put(content.as_object().unwrap().clone())
}

/// Returns the content after these writes and an edit, or `None` if the edit is refused because of erased content.
fn after_edit(writes: Vec<WriteOp>, [base, edited]: [&Value; 2], knows_markers: bool) -> Option<Value> {
    let (store, mut writer) = start();
    let requests = Vec::from_iter(writes.into_iter().map(|op| request("c/x", op)));
    let doc = writer.run(&store, requests, 1_000).remove(0).doc;
    let all = marks(&store, &doc).unwrap();
    let known = all.iter().filter(|marker| knows_markers && marker.kind.is_hard());
    let edit = request("c/x", putting(edited)).with(WriteOptions {
        base: Some(EditBase::Json(base.to_string().into())),
        base_markers: known.map(|marker| marker.to_string()).collect(),
        ..WriteOptions::default()
    });
    if let Err(error) = writer.run(&store, [edit], 1_000).remove(0).result {
        assert!(matches!(error, WriteError::Erased { .. }), "{error}");
        return None;
    }
    Some(serde_json::from_str(&store.document(&doc).unwrap().unwrap().json).unwrap())
}

#[test]
fn an_edit_brings_a_purged_document_back_only_if_its_base_is_from_after_the_hard_markers() {
    let (base, edited) = (json!({"n": 1}), json!({"n": 1, "done": true}));
    for kind in [MarkerKind::Cut, MarkerKind::Erase] {
        let purge = WriteOp::Purge(MarkerKind::Soft);
        let writes =
            vec![putting(&json!({"n": 0})), WriteOp::Purge(kind), putting(&base), WriteOp::Delete, purge];
        assert_eq!(after_edit(writes.clone(), [&base, &edited], false), None);
        assert_eq!(after_edit(writes, [&base, &edited], true), Some(edited.clone()));
    }
}

#[test]
fn an_edit_from_before_a_cut_applies_unless_removed_values_would_return() {
    let text = |text: &str| json!({"$text": text});
    let item = |n: u8| json!({"id": 1, "pin": "secret", "n": n});
    // The base, the edited, the present and the merged value of a field.
    let cases = [
        (item(1), item(2), json!({"n": 1}), Some(json!({"n": 2}))),
        (item(1), item(2), json!("removed"), None),
        (json!([item(1)]), json!([item(2)]), json!([]), None),
        (json!(["secret"]), json!(["secret", "new"]), json!([]), Some(json!(["new"]))),
        (json!(["secret"]), json!(["secret", "new"]), json!("removed"), None),
        (json!(["a"]), json!(["a", "a"]), json!(["a"]), Some(json!(["a", "a"]))),
        (text("secret"), text("secret!"), text(""), Some(text("!"))),
        (text("secret"), text("secret!"), json!("removed"), None),
        (json!({"ada@example.org": false}), json!({"ada@example.org": true}), json!({}), None),
        (json!("secret"), json!("secret, called"), json!("removed"), None),
        (json!("open"), json!("done"), json!("assigned"), Some(json!("done"))),
        (json!([text("SECRET"), text("b")]), json!([text("SECRET x")]), json!([text("b")]), None),
    ];
    let content = |value: Value| json!({"field": value});
    for (base, edited, present, merged) in cases {
        let [base, edited, present] = [base, edited, present].map(content);
        let merged = merged.map(content);
        for delete in [None, Some(WriteOp::Delete)] {
            let mut writes = vec![putting(&base), putting(&present), WriteOp::Purge(MarkerKind::Cut)];
            writes.extend(delete);
            assert_eq!(after_edit(writes, [&base, &edited], false), merged, "{edited} on {present}");
        }
    }
}

#[test]
fn an_edit_without_markers_brings_back_only_fields_that_the_history_still_has() {
    let note = |note: &str| json!({"note": note});
    // Each word of the erased note is also in a later version.
    let [erased, first, second, present] = ["Ada Meyer", "Ada Smith", "Bob Meyer", "done"];
    for kind in [MarkerKind::Cut, MarkerKind::Erase] {
        let mut writes = Vec::from([erased, first, first, second, present].map(|text| putting(&note(text))));
        writes.insert(2, WriteOp::Purge(kind));
        for (old, applies) in [(erased, false), (first, true), (second, true)] {
            let new = format!("{old}, called");
            let base = json!({"note": old, "pin": "secret"});
            for pin in ["secret", "secret 2"] {
                let edited = json!({"note": new, "pin": pin});
                let merged = (applies && pin == "secret").then(|| note(&new));
                assert_eq!(after_edit(writes.clone(), [&base, &edited], false), merged, "{edited}");
            }
        }
    }
}
