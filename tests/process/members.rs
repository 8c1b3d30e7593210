//! Invitations, revocations, rights, changes of the secret and repairs, as an operator makes them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use peat_mesh::EndpointId;
use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_testing::{
    Ended, Load, Process, Setup, check_nothing_is_missing, reserve_port, secret_text, until,
};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

const SECRET: &str = "PEAT_FORMATION_SECRET";

/// A port of this test that refuses connections.
static NO_NODE: LazyLock<TcpSocket> = LazyLock::new(|| {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
});

/// Prepares a command that has the secret.
fn command(node: Option<&Process>, words: &str) -> Setup {
    let port = node.map_or_else(|| NO_NODE.local_addr().unwrap(), Process::broker).port().to_string();
    let words: Vec<&str> = words.split_whitespace().collect();
    Setup::empty().set(SECRET, &secret_text(1)).set("PEAT_BROKER_PORT", &port).arguments(&words)
}

#[track_caller]
fn succeed(command: &Setup) -> Ended {
    let ended = command.run();
    assert!(ended.status.success(), "{}", ended.all());
    ended
}

#[track_caller]
fn fail(command: &Setup, cause: &str) {
    let ended = command.run();
    assert!(!ended.status.success() && ended.err.contains(cause), "{}", ended.all());
}

fn node(data: &Path, name: &str) -> Setup {
    Setup::node(name, &data.join(name)).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string())
}

/// Prepares a device that has only its invitation to find the depot.
fn device(data: &Path, depot: &Process, name: &str, options: &str) -> Setup {
    let line =
        succeed(&command(Some(depot), &format!("invite {name} --peer {} {options}", depot.entry()))).out;
    node(data, name).set(SECRET, &line).unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
}

fn members(node: &Process) -> BTreeMap<String, Value> {
    let rows: Vec<Value> =
        serde_json::from_str(&succeed(&command(Some(node), "members -o json")).out).unwrap();
    rows.into_iter().map(|row| (row["name"].as_str().unwrap().to_owned(), row)).collect()
}

fn check_sync(from: &Process, to: &Process, doc: &str) {
    assert_eq!(from.put(doc, &json!({})).0, 201);
    to.until_document(doc, &json!({}));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn revoked_vehicle_is_locked_out_while_the_others_keep_writing() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path();
    let depot = node(data, "depot").serve();
    let office = node(data, "office").peers(&[depot.entry()]).serve();
    let [eight, nine] = ["vehicle-8", "vehicle-9"].map(|name| device(data, &depot, name, ""));
    let others = [depot, office, eight.serve(), nine.serve()];
    // The vehicle knows the keys of none of these peers but the depot.
    let stolen = device(data, &others[0], "vehicle-7", "").peers(&others.each_ref().map(Process::entry));
    let thief = stolen.serve();
    others.iter().for_each(|node| _ = node.connected_to("vehicle-7"));
    let loads = others.each_ref().map(|node| Load::start(node.broker(), &node.name, 1, 60));
    let thiefs_load = Load::start(thief.broker(), "thief", 1, 60);
    thiefs_load.until_answered(5);

    let revoked = succeed(&command(Some(&others[0]), "revoke vehicle-7")).out;
    assert!(revoked.contains("Sent to 3 reachable nodes."), "{revoked}");
    others.iter().for_each(|node| _ = node.line_with("Disconnected vehicle-7: revoked"));

    thiefs_load.finish();
    thief.put("notes/forged", &json!({}));
    let answered: BTreeMap<_, _> = loads.into_iter().flat_map(|load| load.finish().0).collect();
    assert_eq!(answered.len(), 4 * 60);
    for node in &others {
        check_sync(&others[0], node, &format!("notes/{}", node.name));
        node.until("all writes", |node| {
            let there = node.collection("load");
            answered.keys().all(|id| there.contains_key(id))
        });
        check_nothing_is_missing(node, &answered);
        assert_eq!(node.document("notes/forged"), None);
    }
    assert_eq!(thief.document("notes/depot"), None);
    let blob = others[0].http().exchange("POST", "/api/v1/blobs", "", b"a map").unwrap().json();
    let path = format!("/api/v1/blobs/{}", blob["hash"].as_str().unwrap());
    let status = |node: &Process| node.http().exchange("GET", &path, "", b"").unwrap().status;
    assert_eq!((status(&others[2]), status(&thief)), (200, 404));

    let replacement = device(&data.join("new"), &others[0], "vehicle-7", "").serve();
    check_sync(&replacement, &others[3], "notes/replacement");
    // A node that meets only the thief after a crash.
    drop((others, replacement, thief));
    let alone = eight.serve();
    let thief = stolen.serve();
    assert!(!alone.line_with("the key of vehicle-7 is revoked").contains("unknown address"));
    thief.line_with("the invitation of this node is revoked");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn laptop_revokes_through_a_node_without_the_secret() {
    let folder = tempfile::tempdir().unwrap();
    let invited = succeed(&command(None, "invite site/a site/b spare"));
    let lines: Vec<&str> = invited.out.lines().collect();
    let pod =
        |name| node(folder.path(), name).set("PEAT_CLUSTER", "site").set(SECRET, &lines[..2].join("\n"));
    fail(&pod("c"), "the invitation is for site/a, site/b, but this node is site/c");
    let a = pod("a").serve();
    let b = pod("b").peers(&[format!("site/{}", a.entry())]).serve();
    check_sync(&b, &a, "notes/1");
    for words in ["revoke site/b", "invite other"] {
        fail(&command(Some(&a), words).set(SECRET, lines[0]), "an invitation cannot invite or revoke");
    }
    fail(&command(None, "relay-keys").set(SECRET, lines[0]), "it contains an invitation");
    fail(&command(Some(&a), "revoke *"), "give the name of a node");
    fail(&command(Some(&a), "revoke spare"), "knows no invitation of spare");
    fail(&command(Some(&a), "revoke site/b").set(SECRET, &secret_text(2)), "no secret that this node trusts");
    let hint = invited.err.lines().last().unwrap().trim().strip_prefix("peat-mesh-node ").unwrap();
    let revoked = succeed(&command(Some(&a), hint)).out;
    b.line_with("Locked out spare: revoked");
    succeed(&command(Some(&a), "revoke site/*"));
    a.line_with("Disconnected site/b: revoked");

    let lines = format!("{}\n{}", secret_text(1), revoked.lines().last().unwrap());
    let without_disk = node(folder.path(), "depot").set(SECRET, &lines).serve();
    assert_eq!(members(&without_disk)["spare"]["kind"], "revoked");
    fail(
        &command(Some(&without_disk), "revoke depot"),
        "depot has the formation secret. Change the secret instead",
    );
}

#[test]
fn limited_device_refuses_writes_and_is_no_admin_elsewhere() {
    let folder = tempfile::tempdir().unwrap();
    let depot = node(folder.path(), "depot").serve();
    depot.put("wages/1", &json!({}));
    // The node signs, because the command has no secret.
    let words = format!("invite vehicle-7 --peer {} --read maps --write tracks", depot.entry());
    let line = succeed(&command(Some(&depot), &words).unset(SECRET)).out;
    let setup = node(folder.path(), "vehicle-7").set(SECRET, &line).unset("HOSTNAME");
    let vehicle = setup.serve();
    check_sync(&depot, &vehicle, "maps/1");
    check_sync(&vehicle, &depot, "tracks/1");
    assert_eq!(vehicle.document("wages/1"), None);
    let (status, answer) = vehicle.put("maps/1", &json!({"n": 1}));
    assert!(status == 403 && answer["error"].as_str().unwrap().contains("invitation"), "{answer}");
    fail(&command(Some(&vehicle), "token revoke dashboard"), "invitation");
    let listed = &members(&depot)["vehicle-7"];
    assert_eq!((&listed["read"], &listed["write"]), (&json!(["maps"]), &json!(["tracks"])));

    drop((depot, vehicle));
    let [depot, vehicle] =
        [node(folder.path(), "depot"), setup].map(|setup| setup.set("PEAT_HTTP_ACCESS", "token").serve());
    succeed(&command(Some(&vehicle), "members"));
    let token = succeed(&command(Some(&vehicle), "token create --name thief --admin").set(SECRET, &line)).out;
    succeed(&command(Some(&vehicle), "members").set("PEAT_TOKEN", &token));
    fail(&command(Some(&depot), "members").set("PEAT_TOKEN", &token), "not signed with the secret");
}

#[test]
fn replacement_that_reads_wins_and_others_get_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let (data, rights) = (folder.path(), "--read maps,tracks --write tracks");
    let depot = node(data, "depot").serve();
    let thief = device(data, &depot, "vehicle-7", rights).serve();
    for doc in ["tracks/1", "tracks/2"] {
        (0..5).for_each(|n| _ = thief.put(doc, &json!({"n": n})));
        depot.until_document(doc, &json!({"n": 4}));
    }
    succeed(&command(Some(&depot), "revoke vehicle-7"));
    let replacement = device(&data.join("new"), &depot, "vehicle-7", rights).serve();
    replacement.line_with("Initial sync complete");
    assert_eq!(replacement.get("/api/v1/sync?wait_ms=25000").1["in_sync"], true);
    assert_eq!(replacement.put("tracks/1?acks=2", &json!({"n": "new"})).0, 200);
    replacement.http().exchange("DELETE", "/api/v1/documents/tracks/2?acks=2", "", b"").unwrap();
    assert_eq!((depot.document("tracks/1"), depot.document("tracks/2")), (Some(json!({"n": "new"})), None));
    let warns = |rights| succeed(&command(None, &format!("invite v8 {rights}"))).err.contains("can lose");
    assert_eq!([warns(rights), warns("--read maps --write tracks")], [false, true]);
}

/// Returns whether a node lists a key of this name and kind as reachable or not.
fn lists(node: &Process, name: &str, kind: &str, is_reachable: bool) -> bool {
    let is_wanted =
        |row: &Value| row["name"] == name && row["kind"] == kind && row["reachable"] == is_reachable;
    node.get("/api/v1/members").1["members"].as_array().unwrap().iter().any(is_wanted)
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn revoke_fails_while_the_name_has_the_secret() {
    let folder = tempfile::tempdir().unwrap();
    let depot = node(folder.path(), "depot").serve();
    let setup = node(folder.path(), "office").set("PEAT_CLUSTER", "site").peers(&[depot.entry()]);
    let office = setup.serve();
    depot.until("the office", |depot| lists(depot, "site/office", "secret", true));
    succeed(&command(Some(&depot), "invite site/office site/spare"));
    let cause = "not locked out: site/office has the formation secret";
    fail(&command(Some(&depot), "revoke site/*"), cause);
    assert!(["site/office", "site/spare"].iter().all(|name| lists(&depot, name, "revoked", false)));
    office.stop();
    depot.until("the stopped office", |depot| lists(depot, "site/office", "secret", false));
    fail(&command(Some(&depot), "revoke site/office"), cause);

    let line = succeed(&command(Some(&depot), "invite site/office")).out;
    let office = setup.set(SECRET, &line).serve();
    depot.until("the invited office", |depot| lists(depot, "site/office", "invited", true));
    office.stop();
    depot.until("the stopped office", |depot| lists(depot, "site/office", "invited", false));
    assert!(!lists(&depot, "site/office", "secret", false));
}

#[test]
fn old_invitation_is_shown_and_not_reported_as_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let (data, new) = (folder.path(), secret_text(2));
    let depot = node(data, "depot").set(SECRET, &format!("{new}\nprevious:{}", secret_text(1))).serve();
    let office = node(data, "office").set(SECRET, &new).peers(&[depot.entry()]).serve();
    let invite = |secret: &str| succeed(&command(Some(&depot), "invite v1").set(SECRET, secret)).out;
    let lines = format!("{}\nprevious:{}", invite(&new), invite(&secret_text(1)));
    let _device = node(data, "v1").set(SECRET, &lines).peers(&[depot.entry()]).serve();
    depot.until("the device", |depot| lists(depot, "v1", "invited", true));
    let listed = depot.get("/api/v1/members").1;
    let is_used = |row: &&Value| row["name"] == "v1" && row["reachable"] == true;
    let used = listed["members"].as_array().unwrap().iter().find(is_used).unwrap();
    assert_eq!(used["secrets"], json!([listed["secrets"][1]]));

    office.until("both keys", |office| {
        lists(office, "v1", "unknown", true) && lists(office, "v1", "invited", false)
    });
    let cause = format!("not locked out: cannot revoke key {:.10} of v1", used["key"].as_str().unwrap());
    fail(&command(Some(&office), "revoke v1").set(SECRET, &new), &cause);
    succeed(&command(Some(&depot), "revoke v1"));
    depot.line_with("Disconnected v1: revoked");
}

#[test]
fn invite_warns_if_it_guesses_the_key_behind_a_relay() {
    let folder = tempfile::tempdir().unwrap();
    let depot = node(folder.path(), "depot").serve();
    succeed(&command(Some(&depot), "invite v7"));
    let warns =
        |node| succeed(&command(node, "invite v8 --peer v7@relay")).err.contains("look up the key of v7");
    assert_eq!((warns(None), warns(Some(&depot))), (true, false));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn two_rolling_restarts_change_the_secret() {
    let folder = tempfile::tempdir().unwrap();
    let depot = node(folder.path(), "depot");
    let mut nodes = vec![depot.serve()];
    // The depot cannot dial the ship. The ship restarts first, so it has to find a key that it can no longer derive.
    let setups = [node(folder.path(), "ship").peers(&[nodes[0].entry()]), depot];
    nodes.insert(0, setups[0].serve());
    for (lines, count) in
        [(format!("{}\nprevious:{}", secret_text(2), secret_text(1)), 2), (secret_text(2), 1)]
    {
        for (index, setup) in setups.iter().enumerate() {
            nodes.remove(index).stop();
            nodes.insert(index, setup.clone().set(SECRET, &lines).serve());
            check_sync(&nodes[0], &nodes[1], &format!("notes/{count}-{index}"));
            assert_eq!(
                members(&nodes[index])[&nodes[index].name]["secrets"].as_array().unwrap().len(),
                count
            );
        }
    }
    node(folder.path(), "thief").peers(&[nodes[1].entry()]).serve().line_with("the formation secrets differ");
}

#[test]
fn invitation_is_read_from_a_file_of_powershell() {
    let folder = tempfile::tempdir().unwrap();
    let (file, line) = (folder.path().join("secret"), succeed(&command(None, "invite vehicle-7")).out);
    let text = format!("\u{feff}\"{}\r\n{}\"\r\n", &line[..120], line[120..].trim());
    std::fs::write(&file, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    let from_file =
        command(None, "identity").unset(SECRET).set("PEAT_FORMATION_SECRET_FILE", file.to_str().unwrap());
    assert_eq!(succeed(&from_file).out, succeed(&command(None, "identity").set(SECRET, &line)).out);
    fail(
        &from_file.set("HOSTNAME", "vehicle-8"),
        "the invitation is for vehicle-7, but this node is vehicle-8",
    );
}

#[test]
fn contradiction_is_named_and_repaired_from_the_chosen_node() {
    check_repair(0);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn contradiction_in_a_long_history_is_repaired() {
    check_repair(40_000);
}

/// Repairs a document whose contradicting changes each have this many values.
fn check_repair(values_count: usize) {
    let folder = tempfile::tempdir().unwrap();
    let [depot, ship, away] = ["depot", "ship", "away"].map(|name| node(folder.path(), name).serve());
    succeed(&command(Some(&depot), "invite vehicle-7"));
    let key: EndpointId = members(&depot)["vehicle-7"]["key"].as_str().unwrap().parse().unwrap();
    for (node, to) in [(&depot, "Kiel"), (&ship, "Oslo"), (&away, "Riga")] {
        let mut document = Document::new(&ActorId::from(peat_mesh_core::write::actor([1; 8], key.tag())));
        for content in [json!({"to": "?"}), json!({"to": vec![to; values_count]}), json!({"to": to})] {
            document.put(content.as_object().unwrap(), 1_000).unwrap();
        }
        let line =
            json!({"collection": "orders", "id": "17", "changes": BASE64_STANDARD.encode(document.save())});
        assert_eq!(node.http().request("POST", "/api/v1/backup", Some(&line)).unwrap().1["imported"], 1);
    }
    ship.put("orders/17", &json!({"to": "Oslo", "seen": true}));
    drop((ship, away));
    let ship = node(folder.path(), "ship").peers(&[depot.entry()]).serve();
    for node in [&depot, &ship] {
        assert!(
            node.line_with("vehicle-7 has contradicted itself").contains("peat-mesh-node repair orders/17")
        );
    }
    fail(&command(Some(&depot), "repair orders/18"), "does not exist");
    succeed(&command(Some(&depot), "repair orders/17"));
    ship.until_document("orders/17", &json!({"to": "Kiel"}));
    ship.line_with("Repaired orders/17");
    ship.put("orders/17", &json!({"to": "Kiel", "seen": true}));
    depot.until_document("orders/17", &json!({"to": "Kiel", "seen": true}));
    for node in [&depot, &ship] {
        assert_eq!(node.get("/api/v1/sync?wait_ms=25000").1["in_sync"], true);
    }
    drop(depot);
    let away = node(folder.path(), "away").peers(&[ship.entry()]).serve();
    away.until_document("orders/17", &json!({"to": "Kiel", "seen": true}));
    away.line_with("Repaired orders/17");
}

#[test]
fn limited_device_is_complete_only_for_what_it_may_read() {
    let data = tempfile::tempdir().unwrap();
    let depot = node(data.path(), "depot").serve();
    depot.put("orders/a", &json!({}));
    let truck = device(data.path(), &depot, "truck", "--read orders --write orders,positions").serve();
    let state = |collection: &str| truck.get(&format!("/api/v1/collections/{collection}/sync"));
    truck.line_with("Initial sync complete");
    assert_eq!(truck.get("/api/v1/sync?wait_ms=25000").0, 200);
    assert_eq!(
        state("orders"),
        (
            200,
            json!({"complete": true, "reason": null, "lone_hub": false, "used": true, "unheard_peer": null, "absent_hubs": []})
        )
    );
    assert_eq!(state("positions").0, 422);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn secret_file_revokes_devices_and_tokens_without_a_restart_and_after_the_loss_of_all_data() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path();
    let file = data.join("secret");
    std::fs::write(&file, secret_text(1)).unwrap();
    let with_file = |setup: Setup| {
        setup
            .unset(SECRET)
            .set("PEAT_FORMATION_SECRET_FILE", file.to_str().unwrap())
            .set("PEAT_HTTP_ACCESS", "token")
    };
    let status = |node: &Process, token: &str| {
        let line = format!("authorization: Bearer {}\r\n", token.trim());
        node.http().exchange("GET", "/api/v1/peers", &line, b"").unwrap().status
    };
    let [lost, kept] = ["lost", "kept"]
        .map(|name| succeed(&command(None, &format!("token create --name {name} --admin"))).out);
    let depot = with_file(node(data, "depot")).serve();
    let office = node(data, "office").peers(&[depot.entry()]).serve();
    let stolen = device(data, &depot, "stolen", "");
    let thief = stolen.serve();
    depot.connected_to("stolen");
    assert_eq!(status(&depot, &lost), 200);
    // A node that has no peers signs the line, so that only the file brings it to the depot.
    let key = thief.get("/api/v1/node").1["endpoint_id"].take();
    let signer = node(data, "signer").serve();
    let printed =
        succeed(&command(Some(&signer), &format!("revoke stolen --key {}", key.as_str().unwrap()))).out;
    let line = printed.lines().find(|line| line.starts_with("revoked:")).unwrap();

    std::fs::write(&file, "half a line").unwrap();
    depot.line_with("Cannot apply the revocations in the secret file");
    std::fs::write(&file, format!("{}\n{line}\nrevoked:token:lost\n", secret_text(1))).unwrap();
    depot.line_with("its revocations apply now");
    assert_eq!([status(&depot, &lost), status(&depot, &kept)], [401, 200]);
    thief.line_with("the invitation of this node is revoked");
    until("the office gets the block", || {
        let tokens = succeed(&command(Some(&office), "token list")).out;
        tokens.lines().any(|row| row.starts_with("lost") && row.ends_with("revoked"))
    });

    // An empty node that waits for a peer stores nothing, and refuses the token nevertheless.
    let empty = with_file(node(data, "empty")).peers(&["away@127.0.0.1:1".to_owned()]).serve();
    assert_eq!([status(&empty, &lost), status(&empty, &kept)], [401, 200]);
    assert_eq!(empty.get("/api/v1/ready").0, 503);
}
