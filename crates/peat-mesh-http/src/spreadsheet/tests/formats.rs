//! Other formats are rejected, and CSV that resembles them is not.

use serde_json::json;

use super::{ImportTable, TableChoices, read, read_with};
use crate::spreadsheet::READABLE_FORMATS;

fn assert_rejected(file: &[u8], name: &str) {
    let error = ImportTable::read(file, &TableChoices::default(), None).err().map(|error| error.to_string());
    let is_clear = |error: &String| error.contains(name) && error.contains(READABLE_FORMATS);
    assert!(error.as_ref().is_some_and(is_clear), "{}: {error:?}", String::from_utf8_lossy(file));
}

#[test]
fn text_in_another_format_is_rejected_with_its_name() {
    for (name, file) in [
        ("YAML", "- id: north\n  city: Kiel\n- id: south\n  city: Ulm\n"),
        ("YAML", "# Depots\n---\ndepots:\n- id: north\n  tags: [a, b]\n  note: |\n    a,b\n    1,2\n"),
        ("YAML", "Kiel, North:\n  docks: 4\nnote: a long text, which\n  goes on, and on\n"),
        ("YAML", "- id: north\n\tcity: Kiel\n"),
        ("YAML", "  - north\n  - south\n"),
        ("YAML", "-\n  id: north\n-\n  id: south\n"),
        ("YAML", "- {id: north, docks: 4}\n- {id: south, docks: 2}\n"),
        ("TOML", "[[depots]]\nid = \"north\"\ntags = [\n\"a\",\n]\nnote = \"\"\"\na, b\n\"\"\"\n"),
        ("INI", "; Depots\n[north]\ncity: Kiel\ndocks=4\nis-open\n"),
        ("TOML", "[target.'cfg(any(unix, windows))']\nsizes = [\n  [\n    1,\n  ],\n  [2, 3],\n]\n"),
        ("INI", "[north]\ndocks =\n    a,b\n    c,d\n"),
        ("INI", "CITY=Kiel\nDOCKS=4,2\n"),
        ("XML", "<?xml version=\"1.0\"?>\n<depots/>\n"),
        ("XML", "<depots>\n<depot id=\"north\"/>\n</depots>\n"),
        ("HTML", "<DIV><b>Kiel</b>, Ulm</DIV>\n"),
        (
            "SQL",
            "-- Dump\n/*!40101 SET NAMES utf8 */;\nDROP TABLE IF EXISTS `d`;\nCREATE TABLE `d` (\n  id int\n);\n",
        ),
        ("SQL", "\\restrict a\nSET lock_timeout = 0;\nCOPY d (id, city) FROM stdin;\n1\tKiel\n\\.\n"),
        ("SQL", "insert into d values ('north','Kiel');\ninsert into d values ('south','Ulm');\n"),
        ("SQL", "UPDATE d\nSET docks = 4, city = 'Kiel';\n-- Done\n"),
        ("SQL", "USE [fleet]\nGO\nINSERT [dbo].[d] ([id]) VALUES (1)\n"),
        ("Markdown", "# Depots\n\nAs of May.\n\n| id | city |\n|:-|-:|\n| north | Kiel |\n"),
        ("Markdown", "id | city\n--- | ---\nnorth | Kiel\n"),
        ("drawn", "+----+------+\n| id | city |\n+----+------+\n| 1  | Kiel |\n"),
        ("drawn", "┌────┬──────┐\n│ id │ city │\n├────┼──────┤\n│ 1  │ Kiel │\n"),
        ("vCard", "BEGIN:VCARD\nFN:Ann\nEND:VCARD\n"),
        ("JSON", "{id: north}\n"),
    ] {
        assert_rejected(file.as_bytes(), name);
        assert_rejected(format!("\u{feff}\r\n{}", file.replace('\n', "\r\n")).as_bytes(), name);
    }
}

#[test]
fn binary_file_is_rejected_even_if_its_first_line_could_be_a_header() {
    assert_rejected(b"BZh91AY&SYab\ncd\n", "bzip2");
    assert_rejected(b"\x28\xb5\x2f\xfd$\nid,x\na,1\n", "zstd");
    assert_rejected(b"PAR1\x15\nid\n", "Parquet");
    assert_rejected(b"SQLite format 3\0", "SQLite");
    assert_rejected(b"PK\x03\x04", "zip archive");
    assert_rejected(&[&b"ABC\n"[..], &Vec::from_iter(0..=255)].concat(), "binary");
}

#[test]
fn csv_that_resembles_another_format_is_imported() {
    for (file, count) in [
        ("note\n- first\n- second\nto do: third\n", 3),
        ("url\nhttps://example.org/?a=b\nhttps://example.org/?c=d\n", 2),
        ("#url\nhttps://example.org/?a=b\nhttps://example.org/?c=d\n", 2),
        ("[name]\nAnn\nBo\n", 2),
        ("Q1: name,Q2: city\nAnn,Kiel\nBo,Ulm\n", 2),
        ("Station: Kiel\nUnit: m\n\nday,x\nMo,1\nTu,2\n", 2),
        ("Station: Kiel\n  day,  x\n  1,  5\n  2,  6\n", 2),
        ("---\ntitle: Depots\n---\nid,x\na,1\nb,2\nc,3\nd,4\n", 4),
        ("[Header]\nDevice=7\n[Data]\nid,x\na,1\nb,2\nc,3\nd,4\n", 4),
        ("<TICKER>,<NOTE>\nABC,<b>up</b> today\n", 1),
        ("USE CASE;OWNER;\nSET UP;Ann;\n", 1),
        ("Start date;\n2026-03-01;\n", 1),
        ("Copy number,Set name\n1,a\n", 1),
        ("query\nINSERT INTO d VALUES (1);\nCREATE TABLE d (id int);\n", 2),
        ("id,body\na,\"Sizes:\n| a | b |\n|---|---|\n| c | d |\"\nb,none\nc,none\nd,none\n", 4),
        ("id|x\n-|-\na|b\n", 2),
        ("PAR1,PAR2\n1,2\n", 1),
        ("id,code\na,01\u{1d}21\nb,\u{1b}[1m\n", 2),
    ] {
        let found = read_with(file, &TableChoices::default());
        assert_eq!(found.map(|found| found.documents.len()), Some(count), "{file}");
    }
    assert_eq!(read("\u{1e}{\"id\": \"a\", \"x\": 1}\n").xs(), json!([1]));
}

#[test]
fn choices_about_the_layout_overrule_the_guess() {
    let count = |file, choices| read_with(file, &choices).map(|found| found.documents.len());
    let markdown = "id|x\n---|---\na|1\n";
    assert_eq!(count(markdown, TableChoices { start: Some(3), ..TableChoices::default() }), Some(1));
    assert_eq!(count("a=b\nc=d\n", TableChoices { header: Some(0), ..TableChoices::default() }), Some(2));
    assert_eq!(
        count("a: b\nc: d\n", TableChoices { delimiter: Some(b':'), ..TableChoices::default() }),
        Some(1)
    );
}
