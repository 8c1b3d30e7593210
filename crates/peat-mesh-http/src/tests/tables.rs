//! Import of CSV, Excel and GeoJSON, its preview, and export of CSV.

use std::io::{Cursor, Write as _};

use axum::http::Request;
use serde_json::{Value, json};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::rig::{Reply, Rig};
use super::spellings::saved;

async fn post(rig: &Rig, route: &str, file: impl AsRef<[u8]>) -> Reply {
    rig.send(Request::post(format!("/api/v1/{route}")), file.as_ref().to_vec()).await
}

/// Returns the documents of the collection `c` by their ids.
async fn documents(rig: &Rig) -> Value {
    let page = rig.get("/api/v1/documents/c").await.json();
    page["documents"]
        .as_array()
        .unwrap()
        .iter()
        .map(|found| (found["id"].as_str().unwrap(), found["document"].clone()))
        .collect()
}

async fn imported(query: &str, file: impl AsRef<[u8]>) -> Value {
    let rig = Rig::new();
    let report = post(&rig, &format!("import?collection=c&{query}"), file).await.json();
    assert_eq!(report["failed"], 0, "{report}");
    documents(&rig).await
}

fn parts() -> Value {
    json!({
        "0001": {"name": "Köln, Süd", "price": 1234.5, "day": "2026-03-14", "sold": true},
        "0002": {"name": "=1+1", "price": -2, "day": "2026-01-02"},
    })
}

const GERMAN: &[u8] =
    b"Preise;;;;\r\n\r\nid;name;price;day;sold\r\n0001;K\xf6ln, S\xfcd;1.234,50;14.03.2026;WAHR\r\n\
    0002;=1+1;-2;2.1.2026;\r\nSumme;;1.232,50;;\r\n;;;;\r\n";

#[tokio::test]
async fn csv_as_people_save_it_gives_the_same_documents() {
    let plain =
        "id,name,price,day,sold\n0001,\"Köln, Süd\",1234.5,2026-03-14,true\n0002,=1+1,-2,2026-01-02,\n";
    let others = [
        format!("sep=,\n{plain}"),
        format!("```csv\n{plain}```\n"),
        format!("Exported,2026-03-01\nBy,Anna\n,Part,Sale,,\n{plain}"),
        "ID , name, price, day, sold,\n0001, \"Köln, Süd\", \"1,234.50\", 3/14/2026, TRUE,\n \n0002, =1+1, -2.0, 1/2/2026".to_owned(),
        "id\tname\tprice\tday\tsold\n0001\tKöln, Süd\t1\u{a0}234,5\t14 Mar 2026\tVRAI\n0002\t=1+1\t−2\t2026/01/02".to_owned(),
    ];
    for file in saved(plain).into_iter().chain(others.map(String::into_bytes)).chain([GERMAN.to_vec()]) {
        assert_eq!(imported("", &file).await, parts(), "{}", String::from_utf8_lossy(&file));
    }
}

#[tokio::test]
async fn preview_shows_columns_and_decisions_and_writes_nothing() {
    let rig = Rig::new();
    let preview = post(&rig, "import/preview?collection=c", GERMAN).await.json();
    let facts = ["format", "encoding", "delimiter", "header", "id", "rows"].map(|name| &preview[name]);
    assert_eq!(json!(facts), json!(["csv", "windows-1252", ";", 3, "id", 2]));
    assert_eq!(
        preview["columns"][2],
        json!({"name": "price", "type": "number", "unique": true, "examples": [1234.5, -2]})
    );
    assert_eq!(preview["columns"][4]["unique"], false);
    assert_eq!(preview["documents"][1], json!({"line": 5, "id": "0002", "document": parts()["0002"]}));
    assert_eq!(
        preview["notes"][2],
        "line 6 is the total of the others, and is left out; set footer to 0 to import it"
    );
    assert_eq!(documents(&rig).await, json!({}));
}

#[tokio::test]
async fn choices_and_all_cells_decide_the_type() {
    for (query, file, wanted) in [
        ("", "id,x\na,10115\nb,01067", json!("10115")),
        ("type.X=text", "id,x\na, 10115", json!(" 10115")),
        ("type.x=number", "id,x\na,007", json!(7)),
        ("type.x=boolean", "id,x\na,yes", json!(true)),
        ("type.x=date", "id,x\na,46095", json!("2026-03-14")),
        ("", "id,x\na,1234-5-6", json!("1234-5-6")),
        ("", "id,x\n,kg\na,1\nb,2", json!(1)),
        ("type.x=skip", "id,x\na,1", json!(null)),
        ("", "id,x\na,1.234", json!(1.234)),
        ("", "id;x;y\na;1.234;0,5", json!(1234)),
        ("", "id,x,y\na,1.250,612.345.678\nb,2.500,555.123.456", json!(1.25)),
        ("", "id;x\na;555.123.456", json!("555.123.456")),
        ("", "id;x\na;555.123.456\nb;83.200.000", json!(555_123_456)),
        ("type.x=number", "id,x\na,555.123.456", json!(555_123_456)),
        ("", "id,x\na,2026-03-01 08:00-12:00", json!("2026-03-01 08:00-12:00")),
        ("", "id,x\na,2026-03-01 05:00:00-05:00", json!({"$timestamp": "2026-03-01T10:00:00.000Z"})),
        ("decimal=,", "id;x\na;1,234", json!(1.234)),
        ("", "id,x\na,01/02/2026", json!("01/02/2026")),
        ("dates=ymd&type.x=date", "id,x\na,26/01/02", json!("2026-01-02")),
        ("dates=mdy", "id,x\na,01/02/2026 1:30 PM", json!("2026-01-02T13:30:00")),
        ("", "id,x\na,2026-03-01 11:00+01", json!({"$timestamp": "2026-03-01T10:00:00.000Z"})),
    ] {
        assert_eq!(imported(query, file).await["a"]["x"], wanted, "{file}");
    }
    assert_eq!(imported("encoding=windows-1250", b"id,x\na,\xa3\xf3d\x9f").await["a"]["x"], "Łódź");
    assert_eq!(
        imported("header=0&id=column_1", "A 1,2").await,
        json!({"A~201": {"column_1": "A 1", "column_2": 2}})
    );
    assert_eq!(imported("", "id,x,,x\na,1,2,3").await["a"], json!({"x": 1, "column_3": 2, "x_4": 3}));
}

#[tokio::test]
async fn commas_and_line_ends_within_fields_keep_the_layout() {
    for (query, file, wanted) in [
        ("", "t, s;x, m\n0,5;1,2\n", json!([{"t, s": 0.5, "x, m": 1.2}])),
        ("header=0", "0,5;1,2\n", json!([{"column_1": 0.5, "column_2": 1.2}])),
        ("delimiter=tab", "x\nDoe, John\n", json!([{"x": "Doe, John"}])),
        ("", "Title\nx,y\na,b\n", json!([{"x": "a", "y": "b"}])),
        ("", "Report:,Sales\nx,y,z\na,b,c\n", json!([{"x": "a", "y": "b", "z": "c"}])),
        ("", "id,2026\na,\"x\ny\"\nb,z\nc,z\n", json!([{"2026": "x\ny"}, {"2026": "z"}, {"2026": "z"}])),
    ] {
        let found = imported(query, file).await;
        assert_eq!(json!(found.as_object().unwrap().values().collect::<Vec<_>>()), wanted, "{file}");
    }
}

#[tokio::test]
async fn unclear_files_are_refused_with_the_cause() {
    let rig = Rig::new();
    for (file, cause) in [
        (&b"id;x\na;1.234"[..], "on line 2, and its decimal mark is not clear"),
        (b"id;x\na;1.5\nb;2,5", "decimal mark"),
        (b"id,x,y\na,1.250,\"38,40\"", "decimal mark"),
        (b"id,x,y;z\na,b,c;d", "set delimiter"),
        (b"a,1\nb,2", "may not be a header"),
        (b",name,city\nA1,Ann,Rome\nA2,Bo,Oslo", "line 1 or line 2"),
        (b"name,city,\nAnn,Rome,x\nBo,Oslo,y", "line 1 or line 2"),
        (b"name,%,city\nAnn,high,Rome\n\nBo,low,Oslo\nCy,low,Bern", "line 1 or line 4"),
        (b"name\nDoe, John\nSmith, Ann\nLee, Bo", "tab for one column"),
        (b"id,x\na,\"b\nc,\"d\"", "line 2 has a field that begins with a quote"),
        (b"id,x\na,\xcc\xee\xf1\xea\xe2\xe0", "set encoding"),
        (b"\xd0\xcf\x11\xe0", "old Excel file"),
        (b"PK\x03\x04", "not a readable Excel file"),
        (b"<!DOCTYPE html>", "not CSV"),
        (b"\r\n", "empty"),
        (b"[{},\n1]", "line 2 has 1 instead of an object"),
        (br#"{"collection":"c","id":"a","document":{}}"#, "without a collection"),
        (
            br#"{"type":"FeatureCollection","crs":{"properties":{"name":"EPSG:3857"}},"features":[]}"#,
            "WGS 84",
        ),
    ] {
        let reply = post(&rig, "import?collection=c", file).await;
        assert!(reply.status == 422 && reply.text.contains(cause), "{cause}: {reply:?}");
    }
    assert_eq!(documents(&rig).await, json!({}));
}

#[tokio::test]
async fn other_formats_are_rejected_by_each_route() {
    let rig = Rig::new();
    let record = r#"{"collection":"c","id":"a","document":{}}"#;
    let archive = format!("{:\0<257}{:\0<255}{record}\n{record}\n", "export.ndjson", "ustar");
    for (route, file) in [
        ("import?collection=c", "- id: north\n  city: Kiel\n"),
        ("import/preview", "- id: north\n  city: Kiel\n"),
        ("import", &archive),
    ] {
        let reply = post(&rig, route, file).await;
        assert!(reply.status == 422 && reply.text.contains("CSV, Excel (.xlsx), GeoJSON"), "{reply:?}");
    }
    assert_eq!(documents(&rig).await, json!({}));
}

#[tokio::test]
async fn missing_values_are_empty_cells_in_csv_and_excel() {
    let wanted = json!({"a": {}, "b": {"x": 2}, "c": {}});
    assert_eq!(imported("missing=NA,-&missing=-999", "id,x\na,NA\nb,2\nc,-999\n").await, wanted);
    let cells = [
        ("id", text("x")),
        ("a", text("NA")),
        ("b", "<c><v>2</v></c>".to_owned()),
        ("c", "<c><v>-999</v></c>".to_owned()),
    ];
    let rows = cells.map(|(id, x)| format!("<row>{}{x}</row>", text(id))).concat();
    assert_eq!(imported("missing=NA,-999", workbook(&rows, "")).await, wanted);
}

#[tokio::test]
async fn units_and_missing_values_do_not_break_a_schema() {
    let rig = Rig::new();
    let schema = json!({"required": ["y"], "properties": {"x": {"type": "number"}, "y": {"type": ["number", "null"]}}});
    let reply = rig
        .send(
            Request::put("/api/v1/schemas/c").header("content-type", "application/json"),
            schema.to_string().into_bytes(),
        )
        .await;
    assert!(reply.status.is_success(), "{reply:?}");
    let report = post(&rig, "import?collection=c&id=x&missing=NA", "x,y\nV,A\n1,NA\n2,3\n").await.json();
    assert_eq!(report["failed"], 0, "{report}");
    assert_eq!(documents(&rig).await, json!({"1": {"x": 1, "y": null}, "2": {"x": 2, "y": 3}}));
}

#[tokio::test]
async fn values_that_may_mean_more_get_a_note() {
    for (file, note) in [
        ("id,x\na,1\nb,n/a", "on line 3, so the column stays text"),
        ("id,x\na,$1.50", "type of the column to number"),
        ("id,x\na,555.123.456", "type of the column to number"),
        ("id,x\na,2026-03-01 08:00-12:00", "type of the column to time"),
        (r#"{"data": [ {"id":1}, {"id":2} ]}"#, "becomes one document"),
        ("id,date\na,46095", "type of the column to date"),
        (
            r#"{"type":"Feature","geometry":{"type":"Point","coordinates":[476000,5543000]}}"#,
            "longitude and latitude",
        ),
    ] {
        let report = post(&Rig::new(), "import?collection=c", file).await.json();
        assert!(report["notes"].to_string().contains(note), "{report}");
    }
}

#[tokio::test]
async fn wrong_rows_fail_alone_with_their_line() {
    let rig = Rig::new();
    let file = "id,n,t\na,1,\"x\ny\"\na,2,\n,3,\nb,n/a,\nc,1,5,x\nd,4,\n";
    let report = post(&rig, "import?collection=c&type.n=number", file).await.json();
    let lines: Vec<_> = report["errors"].as_array().unwrap().iter().map(|error| &error["line"]).collect();
    assert_eq!(lines, [4, 5, 6, 7], "{report}");
    assert_eq!(documents(&rig).await, json!({"a": {"n": 1, "t": "x\ny"}, "d": {"n": 4}}));
}

#[tokio::test]
async fn rows_without_ids_get_the_same_ids_again() {
    let first = imported("", "x,y\na,1\na,1\nb,2").await;
    assert_eq!(first.as_object().unwrap().len(), 3);
    assert_eq!(imported("", "y;x\n2;b\n1;a\n1;a").await, first);
}

#[tokio::test]
async fn features_and_objects_keep_their_values() {
    let point = json!({"type": "Point", "coordinates": [8.57, 50.03]});
    let feature = json!({"type": "Feature", "id": 7, "geometry": point, "properties": {"id": "x", "zip": "10115", "a": null, "b": ""}});
    let wanted = json!({"7": {"geometry": point, "properties_id": "x", "zip": "10115", "a": null, "b": ""}});
    for file in saved(&format!("{:#}", json!({"type": "FeatureCollection", "features": [feature]}))) {
        assert_eq!(imported("", file).await, wanted);
    }
    let feature = r#"{"type":"Feature","id":null,"geometry":null,"properties":{"id":"a"}}"#;
    assert_eq!(imported("", feature).await, json!({"a": {"geometry": null}}));
    let objects = r#"[{"n":"a","x":1}, {"n":"b","x":"1"}]"#;
    assert_eq!(imported("id=n", objects).await, json!({"a": {"n": "a", "x": 1}, "b": {"n": "b", "x": "1"}}));
}

/// Returns an Excel file with a hidden sheet, and one with these rows. Style 1 has four digits, and style 2 is a date.
fn workbook(rows: &str, shared_text: &str) -> Vec<u8> {
    let link = |id, kind, target| {
        format!(
            r#"<Relationship Id="{id}" Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/{kind}" Target="{target}"/>"#
        )
    };
    let links = |links: String| format!("<Relationships>{links}</Relationships>");
    let sheet = |rows| format!("<worksheet><sheetData>{rows}</sheetData></worksheet>");
    let sheets = r#"<sheet name="Old" state="hidden" r:id="a"/><sheet name="Parts" r:id="b"/>"#;
    let styles = r#"<numFmts><numFmt numFmtId="164" formatCode="0000"/></numFmts>
        <cellXfs><xf numFmtId="0"/><xf numFmtId="164"/><xf numFmtId="14"/></cellXfs>"#;
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, xml) in [
        ("_rels/.rels", links(link("a", "officeDocument", "xl/workbook.xml"))),
        (
            "xl/_rels/workbook.xml.rels",
            links(link("a", "worksheet", "worksheets/a.xml") + &link("b", "worksheet", "worksheets/b.xml")),
        ),
        ("xl/workbook.xml", format!("<workbook><sheets>{sheets}</sheets></workbook>")),
        ("xl/styles.xml", format!("<styleSheet>{styles}</styleSheet>")),
        ("xl/sharedStrings.xml", format!("<sst><si><t>{shared_text}</t></si></sst>")),
        ("xl/worksheets/a.xml", sheet(format!("<row>{}</row><row>{}</row>", text("id"), text("old")))),
        ("xl/worksheets/b.xml", sheet(rows.to_owned())),
    ] {
        archive.start_file(name, SimpleFileOptions::default().compression_level(Some(1))).unwrap();
        archive.write_all(xml.as_bytes()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

fn text(text: &str) -> String {
    format!(r#"<c t="inlineStr"><is><t>{text}</t></is></c>"#)
}

const SHARED: &str = r#"<c t="s"><v>0</v></c>"#;

#[tokio::test]
async fn cells_of_excel_keep_their_types() {
    let [title, header, texts] = [
        text("Prices"),
        ["id", "name", "price", "day", "sold"].map(text).concat(),
        text("0002") + &text("=1+1"),
    ];
    let rows = format!(
        r#"<row>{title}</row><row r="3">{header}</row>
        <row><c s="1"><v>1</v></c>{SHARED}<c><v>1234.5</v></c><c s="2"><v>46095</v></c><c t="b"><v>1</v></c></row>
        <row r="1048576">{texts}<c><f>1-3</f><v>-2</v></c><c s="2"><v>46024</v></c><c><f>E4</f><v/></c></row>"#
    );
    let file = workbook(&rows, "Köln, Süd");
    assert_eq!(imported("", &file).await, parts());
    assert_eq!(imported("sheet=old", &file).await, json!({"old": {}}));
    assert!(post(&Rig::new(), "import/preview", file).await.text.contains("formulas without a saved result"));
}

#[tokio::test]
async fn workbook_whose_zip_headers_disagree_is_read() {
    let file = workbook(&format!("<row>{}</row><row>{SHARED}</row>", text("id")), "a");
    // The time, the checksum and the size in the local header of the first part.
    for place in [10, 14, 22] {
        let mut file = file.clone();
        file[place] ^= 1;
        assert_eq!(imported("sheet=Parts", file).await, json!({"a": {}}), "{place}");
    }
}

#[tokio::test]
async fn workbook_with_a_compressed_part_without_bytes_is_read() {
    let file = workbook(&format!("<row>{}</row><row>{SHARED}</row>", text("id")), "a");
    let mut archive = ZipWriter::new_append(Cursor::new(file)).unwrap();
    let stored = SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored);
    archive.start_file("docProps/thumbnail.wmf", stored).unwrap();
    let mut file = archive.finish().unwrap().into_inner();
    // Sets the method in both headers of the last part to deflate.
    for (signature, offset) in [(b"PK\x03\x04", 8), (b"PK\x01\x02", 10)] {
        let header = file.windows(4).rposition(|bytes| bytes == signature).unwrap();
        file[header + offset] = 8;
    }
    assert_eq!(imported("sheet=Parts", file).await, json!({"a": {}}));
}

#[tokio::test]
async fn times_of_excel_keep_fractions_of_seconds() {
    let row = |id, secs: f64| format!(r#"<row>{}<c s="2"><v>{}</v></c></row>"#, text(id), secs / 86_400.0);
    let rows = format!("<row>{}{}</row>{}{}", text("id"), text("lap"), row("a", 65.01), row("b", 65.0));
    let wanted = json!({"a": {"lap": "00:01:05.010"}, "b": {"lap": "00:01:05"}});
    assert_eq!(imported("", workbook(&rows, "")).await, wanted);
}

#[tokio::test]
async fn parameters_decide_about_quotes_and_the_footer() {
    let joined = "id,x\na,\"b\nc,d\"\n";
    for query in ["quotes=true", "quotes=True"] {
        assert_eq!(imported(query, joined).await, json!({"a": {"x": "b\nc,d"}}));
    }
    assert_eq!(imported("quotes=false", joined).await, json!({"a": {"x": "\"b"}, "c": {"x": "d\""}}));
    let summed = "id,x\na,1\nb,2\nsum,3\n";
    assert_eq!(imported("footer=0", summed).await["sum"], json!({"x": 3}));
    assert_eq!(imported("footer=3", summed).await, json!({"a": {"x": 1}}));
}

#[tokio::test]
async fn small_files_that_need_much_memory_are_refused() {
    let formats = format!("<name val=\"{}\"/>{}", "x".repeat(100_000), "<xf/>".repeat(1000));
    for (file, limit) in [
        (workbook("", &"x".repeat(33 << 20)), "in one unpacked part"),
        (
            workbook(&format!("<row>{}</row>", SHARED.repeat(1000)), &"x".repeat(1 << 20)),
            "bytes in its cells",
        ),
        (workbook(&formats, ""), "in the formats"),
        (",".repeat(20_000).into(), "16384 columns"),
    ] {
        let reply = post(&Rig::new(), "import/preview", file).await;
        assert!(reply.status == 413 && reply.text.contains(limit), "{limit}: {reply:?}");
    }
}

#[tokio::test]
async fn exported_csv_runs_no_formula_and_imports_again() {
    let rig = Rig::new();
    rig.put_json("/api/v1/documents/c/0001", r#"{"n":-1.5,"text":"=1+1","tags":["a"]}"#).await;
    rig.put_json("/api/v1/documents/c/b", r#"{"text":"'@ü\nx","at":{"$timestamp":"2026-03-01T10:00:00Z"}}"#)
        .await;
    let export = async |query| rig.get(&format!("/api/v1/export?collection=c&format=csv&{query}")).await.text;
    let plain = export("").await;
    assert_eq!(
        plain,
        "\u{feff}id,at,n,tags,text\r\n0001,,-1.5,\"[\"\"a\"\"]\",'=1+1\r\nb,2026-03-01T10:00:00.000Z,,,\"''@ü\nx\"\r\n"
    );
    assert_eq!(imported("", plain).await, documents(&rig).await);

    rig.put_json("/api/v1/documents/c/d", r#"{"id":"10115","on":"true","text":" \"1\" "}"#).await;
    let excel = export("delimiter=;&excel=true").await;
    assert!(excel.contains("\r\n\"=\"\"0001\"\"\";;;-1,5;"), "{excel}");
    assert_eq!(imported("", excel).await, documents(&rig).await);
    assert_eq!(rig.get("/api/v1/export?format=csv").await.status, 400);
}

#[tokio::test]
async fn wide_csv_has_all_rows_and_a_wider_document_is_refused() {
    let rig = Rig::new();
    let documents = rig.node().collection::<Value>("c").unwrap();
    let wide = |count: usize| (0..count).map(|field| (format!("f{field}"), 1)).collect::<Value>();
    for id in 0..20 {
        documents.put(&id.to_string(), &wide(if id == 0 { 16_000 } else { 1 })).await.unwrap();
    }
    let export = async || rig.get("/api/v1/export?collection=c&format=csv").await.text;
    assert_eq!(export().await.lines().count(), 21);
    documents.put("wider", &wide(17_000)).await.unwrap();
    assert!(export().await.contains("more than 16384 columns"));
}

const COUNTED: &str = "import?collection=c&type.n=counter";

#[tokio::test]
async fn counter_column_takes_whole_numbers_as_people_write_them() {
    for (file, count) in [
        ("id,n\na, +012 \n", 12),
        ("id;n\na;1.234,00\n", 1_234),
        ("id;n;price\na;1.234;0,5\n", 1_234),
        ("id\tn\na\t−1 234\n", -1_234),
        ("id,n\na,9223372036854775807\n", i64::MAX),
        (r#"[{"id":"a","n":12.0}]"#, 12),
        (r#"{"id":"a","n":"12"}"#, 12),
        (r#"{"id":"a","n":{"$counter":12}}"#, 12),
        (r#"{"type":"Feature","id":"a","geometry":null,"properties":{"n":12}}"#, 12),
    ] {
        assert_eq!(imported("type.n=counter", file).await["a"]["n"], json!({"$counter": count}), "{file}");
    }
}

#[tokio::test]
async fn cell_that_is_no_counter_fails_with_its_cause() {
    let rig = Rig::new();
    for (cell, cause) in [
        ("1,5", "no fractions"),
        ("1.00000000000000000001", "no fractions"),
        ("9223372036854775808", "64 bits"),
        ("-9223372036854775809", "64 bits"),
        ("9 007 199 254 740 993", "plain digits"),
        ("[1]", "not a number"),
        ("1.000", "decimal mark is not clear"),
    ] {
        let reply = post(&rig, COUNTED, format!("id;n\na;{cell}\n")).await;
        assert!(reply.text.contains(cause), "{cell}: {}", reply.text);
    }
    assert_eq!(rig.get("/api/v1/documents/c/a").await.status, 404);
}

#[tokio::test]
async fn repeated_import_sets_a_counter_and_warns_without_its_type() {
    let rig = Rig::new();
    assert_eq!(post(&rig, "import?collection=c", "id,n\na,12\n").await.json().get("notes"), None);
    for count in [12, 12, 7] {
        post(&rig, COUNTED, format!("id,n\na,{count}\n")).await;
        assert_eq!(documents(&rig).await["a"]["n"], json!({"$counter": count}));
    }
    for route in ["import/preview?collection=c", "import?collection=c"] {
        assert!(post(&rig, route, "id,n\na,7\n").await.text.contains("replaces counters"), "{route}");
    }
}

#[tokio::test]
async fn collection_without_history_refuses_a_table_with_counters_as_a_whole() {
    let rig = Rig::new();
    rig.put_json("/api/v1/collections/c", r#"{"history":"latest"}"#).await;
    for route in ["import/preview?collection=c&type.n=counter", COUNTED] {
        assert!(post(&rig, route, "id,n\na,\nb,1\n").await.text.contains("c keeps no history"), "{route}");
    }
    assert_eq!(rig.get("/api/v1/documents/c/a").await.status, 404);
}
