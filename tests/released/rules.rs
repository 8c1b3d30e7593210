//! A node that was away gets the access rules before the documents, even from a peer of version 0.7.

use std::path::Path;

use peat_mesh_testing::{PATIENCE, Process, released_program, until, until_within};
use serde_json::json;

use crate::api::{Client, put, send};
use crate::files::SEVENTH;
use crate::formation::Formation;

const ORDERS_COUNT: usize = 4_000;

fn forbid_orders(node: &Process) {
    let rule = br#"{"read": "doc.owner == auth.name", "write": "false"}"#;
    send(node, "PUT", "/rules/orders", "application/json", rule);
}

fn write_orders(node: &Process) {
    let line = |number| {
        format!(
            "{}\n",
            json!({"collection": "orders", "id": format!("{number:05}"), "document": {"owner": "ben"}})
        )
    };
    let lines: String = (0..ORDERS_COUNT).map(line).collect();
    let answer = send(node, "POST", "/import", "application/x-ndjson", lines.as_bytes()).json();
    assert_eq!(answer["imported"], ORDERS_COUNT, "{answer}");
}

/// Bob is away while Alice, who runs `program`, gets a rule and documents that it hides. `is_rule_first`: in this order.
fn returning_node_hides(program: Option<&Path>, is_rule_first: bool) {
    let formation = Formation::new(&[program, None]);
    let (alice, bob) = (formation.nodes[0].serve(), formation.nodes[1].serve());
    let (anna, admin) = (Client::new(&alice, "anna", "read=* write=*"), Client::new(&alice, "root", "admin"));
    put(&alice, "notes/1", &json!({"n": 1}));
    bob.until_document("notes/1", &json!({"n": 1}));
    bob.stop();
    if is_rule_first {
        forbid_orders(&alice);
    }
    write_orders(&alice);
    if !is_rule_first {
        forbid_orders(&alice);
    }

    let bob = formation.nodes[1].clone().set("PEAT_HTTP_ACCESS", "token").serve();
    until_within(2 * PATIENCE, "bob has all orders", || {
        let (status, answer, _) = anna.send(&bob, "GET", "orders", "");
        assert!(status != 200 || answer["documents"].as_array().unwrap().is_empty(), "{answer}");
        let (status, answer, may_retry) = anna.send(&bob, "PUT", "orders/new", "{}");
        assert!(status == 403 || status == 503 && may_retry, "{status} {answer}");
        let (status, answer, _) = anna.send(&bob, "GET", "notes", "");
        assert_eq!((status, answer["documents"].as_array().unwrap().len()), (200, 1), "{answer}");
        let all = admin.send(&bob, "GET", "orders?limit=1", "").1;
        if all["count"] == ORDERS_COUNT { Ok(()) } else { Err(all) }
    });
    let (status, answer, _) = anna.send(&bob, "PUT", "orders/new", "{}");
    assert_eq!(status, 403, "{answer}");
    bob.stop();
    alice.stop();
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn returning_node_never_shows_what_a_rule_hides() {
    returning_node_hides(None, true);
    returning_node_hides(None, false);
}

#[test]
#[ignore = "extended: needs released programs"]
fn returning_node_gets_rules_of_a_released_peer_first() {
    let Some(released) = released_program(SEVENTH) else { return };
    returning_node_hides(Some(&released), true);
    returning_node_hides(Some(&released), false);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn lone_node_accepts_writes_of_restricted_clients() {
    let formation = Formation::new(&[None, None]);
    let alice = formation.nodes[0].clone().set("PEAT_START_ALONE", "true").serve();
    let anna = Client::new(&alice, "anna", "read=* write=*");
    put(&alice, "notes/1", &json!({"n": 1}));
    alice.stop();
    let alice = formation.nodes[0].clone().set("PEAT_HTTP_ACCESS", "token").serve();
    assert_eq!(anna.send(&alice, "GET", "notes/1", "").0, 200);
    until("alice stops looking for peers", || anna.send(&alice, "PUT", "notes/2", "{}").0 != 503);
    assert_eq!(anna.send(&alice, "GET", "notes/2", "").0, 200);
}
