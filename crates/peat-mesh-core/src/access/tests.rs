use serde_json::{Map, Value, json};

use super::*;
use crate::id::DocId;
use crate::store::{MemoryStore, Store};
use crate::write::{Condition, DocumentWriter, EditBase, WriteError, WriteOp, WriteOptions, WriteRequest};

fn patterns(text: &str) -> Patterns {
    text.parse().unwrap()
}

#[test]
fn stars_match_any_characters() {
    for (pattern, name, wanted) in [
        ("*", "tracks", true),
        ("tracks", "tracks", true),
        ("tracks", "tracks2", false),
        ("sensor-*", "sensor-", true),
        ("sensor-*", "sensor-7", true),
        ("sensor-*", "my-sensor-7", false),
        ("*.log", "a.log", true),
        ("*.log", "a.logs", false),
        ("a*b*c", "a-b-b-c", true),
        ("a*b*c", "a-c-b", false),
        ("a*a", "a", false),
        ("x,y*", "yes", true),
    ] {
        assert_eq!(patterns(pattern).match_name(name), wanted, "{pattern} {name}");
    }
}

#[test]
fn rights_survive_conversion_to_text() {
    for text in ["read=tracks,orders write=notes", "read=* admin", "write=a*", ""] {
        let rights: Rights = text.parse().unwrap();
        assert_eq!(rights.to_string(), text);
    }
    for text in ["read", "read=", "read=a,,b", "write=a/b", "root", "read=ä"] {
        assert!(text.parse::<Rights>().is_err(), "{text}");
    }
}

struct Rig {
    store: MemoryStore,
    writer: DocumentWriter,
}

impl Rig {
    fn new(rule: Value) -> Self {
        let store = MemoryStore::default();
        let writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        let mut rig = Self { store, writer };
        let rule = Rule::new(&rule).unwrap();
        rig.write(Rule::address("orders").unwrap(), WriteOp::Put(rule.to_document())).unwrap();
        rig
    }

    fn write(&mut self, doc: DocId, work: WriteOp) -> Result<(), WriteError> {
        self.run(WriteRequest::of_client(doc, work))
    }

    fn run(&mut self, request: WriteRequest) -> Result<(), WriteError> {
        let outcomes = self.writer.run(&self.store, vec![request], 0);
        outcomes.into_iter().next().unwrap().result.map(drop)
    }

    fn as_client(&mut self, who: &Principal, id: &str, op: WriteOp) -> Result<(), WriteError> {
        self.as_client_with(who, id, op, WriteOptions::default())
    }

    fn as_client_with(
        &mut self,
        who: &Principal,
        id: &str,
        op: WriteOp,
        options: WriteOptions,
    ) -> Result<(), WriteError> {
        let settings = AccessSettings::load(&self.store).unwrap();
        let guard = settings.writable(who, "orders", 0).unwrap();
        let request = WriteRequest::of_client(DocId::new("orders", id).unwrap(), op);
        self.run(request.with(WriteOptions { guard, ..options }))
    }

    fn readable(&self, who: &Principal) -> Vec<String> {
        let settings = AccessSettings::load(&self.store).unwrap();
        let filter = settings.readable(who, "orders", 0).unwrap();
        let selection = crate::query::Selection { collection: "orders".to_owned(), filter };
        let documents = self.store.list("orders", None, 100).unwrap().documents;
        let visible = documents.iter().filter(|stored| selection.matches(stored.doc.key(), &stored.json));
        visible.map(|stored| stored.doc.key().to_owned()).collect()
    }
}

fn driver(name: &str) -> Principal {
    Principal::new(name, Vec::new(), Map::new(), "read=* write=*".parse().unwrap())
}

fn put(value: Value) -> WriteOp {
    WriteOp::Put(value.as_object().unwrap().clone())
}

#[test]
fn driver_sees_only_own_orders() {
    let mut rig = Rig::new(json!({ "read": "doc.driver == auth.name || 'dispatch' in auth.roles" }));
    for (id, name) in [("1", "anna"), ("2", "ben"), ("3", "anna")] {
        rig.as_client(&driver(name), id, put(json!({ "driver": name }))).unwrap();
    }
    rig.as_client(&driver("x"), "4", put(json!({ "driver": null }))).unwrap();
    let dispatcher =
        Principal::new("zoe", vec!["dispatch".to_owned()], Map::new(), "read=*".parse().unwrap());
    assert_eq!(rig.readable(&driver("anna")), ["1", "3"]);
    assert_eq!(rig.readable(&dispatcher), ["1", "2", "3", "4"]);
    let anonymous = Principal::anonymous("read=*".parse().unwrap());
    assert_eq!(rig.readable(&anonymous), [""; 0], "a missing name is not equal to null");
}

#[test]
fn hidden_document_looks_absent_to_writes() {
    let mut rig = Rig::new(json!({ "read": "doc.driver == auth.name" }));
    rig.as_client(&driver("ben"), "1", put(json!({ "driver": "ben", "note": "secret" }))).unwrap();
    let version = rig.store.document(&"orders/1".parse().unwrap()).unwrap().unwrap().version;
    let anna = driver("anna");
    let patch = || WriteOp::Patch(crate::document::Patch::merge(br#"{"driver":"anna"}"#).unwrap());
    let mine = || put(json!({ "driver": "anna" }));
    let plain = WriteOptions::default;
    let only_if = |condition| WriteOptions { condition: Some(condition), ..plain() };
    let based_on = |base| WriteOptions { base: Some(base), ..plain() };
    for (op, options, is_expected) in [
        (patch(), plain(), (|error| matches!(error, WriteError::NotFound { .. })) as fn(&WriteError) -> bool),
        (WriteOp::Delete, plain(), |error| matches!(error, WriteError::NotFound { .. })),
        (WriteOp::Restore(version.clone()), plain(), |error| {
            matches!(error, WriteError::UnknownVersion { .. })
        }),
        (mine(), based_on(EditBase::Version(version.clone())), |error| {
            matches!(error, WriteError::UnknownVersion { .. })
        }),
        (mine(), only_if(Condition::Version(vec![version])), |error| {
            matches!(error, WriteError::Unexpected { current: None, .. })
        }),
        (mine(), plain(), |error| matches!(error, WriteError::Forbidden { .. })),
        (patch(), based_on(EditBase::Json("{}".into())), |error| {
            matches!(error, WriteError::Forbidden { .. })
        }),
        (mine(), only_if(Condition::Absent), |error| matches!(error, WriteError::Taken { .. })),
    ] {
        let shown = format!("{op:?} {options:?}");
        let error = rig.as_client_with(&anna, "1", op, options).unwrap_err();
        assert!(is_expected(&error), "{shown}: {error:?}");
    }
    // A condition for writes can allow the put.
    let rule = Rule::new(&json!({ "read": "doc.driver == auth.name", "write": "true" })).unwrap();
    rig.write(Rule::address("orders").unwrap(), WriteOp::Put(rule.to_document())).unwrap();
    rig.as_client(&anna, "1", mine()).unwrap();
    assert_eq!(
        rig.store.document(&"orders/1".parse().unwrap()).unwrap().unwrap().json,
        r#"{"driver":"anna"}"#
    );
}

#[test]
fn old_versions_must_pass_the_rule() {
    let mut rig = Rig::new(json!({ "read": "doc.driver == auth.name" }));
    let doc: DocId = "orders/1".parse().unwrap();
    rig.as_client(&driver("ben"), "1", put(json!({ "driver": "ben", "note": "secret" }))).unwrap();
    let old = rig.store.document(&doc).unwrap().unwrap().version;
    rig.write(doc.clone(), WriteOp::Delete).unwrap();
    let error = rig.as_client(&driver("anna"), "1", WriteOp::Restore(old.clone())).unwrap_err();
    assert!(matches!(error, WriteError::UnknownVersion { .. }), "{error:?}");
    rig.as_client(&driver("ben"), "1", WriteOp::Restore(old)).unwrap();
}

#[test]
fn write_rule_sees_the_document_before_and_after() {
    let rule = "has(doc) ? doc.driver == auth.name && new.driver == doc.driver : new.driver == auth.name";
    let mut rig = Rig::new(json!({ "write": rule }));
    let (anna, ben) = (driver("anna"), driver("ben"));
    let forbidden = |result: Result<(), WriteError>| matches!(result, Err(WriteError::Forbidden { .. }));
    assert!(forbidden(rig.as_client(&ben, "1", put(json!({ "driver": "anna" })))));
    rig.as_client(&anna, "1", put(json!({ "driver": "anna", "n": 1 }))).unwrap();
    assert!(forbidden(rig.as_client(&anna, "1", put(json!({ "driver": "ben", "n": 1 })))));
    assert!(forbidden(rig.as_client(&ben, "1", put(json!({ "driver": "anna", "n": 2 })))));
    assert!(forbidden(rig.as_client(&anna, "1", WriteOp::Delete)), "a deleted document has no driver");
    rig.as_client(&anna, "1", put(json!({ "driver": "anna", "n": 3 }))).unwrap();
    let stored = rig.store.document(&"orders/1".parse().unwrap()).unwrap().unwrap();
    assert_eq!(stored.json, r#"{"driver":"anna","n":3}"#, "refused writes leave nothing behind");
}

#[test]
fn rights_rules_and_blocked_names_are_checked() {
    let mut rig = Rig::new(json!({ "read": "true" }));
    let settings = AccessSettings::load(&rig.store).unwrap();
    let reader = Principal::new("r", Vec::new(), Map::new(), "read=orders".parse().unwrap());
    assert_eq!(settings.readable(&reader, "orders", 0), Ok(None));
    let read = |collection: &str| Err(Denial::Read { collection: collection.to_owned() });
    assert_eq!(settings.readable(&reader, "notes", 0), read("notes"));
    assert_eq!(settings.readable(&driver("x"), RULES, 0), read(RULES));
    assert_eq!(
        settings.writable(&reader, "orders", 0),
        Err(Denial::Write { collection: "orders".to_owned() })
    );
    assert_eq!(settings.check_admin(&reader), Err(Denial::Admin));
    rig.write(DocId::new(BLOCKED, "r").unwrap(), put(json!({}))).unwrap();
    let settings = AccessSettings::load(&rig.store).unwrap();
    assert_eq!(settings.readable(&reader, "orders", 0), Err(Denial::Blocked { name: "r".to_owned() }));
}

#[test]
fn unknown_rules_and_settings_deny_everything() {
    let mut rig = Rig::new(json!({ "read": "true" }));
    let newer = json!({ "rule": "{\"read\":\"true\",\"mask\":\"doc.salary\"}" });
    rig.write(DocId::new(RULES, "orders").unwrap(), put(newer)).unwrap();
    for settings in [AccessSettings::load(&rig.store).unwrap(), AccessSettings::unknown()] {
        let filter = settings.readable(&driver("x"), "orders", 0).unwrap();
        assert_eq!(filter.and_then(|filter| filter.known()), Some(false));
        let guard = settings.writable(&driver("x"), "orders", 0).unwrap().unwrap();
        assert!(!guard.allows("1", None, Some(json!({}))));
        let admin = Principal::new("a", Vec::new(), Map::new(), Rights::admin());
        assert_eq!(settings.readable(&admin, "orders", 0), Ok(None));
    }
}

#[test]
fn invalid_rules_are_refused_with_the_place() {
    for (rule, wanted) in [
        (json!({}), "expected an object"),
        (json!({ "read": 1 }), "expected an object"),
        (json!({ "reed": "true" }), "expected an object"),
        (json!({ "read": "doc.a = 1" }), "read: at character 7"),
        (json!({ "read": "new.a == 1" }), "read: at character 1: unknown name new"),
        (json!({ "write": "args.a == 1" }), "write: at character 1: unknown name args"),
    ] {
        let error = Rule::new(&rule).unwrap_err().to_string();
        assert!(error.contains(wanted), "{rule}: {error}");
    }
    assert!(Rule::address("_rules").is_err());
    for text in
        ["doc.level <= auth.claims.level + 1", "auth.claims.region.name in doc.regions", "has(auth.name)"]
    {
        assert!(Rule::new(&json!({ "read": text })).is_ok(), "{text}");
    }
}

#[test]
fn rule_on_an_indexed_field_needs_no_scan() {
    let mut rig = Rig::new(json!({ "read": "doc.driver == auth.name || 'dispatch' in auth.roles" }));
    let definition =
        crate::query::definition::Definition::new("orders", "driver", &json!({ "fields": ["doc.driver"] }))
            .unwrap();
    let address = crate::query::definition::Definition::address("orders", "driver").unwrap();
    rig.write(address, WriteOp::Put(definition.to_document())).unwrap();
    for number in 0..100 {
        let op = put(json!({ "driver": format!("d{}", number % 50) }));
        rig.write(DocId::new("orders", &number.to_string()).unwrap(), op).unwrap();
    }
    while rig.writer.is_building() {
        rig.writer.build_indexes(&rig.store).unwrap();
    }
    let filter = AccessSettings::load(&rig.store).unwrap().readable(&driver("d7"), "orders", 0).unwrap();
    let selection = crate::query::Selection { collection: "orders".to_owned(), filter };
    let explanation = selection
        .for_each(&rig.store, None, &mut |_| true, &mut |_| std::ops::ControlFlow::Continue(()))
        .unwrap();
    assert_eq!((explanation.index.as_deref(), explanation.documents_read), (Some("driver"), 2));
}
