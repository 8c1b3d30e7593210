//! Everything that a leaf does, over a satellite link and over a weak mobile signal.

use std::time::Duration;

use peat_mesh_testing::{Setup, content};
use serde_json::{Value, json};

use super::Lab;
use super::two_sites::TwoSites;
use crate::net::Manners;
use crate::node::{LabNode, until};

pub const SATELLITE: Manners =
    Manners { bytes_per_second: 125_000, delay: Duration::from_millis(750), lost_percent: 1 };
pub const MOBILE: Manners =
    Manners { bytes_per_second: 8_000, delay: Duration::from_millis(350), lost_percent: 5 };

const PHOTO_BYTES: usize = 200_000;
const SMALL_PHOTO_BYTES: usize = 20_000;
/// On both links, this takes longer than a stop may.
const VIDEO_BYTES: usize = 400_000;
const ORDERS_COUNT: usize = 100;
/// The name of the second machine, which is also the prefix of its documents.
const TRUCK: &str = "b0";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Schedule {
    Connected,
    Sleeping,
}

pub fn leaf_does_everything(lab: &Lab, link: Manners, schedule: Schedule) {
    let fleet = SmallFleet::enroll(lab, link, schedule);
    fleet.step("orders cross in both directions", SmallFleet::sync_orders);
    let upload_bytes = fleet.step("the truck uploads a photo", |fleet| fleet.upload(PHOTO_BYTES));
    let download_bytes = fleet.step("the truck downloads a photo", SmallFleet::download);
    for bytes in [upload_bytes, download_bytes] {
        assert!(bytes <= 2 * PHOTO_BYTES as u64, "up: {upload_bytes}, down: {download_bytes}");
    }
    fleet.step("the truck gets new permissions", SmallFleet::renew);
    fleet.step("an erasure reaches the truck", SmallFleet::erase);
    fleet.stop_with_a_video();
}

pub fn leaf_delivers_a_small_photo(lab: &Lab, link: Manners, schedule: Schedule) {
    let fleet = SmallFleet::enroll(lab, link, schedule);
    fleet.step("the truck uploads a photo", |fleet| fleet.upload(SMALL_PHOTO_BYTES));
}

/// A hub and a truck, with the link between them.
struct SmallFleet<'a> {
    lab: &'a Lab,
    schedule: Schedule,
    hub: LabNode,
    truck: LabNode,
    sites: TwoSites,
}

impl<'a> SmallFleet<'a> {
    fn enroll(lab: &'a Lab, link: Manners, schedule: Schedule) -> Self {
        let mut sites = TwoSites::new(lab, 1, link);
        sites.change(0, |hub| hub.set("PEAT_DISCOVERY", "none").unset("PEAT_STATIC_PEERS"));
        let hub = sites.serve(0);
        let interval = if schedule == Schedule::Sleeping { "1h" } else { "off" };
        let entry = TwoSites::entry(0, 0);
        command(&hub, &format!("group set trucks --own orders --peer {entry} --sync-interval {interval}"));
        let line = command(&hub, "enroll trucks --approve");
        sites.change(1, |truck| {
            truck.set("PEAT_FORMATION_SECRET", line.trim()).unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
        });
        let fleet = Self { lab, schedule, hub, truck: sites.serve(1), sites };
        fleet.step("the truck enrolls", |fleet| {
            until_json(&fleet.hub, "/api/v1/fleet", |list| list["devices"][0]["state"] == "pending");
            command(&fleet.hub, &format!("approve trucks {TRUCK} --yes"));
            until_json(&fleet.hub, "/api/v1/fleet", |list| list["devices"][0]["hub"].is_string());
        });
        fleet
    }

    /// Runs one step until the truck is at rest again. Returns the bytes that have crossed the link in both directions.
    fn step(&self, what: &str, act: impl FnOnce(&Self)) -> u64 {
        let (began, before) = (self.lab.timeline.mark(what), self.sites.wire.bytes());
        act(self);
        until_json(&self.truck, "/api/v1/sync", |sync| match self.schedule {
            Schedule::Connected => sync["in_sync"] == true && sync["undelivered_blobs"]["pending"] == 0,
            Schedule::Sleeping => sync["schedule"]["asleep"] == true,
        });
        let bytes = self.sites.wire.bytes() - before;
        self.lab.timeline.measured(&format!("{what}, {} kB", bytes / 1_000), began);
        bytes
    }

    /// Starts a sync of a truck that sleeps, without keeping it awake. A truck that hangs up too early then fails its step.
    fn wake(&self) {
        if self.schedule == Schedule::Sleeping {
            request(&self.truck, "GET", "/api/v1/sync?wait_ms=100", None).unwrap();
        }
    }

    fn sync_orders(&self) {
        for (node, direction) in [(&self.hub, "down"), (&self.truck, "up")] {
            let operations = Vec::from_iter((0..ORDERS_COUNT).map(|number| {
                let id = format!("{TRUCK}:{direction}-{number}");
                json!({"op": "put", "collection": "orders", "id": id, "document": {"number": number}})
            }));
            let batch = json!({ "operations": operations });
            assert_eq!(request(node, "POST", "/api/v1/batch", Some(&batch)).unwrap().0, 200);
        }
        self.wake();
        for node in [&self.hub, &self.truck] {
            until_json(node, "/api/v1/documents/orders?limit=1", |page| page["count"] == 2 * ORDERS_COUNT);
        }
    }

    fn upload(&self, bytes: usize) {
        let hash = attach(&self.truck, "upload", &content(1, bytes));
        self.wake();
        self.until_hub_has(&hash);
    }

    fn until_hub_has(&self, hash: &str) {
        until_json(&self.hub, "/api/v1/blobs", |list| {
            let blobs = list["blobs"].as_array().unwrap();
            blobs.iter().any(|blob| blob["hash"] == hash)
        });
    }

    fn download(&self) {
        let photo = content(2, PHOTO_BYTES);
        let hash = attach(&self.hub, "download", &photo);
        self.wake();
        until_json(&self.truck, &order("download"), |found| found["document"].is_object());
        let path = format!("/api/v1/blobs/{hash}");
        let response = self.truck.http().unwrap().exchange("GET", &path, "", b"").unwrap();
        assert!(response.body == photo, "status {}\n{}", response.status, self.truck.log());
    }

    fn renew(&self) {
        let path = "/api/v1/documents/depots/north";
        request(&self.hub, "PUT", path, Some(&json!({}))).unwrap();
        command(&self.hub, "group set trucks --read depots --yes");
        self.wake();
        until_json(&self.truck, path, |found| found["document"].is_object());
    }

    fn erase(&self) {
        command(&self.hub, &format!("erase orders/{TRUCK}:up-0 --yes"));
        self.wake();
        until_json(&self.truck, &order("up-0"), |found| found["error"].is_string());
    }

    /// Stops the truck with a new document and its video. The document must leave, and the video must wait for the next start.
    fn stop_with_a_video(self) {
        let began = self.lab.timeline.mark("the truck stops");
        let hash = attach(&self.truck, "last", &content(3, VIDEO_BYTES));
        let lines_count = self.truck.process.lines_count();
        self.truck.process.signal("TERM");
        self.truck.process.line_after(lines_count, |line| line.contains("Mesh stopped"));
        self.lab.timeline.measured("the truck has stopped", began);
        // The time for a stop is fixed, and a handshake that loses several packets can use all of it.
        let stop_log = self.truck.process.out.all().split_off(lines_count);
        if self.schedule == Schedule::Connected || stop_log.iter().any(|line| line.contains("Peer connected"))
        {
            let (status, _) = request(&self.hub, "GET", &order("last"), None).unwrap();
            assert_eq!(status, 200, "{}", self.truck.log());
        }

        let Self { lab, schedule, hub, truck, sites } = self;
        truck.kill();
        let fleet = Self { lab, schedule, hub, truck: sites.serve(1), sites };
        fleet.step("the video arrives after the next start", |fleet| fleet.until_hub_has(&hash));
        let log = fleet.hub.process.out.text();
        assert!(!log.contains("WARN"), "{log}");
    }
}

/// Runs a command on the machine of a node, and returns its output.
fn command(node: &LabNode, words: &str) -> String {
    let setup = Setup::empty().wrapper(&["ip", "netns", "exec", &node.space.name]);
    let ended = setup.arguments(&Vec::from_iter(words.split(' '))).run();
    assert!(ended.status.success(), "{words}: {}", ended.all());
    ended.out
}

fn request(node: &LabNode, method: &str, path: &str, body: Option<&Value>) -> Result<(u16, Value), String> {
    node.http().and_then(|mut http| http.request(method, path, body)).map_err(|error| error.to_string())
}

/// Waits for a response. Requests can fail meanwhile, because a truck restarts its node with each new invitation.
#[track_caller]
fn until_json(node: &LabNode, path: &str, holds: impl Fn(&Value) -> bool) {
    until(&format!("{path} of {} is as expected", node.name), || match request(node, "GET", path, None)? {
        (_, response) if holds(&response) => Ok(()),
        (_, response) => Err(format!("{response}\n{}", node.log())),
    });
}

fn order(name: &str) -> String {
    format!("/api/v1/documents/orders/{TRUCK}:{name}")
}

/// Stores a file and an order that references it. Returns the hash of the file.
fn attach(node: &LabNode, name: &str, file: &[u8]) -> String {
    let stored = node.http().unwrap().exchange("POST", "/api/v1/blobs", "", file).unwrap().json();
    let hash = stored["hash"].as_str().unwrap();
    let (status, response) =
        request(node, "PUT", &order(name), Some(&json!({"file": {"$blob": hash}}))).unwrap();
    assert_eq!(status, 201, "{response}");
    hash.to_owned()
}
