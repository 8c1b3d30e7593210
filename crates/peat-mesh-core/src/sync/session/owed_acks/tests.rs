use bytes::{Bytes, BytesMut};
use serde_json::json;

use super::*;
use crate::document::{ActorId, Document};
use crate::heads::ChangeHash;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::index::fingerprints::Fingerprints;
use crate::read::answer;
use crate::rig;
use crate::scope::{LinkScopes, Scope};
use crate::store::{MemoryStore, Store};
use crate::sync::Engine;
use crate::sync::io::{Effect, Input};
use crate::wire::{ChangesFrame, Decoder, Frame, Hello};
use crate::write::{DocumentWriter, Source, WriteOp, WriteRequest};

const CONN: ConnId = ConnId(1);

/// A node with a peer that requests acks.
struct Asked {
    engine: Engine,
    store: MemoryStore,
    writer: DocumentWriter,
}

impl Asked {
    fn new(scopes: &str) -> Self {
        let store = MemoryStore::default();
        let writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        Self::with(scopes, store, writer)
    }

    fn with(scopes: &str, store: MemoryStore, writer: DocumentWriter) -> Self {
        let mut engine = rig::lone_engine(EndpointId([5; 32]), Fingerprints::load(&store, &[]).unwrap(), 7);
        engine.set_link_scopes(LinkScopes::parse(scopes).unwrap());
        let hello = Hello { name: NodeName::new("b/0").unwrap(), incarnation: 1 };
        let peer = EndpointId([9; 32]);
        engine.handle(0, rig::connected(CONN, peer, hello, true, None));
        Self { engine, store, writer }
    }

    fn run(&mut self, doc: &str, work: WriteOp, source: Source) -> Vec<Effect> {
        let job = WriteRequest::new(doc.parse().unwrap(), work, source);
        let outcomes = self.writer.run(&self.store, vec![job], 0);
        assert!(outcomes[0].result.is_ok(), "{outcomes:?}");
        self.engine.handle(1, Input::Committed(outcomes))
    }

    fn put(&mut self, doc: &str, n: u64) -> Vec<Effect> {
        self.run(doc, WriteOp::Put(json!({ "n": n }).as_object().unwrap().clone()), Source::Client)
    }

    fn heads(&self, doc: &str) -> Heads {
        self.store.record(&doc.parse().unwrap()).unwrap().unwrap().heads
    }

    fn asks(&mut self, id: u64, doc: &str, heads: &Heads) -> Vec<Effect> {
        let frame = Frame::Confirm { id, doc: doc.parse().unwrap(), heads: heads.clone() };
        self.engine.handle(1, Input::Received { conn: CONN, frame })
    }

    /// Carries out all reads. Returns the other effects, and those of the reads.
    fn read(&mut self, effects: Vec<Effect>) -> Vec<Effect> {
        let mut all = Vec::new();
        for effect in effects {
            if let Effect::Read { conn, requests } = effect {
                let answer = answer(&self.store, requests);
                all.extend(self.engine.handle(2, Input::ReadDone { conn, answer: Box::new(answer) }));
            } else {
                all.push(effect);
            }
        }
        all
    }
}

fn confirmed(effects: &[Effect]) -> Vec<u64> {
    let id = |effect: &Effect| match effect {
        Effect::Send { frame, .. } => {
            match Decoder::default().take(&mut BytesMut::from(&frame[..])).unwrap().unwrap() {
                Frame::Confirmed { id } => Some(id),
                _ => None,
            }
        }
        _ => None,
    };
    effects.iter().filter_map(id).collect()
}

fn reads(effects: &[Effect]) -> usize {
    effects.iter().filter(|effect| matches!(effect, Effect::Read { .. })).count()
}

/// Returns the changes of a document on another node, each with the heads after it.
fn elsewhere(count: u64) -> Vec<(Bytes, Heads)> {
    let mut document = Document::new(&ActorId::from([9; 16]));
    let edit = |n: u64| {
        let chunks = document.put(json!({ "theirs": n }).as_object().unwrap(), 0).unwrap().unwrap();
        (chunks, document.heads())
    };
    (0..count).map(edit).collect()
}

fn from_peer() -> Source {
    Source::Peer {
        conn: CONN,
        name: NodeName::new("b/0").unwrap(),
        audience: [].into(),
        repair: false,
        met: Default::default(),
        is_authority: false,
    }
}

#[test]
fn current_heads_are_confirmed_without_a_read() {
    let mut node = Asked::new("");
    node.put("c/x", 1);
    let effects = node.asks(7, "c/x", &node.heads("c/x"));
    assert_eq!((confirmed(&effects), reads(&effects)), (vec![7], 0));
}

#[test]
fn ack_for_a_received_change_waits_for_its_commit() {
    let mut node = Asked::new("");
    let theirs = elsewhere(2);
    node.run("c/x", WriteOp::Merge(theirs[0].0.clone()), from_peer());
    let documents = vec![("c/x".parse().unwrap(), theirs[1].0.clone())];
    let frame = Frame::Changes(ChangesFrame { repair: false, audience: vec![], documents });
    node.engine.handle(1, Input::Received { conn: CONN, frame });
    let effects = node.asks(7, "c/x", &theirs[1].1);
    assert_eq!((confirmed(&effects), reads(&effects)), (vec![], 0), "the change waits for its commit");
    let effects = node.run("c/x", WriteOp::Merge(theirs[1].0.clone()), from_peer());
    assert_eq!((confirmed(&effects), reads(&effects)), (vec![7], 0));
}

#[test]
fn concurrent_and_older_heads_are_confirmed() {
    let mut node = Asked::new("");
    let theirs = elsewhere(1).remove(0);
    node.put("c/x", 1);
    // The requested head is missing, and then becomes one of two heads.
    let effects = node.asks(7, "c/x", &theirs.1);
    let effects = node.read(effects);
    assert!(confirmed(&effects).is_empty());
    let effects = node.run("c/x", WriteOp::Merge(theirs.0), from_peer());
    assert_eq!(confirmed(&effects), [7]);
    // The requested head is in the history of the current one.
    node.put("c/x", 2);
    assert_eq!(node.heads("c/x").as_slice().len(), 1);
    let effects = node.asks(8, "c/x", &theirs.1);
    assert_eq!(
        (confirmed(&effects), reads(&effects)),
        (vec![], 1),
        "the fingerprints do not contain older heads"
    );
    assert_eq!(confirmed(&node.read(effects)), [8]);
}

#[test]
fn document_that_changes_during_a_read_is_read_again() {
    let mut node = Asked::new("");
    let theirs = elsewhere(1).remove(0);
    node.put("c/x", 1);
    let asked = node.asks(7, "c/x", &theirs.1);
    let Some(Effect::Read { conn, requests }) =
        asked.into_iter().find(|it| matches!(it, Effect::Read { .. }))
    else {
        panic!("the document must be read")
    };
    let before = answer(&node.store, requests);
    // One commit adds the requested change and a newer one.
    let put = WriteOp::Put(json!({ "n": 2 }).as_object().unwrap().clone());
    let job = |work, source| WriteRequest::new("c/x".parse().unwrap(), work, source);
    let jobs = vec![job(WriteOp::Merge(theirs.0), from_peer()), job(put, Source::Client)];
    let outcomes = node.writer.run(&node.store, jobs, 0);
    let effects = node.engine.handle(1, Input::Committed(outcomes));
    assert_eq!((confirmed(&effects), reads(&effects)), (vec![], 0), "one read at a time");
    let effects = node.engine.handle(2, Input::ReadDone { conn, answer: Box::new(before) });
    assert_eq!((confirmed(&effects), reads(&effects)), (vec![], 1));
    assert_eq!(confirmed(&node.read(effects)), [7]);
}

#[test]
fn commit_of_another_document_causes_no_read() {
    let mut node = Asked::new("");
    node.put("c/x", 1);
    let effects = node.asks(7, "c/x", &elsewhere(1).remove(0).1);
    node.read(effects);
    assert_eq!(reads(&node.put("c/y", 1)), 0);
    assert_eq!(reads(&node.put("c/x", 2)), 1);
}

#[test]
fn oldest_requests_for_acks_are_dropped_at_the_limit() {
    let mut node = Asked::new("");
    for id in 0..=limits::CONFIRMS_PER_LINK_MAX as u64 {
        node.asks(id, &format!("c/{id}"), &Heads::new(vec![ChangeHash([1; 32])]));
    }
    let owed_acks = &node.engine.sessions[&CONN].owed_acks;
    assert_eq!((owed_acks.waiting.len(), owed_acks.waiting[0].id), (limits::CONFIRMS_PER_LINK_MAX, 1));
    // The number of heads is limited, too.
    let many = |n: usize| Heads::new((0..n).map(|at| ChangeHash([at as u8; 32])).collect());
    for id in 0..(2 * limits::CONFIRM_HEADS_PER_LINK_MAX / limits::HEADS_COUNT_MAX) as u64 {
        node.asks(id, "c/many", &many(limits::HEADS_COUNT_MAX));
    }
    let owed_acks = &node.engine.sessions[&CONN].owed_acks;
    assert_eq!(owed_acks.heads_count, limits::CONFIRM_HEADS_PER_LINK_MAX);
    assert_eq!(owed_acks.waiting.len(), limits::CONFIRM_HEADS_PER_LINK_MAX / limits::HEADS_COUNT_MAX);
}

#[test]
fn documents_outside_the_scope_are_not_confirmed() {
    let mut node = Asked::new("b/*: receive=orders");
    node.engine.handle(1, Input::Received { conn: CONN, frame: Frame::Scope(Scope::ALL) });
    node.put("secrets/x", 1);
    node.put("orders/x", 1);
    assert!(confirmed(&node.asks(1, "secrets/x", &node.heads("secrets/x"))).is_empty());
    assert_eq!(confirmed(&node.asks(2, "orders/x", &node.heads("orders/x"))), [2]);
    assert_eq!(node.engine.sessions[&CONN].owed_acks.waiting.len(), 0);
}

#[test]
fn restarted_node_confirms_heads_on_disk() {
    let mut node = Asked::new("");
    node.put("c/x", 1);
    let heads = node.heads("c/x");
    node.put("c/x", 2);
    let writer = DocumentWriter::new(&node.store, [2; 16]).unwrap();
    let mut node = Asked::with("", node.store, writer);
    let effects = node.asks(7, "c/x", &heads);
    assert_eq!(confirmed(&node.read(effects)), [7]);
}

#[test]
fn a_request_waits_until_its_heads_are_in_a_commit_or_in_the_history() {
    let [doc, other]: [DocId; 2] = ["c/x", "c/y"].map(|doc| doc.parse().unwrap());
    let heads = |byte| Heads::new(vec![ChangeHash([byte; 32])]);
    let (here, idle) = (Some(HeadsHash::of(&heads(1))), PendingChanges::default());
    let mut owed = OwedAcks::default();
    let confirmed = |work: AckWork| (work.confirmed, work.reads.len());
    assert_eq!(confirmed(owed.requested(1, doc.clone(), heads(1), here, idle)), (vec![1], 0));
    assert!(owed.is_empty());

    assert_eq!(confirmed(owed.requested(2, doc.clone(), heads(2), here, idle)), (vec![], 1));
    assert_eq!(confirmed(owed.requested(3, other.clone(), heads(3), None, idle)), (vec![], 0));
    assert_eq!(confirmed(owed.committed(&[(other, heads(3))].into(), |_, _| false, idle)), (vec![3], 0));
    assert_eq!(confirmed(owed.read(&[(2, false)], idle)), (vec![], 0));
    assert_eq!(confirmed(owed.committed(&[(doc, heads(4))].into(), |_, _| false, idle)), (vec![], 1));
    assert_eq!(confirmed(owed.read(&[(2, true)], idle)), (vec![2], 0));
    assert!(owed.is_empty());
}
