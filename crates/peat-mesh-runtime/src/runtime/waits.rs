//! Callers that wait until peers have a document, until all peers are in sync, or until this node has the rules of its peers.

use peat_mesh_core::sync::Engine;
use peat_mesh_core::sync::io::{Input, WaitFor};
use tokio::sync::oneshot;

use crate::node::{EngineQuery, EngineReply};

/// Most queries that wait at the same time. Others get no reply.
const WAITS_COUNT_MAX: usize = 4096;

/// All queries that wait for a reply.
#[derive(Debug, Default)]
pub(super) struct Waits {
    open: Vec<OpenWait>,
    /// Number of the last query.
    count: u64,
    /// Version of the acknowledgements in the engine at the last check.
    version: Option<u64>,
}

/// How long a starting node looks for peers before it accepts restricted writes without them, in milliseconds.
const LOOK_MS_MAX: u64 = 5_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitSubject {
    Document,
    Rule,
    Sync,
}

#[derive(Debug)]
struct OpenWait {
    id: u64,
    about: WaitSubject,
    peers: Option<usize>,
    until_ms: u64,
    reply: oneshot::Sender<EngineReply>,
}

impl Waits {
    /// Adds a query. Returns the input for the engine; `None` if too many queries wait.
    pub(super) fn open(&mut self, query: EngineQuery, until_ms: u64) -> Option<Input> {
        let EngineQuery { what, peers, reply, .. } = query;
        if self.open.len() >= WAITS_COUNT_MAX {
            return None;
        }
        self.count += 1;
        let about = match what {
            WaitFor::Document { .. } => WaitSubject::Document,
            WaitFor::Rule { .. } => WaitSubject::Rule,
            WaitFor::Sync | WaitFor::Comparison => WaitSubject::Sync,
        };
        self.open.push(OpenWait { id: self.count, about, peers, until_ms, reply });
        Some(Input::Wait { wait: self.count, what })
    }

    pub(super) fn next_wakeup(&self) -> Option<u64> {
        self.open.iter().map(|wait| wait.until_ms).min()
    }

    /// Replies to all queries whose condition is met, or which have expired. Returns the inputs that end them in the engine.
    /// `is_listed`: discovery has listed all peers that it knows.
    pub(super) fn answer(&mut self, now_ms: u64, is_listed: bool, engine: &Engine) -> Vec<Input> {
        if self.open.is_empty() {
            return Vec::new();
        }
        let is_news = self.version.replace(engine.acks_version()) != Some(engine.acks_version());
        let mut over = Vec::new();
        for wait in std::mem::take(&mut self.open) {
            // The result for a document changes only when the engine reports a new version.
            let is_enough = match wait.about {
                WaitSubject::Document => is_news && wait.has_answer(engine),
                WaitSubject::Sync => engine.is_in_step(wait.id),
                WaitSubject::Rule => {
                    let has_looked = now_ms >= LOOK_MS_MAX || is_listed && !engine.is_looking_for_peers();
                    has_looked && engine.has_rule(now_ms, wait.id)
                }
            };
            if !is_enough && now_ms < wait.until_ms && !wait.reply.is_closed() {
                self.open.push(wait);
                continue;
            }
            over.push(Input::CancelWait { wait: wait.id });
            wait.reply(is_enough, engine);
        }
        over
    }
}

impl OpenWait {
    fn has_answer(&self, engine: &Engine) -> bool {
        match self.peers {
            Some(peers) => engine.confirmed_by(self.id).count() >= peers || engine.is_dropped(self.id),
            None => engine.is_held_by_all(self.id),
        }
    }

    fn reply(self, is_enough: bool, engine: &Engine) {
        let replicas = engine.confirmed_by(self.id).cloned().collect();
        let peers = if self.peers.is_some() { Vec::new() } else { engine.holding(self.id) };
        let (is_dropped, documents) = (engine.is_dropped(self.id), engine.fingerprints().len());
        let found = EngineReply { is_enough, is_dropped, documents, replicas, peers };
        // The caller may have timed out.
        let _ = self.reply.send(found);
    }
}
