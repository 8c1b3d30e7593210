//! Without a policy, a node with the secret copies the files that its near peers have.

use std::fs;

use peat_mesh_testing::{Pair, Setup, until};

use super::devices::{attach, depot, device};
use super::{has, naming, references, until_here};
use crate::rig::{add, content, get, hash, metric, state};

#[test]
fn near_node_copies_files_and_a_replaced_disk_gets_them_back() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let late = hash(b"uploaded after its document");
    assert_eq!(alice.put("reports/late", &naming(&[&late])).0, 201);
    let bytes = content(1, 300_000);
    let photo = attach(&alice, "reports/1", &bytes);
    until_here(&bob, &photo);
    add(&alice, b"uploaded after its document");
    until_here(&bob, &late);

    alice.kill();
    fs::remove_dir_all(pair.folders[0].path()).unwrap();
    let alice = pair.alice.serve();
    until_here(&alice, &photo);
    until_here(&alice, &late);
    bob.kill();
    assert!(get(&alice, &photo).body == bytes);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn lazy_node_copies_nothing_until_it_starts_without_that_policy() {
    let pair = Pair::new();
    let (alice, bob) = (pair.alice.serve(), pair.bob.clone().set("PEAT_BLOB_POLICY", "*=lazy").serve());
    alice.until_ready();
    let (photo, video) = (attach(&alice, "photos/1", b"a photo"), attach(&alice, "videos/1", b"a video"));
    until("the documents are here", || references(&bob, &photo) + references(&bob, &video) == 2);
    // A copy would begin as soon as bob knows who has the files.
    bob.until_answer("/api/v1/sync", |sync| sync["blobs"]["missing_count"] == 0);
    let other = add(&alice, b"read by a client");
    assert_eq!(get(&bob, &other).status, 200);
    assert_eq!([state(&bob, &photo), state(&bob, &video)], ["absent"; 2]);

    bob.stop();
    let bob = pair.bob.clone().set("PEAT_BLOB_POLICY", "videos=lazy").serve();
    until_here(&bob, &photo);
    until_here(&bob, &attach(&alice, "photos/2", b"another photo"));
    assert_eq!(state(&bob, &video), "absent");
}

#[test]
fn copies_leave_a_tenth_of_the_limit_free_for_uploads() {
    let folder = tempfile::tempdir().unwrap();
    let depot = depot(folder.path()).serve();
    // All four would fit into the limit, and their copies start at the same time.
    let photos = [1, 2, 3, 4].map(|seed| attach(&depot, &format!("photos/{seed}"), &content(seed, 240_000)));
    let video = attach(&depot, "videos/1", &content(5, 950_000));
    let office = Setup::node("office", &folder.path().join("office")).peers(&[depot.entry()]);
    let office = office.set("PEAT_BLOB_MAX_BYTES", "1MB").serve();
    let copies_count = || photos.iter().filter(|hash| has(&office, hash)).count();
    until("three photos are here", || copies_count() >= 3);
    until_here(&office, &attach(&depot, "notes/1", b"a small file still fits"));
    until("no copy runs", || metric(&office, "peat_blob_fetches") == 0);
    assert_eq!((copies_count(), state(&office, &video).as_str()), (3, "absent"));
    add(&office, &content(6, 200_000));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn node_with_a_scope_copies_files_that_are_uploaded_after_their_documents() {
    let mut pair = Pair::new();
    pair.bob = pair.bob.set("PEAT_TAKE", "photos");
    let (alice, bob) = pair.serve();
    let invoice = attach(&alice, "invoices/1", b"outside the scope");
    let [late, later] = [&b"late"[..], b"later"].map(hash);
    assert_eq!(alice.put("photos/1", &naming(&[&late, &later])).0, 201);
    until("the document is here", || references(&bob, &late) == 1);
    // By then, bob has asked in vain for the other two.
    until_here(&bob, &attach(&alice, "photos/2", b"a photo"));
    add(&alice, b"late");
    until_here(&bob, &late);

    alice.stop();
    let alice = pair.alice.serve();
    add(&alice, b"later");
    until_here(&bob, &later);
    assert_eq!(state(&bob, &invoice), "absent");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn device_that_may_not_read_the_collection_is_not_asked_for_a_copy() {
    let folder = tempfile::tempdir().unwrap();
    let depot = depot(folder.path()).serve();
    let office = Setup::node("office", &folder.path().join("office")).peers(&[depot.entry()]);
    let office = office.set("PEAT_BLOB_BANDWIDTH", "1MB").serve();
    office.until_ready();
    let truck = device(folder.path(), &depot, "truck", &["--read", "maps", "--write", "notes"]).serve();
    depot.connected_to("truck");
    // A query would tell the truck the hash. It has both files and no limit on its rate, so it would then send data.
    let bytes = content(1, 3_000_000);
    let only_on_truck = add(&truck, b"a payslip");
    add(&truck, &bytes);
    assert_eq!(office.put("payslips/1", &naming(&[&only_on_truck])).0, 201);
    until_here(&depot, &attach(&office, "payslips/2", &bytes));
    assert_eq!(metric(&truck, "peat_blob_sent_bytes_total"), 0);
    assert_eq!(state(&depot, &only_on_truck), "absent");
}
