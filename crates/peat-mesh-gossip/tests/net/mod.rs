//! Nodes on a simulated network without loss and latency.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;
use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::limits::frame_cost_bytes;
use peat_mesh_core::sync::Engine;
use peat_mesh_core::sync::io::{DialError, Disconnect, Distance, Effect, Input};
use peat_mesh_core::wire::{Decoder, Hello};
use peat_mesh_core::{ConnId, EndpointId, NodeName};
use peat_mesh_gossip::add_gossip;

/// Returns the id of a node. Ids sort like the numbers.
pub(crate) fn id(number: usize) -> EndpointId {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&number.to_be_bytes());
    EndpointId(id)
}

pub(crate) fn hello(number: usize) -> Hello {
    Hello { name: NodeName::new(&format!("node-{number}")).unwrap(), incarnation: 1 }
}

/// Returns the input for a peer that discovery has found.
pub(crate) fn seen(number: usize) -> Input {
    Input::Discovered { peer: id(number), name: None, addresses: vec![([127, 0, 0, 1], 1).into()] }
}

pub(crate) fn engine(number: usize, max_peers: usize) -> Engine {
    let engine = Engine::new(id(number), Fingerprints::default(), number as u64);
    add_gossip(engine, id(number), max_peers)
}

pub(crate) struct Net {
    now_ms: u64,
    pub(crate) nodes: Vec<Engine>,
    /// The two ends of each connection, by its number.
    open: BTreeMap<u64, (usize, usize)>,
    made: u64,
    inputs: VecDeque<(usize, Input)>,
    /// Disconnects for a protocol violation: the node that noticed it, the peer, and the reason.
    pub(crate) blamed: Vec<(usize, usize, String)>,
    /// Nodes that received changes of a peer.
    pub(crate) merged: Vec<usize>,
    /// Dials of peers that do not exist.
    pub(crate) in_vain: Vec<(usize, EndpointId)>,
}

impl Net {
    /// Creates nodes that all know each other.
    pub(crate) fn new(count: usize, max_peers: usize) -> Self {
        let nodes = (0..count).map(|number| engine(number, max_peers)).collect();
        let pairs = (0..count).flat_map(|at| (0..count).map(move |peer| (at, peer)));
        let inputs = pairs.filter(|(at, peer)| at != peer).map(|(at, peer)| (at, seen(peer))).collect();
        Self {
            now_ms: 0,
            nodes,
            open: BTreeMap::new(),
            made: 0,
            inputs,
            blamed: Vec::new(),
            merged: Vec::new(),
            in_vain: Vec::new(),
        }
    }

    /// Returns the connections of a node, and the peer at the other end of each.
    pub(crate) fn links_of(&self, node: usize) -> Vec<(u64, usize)> {
        let other = |(conn, (a, b)): (&u64, &(usize, usize))| match (*a == node, *b == node) {
            (true, _) => Some((*conn, *b)),
            (_, true) => Some((*conn, *a)),
            _ => None,
        };
        self.open.iter().filter_map(other).collect()
    }

    pub(crate) fn feed(&mut self, at: usize, input: Input) {
        self.inputs.push_back((at, input));
        self.settle();
    }

    pub(crate) fn run_for(&mut self, ms: u64) {
        let until_ms = self.now_ms + ms;
        self.settle();
        loop {
            let wakeups = self.nodes.iter().enumerate();
            let next = wakeups.filter_map(|(at, node)| Some((node.next_wakeup()?, at))).min();
            let Some((at_ms, at)) = next.filter(|(at_ms, _)| *at_ms <= until_ms) else { break };
            self.now_ms = at_ms.max(self.now_ms + 1);
            self.feed(at, Input::Tick);
        }
        self.now_ms = self.now_ms.max(until_ms);
    }

    fn settle(&mut self) {
        while let Some((at, input)) = self.inputs.pop_front() {
            for effect in self.nodes[at].handle(self.now_ms, input) {
                self.effect(at, effect);
            }
        }
    }

    fn other_end(&self, conn: ConnId, at: usize) -> Option<usize> {
        self.open.get(&conn.0).map(|(a, b)| if *a == at { *b } else { *a })
    }

    fn effect(&mut self, at: usize, effect: Effect) {
        match effect {
            Effect::Dial { peer, .. } => {
                let Some(to) = (0..self.nodes.len()).find(|number| id(*number) == peer) else {
                    self.in_vain.push((at, peer));
                    let error = DialError::NoAnswer;
                    return self.inputs.push_back((at, Input::DialFailed { peer, error }));
                };
                self.made += 1;
                self.open.insert(self.made, (at, to));
                let conn = ConnId(self.made);
                for (here, there, dialed) in [(at, to, true), (to, at, false)] {
                    let (peer, hello) = (id(there), hello(there));
                    let admitted = Input::Connected {
                        conn,
                        peer,
                        hello,
                        dialed,
                        address: None,
                        distance: Distance::Unknown,
                    };
                    self.inputs.push_back((here, admitted));
                }
            }
            Effect::Send { conn, frame } => {
                let bytes = frame_cost_bytes(frame.len());
                self.inputs.push_back((at, Input::Sent { conn, bytes }));
                if let Some(to) = self.other_end(conn, at) {
                    let frame = Decoder::default().take(&mut BytesMut::from(&frame[..])).unwrap().unwrap();
                    self.inputs.push_back((to, Input::Received { conn, frame }));
                }
            }
            Effect::Close { conn, reason } => {
                let Some(to) = self.other_end(conn, at) else { return };
                self.open.remove(&conn.0);
                let why = match reason {
                    Disconnect::Violation { reason, .. } | Disconnect::Other(reason) => {
                        self.blamed.push((at, to, reason.clone()));
                        Disconnect::Other(reason)
                    }
                    known => known,
                };
                self.inputs.push_back((to, Input::Closed { conn, why }));
            }
            Effect::Merge { .. } => self.merged.push(at),
            _ => {}
        }
    }
}
