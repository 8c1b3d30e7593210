//! Fits a table to the schema of its collection: corrects the guessed types that break it, and brings back what CSV cannot write.
//!
//! Sample rows are checked with each type that a column could have. So all keywords count, however the schema is written.

use std::collections::{BTreeMap, HashMap};

use peat_mesh_runtime::checks::CompiledSchema;
use serde_json::Value;

use super::columns::{self, ColumnType};
use super::rows::is_id_name;
use super::{ImportTable, TableChoices, TableError, TableFormat, listed, position};

/// The first cells of each column, whose rows are checked.
const SAMPLE_CELLS_COUNT: usize = 100;
/// Steps for all checks with one type. Later rows of the sample do not count.
const TRIAL_STEPS_MAX: u64 = 20_000_000;
/// Most rounds of trials. A corrected column can select another alternative of the schema, with other types for the rest.
const ROUNDS_COUNT_MAX: usize = 3;
/// The types that are tried. Of those that fit equally well, the first one is taken.
const TRIED_TYPES: [ColumnType; 6] = [
    ColumnType::Text,
    ColumnType::Number,
    ColumnType::Boolean,
    ColumnType::Date,
    ColumnType::Time,
    ColumnType::Json,
];
/// Keywords that a value breaks because it has the wrong type.
const OF_TYPE: [&str; 3] = ["type", "enum", "const"];
/// Keywords that a text can break because a guess has rewritten it, or has not.
const OF_SPELLING: [&str; 4] = ["format", "pattern", "minLength", "maxLength"];

/// How badly the sampled cells of a column fit the schema.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ColumnMisfit {
    types_count: usize,
    spellings_count: usize,
}

impl ImportTable {
    /// Returns the columns that need another type than the guessed one. Leaves the columns of the table undecided.
    pub(super) fn fitted_types(
        &mut self,
        schema: &CompiledSchema,
        names: &[String],
        choices: &TableChoices,
    ) -> Result<BTreeMap<usize, ColumnType>, TableError> {
        let mut fitted = BTreeMap::new();
        // JSON names its types, so nothing is guessed.
        if !matches!(self.facts.format, TableFormat::Csv | TableFormat::Xlsx) {
            return Ok(fitted);
        }
        let sample = self.sample(names.len());
        for _ in 0..ROUNDS_COUNT_MAX {
            let before = fitted.clone();
            self.improve(schema, names, choices, &mut fitted, &sample)?;
            if fitted == before {
                break;
            }
        }
        let named = fitted.iter().map(|(column, kind)| {
            format!("{:?} is {}", names[*column], serde_json::json!(kind).as_str().unwrap_or_default())
        });
        self.facts.notes.extend(listed(named).map(|list| format!("to fit the schema, column {list}")));
        Ok(fitted)
    }

    /// Tries each type for the columns that do not fit, and adds the best ones to `fitted`.
    fn improve(
        &mut self,
        schema: &CompiledSchema,
        names: &[String],
        choices: &TableChoices,
        fitted: &mut BTreeMap<usize, ColumnType>,
        sample: &[usize],
    ) -> Result<(), TableError> {
        let present = self.misfits(schema, names, choices, fitted, sample)?;
        let mut best = present.clone();
        for (name, _) in &choices.types {
            best[position(names, name, "column")?] = ColumnMisfit::default();
        }
        for kind in TRIED_TYPES {
            // `007` must not escape its pattern by becoming a number.
            let is_text = matches!(kind, ColumnType::Text | ColumnType::Date | ColumnType::Time);
            let open = (0..names.len()).filter(|&column| {
                best[column] != ColumnMisfit::default() && (is_text || present[column].types_count > 0)
            });
            let open: Vec<_> = open.collect();
            if open.is_empty() {
                continue;
            }
            let mut tried = fitted.clone();
            tried.extend(open.iter().map(|column| (*column, kind)));
            let misfits = self.misfits(schema, names, choices, &tried, sample)?;
            for column in open {
                if misfits[column] < best[column] {
                    best[column] = misfits[column];
                    fitted.insert(column, kind);
                }
            }
        }
        Ok(())
    }

    /// Returns the rows that have one of the first cells of a column.
    fn sample(&self, columns_count: usize) -> Vec<usize> {
        let mut counts = vec![0; columns_count];
        let mut is_needed = |row: &usize| {
            let columns =
                self.grid.cells(*row).map(|cell| cell.column).filter(|column| *column < columns_count);
            let least = columns.map(|column| {
                counts[column] += 1;
                counts[column]
            });
            least.min().is_some_and(|count: usize| count <= SAMPLE_CELLS_COUNT)
        };
        self.rows.clone().filter(|row| is_needed(row)).collect()
    }

    /// Gives the columns these types, and checks the sample.
    fn misfits(
        &mut self,
        schema: &CompiledSchema,
        names: &[String],
        choices: &TableChoices,
        types: &BTreeMap<usize, ColumnType>,
        sample: &[usize],
    ) -> Result<Vec<ColumnMisfit>, TableError> {
        let mut unused = self.facts.clone();
        self.columns = columns::decide(
            &self.grid,
            self.rows.clone(),
            names.to_vec(),
            self.id,
            choices,
            types,
            &mut unused,
        )?;
        let pointer = |name: &String| format!("/{}", name.replace('~', "~0").replace('/', "~1"));
        let by_pointer: HashMap<_, _> = names.iter().map(pointer).zip(0_usize..).collect();
        let left_out = self.id.filter(|id| is_id_name(&names[*id]) && !self.keeps_id);
        let (mut misfits, mut steps) = (vec![ColumnMisfit::default(); names.len()], TRIAL_STEPS_MAX);
        for json in sample.iter().filter_map(|row| self.json(*row, left_out).ok()) {
            let Some(wrong) = schema.all_wrong_fields(&json, &mut steps) else { break };
            for field in wrong {
                // Only the column itself: a wrong member of an object shows that the object is right.
                let Some(&column) = by_pointer.get(&field.path) else { continue };
                misfits[column].types_count += usize::from(OF_TYPE.contains(&field.keyword.as_str()));
                misfits[column].spellings_count += usize::from(OF_SPELLING.contains(&field.keyword.as_str()));
            }
        }
        Ok(misfits)
    }

    /// Decides what the required fields get that rows would lack. `is_export`: whether the file is like an export of a node.
    pub(super) fn supply_required(&mut self, schema: &CompiledSchema, names: &[String], is_export: bool) {
        for field in schema.fields().iter().filter(|field| field.is_required) {
            let Some(column) = names.iter().position(|name| *name == field.name) else { continue };
            if Some(column) == self.id {
                self.keeps_id = true;
                continue;
            }
            let allows = |wanted: &str| field.types.iter().any(|name| name == wanted);
            // In a file that a person has filled in, an empty cell is a missing text.
            let value = match self.facts.format {
                TableFormat::Csv | TableFormat::Xlsx if allows("null") => Value::Null,
                TableFormat::Csv if is_export && (allows("string") || field.types.is_empty()) => "".into(),
                _ => continue,
            };
            if self.rows.clone().any(|row| self.is_blank(row, column)) {
                self.facts.notes.push(format!(
                    "the schema requires column {:?}, so its empty cells become {value}",
                    field.name
                ));
                self.blanks.push((column, value));
            }
        }
    }

    /// Returns whether a row has an empty cell. One that is cut off has none.
    pub(super) fn is_blank(&self, row: usize, column: usize) -> bool {
        self.grid.cell(row, column).is_none()
            && (self.facts.format != TableFormat::Csv || column < self.grid.width(row))
    }
}
