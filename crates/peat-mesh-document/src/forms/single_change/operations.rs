//! The operations of a new document, as columns.

use automerge::ObjType;

use crate::format::columns::actions::{MAKE_LIST, MAKE_MAP, MAKE_TEXT, PUT};
use crate::format::columns::{self, Runs, Switches, ids, types};
use crate::json::value::Scalar;

/// Returns the action that creates an object.
pub(crate) fn action(kind: ObjType) -> u64 {
    match kind {
        ObjType::Map | ObjType::Table => MAKE_MAP,
        ObjType::List => MAKE_LIST,
        ObjType::Text => MAKE_TEXT,
    }
}

/// Returns what an action creates.
pub(crate) fn made(action: u64) -> Option<ObjType> {
    [ObjType::Map, ObjType::List, ObjType::Text].into_iter().find(|kind| self::action(*kind) == action)
}

/// Collects operations. They are numbered from 1.
///
/// The caller adds all content of an object at once, in the order in which the objects were created. The root is object 0.
#[derive(Debug, Default)]
pub(super) struct FirstOperations<'a> {
    count: u64,
    objects: Runs<u64>,
    object_actors: Runs<u64>,
    /// The previous elements in a list or text, as differences.
    elements: Runs<i64>,
    element_actors: Runs<u64>,
    last_element: i64,
    keys: Runs<&'a str>,
    keys_bytes: u64,
    inserts: Switches,
    actions: Runs<u64>,
    metas: Runs<u64>,
    values: Vec<u8>,
}

impl<'a> FirstOperations<'a> {
    /// Begins a map with this number of fields. Their keys and values must follow.
    pub(super) fn begin_map(&mut self, object: u64, count: u64) {
        self.begin(object, count);
        self.elements.push(None, count);
        self.element_actors.push(None, count);
        self.inserts.push(false, count);
    }

    /// Begins a list or text with this number of elements. Their values must follow.
    pub(super) fn begin_list(&mut self, object: u64, count: u64) {
        if count == 0 {
            return;
        }
        self.begin(object, count);
        self.keys.push(None, count);
        self.inserts.push(true, count);
        // The first element has no previous one, which is stored as 0 without an actor.
        let first = self.count.cast_signed() + 1;
        self.element_actors.push(None, 1);
        self.elements.push(Some(-self.last_element), 1);
        self.last_element = 0;
        if count > 1 {
            self.element_actors.push(Some(0), count - 1);
            self.elements.push(Some(first), 1);
            self.elements.push(Some(1), count - 2);
            self.last_element = first + count.cast_signed() - 2;
        }
    }

    fn begin(&mut self, object: u64, count: u64) {
        let is_root = object == 0;
        self.objects.push((!is_root).then_some(object), count);
        self.object_actors.push((!is_root).then_some(0), count);
    }

    /// Adds the key of the next value.
    pub(super) fn key(&mut self, key: &'a str) {
        self.keys_bytes += key.len() as u64;
        self.keys.push(Some(key), 1);
    }

    /// Adds an object as the next value. Returns its number.
    pub(super) fn make(&mut self, kind: ObjType) -> u64 {
        self.actions.push(Some(action(kind)), 1);
        self.metas.push(Some(types::NULL), 1);
        self.count += 1;
        self.count
    }

    /// Adds a scalar as the next value.
    pub(super) fn scalar(&mut self, scalar: &Scalar) {
        self.put(|bytes| scalar.encode(bytes));
    }

    /// Adds a string as the next value.
    pub(super) fn string(&mut self, text: &str) {
        self.put(|bytes| {
            bytes.extend_from_slice(text.as_bytes());
            types::STRING
        });
    }

    /// `write` appends the bytes of a value, and returns its type.
    fn put(&mut self, write: impl FnOnce(&mut Vec<u8>) -> u64) {
        let start = self.values.len();
        let kind = write(&mut self.values);
        self.actions.push(Some(PUT), 1);
        self.metas.push(Some(meta(kind, self.values.len() - start)), 1);
        self.count += 1;
    }

    /// Adds the characters of a text.
    pub(super) fn text(&mut self, object: u64, text: &str) {
        let count = text.chars().count() as u64;
        self.begin_list(object, count);
        if text.is_ascii() {
            self.metas.push(Some(meta(types::STRING, 1)), count);
        } else {
            text.chars().for_each(|char| self.metas.push(Some(meta(types::STRING, char.len_utf8())), 1));
        }
        self.values.extend_from_slice(text.as_bytes());
        self.actions.push(Some(PUT), count);
        self.count += count;
    }

    pub(super) fn finish(self) -> Columns {
        let count = self.count;
        let columns = [
            (ids::OBJECT_ACTORS, self.object_actors.finish()),
            (ids::OBJECTS, self.objects.finish()),
            (ids::ELEMENT_ACTORS, self.element_actors.finish()),
            (ids::ELEMENTS, self.elements.finish()),
            (ids::KEYS, self.keys.finish()),
            (ids::ACTORS, columns::same(0_u64, count)),
            (ids::NUMBERS, columns::same(1_i64, count)),
            (ids::INSERTS, self.inserts.finish()),
            (ids::ACTIONS, self.actions.finish()),
            (ids::METAS, self.metas.finish()),
            (ids::VALUES, self.values),
            (ids::PREDECESSORS, columns::same(0_u64, count)),
            (ids::SUCCESSORS, columns::same(0_u64, count)),
        ];
        // Automerge leaves out empty columns.
        let columns: Vec<_> = columns.into_iter().filter(|(_, bytes)| !bytes.is_empty()).collect();
        let bytes = columns.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>() + self.keys_bytes;
        Columns { count, bytes, columns }
    }
}

/// The type of a value, and its length in the column of values.
fn meta(kind: u64, bytes: usize) -> u64 {
    kind | (bytes as u64) << 4
}

/// All operations of a new document.
#[derive(Debug)]
pub(super) struct Columns {
    /// The number of operations.
    pub(super) count: u64,
    /// The size of all columns, and of all keys as if they were not stored once for several rows.
    pub(super) bytes: u64,
    /// The ids and the bytes.
    columns: Vec<(u64, Vec<u8>)>,
}

impl Columns {
    /// Returns the columns of the change.
    pub(super) fn of_change(&self) -> impl Iterator<Item = (u64, &[u8])> + Clone {
        self.without(&[ids::ACTORS, ids::NUMBERS, ids::SUCCESSORS])
    }

    /// Returns the columns of the saved document.
    pub(super) fn of_document(&self) -> impl Iterator<Item = (u64, &[u8])> + Clone {
        self.without(&[ids::PREDECESSORS])
    }

    fn without(&self, others: &'static [u64]) -> impl Iterator<Item = (u64, &[u8])> + Clone {
        let columns = self.columns.iter().filter(|(id, _)| !others.contains(id));
        columns.map(|(id, bytes)| (*id, &bytes[..]))
    }
}
