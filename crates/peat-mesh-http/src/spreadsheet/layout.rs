//! Finds the header of a sheet or CSV file, below its title, and the rows with data.

use std::collections::BTreeSet;
use std::ops::Range;

use super::dates::DateOrder;
use super::grid::{CellKind, Grid, GridCell, LineCounter};
use super::{
    TableChoices, TableError, TableFacts, TableFormat, dates, footer, invalid, listed, numbers, preamble,
    shortened, units,
};

/// Rows at the start that decide where the header is.
pub(super) const SAMPLE_ROWS_COUNT: usize = 100;
/// Longest name of a column, in bytes. Each document repeats it.
const NAME_BYTES_MAX: usize = 1024;
/// Numbers that are usual as names of columns.
const YEARS: Range<u16> = 1900..2100;

/// Returns the names of the columns, and the rows with data. `numeric` names the columns that must have numbers.
pub(super) fn find(
    grid: &Grid,
    choices: &TableChoices,
    numeric: &[String],
    facts: &mut TableFacts,
) -> Result<(Vec<String>, Range<usize>), TableError> {
    if grid.rows_count() == 0 {
        // With an open question, the preview still lists the other sheets.
        return if facts.questions.is_empty() {
            invalid("the table is empty")
        } else {
            Ok((Vec::new(), 0..0))
        };
    }
    let header = match choices.header {
        Some(0) => None,
        Some(line) => match (0..grid.rows_count()).find(|row| grid.line(*row) == line) {
            None => return invalid(format!("line {line} cannot be the header, because it is empty")),
            row => row,
        },
        None if facts.is_csv_export() => Some(0),
        None => Some(likely_header(grid, facts)),
    };
    facts.header = Some(header.map_or(0, |row| grid.line(row)));
    let mut rows = header.map_or(0, |row| row + 1)..grid.rows_count();
    rows.start = units::data_start(grid, &rows, choices, numeric, facts)?;
    rows.end = footer::start(grid, &rows, choices, facts)?;
    let width = match header {
        // A longer row has a delimiter in a text, which has shifted its values.
        Some(row) if facts.format == TableFormat::Csv => grid.width(row),
        _ => grid.columns_count(),
    };
    if facts.format == TableFormat::Csv {
        // A delimiter at the end of the header begins no column.
        let named = header.and_then(|row| grid.cells(row).last()).map_or(width, |cell| cell.column + 1);
        note_incomplete_rows(grid, &rows, named, facts);
    }
    let (mut names, mut taken) = (Vec::new(), BTreeSet::new());
    for column in 0..width {
        let mut name = match header.and_then(|row| grid.cell(row, column)) {
            Some(cell) if cell.text.len() > NAME_BYTES_MAX => {
                return invalid(format!(
                    "the name of column {} has more than {NAME_BYTES_MAX} bytes",
                    column + 1
                ));
            }
            Some(cell) => cell.text.split_whitespace().collect::<Vec<_>>().join(" "),
            None => unnamed(column),
        };
        while !taken.insert(name.clone()) {
            name = format!("{name}_{}", column + 1);
        }
        names.push(name);
    }
    Ok((names, rows))
}

/// Names the rows of CSV that can lack values. They are imported, because some programs leave out empty fields at the end.
fn note_incomplete_rows(grid: &Grid, rows: &Range<usize>, width: usize, facts: &mut TableFacts) {
    let short = || rows.clone().filter(|row| grid.width(*row) < width).map(|row| grid.line(row).to_string());
    if let Some(lines) = listed(short()) {
        let subject = if short().nth(1).is_none() {
            format!("line {lines} has")
        } else {
            format!("lines {lines} have")
        };
        facts.notes.push(format!(
            "{subject} fewer than {width} fields, so the last fields are missing from the documents; look \
             for a line break outside of quotes"
        ));
    }
    let last = rows.clone().next_back().map(|row| grid.line(row));
    if let Some(line) = facts.unended_line.filter(|line| Some(*line) == last) {
        facts
            .notes
            .push(format!("line {line} has no line end; if the file is cut off, its document is incomplete"));
    }
}

/// Returns the name of a column that has none in the header.
pub(super) fn unnamed(column: usize) -> String {
    format!("column_{}", column + 1)
}

fn likely_header(grid: &Grid, facts: &mut TableFacts) -> usize {
    let first = preamble::first_row(grid, facts);
    let counts: Vec<usize> =
        (0..grid.rows_count().min(first + SAMPLE_ROWS_COUNT)).map(|row| grid.cells(row).len()).collect();
    let mut later = counts[first.midpoint(counts.len())..].to_vec();
    later.sort_unstable();
    let usual = later[later.len() / 2];
    let has_values = |row: usize| has_values(grid, row);
    let is_after_gap = |row: usize| is_after_gap(grid, row, facts.format);
    // Details of an export can be as wide as a narrow table. Then an empty line is between them.
    let start = (first + 1..counts.len()).find(|row| is_after_gap(*row)).filter(|&row| {
        let widest = counts[first..row].iter().copied().max().unwrap_or(0);
        !has_values(row) && (counts[row] > widest || counts[row] == widest && has_values(first))
    });
    // A header can lack some names. Then values follow it, whereas names follow a title.
    let is_header = |&row: &usize| {
        let next = row + 1;
        counts[row] >= usual
            || counts[row] * 2 > usual && !has_values(row) && next < counts.len() && has_values(next)
    };
    let row = (start.unwrap_or(first)..counts.len()).find(is_header).unwrap_or(first);
    let line = grid.line(row);
    if let Some(cell) = grid.cells(row).find(|cell| is_like_data(grid, row, *cell)) {
        facts.questions.push(format!(
            "line {line} has the value {}, and may not be a header; set header to the line with the names of \
             the columns, or to 0 if there is none",
            shortened(cell.text)
        ));
    } else if row > 0 {
        match (row > first).then(|| doubt_about_title(grid, first, row, facts.format)).flatten() {
            Some(question) => facts.questions.push(question),
            None => facts.notes.push(format!(
                "line {line} is the header, and the lines above it are left out; set header to change that"
            )),
        }
    }
    row
}

/// Returns whether a cell of the likely header is a number, or a year, date or time like most cells below it.
fn is_like_data(grid: &Grid, row: usize, cell: GridCell<'_>) -> bool {
    let Some(form) = value_form(cell) else { return false };
    let below = (row + 1..grid.rows_count()).take(SAMPLE_ROWS_COUNT);
    let below: Vec<_> = below.filter_map(|row| grid.cell(row, cell.column)).map(value_form).collect();
    form == ValueForm::Number
        || below.iter().filter(|other| other.as_ref() == Some(&form)).count() * 2 > below.len()
}

/// How a cell with digits is written.
#[derive(PartialEq)]
enum ValueForm {
    Year,
    Number,
    Date,
    /// The marks between the digits of a text such as `10:30`, `3/14/26` or `12%`.
    Marks(String),
}

fn value_form(cell: GridCell<'_>) -> Option<ValueForm> {
    let text = cell.text.trim();
    let is_date = |order| dates::local(text, order).is_some();
    if is_year(cell) {
        return Some(ValueForm::Year);
    }
    if is_number(cell) {
        return Some(ValueForm::Number);
    }
    if cell.kind == CellKind::Date
        || dates::zoned(text).is_some()
        || [DateOrder::DayMonthYear, DateOrder::MonthDayYear].into_iter().any(is_date)
    {
        return Some(ValueForm::Date);
    }
    let clock = ["AM", "PM", "am", "pm"].iter().find_map(|half| text.strip_suffix(half)).unwrap_or(text);
    let marks = clock.replace(|character: char| character.is_ascii_digit(), "");
    (marks.len() < clock.len() && !marks.contains(char::is_alphabetic)).then_some(ValueForm::Marks(marks))
}

/// Returns whether a row has a cell without letters, which is hardly a name.
fn has_values(grid: &Grid, row: usize) -> bool {
    grid.cells(row).any(|cell| !cell.text.contains(char::is_alphabetic))
}

/// Returns whether an empty line precedes a row that is not the first one.
pub(super) fn is_after_gap(grid: &Grid, row: usize, format: TableFormat) -> bool {
    let line_ends =
        |cell: GridCell<'_>| LineCounter::default().line_at(cell.text.as_bytes(), cell.text.len()) - 1;
    // A row of CSV can have several lines.
    let within: u32 = if format == TableFormat::Csv { grid.cells(row - 1).map(line_ends).sum() } else { 0 };
    grid.line(row) > grid.line(row - 1) + within + 1
}

/// Returns a question if the rows from `first` to a header can be the start of the table. Then this header would be data.
fn doubt_about_title(grid: &Grid, first: usize, header: usize, format: TableFormat) -> Option<String> {
    let (above, next, line) = (header - 1, header + 1, grid.line(header));
    let (count, full) = (grid.cells(above).len(), grid.cells(header).len());
    let either = |row: usize| {
        let other = grid.line(row);
        format!("line {other} or line {line} could contain the column names; set header to one of them")
    };
    let is_like_data = next == grid.rows_count() || !has_values(grid, next);
    if is_after_gap(grid, header, format) {
        // Details of an export are pairs of a label and a value.
        return (is_like_data && full > 2 && grid.cells(first).len() >= full).then(|| either(first));
    }
    let is_list = format == TableFormat::Csv
        && (first..header).all(|row| grid.width(row) == 1)
        && grid.cells(header).skip(1).all(|cell| cell.text.starts_with(' '));
    if is_list && is_like_data {
        return Some(format!(
            "the file could have a single column, or begin with a title; set delimiter to tab for one \
             column, or header to {line}"
        ));
    }
    // A title begins on the left and ends early, whereas a header can lack any name.
    let last_column = |row: usize| grid.cells(row).last().map(|cell| cell.column);
    let has_label = grid.cells(above).any(|cell| cell.text.trim_end().ends_with(':'));
    let can_be_header = match last_column(above) >= last_column(header) {
        true => count * 2 > full || count + 1 == full,
        false => count * 2 > full && is_like_data && !has_values(grid, above),
    };
    (can_be_header && !has_label).then(|| either(above))
}

/// Returns whether a cell is a number, a date or a time.
pub(super) fn is_value(cell: GridCell<'_>) -> bool {
    value_form(cell).is_some()
}

pub(super) fn is_year(cell: GridCell<'_>) -> bool {
    cell.text.trim().parse().is_ok_and(|year: u16| YEARS.contains(&year))
}

pub(super) fn is_number(cell: GridCell<'_>) -> bool {
    ['.', ','].into_iter().any(|decimal| numbers::parse(cell.text.trim(), decimal).is_some())
}
