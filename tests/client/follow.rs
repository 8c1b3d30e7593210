//! `follow` with a server whose answers the test chooses. `tests/follow/run` uses PostgreSQL and NATS.

mod answers;

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, sync_channel};

use peat_mesh_testing::{PATIENCE, Pair, Setup};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::rig::{Play, Scripted, head, node, refusal, whole};

struct Server {
    url: String,
    connections: Receiver<TcpStream>,
    /// The home folder of the command.
    home: TempDir,
}

/// A request that waits for its answer.
struct Post {
    head: String,
    body: Value,
    stream: TcpStream,
}

impl Server {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hidden", listener.local_addr().unwrap());
        let (sender, connections) = sync_channel(0);
        std::thread::spawn(move || listener.incoming().try_for_each(|stream| sender.send(stream.unwrap())));
        Self { url, connections, home: tempfile::tempdir().unwrap() }
    }

    fn follow(&self, node: SocketAddr, more: &[&str]) -> Setup {
        let words = ["follow", "orders", "--to", &self.url, "--node", &node.to_string()];
        Setup::empty().set("HOME", self.home.path().to_str().unwrap()).arguments(&[&words, more].concat())
    }

    fn next(&self) -> Post {
        let mut stream = BufReader::new(self.connections.recv_timeout(PATIENCE).unwrap());
        let head = head(&mut stream);
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let body = serde_json::from_reader(stream.by_ref().take(length.parse().unwrap())).unwrap();
        Post { head, body, stream: stream.into_inner() }
    }

    /// Checks action and id of the next request.
    #[track_caller]
    fn expect(&self, action: &str, id: &str) -> Post {
        let post = self.next();
        let text = |name: &str| post.body[name].as_str().unwrap_or_default();
        assert_eq!([text("action"), text("collection"), text("id")], [action, "orders", id]);
        post
    }
}

impl Post {
    fn answer(mut self, status: &str) -> Value {
        let answer = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 3\r\n\r\nwhy");
        self.stream.write_all(answer.as_bytes()).unwrap();
        self.body
    }

    fn accept(self) -> Value {
        self.answer("200 OK")
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn refused_change_is_repeated_before_later_ones() {
    let ((_folder, node), server) = (node(), Server::start());
    node.put("orders/a", &json!({"n": 0}));
    let follow =
        server.follow(node.broker(), &[]).set("PEAT_FOLLOW_AUTHORIZATION", "'Bearer hidden'\r").start();
    let first = server.expect("put", "a");
    assert!(first.head.starts_with("post /hidden ") && first.head.contains("authorization: bearer hidden\r"));
    for n in 1..=5 {
        node.put("orders/a", &json!({"n": n}));
        node.put("others/a", &json!({"n": n}));
    }
    node.http().exchange("DELETE", "/api/v1/documents/orders/a", "", b"").unwrap();
    first.answer("429 No\r\nretry-after: 1");
    server.expect("put", "a").answer("302 No\r\nlocation: /login");
    drop(server.expect("put", "a"));
    for n in 0..=5 {
        assert_eq!(server.expect("put", "a").accept()["document"], json!({"n": n}));
    }
    server.expect("delete", "a").accept();
    let ended = follow.stop();
    assert!(ended.err.contains("429 Too Many Requests why; trying again in 1 s"), "{}", ended.err);
    assert!(ended.status.success() && !ended.err.contains("hidden"), "{}", ended.err);
}

#[test]
fn restart_continues_with_the_first_unanswered_change() {
    let ((folder, node), server) = (node(), Server::start());
    node.put("orders/a", &json!({}));
    node.put("orders/b", &json!({}));
    let follow = server.follow(node.broker(), &[]).start();
    server.expect("put", "a").accept();
    let _unanswered = server.expect("put", "b");
    follow.stop();
    let follow = server.follow(node.broker(), &[]).start();
    let _unanswered = server.expect("put", "b");
    follow.kill();
    node.http().exchange("DELETE", "/api/v1/documents/orders/a", "", b"").unwrap();
    node.kill();
    let node = Setup::node("n", folder.path()).serve();
    let _follow = server.follow(node.broker(), &[]).start();
    server.expect("put", "b").accept();
    server.expect("delete", "a").accept();
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn interrupted_reset_is_repeated_even_at_the_first_node() {
    let ((_one, first), (_two, second), server) = (node(), node(), Server::start());
    first.put("orders/a", &json!({}));
    first.put("orders/b", &json!({}));
    second.put("orders/c", &json!({}));
    let follow = server.follow(first.broker(), &[]).start();
    server.expect("put", "a").accept();
    let _unanswered = server.expect("put", "b");
    follow.stop();
    for (node, id) in [(&second, "c"), (&first, "a")] {
        let follow = server.follow(node.broker(), &[]).start();
        server.expect("reset", "").accept();
        let _unanswered = server.expect("put", id);
        follow.kill();
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn stream_that_breaks_within_an_event_continues_before_it() {
    let text =
        b"id: 1-1\ndata: {\"action\":\"leave\",\"collection\":\"orders\",\"id\":\"a\"}\n\nid: 1-2\ndata: {";
    let answers = [refusal(503, "starting"), whole(text, text.len()), refusal(401, "token expired")];
    let (node, server) = (Scripted::start(answers.map(Play::Close).into()), Server::start());
    let follow = server.follow(node.address, &[]).start();
    server.expect("delete", "a").accept();
    for since in ["since=start ", "since=start ", "since=1-1 "] {
        assert!(node.request().contains(since));
    }
    let ended = follow.ended();
    assert!(ended.status.code() == Some(1) && ended.err.contains("token expired"), "{}", ended.err);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn batches_have_the_matching_documents_in_order() {
    let ((_folder, node), server) = (node(), Server::start());
    for n in 0..8 {
        node.put(
            &format!("orders/{n}"),
            &json!({"n": n, "text": "x".repeat(if n == 4 { 600_000 } else { 1 })}),
        );
    }
    let _follow = server.follow(node.broker(), &["--batch", "3", "--filter", "doc.n < 7"]).start();
    let mut numbers = Vec::new();
    while numbers.len() < 8 {
        let batch = server.next().accept();
        let batch: Vec<_> =
            batch.as_array().unwrap().iter().map(|change| change["document"]["n"].clone()).collect();
        assert!(batch.len() <= if batch.contains(&json!(4)) { 1 } else { 3 }, "{batch:?}");
        numbers.extend(batch);
    }
    assert_eq!(json!(numbers), json!([0, 1, 2, 3, 4, 5, 6, null]));
}

#[test]
fn position_that_is_in_use_foreign_or_corrupt_is_refused() {
    let ((_folder, node), server) = (node(), Server::start());
    let file = server.home.path().join("position");
    let follow =
        |filter| server.follow(node.broker(), &["--state", file.to_str().unwrap(), "--filter", filter]);
    let refused = |filter, cause| {
        let ended = follow(filter).run();
        assert!(ended.status.code() == Some(1) && ended.err.contains(cause), "{}", ended.err);
    };
    node.put("orders/a", &json!({"n": 1}));
    node.put("orders/b", &json!({"n": 1}));
    let running = follow("doc.n == 1").start();
    server.expect("put", "a").accept();
    let _unanswered = server.expect("put", "b");
    refused("doc.n == 1", "another `follow` uses");
    running.stop();
    refused("doc.n == 2", "another collection or filter");
    std::fs::write(&file, "notes").unwrap();
    refused("doc.n == 1", "not a position");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn reset_waits_until_the_node_has_the_collection() {
    let ((_folder, first), pair, server) = (node(), Pair::new(), Server::start());
    first.put("orders/a", &json!({}));
    first.put("orders/b", &json!({}));
    let follow = server.follow(first.broker(), &[]).start();
    server.expect("put", "a").accept();
    let _unanswered = server.expect("put", "b");
    follow.stop();
    let alice = pair.alice.serve();
    alice.put("orders/c", &json!({}));
    let bob = pair.bob.clone().set("PEAT_TAKE", "others").serve();
    bob.line_with("Initial sync complete");
    let ended = server.follow(bob.broker(), &[]).run();
    assert!(ended.status.code() == Some(1) && ended.err.contains("does not take"), "{}", ended.err);

    // The node is ready, and takes the collection, but has nothing of it.
    alice.kill();
    bob.http().request("PUT", "/api/v1/take", Some(&json!({"collections": null}))).unwrap();
    let follow = server.follow(bob.broker(), &[]).start();
    let is_cause = |line: &str| line.contains("waiting before `reset`, because this node is not connected");
    assert!(follow.err.find(0, is_cause).is_some(), "{}", follow.err.text());
    assert!(server.connections.try_recv().is_err());
    let _alice = pair.alice.serve();
    let reset = server.expect("reset", "");
    assert_eq!(bob.document("orders/c"), Some(json!({})));
    reset.accept();
    server.expect("put", "c").accept();
}
