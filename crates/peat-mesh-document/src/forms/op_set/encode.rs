//! Writes ops of the op set as a change or as a saved document, with the same bytes as Automerge.

use std::borrow::Cow;

use automerge::ChangeHash;
use bytes::Bytes;

use super::{NO_OP, OpSet, PairCursor, pairs_of};
use crate::format::chunks::{self, Chunk, ChunkKind};
use crate::format::columns::{
    self, COLUMN_BYTES_MIN, Differences, Runs, Switches, change_ids, ids, put_list, put_prefixed, put_signed,
    put_unsigned, types,
};

/// The ids and the bytes of columns.
type ColumnList = Vec<(u64, Vec<u8>)>;

/// The parts of a saved document.
pub(super) struct SavedColumns {
    /// The actors and the heads.
    start: Vec<u8>,
    changes: ColumnList,
    operations: ColumnList,
    /// The indexes of the heads.
    end: Vec<u8>,
}

impl SavedColumns {
    pub(super) fn chunk(&self, deflates: bool) -> Bytes {
        let lists = [&self.changes, &self.operations].map(|list| {
            let packed =
                list.iter().map(|(id, bytes)| match deflates.then(|| columns::deflate(*id, bytes)) {
                    Some(Some((id, deflated))) => (id, Cow::Owned(deflated)),
                    _ => (*id, Cow::Borrowed(&bytes[..])),
                });
            packed.collect::<Vec<_>>()
        });
        let mut body = self.start.clone();
        lists.iter().for_each(|list| put_list(&mut body, list.iter().map(|(id, bytes)| (*id, &bytes[..]))));
        lists.iter().flatten().for_each(|(_, bytes)| body.extend_from_slice(bytes));
        body.extend_from_slice(&self.end);
        signed(ChunkKind::Document, &body).0.into()
    }
}

/// Returns a chunk with this body, and its hash.
fn signed(kind: ChunkKind, body: &[u8]) -> (Vec<u8>, ChangeHash) {
    let mut chunk = chunks::begin(kind, body.len());
    put_prefixed(&mut chunk, body);
    let hash = chunks::hash(Chunk { kind, bytes: &chunk });
    chunks::sign(&mut chunk, &hash.0);
    (chunk, hash)
}

/// Leaves out empty columns, as Automerge does.
fn filled(mut columns: ColumnList) -> ColumnList {
    columns.retain(|(_, bytes)| !bytes.is_empty());
    columns
}

impl OpSet {
    /// Returns the chunk and the hash of a change that is not packed.
    pub(super) fn encode_change(&self, index: usize) -> (Vec<u8>, ChangeHash) {
        let change = &self.changes[index];
        let pairs = pairs_of(&self.replaced, change.ops());
        let ops = change.ops().map(|op| self.op(op));
        let named = ops.flat_map(|op| [op.object, if op.is_field { NO_OP } else { op.key }]);
        let named = named.chain(pairs.iter().map(|pair| pair.1)).filter(|op| *op != NO_OP);
        let others = self.sorted_actors(named.map(|op| self.id(op).1).filter(|actor| *actor != change.actor));
        let position = |actor: u32| match actor == change.actor {
            true => 0,
            false => 1 + others.partition_point(|other| self.actor(*other) < self.actor(actor)) as u64,
        };
        let columns = self.encode_operations(ChunkKind::Change, change.ops(), pairs, position);

        let mut body = Vec::with_capacity(512);
        put_unsigned(&mut body, change.deps.len() as u64);
        change.deps.iter().for_each(|dep| body.extend_from_slice(&self.changes[*dep as usize].hash.0));
        put_prefixed(&mut body, self.actor(change.actor));
        put_unsigned(&mut body, change.seq);
        put_unsigned(&mut body, change.numbers.start.into());
        put_signed(&mut body, change.seconds);
        put_prefixed(&mut body, change.message.as_bytes());
        self.put_actors(&mut body, &others);
        put_list(&mut body, columns.iter().map(|(id, bytes)| (*id, &bytes[..])));
        columns.into_iter().for_each(|(_, bytes)| body.extend_from_slice(&bytes));
        signed(ChunkKind::Change, &body)
    }

    /// Returns a saved document with the first `count` changes, which must not be packed.
    pub(super) fn encode_document(&self, count: usize) -> SavedColumns {
        let changes = &self.changes[..count];
        let actors = self.sorted_actors(changes.iter().map(|change| change.actor));
        let positions = self.positions(&actors);
        let position = |actor: u32| positions[actor as usize];
        let age = |op: u32| self.age(op, &positions);
        let rows_count = changes.last().map_or(0, |change| change.ops().end);
        let mut successors: Vec<_> =
            pairs_of(&self.replaced, 0..rows_count).iter().map(|(new, old)| (*old, *new)).collect();
        successors.sort_by_key(|(old, new)| (*old, age(*new)));
        let mut ops: Vec<u32> = (0..rows_count).filter(|op| !self.op(*op).is_deletion()).collect();
        self.sort_as_saved(&mut ops, age);

        let (mut start, mut end, heads) = (Vec::new(), Vec::new(), self.newest(count));
        self.put_actors(&mut start, &actors);
        put_unsigned(&mut start, heads.len() as u64);
        for head in heads {
            start.extend_from_slice(&changes[head].hash.0);
            put_unsigned(&mut end, head as u64);
        }
        let operations = self.encode_operations(ChunkKind::Document, ops.into_iter(), &successors, position);
        SavedColumns { start, changes: self.encode_changes(count, position), operations, end }
    }

    /// Returns for each actor its place in a sorted list.
    pub(super) fn positions(&self, actors: &[u32]) -> Vec<u64> {
        let mut positions = vec![0; self.actors.len()];
        actors.iter().zip(0..).for_each(|(actor, position)| positions[*actor as usize] = position);
        positions
    }

    /// Returns a number that sorts as the id of an operation.
    pub(super) fn age(&self, op: u32, positions: &[u64]) -> u64 {
        let (number, actor) = self.id(op);
        u64::from(number) << 32 | positions[actor as usize]
    }

    /// Orders ascending ops by object, then by field or by place in the list, then by age. Lists need all of their insertions.
    pub(super) fn sort_as_saved(&self, ops: &mut [u32], age: impl Fn(u32) -> u64) {
        let count = ops.last().map_or(0, |op| *op as usize + 1);
        self.sort_by_object(ops, count, &age);
        // For each element: at first the next one, and then its place in the list.
        let mut links = vec![NO_OP; count];
        for ops in ops.chunk_by_mut(|one, other| self.op(*one).object == self.op(*other).object) {
            ops.sort_by_key(|op| age(*op));
            if self.op(ops[0]).is_field {
                ops.sort_by_key(|op| self.name(self.op(*op)));
                continue;
            }
            // Of the elements that were inserted after the same one, the newest comes first.
            let mut next = NO_OP;
            for &op in ops.iter().filter(|op| self.op(**op).is_insert) {
                let link = links.get_mut(self.op(op).key as usize).unwrap_or(&mut next);
                links[op as usize] = std::mem::replace(link, op);
            }
            let mut place = 0;
            while next != NO_OP {
                next = std::mem::replace(&mut links[next as usize], place);
                place += 1;
            }
            ops.sort_by_key(|op| links[self.target(*op) as usize]);
        }
    }

    /// Orders ops below `count` by the age of their object, in linear time. The root comes first.
    fn sort_by_object(&self, ops: &mut [u32], count: usize, age: impl Fn(u32) -> u64) {
        let slot = |op: u32| self.op(op).object.wrapping_add(1) as usize;
        // For each object: at first the number of its ops, and then the place of the next one.
        let mut places = vec![0_u32; count + 1];
        ops.iter().for_each(|op| places[slot(*op)] += 1);
        let mut objects: Vec<u32> = (0..count as u32).filter(|op| places[*op as usize + 1] > 0).collect();
        objects.sort_by_key(|object| age(*object));
        let mut next = std::mem::take(&mut places[0]);
        for object in objects {
            next += std::mem::replace(&mut places[object as usize + 1], next);
        }
        let mut sorted = vec![0; ops.len()];
        for op in ops.iter().copied() {
            sorted[places[slot(op)] as usize] = op;
            places[slot(op)] += 1;
        }
        ops.copy_from_slice(&sorted);
    }

    fn encode_changes(&self, count: usize, position: impl Fn(u32) -> u64) -> ColumnList {
        let [mut actors, mut deps_counts]: [Runs<u64>; 2] = Default::default();
        let [mut seqs, mut last_numbers, mut times, mut deps]: [Differences; 4] = Default::default();
        let mut messages = Runs::<&str>::default();
        for change in &self.changes[..count] {
            actors.push(Some(position(change.actor)), 1);
            seqs.push(Some(change.seq.cast_signed()));
            last_numbers.push(Some(i64::from(change.numbers.end) - 1));
            times.push(Some(change.seconds));
            messages.push(Some(&*change.message).filter(|message| !message.is_empty()), 1);
            deps_counts.push(Some(change.deps.len() as u64), 1);
            change.deps.iter().for_each(|dep| deps.push(Some((*dep).into())));
        }
        filled(vec![
            (change_ids::ACTOR, actors.finish()),
            (change_ids::SEQ, seqs.finish()),
            (change_ids::LAST_OPERATION, last_numbers.finish()),
            (change_ids::TIME, times.finish()),
            (change_ids::MESSAGE, messages.finish()),
            (change_ids::DEPENDENCIES, deps_counts.finish()),
            (change_ids::DEPENDENCY_INDEXES, deps.finish()),
            (change_ids::EXTRA, columns::same(types::BYTES, count as u64)),
        ])
    }

    /// `related` has the predecessors for a change, and the successors for a saved document. `position` returns the place of an
    /// actor in the list of the chunk.
    fn encode_operations(
        &self,
        kind: ChunkKind,
        ops: impl Iterator<Item = u32>,
        related: &[(u32, u32)],
        position: impl Fn(u32) -> u64,
    ) -> ColumnList {
        let [mut object_actors, mut element_actors, mut actors, mut related_actors]: [Runs<u64>; 4] =
            Default::default();
        let [mut objects, mut actions, mut metas, mut related_counts]: [Runs<u64>; 4] = Default::default();
        let [mut elements, mut numbers, mut related_numbers]: [Differences; 3] = Default::default();
        let (mut names, mut inserts, mut values) =
            (Runs::<&[u8]>::default(), Switches::default(), Vec::with_capacity(COLUMN_BYTES_MIN));
        // Writes the actor of an operation, and returns its number.
        let put_id = |actors: &mut Runs<u64>, op: u32| {
            let (number, actor) = (op != NO_OP).then(|| self.id(op)).unzip();
            actors.push(actor.map(&position), 1);
            number.map(i64::from)
        };
        let mut related = PairCursor::new(related);
        for index in ops {
            let op = self.op(index);
            objects.push(put_id(&mut object_actors, op.object).map(i64::cast_unsigned), 1);
            elements.push(match op.is_field {
                true => put_id(&mut element_actors, NO_OP),
                false => put_id(&mut element_actors, op.key).or(Some(0)),
            });
            names.push(self.name(op), 1);
            if kind == ChunkKind::Document {
                numbers.push(put_id(&mut actors, index));
            }
            inserts.push(op.is_insert, 1);
            actions.push(Some(op.action.into()), 1);
            metas.push(Some(op.meta.into()), 1);
            values.extend_from_slice(self.value(op));
            let pairs = related.of(index);
            related_counts.push(Some(pairs.len() as u64), 1);
            pairs.iter().for_each(|pair| related_numbers.push(put_id(&mut related_actors, pair.1)));
        }
        let related = if kind == ChunkKind::Document { ids::SUCCESSORS } else { ids::PREDECESSORS };
        filled(vec![
            (ids::OBJECT_ACTORS, object_actors.finish()),
            (ids::OBJECTS, objects.finish()),
            (ids::ELEMENT_ACTORS, element_actors.finish()),
            (ids::ELEMENTS, elements.finish()),
            (ids::KEYS, names.finish()),
            (ids::ACTORS, actors.finish()),
            (ids::NUMBERS, numbers.finish()),
            (ids::INSERTS, inserts.finish()),
            (ids::ACTIONS, actions.finish()),
            (ids::METAS, metas.finish()),
            (ids::VALUES, values),
            (related, related_counts.finish()),
            (related | ids::THEIR_ACTORS, related_actors.finish()),
            (related | ids::THEIR_NUMBERS, related_numbers.finish()),
        ])
    }

    /// Returns each actor once, ordered by id.
    pub(super) fn sorted_actors(&self, actors: impl Iterator<Item = u32>) -> Vec<u32> {
        let mut actors: Vec<u32> = actors.collect();
        actors.sort_unstable();
        actors.dedup();
        actors.sort_unstable_by_key(|actor| self.actor(*actor));
        actors
    }

    fn put_actors(&self, bytes: &mut Vec<u8>, actors: &[u32]) {
        put_unsigned(bytes, actors.len() as u64);
        actors.iter().for_each(|actor| put_prefixed(bytes, self.actor(*actor)));
    }
}
