//! Reads saved documents and changes into the op set, and checks that their operations fit together.
//!
//! [`claims`] has limited the columns and their rows, so no loop here needs a limit of its own.

use std::str;

use automerge::{ActorId, ChangeHash};
use bytes::Bytes;

use super::reread::OpSetSummary;
use super::{ActorEntry, ChangeEntry, NO_OP, OpEntry, OpSet, PairCursor, pairs_of, verified};
use crate::format::chunks::{self, Chunk, ChunkKind};
use crate::format::claims::{self, ChunkReader};
use crate::format::columns::{
    self, ColumnReader, Inflated, Sums, actions, change_ids, ids, put_prefixed, put_signed, put_unsigned,
    types,
};
use crate::memory::{self, with_memory};

/// The part of a change before its other actors and its columns.
struct EncodedHeader<'a> {
    deps: &'a [u8],
    actor: &'a [u8],
    seq: u64,
    first_number: u64,
    seconds: i64,
    message: &'a [u8],
    rest: ChunkReader<'a>,
}

impl<'a> EncodedHeader<'a> {
    fn read(chunk: &'a [u8]) -> Option<Self> {
        let mut body = body(chunk)?;
        Some(Self {
            deps: body.hashes().ok()?,
            actor: body.prefixed().ok()?,
            seq: body.unsigned().ok()?,
            first_number: body.unsigned().ok()?,
            seconds: body.signed().ok()?,
            message: body.prefixed().ok()?,
            rest: body,
        })
    }
}

fn body(chunk: &[u8]) -> Option<ChunkReader<'_>> {
    let mut body = ChunkReader(chunk.get(chunks::FIXED_BYTES..)?);
    body.unsigned().ok().map(|_| body)
}

fn hashes(bytes: &[u8]) -> impl Iterator<Item = ChangeHash> {
    bytes.as_chunks().0.iter().copied().map(ChangeHash)
}

/// Returns the dependencies of a change; none if its header is invalid.
pub(super) fn change_deps(chunk: &[u8]) -> impl Iterator<Item = ChangeHash> {
    hashes(EncodedHeader::read(chunk).map_or(&[], |header| header.deps))
}

/// Returns whether the bytes after the columns of a saved document are valid: none, or an index for each head.
fn is_end(mut rest: ChunkReader<'_>, heads: &[u8]) -> bool {
    rest.0.is_empty() || (hashes(heads).all(|_| rest.unsigned().is_ok()) && rest.0.is_empty())
}

/// Returns the hash of a chunk if its checksum is right.
pub(super) fn checked_hash(chunk: Chunk<'_>) -> Option<ChangeHash> {
    Some(chunks::hash(chunk)).filter(|hash| hash.0[..4] == chunk.bytes[4..chunks::HASHED_AT])
}

impl OpSet {
    /// Reads a saved document, and computes the hashes of its changes. `source` is the op set that it was made from.
    pub(super) fn decode(chunk: Chunk<'_>, source: Option<OpSetSummary>) -> Option<Self> {
        let size = claims::check(chunk).ok()?;
        let saved = checked_hash(chunk).filter(|_| memory::fits(size.op_set_bytes()))?;
        with_memory(size.op_set_bytes(), || {
            let (mut op_set, mut body) = (Self::default(), body(chunk.bytes)?);
            let actors = op_set.add_actors(&mut body)?;
            let heads = body.hashes().ok()?;
            let (changes, operations) = (body.columns().ok()?, body.columns().ok()?);
            let changes = Inflated::new(&columns::take(changes, &mut body)?)?;
            // Deletions have no rows of their own, only those in the column of successors.
            op_set.add_saved_changes(&changes, &actors, 2 * size.operations)?;
            op_set.add_saved_operations(&Inflated::new(&columns::take(operations, &mut body)?)?, &actors)?;
            if !is_end(body, heads) {
                return None;
            }
            op_set.change_indexes.reserve(op_set.changes.len());
            let turn = op_set.takes_long().then(|| verified::turn(&saved));
            let known = match source {
                Some(source) => Some(source.hashes_of(&op_set)?),
                None => verified::changes(&saved),
            };
            for index in 0..op_set.changes.len() {
                let hash = match &known {
                    Some(known) => *known.get(index)?,
                    None => op_set.check(index).map(|()| op_set.encode_change(index).1)?,
                };
                op_set.changes[index].hash = hash;
                op_set.change_indexes.insert(hash, index as u32);
            }
            if !hashes(heads).eq(op_set.heads().as_slice().iter().copied()) {
                return None;
            }
            if turn.is_some() {
                verified::remember(saved, known.unwrap_or_else(|| op_set.hashes()));
            }
            Some(op_set)
        })
    }

    fn add_saved_changes(&mut self, columns: &Inflated<'_>, actors: &[u32], rows_max: u64) -> Option<()> {
        let [mut authors, mut deps_counts] =
            [change_ids::ACTOR, change_ids::DEPENDENCIES].map(|id| ColumnReader::<u64>::new(columns.get(id)));
        let [mut seqs, mut last_numbers, mut times, mut all_deps] =
            [change_ids::SEQ, change_ids::LAST_OPERATION, change_ids::TIME, change_ids::DEPENDENCY_INDEXES]
                .map(|id| Sums::new(columns.get(id)));
        let mut messages = ColumnReader::<&str>::new(columns.get(change_ids::MESSAGE));
        while let Some(actor) = authors.next() {
            let index = self.changes.len();
            let dep = |_| u32::try_from(all_deps.next()?).ok().filter(|dep| (*dep as usize) < index);
            let deps: Box<[u32]> = (0..deps_counts.next()?).map(dep).collect::<Option<_>>()?;
            let numbers =
                self.number_after(&deps)..u32::try_from(last_numbers.next()?).ok()?.checked_add(1)?;
            if self.operations.len() as u64 + u64::from(numbers.end.checked_sub(numbers.start)?) > rows_max {
                return None;
            }
            self.changes.push(ChangeEntry {
                hash: ChangeHash([0; 32]),
                deps,
                actor: *actors.get(usize::try_from(actor).ok()?)?,
                seq: seqs.next()?.try_into().ok()?,
                seconds: times.next().unwrap_or(0),
                message: messages.next().unwrap_or_default().into(),
                numbers,
                first_op: 0,
            });
            self.add_ops(index)?;
        }
        Some(())
    }

    fn add_saved_operations(&mut self, columns: &Inflated<'_>, actors: &[u32]) -> Option<()> {
        let mut reader = OperationReader::new(columns, actors, ids::SUCCESSORS);
        let mut authors = ColumnReader::<u64>::new(columns.get(ids::ACTORS));
        let mut numbers = Sums::new(columns.get(ids::NUMBERS));
        while let Some(actor) = authors.next() {
            let op = self.find(actors, actor, numbers.next()?)?;
            reader.read(self, op, |successor| (successor, op))?;
        }
        self.replaced.sort_by_key(|pair| pair.0);
        for &(successor, op) in &self.replaced {
            let (replaced, key) = (*self.op(op), self.target(op));
            let successor = &mut self.operations[successor as usize];
            if successor.is_deletion() {
                (successor.object, successor.key, successor.is_field) =
                    (replaced.object, key, replaced.is_field);
            }
        }
        Some(())
    }

    /// Adds a change unless it is known. Its operations stay packed.
    pub(super) fn add_change(&mut self, bytes: Bytes) -> Option<()> {
        let chunk = Chunk { kind: ChunkKind::Change, bytes: &bytes };
        let hash = checked_hash(chunk)?;
        if self.knows(&hash) {
            return Some(());
        }
        let header = EncodedHeader::read(&bytes)?;
        let first = u32::try_from(header.first_number).ok()?;
        let change = ChangeEntry {
            hash,
            deps: hashes(header.deps)
                .map(|dep| self.change_indexes.get(&dep).copied())
                .collect::<Option<_>>()?,
            actor: self.add_actor(header.actor),
            seq: header.seq,
            seconds: header.seconds,
            message: str::from_utf8(header.message).ok()?.into(),
            numbers: first..first.checked_add(operations_count(header.rest)?)?,
            first_op: 0,
        };
        self.change_indexes.insert(hash, self.changes.len().try_into().ok()?);
        self.changes.push(change);
        self.packed.push_back(bytes);
        Some(())
    }

    /// Returns whether a chunk is a change with an unknown dependency.
    pub(super) fn lacks_deps(&self, chunk: Chunk<'_>) -> bool {
        let is_change = chunk.kind == ChunkKind::Change && checked_hash(chunk).is_some();
        is_change && change_deps(chunk.bytes).any(|dep| !self.knows(&dep))
    }

    /// Reads the operations of all packed changes. Each change must give the same bytes again.
    ///
    /// The caller must have [checked](chunks::check) the chunks that it has added.
    pub(crate) fn unpacked(mut self) -> Option<Self> {
        while let Some(chunk) = self.packed.pop_front() {
            let index = self.changes.len() - self.packed.len() - 1;
            let mut body = EncodedHeader::read(&chunk)?.rest;
            let mut actors = self.add_actors(&mut body)?;
            actors.insert(0, self.changes[index].actor);
            let list = body.columns().ok()?;
            let columns = Inflated::new(&columns::take(list, &mut body)?)?;
            let mut reader = OperationReader::new(&columns, &actors, ids::PREDECESSORS);
            self.add_ops(index)?;
            for op in self.changes[index].ops() {
                reader.read(&mut self, op, |predecessor| (op, predecessor))?;
            }
            self.check(index)?;
            if self.encode_change(index).0 != chunk {
                return None;
            }
        }
        Some(self)
    }

    fn add_actors(&mut self, body: &mut ChunkReader<'_>) -> Option<Vec<u32>> {
        (0..body.unsigned().ok()?).map(|_| Some(self.add_actor(body.prefixed().ok()?))).collect()
    }

    pub(super) fn add_actor(&mut self, id: &[u8]) -> u32 {
        *self.actor_indexes.entry(ActorId::from(id)).or_insert_with_key(|id| {
            self.actors.push(ActorEntry { id: id.clone(), changes: Vec::new(), spans: Vec::new() });
            self.actors.len() as u32 - 1
        })
    }

    /// Returns the number of the first operation of a change with these dependencies.
    pub(super) fn number_after(&self, deps: &[u32]) -> u32 {
        deps.iter().map(|dep| self.changes[*dep as usize].numbers.end).max().unwrap_or(1)
    }

    /// Gives the next change the ops from this one on, if its numbers follow from its dependencies.
    pub(super) fn place_ops(&mut self, index: usize, first_op: usize) -> Option<()> {
        let change = &self.changes[index];
        let earlier = &self.actors[change.actor as usize].changes;
        let follows = change.seq == earlier.len() as u64 + 1
            && earlier.last().is_none_or(|last| change.deps.contains(last))
            && change.numbers.start == self.number_after(&change.deps);
        if !follows || first_op + change.numbers.len() >= NO_OP as usize {
            return None;
        }
        let (actor, first_op) = (&mut self.actors[change.actor as usize], first_op as u32);
        actor.changes.push(index as u32);
        match actor.spans.last_mut() {
            Some((numbers, op))
                if numbers.end == change.numbers.start && *op + numbers.len() as u32 == first_op =>
            {
                numbers.end = change.numbers.end
            }
            _ => actor.spans.push((change.numbers.clone(), first_op)),
        }
        self.changes[index].first_op = first_op;
        Some(())
    }

    /// Adds entries for the operations of the next change. They are deletions until they are read.
    fn add_ops(&mut self, index: usize) -> Option<()> {
        self.place_ops(index, self.operations.len())?;
        let deletion = OpEntry {
            change: index as u32,
            object: NO_OP,
            key: NO_OP,
            is_field: false,
            is_insert: false,
            action: actions::DELETE as u8,
            meta: 0,
            value_at: 0,
        };
        self.operations.resize(self.changes[index].ops().end as usize, deletion);
        Some(())
    }

    /// Returns the operation with this id. `actor` is an index of `actors`, the list of a chunk.
    pub(super) fn find(&self, actors: &[u32], actor: u64, number: impl TryInto<u32>) -> Option<u32> {
        let number = number.try_into().ok()?;
        let own = &self.actors[*actors.get(usize::try_from(actor).ok()?)? as usize].spans;
        let (numbers, first_op) = own.get(own.partition_point(|(numbers, _)| numbers.end <= number))?;
        Some(first_op + number.checked_sub(numbers.start)?)
    }

    /// Checks that each operation of a change refers only to earlier ones, and that these are of the right kind.
    pub(super) fn check(&self, change: usize) -> Option<()> {
        let ops = self.changes[change].ops();
        let mut pairs = PairCursor::new(pairs_of(&self.replaced, ops.clone()));
        ops.into_iter().try_for_each(|index| {
            let (op, number) = (self.op(index), self.id(index).0);
            let earlier = |other: u32| (other < index && self.id(other).0 < number).then(|| self.op(other));
            let made = if op.object == NO_OP { actions::MAKE_MAP } else { earlier(op.object)?.action.into() };
            let has_key = match (made, op.is_field) {
                (actions::MAKE_MAP, true) => !op.is_insert,
                (actions::MAKE_LIST | actions::MAKE_TEXT, false) if op.key == NO_OP => op.is_insert,
                (actions::MAKE_LIST | actions::MAKE_TEXT, false) => {
                    earlier(op.key).is_some_and(|element| element.is_insert && element.object == op.object)
                }
                _ => false,
            };
            let replaced = pairs.of(index);
            let is_beside = |&(_, other): &(u32, u32)| {
                earlier(other).is_some_and(|old| {
                    !old.is_deletion()
                        && old.object == op.object
                        && self.name(old) == self.name(op)
                        && (op.is_field || self.target(other) == self.target(index))
                })
            };
            let order = |pair: &(u32, u32)| {
                let (number, actor) = self.id(pair.1);
                (number, &self.actors[actor as usize].id)
            };
            let kind = op.kind();
            let has_value = match op.action.into() {
                actions::PUT => true,
                actions::MAKE_MAP | actions::MAKE_LIST | actions::MAKE_TEXT => kind == types::NULL,
                actions::DELETE => kind == types::NULL && !replaced.is_empty(),
                actions::INCREMENT => kind == types::INT && !replaced.is_empty(),
                _ => false,
            };
            let is_valid = has_key
                && has_value
                && is_canonical(kind, self.value(op))
                && replaced.iter().all(is_beside)
                && replaced.is_sorted_by(|one, next| order(one) < order(next));
            is_valid.then_some(())
        })
    }
}

/// Returns the number of operations in a change. `body` begins with its other actors.
fn operations_count(mut body: ChunkReader<'_>) -> Option<u32> {
    body.actors().ok()?;
    let list = body.columns().ok()?;
    let actions = columns::take(list, &mut body)?.into_iter().find(|column| column.0 == ids::ACTIONS);
    ChunkReader(actions.unwrap_or_default().1).runs(|op, _| op.unsigned().map(drop)).ok()?.try_into().ok()
}

/// Returns whether Automerge writes the same bytes for a value after it has read them.
fn is_canonical(kind: u64, value: &[u8]) -> bool {
    let mut again = Vec::new();
    let read = match kind {
        types::NULL | types::FALSE | types::TRUE => return value.is_empty(),
        types::FLOAT => return value.len() == size_of::<f64>(),
        types::STRING => return str::from_utf8(value).is_ok(),
        types::BYTES => return true,
        types::UINT => ChunkReader(value).unsigned().map(|number| put_unsigned(&mut again, number)),
        types::INT | types::COUNTER | types::TIMESTAMP => {
            ChunkReader(value).signed().map(|number| put_signed(&mut again, number))
        }
        _ => return false,
    };
    read.is_ok() && again == value
}

/// The columns that changes and saved documents have in common.
struct OperationReader<'a> {
    actors: &'a [u32],
    objects: (ColumnReader<'a, u64>, ColumnReader<'a, u64>),
    elements: (ColumnReader<'a, u64>, Sums<'a>),
    names: ColumnReader<'a, &'a str>,
    /// The last name of a field, and its position in the op set.
    last_name: Option<(&'a str, u32)>,
    inserts: columns::Booleans<'a>,
    actions: ColumnReader<'a, u64>,
    metas: ColumnReader<'a, u64>,
    values: ChunkReader<'a>,
    /// The predecessors or successors: how many each operation has, their actors, and their numbers.
    related: (ColumnReader<'a, u64>, ColumnReader<'a, u64>, Sums<'a>),
}

impl<'a> OperationReader<'a> {
    /// `related` is the id of the column that counts the predecessors or the successors.
    fn new(columns: &'a Inflated<'_>, actors: &'a [u32], related: u64) -> Self {
        let (ops, sums) = (|id| ColumnReader::new(columns.get(id)), |id| Sums::new(columns.get(id)));
        Self {
            actors,
            objects: (ops(ids::OBJECT_ACTORS), ops(ids::OBJECTS)),
            elements: (ops(ids::ELEMENT_ACTORS), sums(ids::ELEMENTS)),
            names: ColumnReader::new(columns.get(ids::KEYS)),
            last_name: None,
            inserts: columns::Booleans::new(columns.get(ids::INSERTS)),
            actions: ops(ids::ACTIONS),
            metas: ops(ids::METAS),
            values: ChunkReader(columns.get(ids::VALUES)),
            related: (ops(related), ops(related | ids::THEIR_ACTORS), sums(related | ids::THEIR_NUMBERS)),
        }
    }

    /// Reads the next operation into its entry. `pair` returns the entry of [`OpSet::replaced`] for a related operation.
    fn read(&mut self, op_set: &mut OpSet, op: u32, pair: impl Fn(u32) -> (u32, u32)) -> Option<()> {
        let object = match (self.objects.0.next(), self.objects.1.next()) {
            (None, None) => NO_OP,
            (actor, number) => op_set.find(self.actors, actor?, number?)?,
        };
        let name = self.names.next();
        let key = match (name, self.elements.0.next(), self.elements.1.next()) {
            (Some(name), None, None) => {
                if self.last_name.is_none_or(|last| last.0 != name) {
                    self.last_name = Some((name, op_set.bytes.len().try_into().ok()?));
                    put_prefixed(&mut op_set.bytes, name.as_bytes());
                }
                self.last_name?.1
            }
            (None, None, Some(0)) => NO_OP,
            (None, actor, number) => op_set.find(self.actors, actor?, number?)?,
            _ => return None,
        };
        let meta = self.metas.next()?;
        op_set.operations[op as usize] = OpEntry {
            change: op_set.op(op).change,
            object,
            key,
            is_field: name.is_some(),
            is_insert: self.inserts.next()?,
            action: self.actions.next()?.try_into().ok()?,
            meta: meta.try_into().ok()?,
            value_at: op_set.bytes.len().try_into().ok()?,
        };
        op_set.bytes.extend_from_slice(self.values.take(meta >> 4).ok()?);
        for _ in 0..self.related.0.next()? {
            let other = op_set.find(self.actors, self.related.1.next()?, self.related.2.next()?)?;
            op_set.replaced.push(pair(other));
        }
        Some(())
    }
}
