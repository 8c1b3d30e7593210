//! A backup of a node whose start is not over.

use std::fs;
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::thread;

use peat_mesh_testing::{Setup, reserve_port};
use serde_json::{Value, json};

use super::set_aside;
use crate::rig::{head, node};

/// Returns the messages of a backup, and its archive as text. An incomplete backup must fail, and have another name.
#[track_caller]
fn backup(node: SocketAddr, is_incomplete: bool) -> (String, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.tar");
    let command = Setup::empty().set("PEAT_BROKER_PORT", &node.port().to_string());
    let ended = command.arguments(&["backup", file.to_str().unwrap()]).run();
    assert_eq!([ended.status.success(), file.exists()], [!is_incomplete; 2], "{}", ended.all());
    let file = if is_incomplete { set_aside(folder.path()).remove(0) } else { file };
    (ended.err, String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned())
}

/// Plays a node for one backup. Its start ends with this request of `/ready`; only then it has `peers`, and a revocation.
fn starting_node(ready_at: usize, peers: Value) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let members = json!([
            {"name": "stolen", "key": "2", "kind": "revoked", "read": [], "write": []},
            {"name": "late", "key": "4", "kind": "invited", "read": [], "write": ["logs", "tracks/late"]},
            {"name": "done", "key": "5", "kind": "invited", "read": [], "write": ["logs"]},
        ]);
        let mut asked = 0;
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let request = head(&mut stream);
            let route = request.split([' ', '?']).nth(1).unwrap().strip_prefix("/api/v1/").unwrap();
            asked += usize::from(route == "ready");
            let is_ready = asked >= ready_at;
            let later = |list: &Value| if is_ready { list.clone() } else { json!([]) };
            let body = match route {
                "node" => json!({"node_id": "n", "endpoint_id": "1", "version": env!("CARGO_PKG_VERSION")}),
                "ready" => json!({"checks": [{"name": "sync", "ok": is_ready, "detail": "starting"}]}),
                "sync" => {
                    let connected = u8::from(peers[0]["state"] == "connected");
                    json!({"summary": "cut off", "connected": connected, "peers": later(&peers), "quarantined": []})
                }
                "members" => json!({"members": later(&members)}),
                "members/records" | "members/notes" => json!({"records": []}),
                "collections/logs/sync" => json!({"complete": true}),
                "collections/tracks/sync" => json!({"complete": false}),
                "former-keys" => json!({"can_sign": true, "present": [], "former": [], "removed": []}),
                "blobs" => json!({"count": 0, "blobs": []}),
                _ => json!({}),
            };
            let kind = if route == "backup" { "x-ndjson" } else { "json" };
            let answer = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: application/{kind}\r\nconnection: close\r\n\r\n{body}\n"
            );
            stream.get_mut().write_all(answer.as_bytes()).unwrap();
            if route == "blobs" {
                return;
            }
        }
    });
    address
}

#[test]
fn backup_waits_for_the_start_and_has_the_revocations_that_it_brings() {
    let (messages, archive) = backup(starting_node(4, json!([])), false);
    assert!(!messages.contains("warning"), "{messages}");
    assert!(archive.contains(r#""gaps":[],"revoked":[{"name":"stolen""#), "{archive}");
}

#[test]
fn backup_is_partial_if_the_start_ends_without_a_reachable_peer() {
    let peers = json!([{
        "endpoint_id": "3", "state": "waiting", "in_sync": false, "documents_to_send": 0, "documents_to_receive": 0,
    }]);
    let (messages, _) = backup(starting_node(1, peers), false);
    assert!(messages.contains("is partial: it has not caught up: cut off"), "{messages}");
}

#[test]
fn backup_is_partial_if_the_node_is_behind_a_device_with_limits() {
    for (key, is_partial) in [("4", true), ("5", false)] {
        let peers = json!([{
            "endpoint_id": key, "state": "connected", "in_sync": false, "documents_to_send": 0, "documents_to_receive": 0,
        }]);
        let (messages, _) = backup(starting_node(1, peers), false);
        assert_eq!(messages.contains("is partial"), is_partial, "{messages}");
    }
}

#[test]
fn backup_fails_if_the_node_is_behind_a_connected_peer() {
    let peers = json!([{
        "endpoint_id": "3", "state": "connected", "in_sync": false, "documents_to_send": 0, "documents_to_receive": 7,
    }]);
    let (messages, archive) = backup(starting_node(1, peers), true);
    assert!(messages.contains("missing data that the node doesn't have"), "{messages}");
    assert!(archive.contains("it has not caught up"), "{archive}");
}

#[test]
#[ignore = "extended: the node waits for the timeout of a dial"]
fn backup_of_a_new_node_is_whole_although_one_of_its_peers_is_off() {
    let (folder, first) = node();
    first.put("orders/1", &json!({}));
    let peers = [first.entry(), format!("off@127.0.0.1:{}", reserve_port())];
    let new = Setup::node("new", &folder.path().join("new")).peers(&peers).listen();
    let (messages, archive) = backup(new.broker(), false);
    assert!(!messages.contains("warning"), "{messages}");
    assert!(archive.contains(r#""documents":1,"#), "{archive}");
}
