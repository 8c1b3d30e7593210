//! Reads CSV, with commas, semicolons, tabs or bars between its fields.

use std::borrow::Cow;
use std::collections::BTreeMap;

use csv::{ByteRecord, Position, Reader, ReaderBuilder, StringRecord};

use super::grid::{COLUMNS_COUNT_MAX, CellKind, Grid, LineCounter, ROWS_COUNT_MAX, TOO_WIDE};
use super::marks::unmarked;
use super::preamble::is_comment;
use super::{TableChoices, TableError, TableFacts, invalid, listed};

/// Of delimiters that fit equally many rows, the last one is taken, because it is the rarest within a field.
pub(super) const DELIMITERS: [u8; 4] = *b",|;\t";
/// The start of a file that decides its delimiter, in bytes.
const SAMPLE_BYTES: usize = 256 * 1024;

pub(super) fn read(
    text: &str,
    choices: &TableChoices,
    grid: &mut Grid,
    facts: &mut TableFacts,
) -> Result<(), TableError> {
    // Excel takes the delimiter from such a first line.
    let (named, text) = match text.as_bytes() {
        [b's', b'e', b'p', b'=', named, rest @ ..] if matches!(rest, [b'\r' | b'\n', ..]) => {
            (Some(*named), rest)
        }
        text => (None, text),
    };
    let delimiter = choices
        .delimiter
        .or(named)
        .or(facts.export_delimiter)
        .unwrap_or_else(|| likely_delimiter(text, choices, facts));
    facts.delimiter = Some(delimiter);
    let (text, has_quotes) = with_or_without_quotes(text, delimiter, choices, facts)?;
    let (mut reader, mut record, mut lines) =
        (reader(&text, delimiter, has_quotes), StringRecord::new(), LineCounter::default());
    while reader.read_record(&mut record).or_else(|error| invalid(error.to_string()))? {
        let mut field_start = start(&text, record.position());
        if record.iter().any(|field| !field.trim().is_empty()) {
            let line = lines.line_at(&text, field_start);
            grid.begin_row(line, record.len())?;
            let is_last = reader.position().byte() as usize == text.len();
            facts.unended_line = (is_last && !text.last().is_some_and(is_line_end)).then_some(line);
        }
        for (column, field) in record.iter().enumerate() {
            // The parser does not say which fields had quotes. It has removed the outer two, and one of each inner pair.
            let is_quoted = has_quotes && text.get(field_start) == Some(&b'"');
            field_start += field.len() + 1 + if is_quoted { 2 + field.matches('"').count() } else { 0 };
            if field.trim().is_empty() {
                continue;
            }
            match unmarked(field) {
                Some(text) => grid.push(column, CellKind::Text, &text)?,
                None => grid.push(column, CellKind::Untyped, field)?,
            }
            grid.set_quoted(is_quoted);
        }
    }
    Ok(())
}

fn reader(text: &[u8], delimiter: u8, has_quotes: bool) -> Reader<&[u8]> {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).quoting(has_quotes).has_headers(false).flexible(true).from_reader(text)
}

/// Returns the records of a text; `None` if it has a stray quote or too many columns.
pub(super) fn strict_records(text: &str, delimiter: u8) -> Option<impl Iterator<Item = StringRecord>> {
    let is_regular = matches!(checked(text.as_bytes(), delimiter), Ok(Ok(Cow::Borrowed(_))));
    is_regular.then(|| reader(text.as_bytes(), delimiter, true).into_records().flatten())
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// Returns where a record begins. Its position is before the line ends that precede it.
fn start(text: &[u8], position: Option<&Position>) -> usize {
    let start = position.map_or(0, |position| position.byte() as usize);
    start + text[start..].iter().take_while(|byte| is_line_end(byte)).count()
}

/// Returns the number of fields of each line that is not empty, if quotes are plain characters.
fn plain_widths(text: &[u8], delimiter: u8) -> impl Iterator<Item = usize> {
    let lines = text.split(is_line_end).filter(|line| !line.is_empty());
    lines.map(move |line| line.split(|byte| *byte == delimiter).count())
}

/// Returns whether quotes can be plain characters. Many programs that write tabs never add quotes, but one that encloses the first
/// name also encloses other fields.
fn can_have_plain_quotes(text: &[u8], delimiter: u8) -> bool {
    delimiter == b'\t' && !text.starts_with(b"\"")
}

/// Returns the text for the parser, and whether quotes enclose its fields.
fn with_or_without_quotes<'a>(
    text: &'a [u8],
    delimiter: u8,
    choices: &TableChoices,
    facts: &mut TableFacts,
) -> Result<(Cow<'a, [u8]>, bool), TableError> {
    let plain = || match plain_widths(text, delimiter).any(|width| width > COLUMNS_COUNT_MAX) {
        true => Err(TOO_WIDE),
        false => Ok((text.into(), false)),
    };
    if choices.quotes == Some(false) || !text.contains(&b'"') {
        return plain();
    }
    let can_be_plain = choices.quotes.is_none() && can_have_plain_quotes(text, delimiter);
    let stray = |line: u32| {
        format!(
            "line {line} has a stray quote, so all quotes are plain characters; set quotes to change that"
        )
    };
    let quoted = match checked(text, delimiter)? {
        Ok(quoted) => quoted,
        Err(line) if can_be_plain => {
            facts.notes.push(stray(line));
            return plain();
        }
        Err(line) => {
            return invalid(format!(
                "line {line} has a field that begins with a quote and does not end with one; unless the file is cut off, \
                 write a quote within quotes as \"\", or set quotes to false if they are plain characters"
            ));
        }
    };
    let joined =
        if choices.quotes.is_none() { joined_rows(&quoted, delimiter) } else { JoinedRows::default() };
    let about = |lines: String| {
        format!(
            "quotes join lines {lines}, which look like several rows; set quotes to true if the line breaks \
             are part of the values, or to false if quotes are plain characters"
        )
    };
    let span = |(first, last): (u32, u32)| format!("{first} to {last}");
    match joined.likely.filter(|_| !facts.is_csv_export()) {
        Some((first, _)) if can_be_plain => {
            facts.notes.push(stray(first));
            return plain();
        }
        Some(lines) => facts.questions.push(about(span(lines))),
        None => facts.notes.extend(listed(joined.possible.into_iter().map(span)).map(about)),
    }
    Ok((quoted, true))
}

/// Records whose quotes enclose lines with the fields of whole rows, each as its first and last line.
#[derive(Default)]
struct JoinedRows {
    possible: Vec<(u32, u32)>,
    /// The first one for which stray quotes are likelier than a text with several lines.
    likely: Option<(u32, u32)>,
}

fn joined_rows(text: &[u8], delimiter: u8) -> JoinedRows {
    let (mut reader, mut record) = (reader(text, delimiter, true), ByteRecord::new());
    let (mut joined, mut lines) = (JoinedRows::default(), LineCounter::default());
    let (mut width_above, mut has_proper_quotes) = (None, false);
    // The grid refuses a file with more rows.
    while joined.possible.len() < ROWS_COUNT_MAX && reader.read_byte_record(&mut record).unwrap_or(false) {
        let start = start(text, record.position());
        let raw = &text[start..reader.position().byte() as usize];
        let raw = &raw[..raw.iter().rposition(|byte| !is_line_end(byte)).map_or(0, |last| last + 1)];
        if !raw.iter().any(is_line_end) {
            width_above = Some(record.len()).filter(|width| *width > 1).or(width_above);
            has_proper_quotes |= raw.split(|byte| *byte == delimiter).any(|field| field.starts_with(b"\""));
            continue;
        }
        // The record has the width of a row only if both quotes are in the same column.
        let widths = [record.len(), width_above.unwrap_or(record.len())];
        let span = (lines.line_at(text, start), lines.line_at(text, start + raw.len()));
        if plain_widths(raw, delimiter).skip(1).any(|other| other >= widths[0].min(widths[1])) {
            joined.possible.push(span);
        }
        let fits = |width: usize| width > 1 && plain_widths(raw, delimiter).all(|other| other == width);
        if widths.into_iter().any(fits) {
            joined.likely.get_or_insert(span);
        } else {
            has_proper_quotes = true;
        }
    }
    // A text can have commas in each of its lines, but hardly ever tabs.
    joined.likely = joined.likely.filter(|_| delimiter == b'\t' || !has_proper_quotes);
    joined
}

/// Returns a text from the last of the comments at its start, which can be the header. The others can outnumber the rows.
fn from_last_comment(text: &[u8]) -> &[u8] {
    let (mut start, mut last) = (0, 0);
    for line in text.split_inclusive(is_line_end) {
        if is_comment(line) {
            last = start;
        } else if !line.trim_ascii().is_empty() {
            return &text[last..];
        }
        start += line.len();
    }
    text
}

/// Returns the delimiter with which the most rows have the same number of fields.
fn likely_delimiter(text: &[u8], choices: &TableChoices, facts: &mut TableFacts) -> u8 {
    let text = from_last_comment(text);
    let sample = &text[..text.len().min(SAMPLE_BYTES)];
    let fit = |delimiter: u8, has_quotes: bool| {
        let widths: Vec<usize> = reader(sample, delimiter, has_quotes)
            .byte_records()
            .flatten()
            .map(|record| record.len())
            .collect();
        let mut counts = BTreeMap::<usize, usize>::new();
        widths.iter().filter(|width| **width > 1).for_each(|width| *counts.entry(*width).or_default() += 1);
        // In a list with one column, some of the texts have a delimiter.
        let split: usize = counts.values().sum();
        let best = counts.into_iter().map(|(width, rows)| (rows, width)).max()?;
        (widths[0] > 1 || split > 1 && widths.last() > Some(&1) || split * 2 > widths.len())
            .then_some((best, delimiter))
    };
    // A stray quote would hide the rows below it.
    let begins_with_tabs = plain_widths(sample, b'\t').next().is_some_and(|width| width > 1);
    let best_fit = |delimiter: u8| {
        let plain =
            (begins_with_tabs && can_have_plain_quotes(sample, delimiter)).then(|| fit(delimiter, false));
        fit(delimiter, choices.quotes.unwrap_or(true)).max(plain.flatten())
    };
    let fits: Vec<_> = DELIMITERS.into_iter().filter_map(best_fit).collect();
    let Some(&(best, delimiter)) = fits.iter().max_by_key(|((rows, _), _)| *rows) else { return b',' };
    let is_rival = |&(fit, other): &((usize, usize), u8)| {
        other != delimiter && fit >= best && (other != b',' || !has_only_commas_of_values(sample))
    };
    if let Some((_, other)) = fits.into_iter().find(is_rival).filter(|_| delimiter != b'\t') {
        facts.questions.push(format!(
            "the lines can be split at {:?} or at {:?}; set delimiter",
            char::from(delimiter),
            char::from(other)
        ));
    }
    delimiter
}

/// Returns whether each comma is one as in `Doe, John` or `0,5`.
fn has_only_commas_of_values(text: &[u8]) -> bool {
    let fits = |around: &[u8]| matches!(around, [_, _, b' '] | [b'0'..=b'9', _, b'0'..=b'9']);
    text.windows(3).filter(|around| around[1] == b',').all(fits)
}

#[derive(Clone, Copy, PartialEq)]
enum FieldPart {
    Start,
    Plain,
    Quoted,
    AfterQuote,
}

/// Returns the text without spaces before opening quotes, or the line of a quote that is not closed, with which the parser would
/// join rows. Refuses rows for which it would need much memory.
fn checked(text: &[u8], delimiter: u8) -> Result<Result<Cow<'_, [u8]>, u32>, TableError> {
    let unclosed = |at| Ok(Err(LineCounter::default().line_at(text, at)));
    let (mut part, mut field_start, mut fields_count) = (FieldPart::Start, 0, 0);
    let (mut copy, mut copied_bytes) = (Vec::new(), 0);
    for (at, &byte) in text.iter().enumerate() {
        part = match (part, byte) {
            (FieldPart::Quoted, b'"') => FieldPart::AfterQuote,
            (FieldPart::Quoted, _) => part,
            _ if byte == delimiter || matches!(byte, b'\r' | b'\n') => {
                (field_start, fields_count) = (at + 1, if byte == delimiter { fields_count + 1 } else { 0 });
                if fields_count == COLUMNS_COUNT_MAX {
                    return Err(TOO_WIDE);
                }
                FieldPart::Start
            }
            (FieldPart::Start, b'"') => {
                if at > field_start {
                    copy.extend_from_slice(&text[copied_bytes..field_start]);
                    copied_bytes = at;
                }
                FieldPart::Quoted
            }
            (FieldPart::AfterQuote, b'"') if text[at - 1] == b'"' => FieldPart::Quoted,
            (_, b' ') => part,
            (FieldPart::AfterQuote, _) => return unclosed(field_start),
            _ => FieldPart::Plain,
        };
    }
    if part == FieldPart::Quoted {
        return unclosed(field_start);
    }
    if copied_bytes == 0 {
        return Ok(Ok(text.into()));
    }
    copy.extend_from_slice(&text[copied_bytes..]);
    Ok(Ok(copy.into()))
}
