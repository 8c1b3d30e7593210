//! What a document needs from the writer that has it.

use automerge::ActorId;
use bytes::Bytes;

use crate::format::chunks;
use crate::heads::Heads;
use crate::{DocumentError, PurgeRule, limits};

/// The writer, as one [`EditableDocument`](super::EditableDocument) sees it during one request.
pub trait DocumentHost {
    /// The error of the request.
    type Error;

    /// Returns the actor that signs new changes.
    fn actor(&self) -> &ActorId;

    /// Returns all chunks of the document before this request: a snapshot, then increments.
    ///
    /// # Errors
    /// When the store fails.
    fn chunks(&self) -> Result<Vec<Bytes>, Self::Error>;

    /// Returns whether this thread may do work that takes long. Otherwise, such work ends with [`FormError::TakesLong`].
    fn may_take_long(&self) -> bool;

    /// Receives an estimate of the time that Automerge has just worked, in microseconds.
    fn count_automerge_us(&self, us: u64);

    /// Returns the history that an admin has chosen for the document. Called only after a contradiction.
    ///
    /// # Errors
    /// When the store fails.
    fn chosen_history(&self) -> Result<Option<ChosenHistory>, Self::Error>;

    /// Returns the signature for a new marker of this document.
    ///
    /// # Errors
    /// When this node may not purge the document.
    fn sign_marker(&self, named: &[u8]) -> Result<[u8; 64], Self::Error>;

    /// Returns whether a received marker counts.
    ///
    /// # Errors
    /// When the keys cannot be read.
    fn accepts_marker(&self, named: &[u8], signature: &[u8; 64]) -> Result<bool, Self::Error>;

    /// Returns whether a cut with only the part of one device must not replace the stored content. A peer that also gets the document
    /// from this node would never agree with it after that.
    fn declines_partial_cuts(&self) -> bool;

    /// Returns the rule that a test has taken out.
    fn omitted_rule(&self) -> Option<PurgeRule>;

    /// Converts an error of the document.
    fn error(&self, error: FormError) -> Self::Error;
}

/// Why a document has not done a request.
#[derive(Debug)]
pub enum FormError {
    /// The request is invalid, or does not fit the document.
    Refused(DocumentError),
    /// The chunks of the host cannot be loaded.
    Damaged(DocumentError),
    /// The request needs a thread that [may take long](DocumentHost::may_take_long).
    TakesLong,
}

/// The one of two contradicting histories that stays.
#[derive(Debug)]
pub struct ChosenHistory {
    /// Its newest changes at the time of the choice.
    pub heads: Heads,
    /// Whether the changes of this request come from the node that has it.
    pub is_of_sender: bool,
}

pub(super) fn refused<H: DocumentHost, T>(host: &H, result: Result<T, DocumentError>) -> Result<T, H::Error> {
    result.map_err(|error| host.error(FormError::Refused(error)))
}

pub(super) fn damaged<H: DocumentHost, T>(host: &H, result: Result<T, DocumentError>) -> Result<T, H::Error> {
    result.map_err(|error| host.error(FormError::Damaged(error)))
}

/// Ends the request unless the host may take long.
pub(super) fn begin_long_work<H: DocumentHost>(host: &H) -> Result<(), H::Error> {
    if host.may_take_long() { Ok(()) } else { Err(host.error(FormError::TakesLong)) }
}

/// Ends the request if one of these chunks takes longer to read than the host may be busy.
pub(super) fn check_time<H: DocumentHost>(host: &H, all: &[Bytes]) -> Result<(), H::Error> {
    let takes_long =
        |chunk: &Bytes| chunk.len() as u64 > limits::DEFERRED_CHUNKS_BYTES_MIN || chunks::takes_long(chunk);
    if !host.may_take_long() && all.iter().any(takes_long) { begin_long_work(host) } else { Ok(()) }
}
