//! The CSV export of any collection imports whole, without options.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::{ImportTable, RowDocuments, TableChoices, read};
use crate::spreadsheet::CsvWriter;

const IDS: &[&str] = &["-", "007", "1", "2", "TOA5", "a", "a,b", "kg", "m", "sum", "total", "units", "x:"];
const NAMES: &[&str] =
    &["x", "y", "#", "# of", "1", "2026", "id", "-n", "a;b", "a|b|c", "a,b", "\"q\"", "kg"];
/// Texts that no guess converts.
const TEXTS: &[&str] = &[
    "#N/A",
    "5 kg",
    "kg",
    "m/s",
    "%",
    "(3 rows)",
    "new",
    "5s",
    "+7.477",
    "12/31/25",
    "=1",
    "a;b",
    "a|b|c",
    "a\tb",
    "a\nb,c",
    "a\r\nb\tc",
    "a\nb;c",
    "\"a",
    "a\u{1a}",
];
/// Texts that a guess can convert, because CSV does not tell them from other values.
const SPELLINGS: &[&str] = &["1.234", "1,234", "1.5", "2,5", "true", "01/02/2026", "", " "];

type ExportedDocuments = BTreeMap<String, Value>;

fn collections() -> impl Strategy<Value = ExportedDocuments> {
    let value = prop_oneof![
        3 => select(TEXTS).prop_map(Value::from),
        1 => select(SPELLINGS).prop_map(Value::from),
        4 => select(vec![json!(1), json!(2), json!(2026), json!(1.234), json!(-0.5)]),
        1 => select(vec![json!(null), json!(true), json!([]), json!({"a": [1, "b"]})]),
    ];
    prop::collection::vec(select(NAMES), 1..4).prop_flat_map(move |names| {
        let document = prop::collection::vec((select(names), value.clone()), 0..6).prop_map(Value::from_iter);
        prop::collection::btree_map(select(IDS).prop_map(String::from), document, 0..6)
    })
}

fn round_trip(documents: &ExportedDocuments, delimiter: u8, is_for_excel: bool) -> ExportedDocuments {
    let mut writer = CsvWriter::new(delimiter, is_for_excel);
    documents.values().for_each(|document| writer.add_fields(&document.to_string()).unwrap());
    let mut file = writer.header().unwrap();
    for (id, document) in documents {
        writer.add_row(id, &document.to_string(), &mut file).unwrap();
    }
    let table = ImportTable::read(&file, &TableChoices::default(), None).unwrap();
    assert!(table.facts.questions.is_empty(), "{:?}", table.facts.questions);
    let rows = RowDocuments::new(&table).map(|(_, row)| row.unwrap());
    rows.map(|(id, json)| (id, serde_json::from_str(&json).unwrap())).collect()
}

proptest! {
    #[test]
    fn export_of_any_collection_imports_whole(
        documents in collections(),
        delimiter in select(&b",,;;\t|"[..]),
        is_for_excel: bool,
    ) {
        let found = round_trip(&documents, delimiter, is_for_excel);
        prop_assert_eq!(Vec::from_iter(found.keys()), Vec::from_iter(documents.keys()));
        for (id, document) in &documents {
            for (name, value) in document.as_object().unwrap() {
                let is_blank = value.is_null() || value.as_str().is_some_and(|text| text.trim().is_empty());
                prop_assert!(is_blank || found[id].get(name).is_some(), "{id} lacks {name}");
                let has_only_numbers = documents.values().filter_map(|other| other.get(name)).all(Value::is_number);
                if has_only_numbers || value.as_str().is_some_and(|text| TEXTS.contains(&text)) {
                    prop_assert_eq!(&found[id][name], value);
                }
            }
        }
    }
}

#[test]
fn documents_like_a_total_units_or_a_header_are_imported() {
    for documents in [
        json!({"a": {"x": 1}, "b": {"x": 2}, "total": {"x": 3}}),
        json!({"-": {"x": "kg"}, "a": {"x": 1}, "b": {"x": 2}}),
        json!({"a": {"": "b", " ": "c"}, "d": {"": "e", " ": "f"}}),
        json!({"a": {" _id": "b", "\u{1}": 1}}),
    ] {
        let documents = serde_json::from_value(documents).unwrap();
        assert!(round_trip(&documents, b',', false).keys().eq(documents.keys()), "{documents:?}");
    }
}

#[test]
fn total_of_a_spreadsheet_with_a_byte_order_mark_is_left_out() {
    for file in ["id,x\r\na,1\r\nb,2\r\nTotal,3\r\n", "id,x,a\r\n1,1,\r\n2,2,\r\nTotal,3,\r\n"] {
        assert_eq!(read(&format!("\u{feff}{file}")).xs(), json!([1, 2]), "{file}");
    }
}
