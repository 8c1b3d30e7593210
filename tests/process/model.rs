//! One client sends random requests to two real nodes, which restart in between. Each answer must match a model in memory.
//!
//! The client waits until both nodes have a write before it uses the other node. So the model is exact, and nothing conflicts.
//! `SEED=42` repeats a run.

mod content;
mod live;
mod mesh;
mod queries;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh_testing::{Answer, seed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use self::content::pick;
use self::live::Live;
use self::mesh::{Mesh, NAMES};

/// Requests of a run, apart from those that compare everything.
const STEPS_COUNT: usize = 500;
/// A node restarts after this many steps.
const RESTART_STEPS_COUNT: usize = 80;
const COLLECTIONS: [&str; 2] = ["c", "d"];
/// The node with the live query.
const FOLLOWED: usize = 0;
/// The live query is over the first collection.
const LIVE_FILTER: &str = "doc.kind == 'a' && doc.n > 2";
/// Longest wait of a request for the other node, in milliseconds. A working node needs far less.
const WAIT_MS: usize = 30_000;

/// A document that exists.
#[derive(Clone)]
struct Stored {
    value: Value,
    version: String,
}

/// What the nodes must have, and the way to them.
struct World {
    rng: StdRng,
    mesh: Mesh,
    /// By `collection/id`.
    documents: BTreeMap<String, Stored>,
    /// Each known version: the document, and its content unless it was deleted.
    past: Vec<(String, String, Option<Value>)>,
    /// The documents that were created with an idempotency key, by collection and key.
    created: BTreeMap<(&'static str, usize), String>,
    /// The definitions of the indexes over the first collection, by name.
    indexes: BTreeMap<&'static str, Value>,
    /// Documents that were written while a node was down.
    missed: BTreeSet<String>,
    live: Live,
    /// Numbers of writes that must differ.
    last_number: usize,
    indexed_queries_count: usize,
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn random_requests_to_two_nodes_match_a_model() {
    let seed = seed();
    let mesh = Mesh::start();
    let live = Live::open(mesh.node(FOLLOWED).broker(), COLLECTIONS[0], LIVE_FILTER);
    let mut world = World {
        rng: StdRng::seed_from_u64(seed),
        mesh,
        documents: BTreeMap::new(),
        past: Vec::new(),
        created: BTreeMap::new(),
        indexes: BTreeMap::new(),
        missed: BTreeSet::new(),
        live,
        last_number: 0,
        indexed_queries_count: 0,
    };
    for step in 1..=STEPS_COUNT {
        if step % RESTART_STEPS_COUNT == 0 {
            world.restart();
        }
        world.step();
    }
    world.compare_all();
    assert!(world.indexed_queries_count > 0, "no query has used an index");
    world.mesh.running().into_iter().for_each(|node| world.mesh.stop(node, false));
}

impl World {
    fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0..20 => self.put(),
            20..32 => self.patch(),
            32..39 => self.delete(),
            39..45 => self.create(),
            45..53 => self.batch(),
            53..55 => self.delete_matching(),
            55..60 => self.restore(),
            60..64 => self.edit_past_version(),
            64..70 => self.change_index(),
            70..73 => self.import(),
            73..76 => self.export(),
            76..79 => self.read_past_version(),
            79..82 => self.aggregate(),
            _ => self.query(),
        }
    }

    /// Stops a node, continues with the other one, and starts the node again.
    fn restart(&mut self) {
        self.compare_all();
        let node = self.rng.random_range(0..NAMES.len());
        self.mesh.stop(node, self.rng.random());
        if node == FOLLOWED {
            self.live.finish();
        }
        for _ in 0..self.rng.random_range(0..12) {
            self.step();
        }
        self.mesh.start_again(node);
        if node == FOLLOWED {
            self.live.resume(self.mesh.node(FOLLOWED).broker());
        }
        for doc in std::mem::take(&mut self.missed) {
            self.until_replicated(1 - node, &doc);
        }
        self.compare_all();
    }

    /// Waits until both nodes have the present version of a document.
    fn until_replicated(&mut self, node: usize, doc: &str) {
        if self.mesh.running().len() < NAMES.len() {
            self.missed.insert(doc.to_owned());
            return;
        }
        let path = format!("/api/v1/documents/{doc}/sync?wait_ms={WAIT_MS}");
        let answer = self.mesh.send(node, "GET", &path, "", "");
        assert_eq!((answer.status, answer.json()["replicas"].as_array().unwrap().len()), (200, NAMES.len()));
    }

    /// Returns a running node.
    fn any_node(&mut self) -> usize {
        pick(&mut self.rng, &self.mesh.running())
    }

    /// Sends a write, and waits until all running nodes have it.
    fn write(&mut self, method: &str, path: &str, lines: &str, body: &str) -> Answer {
        let node = self.any_node();
        let joint = if path.contains('?') { '&' } else { '?' };
        let path = format!("/api/v1/{path}{joint}acks={}&timeout_ms={WAIT_MS}", self.mesh.running().len());
        self.mesh.send(node, method, &path, lines, body)
    }

    /// Adds the new content of a document to the model.
    fn set(&mut self, doc: &str, value: Option<Value>, version: &Value) {
        if self.mesh.running().len() < NAMES.len() {
            self.missed.insert(doc.to_owned());
        }
        if let Some(version) = version.as_str() {
            self.past.push((doc.to_owned(), version.to_owned(), value.clone()));
        }
        match value {
            Some(value) => {
                let version = version.as_str().unwrap().to_owned();
                self.documents.insert(doc.to_owned(), Stored { value, version });
            }
            None => _ = self.documents.remove(doc),
        }
    }

    /// Compares all documents of both nodes, and the result of the live query, with the model.
    fn compare_all(&mut self) {
        self.last_number += 1;
        let last = json!({"kind": "a", "n": 1_000 + self.last_number});
        let (path, doc) = ("documents/c/last", "c/last");
        let answer = self.write("PUT", path, "content-type: application/json\r\n", &last.to_string());
        self.set(doc, Some(last.clone()), &answer.json()["version"]);
        self.live.until("last", &last);
        let matching = self.collection(COLLECTIONS[0]).into_iter().filter(|(_, stored)| {
            stored.value["kind"] == "a" && stored.value["n"].as_f64().is_some_and(|n| n > 2.0)
        });
        let wanted: BTreeMap<String, Value> = matching.map(|(id, stored)| (id, stored.value)).collect();
        assert_eq!(self.live.documents, wanted, "the live query");
        for node in self.mesh.running() {
            for collection in COLLECTIONS {
                let wanted = self.collection(collection).into_iter().map(|(id, stored)| (id, stored.value));
                let found = self.mesh.node(node).collection(collection);
                assert_eq!(found, wanted.collect(), "{collection} of {}", NAMES[node]);
            }
        }
    }

    /// Returns the documents of a collection, by id.
    fn collection(&self, name: &str) -> Vec<(String, Stored)> {
        let split = |(doc, stored): (&String, &Stored)| {
            let (collection, id) = doc.split_once('/').unwrap();
            (collection == name).then(|| (id.to_owned(), stored.clone()))
        };
        self.documents.iter().filter_map(split).collect()
    }
}
