//! Imports of tables into a collection with a schema, and files of data loggers.

use std::fs;

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::rig::{Shell, node};

fn send(node: &Process, method: &str, path: &str, body: &[u8]) -> Value {
    let header = "content-type: application/json\r\n";
    let answer = node.http().exchange(method, &format!("/api/v1/{path}"), header, body).unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.json());
    answer.json()
}

fn set_schema(node: &Process, collection: &str, schema: &Value) {
    send(node, "PUT", &format!("schemas/{collection}"), schema.to_string().as_bytes());
}

/// Imports a file, and checks that its preview has the same failures and notes.
fn import(node: &Process, query: &str, file: &[u8]) -> Value {
    let [preview, report] = ["import/preview", "import"]
        .map(|route| send(node, "POST", &format!("{route}?collection={query}"), file));
    assert_eq!((&preview["failed"], &preview["errors"]), (&report["failed"], &report["errors"]));
    assert_eq!(preview["notes"], report.get("notes").cloned().unwrap_or(json!([])));
    report
}

#[test]
fn column_gets_the_type_of_the_schema_only_if_its_guess_breaks_it() {
    let (_folder, node) = node();
    let of = |name: &str| json!({ "type": name });
    for (number, (schema, cells, wanted)) in [
        (of("string"), ["10115", "1.50"], json!(["10115", "1.50"])),
        (of("string"), ["true", "false"], json!(["true", "false"])),
        (of("string"), ["[1]", "{}"], json!(["[1]", "{}"])),
        (of("string"), ["14.03.2026", "15.03.2026"], json!(["2026-03-14", "2026-03-15"])),
        (json!({"pattern": r"^\d\d\."}), ["14.03.2026", "15.03.2026"], json!(["14.03.2026", "15.03.2026"])),
        (
            json!({"type": "string", "format": "date"}),
            ["46095", "46096"],
            json!(["2026-03-14", "2026-03-15"]),
        ),
        (of("integer"), ["007", "many"], json!([7, null])),
        (of("boolean"), ["1", "0"], json!([true, false])),
        (of("boolean"), ["yes", "no"], json!([true, false])),
        (json!({"enum": ["1", "2"]}), ["1", "3"], json!(["1", null])),
        (json!({"anyOf": [of("integer"), {"const": "open"}]}), ["1", "open"], json!([1, "open"])),
        (json!({"type": ["number", "string"], "minimum": 0}), ["1.5", "-1"], json!([1.5, null])),
        (json!({"type": ["number", "string"], "pattern": "^x"}), ["007", "008"], json!([null, null])),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("c{number}");
        set_schema(
            &node,
            &name,
            &json!({"$ref": "#/$defs/row", "$defs": {"row": {"properties": {"x": schema}}}}),
        );
        import(&node, &name, format!("id,x\na,{}\nb,{}\n", cells[0], cells[1]).as_bytes());
        let found =
            ["a", "b"].map(|id| node.document(&format!("{name}/{id}")).unwrap_or_default()["x"].take());
        assert_eq!(json!(found), wanted, "{schema}");
    }
    assert_eq!(import(&node, "c0&type.x=number", b"id,x\nc,1\n")["failed"], 1);
    assert_eq!(import(&node, "c0", br#"[{"id": "c", "x": 1}]"#)["failed"], 1);
    assert_eq!(
        import(&node, "c0", b"id,x\nc,1\n")["notes"],
        json!([r#"to fit the schema, column "x" is text"#])
    );
}

#[test]
fn alternatives_and_a_required_id_count() {
    let (_folder, node) = node();
    let kind = |name: &str, own: &str| json!({"required": ["id", "kind", own], "properties": {"id": {"type": "integer"}, "kind": {"const": name}, own: {"type": "string"}}});
    set_schema(&node, "c", &json!({"oneOf": [kind("1", "counter"), kind("2", "zip")]}));
    let report = import(&node, "c", b"id,kind,counter,zip\n7,1,3,\n8,2,,10115\n9,2,,\n");
    assert_eq!(report["errors"][0]["violations"][0]["path"], "/zip", "{report}");
    let wanted =
        json!({"7": {"id": 7, "kind": "1", "counter": "3"}, "8": {"id": 8, "kind": "2", "zip": "10115"}});
    assert_eq!(json!(node.collection("c")), wanted);
}

#[test]
fn export_of_a_collection_imports_again() {
    let shell = Shell::new();
    let text = json!({"type": "string"});
    let schema = json!({"required": ["zip", "note", "due", "serial"], "additionalProperties": false, "properties": {
        "zip": text, "note": text, "flag": text, "due": {"type": ["string", "null"]}, "serial": {"type": "integer"}, "tags": {"type": "array"},
    }});
    let documents = json!({
        "a": {"zip": "10115", "note": "", "flag": "true", "due": null, "serial": 12_345_678_901_234_567_u64, "tags": ["x"]},
        "b": {"zip": "80331", "note": "[1]", "due": "Monday", "serial": 2},
        "old": {"zip": "20095", "note": "7", "due": null, "serial": "lost"},
    });
    for (id, document) in documents.as_object().unwrap() {
        shell.node.put(&format!("c/{id}"), document);
    }
    set_schema(&shell.node, "c", &schema);
    for (name, options) in [("plain.csv", ""), ("excel.csv", " --excel --delimiter ';'")] {
        shell.run(&format!("export {name} --collection c{options}")).well();
        let file = fs::read(shell.folder.path().join(name)).unwrap();
        assert_eq!(import(&shell.node, "c", &file)["imported"], 3);
        assert_eq!(json!(shell.node.collection("c")), documents);
    }
    // A person has left this cell empty.
    assert_eq!(
        import(&shell.node, "c", b"id,zip,note,due,serial\nc,1,,,1\n")["errors"][0]["violations"][0]["path"],
        "/note"
    );
}

#[test]
fn only_writers_of_a_collection_learn_its_schema() {
    let shell = Shell::with_tokens();
    let call = |rights: &str, method: &str, path: &str, body: &str| {
        let token = String::from_utf8(shell.run(&format!("token create --name {rights}")).out).unwrap();
        let headers = format!(
            "authorization: Bearer {}\r\ncontent-type: application/json\r\n",
            token.split_whitespace().last().unwrap()
        );
        shell
            .node
            .http()
            .exchange(method, &format!("/api/v1/{path}"), &headers, body.as_bytes())
            .unwrap()
            .json()
    };
    call("olga --admin", "PUT", "schemas/c", r#"{"required": ["to"]}"#);
    for (name, rights, count) in [("anna", "--write c", 1), ("ben", "--read c --write d", 0)] {
        let fields = call(&format!("{name} {rights}"), "GET", "schemas/c/fields", "");
        assert_eq!(fields["fields"].as_array().unwrap().len(), count);
        assert_eq!(
            call(&format!("{name}2 {rights}"), "POST", "import/preview?collection=c", "id,x\na,1\n")["failed"],
            count
        );
    }
}

#[test]
fn comments_and_units_of_a_logger_are_no_documents() {
    let (_folder, node) = node();
    let rows = "2026-03-01 10:00:00,9.5,3\n2026-03-01 10:01:00,10.5,4\n";
    let preview = |query: &str, head: &str, rows: &str| {
        send(&node, "POST", &format!("import/preview?id=%23{query}"), format!("{head}{rows}").as_bytes())
    };
    let many = "# a, b, c\n".repeat(150) + "at,air,wind\n";
    for (query, head, first, note) in [
        (
            "",
            "TOA5,quarry,CR300,20481,os,program,5150,minutes\nat,air,wind\nTS,degC,m/s\n,Avg,Max\n",
            "at",
            "lines 3 to 4 have units",
        ),
        ("&header=2", "TOA5,quarry\nat,air,wind\nTS,degC,m/s\n", "at", "line 3 has units"),
        ("", "at,air,wind\n[local],(°C),%\n", "at", "line 2 has units"),
        (
            "",
            "# Logger 7, quarry, north\n# interval, one, minute\nat,air,wind\n",
            "at",
            "line 3 is the header",
        ),
        ("", "// Logger 7, north\n\nat,air,wind\n", "at", "line 3 is the header"),
        ("", &many, "at", "line 151 is the header"),
        ("", "# Logger 7, quarry, north\n# at,air,wind\n", "# at", "line 2 is the header"),
        ("", "#at,air,wind\n#UTC,degC,m/s\n", "#at", "line 2 has units"),
        ("", "# at,air,wind\n", "# at", ""),
        ("", "#,air,wind\n", "#", ""),
        ("&start=3", "at,air,wind\nlocal,Grad,Stufe\n", "at", ""),
    ] {
        let found = preview(query, head, rows);
        let wanted = json!([2, [], {first: "2026-03-01T10:00:00", "air": 9.5, "wind": 3}]);
        assert_eq!(
            json!([found["rows"], found["questions"], found["documents"][0]["document"]]),
            wanted,
            "{head}"
        );
        assert!(
            found["notes"].to_string().contains(note) && (note.is_empty() == (found["notes"] == json!([]))),
            "{found}"
        );
    }
    let unclear = preview("", "# Logger 7, quarry, north\nat,air,wind\n", rows);
    assert!(unclear["questions"].to_string().contains("line 1 or line 2"), "{unclear}");
    for (query, file) in [
        ("", "# name,city\nAnn,Rome\nBo,Oslo\nCy,Bern\n"),
        ("", "# a, b\n# c, d\n# e, f\n# g, h\n# i, j\nname;city\nAnn;Rome\nBo;Oslo\nCy;Bern\n"),
        ("", "name,top,bottom\nAnn,M,L\nBo,38,40\nCy,40,42\n"),
        ("", "air,wind\nGrad,Stufe\n1,2\n3,4\n"),
        ("", "x,y\nn/a,n/a\n1,2\n3,4\n"),
        ("", "#id,color\n#1,red\n#2,blue\n3,green\n"),
        ("&start=2", "x,y\nkg,m\n1,2\n3,4\n"),
        ("&header=1", "id,y\n,kg\na,2\nb,4\n"),
    ] {
        let found = preview(query, file, "");
        assert_eq!(json!([found["rows"], found["questions"]]), json!([3, []]), "{file}");
    }
}
