//! What `follow` does with each kind of answer, and what its requests tell the server.

use std::collections::BTreeSet;

use peat_mesh_testing::{Process, Setup};
use serde_json::json;

use super::{Post, Server};
use crate::rig::node;

impl Post {
    fn header(&self, name: &str) -> Option<String> {
        self.head.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
    }

    fn id(&self) -> String {
        self.header("webhook-id").unwrap()
    }

    /// Returns the ids of the documents in a batch, joined.
    fn documents(&self) -> String {
        self.body.as_array().unwrap().iter().map(|change| change["id"].as_str().unwrap()).collect()
    }
}

/// Writes one document for each letter.
fn put_all(node: &Process, ids: &str) {
    for id in ids.chars() {
        node.put(&format!("orders/{id}"), &json!({}));
    }
}

/// Expects these batches, and gives these answers.
#[track_caller]
fn play(server: &Server, steps: &[(&str, &str)]) {
    for (documents, answer) in steps {
        let post = server.next();
        assert_eq!(post.documents(), *documents);
        post.answer(answer);
    }
}

#[test]
fn retry_after_as_a_date_counts_by_the_clock_of_the_server() {
    let ((_folder, node), server) = (node(), Server::start());
    put_all(&node, "a");
    let follow = server.follow(node.broker(), &[]).start();
    let dates = "date: Sun, 09 Sep 2001 01:00:00 GMT\r\nretry-after: Sun, 09 Sep 2001 01:02:00 GMT";
    server.expect("put", "a").answer(&format!("503 No\r\n{dates}"));
    let line = follow.err.find(0, |line| line.contains("trying again")).unwrap();
    assert!(line.ends_with("trying again in 120 s"), "{line}");
}

#[test]
fn redirect_keeps_the_request_and_gives_other_origins_no_credentials() {
    let ((_folder, node), mut server, other) = (node(), Server::start(), Server::start());
    put_all(&node, "a");
    let own = server.url.clone();
    for (url, variable, expected) in
        [(own.clone(), "Bearer x", "bearer x"), (own.replace("//", "//u:p@"), "", "basic dtpw")]
    {
        server.url = url;
        let _follow = server.follow(node.broker(), &[]).set("PEAT_FOLLOW_AUTHORIZATION", variable).start();
        let first = server.expect("put", "a");
        let id = first.id();
        first.answer(&format!("308 Moved\r\nlocation: {own}/new"));
        let second = server.expect("put", "a");
        assert!(second.head.starts_with("post /hidden/new "), "{}", second.head);
        assert_eq!(second.header("authorization").as_deref(), Some(expected));
        second.answer(&format!("307 Moved\r\nlocation: {}", other.url));
        for (server, next) in [(&other, "/again"), (&other, own.as_str()), (&server, "/back")] {
            let post = server.expect("put", "a");
            assert_eq!(
                (post.id(), post.header("authorization"), post.header("referer")),
                (id.clone(), None, None)
            );
            post.answer(&format!("307 Moved\r\nlocation: {next}"));
        }
        server.expect("put", "a").accept();
    }
}

#[test]
fn redirect_loop_is_a_failure() {
    let ((_folder, node), server) = (node(), Server::start());
    put_all(&node, "a");
    let follow = server.follow(node.broker(), &[]).start();
    for _ in 0..6 {
        server.expect("put", "a").answer("307 Moved\r\nlocation: /loop");
    }
    assert!(server.expect("put", "a").head.starts_with("post /hidden "));
    assert!(follow.stop().err.contains("more than 5 redirects"));
}

#[test]
fn batches_stay_smaller_after_413_and_410_ends_at_the_refused_part() {
    let ((_folder, node), server) = (node(), Server::start());
    put_all(&node, "abcdefgh");
    let follow = server.follow(node.broker(), &["--batch", "4"]).start();
    play(
        &server,
        &[("abcd", "413 No"), ("ab", "200 OK"), ("cd", "200 OK"), ("ef", "200 OK"), ("gh", "410 No")],
    );
    let ended = follow.ended();
    assert!(ended.status.code() == Some(1) && ended.err.contains("410 Gone"), "{}", ended.err);
    let _follow = server.follow(node.broker(), &["--batch", "4"]).start();
    play(&server, &[("gh", "200 OK")]);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn document_that_is_always_refused_is_named_and_can_be_skipped() {
    let ((_folder, node), server) = (node(), Server::start());
    put_all(&node, "abcd");
    let follow = server.follow(node.broker(), &["--batch", "4"]).start();
    play(&server, &[("abcd", "422 No"); 5]);
    play(&server, &[("ab", "200 OK"), ("cd", "422 No"), ("c", "422 No"), ("c", "422 No")]);
    let err = follow.stop().err;
    assert!(err.contains("orders/c blocks all later changes") && err.contains("--skip='c'"), "{err}");
    let follow = server.follow(node.broker(), &["--batch", "4", "--skip", "c"]).start();
    play(&server, &[("d", "200 OK")]);
    assert!(follow.stop().err.contains("skipped the put of orders/c"));
}

#[test]
fn id_is_the_same_only_for_a_repeated_request() {
    let ((folder, first), (_other, second), server) = (node(), node(), Server::start());
    put_all(&first, "a");
    let follow = server.follow(first.broker(), &[]).start();
    let post = server.expect("put", "a");
    let id = post.id();
    post.answer("503 No");
    let unanswered = server.expect("put", "a");
    assert_eq!(unanswered.id(), id);
    follow.kill();
    first.kill();
    let first = Setup::node("n", folder.path()).serve();
    let follow = server.follow(first.broker(), &[]).start();
    let mut ids = BTreeSet::new();
    let mut accept_new = |action, document| {
        let post = server.expect(action, document);
        let id = post.id();
        assert!(ids.insert(id.clone()), "{action} has the id of an earlier request");
        post.accept();
        id
    };
    assert_eq!(accept_new("put", "a"), id);
    for _ in 0..2 {
        first.http().exchange("DELETE", "/api/v1/documents/orders/a", "", b"").unwrap();
        accept_new("delete", "a");
        put_all(&first, "a");
        accept_new("put", "a");
    }
    follow.stop();
    put_all(&second, "bc");
    for _ in 0..2 {
        let follow = server.follow(second.broker(), &[]).start();
        accept_new("reset", "");
        accept_new("put", "b");
        let _unanswered = server.expect("put", "c");
        follow.kill();
    }
}

#[test]
fn expiry_differs_from_a_delete_also_for_a_late_reader() {
    let ((_folder, node), server, late) = (node(), Server::start(), Server::start());
    node.http().request("PUT", "/api/v1/collections/orders", Some(&json!({"history": "latest"}))).unwrap();
    put_all(&node, "ab");
    let _follow = server.follow(node.broker(), &[]).start();
    server.expect("put", "a").accept();
    server.expect("put", "b").accept();
    node.http().exchange("DELETE", "/api/v1/documents/orders/a", "", b"").unwrap();
    let deleted = json!({"action": "delete", "collection": "orders", "id": "a"});
    assert_eq!(server.next().accept(), deleted);
    node.put("orders/b?ttl=1s", &json!({"n": 1}));
    let expired = json!({"action": "delete", "collection": "orders", "id": "b", "expired": true});
    let mut changes = std::iter::repeat_with(|| server.next().accept());
    assert_eq!(changes.find(|change| change["action"] != "put"), Some(expired.clone()));
    let _follow = late.follow(node.broker(), &[]).start();
    assert_eq!([late.next().accept(), late.next().accept()], [deleted, expired]);
}

#[test]
fn unusable_signing_secret_is_refused_without_showing_it() {
    let ((_folder, node), server) = (node(), Server::start());
    for secret in ["whsec_c2hvcnQ=", "whsec_not-base64-not-base64-not-base64-not-base64"] {
        let ended = server.follow(node.broker(), &[]).set("PEAT_FOLLOW_SIGNING_SECRET", secret).run();
        assert!(ended.status.code() == Some(2) && ended.err.contains("at least 24 bytes"), "{}", ended.err);
        assert!(!ended.err.contains(secret));
    }
}

#[test]
fn mistyped_filter_does_not_reserve_the_position() {
    let ((_folder, node), server) = (node(), Server::start());
    put_all(&node, "a");
    let file = server.home.path().join("position");
    let follow =
        |filter| server.follow(node.broker(), &["--state", file.to_str().unwrap(), "--filter", filter]);
    assert_eq!(follow("doc.n ==").run().status.code(), Some(1));
    let _follow = follow("true").start();
    server.expect("put", "a").accept();
}
