//! A full or read-only disk: the node refuses new blobs, keeps the stored ones, and frees the space of failed uploads.

use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{Process, Setup, is_root, skip, until, within};

use crate::rig::{Resumable, add, ask, content, files, get, hash, send, state};

/// Runs the node with a small disk at the place of its data folder. Other processes do not see this disk.
const DISK: &str = "mount -t tmpfs -o size=64m tmpfs \"$0\" && exec \"$@\"";

#[test]
#[ignore = "extended: needs root"]
fn node_with_a_full_disk_refuses_blobs_and_keeps_working() {
    let folder = tempfile::tempdir().unwrap();
    let Some(node) = serve_after(DISK, folder.path()) else { return };
    let temp = within(&node, &folder.path().join("blobs/temp"));
    let bytes = content(1, 5_000_000);
    let kept = add(&node, &bytes);

    // If the length is known, the node refuses the upload before it writes anything.
    let mut http = node.http();
    http.send_head("POST", "/api/v1/blobs", "content-length: 60000000\r\n").unwrap();
    assert!(http.answer("POST").unwrap().error(507).contains("no space left for blobs"));
    // If the length is unknown, the node removes the part that it has written.
    let mut http = node.http();
    http.send_head("POST", "/api/v1/blobs", "transfer-encoding: chunked\r\n").unwrap();
    let piece = [&b"100000\r\n"[..], &content(2, 1 << 20), b"\r\n"].concat();
    // Sending may fail, because the node stops reading.
    let _ = (0..60).try_for_each(|_| http.send(&piece));
    assert!(http.answer("POST").unwrap().error(507).contains("no space left for blobs"));
    node.line_with("Removed file of a failed upload");
    assert_eq!(files(&temp), [""; 0]);

    assert!(get(&node, &kept).body == bytes);
    assert_eq!(node.put("c/x", &serde_json::json!({"n": 1})).0, 201);
    let more = add(&node, &content(3, 5_000_000));
    assert_eq!(ask(&node, "DELETE", &format!("/{more}"), "").status, 204);
    assert_eq!(send(&node, &bytes).status, 200);
}

#[test]
#[ignore = "extended: needs root"]
fn upload_stops_with_its_part_when_others_fill_the_disk_and_continues_later() {
    let folder = tempfile::tempdir().unwrap();
    let Some(node) = serve_after(DISK, folder.path()) else { return };
    let video = content(1, 8_000_000);
    let upload = Resumable::start(&node, video.len(), b"");
    let mut running = upload.open(&node, 0, video.len());
    running.send(&video[..1_000_000]).unwrap();
    let part = within(&node, &folder.path().join("blobs/uploads").join(&upload.0));
    until("the bytes are written", || part.metadata().unwrap().len() > 1_000_000);
    let other = add(&node, &content(2, 20_000_000));
    // Sending may fail, because the node stops reading.
    let _ = running.send(&video[1_000_000..]);
    let refusal = running.answer("PATCH").unwrap().error(507);

    let offset = upload.offset(&node).unwrap() as usize;
    assert!(offset <= 1_000_000 && refusal.contains("Unfinished uploads take"), "{offset}: {refusal}");
    assert_eq!(ask(&node, "DELETE", &format!("/{other}"), "").status, 204);
    until("the space is free", || upload.append(&node, offset, b"").status == 204);
    assert_eq!(upload.append(&node, offset, &video[offset..]).status, 204);
    assert!(get(&node, &hash(&video)).body == video);
}

#[test]
#[ignore = "extended: needs root"]
fn file_of_an_earlier_version_is_deleted_when_the_disk_runs_short() {
    let folder = tempfile::tempdir().unwrap();
    let script = format!("export PEAT_BLOB_GRACE_SECS=2 && {DISK}");
    let Some(node) = serve_after(&script, folder.path()) else { return };
    let [earlier, present] = [1, 2].map(|seed| {
        let bytes = content(seed, 5_000_000);
        let report = serde_json::json!({"photo": {"$blob": hash(&bytes)}});
        assert!(node.put("reports/1", &report).0 < 300);
        add(&node, &bytes)
    });
    let stray = add(&node, b"stray");
    until("a grace period is over", || state(&node, &stray) == "absent");
    assert_eq!(state(&node, &earlier), "complete");

    std::fs::write(within(&node, &folder.path().join("other")), vec![1; 22_000_000]).unwrap();
    node.line_with("Deleted blobs that only earlier versions reference");
    assert_eq!([state(&node, &earlier), state(&node, &present)], ["absent", "complete"]);
}

/// Starts a node in a mount namespace of its own, after a script that gets the data folder as `$0`.
fn serve_after(script: &str, folder: &Path) -> Option<Process> {
    let wrapper = ["unshare", "-m", "sh", "-c", script, folder.to_str().unwrap()];
    // The tests reach the disk through `nsenter` and `/proc`.
    let probe = ["nsenter", "--mount=/proc/self/ns/mnt", "true"];
    let tried = Command::new(wrapper[0]).args(&wrapper[1..]).args(probe).output();
    if !is_root() || !tried.is_ok_and(|tried| tried.status.success()) {
        skip("cannot mount a disk: this needs root on Linux, util-linux and e2fsprogs");
        return None;
    }
    Some(Setup::node("n", folder).wrapper(&wrapper).serve())
}

#[test]
#[ignore = "extended: needs root"]
fn blobs_are_read_from_a_disk_that_has_turned_read_only() {
    let folder = tempfile::tempdir().unwrap();
    let script = "truncate -s 100M \"$0/image\" && mkfs.ext4 -qF \"$0/image\" && mkdir -p \"$0/blobs\" && \
                  mount -o loop,errors=remount-ro \"$0/image\" \"$0/blobs\" && exec \"$@\"";
    let Some(node) = serve_after(script, folder.path()) else { return };
    let blobs = [100, 5_000_000].map(|size| content(1, size));
    let hashes = blobs.each_ref().map(|bytes| add(&node, bytes));
    let mut abort = Command::new("nsenter");
    abort.args(["-m", "-t", &node.pid().to_string(), "mount", "-o", "remount,abort"]);
    assert!(abort.arg(folder.path().join("blobs")).status().unwrap().success());

    assert_eq!(send(&node, b"new").status, 503);
    assert_eq!(ask(&node, "DELETE", &format!("/{}", hashes[0]), "").status, 503);
    assert!(node.line_with("This node is not ready").contains("read-only"));
    assert!(hashes.map(|hash| get(&node, &hash).body) == blobs);
}
