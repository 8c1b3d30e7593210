//! Files that other users of the machine must not read: the data of a node, the secret, and the keys of a relay.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use peat_mesh::{FormationSecret, Node};
use peat_mesh_testing::{Ended, Setup, secret_text};
use serde_json::json;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn check_private(folder: &Path) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let wanted = if path.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(mode(&path), wanted, "{}: {:o}", path.display(), mode(&path));
        if path.is_dir() {
            check_private(&path);
        }
    }
}

#[test]
fn other_users_cannot_read_the_data_of_a_node() {
    let mount = tempfile::tempdir().unwrap();
    fs::set_permissions(mount.path(), Permissions::from_mode(0o755)).unwrap();
    for data in [mount.path().to_owned(), mount.path().join("made/by/the/node")] {
        // A mask that removes no permission.
        let setup = Setup::node("n", &data).wrapper(&["sh", "-c", "umask 000; exec \"$0\" \"$@\""]);
        let node = setup.serve();
        assert_eq!(node.put("c/x", &json!({"a": 1})).0, 201);
        let blob = vec![7; 100_000];
        assert_eq!(node.http().exchange("POST", "/api/v1/blobs", "", &blob).unwrap().status, 201);
        check_private(&data);
        node.stop();
        check_private(mount.path());
    }
    assert_eq!(mode(mount.path()), 0o755, "a folder that exists keeps its mode");
}

/// The program that embeds a node may have any umask, so the node sets the file modes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn embedded_node_keeps_its_data_private() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let secret = FormationSecret::parse(&secret_text(1)).unwrap();
    let builder = Node::builder("n", secret).data_dir(&data).bind([127, 0, 0, 1].into()).discovery([]);
    let node = builder.start().await.unwrap();
    for path in ["", "automerge", "blobs"] {
        assert_eq!(mode(&data.join(path)), 0o700, "{path}");
    }
    for path in ["automerge/documents.redb", "automerge/documents.wal"] {
        assert_eq!(mode(&data.join(path)), 0o600, "{path}");
    }
    node.shutdown().await;
}

fn without_secret() -> Setup {
    Setup::empty().set("HOSTNAME", "n").arguments(&["identity"])
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn the_secret_is_read_from_a_file_or_credential() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("peat-formation-secret");
    fs::write(&file, format!("{}\n", secret_text(1))).unwrap();
    let expected = without_secret().set("PEAT_FORMATION_SECRET", &secret_text(1)).run();
    for (variable, value) in
        [("PEAT_FORMATION_SECRET_FILE", text(&file)), ("CREDENTIALS_DIRECTORY", text(folder.path()))]
    {
        let ended = without_secret().set(variable, value).run();
        assert!(ended.status.success() && ended.out == expected.out, "{variable}: {}", ended.all());
        let both = without_secret().set("PEAT_FORMATION_SECRET", &secret_text(1)).set(variable, value).run();
        assert!(mistake(&both).contains("only one"), "{}", both.err);
    }
}

/// Returns the only mistake that was reported.
fn mistake(ended: &Ended) -> &str {
    assert_eq!((ended.status.code(), ended.err.lines().count()), (Some(64), 2), "{}", ended.all());
    ended.err.lines().last().unwrap()
}

#[test]
fn invalid_secret_file_is_reported_with_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    let make = |name: &str, content: &str| {
        let path = folder.path().join(name);
        fs::write(&path, content).unwrap();
        path
    };
    let cases: [(PathBuf, &str); 5] = [
        (folder.path().join("missing"), "cannot be read: No such file"),
        (folder.path().to_owned(), "cannot be read: Is a directory"),
        (make("empty", "\n"), "the secret is empty"),
        (make("phrase", "a pass phrase"), "the secret is not base64"),
        (PathBuf::from("/dev/zero"), "has more than 1048576 bytes"),
    ];
    for (path, cause) in cases {
        for variable in ["PEAT_FORMATION_SECRET_FILE", "PEAT_RELAY_KEYS_FILE"] {
            let relay = variable == "PEAT_RELAY_KEYS_FILE";
            let setup = if relay { without_secret().arguments(&["relay"]) } else { without_secret() };
            let ended = setup.set(variable, text(&path)).run();
            let line = mistake(&ended);
            assert!(line.starts_with(&format!("  {variable}: {}", path.display())), "{line}");
            assert!(line.contains(cause) || relay && line.contains("no relay keys"), "{line}");
            assert!(!ended.all().contains("pass phrase"), "{line}");
        }
    }
}

#[test]
fn a_relay_runs_with_its_keys_and_without_the_secret() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("relay.keys");
    fs::write(&file, "an older file that all users can read").unwrap();
    let secret = Setup::empty().set("PEAT_FORMATION_SECRET", &secret_text(1));
    let written = secret.clone().arguments(&["relay-keys", text(&file)]).run();
    assert!(written.status.success() && written.out.is_empty(), "{}", written.all());
    assert_eq!(mode(&file), 0o600);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "nothing else is left");
    let printed = secret.clone().arguments(&["relay-keys"]).run();
    assert_eq!(fs::read_to_string(&file).unwrap().trim(), printed.out.trim());

    let relay = Setup::empty().set("PEAT_RELAY_KEYS_FILE", text(&file)).arguments(&["relay"]);
    let neither = relay.clone().unset("PEAT_RELAY_KEYS_FILE").run();
    assert!(mistake(&neither).contains("PEAT_RELAY_KEYS_FILE: not set, and"), "{}", neither.err);
    let relay = relay.set("PEAT_RELAY_BIND", "127.0.0.1").set("PEAT_RELAY_PORT", "0");
    let both = relay.clone().set("PEAT_FORMATION_SECRET", &secret_text(1)).run();
    assert!(mistake(&both).contains("PEAT_FORMATION_SECRET is also set"), "{}", both.err);
    let relay = relay.start();
    relay.line_with("Relay listening on https://127.0.0.1:");
    relay.stop();

    let missing = secret.arguments(&["relay-keys", text(&folder.path().join("no/folder"))]).run();
    assert_eq!(missing.status.code(), Some(1), "{}", missing.all());
    assert!(missing.err.contains("no/folder cannot be written"), "{}", missing.err);
}
