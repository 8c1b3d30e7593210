//! Released nodes accept tokens that renew. Revocations of earlier tokens work from the third release on, and do not disturb older nodes.

use std::path::Path;

use peat_mesh_testing::{Process, released_program, until};
use serde_json::{Value, json};

use crate::devices::command;
use crate::files::{FIRST, SECOND, SINCE_THIRD};
use crate::formation::Formation;

/// Sends a request such as `GET login` with a token, and returns the status and the body.
fn send(node: &Process, token: &str, request: &str, body: Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').unwrap();
    let head = format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = node.http().exchange(method, &format!("/api/v1/{path}"), &head, body.as_bytes()).unwrap();
    (answer.status, answer.json())
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_node_is_named_and_keeps_accepting_the_name() {
    for program in [FIRST, SECOND].into_iter().filter_map(released_program) {
        let formation = Formation::new(&[None, Some(&program), None]);
        let [new, old, other] =
            [0, 1, 2].map(|at| formation.nodes[at].clone().set("PEAT_HTTP_ACCESS", "token").serve());
        let command = |node: &Process, words: &str| {
            let setup = formation.nodes[0].clone().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
            setup.arguments(&Vec::from_iter(words.split(' '))).run()
        };
        let admin = command(&new, "token create --name olga --admin").out.trim().to_owned();
        let sync = || {
            for node in [&old, &new, &other] {
                node.line_with("Initial sync complete");
                assert_eq!(send(node, &admin, "GET sync?wait_ms=25000", Value::Null).0, 200);
            }
        };
        let token = |(_, answer): (u16, Value)| answer["token"].as_str().unwrap().to_owned();
        let create = |node: &Process, body: Value| token(send(node, &admin, "POST tokens", body));
        let statuses =
            |token: &str| [&new, &old, &other].map(|node| send(node, token, "GET login", Value::Null).0);
        new.connected_to("bob");
        new.connected_to("carol");
        sync();

        let link = create(&new, json!({"name": "anna", "rights": "read=jobs", "renew_for_secs": 31_536_000}));
        let renewed = token(send(&other, &link, "POST login/extend", json!({})));
        let of_old = create(&old, json!({"name": "anna", "rights": "read=notes"}));
        assert_eq!([&link, &renewed, &of_old].map(|token| statuses(token)), [[200; 3]; 3]);
        let refused = command(&old, "token revoke anna --before now");
        assert!(
            !refused.status.success() && refused.err.contains("nothing was revoked"),
            "{}",
            refused.all()
        );
        sync();
        let listed = send(&new, &admin, "GET tokens", Value::Null).1;
        let of_anna = listed["tokens"].as_array().unwrap().iter().filter(|token| token["name"] == "anna");
        assert_eq!(of_anna.count(), 2, "{listed}");

        let revoked = command(&new, "token revoke anna --before now");
        assert!(revoked.err.contains("older nodes still accept them: bob."), "{}", revoked.all());
        sync();
        assert_eq!([&link, &renewed, &of_old].map(|token| statuses(token)), [[401, 200, 401]; 3]);
        assert_eq!(statuses(&create(&new, json!({"name": "anna", "rights": "read=jobs"}))), [200; 3]);
        // A released node dates tokens in seconds, so those of the revocation's second end, too.
        until("a later token of the released node works", || {
            statuses(&create(&old, json!({"name": "anna", "rights": "read=notes"}))) == [200; 3]
        });
        let link = command(&old, "token create --name anna --read jobs --link https://app.example/");
        assert!(link.err.contains("too old for links that renew"), "{}", link.all());
        assert_eq!(statuses(link.out.lines().next().unwrap().split_once("#token=").unwrap().1), [200; 3]);
        assert!(!old.stop().all().contains(" frame"), "the released node got a frame that it does not know");
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn revocation_of_earlier_tokens_works_in_both_directions_since_the_third_release() {
    for program in SINCE_THIRD.into_iter().filter_map(released_program) {
        revoke_at_each_node(&program);
    }
}

fn revoke_at_each_node(released: &Path) {
    let formation = Formation::new(&[None, Some(released)]);
    let nodes = [0, 1].map(|at| formation.nodes[at].clone().set("PEAT_HTTP_ACCESS", "token").serve());
    nodes[0].connected_to("bob");
    for node in &nodes {
        node.until_ready();
    }
    let statuses =
        |token: &str| nodes.each_ref().map(|node| send(node, token.trim(), "GET login", Value::Null).0);
    for (setup, node) in formation.nodes.iter().zip(&nodes) {
        let token = command(setup, node, "token create --name anna --read jobs");
        assert_eq!(statuses(&token), [200; 2]);
        command(setup, node, "token revoke anna --before now");
        until("both nodes refuse the token", || statuses(&token) == [401; 2]);
    }
}
