//! A cell with a value that means "missing" is like an empty one.

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use super::{ImportTable, ImportedFile, RowDocuments, TableChoices, read_with};
use crate::spreadsheet::MissingValues;

fn choices(values: &str) -> TableChoices {
    TableChoices { missing: MissingValues::new(&[values]), ..TableChoices::default() }
}

fn read_without(values: &str, file: &str) -> ImportedFile {
    read_with(file, &choices(values)).unwrap()
}

#[test]
fn missing_values_give_no_field_and_leave_the_type_to_the_other_cells() {
    let found = read_without("NA, \\N,-", "id,x,NA\na,1,b\nb, NA ,na\nc,\\N,NAME\nd,-2,-\n");
    assert_eq!(
        Vec::from_iter(found.documents.iter().map(|(_, document)| document.clone())),
        [json!({"x": 1, "NA": "b"}), json!({"NA": "na"}), json!({"NA": "NAME"}), json!({"x": -2})]
    );
    assert_eq!(found.notes, r#"cells that count as empty: 1 with "-", 1 with "NA", 1 with "\N""#);
}

#[test]
fn number_with_a_decimal_comma_is_one_missing_value() {
    assert_eq!(read_without("-999,0", "id;x\na;0\nb;-999,0\nc;1,5\n").xs(), json!([0, null, 1.5]));
}

#[test]
fn quotes_keep_a_value_only_in_a_file_that_also_has_it_without_quotes() {
    let found = read_without("NA", "id,y,x\r\na,\"say \"\"ö\"\",\r\nthen\" , \"NA\"\r\nb,,NA\r\n");
    assert_eq!(found.xs(), json!(["NA", null]));
    assert!(found.notes.contains("kept because they have quotes"), "{found:?}");
    assert_eq!(read_without("NAN", "id,x\n\"a\",1\n\"b\",\"NAN\"\n").xs(), json!([1, null]));
    assert_eq!(read_without("NA,-", "id,x\na,=\"NA\"\nb,'-\n").xs(), json!(["NA", "-"]));
}

#[test]
fn row_with_a_missing_id_fails() {
    let found = read_without("NULL", "id,x\na,1\nNULL,2\n");
    assert!(matches!(&found.errors[..], [(3, error)] if error.contains("has no id")), "{found:?}");
}

#[test]
fn only_the_outer_fields_of_json_can_be_missing() {
    let found = read_without("NA,-999", r#"[{"x":"NA"},{"x":-999},{"x":["NA"]},{"x":"7"}]"#);
    assert_eq!(found.xs(), json!([null, null, ["NA"], "7"]));
}

proptest! {
    #[test]
    fn missing_values_give_the_same_ids_and_documents_as_empty_cells(
        rows in prop::collection::vec(prop::array::uniform3(select(&["NA", "–", "", "1", "2.5", "Köln", "\"a,\"\"b\""][..])), 1..8),
    ) {
        let documents = |is_emptied: bool, choices: TableChoices| {
            let cell = |text| if is_emptied && ["NA", "–"].contains(&text) { "" } else { text };
            let lines = rows.iter().enumerate().map(|(row, cells)| format!("r{row},{}\n", cells.map(cell).join(",")));
            let file = format!("name,x,y,z\n{}", String::from_iter(lines));
            let choices = TableChoices { header: Some(1), footer: Some(0), ..choices };
            Vec::from_iter(RowDocuments::new(&ImportTable::read(file.as_bytes(), &choices, None).unwrap()))
        };
        prop_assert_eq!(documents(false, choices("NA,–")), documents(true, TableChoices::default()));
    }
}
