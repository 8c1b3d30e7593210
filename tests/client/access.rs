//! Who may use the API on a loopback address, and the command `console`.

use std::time::SystemTime;

use futures_util::{SinkExt, StreamExt};
use peat_mesh_testing::{PATIENCE, Process, Setup, secret_text};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_tungstenite::connect_async;

use crate::rig::Shell;

const SECRET: &str = "PEAT_FORMATION_SECRET";

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

/// Logs in as a browser does, and returns the header line with the cookie.
fn cookie(node: &Process, token: &str) -> String {
    let body = json!({ "token": token }).to_string();
    let head = "content-type: application/json\r\n";
    let answer = node.http().exchange("POST", "/api/v1/login", head, body.as_bytes()).unwrap();
    format!("cookie: {}\r\n", answer.headers["set-cookie"].split(';').next().unwrap())
}

/// Returns the statuses for reading `notes`, for reading `wages`, and for a route of admins.
fn statuses(node: &Process, lines: &str) -> [u16; 3] {
    ["documents/notes", "documents/wages", "tokens"]
        .map(|path| node.http().exchange("GET", &format!("/api/v1/{path}"), lines, b"").unwrap().status)
}

/// Sends messages over a new WebSocket, and returns the first response that contains `wanted`, or the frame that closes the socket.
async fn talk(node: &Process, route: &str, messages: &[Value], wanted: &str) -> String {
    let mut socket = connect_async(format!("ws://{}/api/v1/{route}", node.broker())).await.unwrap().0;
    for message in messages {
        socket.feed(message.to_string().into()).await.unwrap();
    }
    socket.flush().await.unwrap();
    loop {
        let frame = timeout(PATIENCE, socket.next()).await.unwrap().unwrap().unwrap();
        if frame.is_close() || frame.to_string().contains(wanted) {
            return frame.to_string();
        }
    }
}

fn subscribe(collection: &str) -> Value {
    json!({"type": "subscribe", "query": "mine", "collection": collection})
}

/// Checks that a token for `notes` has no further permissions, however the client presents it.
async fn check_limited_token(shell: &Shell) {
    let node = &shell.node;
    for doc in ["notes/a", "wages/a"] {
        shell.run(&format!("put {doc} '{{\"text\":\"content\"}}'")).well();
    }
    let created = shell.run("token create --name anna --read notes");
    let token = str::from_utf8(&created.out).unwrap().trim();
    for lines in [bearer(token), cookie(node, token)] {
        assert_eq!(statuses(node, &lines), [200, 403, 403], "{lines}");
    }
    assert_eq!(statuses(node, &bearer("mistyped")), [401; 3]);
    assert!(shell.run(&format!("get wages/a --token {token}")).failed(1).contains("read"));

    let login = json!({"type": "login", "token": token});
    let headers = json!({"authorization": format!("Bearer {token}")});
    for (name, is_readable) in [("notes", true), ("wages", false)] {
        let live = talk(node, "ws", &[login.clone(), subscribe(name)], "mine").await;
        assert_eq!(!live.contains("\"error\""), is_readable, "{live}");
        let calls = [
            json!({"id": "auth", "collection": name, "method": "auth", "params": [headers]}),
            json!({"id": "mine", "collection": name, "method": "masterChangesSince", "params": [null, 10]}),
        ];
        let pulled = talk(node, "rxdb", &calls, "mine").await;
        assert_eq!(pulled.contains("content"), is_readable, "{pulled}");
    }
}

#[tokio::test]
async fn client_on_the_same_machine_needs_a_token_by_default() {
    let shell = Shell::with_tokens();
    assert_eq!(statuses(&shell.node, ""), [401; 3]);
    assert_eq!(shell.node.get("/api/v1/ready").0, 200);
    let closed = talk(&shell.node, "ws", &[subscribe("notes")], "mine").await;
    assert!(closed.contains("the first message must be"), "{closed}");
    check_limited_token(&shell).await;

    let shell = Shell { variables: Vec::new(), ..shell };
    assert!(shell.run("get notes/a").failed(1).contains("PEAT_TOKEN"));
}

#[tokio::test]
async fn local_access_makes_only_clients_without_a_token_admins() {
    let shell = Shell::with_access("local");
    assert_eq!(statuses(&shell.node, ""), [200; 3]);
    check_limited_token(&shell).await;
}

#[test]
fn local_access_has_no_effect_on_another_address() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path()).set("PEAT_HTTP_ACCESS", "local");
    let node = setup.set("PEAT_BROKER_BIND", "0.0.0.0").serve();
    assert_eq!(statuses(&node, ""), [401; 3]);
    assert!(node.line_with("PEAT_HTTP_ACCESS=local applies only").contains("WARN"));
}

#[test]
fn local_access_with_anonymous_permissions_stops_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path()).set("PEAT_HTTP_ACCESS", "local");
    let ended = setup.set("PEAT_HTTP_ANONYMOUS", "read=notes").run();
    assert_eq!(ended.status.code(), Some(64));
    assert!(ended.err.contains("would protect nothing"), "{}", ended.err);
}

/// Runs `console`, and returns the token in its link, and whom the node takes a browser with that link for.
#[track_caller]
fn console(shell: &Shell, options: &str) -> (String, Value) {
    let done = shell.run(&format!("console {options}"));
    let has_token = shell.variables.iter().any(|(name, _)| *name == "PEAT_TOKEN");
    assert_eq!((done.code, done.err.contains("your own token")), (Some(0), has_token), "{}", done.err);
    let link = String::from_utf8(done.out).unwrap();
    let (page, token) = link.trim().split_once("#token=").unwrap();
    assert_eq!(page, format!("http://{}/console/", shell.node.broker()));
    let who = shell.node.http().exchange("GET", "/api/v1/login", &cookie(&shell.node, token), b"").unwrap();
    (token.to_owned(), who.json())
}

#[test]
fn console_prints_an_expiring_link_for_an_admin() {
    let shell = Shell::with_tokens();
    let now_secs = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    for (options, name, lifetime_secs) in
        [("", "console", 12 * 3_600), ("--name olga --expires 2h", "olga", 7_200)]
    {
        let before_secs = now_secs();
        let (_, who) = console(&shell, options);
        assert_eq!([&who["name"], &who["rights"]], [name, "admin"]);
        let signed_secs = who["expires"].as_u64().unwrap() - lifetime_secs;
        assert!((before_secs..=now_secs()).contains(&signed_secs), "{who}");
    }
}

#[test]
fn console_gives_no_more_than_the_credential_of_the_command() {
    let mut shell = Shell::with_tokens();
    let limited = shell.run("token create --name anna --read notes").well().trim().to_owned();
    shell.variables = vec![("PEAT_TOKEN", limited.clone())];
    let (token, who) = console(&shell, "--name olga");
    assert_eq!((token, &who["name"], &who["rights"]), (limited, &json!("anna"), &json!("read=notes")));

    shell.variables = vec![(SECRET, secret_text(2))];
    shell.run("console").failed(1);
    shell.variables.clear();
    assert!(shell.run("console").failed(1).contains("PEAT_TOKEN"));

    let local = Shell::with_access("local");
    assert_eq!(local.run("console").well(), format!("http://{}/console/\n", local.node.broker()));
}

#[test]
fn commands_on_a_device_log_in_with_its_invitation_or_enrollment_line() {
    let hub = Shell::new();
    hub.run(&format!("group set trucks --own orders --peer {}", hub.node.entry())).well();
    for (name, words) in [("invited", "invite invited --group trucks"), ("enrolled", "enroll trucks --max 1")]
    {
        let line = String::from_utf8(hub.run(words).out).unwrap().trim().to_owned();
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let setup = Setup::node(name, &data).default_access().set(SECRET, &line);
        let node = setup.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS").listen();
        node.until_ready();
        assert_eq!(statuses(&node, ""), [401; 3], "{name}");

        let variables = vec![(SECRET, line), ("PEAT_DATA_DIR", data.display().to_string())];
        let device = Shell { node, folder, variables };
        device.run("status").well();
        let (token, who) = console(&device, "");
        assert_eq!(who["rights"], "admin", "{name}");
        assert_eq!(device.run(&format!("take --token {token}")).code, Some(0), "{name}");
    }
}
