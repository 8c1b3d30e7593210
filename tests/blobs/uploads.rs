//! Uploads that share the space and the memory of a node.

use peat_mesh_testing::{Http, Process, Setup, until};

use crate::rig::{Resumable, add, content, get, hash, metric};

const UNFINISHED: &str = "peat_blob_unfinished_uploads_bytes";
/// A whole number of blocks, in bytes.
const UNIT: usize = 40_960;

fn limited(setup: Setup, units: usize) -> Setup {
    setup.set("PEAT_BLOB_MAX_BYTES", &(units * UNIT).to_string())
}

#[test]
fn running_upload_counts_once() {
    let folder = tempfile::tempdir().unwrap();
    let node = limited(Setup::node("n", folder.path()), 501).serve();
    let upload = Resumable::start(&node, 500 * UNIT, b"");
    let mut running = upload.open(&node, 0, 500 * UNIT);
    // Enough that the node syncs the part during the request.
    running.send(&vec![7; 499 * UNIT]).unwrap();
    let part = folder.path().join("blobs/uploads").join(&upload.0);
    until("the bytes are written", || part.metadata().unwrap().len() > 499 * UNIT as u64);
    add(&node, &content(1, UNIT));
    assert_eq!(metric(&node, UNFINISHED), 500 * UNIT as u64);
    running.send(&content(2, UNIT)).unwrap();
    assert_eq!((running.answer("PATCH").unwrap().status, metric(&node, UNFINISHED)), (204, 0));
}

#[test]
fn upload_without_space_keeps_its_part_and_the_refusal_names_the_parts() {
    let folder = tempfile::tempdir().unwrap();
    let setup = limited(Setup::node("n", folder.path()), 5);
    let (node, photo) = (setup.serve(), content(1, 4 * UNIT));
    let upload = Resumable::start(&node, photo.len(), &photo[..2 * UNIT]);
    let other = Resumable::start(&node, 3 * UNIT, &content(2, 2 * UNIT));
    let refusal = upload.append(&node, 2 * UNIT, &photo[2 * UNIT..]).error(507);
    assert_eq!([upload.offset(&node), other.offset(&node)], [Some(2 * UNIT as u64); 2]);
    assert!(refusal.contains(&format!("Unfinished uploads take {} bytes", 4 * UNIT)), "{refusal}");

    node.stop();
    // The upload that continues is the older one.
    upload.age(folder.path(), 90);
    other.age(folder.path(), 60);
    let node = setup.serve();
    assert_eq!(upload.append(&node, 2 * UNIT, &photo[2 * UNIT..]).status, 204);
    assert!(get(&node, &hash(&photo)).body == photo);
}

#[test]
fn abandoned_parts_give_way_to_each_kind_of_transfer_oldest_first_and_only_if_that_helps() {
    let (folder, far) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = Setup::node("peer", far.path()).serve();
    let setup = limited(Setup::node("n", folder.path()), 9);
    let node = setup.serve();
    let uploads =
        [90, 60, 11, 1].map(|minutes| (Resumable::start(&node, 3 * UNIT, &content(0, 2 * UNIT)), minutes));
    node.stop();
    uploads.iter().for_each(|(upload, minutes)| upload.age(folder.path(), *minutes));
    let node = setup.peers(&[peer.entry()]).serve();
    let kept = || uploads.each_ref().map(|(upload, _)| upload.offset(&node).is_some());

    assert_eq!((Resumable::ask_for(&node, 8 * UNIT).status, kept()), (507, [true; 4]));
    add(&node, &content(1, 2 * UNIT));
    assert_eq!(kept(), [false, true, true, true]);
    Resumable::start(&node, 2 * UNIT, &content(2, 2 * UNIT));
    assert_eq!(kept(), [false, false, true, true]);
    node.connected_to("peer");
    let remote = content(3, 2 * UNIT);
    assert!(get(&node, &add(&peer, &remote)).body == remote);
    assert_eq!((Resumable::ask_for(&node, 2 * UNIT).status, kept()), (507, [false, false, false, true]));
    assert_eq!(metric(&node, UNFINISHED), 2 * UNIT as u64);
}

#[test]
fn slow_forms_do_not_hold_up_other_uploads() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    let lines =
        "expect: 100-continue\r\ncontent-length: 100\r\ncontent-type: multipart/form-data; boundary=edge\r\n";
    let mut forms = Vec::from_iter((0..32).map(|_| node.http()));
    for form in &mut forms {
        form.send_head("POST", "/api/v1/blobs", lines).unwrap();
        assert_eq!(form.answer_head().unwrap().0, 100);
    }
    add(&node, b"a signature");
    assert_eq!(metric(&node, UNFINISHED), 32 * 4096);
}

/// Keeps 300 uploads open while another file arrives. Then they all send their rest at once, which takes the most memory.
fn check_many_uploads(method: &str, status: u16, open: impl Fn(&Process, usize) -> Http) {
    const CHART_KIB_MAX: u64 = 256 * 1024;
    let folder = tempfile::tempdir().unwrap();
    let (node, rest) = (Setup::node("n", folder.path()).serve(), content(1, 24 * UNIT));
    let peak_kib = || node.peak_kib().unwrap_or_default();
    let idle_kib = peak_kib();
    let mut running = Vec::from_iter((0..300).map(|_| open(&node, 25 * UNIT)));
    for (seed, http) in (0..).zip(&mut running) {
        http.send(&content(seed, UNIT)).unwrap();
    }
    add(&node, b"a signature");
    until("all uploads run", || metric(&node, UNFINISHED) == 300 * 25 * UNIT as u64);
    let slow_kib = peak_kib();
    for piece in rest.chunks(6 * UNIT) {
        running.iter_mut().for_each(|http| http.send(piece).unwrap());
    }
    running.iter_mut().for_each(|http| assert_eq!(http.answer(method).unwrap().status, status));
    println!(
        "{method}: {idle_kib} KiB idle, {slow_kib} KiB with slow uploads, {} KiB with fast ones",
        peak_kib()
    );
    assert!(peak_kib() < CHART_KIB_MAX);
}

#[test]
#[ignore = "extended: much data"]
fn many_slow_resumable_uploads_lock_out_nobody_within_the_memory_of_the_chart() {
    check_many_uploads("PATCH", 204, |node, size| Resumable::start(node, size, b"").open(node, 0, size));
}

#[test]
#[ignore = "extended: much data"]
fn many_slow_whole_files_lock_out_nobody_within_the_memory_of_the_chart() {
    check_many_uploads("POST", 201, |node, size| {
        let mut http = node.http();
        http.send_head("POST", "/api/v1/blobs", &format!("content-length: {size}\r\n")).unwrap();
        http
    });
}
