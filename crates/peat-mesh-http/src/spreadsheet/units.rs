//! Finds the lines of units that data loggers write below the header.
//!
//! A line is left out only if it cannot be a record. Imported units are easy to see and to delete, but nobody misses a lost record.

use std::collections::BTreeSet;
use std::ops::Range;

use super::grid::{Grid, GridCell};
use super::layout::{SAMPLE_ROWS_COUNT, is_number, is_value};
use super::rows::is_id_name;
use super::sample::{ColumnContent, ColumnSample, is_formula_error, is_placeholder, is_reading};
use super::{TableChoices, TableError, TableFacts, invalid, numbers};

/// Most lines between the header and the data.
pub(super) const UNIT_ROWS_COUNT_MAX: usize = 4;
/// The words in units, in formats of times, and in the kinds of sampling, in lower case.
const UNIT_WORDS: &str = "a ah amps atm avg bar c cd celsius cfs cm count counts d day days db dba dbar dbm dd deg degc degf degree \
    degrees degt dy east f ft g gal h hh hours hpa hr hz in inhg j k kb kelvin kg khz kj km kmh kn knots kpa kt kts kv kva kvar kw kwh \
    l lb lbs lux lx m ma mah max mb mbar meter meters mg mhz mi min minutes mj ml mm mmhg mmol mn mo mol mpa mph ms mv mw mwh n nm nmi \
    north ns ntu ohm pa percent ph ppb ppm ppt psi psu rad rh rn rpm s sec seconds smp ss std t tot ts ug um umol unitless us utc v va \
    volt volts w wh wvc yr yy yyyy µg µm µmol µs μg μm μmol μs ω";
/// What a line of units has above a column of texts, in lower case.
const LABELS: [&str; 8] = ["datau", "einheit", "string", "text", "unit", "unitless", "units", "utc"];
/// Units that are more often the sizes of clothes or screws.
const SIZES: [u8; 3] = *b"SML";
/// Units of price lists, in lower case.
const TRADE_UNITS: [&str; 5] = ["chf", "eur", "gbp", "pcs", "usd"];
/// Words of units that records also have as whole cells, in lower case.
const EVERYDAY_WORDS: [&str; 4] = ["a/c", "east", "max", "north"];
/// The rows of TOA5 with the units and the kinds of sampling.
const TOA5_UNIT_ROWS: Range<usize> = 2..4;

/// Returns the first of the rows below the header that has data. Notes name what is left out, and what only may be units.
pub(super) fn data_start(
    grid: &Grid,
    rows: &Range<usize>,
    choices: &TableChoices,
    numeric: &[String],
    facts: &mut TableFacts,
) -> Result<usize, TableError> {
    if let Some(line) = choices.start {
        return match rows.clone().find(|row| grid.line(*row) >= line) {
            Some(row) => Ok(row),
            None => invalid(format!("the data cannot start on line {line}, because no row follows")),
        };
    }
    let Some(header) = rows.start.checked_sub(1) else { return Ok(rows.start) };
    let mut first_rows = rows.clone().take(UNIT_ROWS_COUNT_MAX + 1);
    let values = first_rows.find(|row| grid.cells(*row).any(is_value)).unwrap_or(rows.start);
    let has_ids =
        |name: &str| choices.id.as_ref().map_or(is_id_name(name), |id| id.eq_ignore_ascii_case(name));
    let id = grid.cells(header).find(|name| has_ids(name.text.trim())).map(|name| name.column);
    let head = TableHead { grid, header, id, numeric, below: ColumnSample::new(grid, values) };
    // Programs set `header` to import such a line.
    let keeps_all = choices.header.is_some() && head.has_only_words_above_numbers(rows.start);
    let has_units = |row: usize| head.has_units_by_format(row) || row < values && head.has_units(row);
    let start =
        rows.clone().find(|row| keeps_all || facts.is_csv_export() || !has_units(*row)).unwrap_or(rows.end);
    if start > rows.start {
        let (first, last) = (grid.line(rows.start), grid.line(start - 1));
        facts.notes.push(match first == last {
            true => format!("line {first} has units, and is left out; set start to {first} to import it"),
            false => format!(
                "lines {first} to {last} have units, and are left out; set start to {first} to import them"
            ),
        });
    }
    let is_word =
        |cell: GridCell<'_>| head.below.has_values(cell.column) && !choices.missing.contains(cell.text);
    if start < values && grid.cells(start).any(is_word) {
        let (line, next) = (grid.line(start), grid.line(values));
        facts.notes.push(format!(
            "line {line} is imported, but has no number or time, and may have units; set start to {next} to leave out all lines above line {next}"
        ));
    }
    Ok(start)
}

/// Returns whether a file has this format of Campbell Scientific, which describes the logger in its first line.
pub(super) fn is_toa5(grid: &Grid) -> bool {
    grid.rows_count() > 1 && grid.cell(0, 0).is_some_and(|cell| cell.text.trim() == "TOA5")
}

/// The rows between the header and the first number or time.
struct TableHead<'a> {
    grid: &'a Grid,
    header: usize,
    /// The column with the ids.
    id: Option<usize>,
    /// The names of the columns that must have numbers.
    numeric: &'a [String],
    below: ColumnSample,
}

impl TableHead<'_> {
    /// Returns whether a known format reserves this row: TOA5, or the RDB of the USGS with widths and types such as `15s`.
    fn has_units_by_format(&self, row: usize) -> bool {
        let Self { grid, header, .. } = *self;
        if is_toa5(grid) {
            // Each record begins with its time or number, unless a person has edited the file.
            let is_record = grid.cell(row, 0).is_some_and(|first| first.text.trim() != "TS")
                || grid.cell(row, 1).is_some_and(is_value);
            return TOA5_UNIT_ROWS.contains(&row) && !is_record;
        }
        let is_width = |cell: GridCell<'_>| {
            cell.text
                .trim()
                .strip_suffix(['s', 'n', 'd', 'S', 'N', 'D'])
                .is_some_and(|width| width.parse::<u16>().is_ok())
        };
        let has_widths = |row: usize| row < grid.rows_count() && grid.cells(row).all(is_width);
        // Without these signs, `5s` is a duration.
        let has_comments = header > 0 && grid.cell(0, 0).is_some_and(|cell| cell.text.starts_with('#'));
        let is_rdb = has_comments && grid.cells(row).any(|cell| cell.text.ends_with(['n', 'N']))
            || grid.cells(header).any(|name| name.text.ends_with("_cd") || name.text == "site_no");
        is_rdb && row == header + 1 && has_widths(row) && !has_widths(row + 1)
    }

    /// Returns whether a row has units, and nothing that a record has.
    fn has_units(&self, row: usize) -> bool {
        if self.has_part_of_record(row) {
            return false;
        }
        let cells = || self.grid.cells(row).filter(|cell| !is_placeholder(*cell));
        let lacks_first = self.has_only_words_above_numbers(row);
        // A record would have its id or time, so any word is a unit here.
        if lacks_first && (self.id == Some(0) || self.has_times(0) || cells().any(is_trade_unit)) {
            return true;
        }
        let above_values = || cells().filter(|cell| self.below.has_values(cell.column));
        let units = || above_values().filter(|cell| is_unit(*cell));
        let has_several = units().nth(1).is_some();
        // `M` and `L` can also be sizes or grades, but `s` and `V` together cannot.
        let cases =
            BTreeSet::from_iter(units().filter_map(single_letter).map(|letter| letter.is_ascii_lowercase()));
        let is_clear = |cell: GridCell<'_>| {
            let is_for_times = has_several && self.has_times(cell.column);
            match single_letter(cell) {
                // As a record, the row would fail.
                _ if is_known_unit(cell) && self.must_have_numbers(cell.column) => true,
                Some(letter) => cases.len() > 1 || is_for_times || lacks_first && !SIZES.contains(&letter),
                None if is_one_of(&EVERYDAY_WORDS, cell) => row > self.header + 1,
                None => is_known_unit(cell) || (is_for_times || lacks_first) && cell.text.starts_with('['),
            }
        };
        // `Unit` or `(blank)` can still be a name, so one unit is not enough beside it.
        let has_label = cells().any(|cell| !self.below.has_values(cell.column));
        let has_enough = !has_label || has_several && units().any(|cell| single_letter(cell).is_none());
        has_enough && is_mostly_units(above_values()) && units().any(is_clear)
    }

    /// Returns whether a row has a value, a reading or a name.
    fn has_part_of_record(&self, row: usize) -> bool {
        // Beside `UTC` or `hh:mm`, a cell such as `0.1 mm` is a scale.
        let has_scales = self.grid.cells(row).any(|cell| {
            self.has_times(cell.column)
                && ["utc", "yy", "hh"].iter().any(|part| cell.text.to_lowercase().contains(part))
        });
        self.grid.cells(row).any(|cell| {
            is_value(cell) || is_formula_error(cell) || !has_scales && is_reading(cell) || self.is_name(cell)
        })
    }

    fn must_have_numbers(&self, column: usize) -> bool {
        let name = self.grid.cell(self.header, column).map_or("", |name| name.text.trim());
        self.numeric.iter().any(|numeric| numeric.eq_ignore_ascii_case(name))
    }

    /// Returns whether a column has times, also as a number of seconds.
    fn has_times(&self, column: usize) -> bool {
        let is_called_time = |name: GridCell<'_>| is_one_of(&["t", "time"], name);
        self.below.content(column) == Some(ColumnContent::Times)
            || self.below.has_values(column)
                && self.grid.cell(self.header, column).is_some_and(is_called_time)
    }

    /// Returns whether a cell can be the id of a record, or one of its texts.
    fn is_name(&self, cell: GridCell<'_>) -> bool {
        let text = cell.text.trim_matches([' ', '#', ':']).to_lowercase();
        let is_label = text.is_empty() || is_enclosed(&text) || LABELS.contains(&text.as_str());
        let has_sign = text.contains([':', '%', '°'])
            || text.contains("yy")
            || text.contains('/') && cell.text.contains(char::is_lowercase);
        match self.below.content(cell.column) {
            _ if is_label => false,
            // `NA` can be the code of a country.
            _ if is_placeholder(cell) => {
                self.id == Some(cell.column) && text.chars().all(char::is_alphabetic)
            }
            // `Max` and `A/C` are also names, but `m/s` and `hh:mm` are not.
            Some(ColumnContent::Texts) => !(is_known_unit(cell) && (has_sign)),
            Some(ColumnContent::Numbers) => {
                self.grid.cell(self.header, cell.column).is_some_and(|name| is_id_name(name.text.trim()))
            }
            Some(ColumnContent::Times) => false,
            None => !is_unit(cell),
        }
    }

    /// Returns whether a row follows the header, has nothing in the first column, and only words, each above numbers.
    fn has_only_words_above_numbers(&self, row: usize) -> bool {
        let rows = row + 1..self.grid.rows_count();
        let is_above_numbers = |word: GridCell<'_>| {
            let below = rows.clone().take(SAMPLE_ROWS_COUNT);
            let mut below = below.filter_map(|row| self.grid.cell(row, word.column)).peekable();
            word.column > 0 && !is_number(word) && below.peek().is_some() && below.all(is_number)
        };
        row == self.header + 1 && rows.len() > 1 && self.grid.cells(row).all(is_above_numbers)
    }
}

fn is_one_of(words: &[&str], cell: GridCell<'_>) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(cell.text.trim()))
}

pub(super) fn is_trade_unit(cell: GridCell<'_>) -> bool {
    is_one_of(&TRADE_UNITS, cell) || cell.text.trim().strip_prefix(numbers::CURRENCIES) == Some("")
}

pub(super) fn is_mostly_units<'a>(cells: impl Iterator<Item = GridCell<'a>>) -> bool {
    let (units, others): (Vec<_>, Vec<_>) =
        cells.filter(|cell| !is_placeholder(*cell)).partition(|cell| is_unit(*cell));
    units.len() >= others.len().max(1)
}

/// Returns whether a cell is like `m/s`, `%` or `[anything]`.
pub(super) fn is_unit(cell: GridCell<'_>) -> bool {
    is_known_unit(cell) || is_enclosed(cell.text.trim()) && cell.text.contains(char::is_alphabetic)
}

pub(super) fn is_known_unit(cell: GridCell<'_>) -> bool {
    let text = cell.text.to_lowercase();
    let mut words = text.split(|mark: char| !mark.is_alphabetic()).filter(|word| !word.is_empty());
    text.contains(|mark: char| mark.is_alphabetic() || "%‰°".contains(mark))
        && words.all(|word| UNIT_WORDS.split(' ').any(|known| known == word))
}

fn is_enclosed(text: &str) -> bool {
    text.starts_with(['[', '(']) && text.ends_with([']', ')']) && !text.contains(['"', ','])
}

/// Returns the letter of a cell such as `M` or `M3`.
pub(super) fn single_letter(cell: GridCell<'_>) -> Option<u8> {
    let (letter, rest) = cell.text.trim().as_bytes().split_first()?;
    (letter.is_ascii_alphabetic() && rest.iter().all(u8::is_ascii_digit)).then_some(*letter)
}
