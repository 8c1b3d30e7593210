//! Interrupted transfers, partial files of earlier runs, and content with a wrong hash.

use std::fs;
use std::io::Read;
use std::process::{Child, Command};

use peat_mesh_testing::{status_field, until};

use crate::rig::{
    Done, Play, Scripted, blob, command, content, hash, node, refusal, rest, until_long, whole,
};

fn signal(child: &Child, name: &str) {
    let kill = format!("kill -{name} {}", child.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
}

/// Waits until the process has installed a handler for the signal.
fn until_it_catches(child: &Child, signal: u32) {
    until(&format!("a handler for signal {signal}"), || {
        let mask = status_field(child.id(), "SigCgt").unwrap();
        u64::from_str_radix(&mask, 16).unwrap() >> (signal - 1) & 1 == 1
    });
}

#[test]
fn sigint_stops_a_get_into_a_blocked_pipe() {
    const SIGINT: u32 = 2;
    if status_field(std::process::id(), "SigCgt").is_none() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let bytes = content(1, 1_000_000);
    let hash = hash(&bytes);
    assert!(Command::new("mkfifo").arg(folder.join("pipe")).status().unwrap().success());
    // No process has opened the pipe for reading.
    let node = Scripted::start(vec![Play::Close(whole(&bytes, bytes.len()))]);
    let child = command(node.address, folder, &["get", &hash, "-o", "pipe"]).spawn().unwrap();
    until_it_catches(&child, SIGINT);
    signal(&child, "INT");
    assert!(Done::new(child.wait_with_output().unwrap()).failed(1).contains("stopped"));
    // A reader has opened the pipe and stops after 1000 bytes.
    let child = command(node.address, folder, &["get", &hash, "-o", "pipe"]).spawn().unwrap();
    let mut pipe = fs::File::open(folder.join("pipe")).unwrap();
    pipe.read_exact(&mut [0; 1000]).unwrap();
    signal(&child, "INT");
    assert!(Done::new(child.wait_with_output().unwrap()).failed(1).contains("stopped"));
}

#[test]
fn get_resumes_a_stopped_download() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let bytes = content(1, 100_000);
    let hash = hash(&bytes);
    let node = Scripted::start(vec![Play::Hold(whole(&bytes, 40_000)), Play::Close(rest(&bytes, 40_000))]);
    let mut child = command(node.address, folder, &["get", &hash, "-o", "map"]).spawn().unwrap();
    let part = folder.join("map.part");
    until_long(&mut child, &part, 40_000);
    assert!(!node.request().contains("range:"));
    // A second process must not write into the same file.
    let second = blob(node.address, folder, &["get", &hash, "-o", "map"]);
    assert!(second.failed(1).contains("another process is writing this file"), "{}", second.err);
    signal(&child, "INT");
    let stopped = Done::new(child.wait_with_output().unwrap());
    assert!(stopped.failed(1).contains("40000 bytes are in"), "{}", stopped.err);
    assert!(stopped.err.contains("map.part; run the same command again to continue"), "{}", stopped.err);
    assert!(!folder.join("map").exists());

    blob(node.address, folder, &["get", &hash, "-o", "map"]).well();
    let request = node.request();
    assert!(request.contains("range: bytes=40000-\r\n"), "{request}");
    assert!(request.contains(&format!("if-range: \"{hash}\"\r\n")), "{request}");
    assert!(fs::read(folder.join("map")).unwrap() == bytes);
    assert!(!part.exists());
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn interrupted_download_is_retried_from_the_same_offset() {
    let folder = tempfile::tempdir().unwrap();
    let bytes = content(1, 100_000);
    let hash = hash(&bytes);
    for output in ["map", "-"] {
        let plays = [whole(&bytes, 40_000), refusal(502, "the peer broke off"), rest(&bytes, 40_000)];
        let node = Scripted::start(plays.map(Play::Close).into());
        let done = blob(node.address, folder.path(), &["get", &hash, "-o", output]);
        assert_eq!(done.code, Some(0), "{}", done.err);
        let lines = done.warnings();
        assert_eq!(lines.len(), 2, "{}", done.err);
        assert!(lines[0].contains("connection to") && lines[0].contains("Retrying in 1 s"), "{}", done.err);
        assert!(lines[1].contains("the peer broke off. Retrying in"), "{}", done.err);
        let got = if output == "-" { done.out } else { fs::read(folder.path().join("map")).unwrap() };
        assert!(got == bytes);
    }
}

#[test]
fn modified_partial_file_is_detected_and_replaced() {
    let (folder, node) = node();
    let (at, folder) = (node.broker(), folder.path());
    let bytes = content(1, 100_000);
    let hash = hash(&bytes);
    fs::write(folder.join("map"), &bytes).unwrap();
    blob(at, folder, &["put", "map"]).well();
    let mut altered = bytes[..40_000].to_vec();
    altered[7] ^= 1;
    let mut altered_whole = bytes.clone();
    altered_whole[99_999] ^= 1;
    let too_long = [&bytes[..], b"x"].concat();
    for part in [altered, altered_whole, too_long] {
        fs::write(folder.join("again.part"), &part).unwrap();
        let done = blob(at, folder, &["get", &hash, "-o", "again"]);
        assert_eq!(done.code, Some(0), "{}", done.err);
        assert!(done.err.contains("does not match the hash; starting again"), "{}", done.err);
        assert!(fs::read(folder.join("again")).unwrap() == bytes);
        assert!(!folder.join("again.part").exists());
    }
    // A correct partial file is used. If it is complete, the node is not needed.
    fs::write(folder.join("again.part"), &bytes[..40_000]).unwrap();
    blob(at, folder, &["get", &hash, "-o", "again"]).well();
    node.stop();
    fs::write(folder.join("again.part"), &bytes).unwrap();
    blob(at, folder, &["get", &hash, "-o", "again"]).well();
}

#[test]
fn content_with_a_wrong_hash_never_gets_the_file_name() {
    let folder = tempfile::tempdir().unwrap();
    let bytes = content(1, 1000);
    let mut wrong = bytes.clone();
    wrong[500] ^= 1;
    let hash = hash(&bytes);
    let plays = [whole(&wrong, 1000), whole(&bytes, 1000)];
    let node = Scripted::start(plays.map(Play::Close).into());
    let done = blob(node.address, folder.path(), &["get", &hash, "-o", "map"]);
    assert_eq!(done.code, Some(0), "{}", done.err);
    assert!(done.err.contains("was discarded"), "{}", done.err);
    assert!(fs::read(folder.path().join("map")).unwrap() == bytes);
    // Data on standard output cannot be taken back, so the command warns.
    let node = Scripted::start(vec![Play::Close(whole(&wrong, 1000))]);
    let done = blob(node.address, folder.path(), &["get", &hash, "-o", "-"]);
    assert_eq!(done.code, Some(1));
    assert!(done.err.contains("do not use it"), "{}", done.err);
}

#[test]
fn errors_of_the_node_are_printed_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("map"), "content").unwrap();
    let none = hash(b"none");
    for (words, status, sentence) in [
        (&["put", "map"][..], 507, "no space left for blobs"),
        (&["get", &none], 404, "not found on this node"),
        (&["rm", &none], 409, "is being fetched"),
        (&["ls"], 400, "that cannot be understood"),
    ] {
        let node = Scripted::start(vec![Play::Close(refusal(status, sentence))]);
        let done = blob(node.address, folder.path(), words);
        assert!(done.failed(1).contains(sentence), "{words:?}: {}", done.err);
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "a failed get must leave no file");
}
