//! Documents that have moved to another id, and the work that has arrived for their old ids.
//!
//! A move is two writes with a [note](crate::document::MoveNote): the *departure* in the old document, and the *arrival* or *return* in the new one.
//! Two documents are linked only if each has its note. Everything else follows from the histories at the time of a read, so nodes
//! exchange nothing new, and nothing is applied without a person.
//!
//! `trail` tells which writes of one document no move has carried, `late` and `forks` turn them into conflicts, `resolve` applies
//! these, `plan` decides whether a document can move, and `missed` what a write does whose client does not know the move.

mod fields;
mod forks;
mod late;
mod missed;
mod plan;
mod resolve;
mod trail;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use data_encoding::HEXLOWER;
use serde_json::Value;

use self::fields::FieldChange;
pub(crate) use self::missed::MissedMove;
pub use self::plan::{MoveDecision, MovePlan};
pub use self::resolve::LateAddition;
use self::trail::Trail;
use crate::document::{self, Author, ConflictKind, Document, MoveStep, PastWrite};
use crate::heads::{Heads, Version};
use crate::id::{DocId, NodeTag};
use crate::limits;
use crate::memory::with_memory;
pub use crate::query::MOVED_TO;
use crate::read::{self, AnswerError};
use crate::store::{MemoryClaim, Store};

/// Work for another id of a document, or a second move of it.
#[derive(Debug, Clone, PartialEq)]
pub struct MoveConflict {
    /// `Late`, `Deleted` or `Forked`.
    pub kind: ConflictKind,
    /// The id that has got the write.
    pub from: String,
    /// The node of the last write; `None` if another program made it.
    pub node: Option<NodeTag>,
    /// `None` if the client had no name, or its node was too old.
    pub by: Option<Author>,
    /// The clock of that node, in milliseconds since 1970, rounded to seconds.
    pub at_ms: i64,
    /// The version of the document `from` that the writer had afterwards.
    pub version: Version,
    change: FieldChange,
    /// What the note of a write must name to resolve the conflict.
    marks: Vec<String>,
}

impl MoveConflict {
    fn new(kind: ConflictKind, from: &str, write: &PastWrite, change: FieldChange, mark: String) -> Self {
        Self {
            kind,
            from: from.to_owned(),
            node: write.node,
            by: write.by.clone(),
            at_ms: write.at_ms,
            version: Heads::new(vec![write.hash]).version(),
            change,
            marks: vec![mark],
        }
    }

    /// Returns a name that changes with the value, so that nobody resolves what they have not seen.
    #[must_use]
    pub fn id(&self) -> String {
        digest(&format!("{:?} {:?} {}", self.marks, self.change.path, self.json()))
    }

    /// Returns the field, such as `doc.site.gate`.
    #[must_use]
    pub fn field(&self) -> String {
        self.change.path.iter().fold("doc".to_owned(), |field, key| field + "." + key)
    }

    /// Returns the value as JSON text; `null` if the work has removed it.
    #[must_use]
    pub fn json(&self) -> String {
        self.change.after.as_ref().unwrap_or(&Value::Null).to_string()
    }

    /// Returns the value before the work as JSON text; `None` if the field was missing.
    #[must_use]
    pub fn previous_json(&self) -> Option<String> {
        self.change.before.as_ref().map(Value::to_string)
    }
}

/// What a caller may read, and for how long.
#[derive(Clone, Copy)]
pub struct MoveAccess<'a> {
    /// Returns whether the caller may read a document with this JSON text.
    pub can_read: &'a dyn Fn(&DocId, &str) -> bool,
    /// After `false`, results are incomplete, and the caller must discard them.
    pub may_continue: &'a dyn Fn() -> bool,
}

impl std::fmt::Debug for MoveAccess<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MoveAccess").finish_non_exhaustive()
    }
}

/// Where the moves from a document lead.
#[derive(Debug, Default)]
struct Destinations {
    /// The ids that have the content now.
    present: BTreeSet<String>,
    /// The ids of which this node has nothing, so that they may have it.
    unknown: BTreeSet<String>,
    /// All linked documents on the way.
    passed: BTreeSet<String>,
}

/// A document, and the linked ones that were read for it.
pub struct LinkedDocuments<'a> {
    store: &'a dyn Store,
    access: MoveAccess<'a>,
    doc: &'a DocId,
    document: &'a mut Document,
    trail: Rc<Trail>,
    /// `None` if this node has no history of the id.
    others: BTreeMap<String, Option<(Document, Rc<Trail>)>>,
    /// The memory for the histories in `others`, in bytes.
    bytes: u64,
}

impl std::fmt::Debug for LinkedDocuments<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LinkedDocuments").field("doc", self.doc).finish_non_exhaustive()
    }
}

impl<'a> LinkedDocuments<'a> {
    /// Begins with a document that the caller may read. The document must not be changed after this.
    ///
    /// # Errors
    /// When its content cannot be read.
    pub fn new(
        store: &'a dyn Store,
        access: MoveAccess<'a>,
        doc: &'a DocId,
        document: &'a mut Document,
    ) -> Result<Self, AnswerError> {
        let trail = Rc::new(Trail::read(doc.clone(), document)?);
        Ok(Self { store, access, doc, document, trail, others: BTreeMap::new(), bytes: 0 })
    }

    /// Returns the late work for all earlier ids, and the moves that have raced with those of this document.
    ///
    /// A document that has moved on has none. But if its new document is gone, it has its own late work, which nothing else would show.
    ///
    /// # Errors
    /// When the store fails, or a linked document cannot be read.
    pub fn conflicts(&mut self) -> Result<Vec<MoveConflict>, AnswerError> {
        let mut conflicts = if self.trail.is_away() {
            self.stranded_work()?
        } else {
            let origins = self.origins()?;
            let mut conflicts = self.forks(&origins)?;
            for trail in origins.values() {
                conflicts.extend(self.late_work(trail, &origins)?);
            }
            conflicts
        };
        conflicts.truncate(limits::CONFLICTS_COUNT_MAX);
        Ok(conflicts)
    }

    /// Returns the field `moved_to` of the document if a move has written it; `None` if a client has.
    #[must_use]
    pub fn moved_to(&self) -> Option<String> {
        self.trail.link().and(self.trail.moved_to.as_ref())?.as_str().map(str::to_owned)
    }

    /// Returns the ids that have the content now, if the document has moved. Only a race of two moves leads to several.
    ///
    /// # Errors
    /// When the store fails, or a linked document cannot be read.
    pub fn present_ids(&mut self) -> Result<Vec<String>, AnswerError> {
        let trail = Rc::clone(&self.trail);
        Ok(Vec::from_iter(self.destinations(&trail, &trail.open_departures())?.present))
    }

    /// Returns the readable ids that moves link with this one, in both directions. It includes moves before an id was used again,
    /// because the histories still have that content.
    ///
    /// # Errors
    /// When the store fails, or a linked document cannot be read.
    pub fn other_ids(&mut self) -> Result<Vec<String>, AnswerError> {
        let mut found = BTreeMap::from([(self.doc.key().to_owned(), false)]);
        let mut open = vec![Rc::clone(&self.trail)];
        while let Some(trail) = open.pop() {
            for note in trail.all_notes() {
                let Some(other) = self.trail_of(&note.other)? else { continue };
                if !found.contains_key(other.id()) && other.all_notes().any(|own| trail.is_pair(note, own)) {
                    found.insert(other.id().to_owned(), self.is_readable(&other));
                    open.push(other);
                }
            }
        }
        Ok(found.into_iter().filter_map(|(id, is_named)| is_named.then_some(id)).collect())
    }

    /// Returns this document, and all from which it has come.
    fn origins(&mut self) -> Result<Origins, AnswerError> {
        let mut origins = BTreeMap::from([(self.doc.key().to_owned(), Rc::clone(&self.trail))]);
        let mut open = vec![Rc::clone(&self.trail)];
        while let Some(trail) = open.pop() {
            for (_, note) in trail.notes().filter(|(_, note)| note.step != MoveStep::Departure) {
                let Some(other) = self.trail_of(&note.other)? else { continue };
                if !origins.contains_key(other.id()) && other.confirms(&trail, note) {
                    origins.insert(other.id().to_owned(), Rc::clone(&other));
                    open.push(other);
                }
            }
        }
        Ok(origins)
    }

    /// Follows these departures of a document, and those of the documents that they lead to.
    fn destinations(&mut self, start: &Rc<Trail>, departures: &[usize]) -> Result<Destinations, AnswerError> {
        let mut found = Destinations::default();
        let mut open = vec![(Rc::clone(start), departures.to_vec())];
        while let Some((trail, departures)) = open.pop() {
            for (_, note) in trail.notes().filter(|(at, _)| departures.contains(at)) {
                let Some(other) = self.trail_of(&note.other)? else {
                    found.unknown.insert(note.other.clone());
                    continue;
                };
                if !other.confirms(&trail, note) || !found.passed.insert(other.id().to_owned()) {
                    continue;
                }
                if other.is_away() {
                    open.push((Rc::clone(&other), other.open_departures()));
                } else if !other.is_deleted {
                    found.present.insert(other.id().to_owned());
                }
            }
        }
        Ok(found)
    }

    /// Reads a document of the same collection, also one that the caller may not read; `None` if this node has no history of it.
    fn trail_of(&mut self, id: &str) -> Result<Option<Rc<Trail>>, AnswerError> {
        if id == self.doc.key() {
            return Ok(Some(Rc::clone(&self.trail)));
        }
        if !self.others.contains_key(id) && (self.access.may_continue)() {
            let loaded = self.load(id)?;
            self.others.insert(id.to_owned(), loaded);
        }
        Ok(self.others.get(id).and_then(Option::as_ref).map(|(_, trail)| Rc::clone(trail)))
    }

    fn load(&mut self, id: &str) -> Result<Option<(Document, Rc<Trail>)>, AnswerError> {
        let Ok(doc) = DocId::new(self.doc.collection(), id) else { return Ok(None) };
        let chunks = self.store.chunks(&doc)?;
        if chunks.is_empty() {
            return Ok(None);
        }
        let bytes = document::past_bytes(&chunks);
        self.bytes += bytes;
        self.store.claim(MemoryClaim::History(self.bytes))?;
        let document = with_memory(bytes, || read::load(&chunks))?;
        let trail = Trail::read(doc, &document)?;
        Ok(Some((document, Rc::new(trail))))
    }

    fn history_of(&mut self, trail: &Trail) -> &mut Document {
        match self.others.get_mut(trail.id()) {
            Some(Some((document, _))) => document,
            _ => self.document,
        }
    }

    /// Returns the content of a version; `None` if the caller may not read it.
    fn content_at(&mut self, trail: &Trail, heads: &Heads) -> Result<Option<Value>, AnswerError> {
        if !(self.access.may_continue)() {
            return Ok(None);
        }
        let json = self.history_of(trail).json_up_to(heads)?;
        let is_readable = heads.is_empty() || (self.access.can_read)(&trail.doc, &json);
        Ok(is_readable.then(|| fields::parse(&json)).transpose()?)
    }

    fn is_readable(&self, trail: &Trail) -> bool {
        (self.access.can_read)(&trail.doc, &trail.json)
    }
}

/// Documents by their ids.
type Origins = BTreeMap<String, Rc<Trail>>;

/// Returns the marks of all conflicts that were resolved in these documents.
fn marks_in<'t>(trails: impl IntoIterator<Item = &'t Rc<Trail>>) -> BTreeSet<&'t str> {
    let writes = trails.into_iter().flat_map(|trail| &trail.writes);
    writes.flat_map(|write| &write.resolved).map(String::as_str).collect()
}

/// Returns 16 hex digits.
fn digest(text: &str) -> String {
    HEXLOWER.encode(&blake3::hash(text.as_bytes()).as_bytes()[..8])
}

/// Returns the first 16 hex digits of the hash of a write.
fn short_hash(write: &PastWrite) -> String {
    HEXLOWER.encode(&write.hash.0[..8])
}
