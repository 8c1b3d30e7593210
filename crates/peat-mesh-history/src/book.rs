//! Matches each request of a history with its response.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Map, Value};

use super::{Answer, History, Promise, Record, Request, Violation};

/// A request and its outcome.
#[derive(Debug)]
pub(crate) struct Op<'a> {
    pub(crate) id: u64,
    client: &'a str,
    pub(crate) node: usize,
    node_name: &'a str,
    pub(crate) doc: &'a str,
    pub(crate) request: &'a Request,
    /// Line of the request, from 1.
    pub(crate) invoked: usize,
    /// Line of the response. `usize::MAX` if there is none, or if the outcome is unknown.
    pub(crate) ended: usize,
    pub(crate) outcome: Outcome<'a>,
    /// Line of the last [`Record::Quiet`], if no write or disk loss came between it and the response.
    pub(crate) settled: Option<usize>,
}

#[derive(Debug)]
pub(crate) enum Outcome<'a> {
    Ok(&'a Answer),
    Fail,
    Unknown(Option<&'a Map<String, Value>>),
}

impl fmt::Display for Op<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.request {
            Request::Put { .. } => "put",
            Request::Delete => "delete",
            Request::Get => "get",
        };
        let Self { id, client, node_name, doc, invoked, .. } = self;
        write!(f, "op {id} ({what} {doc} at {node_name} by {client}, line {invoked})")
    }
}

/// All operations of a history.
#[derive(Debug, Default)]
pub(crate) struct Book<'a> {
    pub(crate) nodes: Vec<&'a str>,
    pub(crate) ops: Vec<Op<'a>>,
    /// Replaced disks, as line and node.
    pub(crate) lost: Vec<(usize, usize)>,
}

impl<'a> Book<'a> {
    pub(crate) fn new(history: &'a History, violations: &mut Vec<Violation>) -> Self {
        let mut book = Self::default();
        let mut by_id = BTreeMap::new();
        let mut settled = None;
        for (index, record) in history.records.iter().enumerate() {
            let line = index + 1;
            let mut wrong =
                |what: String| violations.push(Violation { promise: Promise::Record, line, what });
            let (id, outcome) = match record {
                Record::Invoke(invoke) => {
                    let node = book.node(&invoke.node);
                    if invoke.request != Request::Get {
                        settled = None;
                    }
                    if by_id.insert(invoke.op, book.ops.len()).is_some() {
                        wrong(format!("line {line} uses request number {} again", invoke.op));
                    }
                    book.ops.push(Op {
                        id: invoke.op,
                        client: &invoke.client,
                        node,
                        node_name: &invoke.node,
                        doc: &invoke.doc,
                        request: &invoke.request,
                        invoked: line,
                        ended: usize::MAX,
                        outcome: Outcome::Unknown(None),
                        settled,
                    });
                    continue;
                }
                Record::Ok(answer) => (answer.op, Outcome::Ok(answer)),
                Record::Fail { op, .. } => (*op, Outcome::Fail),
                Record::Unknown { op, over, .. } => (*op, Outcome::Unknown(over.as_ref())),
                Record::Lost { node } => {
                    let node = book.node(node);
                    book.lost.push((line, node));
                    settled = None;
                    continue;
                }
                Record::Stream { node, .. } => {
                    book.node(node);
                    continue;
                }
                Record::Quiet => {
                    settled = Some(line);
                    continue;
                }
                Record::Event(_) | Record::Resync { .. } | Record::Remark { .. } => continue,
            };
            match by_id.get(&id).map(|at| &mut book.ops[*at]) {
                Some(op) if op.ended == usize::MAX => {
                    op.settled = op.settled.filter(|_| op.settled == settled);
                    // A request with an unknown outcome may take effect at any later time.
                    if !matches!(outcome, Outcome::Unknown(_)) {
                        op.ended = line;
                    }
                    op.outcome = outcome;
                }
                _ => wrong(format!("line {line} answers request {id}, which is unknown or already answered")),
            }
        }
        book
    }

    fn node(&mut self, name: &'a str) -> usize {
        let known = self.nodes.iter().position(|known| *known == name);
        known.unwrap_or_else(|| {
            self.nodes.push(name);
            self.nodes.len() - 1
        })
    }

    /// Returns the number of a node's disk at a line: how often it was replaced before.
    pub(crate) fn disk(&self, node: usize, line: usize) -> usize {
        self.lost.iter().filter(|(at, lost)| *lost == node && *at < line).count()
    }
}
