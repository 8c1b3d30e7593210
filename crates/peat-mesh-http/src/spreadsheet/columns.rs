//! Gives each column one type, from all its cells, and converts cells to JSON.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value, json};
use utoipa::ToSchema;

use super::dates::{self, DateOrder};
use super::grid::{CellKind, Grid, GridCell};
use super::rows::is_id_name;
use super::{TableChoices, TableError, TableFacts, counters, export, numbers, position, shortened};
use crate::values::json_value;

const DECIMALS: [char; 2] = ['.', ','];
const ORDERS: [DateOrder; 2] = [DateOrder::DayMonthYear, DateOrder::MonthDayYear];
/// Digits of the numbers as which Excel stores the dates from 1927 to 2173.
const SERIAL_DIGITS_COUNT: usize = 5;

/// What the cells of a column become.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ColumnType {
    Text,
    Number,
    /// A `$counter`, from a whole number.
    Counter,
    Boolean,
    /// A string in ISO 8601 format, without a time zone.
    Date,
    /// A `$timestamp`.
    Time,
    /// Objects, lists, or values of several types.
    Json,
    /// The column is not imported.
    Skip,
}

impl ColumnType {
    pub(super) fn is_numeric(self) -> bool {
        matches!(self, Self::Number | Self::Counter)
    }
}

/// A column, and how its cells are read.
pub(super) struct TableColumn {
    pub(super) name: String,
    pub(super) kind: ColumnType,
    /// Whether a person or the schema has chosen the type.
    is_chosen: bool,
    /// Whether the schema has. Then it also judges the cells that do not have the type, since it can allow several.
    is_fitted: bool,
    /// Whether a guessed type can give different cells the same value.
    pub(super) can_collide: bool,
    decimal: char,
    order: DateOrder,
}

impl TableColumn {
    /// Returns the JSON of a cell, or why the cell does not have the chosen type.
    pub(super) fn json(&self, cell: GridCell<'_>) -> Result<String, String> {
        let text = cell.text.trim();
        let quoted = |text: &str| Value::from(text).to_string();
        let number = || numbers::parse(text, if cell.kind == CellKind::Json { '.' } else { self.decimal });
        let (json, expected) = match (self.kind, cell.kind) {
            (_, CellKind::Json) if !self.is_chosen || text == "null" => return Ok(text.to_owned()),
            (_, CellKind::Label) if !self.is_chosen => return Ok(quoted(text)),
            (ColumnType::Text, CellKind::Untyped | CellKind::Label) if !self.is_chosen || self.is_fitted => {
                return Ok(quoted(text));
            }
            (ColumnType::Text | ColumnType::Skip, _) => return Ok(quoted(cell.text)),
            (_, CellKind::Text | CellKind::Date) if !self.is_chosen => return Ok(quoted(cell.text)),
            (ColumnType::Number, _) => (number().map(|number| number.to_string()), "a number"),
            (ColumnType::Counter, _) => match counters::count(text, number()) {
                Ok(count) => return Ok(json!({ "$counter": count }).to_string()),
                Err(expected) => (None, expected),
            },
            (ColumnType::Boolean, _) => {
                let truth = truth(text).or_else(|| truth_among(&[["no", "yes"], ["0", "1"]], text));
                (truth.map(|truth| truth.to_string()), "true or false")
            }
            (ColumnType::Date, _) => {
                let is_serial = text.bytes().take_while(u8::is_ascii_digit).count() == SERIAL_DIGITS_COUNT;
                let serial = || dates::from_serial(number().filter(|_| is_serial)?.as_f64()?);
                (dates::chosen_local(text, self.order).or_else(serial).as_deref().map(quoted), "a date")
            }
            (ColumnType::Time, _) => (
                dates::chosen_zoned(text, self.order).map(|time| json!({ "$timestamp": time }).to_string()),
                "a time with a zone",
            ),
            (ColumnType::Json, _) => (is_json(text).then(|| text.to_owned()), "JSON"),
        };
        let unconverted = || if cell.kind == CellKind::Json { text.to_owned() } else { quoted(text) };
        json.or_else(|| self.is_fitted.then(unconverted)).ok_or_else(|| {
            format!("column {:?} has {:?}, which is not {expected}", self.name, shortened(text))
        })
    }
}

/// Reads a truth value as Excel writes it in several languages.
pub(super) fn truth(text: &str) -> Option<bool> {
    truth_among(&[["false", "true"], ["falsch", "wahr"], ["faux", "vrai"], ["falso", "verdadero"]], text)
}

fn truth_among(pairs: &[[&str; 2]], text: &str) -> Option<bool> {
    pairs.iter().flatten().position(|word| word.eq_ignore_ascii_case(text)).map(|index| index % 2 == 1)
}

pub(super) fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// A cell for a message: its line and text.
type CellExample<'a> = (u32, &'a str);

/// A type, with the number of its cells and the first of them.
type TypeCount<'a> = (ColumnType, usize, CellExample<'a>);

fn count_cell<'a>(counts: &mut Vec<TypeCount<'a>>, kind: ColumnType, cell: CellExample<'a>) {
    match counts.iter_mut().find(|(known, ..)| *known == kind) {
        Some((_, count, _)) => *count += 1,
        None => counts.push((kind, 1, cell)),
    }
}

/// Returns the type of a number with a sign, or of a date or time with a short year. Codes look the same, so it is never guessed.
fn type_by_choice(text: &str) -> Option<ColumnType> {
    if DECIMALS.into_iter().any(|decimal| numbers::is_signed(text, decimal)) {
        return Some(ColumnType::Number);
    }
    ORDERS.into_iter().chain([DateOrder::YearMonthDay]).find_map(|order| {
        let text = dates::with_century(text, order)?;
        dates::local(&text, order)
            .map(|_| ColumnType::Date)
            .or_else(|| dates::zoned(&text).map(|_| ColumnType::Time))
    })
}

/// How the cells of a column fit two ways to write a number or a date.
#[derive(Default, Clone)]
struct TwoReadings<'a> {
    /// For each way, the first cell that fits only this one.
    only: [Option<CellExample<'a>>; 2],
    /// The first cell to which the two ways give different values.
    ambiguous: Option<CellExample<'a>>,
}

impl<'a> TwoReadings<'a> {
    /// Returns whether the cell fits one of the ways.
    fn add<T: PartialEq>(&mut self, cell: CellExample<'a>, values: [Option<T>; 2]) -> bool {
        let example = match values {
            [None, None] => return false,
            [Some(_), None] => &mut self.only[0],
            [None, Some(_)] => &mut self.only[1],
            [one, other] if one == other => return true,
            _ => &mut self.ambiguous,
        };
        example.get_or_insert(cell);
        true
    }

    /// Returns the way that cells have proved, unless others contradict them.
    fn proved(&self) -> Option<usize> {
        self.only.iter().position(Option::is_some).filter(|_| self.only.contains(&None))
    }
}

/// What the cells of a column can be.
#[derive(Default, Clone)]
struct ColumnProfile<'a> {
    types: Vec<TypeCount<'a>>,
    has_untyped: bool,
    /// Whether a cell is anything but a code with points, such as `555.123.456`.
    has_other_than_codes: bool,
    chosen: Option<ColumnType>,
    is_fitted: bool,
    numbers: TwoReadings<'a>,
    dates: TwoReadings<'a>,
    /// The first cell that would lose digits as a number, date or time.
    inexact: Option<CellExample<'a>>,
    /// The texts that only a chosen type converts.
    convertible: Vec<TypeCount<'a>>,
    /// The first date or time of a chosen type whose year has two digits.
    short_year: Option<CellExample<'a>>,
}

impl<'a> ColumnProfile<'a> {
    fn add(&mut self, line: u32, cell: GridCell<'a>, choices: &TableChoices, has_commas: bool) {
        if cell.kind == CellKind::Label {
            return;
        }
        let example @ (_, text) = (line, cell.text.trim());
        let read = if self.chosen.is_some() { numbers::parse } else { numbers::guess };
        let mut is_exact = true;
        let mut keep = |number: Option<Number>| {
            is_exact &= number.as_ref().is_none_or(|number| numbers::is_exact(text, number));
            number
        };
        let number = |decimal| read(text, choices.decimal.unwrap_or(decimal));
        let read_date =
            if self.chosen == Some(ColumnType::Date) { dates::chosen_local } else { dates::local };
        let date = |order| read_date(text, choices.dates.unwrap_or(order));
        self.has_untyped |= cell.kind == CellKind::Untyped;
        self.has_other_than_codes = self.has_other_than_codes || !numbers::can_be_code(text, has_commas);
        let kind = match cell.kind {
            CellKind::Json if text == "null" => return,
            CellKind::Text if self.chosen.is_none() => ColumnType::Text,
            CellKind::Date => ColumnType::Date,
            _ if truth(text).is_some() => ColumnType::Boolean,
            _ if text.starts_with(['{', '[']) && is_json(text) => ColumnType::Json,
            CellKind::Json => {
                keep(json_value(text.as_bytes()).ok().and_then(|value| value.as_number().cloned()));
                ColumnType::Number
            }
            _ if !text.bytes().any(|byte| byte.is_ascii_digit()) => ColumnType::Text,
            _ if self.numbers.add(example, DECIMALS.map(number).map(&mut keep)) => ColumnType::Number,
            _ if dates::can_be_span(text) => ColumnType::Text,
            _ if dates::zoned(text).is_some() => ColumnType::Time,
            _ if self.dates.add(example, ORDERS.map(date)) => ColumnType::Date,
            _ => ColumnType::Text,
        };
        let is_moment = matches!(kind, ColumnType::Date | ColumnType::Time) && cell.kind != CellKind::Date;
        if !is_exact || is_moment && dates::is_finer_than_ms(text) {
            self.inexact.get_or_insert(example);
        }
        count_cell(&mut self.types, kind, example);
        match self.chosen {
            None if kind == ColumnType::Text => {
                if let Some(other) = type_by_choice(text) {
                    count_cell(&mut self.convertible, other, example);
                }
            }
            Some(ColumnType::Date | ColumnType::Time) if self.short_year.is_none() => {
                self.short_year = (type_by_choice(text) == self.chosen).then_some(example);
            }
            _ => {}
        }
    }

    fn kind(&self) -> ColumnType {
        self.chosen.unwrap_or(match self.types[..] {
            [(kind, ..)] => kind,
            [_, _, ..] if !self.has_untyped => ColumnType::Json,
            _ => ColumnType::Text,
        })
    }

    /// Returns a cell that differs from most others, if those are no texts.
    fn outlier(&self) -> Option<CellExample<'a>> {
        let (usual, ..) =
            self.types.iter().max_by_key(|(kind, count, _)| (*count, *kind != ColumnType::Text))?;
        let (.., example) = self.types.iter().find(|(kind, ..)| kind != usual)?;
        (*usual != ColumnType::Text && self.chosen.is_none()).then_some(*example)
    }

    /// Returns a cell, and another type that a person may want for it.
    fn suggestion(&self, name: &str) -> Option<(CellExample<'a>, ColumnType)> {
        let fits_most = |(wanted, convertible_count, _): &&TypeCount<'a>| {
            let guessed_count =
                self.types.iter().find(|(kind, ..)| kind == wanted).map_or(0, |(_, count, _)| *count);
            (convertible_count + guessed_count) * 2 >= self.types.iter().map(|(_, count, _)| count).sum()
        };
        if let Some((kind, _, cell)) = self.convertible.iter().find(fits_most) {
            return Some((*cell, *kind));
        }
        let (&[(kind, _, cell @ (_, text))], None) = (&self.types[..], self.chosen) else { return None };
        let is_amount = |decimal| {
            numbers::parse(text, decimal).is_some()
                && numbers::guess(text.trim_matches(numbers::CURRENCIES).trim(), decimal).is_some()
        };
        let is_date = |order| dates::local(text, order).is_some_and(|date| date != text);
        let is_called_date = ["date", "datum"].iter().any(|word| name.to_lowercase().contains(word));
        match kind {
            ColumnType::Text if DECIMALS.into_iter().any(is_amount) => Some((cell, ColumnType::Number)),
            ColumnType::Text if ORDERS.into_iter().any(is_date) => Some((cell, ColumnType::Date)),
            ColumnType::Text if dates::can_be_span(text) && dates::zoned(text).is_some() => {
                Some((cell, ColumnType::Time))
            }
            ColumnType::Number if is_called_date && text.len() == SERIAL_DIGITS_COUNT => {
                Some((cell, ColumnType::Date))
            }
            _ => None,
        }
    }

    /// Returns the column, and reports what is not certain. `usual_decimal` is the mark that the rest of the file suggests.
    fn column(
        &self,
        name: String,
        usual_decimal: Option<usize>,
        choices: &TableChoices,
        facts: &mut TableFacts,
    ) -> TableColumn {
        let about = |(line, text): CellExample<'_>| {
            format!("column {name:?} has {:?} on line {line}", shortened(text))
        };
        let (mut kind, is_chosen) = (self.kind(), self.chosen.is_some());
        if let Some((cell, other)) = self.suggestion(&name) {
            facts.notes.push(format!(
                "{}, which stays as it is; set the type of the column to {} to convert it",
                about(cell),
                json!(other).as_str().unwrap_or_default()
            ));
        }
        if let Some(cell) = self.outlier() {
            let result = if kind == ColumnType::Text { "stays text" } else { "has values of several types" };
            facts.notes.push(format!("{}, so the column {result}", about(cell)));
        }
        if let Some(cell) = self.inexact.filter(|_| {
            !matches!(kind, ColumnType::Text | ColumnType::Counter | ColumnType::Boolean | ColumnType::Skip)
        }) {
            let result = match is_chosen || !self.has_untyped {
                true => "loses digits; set the type of the column to text to keep them",
                false => {
                    kind = ColumnType::Text;
                    "would lose digits, so the column stays text; set its type to convert it anyway"
                }
            };
            facts.notes.push(format!("{}, which {result}", about(cell)));
        }
        let decimal =
            choices.decimal.unwrap_or(DECIMALS[self.numbers.proved().or(usual_decimal).unwrap_or(0)]);
        let order = choices.dates.unwrap_or(ORDERS[self.dates.proved().unwrap_or(0)]);
        let doubt = |readings: &TwoReadings<'a>| {
            readings.ambiguous.or(readings.only[1]).filter(|_| readings.proved().is_none()).map(about)
        };
        match (kind, doubt(&self.numbers), doubt(&self.dates)) {
            (ColumnType::Number | ColumnType::Counter, Some(cell), _)
                if usual_decimal.is_none() || self.numbers.only[0].is_some() =>
            {
                let doubt = format!("{cell}, and its decimal mark is not clear; set decimal to . or ,");
                // An export writes all numbers with one mark, so these cells were texts.
                if facts.is_csv_export() && !is_chosen {
                    kind = ColumnType::Text;
                    facts.notes.push(format!("{doubt} or the column stays text"));
                } else {
                    facts.questions.push(doubt);
                }
            }
            (ColumnType::Number | ColumnType::Counter, Some(cell), _)
                if decimal == ',' || facts.delimiter != Some(b',') =>
            {
                let is_of_export = facts.export_delimiter.map(export::decimal) == Some(decimal);
                let source = if is_of_export { "an export" } else { "other columns" };
                facts
                    .notes
                    .push(format!("{cell}, which is read with the decimal mark {decimal:?} of {source}"));
            }
            (ColumnType::Date, _, Some(cell)) => {
                let doubt =
                    format!("{cell}, and the order of day and month is not clear; set dates to dmy or mdy");
                if is_chosen {
                    facts.questions.push(doubt);
                } else {
                    kind = ColumnType::Text;
                    facts.notes.push(format!("{doubt}, or the column stays text"));
                }
            }
            _ => {}
        }
        if let Some(cell) = self.short_year {
            report_short_year(&about(cell), cell.1, order, choices, facts);
        }
        let can_collide =
            self.has_untyped && !is_chosen && !matches!(kind, ColumnType::Text | ColumnType::Json);
        TableColumn { name, kind, is_chosen, is_fitted: self.is_fitted, can_collide, decimal, order }
    }
}

/// Says which century a short year gets, and asks if the year can be first. `cell` describes the cell with this `text`.
fn report_short_year(
    cell: &str,
    text: &str,
    order: DateOrder,
    choices: &TableChoices,
    facts: &mut TableFacts,
) {
    let can_be_first =
        choices.dates.is_none() && dates::chosen_local(text, DateOrder::YearMonthDay).is_some();
    // Only with dashes are both orders usual.
    if can_be_first && text.contains('-') {
        facts
            .questions
            .push(format!("{cell}, and its year can be first or last; set dates to ymd, dmy or mdy"));
    } else if let Some(date) = dates::chosen_local(text, order).or_else(|| dates::chosen_zoned(text, order)) {
        let (first, last) = dates::SHORT_YEARS.into_inner();
        let remedy = if can_be_first { "; set dates to ymd if the year is first" } else { "" };
        facts
            .notes
            .push(format!("{cell}, which is read as {date}, with years from {first} to {last}{remedy}"));
    }
}

/// Returns the columns of these rows. `id` is the one with the ids, and `fitted` has the types that the schema needs.
pub(super) fn decide(
    grid: &Grid,
    rows: Range<usize>,
    names: Vec<String>,
    id: Option<usize>,
    choices: &TableChoices,
    fitted: &BTreeMap<usize, ColumnType>,
    facts: &mut TableFacts,
) -> Result<Vec<TableColumn>, TableError> {
    let mut profiles = vec![ColumnProfile::default(); names.len()];
    if let Some(id) = id.filter(|id| is_id_name(&names[*id])) {
        profiles[id].chosen = Some(ColumnType::Text);
    }
    for (column, kind) in fitted {
        (profiles[*column].chosen, profiles[*column].is_fitted) = (Some(*kind), true);
    }
    for (name, kind) in &choices.types {
        let profile = &mut profiles[position(&names, name, "column")?];
        (profile.chosen, profile.is_fitted) = (Some(*kind), false);
    }
    let has_commas = facts.delimiter == Some(b',');
    // A row with too many fields fails, and says nothing about the columns.
    for row in rows.filter(|row| grid.cells(*row).all(|cell| cell.column < names.len())) {
        grid.cells(row).for_each(|cell| profiles[cell.column].add(grid.line(row), cell, choices, has_commas));
    }
    for profile in
        profiles.iter_mut().filter(|profile| !profile.has_other_than_codes && choices.decimal.is_none())
    {
        if let [(kind, ..)] = &mut profile.types[..]
            && *kind == ColumnType::Number
        {
            *kind = ColumnType::Text;
        }
    }
    let numbers = profiles.iter().filter(|profile| profile.kind().is_numeric());
    let mut marks = numbers.filter_map(|profile| profile.numbers.proved());
    let proved = marks.next().map(|first| marks.all(|mark| mark == first).then_some(first));
    let column = |(profile, name): (&ColumnProfile<'_>, String)| {
        // Between commas, 1.234 is the output of a program. If another column has decimal commas, a person must decide.
        let is_plain = has_commas && profile.numbers.ambiguous.is_some_and(|(_, text)| text.contains('.'));
        let usual =
            if is_plain { proved.unwrap_or(Some(0)).filter(|mark| *mark == 0) } else { proved.flatten() };
        let of_export = DECIMALS.iter().position(|mark| {
            facts.export_delimiter.map(export::decimal) == Some(*mark)
                && profile.numbers.ambiguous.is_some_and(|(_, text)| text.contains(*mark))
        });
        profile.column(name, of_export.or(usual), choices, facts)
    };
    Ok(profiles.iter().zip(names).map(column).collect())
}
