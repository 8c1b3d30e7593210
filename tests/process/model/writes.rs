//! The requests that change documents or indexes.

use std::collections::BTreeSet;

use rand::RngExt;
use serde_json::{Map, Value, json};

use super::content::{self, document, pick};
use super::mesh::encoded;
use super::{COLLECTIONS, Stored, World};

const JSON: &str = "content-type: application/json\r\n";
/// Names of indexes, each with two definitions.
const INDEXES: [(&str, [&str; 2]); 5] = [
    ("kind", [r#"{"fields":["doc.kind","doc.n"]}"#, r#"{"fields":["doc.kind"]}"#]),
    ("n", [r#"{"fields":["doc.n"]}"#, r#"{"fields":["doc.more.x","doc.kind"]}"#]),
    ("tags", [r#"{"fields":["doc.tags"]}"#, r#"{"fields":["doc.count"]}"#]),
    ("place", [r#"{"geo":"doc.place"}"#, r#"{"text":["doc.kind"]}"#]),
    ("text", [r#"{"text":["doc.text"]}"#, r#"{"text":["doc.text","doc.note"]}"#]),
];

impl World {
    /// Returns the address of a document, which may exist.
    fn address(&mut self) -> String {
        // Some ids were chosen by a node.
        let known: Vec<_> = self.created.values().cloned().collect();
        if !known.is_empty() && self.rng.random_ratio(1, 10) {
            return known[self.rng.random_range(0..known.len())].clone();
        }
        format!("{}/{}", pick(&mut self.rng, &COLLECTIONS), self.rng.random_range(0..25))
    }

    fn value(&self, doc: &str) -> Option<&Value> {
        self.documents.get(doc).map(|stored| &stored.value)
    }

    /// Returns header lines with a condition, and whether the document meets it.
    fn condition(&mut self, doc: &str) -> (String, bool) {
        let current = self.documents.get(doc).map(|stored| stored.version.clone());
        match self.rng.random_range(0..10) {
            0 if !self.past.is_empty() => {
                let version = &self.past[self.rng.random_range(0..self.past.len())].1;
                (format!("if-match: \"{version}\"\r\n"), current.as_ref() == Some(version))
            }
            1 => ("if-match: *\r\n".to_owned(), current.is_some()),
            2 => ("if-none-match: *\r\n".to_owned(), current.is_none()),
            3 | 4 if current.is_some() => {
                (format!("if-match: \"{}\"\r\n", current.unwrap_or_default()), true)
            }
            _ => (String::new(), true),
        }
    }

    pub fn put(&mut self) {
        let (doc, value) = (self.address(), document(&mut self.rng));
        let (condition, holds) = self.condition(&doc);
        let lines = format!("{JSON}{condition}");
        let answer = self.write("PUT", &format!("documents/{doc}"), &lines, &value.to_string());
        let wanted = match self.value(&doc) {
            _ if !holds => 412,
            Some(_) => 200,
            None => 201,
        };
        assert_eq!(answer.status, wanted);
        if holds {
            self.set(&doc, Some(value), &answer.json()["version"]);
        }
    }

    pub fn patch(&mut self) {
        let (doc, patch) = (self.address(), content::patch(&mut self.rng));
        let (condition, holds) = self.condition(&doc);
        let kind = if patch.is_array() { "json-patch" } else { "merge-patch" };
        let lines = format!("content-type: application/{kind}+json\r\n{condition}");
        let answer = self.write("PATCH", &format!("documents/{doc}"), &lines, &patch.to_string());
        let before = self.value(&doc).cloned();
        let exists = before.is_some();
        let after = before.filter(|_| holds).and_then(|value| content::patched(value, &patch));
        let wanted = match &after {
            _ if !holds => 412,
            _ if !exists => 404,
            None => 422,
            Some(_) => 200,
        };
        assert_eq!(answer.status, wanted);
        if after.is_some() {
            self.set(&doc, after, &answer.json()["version"]);
        }
    }

    pub fn delete(&mut self) {
        let doc = self.address();
        let (condition, holds) = self.condition(&doc);
        let answer = self.write("DELETE", &format!("documents/{doc}"), &condition, "");
        let exists = self.value(&doc).is_some();
        assert_eq!(
            answer.status,
            if !holds {
                412
            } else if exists {
                200
            } else {
                404
            }
        );
        if holds && exists {
            self.set(&doc, None, &answer.json()["version"]);
        }
    }

    /// Creates a document with an id that the node chooses, or repeats such a request.
    pub fn create(&mut self) {
        let (collection, value) = (pick(&mut self.rng, &COLLECTIONS), document(&mut self.rng));
        let key = self.rng.random::<bool>().then(|| self.rng.random_range(0..6_usize));
        let line = key.map(|key| format!("idempotency-key: order {key}\r\n")).unwrap_or_default();
        let path = format!("documents/{collection}");
        let lines = format!("{JSON}{line}");
        let answer = self.write("POST", &path, &lines, &value.to_string());
        let known = key.and_then(|key| self.created.get(&(collection, key))).cloned();
        if let Some(doc) = &known {
            let (_, version, first) = self.past.iter().find(|(other, ..)| other == doc).unwrap().clone();
            let first = first.unwrap();
            assert_eq!(answer.status == 422, value != first);
            let answer = self.write("POST", &path, &lines, &first.to_string());
            if !self.documents.contains_key(doc) {
                return assert_eq!(answer.status, 412);
            }
            let found = answer.json();
            assert_eq!((answer.status, &found["version"]), (200, &json!(version)));
            return assert_eq!(*doc, format!("{collection}/{}", found["id"].as_str().unwrap()));
        }
        let created = answer.json();
        let doc = format!("{collection}/{}", created["id"].as_str().unwrap());
        assert_eq!((answer.status, self.value(&doc)), (201, None));
        self.set(&doc, Some(value), &created["version"]);
        // Documents without a key get one that no request has.
        self.last_number += 1;
        self.created.insert((collection, key.unwrap_or(1_000 + self.last_number)), doc);
    }

    /// Sends several operations, which are all written or none.
    pub fn batch(&mut self) {
        let (mut draft, mut status) = (self.documents.clone(), 200);
        let (mut operations, mut changed) = (Vec::new(), Vec::new());
        for _ in 0..self.rng.random_range(1..6) {
            let doc = self.address();
            let (collection, id) = doc.split_once('/').unwrap();
            let mut operation = json!({"collection": collection, "id": id});
            let before = draft.get(&doc).cloned();
            let after = match self.rng.random_range(0..6) {
                0 => {
                    operation["op"] = "delete".into();
                    before.as_ref().map(|_| None).ok_or(404)
                }
                1 | 2 => {
                    let patch = content::patch(&mut self.rng);
                    let patched =
                        before.as_ref().map(|before| content::patched(before.value.clone(), &patch));
                    (operation["op"], operation["patch"]) = ("patch".into(), patch);
                    patched.ok_or(404).and_then(|after| after.map(Some).ok_or(422))
                }
                _ => {
                    let value = document(&mut self.rng);
                    (operation["op"], operation["document"]) = ("put".into(), value.clone());
                    Ok(Some(value))
                }
            };
            let mut holds = true;
            match self.rng.random_range(0..10) {
                0 => (operation["if_absent"], holds) = (true.into(), before.is_none()),
                // The version after an earlier operation of the batch is not known.
                1 if !changed.iter().any(|(other, _)| *other == doc) && !self.past.is_empty() => {
                    let version = &self.past[self.rng.random_range(0..self.past.len())].1;
                    holds = before.as_ref().is_some_and(|before| before.version == *version);
                    operation["if_version"] = version.clone().into();
                }
                _ => {}
            }
            operations.push(operation);
            match after {
                _ if status != 200 => {}
                _ if !holds => status = 412,
                Err(error) => status = error,
                Ok(None) => _ = draft.remove(&doc),
                Ok(Some(ref value)) => {
                    draft.insert(doc.clone(), Stored { value: value.clone(), version: String::new() });
                }
            }
            changed.push((doc, after.unwrap_or_default()));
        }
        let answer = self.write("POST", "batch", JSON, &json!({ "operations": operations }).to_string());
        assert_eq!(answer.status, status);
        if status == 200 {
            let results = answer.json()["results"].take();
            assert_eq!(results.as_array().unwrap().len(), changed.len());
            for (number, (doc, value)) in changed.into_iter().enumerate() {
                self.set(&doc, value, &results[number]["version"]);
            }
        }
    }

    pub fn delete_matching(&mut self) {
        let (collection, filter) = (pick(&mut self.rng, &COLLECTIONS), content::filter(&mut self.rng));
        let path = format!("documents/{collection}?filter={}", encoded(&filter.text));
        let answer = self.write("DELETE", &path, "", "");
        let matching = self.collection(collection).into_iter();
        let matching: Vec<_> = matching.filter(|(id, stored)| (filter.matches)(id, &stored.value)).collect();
        assert_eq!((answer.status, &answer.json()["deleted"]), (200, &json!(matching.len())));
        matching.into_iter().for_each(|(id, _)| self.set(&format!("{collection}/{id}"), None, &Value::Null));
    }

    /// Returns a version that a document has or had.
    fn past_version(&mut self) -> Option<(String, String, Option<Value>)> {
        (!self.past.is_empty()).then(|| self.past[self.rng.random_range(0..self.past.len())].clone())
    }

    pub fn restore(&mut self) {
        let Some((doc, version, value)) = self.past_version() else { return };
        let path = format!("documents/{doc}/restore?version={}", encoded(&version));
        let answer = self.write("POST", &path, "", "");
        let wanted = match (&value, self.value(&doc)) {
            (None, _) => 404,
            (_, Some(_)) => 200,
            (_, None) => 201,
        };
        assert_eq!(answer.status, wanted);
        if value.is_some() {
            self.set(&doc, value, &answer.json()["version"]);
        }
    }

    /// Adds a field to an earlier version, as a client does that was offline.
    pub fn edit_past_version(&mut self) {
        let Some((doc, version, Some(mut edited))) = self.past_version() else { return };
        let Some(mut value) = self.value(&doc).cloned() else { return };
        self.last_number += 1;
        let name = format!("edit{}", self.last_number);
        (edited[&name], value[&name]) = (true.into(), true.into());
        let path = format!("documents/{doc}?based_on={}", encoded(&version));
        let answer = self.write("PUT", &path, JSON, &edited.to_string());
        assert_eq!(answer.status, 200);
        self.set(&doc, Some(value), &answer.json()["version"]);
    }

    pub fn read_past_version(&mut self) {
        let Some((doc, version, value)) = self.past_version() else { return };
        let node = self.any_node();
        let path = format!("/api/v1/documents/{doc}?version={}", encoded(&version));
        let answer = self.mesh.send(node, "GET", &path, "", "");
        match value {
            Some(value) => assert_eq!((answer.status, &answer.json()["document"]), (200, &value)),
            None => assert_eq!(answer.status, 404),
        }
    }

    /// Defines an index over the first collection, or deletes one.
    pub fn change_index(&mut self) {
        let (name, definitions) = pick(&mut self.rng, &INDEXES);
        let (node, path) = (self.any_node(), format!("/api/v1/indexes/c/{name}"));
        if self.rng.random_ratio(1, 4) {
            let answer = self.mesh.send(node, "DELETE", &path, "", "");
            let wanted = if self.indexes.remove(name).is_some() { 204 } else { 404 };
            assert_eq!(answer.status, wanted);
            if wanted == 404 {
                return;
            }
        } else {
            let definition = pick(&mut self.rng, &definitions);
            let answer = self.mesh.send(node, "PUT", &path, JSON, definition);
            assert!(matches!(answer.status, 200..=202));
            self.indexes.insert(name, serde_json::from_str(definition).unwrap());
        }
        self.until_replicated(node, &format!("_indexes/c:{name}"));
        for node in self.mesh.running() {
            let found = self.mesh.send(node, "GET", "/api/v1/indexes/c", "", "").json()["indexes"].take();
            let found = found.as_array().unwrap().iter();
            let found = found.map(|index| (index["name"].as_str().unwrap(), &index["definition"]));
            assert!(found.eq(self.indexes.iter().map(|(name, definition)| (*name, definition))));
        }
    }

    pub fn import(&mut self) {
        let docs: BTreeSet<String> = (0..self.rng.random_range(1..8)).map(|_| self.address()).collect();
        let (mut lines, mut values) = (String::new(), Vec::new());
        for doc in docs {
            let (collection, id) = doc.split_once('/').unwrap();
            let value = document(&mut self.rng);
            lines += &format!("{}\n", json!({"collection": collection, "id": id, "document": value}));
            values.push((doc, value));
        }
        let node = self.any_node();
        let answer = self.mesh.send(node, "POST", "/api/v1/import", "", &format!("{lines}{{}}\n"));
        let report = answer.json();
        let found = (&report["imported"], &report["failed"], &report["errors"][0]["line"]);
        assert_eq!(found, (&json!(values.len()), &json!(1), &json!(values.len() + 1)));
        for (doc, value) in values {
            let found = self.mesh.send(node, "GET", &format!("/api/v1/documents/{doc}"), "", "").json();
            self.set(&doc, Some(value), &found["version"]);
            self.until_replicated(node, &doc);
        }
    }

    pub fn export(&mut self) {
        let (node, filter) = (self.any_node(), content::filter(&mut self.rng));
        let path = format!("/api/v1/export?collection=c&filter={}", encoded(&filter.text));
        let mut http = self.mesh.node(node).http();
        http.send_head("GET", &path, "").unwrap();
        assert_eq!(http.answer_head().unwrap().0, 200);
        let mut found = Map::new();
        // The lines of the documents are between the lengths of the parts of the body. The last length is 0.
        loop {
            let line = http.line().unwrap();
            match serde_json::from_str::<Value>(&line) {
                Ok(Value::Object(mut line)) => {
                    found.insert(line["id"].as_str().unwrap().to_owned(), line["document"].take());
                }
                _ if line == "0" => break,
                _ => {}
            }
        }
        let matching =
            self.collection("c").into_iter().filter(|(id, stored)| (filter.matches)(id, &stored.value));
        assert_eq!(found, matching.map(|(id, stored)| (id, stored.value)).collect(), "{}", filter.text);
    }
}
