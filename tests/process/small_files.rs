//! The small files of the data folder: damaged, saved by an editor, or copied to another machine.

use std::fs;
use std::process::Command;

use peat_mesh_testing::{Setup, skip, warnings};

#[test]
fn damaged_name_is_reported_with_its_file_and_the_remedy() {
    let data = tempfile::tempdir().unwrap();
    let (file, named) = (data.path().join("hostname"), Setup::node("truck-1", data.path()));
    let path = file.to_str().unwrap();
    named.serve().stop();
    for damaged in
        [&b""[..], b"\n", b"\0\0\0\0\0\0\0\0", b"truck-1\n\0\0", b"tr\xffck-1\n", b"truck-1\ntruck-2\n"]
    {
        fs::write(&file, damaged).unwrap();
        let ended = named.clone().unset("HOSTNAME").run();
        assert_eq!(ended.status.code(), Some(64), "{}", ended.all());
        assert!(ended.err.contains(path) && ended.err.contains("Write the name"), "{}", ended.err);
        assert_eq!(fs::read(&file).unwrap(), damaged);
    }
    assert!(named.serve().line_with("is damaged").contains(path));
    assert_eq!(fs::read(&file).unwrap(), b"truck-1\n");

    for saved in [&b"\xef\xbb\xbftruck-7\r\n\r\n"[..], b"\xff\xfet\0r\0u\0c\0k\0-\x007\0\r\0\n\0"] {
        fs::write(&file, saved).unwrap();
        assert_eq!(named.clone().unset("HOSTNAME").serve().get("/api/v1/node").1["node_id"], "truck-7");
    }
}

#[test]
#[ignore = "extended: needs user namespaces"]
fn name_of_another_machine_is_a_warning_except_in_a_container() {
    if !Command::new("unshare")
        .args(["-r", "-u", "hostname", "x"])
        .output()
        .is_ok_and(|tried| tried.status.success())
    {
        skip("cannot create user namespaces");
        return;
    }
    let data = tempfile::tempdir().unwrap();
    let (file, setup) = (data.path().join("hostname"), Setup::node("truck-1", data.path()));
    let on = |machine: &str, setup: &Setup| {
        let wrapper = ["unshare", "-r", "-u", "sh", "-c", "hostname \"$0\" && exec \"$@\"", machine];
        let log = setup.clone().wrapper(&wrapper).serve().stop().out;
        log.lines().find(|line| line.contains(file.to_str().unwrap())).map(str::to_owned)
    };
    let unnamed = setup.clone().unset("HOSTNAME");
    assert_eq!([on("truck-1", &unnamed), on("truck-1", &unnamed), on("truck-2", &setup)], [None, None, None]);
    let line = on("truck-2", &unnamed).unwrap();
    assert!(["WARN", "truck-2", "HOSTNAME=truck-1"].iter().all(|part| line.contains(part)), "{line}");
    assert!(on("3f4e9a1c77b0", &unnamed).unwrap().contains("INFO"));
}

#[test]
fn damage_of_the_other_files_is_named_and_editors_do_none() {
    let data = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", data.path());
    let node = setup.serve();
    let invite = setup.clone().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let invitation = invite.arguments(&["invite", "vehicle", "--peer", &node.entry()]).run();
    assert!(invitation.status.success(), "{}", invitation.all());
    node.stop();
    let files = ["members", "automerge/names", "automerge/lives.json"].map(|name| data.path().join(name));
    for file in &files {
        let text = fs::read_to_string(file).unwrap();
        fs::write(file, format!("\u{feff}{}\r\n\r\n", text.trim().replace('\n', "\r\n"))).unwrap();
    }
    let node = setup.serve();
    assert!(node.get("/api/v1/members").1.to_string().contains("vehicle"));
    assert_eq!(warnings(&node.stop().out), [""; 0]);

    files.iter().for_each(|file| fs::write(file, b"\0\0\xff\n").unwrap());
    let node = setup.serve();
    files.iter().for_each(|file| assert!(node.line_with(file.to_str().unwrap()).contains("WARN")));
}
