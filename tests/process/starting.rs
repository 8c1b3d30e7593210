//! Startup: identity and data folder of a node, and its errors for an unusable folder, store or port.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{Http, Setup, is_root, reserve_port, skip};
use serde_json::json;

fn device_id(setup: &Setup) -> String {
    let node = setup.serve();
    let line = node.line_with("Mesh started");
    let (_, id) = line.split_once("device_id=").unwrap();
    let id = id.to_owned();
    node.stop();
    id
}

#[test]
fn device_id_depends_only_on_secret_and_name() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("one", folder.path());
    let first = device_id(&setup);
    assert_eq!(first, device_id(&setup), "after a restart");
    let elsewhere = tempfile::tempdir().unwrap();
    assert_eq!(first, device_id(&Setup::node("one", elsewhere.path())), "without its data");
    assert_ne!(first, device_id(&setup.clone().set("HOSTNAME", "two")), "another name");
    assert_ne!(first, device_id(&setup.clone().set("PEAT_CLUSTER", "alpha")), "another cluster");
    let other = peat_mesh_testing::secret_text(2);
    assert_ne!(first, device_id(&setup.set("PEAT_FORMATION_SECRET", &other)), "another secret");
}

#[test]
fn default_data_folder_is_in_the_state_folder_and_logged() {
    if is_root() || Path::new("/data").exists() {
        skip("this user can write to /data, and tests must not leave files there");
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let state = home.path().join("state");
    let setup = Setup::node("n", home.path()).unset("PEAT_DATA_DIR");
    let with_state = setup.clone().set("XDG_STATE_HOME", state.to_str().unwrap());
    for (setup, folder) in [
        (with_state, state.join("peat-mesh")),
        (setup.set("HOME", home.path().to_str().unwrap()), home.path().join(".local/state/peat-mesh")),
    ] {
        let ended = setup.serve().stop();
        let lines: Vec<&str> = ended.out.lines().filter(|line| line.contains("PEAT_DATA_DIR")).collect();
        assert_eq!(lines.len(), 1, "{}", ended.out);
        assert!(lines[0].contains(folder.to_str().unwrap()), "{}", lines[0]);
        assert!(folder.join("automerge/documents.redb").exists());
    }
}

#[test]
fn unusable_data_folder_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    fs::write(&file, "in the way").unwrap();
    let ended = Setup::node("n", &file.join("data")).run();
    assert_eq!(ended.status.code(), Some(1), "{}", ended.all());
    assert!(ended.err.contains(file.to_str().unwrap()), "{}", ended.err);
    assert!(ended.err.contains("PEAT_DATA_DIR"), "{}", ended.err);
}

#[test]
fn second_process_on_the_same_data_folder_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let first = setup.serve();
    assert_eq!(first.put("c/before", &json!({"n": 1})).0, 201);
    let ended = setup.run();
    assert_eq!(ended.status.code(), Some(1), "{}", ended.all());
    let file = folder.path().join("automerge/documents.redb");
    assert!(ended.err.contains(&format!("{} is in use", file.display())), "{}", ended.err);
    assert!(!ended.out.contains("Mesh started"), "{}", ended.out);
    assert_eq!(first.put("c/after", &json!({"n": 2})).0, 201);
    assert_eq!(first.document("c/before"), Some(json!({"n": 1})));
    first.stop();
}

#[test]
fn corrupt_store_is_refused_and_not_changed() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    for number in 0..50 {
        assert_eq!(node.put(&format!("c/{number}"), &json!({"n": number})).0, 201);
    }
    node.stop();
    let file = folder.path().join("automerge/documents.redb");
    let whole = fs::read(&file).unwrap();
    let middle = whole.len() / 2;
    let scribbled = [&whole[..4096], &vec![0xa5; whole.len() - 4096]].concat();
    let cases = [
        ("empty", Vec::new()),
        ("cut in half", whole[..middle].to_vec()),
        ("another file", b"this is no store at all".repeat(1000)),
        ("its first page overwritten", [&[0xff; 4096], &whole[4096..]].concat()),
        ("all but its first page overwritten", scribbled),
    ];
    for (what, corrupt) in cases {
        fs::write(&file, &corrupt).unwrap();
        let ended = setup.run();
        assert_eq!(ended.status.code(), Some(1), "{what}: {}", ended.all());
        // The last line: a corrupt page can make the storage engine panic first, which is printed too.
        let last = ended.err.lines().last().unwrap();
        assert!(last.contains(&format!("{} is corrupt", file.display())), "{what}: {}", ended.err);
        assert!(last.contains("restore a backup"), "{what}: {}", ended.err);
        assert!(fs::read(&file).unwrap() == corrupt, "{what}: the file was changed");
    }
    fs::write(&file, &whole).unwrap();
    assert_eq!(setup.serve().document("c/49"), Some(json!({"n": 49})));
}

#[test]
fn tcp_port_in_use_is_reported_with_its_variable() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let folder = tempfile::tempdir().unwrap();
    let ended = Setup::node("n", folder.path()).set("PEAT_BROKER_PORT", &port).run();
    assert_eq!(ended.status.code(), Some(1), "{}", ended.all());
    assert!(ended.err.contains(&format!("TCP port {port} of 127.0.0.1")), "{}", ended.err);
    assert!(ended.err.contains("PEAT_BROKER_PORT"), "{}", ended.err);
}

#[test]
fn udp_port_in_use_is_reported_with_its_variable() {
    let taken = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let folder = tempfile::tempdir().unwrap();
    let ended = Setup::node("n", folder.path()).set("PEAT_IROH_BIND_PORT", &port).run();
    assert_eq!(ended.status.code(), Some(1), "{}", ended.all());
    assert!(ended.err.contains(&format!("UDP port {port} ")), "{}", ended.err);
    assert!(ended.err.contains("PEAT_IROH_BIND_PORT"), "{}", ended.err);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn long_start_answers_clients_with_its_state_and_passes_only_the_probe_that_asks_for_that() {
    let folder = tempfile::tempdir().unwrap();
    // The start waits until something writes to this pipe.
    let members = folder.path().join("members");
    assert!(Command::new("mkfifo").arg(&members).status().unwrap().success());
    let address = SocketAddr::from(([127, 0, 0, 1], reserve_port()));
    let setup = Setup::node("slow", folder.path()).set("PEAT_BROKER_BIND", &address.ip().to_string());
    let node = setup.set("PEAT_BROKER_PORT", &address.port().to_string()).start();
    node.line_with("Opening redb database");
    let get = |path: &str| {
        Http::connect(address).unwrap().exchange("GET", &format!("/api/v1/{path}"), "", b"").unwrap()
    };

    assert!(get("documents/notes/a").error(503).contains("still starting"));
    let foreign = Http::connect(address).unwrap().exchange(
        "POST",
        "/api/v1/batch",
        "origin: https://other.example\r\n",
        b"",
    );
    assert_eq!(foreign.unwrap().status, 403);
    let [patient, plain, ready] = ["health?starting=ok", "health", "ready"].map(get);
    assert_eq!([patient.status, plain.status, ready.status], [200, 503, 503]);
    assert_eq!([&plain.json()["status"], &plain.json()["node_id"]], ["starting", "slow"]);
    assert_eq!(ready.json()["checks"][0]["name"], "store");

    let pipe = fs::File::options().write(true).open(&members).unwrap();
    fs::remove_file(&members).unwrap();
    drop(pipe);
    node.line_with("Broker listening");
    assert_eq!(get("health?starting=ok").json()["status"], "healthy");
}
