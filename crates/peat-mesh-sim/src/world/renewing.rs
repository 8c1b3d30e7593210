//! Leaves that ask hubs for their invitation, store the answer, and restart. Hubs that answer.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use peat_mesh_core::EndpointId;
use peat_mesh_core::membership::{
    FirstPeer, HubAddress, KeptMembership, LeafStanding, MemberRights, RestartNeed,
};
use peat_mesh_core::sync::io::{DialError, Disconnect, GroupInput, Input};
use peat_mesh_core::wire::HostName;
use rand::RngExt;

use super::run::Event;
use super::{OmittedRule, World, address};
use crate::feature::Feature;
use crate::site::{Machine, Process, Site};

/// Longest wait of a leaf for an answer that does not come, in milliseconds.
const UNANSWERED_MS_MAX: u64 = 10_000;
/// Longest time from the need for a restart to the end of the process, and from there to the new one, in milliseconds.
const RESTART_MS_MAX: u64 = 200;
/// Wait of a leaf whose disk has refused an answer, in milliseconds.
const RETRY_MS: u64 = 5_000;

/// A scheduled step in the renewal of a leaf.
#[derive(Debug)]
pub(super) enum RenewalStep {
    /// The question arrives at the hub, which has this address.
    Question {
        hub: EndpointId,
        key: EndpointId,
        kept: Box<KeptMembership>,
        to: (Site, SocketAddr),
    },
    /// The question ends. `hub` is the key that the engine has named.
    End {
        hub: EndpointId,
        answer: Option<ReceivedAnswer>,
    },
    Stop,
    Start,
}

#[derive(Debug)]
pub(super) struct ReceivedAnswer {
    from: SocketAddr,
    key: EndpointId,
    bytes: Vec<u8>,
}

/// What the renewals of a world have cost since the last look.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RenewalCosts {
    /// The leaf and the time of each question, in milliseconds.
    pub questions: Vec<(Site, u64)>,
    /// The leaves whose sessions a hub has ended.
    pub closed: Vec<Site>,
}

/// What operators do and see.
impl World {
    /// Sets the ports at which the addresses in invitations and groups reach a hub. The connections at other ports break.
    pub fn set_ports(&mut self, hub: Site, ports: &[u16]) {
        self.note(hub, &format!("has the ports {ports:?}"));
        let open = BTreeSet::from_iter(ports.iter().map(|port| address(hub, *port)));
        let closed = &std::mem::replace(&mut self.machines[hub.0].ports, open) - &self.machines[hub.0].ports;
        for conn in self.net.ends_of(hub) {
            if self.dialed_address(conn).is_some_and(|at| closed.contains(&at)) {
                let plan = self.net.break_off(&mut self.rng, self.agenda.now_ms(), conn);
                self.plan(plan);
            }
        }
    }

    /// Returns a port of a hub as a group names it.
    #[must_use]
    pub fn hub_address(&self, hub: Site, port: u16) -> HubAddress {
        HubAddress { name: self.machine(hub).name.clone(), address: address(hub, port).to_string() }
    }

    /// Returns what a running leaf has stored of its membership.
    #[must_use]
    pub fn kept(&self, leaf: Site) -> Option<&KeptMembership> {
        self.machine(leaf).keeper().map(|keeper| &keeper.kept)
    }

    /// Returns what the clients of a node may do since its last start.
    #[must_use]
    pub fn client_rights(&self, site: Site) -> &MemberRights {
        &self.machine(site).client_rights
    }

    /// Returns the costs since the last call.
    pub fn take_renewal_costs(&mut self) -> RenewalCosts {
        std::mem::take(&mut self.renewal_costs)
    }

    /// Lets a device with this key and this membership ask a hub. Returns `None` if the hub is down.
    pub fn question(&mut self, hub: Site, key: EndpointId, kept: &KeptMembership) -> Option<Vec<u8>> {
        let before = self.members(hub)?.clone();
        let question = GroupInput::Question {
            id: 0,
            key,
            origin: 0,
            address: None,
            question: kept.question_from(HostName::new("van")),
        };
        self.feed(hub, self.machines[hub.0].epoch, Input::Group(question));
        self.check_enrollment(hub, &before, key, kept);
        self.last_answer.take()
    }
}

/// Addresses.
impl World {
    /// Returns the addresses under which a node knows a peer. A leaf whose secret file has addresses knows only those of its membership.
    pub(super) fn known_addresses(&self, site: Site, peer: Site) -> Vec<SocketAddr> {
        let (machine, peer) = (self.machine(site), self.machine(peer));
        let Some((keeper, file)) = machine.keeper().zip(machine.file.as_ref()) else {
            return vec![peer.address];
        };
        let listed = keeper.running.peers(&file.keyring).into_iter().filter(|it| it.name == peer.name);
        let configured = file.keyring.first_peers(&file.hostname).next().is_none().then_some(peer.address);
        listed.filter_map(|it| it.address.parse().ok()).chain(configured).collect()
    }

    /// Returns one of these addresses at which a running machine answers.
    pub(super) fn way_to(&mut self, from: Site, to: Site, addresses: &[SocketAddr]) -> Option<SocketAddr> {
        let machine = &self.machines[to.0];
        let is_open =
            machine.process.is_some() && self.net.reaches(from, to) && !self.net.hubs.contains_key(&to);
        let is_there = |at: &&SocketAddr| is_open && (**at == machine.address || machine.ports.contains(at));
        match Vec::from_iter(addresses.iter().filter(is_there))[..] {
            [] => None,
            [only] => Some(*only),
            ref several => Some(*several[self.rng.random_range(0..several.len())]),
        }
    }

    /// Returns the entry through which a running leaf has reached a hub at an address, and counts that address as one that has worked.
    fn count_reached(&mut self, leaf: Site, at: SocketAddr) -> Option<FirstPeer> {
        let machine = &mut self.machines[leaf.0];
        let (keeper, file) = machine.keeper().zip(machine.file.as_ref())?;
        let peer = keeper.running.peers(&file.keyring).into_iter().find(|it| it.address == at.to_string())?;
        machine.disk.past.reached.insert(at);
        (self.omitted != Some(OmittedRule::Reached)).then_some(peer)
    }

    /// Notes at a leaf that a hub has accepted it at an address.
    pub(super) fn note_reached(&mut self, leaf: Site, at: SocketAddr) {
        if !self.store(leaf).may_fail()
            && let Some(peer) = self.count_reached(leaf, at)
            && let Machine { process: Some(Process { keeper: Some(keeper), .. }), disk, .. } =
                &mut self.machines[leaf.0]
            && keeper.kept.reached(peer)
        {
            disk.kept = Some(keeper.kept.encode().to_vec());
        }
    }
}

/// Questions.
impl World {
    fn plan_renewal(&mut self, site: Site, after_ms: u64, step: RenewalStep) {
        let (epoch, step) = (self.machines[site.0].epoch, Box::new(step));
        self.agenda.at(self.agenda.now_ms() + after_ms, Event::Renewal { site, epoch, step });
    }

    /// Returns the time for one direction of a question; `None` if it is lost.
    fn way_ms(&mut self) -> Option<u64> {
        let weather = &self.net.weather;
        let ms = 3 * self.rng.random_range(weather.latency_ms.clone());
        (!self.rng.random_bool(weather.dial_fails)).then_some(ms)
    }

    fn plan_no_answer(&mut self, leaf: Site, hub: EndpointId) {
        let after_ms = self.rng.random_range(1..=UNANSWERED_MS_MAX);
        self.plan_renewal(leaf, after_ms, RenewalStep::End { hub, answer: None });
    }

    pub(super) fn ask_hub(&mut self, leaf: Site, hub: EndpointId, addresses: &[SocketAddr]) {
        self.renewal_costs.questions.push((leaf, self.now_ms()));
        let to =
            self.net.neighbors(leaf).into_iter().find_map(|to| Some((to, self.way_to(leaf, to, addresses)?)));
        match (to, self.way_ms(), self.kept(leaf).cloned()) {
            (Some(to), Some(ms), Some(kept)) => {
                self.plan_renewal(
                    leaf,
                    ms,
                    RenewalStep::Question { hub, key: self.machine(leaf).id, kept: Box::new(kept), to },
                );
            }
            _ => self.plan_no_answer(leaf, hub),
        }
    }

    pub(super) fn renewal_due(&mut self, leaf: Site, epoch: u64, step: RenewalStep) {
        let is_same_run = self.machines[leaf.0].epoch == epoch;
        match step {
            RenewalStep::Question { hub, key, kept, to } => {
                let bytes = self.net.reaches(leaf, to.0).then(|| self.question(to.0, key, &kept)).flatten();
                match bytes.zip(self.way_ms()) {
                    _ if !is_same_run => {}
                    Some((bytes, ms)) => {
                        let answer = Some(ReceivedAnswer { from: to.1, key: self.machine(to.0).id, bytes });
                        self.plan_renewal(leaf, ms, RenewalStep::End { hub, answer });
                    }
                    None => self.plan_no_answer(leaf, hub),
                }
            }
            RenewalStep::End { hub, answer } if is_same_run && self.is_up(leaf) => {
                match answer.as_ref().map_or(Some(Err(DialError::NoAnswer)), |it| self.take_answer(leaf, it))
                {
                    Some(result) => {
                        self.feed(leaf, epoch, Input::Group(GroupInput::Answered { hub, result }))
                    }
                    None => self.plan_renewal(leaf, RETRY_MS, RenewalStep::End { hub, answer }),
                }
            }
            RenewalStep::Stop if is_same_run && self.is_up(leaf) => {
                for conn in self.net.ends_of(leaf) {
                    let plan =
                        self.net.close(&mut self.rng, self.agenda.now_ms(), conn, Some(Disconnect::Goodbye));
                    self.plan(plan);
                }
                self.crash(leaf);
                let after_ms = self.rng.random_range(1..=RESTART_MS_MAX);
                self.plan_renewal(leaf, after_ms, RenewalStep::Start);
            }
            RenewalStep::Start if is_same_run => self.restart(leaf),
            _ => {}
        }
    }

    /// Returns how a question has ended; `None` while the disk refuses its answer.
    fn take_answer(
        &mut self,
        leaf: Site,
        answer: &ReceivedAnswer,
    ) -> Option<Result<Option<LeafStanding>, DialError>> {
        let mut kept = match self.kept(leaf)?.answered(answer.key, &answer.bytes) {
            Ok(kept) => kept,
            Err(refusal) => return Some(Err(refusal.into())),
        };
        if self.kept(leaf).is_some_and(|old| old.encode() != kept.encode()) {
            if self.store(leaf).may_fail() {
                return None;
            }
            self.count_reached(leaf, answer.from).into_iter().for_each(|peer| _ = kept.reached(peer));
            self.check_renewal(leaf, &kept);
            self.features.insert(Feature::Renewal);
            let rights = kept.present_rights();
            self.note(leaf, &format!("is renewed: {:?} {rights:?}", kept.place()));
            self.machines[leaf.0].disk.kept = Some(kept.encode().to_vec());
        }
        let machine = &mut self.machines[leaf.0];
        let keeper = machine.process.as_mut().and_then(|process| process.keeper.as_mut());
        let (keeper, file) = keeper.zip(machine.file.as_ref()).expect("only a running leaf asks");
        (keeper.need, keeper.kept) = (kept.restart_need(&keeper.running, &file.keyring), kept);
        Some(Ok((keeper.need != RestartNeed::Now).then(|| keeper.kept.standing())))
    }

    /// Plans the restart of a leaf whose new membership needs it. Must be called after each input.
    pub(super) fn restart_if_renewed(&mut self, leaf: Site) {
        let has_hub = || self.peers(leaf).iter().any(|it| it.conn.is_some() && it.silent_since_ms.is_none());
        let is_due = match self.machine(leaf).keeper().map(|keeper| keeper.need) {
            Some(RestartNeed::Now) => true,
            Some(RestartNeed::WithoutHub) => !has_hub(),
            _ => false,
        };
        if is_due {
            // Only the first of these finds the process.
            let after_ms = self.rng.random_range(1..=RESTART_MS_MAX);
            self.plan_renewal(leaf, after_ms, RenewalStep::Stop);
        }
    }
}
