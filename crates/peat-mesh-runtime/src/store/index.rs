//! Rows of indexes: read by ranges, and built in steps. The rows of a document are written by its commit.

mod recent;

use std::cmp::Ordering;
use std::sync::Arc;

use ::redb::ReadableTable;
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{BuildStep, Direction, IndexChanges, IndexKey, IndexRange, IndexRow, IndexState};

use self::recent::JournalStrip;
pub(super) use self::recent::RecentRows;
use super::fault::Fault;
use super::opened::Opened;
use super::tables::{self, INDEX_ROWS, INDEXES};

/// Returns rows of the table, with the newest changes.
pub(super) fn rows(
    opened: &Opened,
    index: &str,
    range: &IndexRange,
    direction: Direction,
    limit: usize,
) -> Result<Vec<IndexRow>, Fault> {
    let mut rows = Vec::new();
    if limit > 0 {
        visit_rows(opened, index, range, direction, |key, doc| {
            rows.push(IndexRow { key: key.into(), doc: tables::parse_doc(&INDEX_ROWS, doc)? });
            Ok(rows.len() < limit)
        })?;
    }
    Ok(rows)
}

/// Calls `visit` with the rows of a range until it returns false, and removes them from the range. So a second attempt after a
/// fault visits no row twice.
pub(super) fn consume_rows(
    opened: &Opened,
    index: &str,
    left: &mut IndexRange,
    visit: &mut dyn FnMut(&[u8], &str) -> bool,
) -> Result<(), Fault> {
    visit_rows(opened, index, &left.clone(), Direction::Forward, |key, doc| {
        left.key.clear();
        left.key.extend_from_slice(key);
        left.doc.clear();
        left.doc.push_str(doc);
        left.doc.push('\0');
        Ok(visit(key, doc))
    })
}

/// Calls `visit` with the key and the document of each row until it returns false.
fn visit_rows(
    opened: &Opened,
    index: &str,
    range: &IndexRange,
    direction: Direction,
    mut visit: impl FnMut(&[u8], &str) -> Result<bool, Fault>,
) -> Result<(), Fault> {
    if range.is_empty() {
        return Ok(());
    }
    let first = (index, range.key.as_slice(), range.doc.as_str());
    // No name lies between a name and the same name with a zero byte at its end.
    let next_index = format!("{index}\0");
    let end = match &range.end {
        Some(end) => (index, end.as_slice(), range.end_doc.as_str()),
        None => (next_index.as_str(), &[][..], ""),
    };
    opened.update_index(index)?;
    // Rows can move from memory to the table, so memory comes first.
    let recent = opened.recent();
    let mut changed = recent.range(index, range, direction).peekable();
    let view = opened.query_tables()?;
    // With a far end, redb would decode that end and each row once more to compare them.
    let mut stored = match direction {
        Direction::Forward => view.index_rows.range(first..)?,
        Direction::Backward => view.index_rows.range(..end)?,
    };
    let earlier = if direction == Direction::Forward { Ordering::Less } else { Ordering::Greater };
    loop {
        let entry = direction.next(&mut stored).transpose()?;
        let row = entry.as_ref().map(|(row, _)| row.value());
        let row = row
            .filter(|row| if direction == Direction::Forward { *row < end } else { *row >= first })
            .map(|(_, key, doc)| (key, doc));
        while let Some((change, is_added)) =
            changed.next_if(|(change, _)| row.is_none_or(|row| change.cmp(&row) == earlier))
        {
            if is_added && !visit(change.0, change.1)? {
                return Ok(());
            }
        }
        let Some(row) = row else { return Ok(()) };
        let is_removed = changed.next_if(|(change, _)| *change == row).is_some_and(|(_, is_added)| !is_added);
        if !is_removed && !visit(row.0, row.1)? {
            return Ok(());
        }
    }
}

pub(super) fn states(opened: &Opened) -> Result<Vec<IndexState>, Fault> {
    opened.database()?;
    let view = opened.query_tables()?;
    let mut states = Vec::new();
    for entry in view.indexes.iter()? {
        let (name, packed) = entry?;
        states.push(tables::unpack_index_state(name.value(), packed.value())?);
    }
    Ok(states)
}

/// Commits one step durably. The caller has the log.
pub(super) fn build(opened: &Opened, step: &BuildStep) -> Result<(), Fault> {
    let name = step.name.as_str();
    opened.staged.release().map_err(Fault::Disk)?;
    let transaction = opened.transaction()?;
    let removed = opened.recent().remove_from_table(&transaction, &opened.tally, name, &step.removed)?;
    let changes = changes(name, &removed, &step.added);
    let changes = || changes.iter().map(|(doc, changes)| (doc, changes));
    let moved = opened.recent().write(&transaction, &opened.tally, changes())?;
    let mut states = transaction.open_table(INDEXES)?;
    match &step.state {
        Some((version, progress)) => {
            let packed = tables::pack_index_state(*version, progress);
            let before = states.insert(name, packed.as_slice())?;
            let was_indexing = before.is_some_and(|before| tables::is_indexing(before.value()));
            if tables::is_indexing(&packed) && !was_indexing {
                tracing::info!(index = name, "Building an index from the stored documents");
            }
        }
        None => _ = states.remove(name)?,
    }
    drop(states);
    opened.tally.save(&transaction)?;
    transaction.commit()?;
    opened.drop_view();
    opened.recent_mut().keep(moved, changes());
    Ok(())
}

/// Does one step towards a journal without the rows of an index. No commit may run meanwhile.
pub(super) fn strip(opened: &Opened, strip: &JournalStrip) -> Result<(), Fault> {
    let done = opened.change(|transaction| strip.step(transaction, &opened.tally))?;
    opened.recent_mut().keep_strip(done);
    Ok(())
}

/// Does one step towards a journal without the entries before `end`. Returns `true` when they are gone. No commit may run meanwhile.
pub(super) fn drain(opened: &Opened, end: u64, rows_count_max: usize) -> Result<bool, Fault> {
    opened.database()?;
    opened.recent_mut().move_on(|recent| recent.is_needed_before(end));
    let (moved, is_done) = opened
        .change(|transaction| opened.recent().drain(transaction, &opened.tally, end, rows_count_max))?;
    opened.recent_mut().keep(moved, std::iter::empty());
    Ok(is_done)
}

/// Returns the changes of a step by document.
fn changes(index: &str, removed: &[IndexRow], added: &[IndexRow]) -> Vec<(DocId, IndexChanges)> {
    let index = index.into();
    let keys = |rows: &[IndexRow]| {
        let key = |row: &IndexRow| IndexKey { index: Arc::clone(&index), key: row.key.clone() };
        rows.iter().map(key).collect::<Vec<_>>()
    };
    let is_same = |one: &IndexRow, other: &IndexRow| one.doc == other.doc;
    let removed = removed
        .chunk_by(is_same)
        .map(|rows| (rows, IndexChanges { removed: keys(rows), ..Default::default() }));
    let added =
        added.chunk_by(is_same).map(|rows| (rows, IndexChanges { added: keys(rows), ..Default::default() }));
    removed.chain(added).map(|(rows, changes)| (rows[0].doc.clone(), changes)).collect()
}

#[cfg(test)]
mod tests;
