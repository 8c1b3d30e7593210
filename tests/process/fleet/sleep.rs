//! Leaves that sleep between their syncs.

use std::time::Duration;

use peat_mesh_testing::{PATIENCE, Process, until, until_within};
use serde_json::{Value, json};

use super::erasure::files_with;
use super::managing::{group, refused, with_line};
use super::{ACKS, Fleet, command, in_sync, put};

const INTERVAL: &str = "PEAT_SYNC_INTERVAL";

/// Returns the status of a leaf that sleeps.
fn until_asleep(leaf: &Process) -> Value {
    leaf.until_answer("/api/v1/sync", |sync| sync["schedule"]["asleep"] == true)
}

fn upload(node: &Process, content: &[u8]) -> String {
    let answer = node.http().exchange("POST", "/api/v1/blobs", "", content).unwrap().json();
    answer["hash"].as_str().unwrap().to_owned()
}

#[test]
fn sleeping_leaf_explains_itself_and_connects_for_whatever_needs_the_hub() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, &format!("group set vans --own orders --sync-interval 1h --peer {}", hub.entry()));
    let van = with_line(&fleet, "van", "van", &command(&hub, "invite van --group vans"))
        .set("PEAT_BLOB_POLICY", "*=lazy")
        // The van wakes up on a different port each time, and nobody dials it.
        .set("PEAT_IROH_BIND_PORT", "0")
        .listen();
    until_asleep(&van);
    // The van can fall asleep during a request that has just found it in sync.
    let sync = van.get("/api/v1/sync").1;
    let schedule = &sync["schedule"];
    assert_eq!(
        [&sync["in_sync"], &schedule["interval"], &schedule["source"]],
        [&json!(false), &json!("1h"), &json!("group")]
    );
    assert!(schedule["last_sync"].as_str().unwrap() < schedule["next_sync"].as_str().unwrap());
    assert!(command(&van, "status").contains("van: ready\nthis leaf sleeps; next sync in"));
    let orders = van.get("/api/v1/collections/orders/sync").1;
    assert_eq!([&orders["complete"], &orders["on_schedule"]], [false, true]);
    let listed = hub.until_answer("/api/v1/fleet", |fleet| fleet["devices"][0]["state"] == "asleep");
    assert!(listed["asleep"] == 1 && listed["devices"][0]["due_at"].is_string(), "{listed}");
    assert!(command(&hub, "fleet asleep").contains("van"));

    let map = upload(&hub, b"a map");
    put(&hub, "orders/van:down", &json!({"map": {"$blob": map}}));
    put(&hub, "orders/van:plain", &json!({}));
    let delivery = hub.get("/api/v1/documents/orders/van:plain/sync").1;
    assert_eq!(delivery["delivery"]["devices"][0]["cause"], "asleep", "{delivery}");
    // Without `acks`, a file goes along with the next sync, whatever causes that.
    let photo = upload(&van, b"a photo");
    put(&van, "orders/van:photo", &json!({"photo": {"$blob": photo}}));
    assert_eq!(van.get("/api/v1/documents/orders/van:photo/sync").1["all_connected_have"], false);
    assert_eq!(hub.document("orders/van:photo"), None);
    put(&van, &format!("orders/van:up{ACKS}"), &json!({}));
    until_asleep(&van);
    assert!(hub.get("/api/v1/blobs").1.to_string().contains(&photo));
    assert!(hub.document("orders/van:up").is_some() && van.document("orders/van:down").is_some());
    assert_eq!(van.http().exchange("GET", &format!("/api/v1/blobs/{map}"), "", b"").unwrap().body, b"a map");
    until_asleep(&van);

    let set_online = |online: bool| {
        van.http().request("PUT", "/api/v1/network", Some(&json!({ "online": online }))).unwrap()
    };
    set_online(false);
    assert_eq!(van.put("orders/van:late?acks=2&timeout_ms=300", &json!({})).0, 504);
    assert!(hub.document("orders/van:late").is_none());
    assert!(van.get("/api/v1/collections/orders/sync").1["on_schedule"].is_null());
    set_online(true);
    in_sync(&van);
    assert!(hub.document("orders/van:late").is_some());

    until_asleep(&van);
    put(&van, "orders/van:last", &json!({}));
    van.stop();
    assert!(hub.document("orders/van:last").is_some());
}

#[test]
#[ignore = "extended: waits for the dial of a second hub"]
fn stop_delivers_to_the_second_hub_while_the_first_is_silent() {
    let fleet = Fleet::new();
    let one = fleet.hub("one").serve();
    let two = fleet.hub("two").peers(&[one.entry()]).serve();
    let setup = fleet.invite("van", "--own orders", &[&one, &two]).set(INTERVAL, "1h");
    for (number, (silent, other)) in [(&one, &two), (&two, &one)].into_iter().enumerate() {
        let (van, order) = (setup.listen(), format!("orders/van:{number}"));
        until_asleep(&van);
        silent.freeze();
        put(&van, &order, &json!({}));
        van.stop();
        assert!(other.document(&order).is_some(), "{order}");
        silent.signal("CONT");
    }
}

#[test]
fn interval_of_a_group_comes_from_a_file_and_outlasts_other_edits_and_a_restore() {
    let fleet = Fleet::new();
    let [file, backup] =
        ["mesh.yaml", "backup.tar"].map(|name| fleet.0.path().join(name).display().to_string());
    let declare = |interval: &str| {
        std::fs::write(&file, format!("groups:\n  vans:\n    sync_interval: {interval}\n")).unwrap()
    };
    let interval = |hub: &Process| group(hub, "vans")["sync_interval"].take();
    declare("900s");
    let hub = fleet.hub("hub").set("PEAT_APPLY_FILE", &file).serve();
    command(&hub, "group set vans --own orders");
    assert_eq!(interval(&hub), "15m");
    refused(&hub, "group set vans --sync-interval 13h", "12h");
    refused(&hub, "group set vans --sync-interval=", "a number with a unit");
    put(&hub, "orders/1", &json!({}));
    command(&hub, &format!("backup {backup}"));
    hub.stop();

    let hub = fleet.hub("other").serve();
    command(&hub, &format!("restore {backup} --with-history"));
    assert_eq!(interval(&hub), "15m");
    declare("900");
    refused(&hub, &format!("apply {file}"), "a number with a unit");
    declare("off");
    command(&hub, &format!("apply {file}"));
    assert_eq!(interval(&hub), Value::Null);

    for words in ["set vans --sync-interval 1h", "rm vans", "set vans --own orders"] {
        command(&hub, &format!("group {words}"));
    }
    assert_eq!(interval(&hub), Value::Null);
}

#[test]
fn file_that_is_too_large_for_a_leaf_does_not_keep_it_awake() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let map = upload(&hub, &peat_mesh_testing::content(1, 3_000_000));
    put(&hub, "orders/van:1", &json!({"map": {"$blob": map}}));
    let setup = fleet.invite("van", "--own orders", &[&hub]).set(INTERVAL, "1h");
    let van = setup.set("PEAT_BLOB_MAX_BYTES", "2MB").listen();
    assert_eq!(until_asleep(&van)["blobs"]["missing_count"], 1);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn overdue_leaf_is_off_also_after_a_kill_of_its_hub() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    let van_setup = fleet.invite("van", "--own orders", &[&hub]).set(INTERVAL, "10s");
    let van = van_setup.listen();
    until_asleep(&van);
    van.stop();
    until("the stored report", || !files_with(&fleet.0.path().join("hub"), "asleep for").is_empty());
    hub.kill();
    let hub = setup.serve();
    let silent = || hub.http().exchange("GET", "/metrics", "", b"").unwrap().body;
    assert!(!String::from_utf8_lossy(&silent()).contains(r#"silent_seconds{device="van""#));
    // The sleep and its grace take 31 s at most.
    until_within(PATIENCE + Duration::from_secs(31), "the overdue leaf", || {
        hub.get("/api/v1/fleet").1["devices"][0]["state"] == "off"
    });
    assert!(String::from_utf8_lossy(&silent()).contains(r#"silent_seconds{device="van""#));

    let van = van_setup.listen();
    until_asleep(&van);
    put(&van, "orders/van:1", &json!({}));
    hub.until_document("orders/van:1", &json!({}));
    assert_eq!(peat_mesh_testing::warnings(&van.stop().all()), [""; 0]);
}

#[cfg(feature = "relay")]
mod relayed {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    use peat_mesh::{FormationSecret, Relay, RelaySettings};
    use peat_mesh_testing::{reserve_port, secret_text};
    use tokio::io::copy_bidirectional;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const SECRET: &str = "PEAT_FORMATION_SECRET";
    const RELAYS: &str = "PEAT_IROH_RELAY_URLS";

    /// Forwards connections to the relay. Each open one has a clone of `open`.
    async fn forward(listener: TcpListener, relay: SocketAddr, open: Arc<()>) {
        while let Ok((mut client, _)) = listener.accept().await {
            let open = Arc::clone(&open);
            tokio::spawn(async move {
                if let Ok(mut relay) = TcpStream::connect(relay).await {
                    let _ = copy_bidirectional(&mut client, &mut relay).await;
                }
                drop(open);
            });
        }
    }

    #[test]
    fn sleeping_leaf_leaves_its_relay_and_follows_a_change_of_the_secret() {
        let (fleet, runtime) = (Fleet::new(), tokio::runtime::Runtime::new().unwrap());
        let both = format!("{}\nprevious:{}", secret_text(2), secret_text(1));
        let keys = both.parse::<FormationSecret>().unwrap().relay_keys();
        let start = |keys, port| {
            let settings = RelaySettings { keys, bind: Some(Ipv4Addr::LOCALHOST.into()), port, tls: true };
            runtime.block_on(Relay::start(settings)).unwrap()
        };
        let relay = start(keys, reserve_port());
        let (listener, open) = (runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap(), Arc::new(()));
        let url = format!("https://{}", listener.local_addr().unwrap());
        runtime.spawn(forward(listener, relay.address(), Arc::clone(&open)));

        let setup = fleet.hub("hub").set(RELAYS, &format!("https://{}", relay.address()));
        let hub = setup.serve();
        command(&hub, "group set vans --own orders --sync-interval 1h --peer hub@relay");
        let van = with_line(&fleet, "van", "van", &command(&hub, "invite van --group vans"))
            .set(RELAYS, &url)
            .set("PEAT_IROH_BIND_PORT", &reserve_port().to_string())
            .listen();
        let sync_once = |hub: &Process, number: u32| {
            let doc = format!("orders/van:{number}");
            // The leaf restarts in its process when it gets the new secret, which ends a request.
            let path = format!("/api/v1/documents/{doc}{ACKS}");
            until("the ack", || {
                van.http().request("PUT", &path, Some(&json!({}))).is_ok_and(|it| it.0 < 300)
            });
            assert!(hub.document(&doc).is_some());
            until_asleep(&van);
            until("the end of all connections to the relay", || Arc::strong_count(&open) == 2);
        };
        sync_once(&hub, 1);
        let old = hub.get("/api/v1/members").1["secrets"][0].take();
        hub.stop();

        let hub = setup.clone().set(SECRET, &both).serve();
        hub.until_answer("/api/v1/fleet", |fleet| fleet["warnings"] == json!({"not_renewed": 1}));
        sync_once(&hub, 2);
        hub.until_answer("/api/v1/fleet", |fleet| fleet["warnings"].is_null() && fleet["asleep"] == 1);
        let retired = command(&hub, &format!("secret retire {}", old.as_str().unwrap()));
        hub.stop();

        let (lines, port) = (format!("{}\n{retired}", secret_text(2)), relay.address().port());
        runtime.block_on(relay.shutdown());
        let _relay = start(lines.parse::<FormationSecret>().unwrap().relay_keys(), port);
        sync_once(&setup.set(SECRET, &lines).serve(), 3);
    }
}

#[test]
fn leaf_knows_the_interval_of_its_group_after_a_restart_without_a_hub() {
    let fleet = Fleet::new();
    let hub_setup = fleet.hub("hub");
    let hub = hub_setup.serve();
    command(&hub, &format!("group set vans --own orders --sync-interval 1h --peer {}", hub.entry()));
    let setup = with_line(&fleet, "van", "van", &command(&hub, "invite van --group vans"));
    let file = fleet.0.path().join("van").join("sync-interval");
    let van = setup.listen();
    until_asleep(&van);
    until("the stored interval", || file.exists());
    van.stop();
    let stored = std::fs::read(&file).unwrap();
    command(&hub, "group set vans --sync-interval off");
    hub.stop();

    let van = setup.listen();
    van.until_answer("/api/v1/sync", |sync| sync["schedule"]["interval"] == "1h");
    let _hub = hub_setup.serve();
    van.until_answer("/api/v1/sync", |sync| sync["schedule"].is_null() && sync["in_sync"] == true);
    until("the new setting on disk", || std::fs::read(&file).is_ok_and(|bytes| bytes != stored));
}
