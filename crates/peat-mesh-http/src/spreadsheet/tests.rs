//! No line and no digit of a table is lost in silence.

mod conversions;
mod exports;
mod first_lines;
mod formats;
mod missing_values;

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::{ColumnType, ImportTable, RowDocuments, TableChoices};

/// What an import makes of a file.
#[derive(Debug)]
struct ImportedFile {
    /// The line and the content of each document.
    documents: Vec<(u64, Value)>,
    errors: Vec<(u64, String)>,
    notes: String,
    questions: String,
}

fn read_with(file: &str, choices: &TableChoices) -> Option<ImportedFile> {
    let table = ImportTable::read(file.as_bytes(), choices, None).ok()?;
    let (mut documents, mut errors) = (Vec::new(), Vec::new());
    for (line, row) in RowDocuments::new(&table) {
        match row {
            Ok((_, json)) => documents.push((line, crate::values::json_value(json.as_bytes()).unwrap())),
            Err(error) => errors.push((line, error)),
        }
    }
    let (notes, questions) = (table.facts.notes.join("\n"), table.facts.questions.join("\n"));
    Some(ImportedFile { documents, errors, notes, questions })
}

fn read(file: &str) -> ImportedFile {
    read_with(file, &TableChoices::default()).unwrap()
}

impl ImportedFile {
    /// Returns the field `x` of each document.
    fn xs(&self) -> Value {
        self.documents.iter().map(|(_, document)| document["x"].clone()).collect()
    }

    /// Returns whether a note names a line, as in `line 2`, `lines 2, 4` or `lines 2 to 4, 6 to 7`.
    fn names(&self, line: u64) -> bool {
        self.notes.split("line").skip(1).any(|rest| {
            let words = rest.trim_start_matches('s').split([' ', ',', ';']).filter(|word| !word.is_empty());
            let words: Vec<_> =
                words.take_while(|word| *word == "to" || word.parse::<u64>().is_ok()).collect();
            let spans = words.windows(3).filter(|span| span[1] == "to");
            let mut spans =
                spans.filter_map(|span| Some(span[0].parse().ok()?..=span[2].parse::<u64>().ok()?));
            words.contains(&line.to_string().as_str()) || spans.any(|span| span.contains(&line))
        })
    }
}

#[test]
fn odd_files_give_their_values_and_a_note() {
    for (file, wanted, note) in [
        ("id\tx\na\t\"b\nc\td\ne\t3/4\"\n", json!(["\"b", "d", "3/4\""]), "line 2 has a stray quote"),
        (
            "id\tx\na\t\"Old\" Pier\nb\tc, d\nc\te, f\n",
            json!(["\"Old\" Pier", "c, d", "e, f"]),
            "stray quote",
        ),
        ("id,x\na,\"b,c\"\nd,\"e\nf,g\"\n", json!(["b,c", "e\nf,g"]), "quotes join lines 3 to 4"),
        ("id,x\na,\"b\nc,d,e\"\nf,\"g\nh,i\"\n", json!(["b\nc,d,e", "g\nh,i"]), "lines 2 to 3, 4 to 5,"),
        ("id,x,y\na,b\nc,d,e\nf,g\n", json!(["b", "d", "g"]), "lines 2, 4 have fewer than 3 fields"),
        ("id,x\na,12\nb,1", json!([12, 1]), "line 3 has no line end"),
        ("id,x\na,1\n\u{1a}", json!([1]), "line 3 has an end-of-file mark"),
        ("id,x\na,1\u{1a}\r\n", json!([1]), "line 2 has an end-of-file mark"),
        ("id|x\na|1\n(1 row)\n", json!([1]), "the footer on line 3 is left out"),
        ("id,x\na,1\nb,2\nSum,3\n,\nSource: us,\n2026,\n", json!([1, 2]), "footer on lines 6 to 7"),
        ("id,x\na,1\nb,\n", json!([1, null]), "set footer to 3"),
        ("id,x\na,1\nb,2\nTotal,4\n", json!([1, 2, 4]), "set footer to 4"),
        ("id,x\na,1.5\nb,99999999999999.99\n", json!(["1.5", "99999999999999.99"]), "would lose digits"),
        ("id,x\na,1e-999\n", json!(["1e-999"]), "would lose digits"),
        ("id,x\na,2026-03-14 10:00:00.1234\n", json!(["2026-03-14 10:00:00.1234"]), "would lose digits"),
        (
            "id,x\na,2026-03-14T10:00:00.000001Z\n",
            json!(["2026-03-14T10:00:00.000001Z"]),
            "would lose digits",
        ),
        (r#"[{"id":"a","x":"b"},{"id":"b","x":1.000000000000000001}]"#, json!(["b", 1.0]), "loses digits"),
        (r#"{"id":"a","x":1.000000000000000001}"#, json!([1.0]), "loses digits"),
        (
            "id,x\na,1.1\nb,1.10\n",
            json!([1.1, 1.1]),
            r#"column "x" has "1.1" on line 2 and "1.10" on line 3"#,
        ),
    ] {
        let found = read(file);
        assert_eq!(found.xs(), wanted, "{file}");
        assert!(found.notes.contains(note) && found.questions.is_empty(), "{file}: {found:?}");
    }
}

#[test]
fn ordinary_files_give_their_values_without_a_remark() {
    let feature = |x| json!({"type": "Feature", "id": x, "geometry": null, "properties": {"x": x}});
    let (one, two) = (feature(1), feature(2));
    for (file, wanted) in [
        ("id,x\na,12.50\nb,0.30000000000000004\nc,12.50\n", json!([12.5, 0.300_000_000_000_000_04, 12.5])),
        ("id,x\na,14.03.2026 10:00:00.120000\n", json!(["2026-03-14T10:00:00.120"])),
        ("id\tx\na\t\"b\nc \"\"d\"\"\"\n", json!(["b\nc \"d\""])),
        ("id,x,2026-03-14,10:30,2026\na,1,2,3,4\n", json!([1])),
        (&format!("{one}\n{two}\n"), json!([1, 2])),
        (&format!("\u{1e}{one}\n\u{1e}{two:#}\n"), json!([1, 2])),
    ] {
        let found = read(file);
        assert_eq!((found.xs(), found.notes + &found.questions), (wanted, String::new()), "{file}");
    }
}

#[test]
fn first_row_like_those_below_is_a_question() {
    for [first, second] in [
        ["2020", "2021"],
        ["2026-03-14", "2026-03-15"],
        ["14 Mar 2026", "2 Apr 2026"],
        ["3/14/26", "12/1/26"],
        ["9:30 AM", "10:45 PM"],
        ["2026-03-14T10:00:00Z", "2026-03-14T11:00:00Z"],
    ] {
        assert!(
            read(&format!("a,{first}\nb,{second}\n")).questions.contains("may not be a header"),
            "{first}"
        );
    }
}

#[test]
fn stray_quotes_between_commas_are_a_question() {
    for (file, lines) in [
        ("id,x\na,\"b\nc,d\ne,3/4\"\n", "2 to 4"),
        ("id,x\na,too,long\nb,\"c\nd,3/4\"\n", "3 to 4"),
        ("id,x,y\na,\"b,c\nd,e,3/4\"\n", "2 to 3"),
    ] {
        assert!(read(file).questions.contains(&format!("quotes join lines {lines},")), "{file}");
    }
}

#[test]
fn tabs_within_the_quotes_of_the_first_name_are_no_delimiter() {
    assert_eq!(read("\"a\tb\nc\td\ne\tf\",x\ng,1\n").xs(), json!([1]));
}

#[test]
fn note_counts_the_short_rows_that_it_does_not_list() {
    let found = read(&format!("x,y,z\na,b,c\n{}", "d,e\n".repeat(23)));
    assert!(found.notes.contains("21, 22 and 3 more have fewer than 3 fields"), "{found:?}");
}

#[test]
fn chosen_type_rounds_with_a_note() {
    let choices =
        TableChoices { types: vec![("x".to_owned(), ColumnType::Number)], ..TableChoices::default() };
    let found = read_with("id,x\na,1.500000000000000001\n", &choices).unwrap();
    assert_eq!(found.xs(), json!([1.5]));
    assert!(found.notes.contains("loses digits"), "{found:?}");
}

#[test]
fn unusable_ids_name_the_remedy() {
    let found = read(&format!("id,x\n,1\n{},2\na,3\na,4\n", "b".repeat(2000)));
    assert_eq!(found.errors.iter().filter(|(_, error)| error.contains("set id")).count(), 3, "{found:?}");
}

/// Returns the digits of a decimal without the zeros around them.
fn digits(text: &str) -> String {
    text.split('e').next().unwrap().replace(['.', '-'], "").trim_matches('0').to_owned()
}

fn read_column(cells: &[String]) -> ImportedFile {
    let rows = cells.iter().enumerate().map(|(row, cell)| format!("r{row},{cell}\n"));
    read(&format!("id,x\n{}", rows.collect::<String>()))
}

proptest! {
    #[test]
    fn each_line_is_a_whole_document_or_is_named(
        delimiter in select(&[",", ";", "\t"][..]),
        rows in prop::collection::vec(
            (select(&["bolt", "nut", "\"Eco", "pipe 3/4\"", "\"Old\" Pier"][..]), select(&[3, 3, 3, 3, 3, 1, 2, 4][..])),
            1..8,
        ),
        end in select(&["", "", "(3 rows)\n", "\nSource: us\n", "\u{1a}"][..]),
        cut_bytes in select(&[0, 0, 0, 1, 2, 5][..]),
    ) {
        let mut file = ["key", "x", "y"].join(delimiter) + "\n";
        file += &["r", "screw", "last"].join(delimiter);
        for (row, (name, width)) in rows.iter().enumerate() {
            file += &format!("\n{}", [&format!("r{row}"), *name, "last", "more"][..*width].join(delimiter));
        }
        file += &format!("\n{end}");
        file.truncate(file.len() - cut_bytes);
        let choices = TableChoices { header: Some(1), ..TableChoices::default() };
        // A refusal or a question writes nothing.
        if let Some(found) = read_with(&file, &choices).filter(|found| found.questions.is_empty()) {
            for (line, text) in (1..).zip(file.lines()).skip(1).filter(|(_, text)| !text.is_empty()) {
                let fields: Vec<_> = text.split(delimiter).collect();
                let whole = json!({"key": fields[0], "x": fields.get(1), "y": "last"});
                let is_told = found.names(line) || found.errors.iter().any(|(failed, _)| *failed == line);
                prop_assert!(is_told || found.documents.contains(&(line, whole)), "line {line} of {file:?}: {found:?}");
            }
        }
    }

    #[test]
    fn guessed_numbers_keep_their_digits(cells in prop::collection::vec(
        prop_oneof!["-?[1-9][0-9]{0,17}\\.[0-9]{1,20}", "[12]\\.10{0,2}", "[1-9][0-9]{0,19}", "[1-9]\\.[0-9]{1,18}e[+-][0-9]{1,3}"],
        1..5,
    )) {
        let found = read_column(&cells);
        let values = found.xs().as_array().unwrap().clone();
        prop_assert_eq!(values.len(), cells.len());
        for (cell, value) in cells.iter().zip(&values) {
            prop_assert!(value == cell || value.as_f64() == cell.parse().ok() && digits(&value.to_string()) == digits(cell));
            let collides = cells.iter().zip(&values).any(|(other, same)| other != cell && same == value);
            prop_assert!(!collides || found.notes.contains("become equal"), "{found:?}");
        }
    }

    #[test]
    fn guessed_times_keep_their_fractions(
        fractions in prop::collection::vec("[01]{1,9}", 1..4),
        zone in select(&["", "Z"][..]),
    ) {
        let cells: Vec<_> = fractions.iter().map(|fraction| format!("2026-03-14 10:00:00.{fraction}{zone}")).collect();
        let found = read_column(&cells);
        prop_assert_eq!(found.documents.len(), cells.len());
        for (fraction, (_, document)) in fractions.iter().zip(&found.documents) {
            let text = document["x"].get("$timestamp").unwrap_or(&document["x"]).as_str().unwrap();
            let kept = text.split_once('.').map_or("", |(_, kept)| kept.trim_end_matches(['Z', '0']));
            prop_assert_eq!(kept, fraction.trim_end_matches('0'));
        }
    }
}
