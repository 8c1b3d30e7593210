//! Commands in pipelines: input from a pipe, and output whose reader has ended.

use std::fs;
use std::io::{PipeWriter, pipe};

use peat_mesh_testing::secret_text;
use serde_json::json;

use crate::rig::{Done, Shell, content, hash, node, program, with_input};

fn closed() -> PipeWriter {
    pipe().unwrap().1
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn no_command_panics_on_closed_output() {
    let mut shell = Shell::new();
    shell.variables.push(("PEAT_FORMATION_SECRET", secret_text(1)));
    fs::write(shell.folder.path().join("file"), "x").unwrap();
    let get = format!("blob get {} -o -", hash(b"x"));
    for words in [
        "secret",
        "identity",
        "relay-keys",
        "completion bash",
        "demo --exit",
        "put notes/a {}",
        "patch notes/a {}",
        "get notes/a",
        "ls",
        "find true",
        "conflict list",
        "watch notes --filter true",
        "status",
        "peers",
        "topology",
        "blob put file",
        "blob ls",
        &get,
        "export -",
        "import /dev/null",
        "backup -",
        "backup all.tar",
        "restore all.tar",
        "take",
        "collection list",
        "collection copy notes copies",
        "adopt notes",
        "rule list",
        "index list",
        "token create --name a --admin",
        "token list",
        "invite truck",
        "members",
        "repair notes/a",
    ] {
        let done = Done::new(shell.command(words).stdout(closed()).output().unwrap());
        assert!(
            done.code == Some(1) && !done.err.contains("panicked"),
            "{words}: {:?}, {}",
            done.code,
            done.err
        );
    }
    assert_eq!(shell.command("--help").stdout(closed()).status().unwrap().code(), Some(0));
}

#[test]
fn closed_standard_error_changes_neither_result_nor_exit_status() {
    let shell = Shell::new();
    for (words, code) in [
        ("put notes/a {}", 0),
        ("put notes/b {}", 0),
        ("ls notes --limit 1", 0),
        ("rm notes/a notes/b", 0),
        ("blob ls", 0),
        ("invite truck", 0),
        ("get notes/b", 1),
        ("import a.csv", 2),
        ("nonsense", 64),
        ("run", 64),
    ] {
        assert_eq!(
            shell.command(words).stderr(closed()).output().unwrap().status.code(),
            Some(code),
            "{words}"
        );
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn restore_reads_standard_input_and_takes_the_option_node() {
    let shell = Shell::new();
    let blob = content(1, 300_000);
    with_input(&mut shell.command("blob put -"), &blob).well();
    shell.node.put("notes/a", &json!({"n": 1}));
    shell.run("backup all.tar").well();
    let backup = fs::read(shell.folder.path().join("all.tar")).unwrap();

    let (folder, new) = node();
    let restore = format!("restore - --node http://{}", new.broker());
    let cut = with_input(&mut shell.command(&restore), &backup[..backup.len() / 2]);
    assert!(cut.failed(1).contains("standard input: this is not a complete backup"), "{}", cut.err);
    assert_eq!(new.document("notes/a"), None);
    let done = with_input(&mut shell.command(&restore), &backup);
    assert_eq!(done.well(), "1 document restored, 0 failed\n");
    assert_eq!(new.document("notes/a"), Some(json!({"n": 1})));
    let got = program(new.broker(), folder.path(), &["blob", "get", &hash(&blob), "-o", "-"]).output();
    assert!(got.unwrap().stdout == blob);

    // A file needs no temporary copy.
    shell.run(&format!("{restore} < all.tar")).well();
    let mut without_folder = shell.command(&format!("{restore} < all.tar"));
    Done::new(without_folder.env("TMPDIR", "none").output().unwrap()).well();
    assert!(with_input(shell.command(&restore).env("TMPDIR", "none"), b"").failed(1).contains("set TMPDIR"));
}
