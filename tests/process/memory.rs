//! Many readers of large documents need a limited amount of memory, and hold up no small request.

use std::net::TcpStream;
use std::thread;

use peat_mesh_testing::{Http, PATIENCE, Process, Setup};
use serde_json::{Value, json};
use tempfile::TempDir;

const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

fn node() -> (TempDir, Process) {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    (folder, node)
}

/// Checks how far the peak of the node's memory is above an earlier one.
#[track_caller]
fn check_growth(node: &Process, before_kib: Option<u64>, mib_max: u64, what: &str) {
    if let (Some(before_kib), Some(peak_kib)) = (before_kib, node.peak_kib()) {
        assert!(peak_kib < before_kib + mib_max * 1024, "{what}: {peak_kib} KiB after {before_kib}");
    }
}

/// Sends requests whose responses are never read.
fn silent(node: &Process, count: usize, path: &str, lines: &str) -> Vec<Http> {
    let open = |_| {
        let mut client = node.http();
        client.send_head("GET", &format!("/api/v1/{path}"), lines).unwrap();
        client
    };
    (0..count).map(open).collect()
}

#[test]
#[ignore = "extended: much data"]
fn readers_of_a_large_history_fit_into_a_default_pod() {
    let (_folder, node) = node();
    let item = |n: u32| {
        json!({"sku": format!("A{n:05}"), "name": format!("part number {n}"), "price": n, "unit": "piece", "stock": n % 97,
            "group": n % 40, "tax": 19, "shelf": format!("B{}", n % 300), "weight": 1.25, "active": n.is_multiple_of(2)})
    };
    let mut document = json!({"items": (0..20_000).map(item).collect::<Value>()});
    let first = node.put("big/a", &document).1["version"].take();
    document["note"] = 1.into();
    node.put("big/a", &document);
    let version = format!("?version={}", first.as_str().unwrap());
    thread::scope(|scope| {
        for path in ["/history", "/history", "/history", "/history", &version] {
            let stream = TcpStream::connect(node.broker()).unwrap();
            let (mut client, path) =
                (Http::over(stream.try_clone().unwrap()).unwrap(), format!("/api/v1/documents/big/a{path}"));
            // The last reader waits for all others.
            stream.set_read_timeout(Some(4 * PATIENCE)).unwrap();
            scope.spawn(move || assert_eq!(client.exchange("GET", &path, "", b"").unwrap().status, 200));
        }
    });
    check_growth(&node, Some(0), 230, "readers");
}

#[test]
#[ignore = "extended: much data"]
fn clients_that_do_not_read_large_answers_need_limited_memory() {
    let (_folder, node) = node();
    for id in 0..4 {
        node.put(&format!("big/{id}"), &json!({"text": "x".repeat(4_000_000)}));
    }
    let before_kib = node.peak_kib();
    for (path, lines) in [
        ("documents/big/0", ""),
        ("documents/big", ""),
        ("events?collection=big&snapshot=true", ""),
        ("events?collection=big&snapshot=true&since=start", ""),
        ("events?since=start", ""),
        ("ws?since=start", UPGRADE),
    ] {
        // The first one alone: behind the others, it would wait until they are closed.
        let mut clients = silent(&node, 1, path, lines);
        assert!(matches!(clients[0].answer_head().unwrap().0, 101 | 200));
        clients.extend(silent(&node, 59, path, lines));
        // The node has got to all of the clients when it has answered these.
        for round in 0..20 {
            assert!(node.put("small/a", &json!({"round": round})).0 < 300);
            assert_eq!(node.get("/api/v1/documents/small").0, 200);
        }
        check_growth(&node, before_kib, 80, path);
    }
}

/// Returns a socket of RxDB that has sent a push, apart from its last byte.
fn unfinished_push(node: &Process, bytes: usize) -> Http {
    let mut client = silent(node, 1, "rxdb", UPGRADE).remove(0);
    assert_eq!(client.answer_head().unwrap().0, 101);
    let mut push = br#"{"id":"1","collection":"c","method":"masterWrite","params":[[]]"#.to_vec();
    push.resize(bytes - 1, b' ');
    // The head of a text frame whose mask changes nothing.
    client.send(&[&[0x81, 0xff][..], &(bytes as u64).to_be_bytes(), &[0; 4], &push].concat()).unwrap();
    client
}

#[test]
#[ignore = "extended: much data"]
fn pushes_of_rxdb_share_the_memory_for_bodies_and_each_gets_an_answer() {
    let (_folder, node) = node();
    let before_kib = node.peak_kib();
    let finish = |client: &mut Http| {
        // After the answer, the node closes the connection.
        client.send(b"}\x88\x80\0\0\0\0").unwrap();
        String::from_utf8_lossy(&client.rest().unwrap()).into_owned()
    };
    let mut clients: Vec<_> = (0..30).map(|_| unfinished_push(&node, 8_000_000)).collect();
    let answers: Vec<_> = clients.iter_mut().map(finish).collect();
    check_growth(&node, before_kib, 100, "writers");
    let count = |result: &str| answers.iter().filter(|answer| answer.contains(result)).count();
    let (written, refused) = (count(r#""result":[]"#), count("too many request bodies"));
    assert!(written >= 4 && written + refused == 30, "{answers:?}");
    assert!(finish(&mut unfinished_push(&node, 8_000_000)).contains(r#""result":[]"#));
}
