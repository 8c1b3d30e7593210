//! Numbers with a sign and dates with a short year stay texts until a person chooses their type.

use serde_json::json;

use super::{ColumnType, ImportedFile, TableChoices, read_with};
use crate::spreadsheet::DateOrder;

fn column(cells: &[&str], kind: Option<ColumnType>, dates: Option<DateOrder>) -> ImportedFile {
    let rows = cells.iter().enumerate().map(|(row, cell)| format!("{row},\"{cell}\"\n"));
    let types = Vec::from_iter(kind.map(|kind| ("x".to_owned(), kind)));
    let choices = TableChoices { dates, types, ..TableChoices::default() };
    read_with(&format!("id,x\n{}", String::from_iter(rows)), &choices).unwrap()
}

#[test]
fn note_names_the_type_that_converts_a_column() {
    for (cells, kind, wanted) in [
        (&["+7.477", "+10.25"][..], "number", json!([7.477, 10.25])),
        (&["-1", "0", "+2"], "number", json!([-1, 0, 2])),
        (&["-1,5", "+007,5", "+1,5E+01"], "number", json!([-1.5, 7.5, 15])),
        (&["NAN", "+1.5", "+2.5"], "number", json!([1.5, 2.5])),
        (
            &["12/31/25 11:50:00 PM", "1/2/26 0:10"],
            "date",
            json!(["2025-12-31T23:50:00", "2026-01-02T00:10:00"]),
        ),
        (&["01.02.2026", "01.02.68", "01.02.69"], "date", json!(["2026-02-01", "2068-02-01", "1969-02-01"])),
        (&["29-Feb-00", "Mar 1, 26"], "date", json!(["2000-02-29", "2026-03-01"])),
        (&["01 Mar 26 10:00 GMT"], "time", json!([{"$timestamp": "2026-03-01T10:00:00.000Z"}])),
    ] {
        let guessed = column(cells, None, None);
        assert_eq!(guessed.xs(), json!(cells));
        assert!(guessed.notes.contains(&format!("set the type of the column to {kind}")), "{guessed:?}");
        let chosen = column(cells, serde_json::from_value(kind.into()).ok(), None);
        assert_eq!((chosen.xs(), &*chosen.questions), (wanted, ""));
        assert_eq!(chosen.notes.contains("1969 to 2068"), kind != "number", "{chosen:?}");
    }
}

#[test]
fn phone_numbers_and_versions_get_no_note() {
    for cells in
        [&["+4930123456", "+49 301 234"][..], &["1.2.10", "1.2.9", "2.0.0"], &["12/25", "Dec 25", "ä 1:ü"]]
    {
        assert_eq!(column(cells, None, None).notes, "");
    }
}

#[test]
fn unclear_order_of_a_short_date_is_a_question() {
    for (cell, order, wanted) in [
        ("01/02/26", DateOrder::MonthDayYear, "2026-01-02"),
        ("25-12-31", DateOrder::DayMonthYear, "2031-12-25"),
        ("25-12-31", DateOrder::YearMonthDay, "2025-12-31"),
    ] {
        assert!(column(&[cell], Some(ColumnType::Date), None).questions.contains("set dates"), "{cell}");
        let found = column(&[cell], Some(ColumnType::Date), Some(order));
        assert_eq!((found.xs(), &*found.questions), (json!([wanted]), ""));
    }
}
