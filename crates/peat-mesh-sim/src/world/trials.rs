//! Leaves that try the addresses of their group.

use peat_mesh_core::membership::{FirstPeer, TrialOrder};
use peat_mesh_core::sync::io::{GroupInput, Input};
use rand::RngExt;

use super::World;
use super::run::Event;
use crate::site::Site;

/// Longest time for a trial, in milliseconds.
const TRIAL_MS_MAX: u64 = 1_000;

impl World {
    pub(super) fn plan_trial(&mut self, site: Site, order: TrialOrder) {
        let at_ms = self.agenda.now_ms() + self.rng.random_range(1..=TRIAL_MS_MAX);
        self.agenda
            .at(at_ms, Event::Trial { site, epoch: self.machines[site.0].epoch, order: Box::new(order) });
    }

    pub(super) fn trial_due(&mut self, leaf: Site, epoch: u64, order: &TrialOrder) {
        if self.machines[leaf.0].epoch == epoch {
            let mut result = order.known;
            order.open().for_each(|(position, hub)| {
                result.note(position, self.is_welcome_at(leaf, hub) == Some(true))
            });
            self.note(leaf, &format!("has tried its hubs: {result:?}"));
            self.feed(leaf, epoch, Input::Group(GroupInput::Tried { result, is_last: true }));
        }
    }

    /// Returns `None` if no answer comes.
    fn is_welcome_at(&mut self, leaf: Site, hub: &FirstPeer) -> Option<bool> {
        let address =
            hub.address.parse().ok().filter(|_| !self.rng.random_bool(self.net.weather.dial_fails))?;
        let to =
            self.net.neighbors(leaf).into_iter().find(|to| self.way_to(leaf, *to, &[address]).is_some())?;
        let kept = self.machine(leaf).keeper()?.running.clone();
        let answer = self.question(to, self.machine(leaf).id, &kept)?;
        Some(kept.is_welcome((&hub.name, self.machine(to).id), &answer))
    }
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::limits::SEND_WINDOW_BYTES;
    use peat_mesh_core::membership::{GroupEdit, MemberRights};
    use peat_mesh_core::wire::Frame;

    use super::*;
    use crate::fleet::FleetWorld;

    const ADDRESS_BYTES: usize = 1_000;

    #[test]
    fn leaf_that_repeats_its_standing_fills_only_its_send_window() {
        let mut fleet = FleetWorld::new(World::new(1), 1);
        let (hub, leaf) =
            (fleet.hubs[0], fleet.add([("van".to_owned(), MemberRights::none().leaf(true))])[0]);
        let mut hubs = fleet.addresses(9);
        hubs[0].address = "x".repeat(ADDRESS_BYTES);
        fleet.set_group(hub, "vans", &GroupEdit { hubs: Some(hubs), ..GroupEdit::default() }).unwrap();
        fleet.set_places(hub, &[leaf], "vans").unwrap();
        let world = &mut fleet.world;
        world.run_for(60_000);
        let (conn, standing) =
            (world.leaves(hub)[0].conn.unwrap(), world.kept(leaf).unwrap().standing().hash);
        // No time passes, so the leaf reads nothing.
        for _ in 0..2 * SEND_WINDOW_BYTES / ADDRESS_BYTES {
            world.feed(
                hub,
                world.machine(hub).epoch,
                Input::Received { conn, frame: Frame::Standing(standing) },
            );
        }
        let unsent = world.leaves(hub)[0].bytes_unsent as usize;
        assert!(unsent < SEND_WINDOW_BYTES + 2 * ADDRESS_BYTES, "{unsent}");
    }
}
