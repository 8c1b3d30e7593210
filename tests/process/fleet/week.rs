//! A fleet's ordinary week raises no attention, and five real problems in the week after it do.
//!
//! The nights pass while all processes are stopped, by moving their clocks.

use std::collections::BTreeMap;

use peat_mesh_testing::{FakeClock, Process, Setup, content, skip};
use serde_json::{Value, json};

use super::attention::has;
use super::health::metrics;
use super::managing::with_line;
use super::{ACKS, Fleet, command, in_sync, put};
use crate::latest::check;

/// Trailers sleep between their syncs, and vans stay connected.
const NAMES: [&str; 6] = ["trailer-1", "trailer-2", "trailer-3", "van-1", "van-2", "van-3"];
/// These are shut down in the evening. The others lose their power.
const SHUT_DOWN: [&str; 2] = ["trailer-1", "van-1"];
/// These boot with the time of the day before.
const WITHOUT_BATTERY: [&str; 2] = ["trailer-2", "van-2"];
/// The last position of these expires each night. On a device without a battery, the night doesn't count.
const LOSING_POSITIONS: [&str; 2] = ["trailer-3", "van-3"];

type Running = BTreeMap<&'static str, Process>;

struct Depot {
    fleet: Fleet,
    clock: FakeClock,
    hub_setup: Setup,
    devices: BTreeMap<&'static str, (Setup, FakeClock)>,
}

/// Waits for a state of a device. No device may need attention meanwhile.
fn until_quiet(hub: &Process, name: &str, wanted: impl Fn(&Value) -> bool) {
    hub.until_answer(&format!("/api/v1/fleet?search={name}"), |fleet| {
        assert_eq!(fleet["need_attention"], 0, "{}", hub.get("/api/v1/fleet?attention=any").1);
        wanted(&fleet["devices"][0])
    });
}

/// Makes a write that no hub gets, as the last one before the power fails.
fn put_unsent(device: &Process, doc: &str) {
    check(device, "PUT network", r#"{"online":false}"#, 200);
    device.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    // The leaf notes that it has unsent writes just after its response to the first one, and a kill could come before that.
    for number in 0..3 {
        put(device, doc, &json!({ "unsent": number }));
    }
}

impl Depot {
    /// Sets up the collections of the guide for sensor data, and invites the devices.
    fn new() -> Option<Self> {
        let (fleet, clock) = (Fleet::new(), FakeClock::new("+0")?);
        let hub_setup = clock.given(fleet.hub("hub").set("PEAT_LEAF_BLOB_MAX_BYTES", "1MB"));
        let hub = hub_setup.serve();
        command(&hub, "collection set readings --history latest --ttl 30d");
        command(&hub, "collection set positions --history latest --ttl 1h");
        for (group, interval) in [("trailers", "1h"), ("vans", "off")] {
            let rights = format!("--own readings,positions,logs --peer {}", hub.entry());
            command(&hub, &format!("group set {group} {rights} --sync-interval {interval}"));
        }
        let mut devices = BTreeMap::new();
        for name in NAMES {
            let line = command(&hub, &format!("invite {name} --group {}s", name.split_once('-')?.0));
            let own_clock = FakeClock::new("+0")?;
            let setup = with_line(&fleet, name, name, &line).set("PEAT_STORE_MAX_BYTES", "16MB");
            devices.insert(name, (own_clock.given(setup), own_clock));
        }
        // One device is still in its box, and another one hasn't got its new invitation yet.
        command(&hub, "invite van-4 --group vans");
        command(&hub, "invite van-3 --group vans");
        hub.stop();
        Some(Self { fleet, clock, hub_setup, devices })
    }

    fn start_hub(&self, day: i64) -> Process {
        self.clock.set(&format!("{day:+}d"));
        self.hub_setup.serve()
    }

    fn boot(&self, name: &str, clock_day: i64) -> Process {
        let (setup, clock) = &self.devices[name];
        clock.set(&format!("{clock_day:+}d"));
        setup.listen()
    }

    /// Returns false if the disk of this machine is so full that each device needs attention.
    fn has_space(&self) -> bool {
        let disk = rustix::fs::statvfs(self.fleet.0.path()).unwrap();
        disk.f_bavail * 8 > disk.f_blocks - disk.f_bfree
    }

    /// Boots all devices, sets their clocks, and lets each deliver a position and a reading.
    fn ordinary_morning(&self, hub: &Process, day: i64) -> Running {
        let boot = |name| (name, self.boot(name, day - i64::from(WITHOUT_BATTERY.contains(&name))));
        let running = Running::from(NAMES.map(boot));
        running.values().for_each(in_sync);
        for name in WITHOUT_BATTERY {
            until_quiet(hub, name, |it| has(it, "notices", "wrong_clock") && it["state"] != "off");
            self.devices[name].1.set(&format!("{day:+}d"));
        }
        for name in WITHOUT_BATTERY {
            until_quiet(hub, name, |it| it["clock_ahead_secs"].as_i64().is_some_and(|secs| secs.abs() < 60));
        }
        for (name, device) in &running {
            if day > 0 && LOSING_POSITIONS.contains(name) {
                // The hub hears of the expired position before the GPS receiver has a new one.
                hub.until_answer(&format!("/api/v1/fleet/devices/{name}"), |page| {
                    in_sync(device);
                    has(page, "notices", "reports:expired_writes") || page["attention"].is_array()
                });
            }
            put(device, &format!("positions/{name}"), &json!({ "day": day }));
            put(device, &format!("readings/{name}:{day}{ACKS}"), &json!({"celsius": [4.5]}));
            until_quiet(hub, name, |_| true);
        }
        running
    }
}

fn park(running: Running) {
    for (name, device) in running {
        if SHUT_DOWN.contains(&name) {
            device.stop();
        } else {
            put_unsent(&device, &format!("positions/{name}"));
            device.kill();
        }
    }
}

fn found(hub: &Process, attention: &str) -> Value {
    let fleet = hub.get(&format!("/api/v1/fleet?attention={attention}")).1;
    fleet["devices"].as_array().unwrap().iter().map(|device| device["name"].clone()).collect()
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn ordinary_week_raises_no_attention_and_five_real_problems_do() {
    let Some(depot) = Depot::new() else { return };
    if !depot.has_space() {
        return skip("the disk is nearly full");
    }
    // From Monday to Friday, and the next Monday.
    for day in [0, 1, 2, 3, 4, 7] {
        let hub = depot.start_hub(day);
        until_quiet(&hub, "van-1", |_| true);
        if day == 7 {
            assert_eq!(found(&hub, "off"), json!(NAMES));
            assert_eq!(found(&hub, "reports:expired_writes"), json!(LOSING_POSITIONS));
            assert_eq!(found(&hub, "reports:short_ttl"), json!(NAMES[..3]));
            assert_eq!(found(&hub, "unused_invitation"), json!(["van-3", "van-4"]));
            assert!(!metrics(&hub).contains("peat_fleet_attention{device=\"t"));
            assert!(!command(&hub, "fleet --attention").contains("trailer"));
            let page = command(&hub, "device trailer-3");
            assert!(page.contains("\nNotices\n  expired_writes: ") && !page.contains("Problems"), "{page}");
        }
        let running = depot.ordinary_morning(&hub, day);
        if day == 7 {
            put_unsent(&running["trailer-3"], "readings/trailer-3:unsent?ttl=1d");
        }
        park(running);
        until_quiet(&hub, "van-1", |it| it["state"] == "off");
        hub.stop();
    }

    // `trailer-1` never returns, `trailer-3` has lost a reading, and nothing sets the clock of `van-2` anymore.
    let morning = |day| {
        let hub = depot.start_hub(day);
        let boot = |name: &&'static str| (*name, depot.boot(name, day - i64::from(*name == "van-2")));
        let running = Running::from_iter(NAMES[1..].iter().map(boot));
        for (name, device) in &running {
            in_sync(device);
            put(device, &format!("positions/{name}{ACKS}"), &json!({ "day": day }));
        }
        hub.until_answer("/api/v1/fleet/devices/van-2", |it| it["in_sync"] == true);
        (hub, running)
    };
    for day in [10, 11] {
        let (hub, running) = morning(day);
        running.into_values().chain([hub]).for_each(|node| _ = node.stop());
    }
    let (hub, running) = morning(12);
    let (filling, filming) = (&running["van-1"], &running["van-3"]);
    let warns =
        |space: Value| space["resources"].as_array().unwrap().iter().any(|it| it["warning"].is_string());
    for number in (0..).take_while(|_| !warns(filling.get("/api/v1/space").1)) {
        let text = data_encoding::HEXLOWER.encode(&content(number, 100_000));
        put(filling, &format!("logs/van-1:{number}"), &json!({ "text": text }));
    }
    let video = filming.http().exchange("POST", "/api/v1/blobs", "", &content(1, 2_000_000)).unwrap().json();
    put(filming, "logs/van-3:video", &json!({"video": {"$blob": video["hash"]}}));

    let causes = [
        ("trailer-1", "silent"),
        ("trailer-3", "reports:expired_writes"),
        ("van-1", "low_space"),
        ("van-2", "wrong_clock"),
        ("van-3", "reports:refused_blobs"),
    ];
    for (name, cause) in causes {
        hub.until_answer(&format!("/api/v1/fleet/devices/{name}"), |page| has(page, "attention", cause));
        assert!(metrics(&hub).contains(&format!("peat_fleet_attention{{device=\"{name}\"}} 1")));
    }
    assert_eq!(found(&hub, "any"), json!(causes.map(|(name, _)| name)));
    let listed = command(&hub, "fleet --attention");
    let rows = Vec::from_iter(listed.lines().skip(1));
    assert!(
        rows.len() == 5 && rows.iter().zip(causes).all(|(row, (_, cause))| row.contains(cause)),
        "{listed}"
    );
    assert_eq!(hub.get("/api/v1/fleet/devices/van-1").1["space_forecast"]["resource"], "store");
}
