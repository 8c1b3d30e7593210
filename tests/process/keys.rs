//! POST with an `Idempotency-Key`: each caller has its own keys, and a repeat changes nothing.

use peat_mesh_testing::{Pair, Process};
use serde_json::{Value, json};

/// A client with a token, as header lines.
struct Client(String);

impl Client {
    fn new(pair: &Pair, name: &str, rights: &[&str]) -> Self {
        let command = pair.alice.clone().set("PEAT_BROKER_PORT", "1");
        let token = command.arguments(&[&["token", "create", "--name", name], rights].concat()).run().out;
        Self(format!("authorization: Bearer {}\r\ncontent-type: application/json\r\n", token.trim()))
    }

    #[track_caller]
    fn send(&self, node: &Process, request: &str, key: &str, body: &Value, status: u16) -> Value {
        let (method, path) = request.split_once(' ').unwrap();
        let key = if key.is_empty() { String::new() } else { format!("idempotency-key: {key}\r\n") };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer =
            node.http().exchange(method, &format!("/api/v1/{path}"), &(key + &self.0), body.as_bytes());
        let answer = answer.unwrap();
        assert_eq!(answer.status, status, "{request}: {}", String::from_utf8_lossy(&answer.body));
        serde_json::from_slice(&answer.body).unwrap_or_default()
    }
}

#[test]
fn repeated_post_changes_nothing_and_other_callers_get_their_own_document() {
    let pair = Pair::new();
    let admin = Client::new(&pair, "admin", &["--admin"]);
    let [shop, desk] =
        ["shop", "desk"].map(|name| Client::new(&pair, name, &["--read", "*", "--write", "*"]));
    let [alice, bob] =
        [&pair.alice, &pair.bob].map(|node| node.clone().set("PEAT_HTTP_ACCESS", "token").serve());
    alice.until_ready();
    bob.until_ready();
    let none = Value::Null;
    let sync = || admin.send(&alice, "GET sync?wait_ms=25000", "", &none, 200);
    admin.send(&alice, "PUT collections/rows", "", &json!({"history": "latest", "ttl": "1h"}), 201);
    // Clients can only create documents, and `desk` cannot read them.
    let rule = json!({"read": "auth.name == 'shop'", "write": "!has(doc)"});
    for collection in ["full", "rows"] {
        admin.send(&alice, &format!("PUT rules/{collection}"), "", &rule, 200);
        let post = format!("POST documents/{collection}");
        let mut ids = Vec::new();
        for (client, body) in [(&shop, json!({"n": 1})), (&desk, json!({"n": 2}))] {
            let first = client.send(&alice, &post, "1", &body, 201);
            let path = format!("documents/{collection}/{}", first["id"].as_str().unwrap());
            let read = |node| admin.send(node, &format!("GET {path}"), "", &none, 200);
            let stored = read(&alice);
            assert!(stored["document"] == body && !ids.contains(&first["id"]));
            ids.push(first["id"].clone());
            sync();
            for node in [&alice, &bob] {
                assert_eq!(client.send(node, &post, "1", &body, 200), first);
                client.send(node, &post, "1", &json!({"n": 3}), 422);
                assert_eq!(read(node), stored, "neither version nor deadline changes");
            }
            // More than a document without history remembers.
            for n in 10..20 {
                admin.send(&alice, &format!("PUT {path}"), &n.to_string(), &json!({"n": n}), 200);
            }
            let edited = read(&alice);
            assert_eq!(client.send(&alice, &post, "1", &body, 200)["id"], first["id"]);
            assert_eq!(read(&alice), edited);
            admin.send(&alice, &format!("DELETE {path}"), "", &none, 204);
            client.send(&alice, &post, "1", &body, 412);
        }
    }
}
