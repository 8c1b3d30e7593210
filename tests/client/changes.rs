//! Commands say on standard error what they have changed, or that nothing has changed.

use std::fs;

use peat_mesh_testing::secret_text;

use crate::rig::{Done, Shell, hash};

/// Runs commands in their order. Each must succeed, and its messages must begin with the text beside it.
#[track_caller]
fn check(shell: &Shell, steps: &[(&str, &str)]) {
    for (words, message) in steps {
        let done = shell.run(words);
        assert!(
            done.code == Some(0) && done.err.starts_with(&format!("peat-mesh-node: {message}")),
            "{words}: {:?}, {}",
            done.code,
            done.err
        );
    }
}

#[test]
fn writes_of_documents_and_settings_report_their_effect() {
    let shell = Shell::new();
    check(
        &shell,
        &[
            (r#"put notes/a '{"n":1}'"#, "changed: created notes/a\n"),
            (r#"put notes/a '{"n":1}'"#, "nothing changed: notes/a has this content already\n"),
            (r#"patch notes/a '{"n":1}' --acks 1"#, "nothing changed: notes/a"),
            (r#"patch notes/a '{"n":2}' --acks 1"#, "changed: updated notes/a\n"),
            ("collection copy notes copies --once", "changed: wrote 1 document to copies"),
            ("repair notes/a", "changed: started the repair of notes/a\n"),
            ("rm notes/a copies/a", "changed: deleted notes/a\npeat-mesh-node: changed: deleted copies/a\n"),
            ("collection set rows --history latest --ttl 1h", "changed: rows has history latest and ttl 1h"),
            ("collection set rows --ttl 60m", "nothing changed: rows has history latest and ttl 1h already"),
            (
                "collection set rows --history latest",
                "changed: rows has history latest and no ttl (before: history latest and ttl 1h)\n",
            ),
            (r#"put rows/a '{"n":1}'"#, "changed: created rows/a\n"),
            (r#"put rows/a '{"n":2}'"#, "changed: updated rows/a\n"),
            ("adopt rows", "nothing changed: rows has no hidden document"),
            ("take --all", "nothing changed: the node takes all collections already\n"),
            ("take --add rows", "nothing changed: the node takes all collections already\n"),
            ("take rows notes", "changed: the node takes notes, rows (before: all collections)\n"),
            ("take notes,rows", "nothing changed: the node takes notes, rows already\n"),
        ],
    );
    for words in ["get rows/a", "ls", "take", "collection list", "token list", "members", "export -"] {
        let done = shell.run(words);
        assert_eq!((done.code, done.err.as_str()), (Some(0), ""), "{words}");
    }
}

#[test]
fn transfers_report_their_effect() {
    let mut shell = Shell::new();
    shell.variables.push(("PEAT_FORMATION_SECRET", secret_text(1)));
    fs::write(shell.folder.path().join("file"), "x").unwrap();
    let hash = hash(b"x");
    check(
        &shell,
        &[
            ("blob put file", &format!("changed: stored blob {hash:.10} (1 byte)\n")),
            ("blob put file", "nothing changed: the node has blob"),
            (&format!("blob get {hash} -o copy"), "changed: wrote copy (1 byte)\n"),
            ("put notes/a {}", "changed:"),
            ("export all.ndjson", "changed: wrote all.ndjson ("),
            ("import all.ndjson", "changed: wrote 1 document from all.ndjson\n"),
            ("import /dev/null", "nothing changed: no document"),
            ("backup all.tar", "changed: wrote all.tar ("),
            (&format!("blob rm {hash}"), &format!("changed: deleted blob {hash} on this node\n")),
            ("restore all.tar", "changed: merged 1 document and stored 1 blob from all.tar\n"),
            ("restore all.tar --overwrite", "changed: wrote 1 document and stored 0 blobs from all.tar\n"),
            ("relay-keys keys", "changed: wrote keys\n"),
        ],
    );
}

#[test]
fn invitations_and_revocations_report_their_effect() {
    check(
        &Shell::new(),
        &[
            ("invite truck", "changed: invited truck (key "),
            ("revoke truck", "changed: revoked truck (key "),
            ("revoke truck", "nothing changed: truck (key "),
            (
                "token create --name app --read notes",
                "changed: created a token named \"app\" with the permissions read=notes\n",
            ),
            ("token revoke app", "changed: revoked all tokens named \"app\" permanently\n"),
            ("token revoke app", "nothing changed: the name \"app\" was revoked already\n"),
        ],
    );
}

#[test]
fn revocation_of_an_unknown_name_blocks_it_but_warns_and_suggests_similar_names() {
    let shell = Shell::with_tokens();
    let token = shell.run("token create --name dashboard --read notes").well().trim().to_owned();
    shell.run("token create --name truck --read notes").well();
    for first in ["changed: blocked the name", "nothing changed:"] {
        let Done { code, out, err } = shell.run("token revoke dashbaord");
        assert_eq!((code, out.len()), (Some(0), 0), "{err}");
        assert!(err.starts_with(&format!("peat-mesh-node: {first}")), "{err}");
        assert!(err.contains("warning: this node knows no token or login named \"dashbaord\""), "{err}");
        assert!(err.contains("\"dashboard\"") && !err.contains("truck"), "{err}");
    }
    assert!(shell.run("token create --name dashbaord --admin").failed(1).contains("was revoked"));
    shell.run(&format!("ls notes --token {token}")).well();
    shell.run("token revoke dashboard").well();
    shell.run(&format!("ls notes --token {token}")).failed(1);
}

#[test]
fn admin_can_revoke_the_own_token() {
    let shell = Shell::with_tokens();
    let token = shell.run("token create --name olga --admin").well().trim().to_owned();
    check(&shell, &[(&format!("token revoke olga --token {token}"), "changed: revoked all tokens")]);
}
