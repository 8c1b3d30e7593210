//! A node of version 0.6 is refused with a reason, and loses nothing.

use std::path::Path;

use peat_mesh_testing::{Process, Setup, content, program, released_program, reserve_port};
use serde_json::json;

use crate::api::{add_file, command, documents, file, needs_attention, put, send};
use crate::files::{SEVENTH, SIXTH, node};
use crate::formation::Formation;

const REASON: &str = "version 0.6 and earlier are not supported; upgrade through 0.7";
const PHOTO_BYTES: usize = 100_000;

/// The node that dials knows the address of the other one.
fn refuse_a_node_with_the_secret(dialer: &Path, acceptor: &Path, released: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let setup = |name: &str, program: &Path| node(name, &folder.path().join(name)).program(program);
    let accepting = setup("acceptor", acceptor).serve();
    let dialing = setup("dialer", dialer).peers(&[accepting.entry()]).listen();
    let (old, new) = if dialer == released { (&dialing, &accepting) } else { (&accepting, &dialing) };
    put(old, "notes/old", &json!({}));
    old.line_with(REASON);
    assert_eq!(new.get("/api/v1/sync").1["connected"], 0);
    assert_eq!(new.document("notes/old"), None);
}

#[test]
#[ignore = "extended: needs released programs"]
fn node_that_dials_is_refused_and_logs_the_reason() {
    let Some(released) = released_program(SIXTH) else { return };
    refuse_a_node_with_the_secret(&released, &program(), &released);
}

#[test]
#[ignore = "extended: needs released programs"]
fn node_that_is_dialed_is_refused_and_logs_the_reason() {
    let Some(released) = released_program(SIXTH) else { return };
    refuse_a_node_with_the_secret(&program(), &released, &released);
}

/// `admit` is the command that prints the leaf's secret file.
fn refused_leaf_delivers_everything_after_its_upgrade(admit: &str) {
    let (Some(sixth), Some(seventh)) = (released_program(SIXTH), released_program(SEVENTH)) else { return };
    let folder = tempfile::tempdir().unwrap();
    let hub_setup =
        node("hub", &folder.path().join("hub")).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string());
    let old_setup = hub_setup.clone().program(&seventh);
    let hub = old_setup.serve();
    command(&old_setup, &hub, "collection set positions --history latest");
    command(&old_setup, &hub, &format!("group set vans --own jobs,positions --peer {}", hub.entry()));
    let van_setup = node("van", &folder.path().join("van"))
        .set("PEAT_FORMATION_SECRET", &command(&old_setup, &hub, admit))
        .unset("PEAT_DISCOVERY")
        .unset("PEAT_STATIC_PEERS");
    let van = van_setup.clone().program(&sixth).listen();
    let fleet = hub.until_answer("/api/v1/fleet", |fleet| fleet["devices"][0]["in_sync"] == true);
    // An enrolled leaf gets its name from its key.
    let name = fleet["devices"][0]["name"].as_str().unwrap();
    let doc = |collection: &str, id: &str| format!("{collection}/{name}:{id}");
    for collection in ["jobs", "positions"] {
        for id in ["edited", "deleted"] {
            put(&van, &format!("{}?acks=2&timeout_ms=25000", doc(collection, id)), &json!({"n": 1}));
        }
    }
    hub.stop();

    let hub = hub_setup.serve();
    van.line_with(REASON);
    let page = format!("/api/v1/fleet/devices/{name}");
    hub.until_answer(&page, |page| needs_attention(page, "needs_upgrade"));
    let before = documents(&hub);
    let photo = content(1, PHOTO_BYTES);
    let hash = add_file(&van, &photo);
    for collection in ["jobs", "positions"] {
        put(&van, &doc(collection, "new"), &json!({"photo": {"$blob": hash}}));
        put(&van, &doc(collection, "edited"), &json!({"n": 2}));
        send(&van, "DELETE", &format!("/documents/{}", doc(collection, "deleted")), "application/json", b"");
    }
    let mut wanted = documents(&van);
    van.stop();
    assert_eq!(documents(&hub), before);
    put(&hub, &doc("jobs", "order"), &json!({}));
    wanted.insert(doc("jobs", "order"), json!({}));

    // The leaf is off, so the hub can know only from its disk that the leaf is too old.
    hub.stop();
    let hub = hub_setup.serve();
    let device = hub.get(&page).1;
    assert!(needs_attention(&device, "needs_upgrade"), "{device}");

    let van = van_setup.listen();
    for node in [&hub, &van] {
        node.until("the writes of both", |node| documents(node) == wanted);
    }
    hub.until_answer(&format!("/api/v1/blobs/{hash}/status"), |status| status["state"] == "complete");
    hub.until_answer(&page, |page| page["in_sync"] == true && !needs_attention(page, "needs_upgrade"));
    van.stop();
    hub.stop();
    let hub = hub_setup.serve();
    assert!(file(&hub, &hash) == photo);
    let device = hub.get(&page).1;
    assert!(!needs_attention(&device, "needs_upgrade"), "{device}");
}

#[test]
#[ignore = "extended: needs released programs"]
fn invited_leaf_needs_an_upgrade_and_then_delivers_everything() {
    refused_leaf_delivers_everything_after_its_upgrade("invite van --group vans");
}

#[test]
#[ignore = "extended: needs released programs"]
fn enrolled_leaf_needs_an_upgrade_and_then_delivers_everything() {
    refused_leaf_delivers_everything_after_its_upgrade("enroll vans --max 1");
}

/// A rolling update without volumes stops at this node, because it never becomes ready.
#[test]
#[ignore = "extended: needs released programs"]
fn empty_node_among_refused_peers_stays_unready_and_leaves_their_data_intact() {
    let Some(released) = released_program(SIXTH) else { return };
    let formation = Formation::new(&[Some(released.as_path()); 3]);
    let [alice, bob, carol] = [0, 1, 2].map(|at| formation.nodes[at].listen());
    [&alice, &bob, &carol].into_iter().for_each(Process::until_ready);
    let photo = content(1, PHOTO_BYTES);
    let hash = add_file(&alice, &photo);
    put(&alice, "jobs/1?acks=3&timeout_ms=25000", &json!({"photo": {"$blob": hash}}));
    let wanted = documents(&alice);
    carol.stop();

    let empty = tempfile::tempdir().unwrap();
    let replacement = formation.nodes[2].clone().program(&program());
    let carol = replacement
        .set("PEAT_DATA_DIR", empty.path().to_str().unwrap())
        .set("PEAT_EPHEMERAL", "true")
        .listen();
    let names_the_cause = |ready: &serde_json::Value| {
        let mut checks = ready["checks"].as_array().unwrap().iter();
        checks.any(|check| {
            check["ok"] == false
                && check["detail"].as_str().is_some_and(|it| it.contains("upgrade through 0.7"))
        })
    };
    carol.until_answer("/api/v1/ready", names_the_cause);
    for peer in [&alice, &bob] {
        peer.line_with(REASON);
        peer.until_ready();
        assert!(documents(peer) == wanted && file(peer, &hash) == photo, "{}", peer.name);
    }
    let (status, ready) = carol.get("/api/v1/ready");
    assert!(status == 503 && names_the_cause(&ready), "{ready}");

    // The peers have disks, so they can be upgraded directly.
    [alice, bob].into_iter().for_each(|peer| _ = peer.stop());
    let _upgraded = [0, 1].map(|at| formation.nodes[at].clone().program(&program()).listen());
    carol.until_ready();
    assert_eq!(documents(&carol), wanted);
}

#[test]
#[ignore = "extended: needs released programs"]
fn command_says_that_the_node_is_too_old_and_changes_nothing() {
    let Some(released) = released_program(SIXTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let old = node("hub", folder.path()).program(&released).serve();
    put(&old, "jobs/1", &json!({}));
    let client = Setup::empty().set("PEAT_BROKER_PORT", &old.broker().port().to_string());
    for words in [&["status"][..], &["rm", "jobs/1"], &["group", "set", "vans", "--own", "jobs"]] {
        let ended = client.clone().arguments(words).run();
        assert_eq!(ended.status.code(), Some(1), "{words:?}: {}", ended.all());
        assert!(
            ended.err.contains("0.6.0") && ended.err.contains("0.7 or later"),
            "{words:?}: {}",
            ended.err
        );
    }
    assert_eq!((old.document("jobs/1"), old.get("/api/v1/groups/vans").0), (Some(json!({})), 404));
}
