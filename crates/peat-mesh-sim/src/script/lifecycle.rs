//! Scenarios with wrong clocks, one-way devices and readers that resume. They are judged by the right time, which no node knows.
//!
//! A scenario is a random series of episodes in one formation. Each episode checks one promise of the manual, on a document of its
//! own, and leaves the clocks right. Readers follow all the time, and their copies are checked after each episode.

mod episodes;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::{Keyring, MemberRights};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::step::Step;
use super::{Report, Run, Scenario, pick};
use crate::site::Site;
use crate::verdict::{Promise, Violation};
use crate::weather::Weather;
use crate::world::World;

const EPISODES_COUNT: usize = 8;

/// A story that checks one promise of the manual.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Episode {
    /// A clock is behind.
    ClockIsBehind,
    /// A clock is wrong twice.
    ClockIsWrongTwice,
    /// A box is wrong beside a device.
    BoxIsWrongBesideADevice,
    /// A clock jumps.
    ClockJumps,
    /// A device does not know a future stamp.
    DeviceDoesNotKnowAFutureStamp,
    /// A stamp is from the future.
    StampIsFromTheFuture,
    /// A device writes blindly.
    DeviceWritesBlindly,
    /// The depot deletes.
    DepotDeletes,
    /// An id is used again.
    IdIsUsedAgain,
    /// Fields are removed.
    FieldsAreRemoved,
    /// An expired document is edited.
    ExpiredDocumentIsEdited,
    /// Documents vanish.
    DocumentsVanish,
    /// The display gets a write from long ago.
    DisplayGetsAnOldWrite,
    /// All are off over the weekend.
    AllAreOff,
    /// A note meets a removed field.
    NoteMeetsARemovedField,
}

/// The episodes in which a clock is far ahead, or wrong on a node with the secret.
const HOSTILE_EPISODES: [Episode; 4] = [
    Episode::BoxIsWrongBesideADevice,
    Episode::ClockJumps,
    Episode::DeviceDoesNotKnowAFutureStamp,
    Episode::StampIsFromTheFuture,
];
const EPISODES: [Episode; 11] = [
    Episode::ClockIsBehind,
    Episode::ClockIsWrongTwice,
    Episode::DeviceWritesBlindly,
    Episode::DepotDeletes,
    Episode::IdIsUsedAgain,
    Episode::FieldsAreRemoved,
    Episode::ExpiredDocumentIsEdited,
    Episode::DocumentsVanish,
    Episode::DisplayGetsAnOldWrite,
    Episode::AllAreOff,
    Episode::NoteMeetsARemovedField,
];

pub(super) struct LifecycleScenario {
    world: World,
    rng: StdRng,
    hubs: Vec<Site>,
    /// A node with the secret, a device that may only write, and one that may only read. They reach only the hubs.
    edge: [Site; 3],
    /// The document of the present episode.
    doc: String,
    is_hostile: bool,
}

impl Scenario for LifecycleScenario {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn draw(&mut self, turn: usize, rng: &mut StdRng) -> Option<Vec<Step>> {
        let episodes = [&EPISODES[..], if self.is_hostile { &HOSTILE_EPISODES } else { &[] }].concat();
        (turn < EPISODES_COUNT).then(|| vec![Step::Lifecycle(pick(rng, &episodes))])
    }

    fn take(&mut self, number: u32, step: &Step, rng: &mut StdRng) -> Result<(), Violation> {
        let Step::Lifecycle(episode) = step else { panic!("{step:?} belongs to another kind of run") };
        (self.doc, self.rng) = (format!("p~/{number}"), rng.fork());
        let played = match episode {
            Episode::ClockIsBehind => self.clock_is_behind(),
            Episode::ClockIsWrongTwice => self.clock_is_wrong_twice(),
            Episode::BoxIsWrongBesideADevice => self.box_is_wrong_beside_a_device(),
            Episode::ClockJumps => self.clock_jumps(),
            Episode::DeviceDoesNotKnowAFutureStamp => self.device_does_not_know_a_future_stamp(),
            Episode::StampIsFromTheFuture => self.stamp_is_from_the_future(),
            Episode::DeviceWritesBlindly => self.device_writes_blindly(),
            Episode::DepotDeletes => self.depot_deletes(),
            Episode::IdIsUsedAgain => self.id_is_used_again(),
            Episode::FieldsAreRemoved => self.fields_are_removed(),
            Episode::ExpiredDocumentIsEdited => self.expired_document_is_edited(),
            Episode::DocumentsVanish => self.documents_vanish(),
            Episode::DisplayGetsAnOldWrite => self.display_gets_an_old_write(),
            Episode::AllAreOff => self.all_are_off(),
            Episode::NoteMeetsARemovedField => self.note_meets_a_removed_field(),
        };
        played.and_then(|()| self.check()).map_err(|violation| violation.at(format_args!("{episode:?}")))
    }

    fn finish(&mut self, _: &mut StdRng) -> Result<Option<Report>, Violation> {
        Ok(None)
    }
}

impl LifecycleScenario {
    pub(super) fn new(run: &Run, mut world: World) -> Self {
        let mut rng = run.stream("setup");
        let hubs: Vec<Site> =
            (0..rng.random_range(1..=2)).map(|number| world.node(&format!("hub{number}"))).collect();
        let edge = world.nodes(["box", "sensor", "display"]);
        world.keep_latest(hubs[0], "p");
        let secret = Keyring::of_secret(&[1; 32]);
        hubs.iter().chain(&edge[..1]).for_each(|site| world.set_secret(*site, &secret.to_text()));
        for (site, read, write) in [(edge[1], "", "p"), (edge[2], "p", "")] {
            let name = NodeName::new(world.name(site)).expect("a valid name");
            let rights = MemberRights::new(read, write).expect("valid rights");
            let key = blake3::hash(name.as_str().as_bytes());
            let invitation =
                secret.invite(key.as_bytes(), &name, rights, Vec::new()).expect("the keyring has the secret");
            world.set_secret(site, &invitation.to_text());
        }
        world.link_all(&hubs);
        hubs.iter().for_each(|hub| edge.iter().for_each(|site| world.link(*hub, *site)));
        world.set_weather(Weather { latency_ms: 1..=rng.random_range(1..150), ..Weather::calm() });
        world.set_disk_ms(rng.random_range(1..=50), rng.random_range(0..=50));
        world.wait_for_row_acks();
        world.settle_all().expect("a new formation without faults settles");
        Self { world, rng, hubs, edge, doc: String::new(), is_hostile: run.is_hostile() }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        pick(&mut self.rng, choices)
    }

    /// Returns a node whose clock may be far behind.
    fn pick_slow_node(&mut self) -> Site {
        if self.is_hostile { self.pick(&[self.edge[0], self.edge[1]]) } else { self.edge[1] }
    }

    /// Lets time pass, and some readers read a little.
    fn run(&mut self, ms: u64) {
        self.world.run_for(ms);
        for site in self.world.sites() {
            self.world.read_on(site, "p", self.rng.random_range(0..2));
        }
    }

    fn settle(&mut self) -> Result<(), Violation> {
        self.world.settle_all()?;
        self.run(0);
        Ok(())
    }

    fn leave(&mut self, site: Site) -> Result<(), Violation> {
        let others: Vec<Site> = self.world.sites().into_iter().filter(|other| *other != site).collect();
        self.world.split(&[site], &others);
        self.settle()
    }

    fn meet(&mut self) -> Result<(), Violation> {
        self.world.heal_all();
        self.settle()
    }

    fn boot(&mut self, site: Site, error_ms: i64) {
        self.world.crash(site);
        self.world.set_clock_error_ms(site, error_ms);
        self.world.restart(site);
    }

    fn put(&mut self, site: Site, content: Value, ttl_ms: Option<u64>) {
        self.world.put_row(site, &self.doc, content, ttl_ms);
        self.run(1_000);
    }

    fn patch(&mut self, site: Site, patch: &Value, ttl_ms: Option<u64>) {
        self.world.patch_row(site, &self.doc, patch, ttl_ms);
        self.run(1_000);
    }

    /// Checks the document on all nodes that may read it.
    #[track_caller]
    fn expect(&self, expected: Option<&Value>, promise: Promise, rule: &str) -> Result<(), Violation> {
        for site in self.hubs.iter().chain([&self.edge[0], &self.edge[2]]) {
            let found = self.world.get(*site, &self.doc);
            if found.as_ref() != expected {
                return Err(promise.broken(format!("{rule}, but {} has {found:?}", self.world.name(*site))));
            }
        }
        Ok(())
    }

    /// Checks that the document exists until shortly before a right time, and no longer after it.
    fn expect_until(
        &mut self,
        expected: &Value,
        deadline_ms: u64,
        tolerance_ms: u64,
    ) -> Result<(), Violation> {
        self.run((deadline_ms - tolerance_ms).saturating_sub(self.world.true_ms()));
        self.expect(Some(expected), Promise::Lifetime, "a write lives as long as its ttl")?;
        self.run(2 * tolerance_ms);
        self.expect(None, Promise::Expiry, "a write lives no longer than its ttl")
    }

    fn check(&mut self) -> Result<(), Violation> {
        self.world.sites().into_iter().for_each(|site| self.world.set_clock_error_ms(site, 0));
        self.meet()?;
        if self.world.heads(self.hubs[0], &self.doc) != self.world.heads(self.edge[2], &self.doc) {
            return Err(Promise::Convergence.broken("the display does not end with the row of the hub"));
        }
        self.world.sites().into_iter().try_for_each(|site| self.world.check_reader(site, "p"))
    }
}
