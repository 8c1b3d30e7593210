//! Reads documents from the store for peers: the changes that a peer lacks, given what it has.
//!
//! Reads run in parallel with the writer and see only committed data, so no change is sent before it is on disk.
//! If the peer has nothing of a document, it gets the stored chunks, and they are not parsed.

mod backlog;
mod creator;
mod markers;
mod rows;
mod rules;
mod surplus;
mod withdrawn;

use std::collections::HashMap;

use bytes::{Bytes, BytesMut};

pub use backlog::{BACKLOG_COUNT_MIN, BacklogRange, BacklogRead, BacklogSurvey};
pub use creator::creator;
pub(crate) use markers::split_cuts;
pub use rules::RuleCopy;
pub use surplus::Surplus;
pub(crate) use surplus::{HubVersion, SurplusFate};
pub use withdrawn::{PageRead, WithdrawalRead};

use crate::document::{self, ActorId, Document, DocumentError, KnownChanges, OpSet};
use crate::heads::{ChangeHash, Heads};
use crate::id::{DocId, NodeName};
use crate::limits;
use crate::memory::with_memory;
use crate::scope::Collections;
use crate::store::{MemoryClaim, Store, StoreError, StoredRow};
use crate::wire::{Want, WantStage};

/// A request to read a document for a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadRequest {
    /// The whole document, because the peer has nothing of it. For a row, that can mean that the peer has deleted it.
    Whole(DocId),
    /// The changes that the peer requested.
    Want(Want),
    /// The heads of a document whose changes this node requests from the peer.
    Ask(DocId),
    /// What a leaf has beyond its hub, in a document that it does not send.
    Surplus {
        /// The document, and the heads of the hub.
        want: Want,
        /// Whether this is a row that the hub gets after all, if the leaf has made its last change.
        may_send: bool,
        /// Whether an admin has told the leaf to drop its changes.
        is_dropped: bool,
        /// The other heads of the hub, if purge markers of the leaf remove some.
        unpurged: Option<Heads>,
    },
    /// The rest of a document that was sent in part: all changes that are not in `have` and do not precede it.
    Rest {
        /// The document.
        doc: DocId,
        /// The newest changes that the peer had or was sent.
        have: Vec<ChangeHash>,
    },
    /// All documents of these collections, in the order of their ids. For a peer that has none.
    After {
        /// The collections that the peer gets.
        collections: Collections,
        /// The text after which the addresses of the documents sort; empty at the beginning.
        from: String,
    },
    /// What a leaf has written since its hub's last confirmation. Never mixed with other requests.
    Backlog(Box<BacklogRange>),
    /// Whether these heads are on disk here, for an ack. Never mixed with other requests.
    Holds {
        /// The number of the peer's request.
        id: u64,
        /// The document.
        doc: DocId,
        /// The heads.
        heads: Heads,
    },
    /// Whether this node has these heads of a rule, which are those of the peer. Never mixed with other requests.
    HasRule {
        /// The document with the rule.
        doc: DocId,
        /// The heads.
        heads: Heads,
    },
    /// Whether this node has these heads, which a peer has offered. Never mixed with other requests.
    Offered {
        /// The document.
        doc: DocId,
        /// The heads.
        heads: Heads,
        /// Those of the heads that no purge marker is known to remove. For a declined cut, the markers on which it builds.
        needed: Heads,
        /// Whether the peer gets the markers that it lacks. Until it has them, its heads count as not on disk.
        gets_markers: bool,
        /// The name of the peer, which also gets what cuts have kept for it.
        keeper: NodeName,
    },
}

impl ReadRequest {
    /// Returns the document; `None` for a request for many.
    #[must_use]
    pub fn doc(&self) -> Option<&DocId> {
        match self {
            Self::Whole(doc)
            | Self::Ask(doc)
            | Self::Holds { doc, .. }
            | Self::HasRule { doc, .. }
            | Self::Offered { doc, .. }
            | Self::Rest { doc, .. } => Some(doc),
            Self::Want(want) | Self::Surplus { want, .. } => Some(&want.doc),
            Self::After { .. } | Self::Backlog(_) => None,
        }
    }

    /// Returns the memory that the request uses in a queue in addition to its own size, in bytes. Ids of stored
    /// documents are shared, so they do not count.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Whole(_) | Self::Ask(_) | Self::After { .. } | Self::Backlog(_) => 0,
            Self::Want(want) | Self::Surplus { want, .. } => {
                want.doc.as_str().len() + 32 * (want.heads.as_slice().len() + want.have.len())
            }
            Self::Rest { have, .. } => 32 * have.len(),
            Self::Holds { heads, .. } | Self::HasRule { heads, .. } | Self::Offered { heads, .. } => {
                32 * heads.as_slice().len()
            }
        }
    }
}

/// The result of [`answer`].
#[derive(Debug, Default)]
pub struct ReadReply {
    /// Changes to send, in this order.
    pub changes: Vec<(DocId, Bytes)>,
    /// The rules of the collections in `changes`, read after the changes. The peer must not get a document without its rule.
    pub rules: Vec<RuleCopy>,
    /// Purge markers, of documents that the peer may not get from this node. Nothing else is with them but its own kept parts.
    pub markers: Vec<(DocId, Bytes)>,
    /// The rows in `changes` of which the peer has nothing.
    pub lacked: Vec<(DocId, StoredRow)>,
    /// The rows in `changes` and `wants` of which the peer has another version.
    pub compared: HashMap<DocId, StoredRow>,
    /// The deleted documents in `changes` of which the peer has an earlier version.
    pub deleted: Vec<DocId>,
    /// The results of [`ReadRequest::Surplus`].
    pub surplus: Vec<Surplus>,
    /// Requests for changes that this node lacks.
    pub wants: Vec<Want>,
    /// For each [`ReadRequest::Holds`]: its number, and whether the heads are on disk.
    pub held: Vec<(u64, bool)>,
    /// For each [`ReadRequest::HasRule`]: the document, and whether the heads are on disk.
    pub has_rules: Vec<(DocId, bool)>,
    /// For each [`ReadRequest::Offered`]: the document, the heads, and whether they are on disk.
    pub offered: Vec<(DocId, Heads, bool)>,
    /// The result of [`ReadRequest::Backlog`].
    pub backlog: Option<BacklogRead>,
    /// Requests for the next read, including the rest of a document that was read in part.
    pub rest: Vec<ReadRequest>,
    /// Whether the reply continues a document that was sent in part.
    pub is_begun: bool,
    /// Documents that could not be read, with the error.
    pub failed: Vec<(DocId, AnswerError)>,
}

/// The error for a document that cannot be read for a peer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AnswerError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stored chunks cannot be loaded.
    #[error(transparent)]
    Document(#[from] DocumentError),
    /// A single change is larger than a frame.
    #[error("a change of {bytes} bytes does not fit a frame, which has at most {bytes_max} bytes")]
    TooLarge {
        /// The size of the change, in bytes.
        bytes: usize,
        /// The maximum size, in bytes.
        bytes_max: usize,
    },
}

/// Reads documents for a peer until the reply has about [`limits::CHANGES_FRAME_BYTES_TARGET`] bytes.
#[must_use]
pub fn answer(store: &dyn Store, requests: Vec<ReadRequest>) -> ReadReply {
    let mut answer = ReadReply::default();
    let mut bytes = 0;
    for request in requests {
        if bytes >= limits::CHANGES_FRAME_BYTES_TARGET {
            answer.rest.push(request);
            continue;
        }
        let (before, left) = (answer.changes.len(), answer.rest.len());
        let done = match &request {
            ReadRequest::Whole(doc) | ReadRequest::Ask(doc) | ReadRequest::Want(Want { doc, .. })
                if doc.is_row() =>
            {
                rows::answer(store, doc, &request, &mut answer)
            }
            ReadRequest::Whole(doc) => store
                .chunks(doc)
                .map_err(AnswerError::from)
                .and_then(|chunks| whole(doc, chunks, &mut answer)),
            ReadRequest::After { collections, from } => after(store, collections, from, &mut answer),
            ReadRequest::Backlog(range) => {
                let rest = backlog::answer(store, range, &mut answer);
                answer.rest.extend(rest.map(|rest| ReadRequest::Backlog(Box::new(rest))));
                Ok(())
            }
            ReadRequest::Surplus { want, may_send, is_dropped, unpurged } => {
                surplus::answer(store, want, unpurged.as_ref(), (*may_send, *is_dropped), &mut answer)
                    .map(|read| bytes += read)
            }
            ReadRequest::Want(want) => missing(store, want, &mut answer),
            ReadRequest::Ask(doc) => store.record(doc).map_err(AnswerError::from).map(|record| {
                let want = record.map(|record| Want::first(doc.clone(), first_heads(&record.heads)));
                answer.wants.extend(want);
            }),
            ReadRequest::Rest { doc, have } => {
                answer.is_begun = true;
                store.chunks(doc).map_err(AnswerError::from).and_then(|chunks| {
                    push(doc, &OpSet::load(&chunks)?, have, limits::LARGE_ANSWER_BYTES_TARGET, &mut answer)
                })
            }
            ReadRequest::Holds { id, doc, heads } => {
                let held = holds(store, doc, heads);
                answer.held.push((*id, *held.as_ref().unwrap_or(&false)));
                held.map(|_| ())
            }
            ReadRequest::HasRule { doc, heads } => {
                holds(store, doc, heads).map(|is_here| answer.has_rules.push((doc.clone(), is_here)))
            }
            ReadRequest::Offered { doc, heads, needed, gets_markers, keeper } => {
                let held = holds(store, doc, needed).and_then(|is_held| {
                    let offer = markers::OfferedVersion { heads, needed, is_held, keeper };
                    Ok(!(*gets_markers && markers::answer_offer(store, doc, &offer, &mut answer)?) && is_held)
                });
                // After an error, the document is requested, and its merge reports the cause.
                answer.offered.push((doc.clone(), heads.clone(), held.unwrap_or(false)));
                Ok(())
            }
        };
        if let Err(error) = done {
            answer.changes.truncate(before);
            answer.rest.truncate(left);
            answer.failed.extend(request.doc().map(|doc| (doc.clone(), error)));
        }
        if let ReadRequest::Want(Want { doc, heads, .. }) = &request
            && !heads.is_empty()
            && answer.changes.len() > before
            && matches!(store.record(doc), Ok(Some(record)) if record.deleted)
        {
            answer.deleted.push(doc.clone());
        }
        bytes += answer.changes[before..].iter().map(|(_, piece)| piece.len()).sum::<usize>();
    }
    rules::add(store, &mut answer);
    answer
}

/// Loads a document with its history, and lets `work` read it; `None` if it never existed. Large histories wait for each other,
/// so call this only on threads that may wait.
///
/// # Errors
/// When the store fails, the stored chunks are corrupt, or `work` fails.
pub fn with_history<T>(
    store: &dyn Store,
    doc: &DocId,
    work: impl FnOnce(&mut Document) -> Result<T, DocumentError>,
) -> Result<Option<T>, AnswerError> {
    let chunks = store.chunks(doc)?;
    if chunks.is_empty() {
        return Ok(None);
    }
    let bytes = document::past_bytes(&chunks);
    store.claim(MemoryClaim::History(bytes))?;
    Ok(Some(with_memory(bytes, || work(&mut load(&chunks)?))?))
}

/// Returns up to `count_max` conflicts of a document, without loading it into Automerge; `None` if it never existed.
///
/// # Errors
/// When the store fails, or the history cannot be read.
pub fn conflicts(
    store: &dyn Store,
    doc: &DocId,
    count_max: usize,
) -> Result<Option<document::FoundConflicts>, AnswerError> {
    let chunks = store.chunks(doc)?;
    if chunks.is_empty() {
        return Ok(None);
    }
    let bytes = document::past_bytes(&chunks);
    store.claim(MemoryClaim::History(bytes))?;
    Ok(Some(with_memory(bytes, || document::FoundConflicts::read(&chunks, count_max))?))
}

/// Adds the documents whose address sorts after `from`, and a request for the rest.
fn after(
    store: &dyn Store,
    collections: &Collections,
    from: &str,
    answer: &mut ReadReply,
) -> Result<(), AnswerError> {
    let (mut bytes, mut next) = (0, Some(from.to_owned()));
    while let Some(from) = next.take() {
        if bytes >= limits::CHANGES_FRAME_BYTES_TARGET {
            answer.rest.push(ReadRequest::After { collections: collections.clone(), from });
            break;
        }
        store.for_each_chunks(&from, &mut |doc, chunks| {
            if !collections.has(&doc) {
                // Continues after this collection: '0' is the character after '/'.
                next = Some(format!("{}0", doc.keyspace()));
                return false;
            }
            let before = answer.changes.len();
            if let Err(error) = whole(&doc, chunks, answer) {
                answer.changes.truncate(before);
                answer.failed.push((doc.clone(), error));
            }
            bytes += answer.changes[before..].iter().map(|(_, piece)| piece.len()).sum::<usize>();
            if bytes >= limits::CHANGES_FRAME_BYTES_TARGET {
                next = Some(doc.as_str().to_owned());
            }
            next.is_none()
        })?;
    }
    Ok(())
}

fn whole(doc: &DocId, chunks: Vec<Bytes>, answer: &mut ReadReply) -> Result<(), AnswerError> {
    if doc.is_row() {
        return rows::add(doc, joined(chunks), answer);
    }
    let bytes: usize = chunks.iter().map(Bytes::len).sum();
    if bytes > limits::CHANGES_FRAME_BYTES_TARGET {
        let saved = chunks.first().filter(|saved| saved.len() <= FRAME_CHUNKS_BYTES_MAX);
        let Some((saved, have)) = saved.and_then(|saved| Some((saved, document::heads_if_long(saved)?)))
        else {
            return push(doc, &OpSet::load(&chunks)?, &[], limits::CHANGES_FRAME_BYTES_TARGET, answer);
        };
        // The peer can have to load this document for each piece, so it gets as few as possible.
        if bytes > FRAME_CHUNKS_BYTES_MAX {
            answer.changes.push((doc.clone(), saved.clone()));
            answer.rest.push(ReadRequest::Rest { doc: doc.clone(), have });
            return Ok(());
        }
    }
    if !chunks.is_empty() {
        answer.changes.push((doc.clone(), joined(chunks)));
    }
    Ok(())
}

/// Joins chunks. Copies nothing if there is only one.
fn joined(mut chunks: Vec<Bytes>) -> Bytes {
    if chunks.len() == 1 {
        return chunks.swap_remove(0);
    }
    let mut together = BytesMut::with_capacity(chunks.iter().map(Bytes::len).sum());
    chunks.iter().for_each(|chunk| together.extend_from_slice(chunk));
    together.freeze()
}

fn missing(store: &dyn Store, want: &Want, answer: &mut ReadReply) -> Result<(), AnswerError> {
    if want.heads.is_empty() {
        return whole(&want.doc, store.chunks(&want.doc)?, answer);
    }
    let chunks = store.chunks(&want.doc)?;
    if chunks.is_empty() {
        return Ok(());
    }
    let (mut known, theirs) = (KnownChanges::read(&chunks)?, want.heads.as_slice());
    let saved = known.look_for(theirs)?;
    // A full list may be incomplete.
    let knows_all_theirs = theirs.len() < limits::HEADS_COUNT_MAX && known.knows_all(theirs);
    if knows_all_theirs || want.stage != WantStage::Heads {
        let have = [theirs, &want.have].concat();
        match known.changes_after(&have, limits::CHANGES_FRAME_BYTES_TARGET) {
            Some(newest) if newest.is_empty() => {}
            Some(newest) => answer.changes.push((want.doc.clone(), newest)),
            None => older(&want.doc, &known.op_set(saved, &chunks)?, chunks, &have, answer)?,
        }
    }
    if let (false, Some(stage)) = (knows_all_theirs, want.stage.next()) {
        let heads = first_heads(&known.heads());
        answer.wants.push(Want { doc: want.doc.clone(), stage, heads, have: known.have() });
    }
    Ok(())
}

/// Adds the changes after `have` for a peer that lacks many, or some of the saved document.
fn older(
    doc: &DocId,
    op_set: &OpSet,
    chunks: Vec<Bytes>,
    have: &[ChangeHash],
    answer: &mut ReadReply,
) -> Result<(), AnswerError> {
    let bytes: usize = chunks.iter().map(Bytes::len).sum();
    let missing_bytes = op_set.missing(have).count() * CHANGE_BYTES_MIN;
    if missing_bytes > bytes.max(limits::CHANGES_FRAME_BYTES_TARGET) && bytes <= FRAME_CHUNKS_BYTES_MAX {
        // The whole history is smaller than the missing changes.
        answer.changes.push((doc.clone(), joined(chunks)));
        return Ok(());
    }
    push(doc, op_set, have, limits::CHANGES_FRAME_BYTES_TARGET, answer)
}

/// Returns whether the stored document has these heads, as its newest or as older changes.
fn holds(store: &dyn Store, doc: &DocId, heads: &Heads) -> Result<bool, AnswerError> {
    let Some(record) = store.record(doc)? else { return Ok(false) };
    if heads.are_among(&record.heads) {
        return Ok(true);
    }
    if doc.is_row() {
        return Ok(false);
    }
    let mut known = KnownChanges::read(&store.chunks(doc)?)?;
    known.look_for(heads.as_slice())?;
    Ok(known.knows_all(heads.as_slice()))
}

/// Returns as many heads as a frame may have.
pub(crate) fn first_heads(heads: &Heads) -> Heads {
    if heads.as_slice().len() <= limits::HEADS_COUNT_MAX {
        return heads.clone();
    }
    Heads::new(heads.as_slice()[..limits::HEADS_COUNT_MAX].to_vec())
}

/// About the size of a change that sets one field, in bytes.
const CHANGE_BYTES_MIN: usize = 100;

/// Most bytes of one document in a frame. Leaves space for the other fields.
const FRAME_CHUNKS_BYTES_MAX: usize = limits::FRAME_BYTES_MAX - 64 * 1024;

/// Adds the changes after `have` to the reply, up to about `bytes_target`, and a request for the rest.
fn push(
    doc: &DocId,
    document: &OpSet,
    have: &[ChangeHash],
    bytes_target: usize,
    answer: &mut ReadReply,
) -> Result<(), AnswerError> {
    let (pieces, have) = document.next_changes(have, limits::CHANGES_FRAME_BYTES_TARGET, bytes_target);
    let bytes_max = FRAME_CHUNKS_BYTES_MAX;
    for piece in pieces {
        if piece.len() > bytes_max {
            return Err(AnswerError::TooLarge { bytes: piece.len(), bytes_max });
        }
        answer.changes.push((doc.clone(), piece));
    }
    answer.rest.extend(have.map(|have| ReadRequest::Rest { doc: doc.clone(), have }));
    Ok(())
}

pub(crate) fn load(chunks: &[Bytes]) -> Result<Document, DocumentError> {
    // Nothing is written to this copy, so the actor is never used.
    Document::load(chunks.iter().map(|chunk| &chunk[..]), &ActorId::from([0; 16]))
}

#[cfg(test)]
mod large_tests;

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde_json::json;

    use super::*;
    use crate::store::MemoryStore;
    use crate::write::{DocumentWriter, WriteOp, WriteRequest};

    #[test]
    fn a_peer_with_too_many_heads_is_asked_for_more() {
        let doc: DocId = "c/x".parse().unwrap();
        let edits = (0..=limits::HEADS_COUNT_MAX as u16).map(|number| {
            let [high, low] = number.to_be_bytes();
            let mut document = Document::new(&ActorId::from([1, high, low]));
            document.put(json!({ "by": number }).as_object().unwrap(), 0).unwrap().unwrap()
        });
        let jobs: Vec<WriteRequest> =
            edits.map(|edit| WriteRequest::of_client(doc.clone(), WriteOp::Merge(edit))).collect();
        let stores = [MemoryStore::default(), MemoryStore::default()];
        for (store, count) in stores.iter().zip([jobs.len() - 1, jobs.len()]) {
            let mut document_writer = DocumentWriter::new(store, [9; 16]).unwrap();
            let outcomes = document_writer.run(store, jobs[..count].to_vec(), 0);
            assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
        }
        let heads = first_heads(&stores[1].record(&doc).unwrap().unwrap().heads);
        let want = Want { doc: doc.clone(), stage: WantStage::Heads, heads, have: Vec::new() };
        let back = answer(&stores[0], vec![ReadRequest::Want(want)]);
        assert_eq!(back.wants.len(), 1, "the peer may have more heads than the frame lists");
        let sent = answer(&stores[1], vec![ReadRequest::Want(back.wants[0].clone())]);
        let mut behind = Document::load(
            stores[0].chunks(&doc).unwrap().iter().map(|chunk| &chunk[..]),
            &ActorId::from([8]),
        )
        .unwrap();
        for (_, chunks) in sent.changes {
            behind.merge(&chunks).unwrap();
        }
        assert_eq!(behind.heads(), stores[1].record(&doc).unwrap().unwrap().heads);
    }

    #[test]
    fn all_documents_of_some_collections_are_read_in_order() {
        let store = MemoryStore::default();
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        // Text that Automerge cannot compress much.
        let mut random = StdRng::seed_from_u64(1);
        let letters = 0..limits::CHANGES_FRAME_BYTES_TARGET / 2;
        let text: String = letters.map(|_| char::from(random.random_range(b'0'..b'o'))).collect();
        let names = ["a/1", "a/2", "a-b/1", "b/1", "b/2", "b/3", "b/4", "c/1", "c/2"];
        let put = |name: &&str| {
            WriteRequest::of_client(
                name.parse().unwrap(),
                WriteOp::Put(json!({ "text": text }).as_object().unwrap().clone()),
            )
        };
        assert!(writer.run(&store, names.iter().map(put), 0).iter().all(|outcome| outcome.result.is_ok()));
        let read = |collections: Collections| {
            let (mut found, mut next) =
                (Vec::new(), vec![ReadRequest::After { collections, from: String::new() }]);
            while !next.is_empty() {
                let reply = answer(&store, next);
                found.push(reply.changes.iter().map(|(doc, _)| doc.to_string()).collect::<Vec<_>>());
                next = reply.rest;
            }
            found.retain(|docs| !docs.is_empty());
            found
        };
        let some = Collections::Only(["a".to_owned(), "c".to_owned()].into());
        assert_eq!(read(some).concat(), ["a/1", "a/2", "c/1", "c/2"]);
        let all = read(Collections::All);
        assert!(all.len() > 1 && all.iter().all(|docs| docs.len() <= 3), "{all:?}");
        let mut sorted = names.to_vec();
        sorted.sort_unstable();
        assert_eq!(all.concat(), sorted);
        assert!(read(Collections::none()).is_empty());
    }
}
