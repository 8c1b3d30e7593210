//! The requests that read documents with a filter. Each one goes to both nodes.

use std::collections::BTreeMap;

use rand::RngExt;
use serde_json::{Value, json};

use super::content::{self, pick};
use super::{COLLECTIONS, Stored, World};

const ORDERS: [&str; 6] = ["id", "-id", "doc.n", "-doc.n,doc.kind", "doc.kind,-doc.n,-id", "-doc.kind"];

impl World {
    fn ask(&mut self, node: usize, query: &Value) -> Value {
        let json = "content-type: application/json\r\n";
        let answer = self.mesh.send(node, "POST", "/api/v1/query", json, &query.to_string());
        assert_eq!(answer.status, 200);
        let found = answer.json();
        self.indexed_queries_count += usize::from(found["explain"]["index"].is_string());
        found
    }

    fn matching(&self, collection: &str, filter: &content::Filter) -> Vec<(String, Stored)> {
        let all = self.collection(collection).into_iter();
        all.filter(|(id, stored)| (filter.matches)(id, &stored.value)).collect()
    }

    /// Reads the documents that match a filter, in any order and in pages of any size.
    pub fn query(&mut self) {
        let (collection, order) = (pick(&mut self.rng, &COLLECTIONS), pick(&mut self.rng, &ORDERS));
        let (filter, limit) = (content::filter(&mut self.rng), self.rng.random_range(1..20));
        let mut wanted = self.matching(collection, &filter);
        wanted.sort_by(|one, other| {
            content::compare(order, (&one.0, &one.1.value), (&other.0, &other.1.value))
        });
        let wanted: Vec<Value> = wanted
            .into_iter()
            .map(|(id, stored)| json!({"id": id, "version": stored.version, "document": stored.value}))
            .collect();
        for node in self.mesh.running() {
            let mut query = json!({"collection": collection, "filter": filter.text, "order": order, "limit": limit, "explain": true});
            let mut found = Vec::new();
            loop {
                let mut page = self.ask(node, &query);
                let Value::Array(documents) = page["documents"].take() else { panic!("{page}") };
                assert!(documents.len() <= limit);
                found.extend(documents);
                query["after"] = page["next"].take();
                if query["after"].is_null() {
                    break;
                }
            }
            assert_eq!(found, wanted);
        }
    }

    /// Computes values for each kind of document.
    pub fn aggregate(&mut self) {
        let (collection, filter) = (pick(&mut self.rng, &COLLECTIONS), content::filter(&mut self.rng));
        let mut wanted: BTreeMap<Option<String>, Vec<Option<f64>>> = BTreeMap::new();
        for (_, stored) in self.matching(collection, &filter) {
            let kind = stored.value["kind"].as_str().map(str::to_owned);
            wanted.entry(kind).or_default().push(stored.value["n"].as_f64());
        }
        let wanted: Vec<_> = wanted
            .into_iter()
            .map(|(kind, all)| {
                let numbers: Vec<f64> = all.iter().copied().flatten().collect();
                let greatest = numbers.iter().copied().reduce(f64::max);
                (kind, all.len() as u64, numbers.iter().sum::<f64>(), greatest)
            })
            .collect();
        let query = json!({"collection": collection, "filter": filter.text, "aggregate": "count,sum(doc.n),max(doc.n)",
            "group": "doc.kind", "explain": true});
        for node in self.mesh.running() {
            let groups = self.ask(node, &query)["groups"].take();
            let read = |group: &Value| {
                let (count, sum) = (group["count"].as_u64().unwrap(), group["sum(doc.n)"].as_f64().unwrap());
                (group["doc.kind"].as_str().map(str::to_owned), count, sum, group["max(doc.n)"].as_f64())
            };
            assert_eq!(groups.as_array().unwrap().iter().map(read).collect::<Vec<_>>(), wanted);
        }
    }
}
