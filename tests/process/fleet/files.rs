//! What hubs and leaves know about each other's files.

use std::fs;
use std::path::{Path, PathBuf};

use peat_mesh_testing::{Process, Setup, content, program, released_program, until};
use serde_json::{Value, json};

use super::{Fleet, command, in_sync, put};

const VERSION_0_7: &str = "d5082d9";
const PHOTO_BYTES: usize = 50_000;

fn upload(node: &Process, content: &[u8]) -> String {
    let answer = node.http().exchange("POST", "/api/v1/blobs", "", content).unwrap().json();
    answer["hash"].as_str().unwrap().to_owned()
}

/// Waits until the only device has this state, and returns the fleet.
fn until_device(hub: &Process, state: &str, are_files_missing: bool) -> Value {
    hub.until_answer("/api/v1/fleet", |fleet| {
        fleet["devices"][0]["state"] == state && fleet["devices"][0]["files_missing"] == are_files_missing
    })
}

#[test]
fn no_hub_calls_a_device_up_to_date_until_its_file_has_arrived() {
    let fleet = Fleet::new();
    let other = fleet.hub("other").serve();
    let hub = fleet.hub("hub").peers(&[other.entry()]).serve();
    let truck = fleet.device("truck", "--own orders", &[&hub]);
    let photo = content(1, 20_000);
    put(&truck, "orders/truck:1", &json!({"photo": {"$blob": blake3::hash(&photo).to_hex().as_str()}}));
    in_sync(&truck);
    for hub in [&hub, &other] {
        let listed = until_device(hub, "in_sync", true);
        assert_eq!([&listed["in_sync"], &listed["up_to_date"], &listed["files_missing"]], [1, 0, 1]);
        for words in ["fleet files_missing", "device truck"] {
            let printed = command(hub, words);
            assert!(printed.contains("files missing") && !printed.contains("in sync"), "{printed}");
        }
    }

    upload(&truck, &photo);
    for hub in [&hub, &other] {
        assert_eq!(until_device(hub, "in_sync", false)["up_to_date"], 1);
    }
}

#[test]
fn missing_file_of_a_sleeping_leaf_outlasts_a_restart_of_the_hub_and_ends_with_its_document() {
    let fleet = Fleet::new();
    let other = fleet.hub("other").serve();
    let setup = fleet.hub("hub").peers(&[other.entry()]).set("PEAT_LEAF_BLOB_MAX_BYTES", "1MB");
    let hub = setup.serve();
    let truck = fleet.invite("truck", "--own orders", &[&hub]).set("PEAT_SYNC_INTERVAL", "1h").listen();
    put(&truck, "orders/truck:1", &json!({"video": {"$blob": upload(&truck, &content(1, 2_000_000))}}));
    in_sync(&truck);
    until_device(&other, "asleep", true);
    hub.stop();
    let hub = setup.serve();
    until_device(&hub, "asleep", true);

    put(&other, "orders/truck:1", &json!({}));
    for hub in [&hub, &other] {
        until_device(hub, "asleep", false);
    }
}

/// A hub, and a truck that sleeps.
struct SleepingTruck {
    fleet: Fleet,
    hub_setup: Setup,
    hub: Process,
    truck_setup: Setup,
    truck: Process,
}

impl SleepingTruck {
    /// `programs` are those of the hub and of the truck.
    fn start(programs: [PathBuf; 2]) -> Self {
        let fleet = Fleet::new();
        let hub_setup = fleet.hub("hub").program(&programs[0]);
        let hub = hub_setup.serve();
        let invited = fleet.invite("truck", "--own orders --read maps", &[&hub]);
        let truck_setup = invited.program(&programs[1]).set("PEAT_SYNC_INTERVAL", "1h");
        let truck = truck_setup.listen();
        let started = Self { fleet, hub_setup, hub, truck_setup, truck };
        started.until_asleep(0);
        started
    }

    /// Waits until the truck has hung up after this line of its log. Returns whether it has opened a connection for files.
    fn until_asleep(&self, lines_count: usize) -> bool {
        const OPENED: &str = "opening a connection for blobs";
        const HUNG_UP: &str = "the leaf sleeps until its next sync";
        self.truck.line_after(lines_count, |line| line.contains(HUNG_UP));
        self.truck
            .line_after(lines_count, |line| line.contains(OPENED) || line.contains(HUNG_UP))
            .contains(OPENED)
    }

    /// Returns whether the truck has opened a connection for files.
    fn sync(&self) -> bool {
        let lines_count = self.truck.lines_count();
        in_sync(&self.truck);
        self.until_asleep(lines_count)
    }

    fn restart_truck(mut self) -> Self {
        self.truck.stop();
        self.truck = self.truck_setup.listen();
        self
    }

    fn restart_hub(mut self, meanwhile: impl FnOnce()) -> Self {
        self.hub.stop();
        meanwhile();
        self.hub = self.hub_setup.serve();
        self.hub.until_ready();
        self
    }

    /// Delivers a photo, and returns its file on the hub.
    fn deliver(&self, seed: u64) -> PathBuf {
        let hash = upload(&self.truck, &content(seed, PHOTO_BYTES));
        put(&self.truck, &format!("orders/truck:{seed}"), &json!({"photo": {"$blob": hash}}));
        self.sync();
        self.fleet.0.path().join(format!("hub/blobs/data/{hash}.data"))
    }
}

/// Checks that idle syncs open no connection for files, with uploaded files, downloaded ones, and ones that are only referenced.
fn check_idle_syncs(hub_program: PathBuf) {
    let pair = SleepingTruck::start([hub_program, program()]);
    for (node, doc, seeds) in [
        (&pair.truck, "orders/truck:up", 0..20),
        (&pair.hub, "orders/truck:down", 20..22),
        (&pair.hub, "maps/all", 22..24),
    ] {
        let files = Value::from_iter(seeds.map(|seed| json!({"$blob": upload(node, &content(seed, 100))})));
        put(node, doc, &json!({ "files": files }));
    }
    assert!(pair.sync());
    assert!(!pair.sync());
    let pair = pair.restart_truck();
    assert!(!pair.until_asleep(0));
    assert!(!pair.sync());
    // The truck offers its files once to the new process, whose disk may be another one.
    let pair = pair.restart_hub(|| ());
    assert!(pair.sync());
    assert!(!pair.sync());
    assert_eq!(pair.truck.get("/api/v1/sync").1["blobs"]["only_here_count"], 0);
}

#[test]
fn files_add_nothing_to_the_idle_syncs_of_a_leaf() {
    check_idle_syncs(program());
}

#[test]
#[ignore = "extended: needs a released program"]
fn files_add_nothing_to_the_idle_syncs_with_a_hub_of_0_7() {
    if let Some(released) = released_program(VERSION_0_7) {
        check_idle_syncs(released);
    }
}

#[test]
fn sleeping_leaf_sends_a_file_again_that_the_running_hub_has_lost() {
    let pair = SleepingTruck::start([program(), program()]);
    let files = [1, 2].map(|seed| pair.deliver(seed));
    for file in &files {
        assert_eq!(fs::metadata(file).unwrap().len(), PHOTO_BYTES as u64);
    }
    fs::write(&files[0], content(9, PHOTO_BYTES)).unwrap();
    fs::remove_file(&files[1]).unwrap();
    for file in &files {
        // Only a read shows the hub what has happened.
        let path = format!("/api/v1/blobs/{}", file.file_stem().unwrap().display());
        assert!(!pair.hub.http().exchange("GET", &path, "", b"").is_ok_and(|answer| answer.status == 200));
    }
    until_device(&pair.hub, "asleep", true);
    until("the hub has both files again", || {
        pair.sync();
        (1..).zip(&files).all(|(seed, file)| fs::read(file).is_ok_and(|it| it == content(seed, PHOTO_BYTES)))
    });
    until_device(&pair.hub, "asleep", false);
}

fn check_loss_while_stopped(programs: [PathBuf; 2], lose: impl FnOnce(&Path)) {
    let pair = SleepingTruck::start(programs);
    let file = pair.deliver(1);
    let pair = pair.restart_hub(|| lose(&file));
    pair.sync();
    assert!(fs::read(&file).is_ok_and(|found| found == content(1, PHOTO_BYTES)));
}

#[test]
fn sleeping_leaf_sends_a_file_again_that_was_removed_while_the_hub_was_stopped() {
    check_loss_while_stopped([program(), program()], |file| fs::remove_file(file).unwrap());
}

#[test]
#[ignore = "extended: needs a released program"]
fn hub_gets_lost_files_back_if_one_side_runs_0_7() {
    let Some(released) = released_program(VERSION_0_7) else { return };
    check_loss_while_stopped([program(), released.clone()], |file| fs::remove_file(file).unwrap());
    let remove_all = |file: &Path| fs::remove_dir_all(file.ancestors().nth(2).unwrap()).unwrap();
    check_loss_while_stopped([released, program()], remove_all);
}
