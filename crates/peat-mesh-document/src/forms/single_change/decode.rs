//! Reads a document that has only its first change, as `encode` writes it.

use std::str;

use automerge::{ActorId, ObjType};
use bytes::Bytes;

use super::SingleChange;
use super::operations::{FirstOperations, made};
use super::pieces::Pieces;
use crate::format::chunks::{self, Chunk, ChunkKind};
use crate::format::claims::{self, ChunkReader};
use crate::format::columns::{self, ColumnReader, Inflated, actions, change_ids, ids, types};
use crate::heads::Heads;
use crate::json::parse::is_reserved_key;
use crate::json::print;
use crate::json::value::Scalar;
use crate::{ParsedDocument, repeats};

/// Parses and verifies a saved document or a first change. Returns `None` if Automerge must do it: the document has more
/// changes, the chunk is invalid, or another program has encoded it.
pub(crate) fn decode(chunk: &Bytes) -> Option<ParsedDocument> {
    let (piece, stamp) = match chunks::split(chunk).ok()?[..] {
        [piece] => (piece, None),
        [piece, stamp] => (piece, Some(ReceivedStamp::read(stamp)?)),
        _ => return None,
    };
    let (single, json) = read(piece)?;
    let heads = match stamp {
        Some(ReceivedStamp { actor, seconds, note, bytes, .. }) => {
            let (again, heads) = single.stamp(actor, seconds, note);
            (repeats::is_shared_actor(single.actor.to_bytes()) && again == bytes).then_some(heads)?
        }
        None => single.heads(),
    };
    Some(ParsedDocument { heads, json: Some(json), new: chunk.clone(), plain: None })
}

/// Returns the heads that a document has after a saved document or a single change, if it has no other changes. They are not
/// verified. Returns `None` if anything but a stamp follows the first chunk.
pub fn claimed_heads(chunks: &[u8]) -> Option<Heads> {
    let heads = |chunk| claims::heads(chunk).unwrap_or_else(|| vec![chunks::hash(chunk)]);
    match chunks::split(chunks).ok()?[..] {
        [chunk] => Some(Heads::new(heads(chunk))),
        [chunk, stamp] if ReceivedStamp::read(stamp)?.dependency == Heads::new(heads(chunk)).to_bytes() => {
            Some(Heads::new(vec![chunks::hash(stamp)]))
        }
        _ => None,
    }
}

/// What a chunk says about the stamp of a new document. Nothing is verified.
struct ReceivedStamp<'a> {
    dependency: &'a [u8],
    actor: &'a [u8],
    /// The time of the stamp, in seconds since 1970.
    seconds: i64,
    /// Empty if the stamp has no note.
    note: &'a str,
    /// The whole chunk.
    bytes: &'a [u8],
}

impl<'a> ReceivedStamp<'a> {
    fn read(chunk: Chunk<'a>) -> Option<Self> {
        let mut body = ChunkReader(chunk.bytes.get(chunks::FIXED_BYTES..)?);
        body.unsigned().ok()?;
        let (dependency, actor) = (body.hashes().ok()?, body.prefixed().ok()?);
        let (_seq, _first_operation) = (body.unsigned().ok()?, body.unsigned().ok()?);
        let (seconds, note) = (body.signed().ok()?, str::from_utf8(body.prefixed().ok()?).ok()?);
        let is_stamp = chunk.kind == ChunkKind::Change
            && body.0 == [0, 0]
            && !repeats::is_shared_actor(actor)
            && (note.is_empty() || repeats::ends_put(Some(note)));
        is_stamp.then_some(Self { dependency, actor, seconds, note, bytes: chunk.bytes })
    }
}

/// Returns the only change of a saved document as a chunk, under the same conditions as [`decode`].
pub(crate) fn first_change(document: Chunk<'_>) -> Option<Bytes> {
    Some(read(document)?.0.change())
}

fn read(chunk: Chunk<'_>) -> Option<(SingleChange, String)> {
    let received = UnverifiedChunk::read(chunk)?;
    // Limits the columns and their rows, so that the code below needs no limits.
    claims::check(chunk).ok()?;
    let columns = Inflated::new(&received.columns)?;
    let (operations, json) = rows(&columns)?;
    let note = received.message.filter(|message| repeats::ends_put(Some(message))).map(str::to_owned);
    let single = SingleChange::new(operations.finish(), &received.actor, received.seconds, note)?;
    let is_same = match chunk.kind {
        ChunkKind::Change => single.change() == chunk.bytes,
        ChunkKind::Document => {
            columns.iter().eq(single.columns.of_document())
                && single.document(received.columns.iter().copied()) == chunk.bytes
        }
    };
    is_same.then_some((single, json))
}

/// What a chunk says about a document with one change. Nothing is verified.
struct UnverifiedChunk<'a> {
    actor: ActorId,
    /// The time of the change, in seconds since 1970.
    seconds: i64,
    message: Option<&'a str>,
    /// The ids and bytes of the columns of operations, as they are in the chunk.
    columns: Vec<(u64, &'a [u8])>,
}

impl<'a> UnverifiedChunk<'a> {
    fn read(chunk: Chunk<'a>) -> Option<Self> {
        let mut body = ChunkReader(chunk.bytes.get(chunks::FIXED_BYTES..)?);
        body.unsigned().ok()?;
        match chunk.kind {
            ChunkKind::Change => {
                let dependencies_count = body.unsigned().ok()?;
                let actor = body.prefixed().ok()?;
                let (seq, first_operation) = (body.unsigned().ok()?, body.unsigned().ok()?);
                let seconds = body.signed().ok()?;
                let (message, other_actors_count) = (body.prefixed().ok()?, body.unsigned().ok()?);
                let is_first = (dependencies_count, seq, first_operation, other_actors_count) == (0, 1, 1, 0);
                let list = body.columns().ok()?;
                let columns = columns::take(list, &mut body)?;
                is_first.then_some(Self {
                    actor: actor.into(),
                    seconds,
                    message: str::from_utf8(message).ok(),
                    columns,
                })
            }
            ChunkKind::Document => {
                let actors_count = body.unsigned().ok()?;
                let actor = body.prefixed().ok()?;
                body.hashes().ok()?;
                let (changes, operations) = (body.columns().ok()?, body.columns().ok()?);
                let changes = columns::take(changes, &mut body)?;
                let columns = columns::take(operations, &mut body)?;
                let of_changes = |id| changes.iter().find(|column| column.0 == id).map(|column| column.1);
                let seconds = ColumnReader::<i64>::new(of_changes(change_ids::TIME)?).next()?;
                let message = of_changes(change_ids::MESSAGE)
                    .and_then(|column| ColumnReader::<&str>::new(column).next());
                // With more changes, this column is longer.
                let is_first = actors_count == 1 && of_changes(change_ids::SEQ)?.len() == 2;
                is_first.then_some(Self { actor: actor.into(), seconds, message, columns })
            }
        }
    }
}

/// Reads all rows. Returns the operations that the content needs, and the JSON.
fn rows<'a>(columns: &'a Inflated<'_>) -> Option<(FirstOperations<'a>, String)> {
    let column = |id| columns.get(id);
    let mut count = ChunkReader(column(ids::ACTIONS)).runs(|row, _| row.unsigned().map(drop)).ok()?;
    let mut objects = ColumnReader::<u64>::new(column(ids::OBJECTS));
    let mut content = UnreadRows {
        keys: ColumnReader::new(column(ids::KEYS)),
        actions: ColumnReader::new(column(ids::ACTIONS)),
        metas: ColumnReader::new(column(ids::METAS)),
        values: ChunkReader(column(ids::VALUES)),
        operations: FirstOperations::default(),
        pieces: Pieces::new(),
    };
    while count > 0 {
        let (object, elements_count) = objects.take(count);
        content.object(object.unwrap_or(0), elements_count)?;
        count -= elements_count;
    }
    Some((content.operations, content.pieces.join()?))
}

/// The rows that are not read yet, and what the others contain.
struct UnreadRows<'a> {
    keys: ColumnReader<'a, &'a str>,
    actions: ColumnReader<'a, u64>,
    metas: ColumnReader<'a, u64>,
    values: ChunkReader<'a>,
    operations: FirstOperations<'a>,
    pieces: Pieces,
}

impl<'a> UnreadRows<'a> {
    /// Reads the whole content of an object.
    fn object(&mut self, object: u64, count: u64) -> Option<()> {
        match self.pieces.begin(object)? {
            ObjType::Map | ObjType::Table => {
                self.operations.begin_map(object, count);
                let mut last = None;
                for _ in 0..count {
                    let key = self.keys.next()?;
                    // `Document::to_json` leaves out reserved keys.
                    if last.is_some_and(|last| last >= key) || is_reserved_key(key) {
                        return None;
                    }
                    self.operations.key(key);
                    self.pieces.text.push(if last.is_none() { '{' } else { ',' });
                    print::put_string(&mut self.pieces.text, key);
                    self.pieces.text.push(':');
                    self.value()?;
                    last = Some(key);
                }
                self.pieces.text.push('}');
            }
            ObjType::List => {
                self.operations.begin_list(object, count);
                self.keys.skip(count);
                for index in 0..count {
                    self.pieces.text.push(if index == 0 { '[' } else { ',' });
                    self.value()?;
                }
                self.pieces.text.push(']');
            }
            ObjType::Text => {
                self.keys.skip(count);
                self.actions.skip(count);
                let mut bytes = 0_u64;
                let mut left = count;
                while left > 0 {
                    let (meta, count) = self.metas.take(left);
                    bytes = bytes.checked_add((meta? >> 4).checked_mul(count)?)?;
                    left -= count;
                }
                let text = str::from_utf8(self.values.take(bytes).ok()?).ok()?;
                self.operations.text(object, text);
                print::put_tagged(&mut self.pieces.text, "$text", text);
            }
        }
        Some(())
    }

    /// Reads the value of a field or list element.
    fn value(&mut self) -> Option<()> {
        let (action, meta) = (self.actions.next()?, self.metas.next()?);
        if let Some(kind) = made(action) {
            let object = self.operations.make(kind);
            return self.pieces.put_hole(object, kind);
        }
        let bytes = self.values.take(meta >> 4).ok()?;
        let scalar = match meta & 0b1111 {
            _ if action != actions::PUT => return None,
            types::STRING => {
                let string = str::from_utf8(bytes).ok()?;
                self.operations.string(string);
                print::put_string(&mut self.pieces.text, string);
                return Some(());
            }
            kind => Scalar::decode(kind, bytes)?,
        };
        self.operations.scalar(&scalar);
        print::put_scalar(&mut self.pieces.text, &scalar);
        Some(())
    }
}
