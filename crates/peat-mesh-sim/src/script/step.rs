//! The steps of all scenarios, and what the shared ones do to a world.

use std::time::Duration;

use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::retention::RetentionPolicy;
use serde_json::json;

use super::fleet::{AdminStep, FleetStep};
use super::lifecycle::Episode;
use super::rows::RowStep;
use super::unsent::UnsentStep;
use crate::feature::Feature;
use crate::site::{Edit, Op, Site};
use crate::world::{World, parse};

const HOUR: Duration = Duration::from_secs(3_600);

/// A step of a scenario. Machines are given by number, and times in milliseconds unless stated otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// A client of a machine changes a document with history.
    Edit(usize, String, Edit),
    /// A client sets the field with this number in a row, and gives it this ttl.
    Set(usize, String, u8, Option<u64>),
    /// A client replaces a row by one with a single field.
    Put(usize, String, u8, Option<u64>),
    /// A client removes a field of a row.
    Remove(usize, String, u8),
    /// A client deletes a document or a row.
    Delete(usize, String),
    /// An admin replaces the history of a document by a marker.
    Purge(usize, String, MarkerKind),
    /// An admin lets the collection `d` delete its documents after some hours, and purge them after some more.
    Retain(usize, u32, u32),
    /// Some hours count for retention on a node, which then walks through its documents.
    Walk(usize, u32),
    /// An admin sets the rule of the collection `d`. Rules with even numbers hide all documents from restricted clients.
    Rule(usize, usize),
    /// A node takes only these collections, in the format of `PEAT_TAKE`.
    Take(usize, String),
    /// The link between two machines goes down.
    Disconnect(usize, usize),
    /// The link between two machines is restored.
    Heal(usize, usize),
    /// The connections between two machines break, but the link remains.
    Break(usize, usize),
    /// All links between the machines below this number and the other machines go down.
    Split(usize),
    /// All links are restored.
    HealAll,
    /// The link between two machines gets this speed, in bytes per millisecond.
    Slow(usize, usize, u64),
    /// A machine gets another address.
    Move(usize),
    /// The discovery of the first machine forgets the second one for some time.
    Forget(usize, usize, u64),
    /// A node is killed.
    Crash(usize),
    /// The power of a machine fails after this many commits and one more.
    CutPower(usize, usize),
    /// A killed node is started again.
    Restart(usize),
    /// All killed nodes are started again.
    RestartAll,
    /// The disk of a machine is copied.
    Backup(usize),
    /// The disk of the first machine is copied, and becomes the backup of the second one.
    BackupFor(usize, usize),
    /// A node is killed and started on its last backup, or on an empty disk if it has none.
    Restore(usize),
    /// A node is killed and started on an empty disk.
    ReplaceDisk(usize),
    /// The next commit of a node fails.
    FailCommit(usize),
    /// The next commit of a node reports an error although it is on disk.
    FailAfterCommit(usize),
    /// All commits of a machine fail, or work again.
    FailDisk(usize, bool),
    /// The disk of a machine fills up, except for a reserve of this many bytes.
    FillDisk(usize, u64),
    /// The disk of a machine has space again.
    FreeDisk(usize),
    /// The clock of a machine is set so that it has this error.
    SetClock(usize, i64),
    /// Time passes.
    Wait(u64),
    /// Time passes while all machines are suspended.
    Skip(u64),
    /// A step of a run with rows.
    Rows(RowStep),
    /// An episode of a lifecycle run.
    Lifecycle(Episode),
    /// A step of a run with unsent writes.
    Unsent(UnsentStep),
    /// A step of a fleet.
    Fleet(FleetStep),
    /// A step of a fleet's admin.
    Admin(AdminStep),
}

impl Step {
    /// Carries out a step that all kinds of run share. Returns the request of a client, if the step makes one for a document with
    /// history.
    pub(super) fn take(&self, number: u32, world: &mut World) -> Option<Op> {
        // A reference to a blob, so that rows have keys in an index.
        let content = |field: u8| json!({ format!("f{field}"): { "$blob": format!("{number:064x}") } });
        match *self {
            Self::Edit(site, ref doc, edit) => return Some(world.edit(Site(site), doc, edit)),
            Self::Set(site, ref doc, field, ttl_ms) => {
                world.set_fields(Site(site), doc, content(field), ttl_ms)
            }
            Self::Put(site, ref doc, field, ttl_ms) => world.put_row(Site(site), doc, content(field), ttl_ms),
            Self::Remove(site, ref doc, field) => world.remove_fields(Site(site), doc, [format!("f{field}")]),
            Self::Delete(site, ref doc) if parse(doc).is_row() => world.delete_row(Site(site), doc),
            Self::Delete(site, ref doc) => return Some(world.delete(Site(site), doc)),
            Self::Purge(site, ref doc, kind) => return Some(world.purge(Site(site), doc, kind)),
            Self::Retain(site, deleted, purged) => {
                let policy =
                    RetentionPolicy::default().delete_after(HOUR * deleted).purge_after(HOUR * purged);
                return Some(world.set_retention(Site(site), "d", policy));
            }
            Self::Walk(site, hours) => world.walk_retention(Site(site), HOUR * hours),
            Self::Rule(site, number) => return Some(world.set_rule(Site(site), "d", number)),
            Self::Take(site, ref list) => world.take(Site(site), list),
            Self::Disconnect(a, b) => world.disconnect(Site(a), Site(b)),
            Self::Heal(a, b) => world.heal(Site(a), Site(b)),
            Self::Break(a, b) => world.break_connections(Site(a), Site(b)),
            Self::Split(at) => {
                let sites = world.sites();
                world.split(&sites[..at], &sites[at..]);
            }
            Self::HealAll => world.heal_all(),
            Self::Slow(a, b, bytes_per_ms) => world.set_speed(Site(a), Site(b), bytes_per_ms),
            Self::Move(site) => world.move_away(Site(site)),
            Self::Forget(a, b, ms) => world.forget(Site(a), Site(b), ms),
            Self::Crash(site) => {
                world.features.extend(world.is_up(Site(site)).then_some(Feature::Crash));
                world.crash(Site(site));
            }
            Self::CutPower(site, commits_count) => world.cut_power_after(Site(site), commits_count),
            Self::Restart(site) => world.restart(Site(site)),
            Self::RestartAll => world.sites().into_iter().for_each(|site| world.restart(site)),
            Self::Backup(site) => world.backup(Site(site)),
            Self::BackupFor(from, to) => world.backup_for(Site(from), Site(to)),
            Self::Restore(site) => world.restore_backup(Site(site)),
            Self::ReplaceDisk(site) => world.replace_disk(Site(site)),
            Self::FailCommit(site) => world.fail_next_commit(Site(site)),
            Self::FailAfterCommit(site) => world.fail_after_next_commit(Site(site)),
            Self::FailDisk(site, is_failing) => world.set_disk_failing(Site(site), is_failing),
            Self::FillDisk(site, reserve_bytes) => world.fill_disk(Site(site), reserve_bytes),
            Self::FreeDisk(site) => world.store(Site(site)).free_disk(),
            Self::SetClock(site, error_ms) => world.set_clock_error_ms(Site(site), error_ms),
            Self::Wait(ms) => world.run_for(ms),
            Self::Skip(ms) => world.skip_ms(ms),
            Self::Rows(_) | Self::Lifecycle(_) | Self::Unsent(_) | Self::Fleet(_) | Self::Admin(_) => {
                panic!("{self:?} belongs to another kind of run")
            }
        }
        None
    }
}
