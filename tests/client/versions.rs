//! The version check of the commands, and what programs written for 0.7 require of a node.

use std::fs;
use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use serde_json::{Value, json};

use crate::rig::{Done, Shell, head, program, refusal, response};

const NOT_SUPPORTED: &str = "which this command does not support; upgrade the node to 0.7 or later";
const ASK_VERSION: &str = "get /api/v1/node";

/// A server that gives one response to `GET /node`, and `{}` to all other requests.
struct MockNode {
    address: SocketAddr,
    requests: Receiver<String>,
}

impl MockNode {
    fn start(about: Vec<u8>, repeats_ids: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, requests) = channel();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let head = head(&mut stream);
                let request = head.split(" http/").next().unwrap().to_owned();
                let id =
                    head.lines().find_map(|line| line.strip_prefix("accept: */*")).filter(|_| repeats_ids);
                let other = response(&format!("application/json{}", id.unwrap_or_default()), &json!({}));
                let answer = if request == ASK_VERSION { &about } else { &other };
                if sender.send(request).is_err() {
                    return;
                }
                let _ = stream.get_mut().write_all(answer);
                let _ = stream.get_ref().shutdown(Shutdown::Write);
                thread::spawn(move || stream.read_to_end(&mut Vec::new()));
            }
        });
        Self { address, requests }
    }

    /// Runs a command. Also returns the method and path of its requests, in lower case.
    fn run(&self, words: &str) -> (Done, Vec<String>) {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("file"), "{}").unwrap();
        let mut command = program(self.address, folder.path(), &Vec::from_iter(words.split(' ')));
        (Done::new(command.output().unwrap()), self.requests.try_iter().collect())
    }
}

fn about(version: &str) -> Vec<u8> {
    response("application/json", &json!({ "version": version }))
}

#[test]
fn command_names_the_version_of_an_old_node_and_changes_nothing() {
    let node = MockNode::start(about("0.6.0"), false);
    for words in [
        "get a/b",
        "put a/b {}",
        "rm a/b",
        "erase a/b --yes",
        "import file",
        "export out",
        "backup out",
        "blob put file",
        "rule set a --read true",
        "token revoke anna",
        "group set trucks --own orders",
        "status",
        "watch a",
    ] {
        let (done, requests) = node.run(words);
        let message = format!("runs version 0.6.0, {NOT_SUPPORTED}");
        assert!(done.failed(1).contains(&message), "{words}: {}", done.err);
        assert!(requests.iter().all(|request| request.starts_with("get ")), "{words}: {requests:?}");
    }
}

#[test]
fn version_that_two_releases_share_is_reported_as_either() {
    let (done, _) = MockNode::start(about("0.1.0"), false).run("rm a/b");
    assert!(done.failed(1).contains(&format!("runs version 0.1 or 0.2, {NOT_SUPPORTED}")), "{}", done.err);
}

#[test]
fn command_that_reads_first_needs_no_request_for_the_version() {
    let (done, requests) = MockNode::start(about("0.7.0"), true).run("rule set a --read true --write true");
    done.well();
    assert_eq!(requests, ["get /api/v1/rules/a", "put /api/v1/rules/a"]);
}

#[test]
fn command_asks_once_if_it_writes_first_or_a_proxy_drops_the_id() {
    for version in ["0.7.0", "0.8.0-rc.1", "0.10.0", "1.0.0"] {
        let node = MockNode::start(about(version), false);
        let (done, requests) = node.run("rule set a --read true --write true");
        done.well();
        assert_eq!(requests, ["get /api/v1/rules/a", ASK_VERSION, "put /api/v1/rules/a"]);
        let (done, requests) = node.run("rm a/b a/c");
        done.well();
        assert_eq!(requests, [ASK_VERSION, "delete /api/v1/documents/a/b", "delete /api/v1/documents/a/c"]);
    }
}

#[test]
fn command_works_behind_a_proxy_that_hides_the_version() {
    let (done, requests) = MockNode::start(b"HTTP/1.1 403 Forbidden\r\n\r\n".into(), false).run("rm a/b");
    done.well();
    assert_eq!(requests, [ASK_VERSION, "delete /api/v1/documents/a/b"]);
}

#[test]
fn command_writes_nothing_while_the_node_cannot_tell_its_version() {
    let (done, requests) = MockNode::start(refusal(503, "the node is starting"), false).run("rm a/b");
    assert!(done.failed(1).contains("the node is starting"), "{}", done.err);
    assert_eq!(requests, [ASK_VERSION]);
}

/// The console and `token revoke` of 0.7 fail without `older_nodes`, and its `revoke` fails without `not_sent`.
#[test]
fn responses_keep_the_fields_that_programs_of_0_7_require() {
    let shell = Shell::new();
    let call = |method: &str, path: &str, body: Option<Value>| {
        let (status, answer) =
            shell.node.http().request(method, &format!("/api/v1/{path}"), body.as_ref()).unwrap();
        assert_eq!(status, 200, "{method} {path}: {answer}");
        answer
    };
    shell.node.put("a/b", &json!({}));
    for answer in [
        call("POST", "documents/a/b/erase?force=true", None),
        call("DELETE", "collections/a?confirm=a&force=true", None),
        call("PUT", "retention/a?force=true", Some(json!({"purge_after": "1d"}))),
        call("GET", "retention/a", None),
        call("GET", "retention", None)["collections"][0].take(),
        call("DELETE", "tokens/anna?before=now", None),
    ] {
        assert_eq!(answer["older_nodes"], json!([]), "{answer}");
    }
    call("POST", "members/invite", Some(json!({"name": "van", "read": ["a"], "write": ["a"]})));
    assert_eq!(call("POST", "members/revoke", Some(json!({"name": "van"})))["not_sent"], json!([]));
    // Without this property, `restore` and `collection copy` of 0.7 drop or shorten deadlines.
    assert!(
        call("GET", "openapi.json", None)["components"]["schemas"]["Line"]["properties"]["expires_at"]
            .is_object()
    );
}

#[test]
fn options_from_the_manual_of_0_7_are_accepted_but_hidden() {
    let shell = Shell::new();
    fs::write(shell.folder.path().join("schema.json"), "{}").unwrap();
    fs::write(
        shell.folder.path().join("all.json"),
        r#"{"collections":{"b":{"rule":{"read":"true"},"schema":{}}}}"#,
    )
    .unwrap();
    for words in
        ["group set trucks --own orders", "invite truck --leaf --own orders", "apply all.json --force"]
    {
        let done = shell.run(words);
        assert_eq!(done.code, Some(0), "{words}: {}", done.err);
    }
    for (words, option) in [
        ("rule set a --read true", "--force"),
        ("schema set a schema.json", "--force"),
        ("collection set a --purge-after 1d", "--force"),
        ("group add trucks truck", "--force"),
        ("fleet", "--usage"),
    ] {
        let done = shell.run(&format!("{words} {option}"));
        assert_eq!(done.code, Some(0), "{words}: {}", done.err);
        assert!(!shell.run(&format!("{words} --help")).well().contains(option), "{words}");
    }
}
