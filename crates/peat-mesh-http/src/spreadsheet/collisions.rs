//! Finds different cells of a column that its guessed type makes equal, such as the versions `1.1` and `1.10`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use super::columns::TableColumn;
use super::grid::{Grid, ROWS_COUNT_MAX};
use super::shortened;

/// Most cells that are compared at a time, with 16 bytes each. Any column fits.
const BATCH_CELLS_COUNT_MAX: usize = ROWS_COUNT_MAX;

/// Returns a note for each column that has such cells.
pub(super) fn notes(grid: &Grid, rows: &Range<usize>, columns: &[TableColumn]) -> Vec<String> {
    let cells = || rows.clone().flat_map(|row| grid.cells(row).map(move |cell| (row, cell)));
    let mut counts = vec![0; columns.len()];
    cells()
        .filter(|(_, cell)| columns.get(cell.column).is_some_and(|column| column.can_collide))
        .for_each(|(_, cell)| counts[cell.column] += 1);
    let (hasher, mut notes, mut next) = (RandomState::new(), BTreeMap::new(), 0);
    while let Some(first) = (next..columns.len()).find(|column| counts[*column] > 0) {
        let mut count = 0;
        next = first;
        while next < columns.len() && count + counts[next] <= BATCH_CELLS_COUNT_MAX {
            (count, next) = (count + counts[next], next + 1);
        }
        let mut values = Vec::with_capacity(count);
        for (row, cell) in
            cells().filter(|(_, cell)| (first..next).contains(&cell.column) && counts[cell.column] > 0)
        {
            if let Ok(json) = columns[cell.column].json(cell) {
                values.push((cell.column as u32, hasher.hash_one(json), row as u32));
            }
        }
        values.sort_unstable();
        for equal in values.chunk_by(|one, other| (one.0, one.1) == (other.0, other.1)) {
            let column = equal[0].0 as usize;
            let mut texts = equal.iter().filter_map(|&(.., row)| {
                Some((grid.line(row as usize), grid.cell(row as usize, column)?.text.trim()))
            });
            if let Some(one) = texts.next()
                && let Some(other) = texts.find(|other| other.1 != one.1)
            {
                let earliest = notes.entry(column).or_insert([one, other]);
                *earliest = [one, other].min(*earliest);
            }
        }
    }
    let note = |(column, cells): (usize, [(u32, &str); 2])| {
        let [one, other] = cells.map(|(line, text)| format!("{:?} on line {line}", shortened(text)));
        let name = &columns[column].name;
        format!(
            "column {name:?} has {one} and {other}, which become equal; set the type of the column to text to keep both"
        )
    };
    notes.into_iter().map(note).collect()
}
