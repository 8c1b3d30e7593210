//! Reads CSV, with commas, semicolons, tabs or bars between its fields.

use std::borrow::Cow;
use std::collections::BTreeMap;

use csv::{Reader, ReaderBuilder, StringRecord};

use super::grid::{COLUMNS_COUNT_MAX, CellKind, Grid, LineCounter, TOO_WIDE};
use super::marks::unmarked;
use super::{TableChoices, TableError, TableFacts, invalid};

/// Of delimiters that fit equally many rows, the last one is taken, because it is the rarest within a field.
const DELIMITERS: [u8; 4] = *b",|;\t";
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
    let delimiter = choices.delimiter.or(named).unwrap_or_else(|| likely_delimiter(text, facts));
    facts.delimiter = Some(delimiter);
    let text = checked(text, delimiter)?;
    let (mut reader, mut record, mut lines) =
        (reader(&text, delimiter), StringRecord::new(), LineCounter::default());
    while reader.read_record(&mut record).or_else(|error| invalid(error.to_string()))? {
        let mut fields = record.iter().enumerate().filter(|(_, field)| !field.trim().is_empty()).peekable();
        if fields.peek().is_some() {
            // The position of a record is before the line ends that precede it.
            let start = record.position().map_or(0, |position| position.byte() as usize);
            let start = start + text[start..].iter().take_while(|byte| b"\r\n".contains(byte)).count();
            grid.begin_row(lines.line_at(&text, start), record.len())?;
        }
        for (column, field) in fields {
            match unmarked(field) {
                Some(text) => grid.push(column, CellKind::Text, &text)?,
                None => grid.push(column, CellKind::Untyped, field)?,
            }
        }
    }
    Ok(())
}

fn reader(text: &[u8], delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text)
}

/// Returns the delimiter with which the most rows have the same number of fields.
fn likely_delimiter(text: &[u8], facts: &mut TableFacts) -> u8 {
    let sample = &text[..text.len().min(SAMPLE_BYTES)];
    let fit = |delimiter: u8| {
        let widths: Vec<usize> =
            reader(sample, delimiter).byte_records().flatten().map(|record| record.len()).collect();
        let mut counts = BTreeMap::<usize, usize>::new();
        widths.iter().filter(|width| **width > 1).for_each(|width| *counts.entry(*width).or_default() += 1);
        // In a list with one column, some of the texts have a delimiter.
        let split: usize = counts.values().sum();
        let best = counts.into_iter().map(|(width, rows)| (rows, width)).max()?;
        (widths[0] > 1 || split > 1 && widths.last() > Some(&1) || split * 2 > widths.len())
            .then_some((best, delimiter))
    };
    let fits: Vec<_> = DELIMITERS.into_iter().filter_map(fit).collect();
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

/// Refuses quotes that are not closed, with which the parser would join rows, and rows for which it would need much memory.
/// Removes spaces before an opening quote.
fn checked(text: &[u8], delimiter: u8) -> Result<Cow<'_, [u8]>, TableError> {
    let unclosed = |at| {
        let line = LineCounter::default().line_at(text, at);
        invalid(format!(
            "line {line} has a field that begins with a quote and does not end with one; write a quote within quotes as \"\""
        ))
    };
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
        return Ok(text.into());
    }
    copy.extend_from_slice(&text[copied_bytes..]);
    Ok(copy.into())
}
