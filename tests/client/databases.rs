//! Imports of the files of MongoDB, CouchDB and Firestore.

use serde_json::{Value, json};

use crate::rig::{Shell, with_input};

/// Imports a file without a failure, and returns the notes.
fn import(shell: &Shell, options: &str, file: &str) -> String {
    let done = with_input(&mut shell.command(&format!("import - {options}")), file.as_bytes());
    assert_eq!(done.code, Some(0), "{}", done.err);
    done.warnings().join("\n")
}

fn found(shell: &Shell, collection: &str, filter: &str) -> Value {
    let query = json!({"collection": collection, "filter": filter});
    let (_, page) = shell.node.http().request("POST", "/api/v1/query", Some(&query)).unwrap();
    page["documents"].as_array().unwrap().iter().map(|found| found["id"].clone()).collect()
}

#[test]
fn filters_find_ids_numbers_and_dates_of_each_form_of_extended_json() {
    let shell = Shell::new();
    let id = "65e1a7000000000000000a01";
    let row = |n: Value, at: Value| json!({"_id": {"$oid": id}, "items": [{"n": n, "part": {"$oid": id}}], "at": {"$date": at}});
    let canonical = row(json!({"$numberInt": "7"}), json!({"$numberLong": "1740823200000"}));
    for (form, file) in [
        ("relaxed", row(json!(7), json!("2025-03-01T10:00:00Z")).to_string()),
        ("canonical", canonical.to_string()),
        ("pretty", format!("\u{feff}[{canonical:#}]").replace('\n', "\r\n")),
        ("older", row(json!({"$numberLong": "7"}), json!("2025-03-01T11:00:00.000+0100")).to_string()),
        ("oldest", row(json!(7), json!(1_740_823_200_000_i64)).to_string()),
    ] {
        assert!(import(&shell, &format!("--collection {form}"), &file).contains("Extended JSON"));
        let filter = format!(
            "doc.items[0].n == 7 && doc.items[0].part == '{id}' && doc.at == timestamp('2025-03-01T10:00:00Z')"
        );
        assert_eq!(found(&shell, form, &filter), json!([id]), "{form}");
    }
}

#[test]
fn values_of_extended_json_lose_nothing() {
    let shell = Shell::new();
    let bytes = "AAECAwQFBgcICQoLDA0ODw==";
    let (given, wanted): (Vec<Value>, Vec<Value>) = [
        (json!({"$numberDecimal": "0.12345678901234567890123"}), json!("0.12345678901234567890123")),
        (json!({"$numberDecimal": "19.90"}), json!(19.9)),
        (json!({"$numberDecimal": "1E-6000"}), json!("1E-6000")),
        (json!({"$numberLong": "9223372036854775807"}), json!(i64::MAX)),
        (json!({"$numberDouble": "-1.5E-3"}), json!(-0.0015)),
        (json!({"$numberDouble": "-Infinity"}), json!("-Infinity")),
        (json!({"$date": {"$numberLong": "-1"}}), json!({"$timestamp": "1969-12-31T23:59:59.999Z"})),
        (json!({"$date": {"$numberLong": "253402300800000"}}), json!("253402300800000")),
        (
            json!({"$binary": {"base64": bytes, "subType": "04"}}),
            json!("00010203-0405-0607-0809-0a0b0c0d0e0f"),
        ),
        (json!({"$binary": bytes, "$type": "00"}), json!({"$bytes": bytes})),
        (json!({"$timestamp": {"t": 5, "i": 1}}), json!({"t": 5, "i": 1})),
        (json!({"$ref": "parts", "$id": {"$oid": "a1"}}), json!({"$ref": "parts", "$id": "a1"})),
        (json!({"$undefined": true}), Value::Null),
    ]
    .into_iter()
    .unzip();
    let kept = json!([r#"{"$oid":"a1"}\"#, {"$minKey": 1}, {"$oid": "a1", "b": 2}, {"$timestamp": "2025-03-01T10:00:00.000Z"}]);
    let notes = import(&shell, "--collection c", &json!({"_id": 1, "kept": kept, "x": given}).to_string());
    assert!(notes.contains(r#"line 1 has "0.12345678901234567890123""#), "{notes}");
    assert_eq!(shell.node.document("c/1"), Some(json!({"kept": kept, "x": wanted})));
}

#[test]
fn each_type_of_id_of_mongodb_gives_a_document() {
    let shell = Shell::new();
    let ids = [
        json!({"$numberLong": "12"}),
        json!({"$date": "2025-03-01T10:00:00Z"}),
        json!({"y": {"$numberInt": "5"}}),
    ];
    import(&shell, "--collection c", &json!(ids.map(|id| json!({ "_id": id }))).to_string());
    assert_eq!(found(&shell, "c", "true"), json!(["12", "2025-03-01T10:00:00.000Z", "~7B~22y~22:5~7D"]));
    assert_eq!(shell.node.document("c/~7B~22y~22:5~7D"), Some(json!({"_id": {"y": 5}})));
}

#[test]
fn own_exports_and_rows_without_the_id_of_mongodb_stay_as_they_are() {
    let shell = Shell::new();
    let inner = json!({"_id": {"$oid": "a1"}, "_rev": "2-b", "_deleted": true, "n": {"$numberInt": "7"}});
    assert_eq!(import(&shell, "--collection plain", &json!({"id": "a", "x": inner}).to_string()), "");
    assert_eq!(shell.node.document("plain/a"), Some(json!({ "x": inner })));
    // With a field `id`, CSV has the ids in the column `_id`.
    for (file, options, document) in
        [("own.csv", "--collection own", json!({"id": "x", "x": inner})), ("own.ndjson", "", inner)]
    {
        shell.node.put("own/a", &document);
        shell.run(&format!("export {file} --collection own")).well();
        shell.node.put("own/a", &json!({}));
        shell.run(&format!("import {file} {options}")).well();
        assert_eq!(shell.node.document("own/a"), Some(document));
    }
}

#[test]
fn deleted_rows_of_couchdb_give_no_document() {
    let shell = Shell::new();
    let rows = json!([
        {"_id": "gone", "_rev": "2-b", "_deleted": true}, {"_id": "kept", "_rev": "1-a", "_deleted": false},
        {"_id": "marked", "_deleted": true},
    ]);
    let notes = import(&shell, "--collection c", &rows.to_string());
    assert!(notes.contains(r#"CouchDB: 1, such as "gone""#), "{notes}");
    assert_eq!(found(&shell, "c", "true"), json!(["kept", "marked"]));
}

#[test]
fn deleted_rows_of_couchdb_delete_stored_documents_with_an_older_revision() {
    let shell = Shell::new();
    shell.run("collection set rows --history latest").well();
    let live = |id: &str, revision: &str| json!({"_id": id, "_rev": revision});
    let deleted = |id: &str, revision: &str| json!({"_id": id, "_rev": revision, "_deleted": true});
    for collection in ["c", "rows"] {
        let options = format!("--collection {collection}");
        let first = json!([live("a b", "9-f"), live("equal", "2-a"), live("newer", "3-a"), {"_id": "own"}, live("again", "1-a")]);
        import(&shell, &options, &first.to_string());
        let second = json!([
            deleted("a b", "10-a"),
            deleted("equal", "2-b"),
            deleted("newer", "2-b"),
            deleted("own", "2-b"),
            deleted("unknown", "2-b"),
            deleted("again", "2-b"),
            live("again", "3-c"),
            deleted("both", "2-b"),
            live("both", "1-a"),
            deleted("both", "1-b"),
        ])
        .to_string();
        let preview = with_input(&mut shell.command("import - --preview"), second.as_bytes());
        assert!(preview.well().contains(r#"7, such as "again"; each deletes the stored document"#));

        let notes = import(&shell, &options, &second);
        assert!(
            notes.contains("as in CouchDB: 2; documents that were kept, because they have no older _rev: 4"),
            "{notes}"
        );
        assert_eq!(found(&shell, collection, "true"), json!(["again", "equal", "newer", "own"]));

        let only = deleted("newer", "4-a").to_string();
        assert!(import(&shell, &format!("{options} --id name"), &only).contains("only if id is _id"));
        let done = with_input(&mut shell.command(&format!("import - {options}")), only.as_bytes());
        assert!(done.err.contains("and deleted 1") && !done.err.contains("content of rows"), "{}", done.err);
        assert_eq!(found(&shell, collection, "true"), json!(["again", "equal", "own"]));
    }
}

#[test]
fn export_of_firestore_gets_a_note_with_the_remedy() {
    let shell = Shell::new();
    let users = json!({"anna": {"age": 30}, "ben": {"age": 40}});
    for (file, has_note) in [
        (json!({"__collections__": {"users": users}}), true),
        (json!({"id": "team", "users": users}), false),
        (json!({"name": "Anna", "age": 30, "home": {}}), false),
        (users, true),
    ] {
        assert_eq!(
            import(&shell, "--collection c", &file.to_string()).contains("to_entries"),
            has_note,
            "{file}"
        );
    }
}
