//! A *marker* is the change that stays of a purged history. It names the purged writes, so that no peer can bring them back.
//!
//! It has no parents, operations or time, so two nodes that purge the same writes make the same bytes. All of this is part of the format:
//!
//! ```text
//! actor:    "pm!", kind 1, digest 16 of the kind and the body
//! message:  "peat:purge ", and the body in base64
//! body:     for each actor of the purged writes, its digest 8 and its last number (LEB128); then a signature 64 of the kind and these
//! ```
//!
//! Chunks list their actors before all columns. So finding the markers of a document costs no decoding.

use std::collections::BTreeMap;
use std::fmt;

use automerge::{ActorId, Change, ExpandedChange};
use bytes::Bytes;
use data_encoding::{BASE64_NOPAD, HEXLOWER};

use crate::format::chunks::{self, Chunk, ChunkKind};
use crate::format::claims::ChunkReader;
use crate::format::columns::put_unsigned;

const ACTOR_START: &[u8] = b"pm!";
/// No other kind of actor has this size, in bytes.
const ACTOR_BYTES: usize = 20;
const MESSAGE_START: &str = "peat:purge ";

/// What a marker does to writes that build on the purged ones, and that the purging node did not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MarkerKind {
    /// Frees the space of a deleted document. Such a write brings it back.
    Soft,
    /// Removes the past of a document, and such writes. A new write has the present content.
    Cut,
    /// Removes the document, and such writes.
    Erase,
}

impl MarkerKind {
    /// Returns whether the named writes can never return.
    #[must_use]
    pub fn is_hard(self) -> bool {
        self != Self::Soft
    }

    fn letter(self) -> u8 {
        match self {
            Self::Soft => b's',
            Self::Cut => b'c',
            Self::Erase => b'e',
        }
    }
}

/// The name of a marker. It is the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MarkerId {
    /// What the marker does.
    pub kind: MarkerKind,
    /// A digest of the whole marker.
    pub digest: [u8; 16],
}

/// The markers of a peer that a node cannot verify, and what they would remove there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnverifiedMarkers {
    /// The markers.
    pub ids: Vec<MarkerId>,
    /// Whether the node has writes that they name.
    pub has_named: bool,
    /// These writes with their ancestors, as chunks. Empty also if the peer does not get them.
    pub named: Bytes,
}

impl MarkerId {
    /// Returns the marker that an actor belongs to; `None` for any other actor.
    #[must_use]
    pub fn of_actor(actor: &[u8]) -> Option<Self> {
        let (letter, digest) = actor.strip_prefix(ACTOR_START)?.split_first()?;
        let kinds = [MarkerKind::Soft, MarkerKind::Cut, MarkerKind::Erase];
        let kind = kinds.into_iter().find(|kind| kind.letter() == *letter)?;
        Some(Self { kind, digest: digest.try_into().ok()? })
    }

    /// Returns the actor of the marker, which has 20 bytes.
    #[must_use]
    pub fn actor(self) -> Vec<u8> {
        [ACTOR_START, &[self.kind.letter()], &self.digest].concat()
    }
}

impl fmt::Display for MarkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.digest[..8]))
    }
}

pub(crate) fn is_marker_actor(actor: &[u8]) -> bool {
    MarkerId::of_actor(actor).is_some()
}

/// The markers of a document, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Marks(Vec<MarkerId>);

impl Marks {
    /// Returns the markers that chunks claim to have. Reads only their headers, and ends at invalid bytes.
    #[must_use]
    pub fn of(mut chunks: &[u8]) -> Self {
        let mut ids = Vec::new();
        while let Some(chunk) = chunks::take_first(&mut chunks) {
            if add_ids(chunk, &mut ids).is_none() {
                break;
            }
        }
        ids.sort_unstable();
        ids.dedup();
        Self(ids)
    }

    /// Returns whether there is no marker.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the kind that removes the most.
    #[must_use]
    pub fn strongest(&self) -> Option<MarkerKind> {
        self.0.last().map(|id| id.kind)
    }

    /// Returns all markers, ordered by kind.
    pub fn iter(&self) -> impl Iterator<Item = MarkerId> {
        self.0.iter().copied()
    }

    /// Returns whether a marker is among these.
    #[must_use]
    pub fn contains(&self, id: MarkerId) -> bool {
        self.0.binary_search(&id).is_ok()
    }

    /// Returns the actor with which a node writes after these markers. Its usual one would repeat the numbers of purged changes.
    pub(crate) fn actor_after(&self, usual: &ActorId) -> ActorId {
        let mut actor = usual.to_bytes().to_vec();
        let digest = blake3::hash(&[self.to_bytes(), actor.clone()].concat());
        // The other bytes name the node.
        actor.iter_mut().zip(digest.as_bytes()).take(8).for_each(|(byte, derived)| *byte = *derived);
        actor.into()
    }

    /// Puts the markers before a packed head state, which is loaded without the chunks that have them.
    pub(crate) fn before(&self, packed: Bytes) -> Bytes {
        if self.is_empty() { packed } else { [&self.to_bytes(), &packed[..]].concat().into() }
    }

    /// Splits the result of [`before`](Self::before).
    pub(crate) fn split_from(bytes: &[u8]) -> (Self, &[u8]) {
        let ids = Vec::from_iter(bytes.chunks(ACTOR_BYTES).map_while(MarkerId::of_actor));
        let rest = &bytes[ids.len() * ACTOR_BYTES..];
        (Self(ids), rest)
    }

    fn to_bytes(&self) -> Vec<u8> {
        self.iter().flat_map(MarkerId::actor).collect()
    }
}

fn add_ids(chunk: Chunk<'_>, ids: &mut Vec<MarkerId>) -> Option<()> {
    let mut body = ChunkReader(chunk.bytes.get(chunks::FIXED_BYTES..)?);
    body.unsigned().ok()?;
    let actors_count = match chunk.kind {
        ChunkKind::Change => body.hashes().map(|_| 1),
        ChunkKind::Document => body.unsigned(),
    };
    for _ in 0..actors_count.ok()? {
        ids.extend(MarkerId::of_actor(body.prefixed().ok()?));
    }
    Some(())
}

/// The short name of an actor in a marker.
pub(crate) type ActorDigest = [u8; 8];

pub(crate) fn actor_digest(actor: &[u8]) -> ActorDigest {
    let digest = blake3::hash(actor);
    std::array::from_fn(|at| digest.as_bytes()[at])
}

/// A version vector: for each actor, all writes up to a number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NamedWrites(BTreeMap<ActorDigest, u64>);

impl NamedWrites {
    pub(crate) fn add(&mut self, actor: ActorDigest, seq: u64) {
        let last = self.0.entry(actor).or_default();
        *last = seq.max(*last);
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        other.0.iter().for_each(|(actor, seq)| self.add(*actor, *seq));
    }

    pub(crate) fn has(&self, actor: ActorDigest, seq: u64) -> bool {
        self.0.get(&actor).is_some_and(|last| seq <= *last)
    }

    pub(crate) fn has_all(&self, other: &Self) -> bool {
        other.0.iter().all(|(actor, seq)| self.has(*actor, *seq))
    }

    /// Returns what the signature of a marker covers, apart from the address of its document.
    pub(crate) fn statement(&self, kind: MarkerKind) -> Vec<u8> {
        let mut bytes = vec![kind.letter()];
        for (actor, seq) in &self.0 {
            bytes.extend(actor);
            put_unsigned(&mut bytes, *seq);
        }
        bytes
    }
}

/// The content of a marker.
#[derive(Debug)]
pub(crate) struct Marker {
    pub(crate) kind: MarkerKind,
    pub(crate) named: NamedWrites,
    pub(crate) signature: [u8; 64],
}

impl Marker {
    /// Parses a message. The change is a marker only if it equals [`change`](Self::change).
    pub(crate) fn read(kind: MarkerKind, message: &str) -> Option<Self> {
        let body = BASE64_NOPAD.decode(message.strip_prefix(MESSAGE_START)?.as_bytes()).ok()?;
        let (entries, signature) = body.split_last_chunk()?;
        let mut entries = ChunkReader(entries);
        let mut named = NamedWrites::default();
        while !entries.0.is_empty() {
            let actor = entries.take(size_of::<ActorDigest>() as u64).ok()?;
            named.add(actor.try_into().ok()?, entries.unsigned().ok()?);
        }
        Some(Self { kind, named, signature: *signature })
    }

    pub(crate) fn change(&self) -> Change {
        let signed = [&self.named.statement(self.kind), &self.signature[..]].concat();
        let digest = blake3::hash(&signed);
        let id = MarkerId { kind: self.kind, digest: std::array::from_fn(|at| digest.as_bytes()[at]) };
        Change::from(ExpandedChange {
            operations: Vec::new(),
            actor_id: id.actor().into(),
            hash: None,
            seq: 1,
            start_op: std::num::NonZeroU64::MIN,
            time: 0,
            message: Some(format!("{MESSAGE_START}{}", BASE64_NOPAD.encode(&signed[1..]))),
            deps: Vec::new(),
            extra_bytes: Vec::new(),
            author: None,
        })
    }
}
