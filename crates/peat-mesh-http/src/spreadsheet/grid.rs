//! The cells of a table in memory. Empty cells need none, and all others count towards one limit.

use std::ops::Range;

use super::TableError;

/// Most memory of one table, in bytes: its texts, 8 bytes for each cell, and 12 for each row.
pub(crate) const GRID_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most rows, as in Excel.
pub(super) const ROWS_COUNT_MAX: usize = 1 << 20;
/// Most columns, as in Excel.
pub(super) const COLUMNS_COUNT_MAX: usize = 1 << 14;
pub(super) const TOO_WIDE: TableError = TableError::TooLarge { limit: COLUMNS_COUNT_MAX, unit: "columns" };

/// What the file itself says about the type of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CellKind {
    /// Nothing, as in CSV.
    Untyped,
    /// A word of CSV in a first row without numbers. It says nothing about the type of its column.
    Label,
    Text,
    /// A date of Excel in ISO 8601.
    Date,
    /// JSON other than a string.
    Json,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct GridCell<'a> {
    pub(super) column: usize,
    pub(super) kind: CellKind,
    /// Whether quotes enclose this field of CSV.
    pub(super) is_quoted: bool,
    pub(super) text: &'a str,
}

#[derive(Clone, Copy)]
struct PackedCell {
    text_start: u32,
    column: u16,
    kind: CellKind,
    is_quoted: bool,
}

struct PackedRow {
    line: u32,
    first_cell: u32,
    width: u32,
}

pub(super) struct Grid {
    text: String,
    cells: Vec<PackedCell>,
    rows: Vec<PackedRow>,
}

impl Grid {
    /// Reserves addresses for the largest table, which need memory only when they are used. Growing would leave copies behind.
    pub(super) fn new() -> Self {
        Self {
            text: String::with_capacity(GRID_BYTES_MAX),
            cells: Vec::with_capacity(GRID_BYTES_MAX / size_of::<PackedCell>()),
            rows: Vec::new(),
        }
    }

    /// Begins a row on this line of the file. `width` is its number of fields, with empty ones, if the format has that.
    pub(super) fn begin_row(&mut self, line: u32, width: usize) -> Result<(), TableError> {
        if self.rows.len() == ROWS_COUNT_MAX {
            return Err(TableError::TooLarge { limit: ROWS_COUNT_MAX, unit: "rows" });
        }
        self.rows.push(PackedRow { line, first_cell: self.cells.len() as u32, width: width as u32 });
        Ok(())
    }

    /// Adds a cell to the last row, on the right of its other cells.
    pub(super) fn push(&mut self, column: usize, kind: CellKind, text: &str) -> Result<(), TableError> {
        if column >= COLUMNS_COUNT_MAX {
            return Err(TOO_WIDE);
        }
        if self.bytes() + text.len() > GRID_BYTES_MAX {
            return Err(TableError::TooLarge { limit: GRID_BYTES_MAX, unit: "bytes in its cells" });
        }
        let text_start = self.text.len() as u32;
        self.cells.push(PackedCell { text_start, column: column as u16, kind, is_quoted: false });
        self.text.push_str(text);
        Ok(())
    }

    /// Records whether quotes enclose the last cell.
    pub(super) fn set_quoted(&mut self, is_quoted: bool) {
        if let Some(cell) = self.cells.last_mut() {
            cell.is_quoted = is_quoted;
        }
    }

    /// Gives the selected cells of a row another kind.
    pub(super) fn set_kind(&mut self, row: usize, kind: CellKind, is_selected: fn(GridCell<'_>) -> bool) {
        for index in self.indexes(row) {
            if is_selected(self.unpacked(index)) {
                self.cells[index].kind = kind;
            }
        }
    }

    /// Empties the selected cells of these rows. Works in place, because a copy of the grid would exceed its limit.
    pub(super) fn remove_cells(
        &mut self,
        rows: &Range<usize>,
        mut is_selected: impl FnMut(GridCell<'_>) -> bool,
    ) {
        // One bit for each byte of the text.
        let mut removed_bytes = vec![0_u8; self.text.len().div_ceil(8)];
        let (mut cells_count, mut text_bytes) = (0, 0);
        for row in 0..self.rows.len() {
            let indexes = self.indexes(row);
            self.rows[row].first_cell = cells_count as u32;
            for index in indexes {
                let (packed, cell) = (self.cells[index], self.unpacked(index));
                let (start, bytes) = (packed.text_start as usize, cell.text.len());
                if rows.contains(&row) && is_selected(cell) {
                    (start..start + bytes).for_each(|at| removed_bytes[at / 8] |= 1 << (at % 8));
                } else {
                    self.cells[cells_count] = PackedCell { text_start: text_bytes as u32, ..packed };
                    (cells_count, text_bytes) = (cells_count + 1, text_bytes + bytes);
                }
            }
        }
        self.cells.truncate(cells_count);
        let mut next = 0;
        self.text.retain(|character| {
            let at = next;
            next += character.len_utf8();
            removed_bytes[at / 8] & (1 << (at % 8)) == 0
        });
    }

    pub(super) fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&*self.cells) + size_of_val(&*self.rows)
    }

    pub(super) fn rows_count(&self) -> usize {
        self.rows.len()
    }

    /// Returns the number of columns up to the last one that has a value.
    pub(super) fn columns_count(&self) -> usize {
        self.cells.iter().map(|cell| usize::from(cell.column) + 1).max().unwrap_or(0)
    }

    pub(super) fn line(&self, row: usize) -> u32 {
        self.rows[row].line
    }

    pub(super) fn width(&self, row: usize) -> usize {
        self.rows[row].width as usize
    }

    pub(super) fn cells(&self, row: usize) -> impl ExactSizeIterator<Item = GridCell<'_>> {
        self.indexes(row).map(|index| self.unpacked(index))
    }

    pub(super) fn cell(&self, row: usize, column: usize) -> Option<GridCell<'_>> {
        let indexes = self.indexes(row);
        let found = self.cells[indexes.clone()].binary_search_by_key(&column, |cell| cell.column.into());
        found.ok().map(|index| self.unpacked(indexes.start + index))
    }

    fn indexes(&self, row: usize) -> Range<usize> {
        self.rows[row].first_cell as usize
            ..self.rows.get(row + 1).map_or(self.cells.len(), |next| next.first_cell as usize)
    }

    fn unpacked(&self, index: usize) -> GridCell<'_> {
        let cell = &self.cells[index];
        let end = self.cells.get(index + 1).map_or(self.text.len(), |next| next.text_start as usize);
        GridCell {
            column: cell.column.into(),
            kind: cell.kind,
            is_quoted: cell.is_quoted,
            text: &self.text[cell.text_start as usize..end],
        }
    }
}

/// Finds the lines of places in a text, which must come in their order.
#[derive(Default)]
pub(super) struct LineCounter {
    counted_bytes: usize,
    line_ends: u32,
}

impl LineCounter {
    pub(super) fn line_at(&mut self, text: &[u8], place: usize) -> u32 {
        let is_end =
            |at: &usize| text[*at] == b'\n' || text[*at] == b'\r' && text.get(at + 1) != Some(&b'\n');
        self.line_ends += (self.counted_bytes..place).filter(is_end).count() as u32;
        self.counted_bytes = place;
        self.line_ends + 1
    }
}
