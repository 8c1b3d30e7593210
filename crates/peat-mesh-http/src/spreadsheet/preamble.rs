//! Finds the lines that data loggers write around the header: comments above it, and units below it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::grid::{Grid, GridCell};
use super::layout::{SAMPLE_ROWS_COUNT, is_number, is_value};
use super::{TableChoices, TableError, TableFacts, invalid};

/// Most lines between the header and the data.
const UNIT_ROWS_COUNT_MAX: usize = 4;
/// The words in units, in formats of times, and in the kinds of sampling, in lower case.
const UNIT_WORDS: &str = "a ah amps atm avg bar c cd celsius cfs cm count counts d day days db dba dbar dbm dd deg degc degf degree \
    degrees degt dy east f ft g gal h hh hours hpa hr hz in inhg j k kb kelvin kg khz kj km kmh kn knots kpa kt kts kv kva kvar kw kwh \
    l lb lbs lux lx m ma mah max mb mbar meter meters mg mhz mi min minutes mj ml mm mmhg mmol mn mo mol mpa mph ms mv mw mwh n nm nmi \
    north ns ntu ohm pa percent ph ppb ppm ppt psi psu rad rh rn rpm s sec seconds smp ss std t tot ts ug um umol unitless us utc v va \
    volt volts w wh wvc yr yy yyyy µg µm µmol µs μg μm μmol μs ω";
/// What people and programs write for a missing value.
const PLACEHOLDERS: [&str; 7] = ["n/a", "na", "nan", "null", "none", "tbd", "unknown"];

/// Returns whether a line begins like a comment. `#1` is an id.
pub(super) fn is_comment(line: &[u8]) -> bool {
    matches!(line, [b'#', ..] | [b'/', b'/', ..]) && !line.get(1).is_some_and(u8::is_ascii_digit)
}

/// Returns the first row that can be the header: the one below the comments, or the comment that has the names.
pub(super) fn first_row(grid: &Grid, facts: &mut TableFacts) -> usize {
    let first_text = |row: usize| grid.cell(row, 0).map_or("", |cell| cell.text.trim());
    // This format of Campbell Scientific describes the logger in its first line.
    if first_text(0) == "TOA5" && grid.rows_count() > 1 {
        return 1;
    }
    // `#` is also the name of a column with numbers.
    let is_remark = |row: usize| {
        is_comment(first_text(row).as_bytes()) && (first_text(row) != "#" || grid.cells(row).len() == 1)
    };
    let Some(table @ 1..) = (0..grid.rows_count()).find(|row| !is_remark(*row)) else { return 0 };
    let mut counts: Vec<_> =
        (table..grid.rows_count()).take(SAMPLE_ROWS_COUNT).map(|row| grid.cells(row).len()).collect();
    counts.sort_unstable();
    let usual = counts[counts.len() / 2];
    let has_units = |row: usize| is_mostly_units(grid.cells(row));
    let above_units =
        (1..table).rev().take(UNIT_ROWS_COUNT_MAX).take_while(|row| has_units(*row)).last().unwrap_or(table)
            - 1;
    let Some(names) = (above_units..table).find(|row| grid.cells(*row).len() * 2 > usual) else {
        return table;
    };
    if has_units(table) || grid.cells(table).any(is_value) {
        return if grid.width(names) < grid.width(table) { table } else { names };
    }
    let columns = value_columns(grid, table + 1..grid.rows_count());
    let is_above_values =
        grid.cells(table).any(|cell| columns.contains(&cell.column) && !is_placeholder(cell));
    let (is_one_of_several, has_other_width) = (table > 1, grid.width(names) != grid.width(table));
    // Each of these speaks against the comment, but none is enough.
    if [is_above_values, is_one_of_several, has_other_width].into_iter().filter(|sign| *sign).count() > 1 {
        return table;
    }
    if is_above_values || is_one_of_several {
        let [one, other] = [names, table].map(|row| grid.line(row));
        facts.questions.push(format!(
            "line {one} or line {other} can have the names of the columns; set header to one of them"
        ));
    }
    names
}

/// Returns the first of the rows below the header that has data. A note names the others.
pub(super) fn data_start(
    grid: &Grid,
    rows: &Range<usize>,
    choices: &TableChoices,
    facts: &mut TableFacts,
) -> Result<usize, TableError> {
    if let Some(line) = choices.start {
        return match rows.clone().find(|row| grid.line(*row) >= line) {
            Some(row) => Ok(row),
            None => invalid(format!("the data cannot start on line {line}, because no row follows")),
        };
    }
    let has_plain_units = begins_with_units(grid, rows);
    // Programs set `header` to import such a line.
    if choices.header == Some(0) || choices.header.is_some() && has_plain_units {
        return Ok(rows.start);
    }
    let mut first_rows = rows.clone().take(UNIT_ROWS_COUNT_MAX + 1);
    let values = first_rows.find(|row| grid.cells(*row).any(is_value)).unwrap_or(rows.start);
    let columns = value_columns(grid, values..rows.end);
    let mut start = rows.start + usize::from(has_plain_units);
    while start < values && is_row_of_units(grid, start, &columns) {
        start += 1;
    }
    if start > rows.start {
        let (first, last) = (grid.line(rows.start), grid.line(start - 1));
        facts.notes.push(match first == last {
            true => format!("line {first} has units, and is left out; set start to {first} to import it"),
            false => format!(
                "lines {first} to {last} have units, and are left out; set start to {first} to import them"
            ),
        });
    }
    // A record would have a name or a value somewhere.
    let is_only_words = |row: usize| {
        grid.cells(row).all(|cell| columns.contains(&cell.column))
            && grid.cells(row).filter(|cell| !is_placeholder(*cell)).count() > 1
    };
    if start < values && choices.header.is_none() && is_only_words(start) {
        let (line, next) = (grid.line(start), grid.line(values));
        facts.questions.push(format!(
            "line {line} has only words above numbers or times, and may have units; set start to {next} to leave it out, or to {line} to import it"
        ));
    }
    Ok(start)
}

/// Returns the columns in which most of the first cells are numbers or times.
fn value_columns(grid: &Grid, rows: Range<usize>) -> BTreeSet<usize> {
    let mut majorities = BTreeMap::<usize, isize>::new();
    for cell in
        rows.take(SAMPLE_ROWS_COUNT).flat_map(|row| grid.cells(row)).filter(|cell| !is_placeholder(*cell))
    {
        *majorities.entry(cell.column).or_default() += if is_value(cell) { 1 } else { -1 };
    }
    majorities.into_iter().filter(|(_, majority)| *majority > 0).map(|(column, _)| column).collect()
}

/// Returns whether a row without values has units above the `columns` with values.
fn is_row_of_units(grid: &Grid, row: usize, columns: &BTreeSet<usize>) -> bool {
    let above_values = || grid.cells(row).filter(|cell| columns.contains(&cell.column));
    let can_be_record = grid.cells(row).any(|cell| !columns.contains(&cell.column) && !is_placeholder(cell));
    // `M` and `L` can also be sizes, above all beside a name.
    let units = || above_values().filter(|cell| is_unit(*cell));
    let is_letter =
        |cell: GridCell<'_>| matches!(cell.text.trim().as_bytes(), [byte] if byte.is_ascii_alphabetic());
    let (has_several, has_word) = (units().count() > 1, !units().all(is_letter));
    is_mostly_units(above_values())
        && if can_be_record { has_several && has_word } else { has_several || has_word }
}

fn is_mostly_units<'a>(cells: impl Iterator<Item = GridCell<'a>>) -> bool {
    let (units, others): (Vec<_>, Vec<_>) =
        cells.filter(|cell| !is_placeholder(*cell)).partition(|cell| is_unit(*cell));
    units.len() >= others.len().max(1)
}

/// Returns whether a cell is like `m/s`, `%` or `[anything]`.
fn is_unit(cell: GridCell<'_>) -> bool {
    let text = cell.text.trim().to_lowercase();
    let mut words = text.split(|mark: char| !mark.is_alphabetic()).filter(|word| !word.is_empty());
    let is_enclosed =
        text.starts_with(['[', '(']) && text.ends_with([']', ')']) && !text.contains(['"', ',']);
    let has_name = text.contains(|mark: char| mark.is_alphabetic() || "%‰°".contains(mark));
    has_name && (is_enclosed || words.all(|word| UNIT_WORDS.split(' ').any(|known| known == word)))
}

fn is_placeholder(cell: GridCell<'_>) -> bool {
    let text = cell.text.trim();
    text.chars().all(|mark| "-–?[]()".contains(mark))
        || PLACEHOLDERS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Returns whether the first row has nothing in the first column, and only words, each above numbers.
fn begins_with_units(grid: &Grid, rows: &Range<usize>) -> bool {
    let is_unit = |unit: GridCell<'_>| {
        let below = rows.clone().skip(1).take(SAMPLE_ROWS_COUNT);
        let mut below = below.filter_map(|row| grid.cell(row, unit.column)).peekable();
        unit.column > 0 && !is_number(unit) && below.peek().is_some() && below.all(is_number)
    };
    rows.len() > 2 && grid.cells(rows.start).all(is_unit)
}
