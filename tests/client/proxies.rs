//! A node and its commands behind a reverse proxy: who is admin, answers of the proxy, and downloads that are cut off.

mod manual;

use std::fs;
use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use peat_mesh_testing::{Process, Setup, reserve_port};
use serde_json::json;

use crate::rig::{Done, Play, Scripted, Shell, head, node, program, refusal};

const MARK: &str = "#peat-mesh-end";
const REMOTE: &str = "x-forwarded-for: 203.0.113.9\r\n";

fn answer(status: u16, kind: &str, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} X\r\ncontent-type: {kind}\r\n\r\n{body}").into_bytes()
}

/// Runs a command at a server with these answers.
fn played(words: &str, answers: &[Vec<u8>]) -> Done {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("file"), "{}").unwrap();
    let server = Scripted::start(answers.iter().cloned().map(Play::Close).collect());
    Done::new(program(server.address, folder.path(), &Vec::from_iter(words.split(' '))).output().unwrap())
}

/// Sends the head of a request, and returns all that the node sends until it closes the connection.
fn raw(node: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(node).unwrap();
    write!(stream, "{request}\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn admin_status(node: &Process, lines: &str) -> u16 {
    node.http().exchange("GET", "/api/v1/tokens", lines, b"").unwrap().status
}

#[test]
fn client_from_another_machine_is_no_admin_of_a_local_api() {
    let shell = Shell::with_access("local");
    for (line, status) in [
        ("x-forwarded-for: 203.0.113.9", 401),
        ("x-forwarded-for: 127.0.0.1, 203.0.113.9, 127.0.0.1", 401),
        ("x-forwarded-for: 127.0.0.1\r\nx-forwarded-for: 203.0.113.9", 401),
        ("x-forwarded-for: 127.0.0.1\r\nX-Real-IP: 2001:db8::1", 401),
        ("x-forwarded-for: unknown", 401),
        ("x-forwarded-for: ä", 401),
        ("forwarded: for=127.0.0.1, by=127.0.0.1;For=\"[2001:db8::1]:80\"", 401),
        ("forwarded: for=_hidden", 401),
        ("forwarded: proto=https", 401),
        ("forwarded: proto=http; For=\"[::1]:4711\"", 200),
        ("x-forwarded-for: ::ffff:127.0.0.1, ::1", 200),
        ("x-real-ip: 127.0.0.1", 200),
    ] {
        assert_eq!(admin_status(&shell.node, &format!("{line}\r\n")), status, "{line}");
    }
    for (rights, status) in [("--name olga --admin", 200), ("--name anna --read notes", 403)] {
        let token = String::from_utf8(shell.run(&format!("token create {rights}")).out).unwrap();
        let lines = format!("{REMOTE}authorization: Bearer {}\r\n", token.trim());
        let answer = shell.node.http().exchange("GET", "/api/v1/tokens", &lines, b"").unwrap();
        assert_eq!((answer.status, answer.headers.get("peat-warning")), (status, None));
    }
}

#[test]
fn api_that_was_opened_on_purpose_stays_open() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_HTTP_ACCESS", "open").serve();
    assert_eq!(admin_status(&node, REMOTE), 200);
}

#[test]
fn node_names_what_a_proxy_gets_wrong() {
    let Shell { node, folder: _data, .. } = Shell::with_access("local");
    assert!(node.line_with("reverse proxy").contains("PEAT_HTTP_ACCESS=token"));
    for (path, line, status, remedy) in [
        ("/api/v1/node", "host: mesh.example.org", "421", "add it to PEAT_HTTP_HOSTS"),
        ("/api/v1/tokens", "host: localhost", "401", "a proxy has forwarded it"),
        ("/mesh/api/v1/documents/a/b", "host: localhost", "421", "remove the prefix"),
        ("/api/v1/ws", "sec-websocket-key: a", "426", "the headers Upgrade and Connection"),
    ] {
        let response = raw(node.broker(), &format!("GET {path} HTTP/1.0\r\n{REMOTE}{line}\r\n"));
        assert!(response.split(' ').nth(1) == Some(status) && response.contains(remedy), "{response}");
    }
}

#[test]
fn download_has_the_mark_only_on_request() {
    let (_data, node) = node();
    node.put("notes/a", &json!({"n": 1}));
    for route in ["backup", "export", "export?collection=none", "export?collection=notes&format=csv"] {
        let get = |lines| raw(node.broker(), &format!("GET /api/v1/{route} HTTP/1.0\r\n{lines}"));
        let body = |response: &str| response.split_once("\r\n\r\n").unwrap().1.to_owned();
        let [plain, marked] = ["", "peat-end: mark\r\n"].map(get);
        assert!(marked.contains("peat-end: mark") && !plain.contains("peat-end: mark"), "{route}");
        assert_eq!(body(&marked), body(&plain) + MARK, "{route}");
    }
}

/// Starts a proxy that speaks HTTP/1.0 to the node, and ends with the first download, of which it drops the last line.
fn cutting(node: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", reserve_port())).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let request = head(&mut stream).replacen("get", "GET", 1).replace("http/1.1", "HTTP/1.0");
            let response = raw(node, &request);
            if !response.contains("content-length") {
                let (end, _) = response.rmatch_indices('\n').nth(1).unwrap();
                return stream.get_mut().write_all(&response.as_bytes()[..=end]).unwrap();
            }
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    address
}

#[test]
fn download_that_is_cut_between_two_lines_leaves_no_file() {
    let shell = Shell::new();
    for document in ["notes/a", "notes/b"] {
        shell.node.put(document, &json!({"n": 1}));
    }
    for words in ["backup out", "export out", "export out --collection notes --format csv"] {
        let done = shell.run(&format!("{words} --node {}", cutting(shell.node.broker())));
        assert!(done.failed(1).contains("was cut off; out was not written"), "{words}: {}", done.err);
        assert!(!shell.folder.path().join("out").exists());
    }
    assert_eq!(shell.run("export out.csv --collection none").well(), "0 documents exported\n");
}

#[test]
fn export_finds_its_end_in_pieces_of_one_byte() {
    let lines = format!("\"#{MARK}\"\n");
    let promise = "peat-end: mark\r\n";
    // A proxy can drop the header.
    for (header, end, code) in [
        (promise, MARK, 0),
        (promise, "#peat", 1),
        (promise, "", 1),
        ("", MARK, 0),
        ("", "", 0),
        ("", "{", 1),
    ] {
        let chunks =
            lines.chars().chain(end.chars()).fold(String::new(), |all, byte| format!("{all}1\r\n{byte}\r\n"));
        let kind = format!("application/x-ndjson; charset=utf-8\r\n{header}transfer-encoding: chunked");
        let done = played("export -", &[answer(200, &kind, &format!("{chunks}0\r\n\r\n"))]);
        assert_eq!(done.code, Some(code), "{header} {end}: {}", done.err);
        assert!(code == 1 || done.out == lines.as_bytes(), "{header} {end}");
    }
}

fn foreign_answers() -> [Vec<u8>; 6] {
    [
        answer(404, "text/plain", "no route"),
        answer(502, "text/html", "<h1>Bad Gateway</h1>"),
        answer(200, "text/html", "<h1>Log in</h1>"),
        answer(302, "text/html", ""),
        answer(401, "application/json", r#"{"error":"log in"}"#),
        answer(404, "application/json", r#"{"error":"Not Found","status":404,"path":"/"}"#),
    ]
}

#[test]
fn answer_of_a_proxy_means_unavailable() {
    for foreign in foreign_answers() {
        for words in ["get a/b", "put a/b {}", "rm a/b", "blob ls", "backup out", "collection copy a b"] {
            let done = played(words, std::slice::from_ref(&foreign));
            assert!(done.failed(1).contains("is unavailable: a proxy"), "{words}: {}", done.err);
        }
    }
}

#[test]
#[ignore = "extended: waits between the attempts"]
fn watch_continues_after_answers_of_a_proxy() {
    let event = |id: u8| answer(200, "text/event-stream", &format!("id: {id}\ndata: {id}\n\n"));
    let answers =
        [&[event(1)][..], &foreign_answers()[..], &[event(2), refusal(401, "the end")][..]].concat();
    let done = played("watch notes -o ndjson", &answers);
    assert_eq!(done.out, b"1\n2\n", "{}", done.err);
}

#[test]
fn upload_that_a_proxy_refuses_is_not_repeated() {
    for words in ["blob put file", "import file"] {
        let done = played(words, &[answer(413, "text/html", "<h1>Too large</h1>")]);
        assert!(done.failed(1).contains("refused the request as too large"), "{}", done.err);
        assert_eq!(done.err.lines().count(), 1, "{}", done.err);
    }
}
