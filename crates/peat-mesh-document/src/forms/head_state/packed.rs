//! The bytes of a head state in the store.
//!
//! ```text
//!  0        1     33       37              38
//! +--------+-----+--------+---------------+--------+--------------------------------------+--------+
//! | layout | head| last_op| lacks_authors | actors | authors: number, and for each actor, | fields |
//! | 1      | 32  | u32    | u8            |        | changes u64, last change 32          |        |
//! +--------+-----+--------+---------------+--------+--------------------------------------+--------+
//!
//! after the fields:              number of all actors u64, number of idempotency keys u32, and 24 bytes for each
//! actors, fields, texts, lists:  number or length u32, then the parts
//! field:                         key, value
//! value:                         operation, hidden operations, type u8, content
//! element of a list:             operation that inserted it, value
//! operation:                     number u32, actor u32
//! ```
//! Numbers are little endian. An actor is its index in the list of actors. These bytes are only a copy of what the changes say, so
//! another layout needs no migration.

use std::collections::HashMap;

use automerge::{ActorId, ChangeHash};
use bytes::Bytes;

use super::present::{self, Fields, Present, PresentElement, PresentValue};
use super::{ActorState, HeadState};
use crate::format::legacy::OpId;
use crate::json::value::Scalar;
use crate::limits;
use crate::repeats::{IdempotencyKey, KeyedBody, UsedKey};

const LAYOUT: u8 = 2;

impl HeadState {
    /// Returns the document as bytes for the store. `own` is the actor of this node.
    pub(crate) fn pack(&mut self, own: &ActorId) -> Option<Bytes> {
        self.limit_authors(own);
        let mut body = Packer::default();
        body.count(self.authors.len());
        for author in &self.authors {
            body.actor(&author.actor);
            body.bytes.extend(author.changes_count.to_le_bytes());
            body.bytes.extend(author.last.0);
        }
        body.fields(&self.fields);
        body.bytes.extend(self.actors_count.to_le_bytes());
        body.count(self.used_keys.len());
        for used in &self.used_keys {
            body.bytes.extend([used.write.key.0, used.write.body, used.change].as_flattened());
        }
        let mut head = Packer::default();
        head.bytes.push(LAYOUT);
        head.bytes.extend(self.head?.0);
        head.bytes.extend(u32::try_from(self.last_op).ok()?.to_le_bytes());
        head.bytes.push(self.lacks_authors.into());
        head.count(body.actors.len());
        body.actors.iter().for_each(|actor| head.text(actor.to_bytes()));
        head.bytes.extend(body.bytes);
        Some(head.bytes.into())
    }

    /// Reads the result of [`pack`](Self::pack). Returns `None` for another layout.
    pub(crate) fn unpack(bytes: &[u8]) -> Option<Self> {
        let mut rest = Unpacker { bytes, actors: Vec::new() };
        if rest.byte()? != LAYOUT {
            return None;
        }
        let head = Some(ChangeHash(rest.take()?));
        let last_op = u64::from(rest.number()?);
        let lacks_authors = rest.byte()? != 0;
        rest.actors = (0..rest.number()?).map(|_| rest.text().map(ActorId::from)).collect::<Option<_>>()?;
        let authors_count = rest.number()?;
        let authors = (0..authors_count).map(|_| rest.author()).collect::<Option<_>>()?;
        let fields = rest.fields(1)?;
        let fields_bytes = present::weight_bytes(&fields);
        let actors_count = u64::from_le_bytes(rest.take()?);
        let used_keys = (0..rest.number()?).map(|_| rest.used_key()).collect::<Option<_>>()?;
        let document =
            Self { fields, head, fields_bytes, last_op, authors, lacks_authors, actors_count, used_keys };
        rest.bytes.is_empty().then_some(document)
    }
}

#[derive(Default)]
struct Packer<'a> {
    bytes: Vec<u8>,
    actors: Vec<&'a ActorId>,
    places: HashMap<&'a ActorId, u32>,
}

impl<'a> Packer<'a> {
    /// Adds a length. All of them are far below 32 bits, because head states are small.
    fn count(&mut self, count: usize) {
        self.bytes.extend((count as u32).to_le_bytes());
    }

    fn text(&mut self, text: &[u8]) {
        self.count(text.len());
        self.bytes.extend(text);
    }

    fn actor(&mut self, actor: &'a ActorId) {
        let next = self.actors.len() as u32;
        let place = *self.places.entry(actor).or_insert(next);
        if place == next {
            self.actors.push(actor);
        }
        self.bytes.extend(place.to_le_bytes());
    }

    fn operation(&mut self, operation: &'a OpId) {
        self.bytes.extend((operation.0 as u32).to_le_bytes());
        self.actor(&operation.1);
    }

    fn fields(&mut self, fields: &'a Fields) {
        self.count(fields.len());
        for (key, field) in fields {
            self.text(key.as_bytes());
            self.field(field);
        }
    }

    fn field(&mut self, field: &'a PresentValue) {
        self.operation(&field.operation);
        self.count(field.hidden.len());
        field.hidden.iter().for_each(|operation| self.operation(operation));
        match &field.value {
            Present::Scalar(scalar) => self.scalar(scalar),
            Present::Text(text) => {
                self.bytes.push(9);
                self.text(text.as_bytes());
            }
            Present::List(items) => {
                self.bytes.push(10);
                self.count(items.len());
                for item in items {
                    self.operation(&item.element);
                    self.field(&item.field);
                }
            }
            Present::Object(fields) => {
                self.bytes.push(11);
                self.fields(fields);
            }
        }
    }

    fn scalar(&mut self, scalar: &Scalar) {
        let (kind, number) = match scalar {
            Scalar::Null => return self.bytes.push(0),
            Scalar::Bool(truth) => return self.bytes.extend([1, (*truth).into()]),
            Scalar::Str(text) => {
                self.bytes.push(2);
                return self.text(text.as_bytes());
            }
            Scalar::Bytes(bytes) => {
                self.bytes.push(3);
                return self.text(bytes);
            }
            Scalar::Int(number) => (4, number.to_le_bytes()),
            Scalar::Uint(number) => (5, number.to_le_bytes()),
            Scalar::Float(number) => (6, number.to_le_bytes()),
            Scalar::Counter(number) => (7, number.to_le_bytes()),
            Scalar::Timestamp(ms) => (8, ms.to_le_bytes()),
        };
        self.bytes.push(kind);
        self.bytes.extend(number);
    }
}

struct Unpacker<'a> {
    bytes: &'a [u8],
    actors: Vec<ActorId>,
}

impl<'a> Unpacker<'a> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.bytes.split_first_chunk()?;
        self.bytes = rest;
        Some(*taken)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take().map(|[byte]| byte)
    }

    fn number(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        let (text, rest) = self.bytes.split_at_checked(length as usize)?;
        self.bytes = rest;
        Some(text)
    }

    fn string(&mut self) -> Option<String> {
        Some(str::from_utf8(self.text()?).ok()?.to_owned())
    }

    fn actor(&mut self) -> Option<ActorId> {
        let place = self.number()?;
        self.actors.get(place as usize).cloned()
    }

    fn author(&mut self) -> Option<ActorState> {
        let actor = self.actor()?;
        Some(ActorState {
            actor,
            changes_count: u64::from_le_bytes(self.take()?),
            last: ChangeHash(self.take()?),
        })
    }

    fn used_key(&mut self) -> Option<UsedKey> {
        let write = KeyedBody { key: IdempotencyKey(self.take()?), body: self.take()? };
        Some(UsedKey { write, change: self.take()? })
    }

    fn operation(&mut self) -> Option<OpId> {
        Some(OpId(self.number()?.into(), self.actor()?))
    }

    /// The recursion ends at [`limits::DOCUMENT_DEPTH_LEVELS_MAX`].
    fn fields(&mut self, level: usize) -> Option<Fields> {
        (0..self.number()?).map(|_| Some((self.string()?, self.field(level)?))).collect()
    }

    fn field(&mut self, level: usize) -> Option<PresentValue> {
        let operation = self.operation()?;
        let hidden = (0..self.number()?).map(|_| self.operation()).collect::<Option<_>>()?;
        let value = match self.byte()? {
            0 => Present::Scalar(Scalar::Null),
            1 => Present::Scalar(Scalar::Bool(self.byte()? != 0)),
            2 => Present::Scalar(Scalar::Str(self.string()?)),
            3 => Present::Scalar(Scalar::Bytes(self.text()?.to_vec())),
            4 => Present::Scalar(Scalar::Int(i64::from_le_bytes(self.take()?))),
            5 => Present::Scalar(Scalar::Uint(u64::from_le_bytes(self.take()?))),
            6 => Present::Scalar(Scalar::Float(f64::from_le_bytes(self.take()?))),
            7 => Present::Scalar(Scalar::Counter(i64::from_le_bytes(self.take()?))),
            8 => Present::Scalar(Scalar::Timestamp(i64::from_le_bytes(self.take()?))),
            9 => Present::Text(self.string()?),
            _ if level >= limits::DOCUMENT_DEPTH_LEVELS_MAX => return None,
            10 => {
                let items_count = self.number()?;
                let item =
                    |_| Some(PresentElement { element: self.operation()?, field: self.field(level + 1)? });
                Present::List((0..items_count).map(item).collect::<Option<_>>()?)
            }
            11 => Present::Object(self.fields(level + 1)?),
            _ => return None,
        };
        Some(PresentValue { operation, hidden, value })
    }
}
