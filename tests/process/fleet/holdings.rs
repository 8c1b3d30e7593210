//! What a leaf tells its clients about documents outside its invitation, and what it keeps across invitations.

use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, Message};

use super::{Fleet, command, in_sync, put};
use crate::latest::{check, events, next, send};
use crate::readers::{QUERIES, check_reset, last_id};

#[test]
fn withdrawn_collection_gets_409_and_is_removed_by_force() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    check(&hub, "PUT collections/rows", r#"{"history":"latest"}"#, 201);
    for doc in ["full/acme", "rows/acme"] {
        put(&hub, doc, &json!({"file": {"$blob": "1".repeat(64)}}));
    }
    let wide = fleet.device("truck", "--own p --read full,rows", &[&hub]);
    in_sync(&wide);
    put(&wide, "p/truck", &json!({}));
    wide.stop();

    let truck = fleet.device("truck", "--own p", &[&hub]);
    for name in ["full", "rows", "unknown"] {
        for path in ["", "/acme", "/acme/history", "/acme/conflicts", "/acme/sync"] {
            check(&truck, &format!("GET documents/{name}{path}"), "", 409);
        }
        for path in
            ["collections/", "export?collection=", "events?collection=", "events?snapshot=true&collection="]
        {
            check(&truck, &format!("GET {path}{name}"), "", 409);
        }
        check(&truck, "POST query", &json!({"collection": name}).to_string(), 409);
        assert_eq!(check(&truck, &format!("GET rights/{name}"), "", 200)["prefixes"], json!([]));
    }
    for path in ["documents", "collections", "export", "attachments"] {
        let answer = send(&truck, &format!("GET {path}"), "", "");
        let text = String::from_utf8(answer.body).unwrap();
        assert!(answer.status == 200 && !text.contains("acme") && !text.contains("rows"), "{path}: {text}");
    }
    assert_eq!(next(&mut events(&truck, "since=start", "")), "put truck");

    assert_eq!(check(&truck, "GET take", "", 200)["evicting"].as_array().unwrap().len(), 2);
    command(&truck, "take --all --force");
    truck.until_answer("/api/v1/take", |status| status["evicting"] == json!([]));
    assert_eq!(truck.document("p/truck"), Some(json!({})));
    truck.stop();

    let wide = fleet.device("truck", "--own p,full,rows", &[&hub]);
    assert_eq!(check(&wide, "GET take", "", 200)["evicting"], json!([]));
    assert_eq!([hub.collection("full").len(), hub.collection("rows").len()], [1, 1]);
}

#[test]
fn client_with_a_copy_becomes_live_at_a_leaf_without_the_collection_and_keeps_its_documents() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    put(&hub, "news/1", &json!({}));
    let truck = fleet.device("truck", "--own p", &[&hub]);
    let stream = TcpStream::connect(truck.broker()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let url = format!("ws://{}/api/v1/ws?changes=false", truck.broker());
    let (mut socket, _) = tungstenite::client(url, stream).unwrap();
    let mut ask = |mut message: Value, answers_count: usize| -> Vec<Value> {
        (message["query"], message["collection"]) = (json!("q"), json!("news"));
        socket.send(Message::text(message.to_string())).unwrap();
        let texts = std::iter::repeat_with(|| socket.read().unwrap()).filter(Message::is_text);
        texts.take(answers_count).map(|text| serde_json::from_slice(&text.into_data()).unwrap()).collect()
    };
    let event = |action: &str| json!({"type": "query", "query": "q", "action": action});

    for snapshot in ["never", "versions"] {
        assert_eq!(ask(json!({"type": "subscribe", "snapshot": snapshot}), 1), [event("live")]);
        let resumed = json!({"type": "subscribe", "snapshot": snapshot, "since": "1"});
        assert_eq!(ask(resumed, 2), [event("reset"), event("live")]);
    }
    let compared = ask(json!({"type": "compare", "seed": 7, "parts": [""]}), 1);
    assert_eq!(compared[0]["parts"], json!([{"versions": {}}]));
    for conflicts in [false, true] {
        let lookup = json!({"collection": "news", "conflicts": conflicts, "documents": [{"id": "1"}]});
        assert_eq!(check(&truck, "POST lookup", &lookup.to_string(), 200)["documents"][0]["behind"], true);
    }

    // Any other reader would take the empty result for the whole collection.
    for snapshot in [true, false] {
        assert_eq!(ask(json!({"type": "subscribe", "snapshot": snapshot}), 1)[0]["type"], "error");
    }
    check(&truck, "GET collections/news/sync", "", 409);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn readers_get_reset_exactly_if_an_invitation_hides_or_shows_documents() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    put(&hub, "p/north", &json!({}));
    put(&hub, "p/south", &json!({}));
    let mut truck = fleet.device("truck", "--read p/north", &[&hub]);
    for (invitations, is_reset) in
        [("p/north,p/south", false), ("p/south", true), ("p --leaf", true), ("q --leaf;p --leaf", true)]
    {
        in_sync(&truck);
        let ids = QUERIES.map(|query| last_id(&mut events(&truck, query, "")));
        for read in invitations.split(';') {
            truck.stop();
            truck = fleet.device("truck", &format!("--read {read}"), &[&hub]);
        }
        for (query, id) in QUERIES.iter().zip(ids) {
            let mut stream = events(&truck, query, &id);
            if is_reset {
                check_reset(&mut stream);
            } else {
                assert!(next(&mut stream).ends_with(" south"), "{query}");
            }
        }
    }
}

#[test]
fn write_before_the_first_contact_survives_a_narrower_invitation() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = crate::latest::start(&setup);
    put(&hub, "p/truck", &json!({"brakes": "fine", "driver": "anna"}));
    let [wide, narrow] = ["--own p --write p/other --read p/other", "--own p"]
        .map(|rights| fleet.invite("truck", rights, &[&hub]));
    hub.stop();
    let truck = wide.listen();
    put(&truck, "p/other", &json!({}));
    put(&truck, "p/truck", &json!({"brakes": "worn", "axles": [1, 2]}));
    truck.kill();
    for node in &[setup.serve(), narrow.listen()] {
        node.until_document("p/truck", &json!({"brakes": "worn", "axles": [1, 2], "driver": "anna"}));
    }
}

#[test]
fn client_without_a_right_learns_no_prefix() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let setup = fleet.invite("truck", "--own orders --write projects/acme", &[&hub]);
    let truck = setup.clone().set("PEAT_HTTP_ACCESS", "token").listen();
    truck.until_ready();
    let token = setup.set("PEAT_BROKER_PORT", &truck.broker().port().to_string());
    let token = token.arguments(&["token", "create", "--name", "anna", "--read", "orders"]).run().out;
    let ask = |path: &str| send(&truck, path, &format!("authorization: Bearer {}\r\n", token.trim()), "");
    assert_eq!(ask("GET rights/orders").json()["prefixes"], json!(["truck"]));
    assert_eq!(ask("GET rights/projects").json(), ask("GET rights/unknown").json());
    for path in ["projects/other", "projects/other/sync", "unknown/other"] {
        assert_eq!(ask(&format!("GET documents/{path}")).status, 403, "{path}");
    }
}
