//! Recognizes the formats that an import does not read. Any text is valid CSV with one column, so each of their lines would
//! otherwise become a document.
//!
//! Only the content decides, because a request has no file name, and many programs give CSV a name such as `report.xls`.
//! CSV can have YAML above its header, or SQL in its cells. A text therefore counts as foreign only if it begins like the other
//! format, and goes on like it.

use std::collections::BTreeSet;

use super::delimited::DELIMITERS;
use super::layout::SAMPLE_ROWS_COUNT;
use super::{TableChoices, TableError, invalid};

/// The end of each message about a file that cannot be read.
pub(crate) const READABLE_FORMATS: &str =
    "the formats that work are CSV, Excel (.xlsx), GeoJSON, JSON and NDJSON, each also compressed with gzip";
/// The start of a text in which control characters are counted, in characters.
const SAMPLE_CHARS_COUNT: usize = 8192;
/// Most different control characters in a text. Barcodes and old terminals leave a few in real tables.
const CONTROL_KINDS_COUNT_MAX: usize = 7;

/// The position of the bytes that identify a binary format, those bytes, and the name of the format.
const SIGNATURES: [(usize, &[u8], &str); 19] = [
    (0, b"PK\x03\x04", "a zip archive or an Excel file"),
    (0, b"\xd0\xcf\x11\xe0", "an old Excel file (.xls), or one with a password"),
    (0, b"\x1f\x8b", "compressed with gzip twice"),
    (4, b"1AY&SY", "compressed with bzip2"),
    (0, b"\xfd7zXZ", "compressed with xz"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4"),
    (0, b"7z\xbc\xaf", "a 7z archive"),
    (0, b"Rar!\x1a", "a RAR archive"),
    (257, b"ustar\0", "a tar archive, such as a backup for `restore`"),
    (257, b"ustar  \0", "a tar archive, such as a backup for `restore`"),
    (0, b"PAR1\x15", "Parquet"),
    (0, b"ARROW1\0", "Arrow"),
    (0, b"Obj\x01", "Avro"),
    (0, b"SQLite format 3\0", "an SQLite database"),
    (0, b"PGDMP\x01", "a dump of PostgreSQL"),
    (0, b"%PDF", "PDF"),
    (0, b"\x89PNG", "an image"),
    (0, b"\xff\xd8\xff", "an image"),
];
/// How texts of other formats begin, in any case.
const OPENINGS: [(&str, &str); 16] = [
    ("%YAML", "YAML"),
    ("{\\rtf", "RTF"),
    ("%!PS", "PostScript"),
    ("\\documentclass", "LaTeX"),
    ("\\begin{", "LaTeX"),
    ("BEGIN:VCARD", "vCard"),
    ("BEGIN:VCALENDAR", "iCalendar"),
    ("MIME-Version:", "an email or a web archive"),
    ("ID;PWXL", "SYLK"),
    ("@relation ", "ARFF"),
    ("@prefix ", "Turtle"),
    ("@article{", "BibTeX"),
    ("@book{", "BibTeX"),
    ("#!/", "a script"),
    ("-----BEGIN ", "a key or an encrypted file"),
    ("age-encryption.org/", "an encrypted file"),
];
/// How the statements with the tables and rows of an SQL dump begin.
const SQL_STATEMENTS: [&str; 6] =
    ["create table ", "insert into ", "insert ignore into ", "insert or ", "replace into ", "copy "];
/// How other statements begin.
const SQL_KEYWORDS: [&str; 13] = [
    "ALTER ",
    "BEGIN",
    "CREATE ",
    "DELETE ",
    "DROP ",
    "LOCK ",
    "PRAGMA ",
    "SELECT ",
    "SET ",
    "START ",
    "TRUNCATE ",
    "UPDATE ",
    "USE ",
];

/// Returns the binary format that a file begins with, in words that can follow "the file is".
pub(crate) fn binary_format(file: &[u8]) -> Option<&'static str> {
    let has = |at: usize, bytes: &[u8]| file.get(at..).is_some_and(|rest| rest.starts_with(bytes));
    SIGNATURES.iter().find(|(at, bytes, _)| has(*at, bytes)).map(|(.., name)| *name)
}

pub(super) fn check_bytes(file: &[u8]) -> Result<(), TableError> {
    binary_format(file).map_or(Ok(()), |name| invalid(format!("the file is {name}; {READABLE_FORMATS}")))
}

pub(super) fn check_text(text: &str, choices: &TableChoices) -> Result<(), TableError> {
    let text = text.trim_start_matches(['\r', '\n']);
    let start = text.trim_start();
    if is_binary(start) {
        return invalid(format!("the file is binary data, not CSV; {READABLE_FORMATS}"));
    }
    if ["<?", "<!", "<html", "<table", "%PDF"].iter().any(|mark| start.starts_with(mark)) {
        return invalid(format!("the file is XML, HTML or PDF, not CSV; {READABLE_FORMATS}"));
    }
    // A person who names the delimiter or the lines of the table knows the file better than these guesses do.
    if choices.delimiter.is_some() || choices.start.is_some() || choices.header.is_some_and(|line| line != 1)
    {
        return Ok(());
    }
    let format = OPENINGS.iter().find(|(opening, _)| begins_with(start, opening)).map(|(_, name)| *name);
    let format = format
        .or_else(|| is_markup(start).then_some("XML or HTML"))
        .or_else(|| is_sql(start).then_some("SQL"))
        .or_else(|| is_yaml(text).then_some("YAML"))
        .or_else(|| is_ini(text).then_some("TOML, INI or a similar list of settings"))
        .or_else(|| is_drawn_table(start).then_some("a table in Markdown, or one drawn with lines"));
    format.map_or(Ok(()), |name| {
        invalid(format!("the file looks like {name}; {READABLE_FORMATS}; if it really is CSV, set delimiter"))
    })
}

fn begins_with(text: &str, start: &str) -> bool {
    text.get(..start.len()).is_some_and(|found| found.eq_ignore_ascii_case(start))
}

fn is_delimiter(mark: char) -> bool {
    u8::try_from(mark).is_ok_and(|byte| DELIMITERS.contains(&byte))
}

/// Returns whether a line has a delimiter without a space after it, which would be unusual in a sentence.
fn has_fields(line: &str) -> bool {
    line.split(is_delimiter).skip(1).any(|rest| rest.starts_with(|next| next != ' '))
}

fn has_closed_quotes(line: &str) -> bool {
    line.matches('"').count().is_multiple_of(2)
}

/// Returns the lines that are not blank, with their indentation.
fn lines(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split(['\r', '\n']).map(str::trim_end).filter(|line| !line.is_empty())
}

fn is_binary(text: &str) -> bool {
    let first_line = text.split(['\r', '\n']).next().unwrap_or_default();
    let controls = text.chars().take(SAMPLE_CHARS_COUNT).filter(|mark| *mark < ' ' && !mark.is_whitespace());
    first_line.bytes().any(|byte| byte < b'\t')
        || BTreeSet::from_iter(controls).len() > CONTROL_KINDS_COUNT_MAX
}

fn is_markup(text: &str) -> bool {
    let begins_with_tag = text.strip_prefix('<').is_some_and(|name| name.starts_with(char::is_alphabetic));
    // Files with stock prices have the header `<TICKER>,<DATE>`.
    let has_names = || {
        let first_line = lines(text).next().unwrap_or_default();
        first_line.split('>').skip(1).any(|rest| rest.starts_with(is_delimiter))
    };
    begins_with_tag
        && (text.contains("</") || text.contains("/>"))
        && (text.trim_end().ends_with('>') || !has_names())
}

fn is_sql(mut text: &str) -> bool {
    // Comments and the commands of psql come first.
    while let Some((_, rest)) = match text.as_bytes() {
        [b'/', b'*', ..] => text.split_once("*/"),
        [b'-', b'-', ..] | [b'#' | b'\\', ..] => text.split_once(['\r', '\n']),
        _ => None,
    } {
        text = rest.trim_start_matches(|mark: char| mark == ';' || mark.is_whitespace());
    }
    let is_statement = |line: &str| {
        let Some(start) = SQL_STATEMENTS.iter().find(|start| begins_with(line, start)) else { return false };
        // The name of a table follows, whereas a header such as `Copy number,Size (kb)` soon has a delimiter.
        let name = line[start.len()..].split('(').next().unwrap_or_default();
        !name.contains(is_delimiter) && (*start != "copy " || line.ends_with("stdin;"))
    };
    let mut lines = lines(text).map(str::trim_start).filter(|line| !line.starts_with("--"));
    let Some(first) = lines.next() else { return false };
    if is_statement(first) {
        return true;
    }
    // SQL Server ends its statements with a line `GO`.
    let is_ended = first.ends_with(';') || lines.clone().next() == Some("GO");
    SQL_KEYWORDS.iter().find(|keyword| begins_with(first, keyword)).is_some_and(|keyword| {
        // Without a table or a row, only capitals tell a script from a header such as `Start date`.
        let is_script = || {
            first.starts_with(keyword)
                && !has_fields(first.split('(').next().unwrap_or_default())
                && lines.clone().last().unwrap_or(first).ends_with(';')
        };
        is_script() || is_ended && lines.any(|line| is_statement(line) || begins_with(line, "insert ["))
    })
}

/// Returns the value of a line such as `city: Kiel` or `city = "Kiel"`, in which `mark` follows the key.
fn value_after_key(line: &str, mark: char) -> Option<&str> {
    let mut ends = line.match_indices(mark).map(|(end, _)| end);
    // A colon within `10:30` or a URL ends no key.
    let end =
        ends.find(|end| mark != ':' || matches!(line.as_bytes().get(end + 1), None | Some(b' ' | b'\t')))?;
    let key = line[..end].trim_end();
    let is_key = !key.is_empty()
        && !key.starts_with('[')
        && !key.contains('{')
        && !key.contains("://")
        && !has_fields(key);
    (is_key && has_closed_quotes(key)).then(|| line[end + 1..].trim_start())
}

/// Returns whether each line that is not indented is a key, an item of a list, or the border of a document.
fn is_yaml(text: &str) -> bool {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let lines = lines(text).filter(|line| !line.trim_start().starts_with('#'));
    let outer = lines.clone().next().map_or(0, indentation);
    let (mut has_begun, mut has_content, mut is_below_scalar) = (false, false, false);
    for line in lines {
        let (is_nested, is_tabbed, line) =
            (indentation(line) > outer, line.starts_with('\t'), line.trim_start());
        if is_nested {
            // A table with aligned fields can follow a line such as `Station: Kiel`.
            if line.contains('\t') && is_tabbed
                || is_below_scalar && (has_fields(line) || !line.contains(char::is_alphabetic))
            {
                return false;
            }
            has_content |= value_after_key(line, ':').is_some();
            continue;
        }
        let value = value_after_key(line, ':');
        let is_item = ["- ", "? ", ": ", "!!"].iter().any(|mark| line.starts_with(mark));
        let is_border = ["-", "---", "..."].contains(&line) || line.starts_with("--- ");
        let is_flow = has_begun && line.starts_with(['{', '[', ']', '}']);
        if value.is_none() && !is_item && !is_border && !is_flow {
            return false;
        }
        is_below_scalar = !is_item && value.is_some_and(|value| value.starts_with(char::is_alphanumeric));
        (has_begun, has_content) = (true, has_content || !is_border);
    }
    has_content
}

/// Returns whether a text consists of lines such as `[section]` and `key = value`.
fn is_ini(text: &str) -> bool {
    let (mut settings_count, mut others_count, mut has_section) = (0_usize, 0, false);
    // Whether indented lines continue a value, and what ends the string or the list that a line above has begun.
    let (mut can_continue, mut open) = (false, None);
    for indented in lines(text) {
        let line = indented.trim_start();
        if let Some(end) = open {
            open = open.filter(|_| if end == "]" { !line.starts_with(end) } else { !line.contains(end) });
            continue;
        }
        if line.starts_with(['#', ';']) || can_continue && (line != indented || line.starts_with([']', '}']))
        {
            continue;
        }
        let line = line.split(" #").next().unwrap_or_default().trim_end();
        let name = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let value = value_after_key(line, '=').or_else(|| value_after_key(line, ':').filter(|_| has_section));
        if name.is_some_and(|name| !has_fields(name) && !name.contains('{')) {
            (has_section, can_continue) = (true, false);
        } else if let Some(value) = value {
            (settings_count, can_continue) =
                (settings_count + 1, has_section || value.ends_with(['[', '{', ',', '\\']));
            let quotes = ["\"\"\"", "'''"].into_iter().find(|quotes| value.matches(quotes).count() == 1);
            open = quotes.or((value == "[").then_some("]"));
        } else if has_section && !line.contains(is_delimiter) {
            // An option of INI can lack a value.
            others_count += 1;
        } else {
            return false;
        }
    }
    settings_count > others_count
}

/// Returns whether the first line with bars has a rule such as `|---|---|` or `---+---` below it.
fn is_drawn_table(text: &str) -> bool {
    // After a quote that is not closed, the table is within a cell of CSV.
    let lines = lines(text).map(str::trim_start).take(SAMPLE_ROWS_COUNT);
    let lines = lines.take_while(|line| has_closed_quotes(line));
    let mut lines = lines.skip_while(|line| !line.contains(['|', '│']));
    let (Some(header), Some(rule)) = (lines.next(), lines.next()) else { return false };
    // Between bars, a single `-` is also a missing value.
    let is_long = rule.contains("---") || rule.contains("===") || rule.contains('─');
    let is_framed = header.starts_with('|') && header.ends_with('|') && rule.contains('-');
    rule.chars().all(|mark| "|-+=: ".contains(mark) || ('─'..='╿').contains(&mark)) && (is_long || is_framed)
}
