//! Finds the operations of the table that make up the present content.

use std::collections::HashMap;
use std::ops::Range;

use automerge::{ObjId, ObjType};

use super::{ChangeTable, NO_ROW};
use crate::DocumentError;
use crate::format::chunks;
use crate::format::claims::ChunkReader;
use crate::format::columns::{actions, types};
use crate::forms::fresh;
use crate::json::value::Scalar;
use crate::json::view::{Candidate, ValueSource, ViewKind, VisitValues};

/// The values that nothing has replaced, in the objects that are still part of the document.
pub(super) struct PresentRows {
    /// Ordered by object, then by field or by place in the list, then by age.
    rows: Vec<u32>,
    /// The objects that have values, ordered by row, and their part of `rows`.
    objects: Vec<(u32, Range<u32>)>,
    /// The sum of the increments of each counter that has any.
    increments: HashMap<u32, i64>,
}

impl PresentRows {
    /// No change of the table must be packed.
    pub(super) fn of(table: &ChangeTable) -> Self {
        let is_value = |action: u8| ![actions::DELETE, actions::INCREMENT].contains(&action.into());
        let mut is_present: Vec<bool> = table.operations.iter().map(|row| is_value(row.action)).collect();
        let mut increments = HashMap::new();
        for &(new, old) in &table.replaced {
            let new = table.row(new);
            if u64::from(new.action) == actions::INCREMENT && table.row(old).kind() == types::COUNTER {
                let sum: &mut i64 = increments.entry(old).or_default();
                *sum = sum.wrapping_add(ChunkReader(table.value(new)).signed().unwrap_or_default());
            } else {
                is_present[old as usize] = false;
            }
        }
        // Deleted elements are needed for the order of the others. An object comes before its content.
        let mut rows = Vec::new();
        for (index, row) in table.operations.iter().enumerate() {
            is_present[index] &= row.object == NO_ROW || is_present[row.object as usize];
            if is_present[index] || row.is_insert && is_present[row.object as usize] {
                rows.push(index as u32);
            }
        }
        let positions = table.positions(&table.sorted_actors(0..table.actors.len() as u32));
        table.sort_as_saved(&mut rows, |row| table.age(row, &positions));
        rows.retain(|row| is_present[*row as usize]);
        let (mut objects, mut end) = (Vec::new(), 0);
        for values in rows.chunk_by(|one, next| table.row(*one).object == table.row(*next).object) {
            objects.push((table.row(values[0]).object, end..end + values.len() as u32));
            end += values.len() as u32;
        }
        objects.sort_by_key(|(object, _)| *object);
        Self { rows, objects, increments }
    }

    /// Returns the values of an object.
    pub(super) fn within(&self, object: u32) -> &[u32] {
        let Ok(at) = self.objects.binary_search_by_key(&object, |(object, _)| *object) else { return &[] };
        let values = &self.objects[at].1;
        &self.rows[values.start as usize..values.end as usize]
    }
}

impl ChangeTable {
    /// Splits the values of an object into those of each field or element.
    pub(super) fn places<'a>(&self, values: &'a [u32]) -> impl DoubleEndedIterator<Item = &'a [u32]> {
        values.chunk_by(|one, next| match self.name(self.row(*one)) {
            Some(name) => Some(name) == self.name(self.row(*next)),
            None => self.target(*one) == self.target(*next),
        })
    }

    /// Returns the operation that has created an object.
    pub(super) fn object_row(&self, id: &ObjId) -> Option<u32> {
        match id {
            ObjId::Root => Some(NO_ROW),
            ObjId::Id(number, actor, index) => {
                let is_right = self.actors.get(*index).is_some_and(|found| found.id == *actor);
                let actor = if is_right { *index as u32 } else { *self.actor_indexes.get(actor)? };
                self.find(&[actor], 0, *number)
            }
        }
    }

    /// Returns the id that Automerge gives to an operation. It searches the actor if the index in the id is wrong.
    pub(super) fn object_id(&self, row: u32) -> ObjId {
        let (number, actor) = self.id(row);
        ObjId::Id(number.into(), self.actors[actor as usize].id.clone(), actor as usize)
    }
}

/// The present content of a table.
pub(super) struct TableContent<'a> {
    pub(super) table: &'a ChangeTable,
    pub(super) present: &'a PresentRows,
}

impl TableContent<'_> {
    fn places(&self, object: &ObjId) -> Result<impl Iterator<Item = &[u32]>, DocumentError> {
        let object = self.table.object_row(object).ok_or_else(|| chunks::bad("an object is missing"))?;
        Ok(self.table.places(self.present.within(object)))
    }

    fn candidate(&self, index: u32) -> Candidate {
        let row = self.table.row(index);
        let scalar = || match Scalar::decode(row.kind(), self.table.value(row)) {
            Some(Scalar::Counter(start)) => {
                Scalar::Counter(start.wrapping_add(self.present.increments.get(&index).copied().unwrap_or(0)))
            }
            scalar => scalar.map_or(Scalar::Null, Scalar::normalized),
        };
        let kind =
            fresh::made(row.action.into()).map_or_else(|| ViewKind::Scalar(scalar()), ViewKind::Object);
        Candidate { id: self.table.object_id(index), home: 0, kind }
    }
}

impl ValueSource for TableContent<'_> {
    fn for_each(&self, object: &ObjId, _: ObjType, visit: VisitValues<'_>) -> Result<(), DocumentError> {
        let mut values = Vec::new();
        for rows in self.places(object)? {
            values.clear();
            values.extend(rows.iter().map(|row| self.candidate(*row)));
            let name = self.table.name(self.table.row(rows[0])).unwrap_or_default();
            visit(&String::from_utf8_lossy(name), &mut values)?;
        }
        Ok(())
    }

    fn chars(&self, text: &ObjId) -> Result<String, DocumentError> {
        let mut bytes = Vec::new();
        for row in self.places(text)?.filter_map(<[u32]>::last).map(|row| self.table.row(*row)) {
            // Only other programs put something else into a text. Automerge shows a placeholder for it.
            let is_string = row.kind() == types::STRING;
            bytes.extend_from_slice(if is_string { self.table.value(row) } else { "\u{fffc}".as_bytes() });
        }
        String::from_utf8(bytes).map_err(|error| chunks::bad(error.to_string()))
    }
}
