//! Tokens with the real program: created, used, listed and revoked.

use std::time::Instant;

use peat_mesh_testing::{Answer, PATIENCE, Process, Setup};

fn run(setup: &Setup, arguments: &[&str]) -> String {
    let ended = setup.clone().arguments(arguments).run();
    assert!(ended.status.success(), "{arguments:?}: {}", ended.all());
    ended.out.trim().to_owned()
}

fn get(node: &Process, path: &str, token: &str) -> Answer {
    let header = format!("authorization: Bearer {token}\r\n");
    node.http().exchange("GET", path, &header, b"").unwrap()
}

#[test]
fn tokens_work_on_all_nodes_until_they_are_revoked() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let port = peat_mesh_testing::reserve_port();
    let closed = |name: &str, number: usize| {
        Setup::node(name, &folders[number].path().join("data")).set("PEAT_HTTP_ACCESS", "token")
    };
    let one = closed("one", 0).set("PEAT_IROH_BIND_PORT", &port.to_string());
    // Before any node runs, the secret is enough.
    let early = run(
        &one.clone().set("PEAT_BROKER_PORT", "1"),
        &["token", "create", "--name", "early", "--read", "notes", "--write", "notes"],
    );
    let first = one.serve();
    let second = closed("two", 1).peers(&[format!("one@127.0.0.1:{port}")]).serve();
    // Until then, it does not know the rules, and refuses everyone but admins.
    second.line_with("Initial sync complete");

    let anonymous = first.http().exchange("GET", "/api/v1/documents/notes", "", b"").unwrap().error(401);
    assert!(anonymous.contains("peat-mesh-node token create"), "{anonymous}");
    assert_eq!(get(&first, "/api/v1/documents/notes", &early).status, 200);
    assert_eq!(get(&second, "/api/v1/documents/orders", &early).status, 403);
    assert_eq!(get(&second, "/api/v1/documents/notes", &early).status, 200);

    let command =
        one.unset("PEAT_IROH_BIND_PORT").set("PEAT_BROKER_PORT", &first.broker().port().to_string());
    let late = run(&command, &["token", "create", "--name", "late", "--read", "*", "--expires", "1h"]);
    assert_eq!(get(&second, "/api/v1/documents/notes", &late).status, 200);
    let listed = run(&command, &["token", "list"]);
    assert!(
        listed.contains("late") && listed.contains("read=*") && listed.contains("expires in 1 h"),
        "{listed}"
    );
    run(&command, &["token", "revoke", "late"]);
    assert_eq!(get(&first, "/api/v1/documents/notes", &late).status, 401);
    let deadline = Instant::now() + PATIENCE;
    while get(&second, "/api/v1/documents/notes", &late).status != 401 {
        assert!(Instant::now() < deadline, "the other node still accepts the revoked token");
    }
    let again = command.arguments(&["token", "create", "--name", "late", "--read", "*"]).run();
    assert!(!again.status.success() && again.err.contains("was revoked"), "{}", again.all());
}

#[test]
fn login_link_opens_the_app_with_a_valid_token() {
    let [data, app] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    std::fs::write(app.path().join("index.html"), "the app").unwrap();
    let setup = Setup::node("one", &data.path().join("data")).set("PEAT_HTTP_ACCESS", "token");
    let careless = setup.clone().set("PEAT_HTTP_FILES", data.path().to_str().unwrap()).run();
    assert!(careless.err.contains("PEAT_DATA_DIR is in it"), "{}", careless.all());
    let node = setup.clone().set("PEAT_HTTP_FILES", app.path().to_str().unwrap()).serve();
    let page = |path| String::from_utf8(node.http().exchange("GET", path, "", b"").unwrap().body).unwrap();
    assert_eq!(page("/"), "the app");
    assert!(page("/console/").contains("/console/app.js"));

    let command = setup.set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let printed =
        run(&command, &["token", "create", "--name", "anna", "--admin", "--link", "https://one:8081"]);
    let (link, code) = printed.split_once('\n').unwrap();
    let token = link.strip_prefix("https://one:8081/#token=").unwrap();
    assert_eq!(get(&node, "/api/v1/login", token).json()["name"], "anna");
    assert!(code.trim_start().starts_with("█▀▀▀▀▀█"), "the corner of a QR code: {code}");
    run(&command, &["token", "revoke", "corp:o'brien/Jörg #2"]);
    let blocked = get(&node, "/api/v1/documents/_blocked", token).json().to_string();
    assert!(blocked.contains("corp:o'brien/Jörg #2"), "{blocked}");
}

#[test]
fn thief_cannot_block_the_commands_that_lock_him_out() {
    let data = tempfile::tempdir().unwrap();
    let setup = Setup::node("depot", data.path()).set("PEAT_HTTP_ACCESS", "token");
    let node = setup.serve();
    let command = setup.set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    run(&command, &["invite", "vehicle-7"]);
    // Every device without limits can write this block.
    run(&command, &["token", "revoke", "command-line"]);
    run(&command, &["revoke", "vehicle-7"]);
    assert!(run(&command, &["members"]).contains("revoked"));
    assert!(!run(&command, &["token", "list"]).contains("command-line"));
}

#[test]
fn default_data_folders_are_not_served_as_files() {
    let state = tempfile::tempdir().unwrap();
    let path = state.path().to_str().unwrap();
    let setup = Setup::node("one", state.path()).set("PEAT_DATA_DIR", "").set("XDG_STATE_HOME", path);
    // With a second mistake, the node never starts.
    let setup = setup.set("PEAT_BROKER_PORT", "none");
    for (folder, cause) in
        [("/", "but PEAT_DATA_DIR is in it"), (path, "fallback for PEAT_DATA_DIR is in it")]
    {
        let ended = setup.clone().set("PEAT_HTTP_FILES", folder).run();
        assert!(ended.err.contains(cause), "{}", ended.all());
    }
}
