//! Records the requests and responses of clients, and checks them against the consistency model.
//!
//! A history is a list of [`Record`]s, stored as JSON lines, in the order in which one observer saw them. A request is
//! recorded before it is sent, and its response after it was read. [`check`] uses nothing else, so it works for the
//! simulator and for real processes. `docs/consistency.md` describes the model.
//!
//! ```
//! use peat_mesh_history::{History, check};
//!
//! let history = History::parse(concat!(
//!     r#"{"type":"invoke","op":1,"client":"c","node":"alice","doc":"d/1","do":"put","value":{"a":1}}"#, "\n",
//!     r#"{"type":"ok","op":1,"version":"x"}"#, "\n",
//!     r#"{"type":"invoke","op":2,"client":"c","node":"alice","doc":"d/1","do":"get"}"#, "\n",
//!     r#"{"type":"ok","op":2}"#, "\n",
//! ))
//! .unwrap();
//! let violations = check(&history).unwrap_err();
//! assert!(violations[0].to_string().starts_with("read your writes: "));
//! ```

mod book;
mod document;
mod events;
mod flat;
mod judge;
mod past;
mod recorder;
mod set;

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use self::recorder::Recorder;

/// One line of a history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
#[non_exhaustive]
pub enum Record {
    /// A client is about to send a request.
    Invoke(Invoke),
    /// The request succeeded.
    Ok(Answer),
    /// The request failed. It had no effect and never will.
    Fail {
        /// Number of the request.
        op: u64,
        /// The error that the client got.
        why: String,
    },
    /// The outcome is unknown, because the connection or the node failed.
    Unknown {
        /// Number of the request.
        op: u64,
        /// The cause of the failure.
        why: String,
        /// The replaced document, as in [`Answer::over`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        over: Option<Map<String, Value>>,
    },
    /// A client is about to open a change stream.
    Stream {
        /// Unique number of the stream.
        stream: u64,
        /// Name of the node that sends the stream.
        node: String,
        /// Sequence number after which the stream starts. `None` starts with the next change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        since: Option<u64>,
    },
    /// A client received a change.
    Event(Event),
    /// The stream restarts after a sequence number, and may skip replaced changes.
    Resync {
        /// Number of the stream.
        stream: u64,
        /// Sequence number after which the stream restarts.
        since: u64,
    },
    /// The disk of a node was replaced by an empty disk or a backup.
    Lost {
        /// Name of the node.
        node: String,
    },
    /// A note for readers of the history, such as a cut or a crash.
    Remark {
        /// The text of the note.
        text: String,
    },
    /// All nodes are idle, so reads until the next write must return the final state.
    Quiet,
}

/// A request of a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Invoke {
    /// Unique number of the request.
    pub op: u64,
    /// Name of the client.
    pub client: String,
    /// Name of the node that gets the request.
    pub node: String,
    /// Id of the document, with its collection.
    pub doc: String,
    /// The operation on the document.
    #[serde(flatten)]
    pub request: Request,
}

/// An operation on a document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
#[non_exhaustive]
pub enum Request {
    /// Replaces the document.
    Put {
        /// The new content.
        value: Map<String, Value>,
    },
    /// Deletes the document.
    Delete,
    /// Reads the document.
    Get,
}

/// The response to a successful request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Answer {
    /// Number of the request.
    pub op: u64,
    /// Version of the document after the write, or of the document that was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The document that was read. `None` if it does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Map<String, Value>>,
    /// The document that a put replaced, if the recorder knows it. It shows exactly what the put changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over: Option<Map<String, Value>>,
}

/// A change that a stream reported.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Event {
    /// Number of the stream.
    pub stream: u64,
    /// Sequence number of the change at the node.
    pub seq: u64,
    /// Id of the document, with its collection.
    pub doc: String,
    /// `put` or `delete`.
    pub action: String,
    /// Version of the document after the change.
    pub version: String,
}

/// A recorded history.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    /// The records, one per line.
    pub records: Vec<Record>,
}

impl History {
    /// Parses JSON lines. Skips empty lines.
    ///
    /// # Errors
    /// Returns the first invalid line, with the cause.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
        let records = lines.map(|(number, line)| {
            serde_json::from_str(line).map_err(|error| format!("line {}: {error}", number + 1))
        });
        Ok(Self { records: records.collect::<Result<_, _>>()? })
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for record in &self.records {
            writeln!(f, "{}", serde_json::to_string(record).map_err(|_| fmt::Error)?)?;
        }
        Ok(())
    }
}

/// A guarantee of `docs/consistency.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Promise {
    /// Acknowledged writes are not lost.
    Durability,
    /// A node returns the writes that it acknowledged.
    ReadYourWrites,
    /// A node never returns an older state than before.
    MonotonicReads,
    /// A node that returns a write also returns the earlier writes that the writing node had.
    CausalOrder,
    /// Reads return only values that a client wrote.
    NoPhantoms,
    /// A deleted document stays deleted, unless a concurrent write restores it.
    Deletes,
    /// All nodes end with the same documents.
    Convergence,
    /// A version identifies one content.
    Versions,
    /// Streams report all changes in order.
    Events,
    /// The history itself is invalid, because of an error in the recorder.
    Record,
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Durability => "durability",
            Self::ReadYourWrites => "read your writes",
            Self::MonotonicReads => "monotonic reads",
            Self::CausalOrder => "causal order",
            Self::NoPhantoms => "phantom",
            Self::Deletes => "deletes",
            Self::Convergence => "convergence",
            Self::Versions => "versions",
            Self::Events => "events",
            Self::Record => "invalid history",
        })
    }
}

/// A violated guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The violated guarantee.
    pub promise: Promise,
    /// Line of the history that shows the violation, from 1.
    pub line: usize,
    /// Description with the operations involved.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.what)
    }
}

/// Statistics of a checked history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Documents with at least one request.
    pub documents: usize,
    /// Acknowledged puts and deletes.
    pub acknowledged: usize,
    /// Puts and deletes with an unknown outcome.
    pub unknown: usize,
    /// Successful reads.
    pub reads: usize,
    /// Received events.
    pub events: usize,
    /// Puts whose replaced document is known.
    pub exact: usize,
}

/// Checks a history against the consistency model.
///
/// # Errors
/// Returns all violations, in the order of the lines.
pub fn check(history: &History) -> Result<Summary, Vec<Violation>> {
    let mut violations = Vec::new();
    let book = book::Book::new(history, &mut violations);
    let told = events::Told::new(history, &book, &mut violations);
    let mut summary = Summary { events: told.count(), ..Summary::default() };
    for doc in document::documents(&book, &told, &mut violations) {
        let pasts = past::Pasts::new(&doc);
        judge::judge(&doc, &pasts, &mut violations);
        events::check_all_are_told(&doc, &told, &mut violations);
        doc.count(&mut summary);
    }
    violations.sort_by_key(|violation| violation.line);
    if violations.is_empty() { Ok(summary) } else { Err(violations) }
}
