//! A device with a new disk writes before it knows that the collection keeps no history. The later write of each field wins.

use peat_mesh_core::latest::HORIZON_MS;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_sim::{FleetWorld, OmittedRule, Site, World};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

/// Longer than a device needs to connect and catch up, in milliseconds.
const SETTLE_MS: u64 = 130_000;
/// Time between two writes, in milliseconds. Nodes do not correct smaller differences of clocks.
const STEP_MS: u64 = 3_000;
const HOUR_MS: i64 = 3_600_000;
/// The address of the document at a node that lacks the setting, and at one that has it.
const DOC: &str = "p/t";
const ROW: &str = "p~/t";

struct Workshop {
    fleet: FleetWorld,
    hub: Site,
    device: Site,
}

impl Workshop {
    fn new(world: World, rights: MemberRights) -> Self {
        let mut fleet = FleetWorld::new(world, 1);
        let device = fleet.add([("t".to_owned(), rights)])[0];
        Self { hub: fleet.hubs[0], fleet, device }
    }

    /// Returns a leaf that is offline with a new disk. The hub has `{"a": 0}`.
    fn with_leaf(read: &str) -> Self {
        let mut shop = Self::new(World::new(1), MemberRights::new(read, "p/t").unwrap());
        shop.set_at_hub(json!({"a": 0}));
        shop.replace_disk();
        shop
    }

    fn replace_disk(&mut self) {
        self.fleet.world.disconnect(self.hub, self.device);
        self.fleet.world.restore_backup(self.device);
    }

    fn put(&mut self, content: Value) {
        self.fleet.world.put(self.device, DOC, content);
        self.fleet.world.run_for(STEP_MS);
    }

    fn delete(&mut self) {
        self.fleet.world.delete(self.device, DOC);
        self.fleet.world.run_for(STEP_MS);
    }

    fn set_at_hub(&mut self, fields: Value) {
        self.fleet.world.set_fields(self.hub, ROW, fields, None);
        self.fleet.world.run_for(STEP_MS);
    }

    fn delete_at_hub(&mut self) {
        self.fleet.world.delete_row(self.hub, ROW);
        self.fleet.world.run_for(STEP_MS);
    }

    /// Lets the device catch up and adopt some pages. Returns the document of the hub.
    fn meet(&mut self, pages_count: usize) -> Option<Value> {
        let world = &mut self.fleet.world;
        world.heal(self.hub, self.device);
        world.run_for(SETTLE_MS);
        world.adopt(self.device, "p", pages_count);
        world.run_for(SETTLE_MS);
        assert_eq!(world.violations().first(), None);
        world.get(self.hub, ROW)
    }
}

/// Replaces the disk of a device three times, so that it also meets the hidden documents of its earlier disks.
fn play(seed: u64, omitted: Option<OmittedRule>) -> Result<(), String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut world = World::varied(seed);
    if let Some(rule) = omitted {
        world.omit(rule);
    }
    let (read, write) = [("p/t", "p/t"), ("", "p/t"), ("p", "p"), ("*", "*")][seed as usize % 4];
    let rights = MemberRights::new(read, write).unwrap();
    let mut shop = Workshop::new(world, rights.clone());
    let mut expected = json!({});
    for disk in 1..=3 {
        // The hidden documents of an earlier disk keep their dates, so only the last clock is ahead.
        let error_ms = [0, 0, -2 * HOUR_MS, 2 * HOUR_MS][rng.random_range(0..=disk)];
        shop.fleet.world.set_clock_error_ms(shop.device, error_ms);
        shop.replace_disk();
        let mut own = json!({});
        for step in 0..rng.random_range(2..10) {
            let field = ["a", "b", "c"][rng.random_range(0..3)];
            let value = json!(100 * disk + step);
            if step > 0 && rng.random() {
                shop.set_at_hub(json!({field: value}));
            } else {
                if step == 0 && read.is_empty() {
                    // This put replaces the earlier fields, unless the hub edits the document concurrently.
                    own = json!({"a": value, "b": value, "c": value});
                    expected = own.clone();
                }
                own[field] = value.clone();
                shop.put(own.clone());
            }
            expected[field] = value;
        }
        // A node does not correct the dates of an earlier run.
        if error_ms == 0 && rng.random() {
            shop.fleet.invite(shop.device, rights.clone(), disk);
        }
        if error_ms <= 0 && rng.random() {
            shop.meet(1);
            expected["a"] = json!(disk);
            shop.set_at_hub(json!({"a": disk}));
            shop.fleet.world.crash(shop.device);
            shop.fleet.world.restart(shop.device);
        }
        let at_hub = shop.meet(usize::MAX);
        let at_device = shop.fleet.world.get(shop.device, ROW);
        if at_hub.as_ref() != Some(&expected) || !read.is_empty() && at_device != at_hub {
            return Err(format!(
                "seed {seed}, disk {disk}: {at_hub:?} and {at_device:?} instead of {expected}"
            ));
        }
    }
    Ok(())
}

#[test]
fn random_writes_of_new_disks_merge_by_their_time() {
    let count = std::env::var("FLEET_SEEDS").map_or(24, |text| text.parse().unwrap());
    let failures: Vec<String> = (0..count).filter_map(|seed| play(seed, None).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn writes_are_lost_if_adoption_skips_existing_ids() {
    assert!((0..4).any(|seed| play(seed, Some(OmittedRule::Adoption)).is_err()));
}

#[test]
fn delete_of_a_new_disk_wins_only_against_earlier_writes() {
    for (read, later) in
        [("p/t", None), ("", None), ("p/t", Some(json!({"a": 2}))), ("", Some(json!({"a": 2})))]
    {
        let mut shop = Workshop::with_leaf(read);
        shop.put(json!({"a": 1}));
        shop.delete();
        if let Some(fields) = &later {
            shop.set_at_hub(fields.clone());
        }
        assert_eq!(shop.meet(usize::MAX), later, "{read:?}");
    }
}

#[test]
fn delete_at_the_hub_wins_only_against_earlier_writes() {
    let mut shop = Workshop::with_leaf("p/t");
    shop.put(json!({"a": 1}));
    shop.delete_at_hub();
    assert_eq!(shop.meet(usize::MAX), None);
    shop.replace_disk();
    shop.put(json!({"b": 2}));
    assert_eq!(shop.meet(usize::MAX), Some(json!({"b": 2})));
}

#[test]
fn old_write_survives_but_does_not_come_back_with_the_next_disk() {
    let mut shop = Workshop::with_leaf("p/t");
    shop.put(json!({"a": 1}));
    shop.fleet.world.skip_ms(2 * HORIZON_MS);
    assert_eq!(shop.meet(usize::MAX), Some(json!({"a": 1})));
    shop.delete_at_hub();
    shop.fleet.world.skip_ms(2 * HORIZON_MS);
    shop.replace_disk();
    assert_eq!(shop.meet(usize::MAX), None);
}

#[test]
fn many_edits_of_one_field_do_not_renew_the_others() {
    let mut shop = Workshop::with_leaf("p/t");
    shop.put(json!({"a": 1, "b": 1}));
    shop.set_at_hub(json!({"a": 2, "b": 2}));
    for number in 0..100 {
        shop.put(json!({"a": 1, "n": number}));
    }
    assert_eq!(shop.meet(usize::MAX), Some(json!({"a": 2, "n": 99})));
}

#[test]
fn write_without_a_clock_survives_a_restart() {
    let mut shop = Workshop::with_leaf("p/t");
    let error_ms = HOUR_MS - shop.fleet.world.true_ms() as i64;
    shop.fleet.world.set_clock_error_ms(shop.device, error_ms);
    shop.replace_disk();
    shop.put(json!({"a": 1}));
    shop.fleet.world.crash(shop.device);
    shop.fleet.world.restart(shop.device);
    assert_eq!(shop.meet(usize::MAX), Some(json!({"a": 1})));
}

#[test]
fn write_that_is_committed_after_the_adoption_gets_another_one() {
    let mut shop = Workshop::with_leaf("p/t");
    shop.meet(usize::MAX);
    shop.put(json!({"a": 1}));
    assert_eq!(shop.meet(usize::MAX), Some(json!({"a": 1})));
}
