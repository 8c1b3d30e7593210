//! Which blobs a leaf fetches and drops, and its share of a hub.

use peat_mesh_testing::{Process, Setup, until};
use serde_json::json;

use super::devices::{attach, depot, device};
use super::leaves::delivered;
use super::{delete, forgetful, has, naming, until_here, without_history};
use crate::rig::{Resumable, add, ask, content, get, send, state, status};

const PHOTO_BYTES: usize = 100_000;

fn photo(node: &Process, doc: &str, seed: u64) -> String {
    attach(node, doc, &content(seed, PHOTO_BYTES))
}

fn until_named(hub: &Process, count: u64) {
    hub.until_answer("/api/v1/fleet?search=over_share", |fleet| fleet["matches"] == count);
}

#[test]
fn leaf_fetches_small_blobs_under_its_prefixes_unless_a_policy_is_set() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).serve();
    let truck = device(folder.path(), &hub, "truck", &["--own", "orders,videos", "--read", "orders,maps"]);
    let truck = truck.set("PEAT_BLOB_POLICY", "videos=lazy").serve();
    let large = attach(&hub, "orders/truck:large", &content(0, 16 * 1024 * 1024 + 1));
    let others = [
        large,
        photo(&hub, "orders/other:1", 1),
        photo(&hub, "maps/truck", 2),
        photo(&hub, "videos/truck", 3),
    ];
    // The first document with this blob is not the truck's.
    let plan = photo(&hub, "orders/other:2", 4);
    assert_eq!(hub.put("orders/truck:1", &naming(&[&plan])).0, 201);
    until_here(&truck, &plan);
    for hash in others {
        until("no fetch runs", || status(&truck, &hash)["fetch"] == json!(null));
        assert_eq!(state(&truck, &hash), "absent");
    }
}

#[test]
fn full_leaf_drops_its_oldest_blob_that_is_unpinned_and_still_at_the_hub() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).serve();
    let truck = device(folder.path(), &hub, "truck", &["--write", "photos/truck,proofs/truck"]);
    let truck = truck.set("PEAT_BLOB_MAX_BYTES", "590KB").set("PEAT_BLOB_POLICY", "proofs=pinned").serve();
    let stray = add(&truck, &content(0, PHOTO_BYTES));
    let pinned = photo(&truck, "proofs/truck", 1);
    let [lost, oldest, newer] = [2, 3, 4].map(|seed| photo(&truck, &format!("photos/truck:{seed}"), seed));
    delivered(&truck);
    assert_eq!(ask(&hub, "DELETE", &format!("/{lost}"), "").status, 204);
    photo(&truck, "photos/truck:5", 5);
    let kept = || [&stray, &pinned, &lost, &oldest, &newer].map(|hash| has(&truck, hash));
    assert_eq!(kept(), [true, true, true, false, true]);

    hub.stop();
    assert_eq!(send(&truck, &content(6, PHOTO_BYTES)).status, 507);
    assert_eq!(kept(), [true, true, true, false, true]);
}

#[test]
fn full_leaf_keeps_a_blob_whose_file_has_vanished_from_the_hub() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).serve();
    let truck = device(folder.path(), &hub, "truck", &["--write", "photos/truck"]);
    let truck = truck.set("PEAT_BLOB_MAX_BYTES", "290KB").serve();
    let [vanished, newer] = [1, 2].map(|seed| photo(&truck, &format!("photos/truck:{seed}"), seed));
    delivered(&truck);
    let file = folder.path().join(format!("depot/blobs/data/{vanished}.data"));
    std::fs::remove_file(&file).unwrap();
    photo(&truck, "photos/truck:3", 3);
    assert!(!has(&truck, &newer) || file.exists());
    until("the hub has the file again", || file.exists());
}

#[test]
fn full_leaf_drops_blobs_only_for_what_abandoned_uploads_cannot_free() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).serve();
    let setup = device(folder.path(), &hub, "truck", &["--write", "photos/truck"])
        .set("PEAT_BLOB_MAX_BYTES", "490KB");
    let truck = setup.serve();
    let upload = Resumable::start(&truck, 2 * PHOTO_BYTES, &content(0, PHOTO_BYTES));
    truck.stop();
    upload.age(&folder.path().join("truck"), 60);
    let truck = setup.serve();
    let photos = [1, 2, 3].map(|seed| photo(&truck, &format!("photos/truck:{seed}"), seed));
    delivered(&truck);
    add(&truck, &content(4, 2 * PHOTO_BYTES));
    assert_eq!((upload.offset(&truck), photos.map(|hash| has(&truck, &hash))), (None, [false, true, true]));
}

#[test]
#[ignore = "extended: waits for the leaf to check its space"]
fn connected_leaf_keeps_a_tenth_free_at_the_cost_of_its_own_uploads() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).serve();
    let truck = device(folder.path(), &hub, "truck", &["--own", "orders"])
        .set("PEAT_BLOB_MAX_BYTES", "320KB")
        .serve();
    let plan = photo(&hub, "orders/truck:0", 0);
    until_here(&truck, &plan);
    let [older, newer] = [1, 2].map(|seed| photo(&truck, &format!("orders/truck:{seed}"), seed));
    until("the older upload is dropped", || !has(&truck, &older));
    assert!(has(&truck, &plan) && has(&truck, &newer) && has(&hub, &older));
}

#[test]
fn leaf_whose_documents_wait_drops_no_blob() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).set("PEAT_LEAF_STORE_MAX_BYTES", "10KB").serve();
    let truck = device(folder.path(), &hub, "truck", &["--own", "orders"])
        .set("PEAT_BLOB_MAX_BYTES", "150KB")
        .serve();
    let hash = photo(&truck, "orders/truck:draft", 1);
    delivered(&truck);
    let report = json!({"photo": {"$blob": hash}, "text": "x".repeat(20_000)});
    assert_eq!(truck.put("orders/truck:report", &report).0, 201);
    truck.until_answer("/api/v1/sync", |sync| sync["summary"].to_string().contains("share of the hub"));
    assert_eq!(send(&truck, &content(2, PHOTO_BYTES)).status, 507);
    assert!(has(&truck, &hash));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn hub_keeps_a_dropped_blob_until_the_waiting_documents_of_its_leaf_have_arrived() {
    let folder = tempfile::tempdir().unwrap();
    let hub_setup = forgetful(&depot(folder.path()));
    let limited = hub_setup.clone().set("PEAT_LEAF_STORE_MAX_BYTES", "10KB");
    let hub = limited.serve();
    without_history(&hub, "orders");
    let setup = device(folder.path(), &hub, "truck", &["--write", "orders/truck"])
        .set("PEAT_BLOB_MAX_BYTES", "150KB");
    let truck = setup.serve();
    truck.until_answer("/api/v1/collections/orders", |settings| settings["history"] == "latest");
    let [dropped, unused] = [1, 2].map(|seed| {
        let hash = photo(&truck, &format!("orders/truck:{seed}"), seed);
        delivered(&truck);
        hash
    });
    assert!(!has(&truck, &dropped));
    let report = json!({"photo": {"$blob": dropped}, "text": "x".repeat(20_000)});
    assert_eq!(truck.put("orders/truck:report", &report).0, 201);
    until_named(&hub, 1);
    delete(&hub, "orders/truck:1");
    delete(&hub, "orders/truck:2");
    let check_kept = |hub: &Process| {
        // The first one can end its grace period together with the photo.
        for seed in [3, 4] {
            let stray = add(hub, &content(seed, 100));
            until("the hub collects other blobs", || !has(hub, &stray));
        }
        assert!(has(hub, &dropped));
    };
    check_kept(&hub);
    truck.stop();
    hub.stop();

    let hub = hub_setup.serve();
    check_kept(&hub);
    let _truck = setup.serve();
    hub.until_document("orders/truck:report", &report);
    until("the blob that no document needs is gone", || !has(&hub, &unused));
    assert_eq!(get(&hub, &dropped).body, content(1, PHOTO_BYTES));
}

#[test]
fn dropped_blob_is_fetched_again_only_for_a_client() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).serve();
    let setup =
        device(folder.path(), &hub, "truck", &["--read", "orders/truck"]).set("PEAT_BLOB_MAX_BYTES", "250KB");
    let truck = setup.serve();
    let plans = [0, 1, 2].map(|seed| {
        let plan = photo(&hub, &format!("orders/truck:{seed}"), seed);
        until_here(&truck, &plan);
        plan
    });
    truck.stop();
    let truck = setup.serve();
    until_here(&truck, &attach(&hub, "orders/truck:3", b"after the start"));
    assert_eq!(status(&truck, &plans[0])["fetch"], json!(null));
    assert_eq!(plans.each_ref().map(|plan| has(&truck, plan)), [false, true, true]);
    assert_eq!(get(&truck, &plans[0]).body, content(0, PHOTO_BYTES));
    assert!(!has(&truck, &plans[1]));
}

#[test]
fn only_leaf_gets_three_quarters_and_its_small_blobs_count_as_whole_blocks() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).set("PEAT_BLOB_MAX_BYTES", "20KB").serve();
    let truck = device(folder.path(), &hub, "truck", &["--own", "orders"]).serve();
    let signature = |seed| attach(&truck, &format!("orders/truck:{seed}"), &content(seed, 300));
    for seed in 0..3 {
        until_here(&hub, &signature(seed));
    }
    signature(3);
    until_named(&hub, 1);
}

#[test]
fn chosen_share_for_blobs_replaces_the_default() {
    let folder = tempfile::tempdir().unwrap();
    let hub = depot(folder.path()).set("PEAT_LEAF_BLOB_MAX_BYTES", "150KB").serve();
    let truck = device(folder.path(), &hub, "truck", &["--own", "orders"]).serve();
    until_here(&hub, &photo(&truck, "orders/truck:1", 1));
    photo(&truck, "orders/truck:2", 2);
    assert_eq!(delivered(&truck), [0, 1, 0]);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn blobs_beyond_the_share_wait_at_each_hub_until_others_are_gone() {
    let folder = tempfile::tempdir().unwrap();
    let limited =
        |setup: Setup| setup.set("PEAT_LEAF_BLOB_MAX_BYTES", "250KB").set("PEAT_BLOB_POLICY", "*=eager");
    let first = limited(depot(folder.path())).serve();
    let second_setup = limited(Setup::node("second", &folder.path().join("second")));
    let second = second_setup.clone().peers(&[first.entry()]).serve();
    let shared = ["--leaf", "--read", "orders", "--write", "orders"];
    let wild = device(folder.path(), &first, "wild", &shared).serve();
    for (seed, node) in (0..).zip([&first, &wild, &wild]) {
        until_here(&second, &photo(node, &format!("orders/{seed}"), seed));
    }
    let waiting = photo(&wild, "orders/3", 3);
    assert_eq!(delivered(&wild), [0, 1, 0]);
    until_named(&first, 1);
    assert!(get(&first, &waiting).error(507).contains("PEAT_LEAF_BLOB_MAX_BYTES"));
    let good = device(folder.path(), &first, "good", &shared).serve();
    until_here(&second, &photo(&good, "orders/4", 4));

    for node in [wild, good, second, first] {
        node.stop();
    }
    let second = forgetful(&second_setup).serve();
    let wild = device(folder.path(), &second, "wild", &shared).serve();
    assert_eq!(delivered(&wild), [0, 1, 0]);
    delete(&wild, "orders/1");
    until_here(&second, &waiting);
    // The report of the earlier key stays.
    until_named(&second, 1);
}
