//! Random scenarios: lists of steps that can be printed, replayed and shrunk.
//!
//! A run draws its steps while it plays, because a step can depend on what a node has. It records them with their arguments, so a
//! replay needs no drawing. The seed determines everything that is not a step, such as the machines and their permissions.
//!
//! - `step` has the steps, and `shrink` removes those that a failure doesn't need.
//! - `mesh` draws the machines and faults that `history`, `rows` and `purges` share.
//! - `lifecycle`, `unsent` and `fleet` have scenarios of their own.

mod fleet;
mod history;
mod lifecycle;
mod mesh;
mod purges;
mod rows;
mod shrink;
mod step;
mod unsent;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::str::FromStr;

use peat_mesh_history::History;
use rand::rngs::StdRng;

pub use self::history::Report;
pub use self::mesh::THRESHOLDS;
use self::step::Step;
use crate::feature::Feature;
use crate::random::stream;
use crate::verdict::{Excuse, Promise, Violation};
use crate::world::{OmittedRule, World};

/// A run fails after this many events, so that nodes which never come to rest cannot hold up a draw.
const EVENTS_COUNT_MAX: u64 = 50_000_000;

/// Everything that a test printed by [`Run::as_test`] names.
pub mod steps {
    pub use peat_mesh_core::document::MarkerKind::*;

    pub use super::fleet::{AdminStep, AdminStep::*, FleetStep, FleetStep::*};
    pub use super::lifecycle::{Episode, Episode::*};
    pub use super::rows::{RowStep, RowStep::*};
    pub use super::step::{Step, Step::*};
    pub use super::unsent::{UnsentStep, UnsentStep::*};
    pub use super::{Kind, Profile, Run};
    pub use crate::site::Edit::{Field, Hit, Line, Nested, Note, Status};
}

/// A kind of run. Each seed has one of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A mesh edits documents with history.
    History,
    /// A mesh edits rows, which expire.
    Rows,
    /// Admins erase and purge the documents of a mesh.
    Purges,
    /// Episodes with wrong clocks and one-way devices.
    Lifecycle,
    /// A device writes without a link.
    Unsent,
    /// Hubs and devices.
    Fleet,
}

/// The faults that a run draws from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// The faults that real fleets see.
    Ordinary,
    /// Also a network that is worse than QUIC, clocks that are far ahead or set by hand, and copies of other nodes' disks.
    Hostile,
}

/// A step with its number, which selects its random stream and makes the values that it writes unique.
pub type NumberedStep = (u32, Step);

/// A scenario that can be played.
#[derive(Debug, Clone)]
pub struct Run {
    /// What the scenario is about.
    pub kind: Kind,
    /// Which faults it has.
    pub profile: Profile,
    /// The seed of all random decisions.
    pub seed: u64,
    omitted: Option<OmittedRule>,
    prints: bool,
    /// `None` if the run draws its steps.
    steps: Option<Vec<NumberedStep>>,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The fault that has ended the run. A panic is a fault, too.
    pub result: Result<(), Violation>,
    /// The steps that were taken.
    pub steps: Vec<NumberedStep>,
    /// How many findings each excuse has covered.
    pub excuses: BTreeMap<Excuse, u64>,
    /// What has taken effect.
    pub features: BTreeSet<Feature>,
    /// The virtual duration, in milliseconds.
    pub virtual_ms: u64,
    /// What the clients of a run with history have seen, even if it has failed.
    pub history: Option<History>,
    /// What a successful run with history has measured.
    pub report: Option<Report>,
    /// A description of each machine before the first step.
    pub machines: Vec<String>,
}

/// What each kind of run implements.
trait Scenario {
    fn world(&mut self) -> &mut World;

    /// Returns the steps of a turn, or `None` after the last turn.
    fn draw(&mut self, turn: usize, rng: &mut StdRng) -> Option<Vec<Step>>;

    /// Takes a step, and checks what must hold after it. The step must also work when any of the earlier ones are missing.
    fn take(&mut self, number: u32, step: &Step, rng: &mut StdRng) -> Result<(), Violation>;

    /// Ends all faults, and checks the result.
    fn finish(&mut self, rng: &mut StdRng) -> Result<Option<Report>, Violation>;
}

impl Run {
    /// Returns the scenario of a seed.
    #[must_use]
    pub fn new(kind: Kind, profile: Profile, seed: u64) -> Self {
        Self { kind, profile, seed, omitted: None, prints: false, steps: None }
    }

    /// Takes a rule out of the nodes, to show that the checks notice its absence.
    #[must_use]
    pub fn omitting(self, rule: OmittedRule) -> Self {
        Self { omitted: Some(rule), ..self }
    }

    /// Prints the trace to standard error.
    #[must_use]
    pub fn printing(self) -> Self {
        Self { prints: true, ..self }
    }

    /// Takes these steps instead of random ones.
    #[must_use]
    pub fn with_steps(self, steps: impl Into<Vec<NumberedStep>>) -> Self {
        Self { steps: Some(steps.into()), ..self }
    }

    /// Returns the number of nodes if this is a run with history, rows or purges. Large meshes take much longer.
    #[must_use]
    pub fn mesh_size(&self) -> usize {
        mesh::Mesh::draw(self).nodes
    }

    /// Plays the scenario.
    ///
    /// # Panics
    /// Panics if it has a fault.
    #[track_caller]
    pub fn assert_passes(&self) -> Outcome {
        let outcome = self.play();
        if let Err(violation) = &outcome.result {
            let (profile, kind) = (self.profile.name(), self.kind.name());
            panic!("sim --profile {profile} --only {kind} --seed {}\n{violation}", self.seed);
        }
        outcome
    }

    /// Plays the scenario up to its first fault.
    #[must_use]
    pub fn play(&self) -> Outcome {
        let mut scenario = match caught(|| Ok(self.begin())) {
            Ok(scenario) => scenario,
            Err(violation) => return Outcome::of(Err(violation)),
        };
        let (machines, mut steps) = (scenario.world().describe_machines(), Vec::new());
        let played = caught(|| self.play_through(&mut *scenario, &mut steps));
        let world = scenario.world();
        Outcome {
            report: played.clone().ok().flatten(),
            result: played.map(drop).map_err(|violation| violation.at(format!("at {} ms", world.now_ms()))),
            steps,
            excuses: world.verdict().excuses(),
            features: world.features.clone(),
            virtual_ms: world.now_ms(),
            history: (self.kind == Kind::History).then(|| world.history()),
            machines,
        }
    }

    fn begin(&self) -> Box<dyn Scenario> {
        let mut world = World::varied(self.seed);
        world.limit_events(EVENTS_COUNT_MAX);
        self.omitted.into_iter().for_each(|rule| world.omit(rule));
        if self.prints {
            world.print_trace();
        }
        if !self.is_hostile() {
            world.keep_frames_during_outages();
        }
        match self.kind {
            Kind::History => Box::new(history::HistoryScenario::new(self, world)),
            Kind::Rows => Box::new(rows::RowScenario::new(self, world)),
            Kind::Purges => Box::new(purges::PurgeScenario::new(self, world)),
            Kind::Lifecycle => Box::new(lifecycle::LifecycleScenario::new(self, world)),
            Kind::Unsent => Box::new(unsent::UnsentScenario::new(self, world)),
            Kind::Fleet => Box::new(fleet::FleetScenario::new(self, world)),
        }
    }

    fn play_through(
        &self,
        scenario: &mut dyn Scenario,
        taken: &mut Vec<NumberedStep>,
    ) -> Result<Option<Report>, Violation> {
        for turn in 0.. {
            let steps = match &self.steps {
                Some(steps) => (turn == 0).then(|| steps.clone()),
                None => scenario
                    .draw(turn, &mut self.stream(format_args!("turn {turn}")))
                    .map(|steps| (taken.len() as u32..).zip(steps).collect()),
            };
            let Some(steps) = steps else { break };
            for (number, step) in steps {
                scenario.world().remark(&format!("step {number}: {step:?}"));
                scenario.world().set_stream(self.stream(format_args!("world {number}")));
                taken.push((number, step.clone()));
                let played = scenario.take(number, &step, &mut self.stream(format_args!("step {number}")));
                scenario.world().verdict().so_far().and(played)?;
            }
        }
        scenario.world().remark("the last step has ended");
        scenario.world().set_stream(self.stream("world at the end"));
        let finished = scenario.finish(&mut self.stream("end"));
        scenario.world().verdict().so_far().and(finished)
    }

    fn is_hostile(&self) -> bool {
        self.profile == Profile::Hostile
    }

    fn stream(&self, purpose: impl std::fmt::Display) -> StdRng {
        stream(self.seed, format_args!("{} {purpose}", self.kind.name()))
    }
}

/// Turns a panic into a violation, so that it doesn't end a whole draw.
fn caught<T>(work: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        Err(Promise::Integrity.broken(format!("panic: {message}")))
    })
}

impl Outcome {
    /// Returns the outcome of a run that has taken no step.
    pub(crate) fn of(result: Result<(), Violation>) -> Self {
        let (steps, excuses, features, virtual_ms, history, report, machines) = Default::default();
        Self { result, steps, excuses, features, virtual_ms, history, report, machines }
    }
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 6] =
        [Self::History, Self::Rows, Self::Purges, Self::Lifecycle, Self::Unsent, Self::Fleet];

    /// Returns the name for `sim --only`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::History => "history",
            Self::Rows => "rows",
            Self::Purges => "purges",
            Self::Lifecycle => "lifecycle",
            Self::Unsent => "unsent",
            Self::Fleet => "fleet",
        }
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let kind = Self::ALL.into_iter().find(|kind| kind.name() == text);
        kind.ok_or_else(|| {
            format!("{text} is not a kind of run; use {}", Self::ALL.map(Self::name).join(", "))
        })
    }
}

impl Profile {
    /// Both profiles.
    pub const ALL: [Self; 2] = [Self::Ordinary, Self::Hostile];

    /// Returns the name for `sim --profile`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ordinary => "ordinary",
            Self::Hostile => "hostile",
        }
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let profile = Self::ALL.into_iter().find(|profile| profile.name() == text);
        profile.ok_or_else(|| format!("{text} is not a profile; use ordinary or hostile"))
    }
}

/// Returns one of some choices.
fn pick<T: Clone>(rng: &mut StdRng, choices: &[T]) -> T {
    rand::seq::IndexedRandom::choose(choices, rng).expect("there is a choice").clone()
}
