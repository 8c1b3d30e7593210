//! Uploads that share the space and the memory of a node.

use peat_mesh_testing::{Setup, until};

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
