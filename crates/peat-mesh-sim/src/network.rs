//! The simulated network: delays, reorders, duplicates and loses frames.
//!
//! The ends of a connection open, close and time out independently. By default, the network is worse than QUIC on purpose: it drops
//! the frames that arrive during an outage, even if the connection survives, and some [weather](Weather) also loses and reorders them.
//! Only connections between two places always keep all their frames in order, because far sessions rely on that. Member records and
//! receipts also outlast an outage, because nodes never repeat them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use rand::RngExt;
use rand::rngs::StdRng;

use peat_mesh_core::ConnId;
use peat_mesh_core::limits;
use peat_mesh_core::sync::io::{Disconnect, Distance};
use peat_mesh_core::wire::{Frame, HEADER_BYTES};

use crate::site::Site;
use crate::weather::Weather;

/// An end reports silence after this time without received data, in milliseconds.
const SILENT_AFTER_MS: u64 = 2_000;

/// Delay of a frame whose packet is lost and sent again, in milliseconds.
const DELAY_MS: RangeInclusive<u64> = 20..=1_500;

/// A network event.
#[derive(Debug)]
pub(crate) enum Happening {
    /// This end has authenticated its peer.
    Admit { conn: ConnId },
    /// A frame arrives at this end.
    Deliver { conn: ConnId, frame: Vec<u8> },
    /// This end has sent bytes.
    Left { conn: ConnId, bytes: usize },
    /// This end has received nothing for [`SILENT_AFTER_MS`].
    Silence { conn: ConnId },
    /// This end receives data again.
    Sound { conn: ConnId },
    /// This end closes. If `sure` is false, it closes only if its peer is unreachable then.
    Close { conn: ConnId, why: Disconnect, sure: bool },
}

/// One end of a connection.
#[derive(Debug)]
pub(crate) struct End {
    pub(crate) site: Site,
    /// Epoch of the process that this end belongs to.
    pub(crate) epoch: u64,
    pub(crate) state: EndState,
    admitted_ms: u64,
    free_ms: u64,
    last_arrival_ms: u64,
    /// Frames that this end gets after an outage.
    held: Vec<Vec<u8>>,
    /// Bytes that wait to be sent.
    pub(crate) unsent_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndState {
    Proving,
    Open,
    Closed,
}

#[derive(Debug)]
struct Wire {
    ends: [End; 2],
    /// One end has closed or failed. Nothing is delivered, even if the link is restored.
    dead: bool,
    /// Why a hub has turned its leaf away, if that has reached the leaf.
    refusal: Option<String>,
}

/// One direction of the link between two places. All connections between them share it, and its queue has no end.
#[derive(Debug, Default)]
pub(crate) struct ThinLink {
    free_us: u64,
    /// Size of all frames that the link has carried.
    pub(crate) bytes: u64,
}

/// Connections, links and outages.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) weather: Weather,
    /// Whether all frames outlast an outage that their connection survives, as with QUIC.
    pub(crate) keeps_frames: bool,
    links: BTreeSet<(Site, Site)>,
    /// Pairs that can connect, but do not discover each other.
    pub(crate) routes: BTreeSet<(Site, Site)>,
    /// The machines behind a NAT, and those that each of them discovers. Nobody can dial them.
    pub(crate) hubs: BTreeMap<Site, Vec<Site>>,
    disconnected: BTreeSet<(Site, Site)>,
    /// Speeds that replace that in `weather`, in bytes per millisecond.
    pub(crate) speeds: BTreeMap<(Site, Site), u64>,
    /// The place of each machine that is not in place 0.
    pub(crate) places: BTreeMap<Site, usize>,
    /// The links between places, by sending and receiving place.
    pub(crate) thin_links: BTreeMap<(usize, usize), ThinLink>,
    pub(crate) thin_bytes_per_ms: u64,
    pub(crate) thin_delay_ms: u64,
    wires: BTreeMap<u64, Wire>,
    dialed: u64,
}

type Plan = Vec<(u64, Happening)>;

pub(crate) fn pair(a: Site, b: Site) -> (Site, Site) {
    (a.min(b), a.max(b))
}

fn other(conn: ConnId) -> ConnId {
    ConnId(conn.0 ^ 1)
}

fn is_scope(frame: &[u8]) -> bool {
    matches!(Frame::decode(frame[0], frame[HEADER_BYTES..].to_vec().into()), Ok(Frame::Scope(_)))
}

/// Returns whether nodes send a frame only once in a session, and so rely on QUIC to deliver it.
fn is_sent_once(frame: &[u8]) -> bool {
    matches!(
        Frame::decode(frame[0], frame[HEADER_BYTES..].to_vec().into()),
        Ok(Frame::Members(_) | Frame::Hubs(_))
    )
}

fn silence() -> Disconnect {
    Disconnect::Other("no sign of life".to_owned())
}

impl Network {
    pub(crate) fn new() -> Self {
        Self {
            weather: Weather::calm(),
            keeps_frames: false,
            links: BTreeSet::new(),
            routes: BTreeSet::new(),
            hubs: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            speeds: BTreeMap::new(),
            places: BTreeMap::new(),
            thin_links: BTreeMap::new(),
            thin_bytes_per_ms: 125,
            thin_delay_ms: 50,
            wires: BTreeMap::new(),
            dialed: 0,
        }
    }

    /// Adds a link. Returns whether it is new.
    pub(crate) fn link(&mut self, a: Site, b: Site) -> bool {
        self.links.insert(pair(a, b))
    }

    pub(crate) fn neighbors(&self, of: Site) -> Vec<Site> {
        let next = |(a, b): &(Site, Site)| match (*a == of, *b == of) {
            (true, _) => Some(*b),
            (_, true) => Some(*a),
            _ => None,
        };
        self.links.iter().filter_map(next).chain(self.hubs.get(&of).into_iter().flatten().copied()).collect()
    }

    pub(crate) fn links(&self) -> Vec<(Site, Site)> {
        let outgoing = self.hubs.iter().flat_map(|(site, hubs)| hubs.iter().map(|hub| pair(*site, *hub)));
        self.links.iter().copied().chain(outgoing).collect()
    }

    pub(crate) fn reaches(&self, a: Site, b: Site) -> bool {
        (self.links.contains(&pair(a, b)) || self.routes.contains(&pair(a, b)))
            && !self.disconnected.contains(&pair(a, b))
    }

    /// Disconnects two sites.
    pub(crate) fn disconnect(&mut self, rng: &mut StdRng, now_ms: u64, a: Site, b: Site) -> Plan {
        let mut plan = Vec::new();
        if !self.disconnected.insert(pair(a, b)) {
            return plan;
        }
        for number in self.between(a, b) {
            for end in 0..2 {
                let at_ms = now_ms + rng.random_range(self.weather.silence_ms.clone());
                let conn = ConnId(number * 2 + end);
                plan.push((at_ms, Happening::Close { conn, why: silence(), sure: false }));
                plan.push((now_ms + SILENT_AFTER_MS, Happening::Silence { conn }));
            }
        }
        plan
    }

    /// Restores the link between two sites.
    pub(crate) fn heal(&mut self, now_ms: u64, a: Site, b: Site) -> Plan {
        self.disconnected.remove(&pair(a, b));
        let ends =
            self.between(a, b).into_iter().flat_map(|number| [0, 1].map(|end| ConnId(number * 2 + end)));
        ends.map(|conn| (now_ms + 1, Happening::Sound { conn })).collect()
    }

    fn between(&self, a: Site, b: Site) -> Vec<u64> {
        let is_meant = |wire: &Wire| pair(wire.ends[0].site, wire.ends[1].site) == pair(a, b);
        self.wires.iter().filter(|(_, wire)| is_meant(wire)).map(|(number, _)| *number).collect()
    }

    /// Returns a site's ends of open and opening connections.
    pub(crate) fn ends_of(&self, site: Site) -> Vec<ConnId> {
        let ends = self.wires.iter().flat_map(|(number, wire)| {
            wire.ends.iter().enumerate().map(move |(end, it)| (ConnId(number * 2 + end as u64), it))
        });
        ends.filter(|(_, end)| end.site == site && end.state != EndState::Closed)
            .map(|(conn, _)| conn)
            .collect()
    }

    /// Connects two reachable sites. Either end can be the first to authenticate its peer.
    pub(crate) fn dial(
        &mut self,
        rng: &mut StdRng,
        now_ms: u64,
        from: (Site, u64),
        to: (Site, u64),
    ) -> (ConnId, Plan) {
        let number = self.dialed;
        self.dialed += 1;
        let mut end = |(site, epoch): (Site, u64)| {
            let proof = 2 * rng.random_range(self.weather.latency_ms.clone())
                + rng.random_range(self.weather.latency_ms.clone());
            End {
                site,
                epoch,
                state: EndState::Proving,
                admitted_ms: now_ms + proof,
                free_ms: 0,
                last_arrival_ms: 0,
                held: Vec::new(),
                unsent_bytes: 0,
            }
        };
        let ends = [end(from), end(to)];
        let admit = |end: usize| {
            let conn = ConnId(number * 2 + end as u64);
            (ends[end].admitted_ms, Happening::Admit { conn })
        };
        let plan = vec![admit(0), admit(1)];
        self.wires.insert(number, Wire { ends, dead: false, refusal: None });
        (ConnId(number * 2), plan)
    }

    pub(crate) fn end(&self, conn: ConnId) -> Option<&End> {
        Some(&self.wires.get(&(conn.0 / 2))?.ends[(conn.0 % 2) as usize])
    }

    fn end_mut(&mut self, conn: ConnId) -> Option<&mut End> {
        Some(&mut self.wires.get_mut(&(conn.0 / 2))?.ends[(conn.0 % 2) as usize])
    }

    /// Returns why a hub has closed a connection. As with QUIC, a dialer that is still in its handshake learns that, too.
    pub(crate) fn refusal(&self, conn: ConnId) -> Option<String> {
        self.wires.get(&(conn.0 / 2))?.refusal.clone()
    }

    pub(crate) fn far_end(&self, conn: ConnId) -> Option<&End> {
        self.end(other(conn))
    }

    /// Returns the places of this end and of the other one, if they differ.
    fn crossing(&self, conn: ConnId) -> Option<(usize, usize)> {
        let place = |end: &End| self.places.get(&end.site).copied().unwrap_or_default();
        Some((place(self.end(conn)?), place(self.far_end(conn)?))).filter(|(from, to)| from != to)
    }

    pub(crate) fn distance_between(&self, a: Site, b: Site) -> Distance {
        let place = |site| self.places.get(&site).copied().unwrap_or_default();
        if place(a) == place(b) { Distance::Near } else { Distance::Far }
    }

    pub(crate) fn distance(&self, conn: ConnId) -> Distance {
        if self.crossing(conn).is_some() { Distance::Far } else { Distance::Near }
    }

    /// Sends a frame over a thin link. Returns its time of arrival; `None` for a connection within one place.
    fn cross(&mut self, now_ms: u64, conn: ConnId, bytes: u64) -> Option<u64> {
        let link = self.thin_links.entry(self.crossing(conn)?).or_default();
        link.bytes += bytes;
        link.free_us = link.free_us.max(now_ms * 1_000) + bytes * 1_000 / self.thin_bytes_per_ms;
        Some(link.free_us / 1_000 + self.thin_delay_ms)
    }

    /// Keeps a frame that arrives during an outage, if nodes rely on its delivery.
    pub(crate) fn hold(&mut self, conn: ConnId, frame: Vec<u8>) {
        if (self.keeps_frames || self.distance(conn) == Distance::Far || is_sent_once(&frame))
            && let Some(end) = self.end_mut(conn)
        {
            end.held.push(frame);
        }
    }

    /// Returns the frames that have waited for the end of an outage.
    pub(crate) fn take_held(&mut self, conn: ConnId) -> Vec<Vec<u8>> {
        self.end_mut(conn).map(|end| std::mem::take(&mut end.held)).unwrap_or_default()
    }

    /// Returns whether frames can reach the other end.
    pub(crate) fn is_through(&self, conn: ConnId) -> bool {
        self.wires
            .get(&(conn.0 / 2))
            .is_some_and(|wire| !wire.dead && self.reaches(wire.ends[0].site, wire.ends[1].site))
    }

    pub(crate) fn open(&mut self, conn: ConnId) {
        if let Some(end) = self.end_mut(conn) {
            end.state = EndState::Open;
        }
    }

    /// Sends a frame from an open end. `cost` is its size in the send window.
    pub(crate) fn send(
        &mut self,
        rng: &mut StdRng,
        now_ms: u64,
        conn: ConnId,
        frame: &[u8],
        cost: usize,
    ) -> Plan {
        let mut weather = self.weather.clone();
        let crossed_ms = self.cross(now_ms, conn, frame.len() as u64);
        if crossed_ms.is_some() {
            (weather.lost, weather.duplicated, weather.reordered) = (0.0, 0.0, 0.0);
        }
        // A second scope on one connection is a protocol violation, and QUIC repeats no frame.
        if weather.duplicated > 0.0 && is_scope(frame) {
            weather.duplicated = 0.0;
        }
        let mut plan = Vec::new();
        let through =
            self.keeps_frames || self.is_through(conn) || crossed_ms.is_some() || is_sent_once(frame);
        let far_admitted_ms = self.far_end(conn).map_or(0, |far| far.admitted_ms);
        let speed = self.speed(conn);
        let Some(end) = self.end_mut(conn) else { return plan };
        end.unsent_bytes += cost;
        end.free_ms = end.free_ms.max(now_ms) + frame.len() as u64 / speed;
        plan.push((end.free_ms, Happening::Left { conn, bytes: cost }));
        let arrival_ms =
            end.free_ms.max(crossed_ms.unwrap_or_default()) + rng.random_range(weather.latency_ms.clone());
        let mut arrival_ms = arrival_ms.max(end.last_arrival_ms).max(far_admitted_ms);
        if weather.delayed > 0.0 && rng.random_bool(weather.delayed) {
            arrival_ms += rng.random_range(DELAY_MS);
        }
        if rng.random_bool(weather.reordered) {
            arrival_ms += rng.random_range(1..=200);
        } else {
            end.last_arrival_ms = arrival_ms;
        }
        let deliver = || Happening::Deliver { conn: other(conn), frame: frame.to_vec() };
        if through && !rng.random_bool(weather.lost) {
            plan.push((arrival_ms, deliver()));
            if rng.random_bool(weather.duplicated) {
                plan.push((arrival_ms + rng.random_range(0..=500), deliver()));
            }
        }
        if rng.random_bool(weather.broken) {
            plan.extend(self.break_off(rng, now_ms, conn));
        }
        plan
    }

    fn speed(&self, conn: ConnId) -> u64 {
        let sites = self.end(conn).zip(self.far_end(conn)).map(|(end, far)| pair(end.site, far.site));
        let speed = sites.and_then(|sites| self.speeds.get(&sites)).copied();
        speed.unwrap_or(self.weather.bytes_per_ms).max(1)
    }

    pub(crate) fn left(&mut self, conn: ConnId, bytes: usize) {
        if let Some(end) = self.end_mut(conn) {
            end.unsent_bytes -= bytes;
        }
    }

    /// Breaks a connection. Each end has its own timeout.
    pub(crate) fn break_off(&mut self, rng: &mut StdRng, now_ms: u64, conn: ConnId) -> Plan {
        let Some(wire) = self.wires.get_mut(&(conn.0 / 2)) else { return Vec::new() };
        wire.dead = true;
        let mut close = |conn| {
            let at_ms = now_ms + rng.random_range(self.weather.silence_ms.clone());
            (at_ms, Happening::Close { conn, why: silence(), sure: true })
        };
        vec![close(conn), close(other(conn))]
    }

    /// Breaks every connection between two sites.
    pub(crate) fn break_all(&mut self, rng: &mut StdRng, now_ms: u64, a: Site, b: Site) -> Plan {
        let numbers = self.between(a, b);
        numbers.into_iter().flat_map(|number| self.break_off(rng, now_ms, ConnId(number * 2))).collect()
    }

    /// Closes one end, and later the other one. That gets the reason `said`, or a timeout if it is unreachable.
    pub(crate) fn close(
        &mut self,
        rng: &mut StdRng,
        now_ms: u64,
        conn: ConnId,
        said: Option<Disconnect>,
    ) -> Plan {
        let through = self.is_through(conn);
        let Some(wire) = self.wires.get_mut(&(conn.0 / 2)) else { return Vec::new() };
        wire.dead = true;
        if let (Some(Disconnect::Unavailable(cause)), true) = (&said, through) {
            wire.refusal = Some(cause.clone());
        }
        wire.ends[(conn.0 % 2) as usize].state = EndState::Closed;
        let far = &wire.ends[(other(conn).0 % 2) as usize];
        if far.state == EndState::Closed {
            self.wires.remove(&(conn.0 / 2));
            return Vec::new();
        }
        let (after_ms, why) = match said {
            Some(said) if through => (rng.random_range(self.weather.latency_ms.clone()), said),
            _ => (rng.random_range(self.weather.silence_ms.clone()), silence()),
        };
        let at_ms = (now_ms + after_ms).max(far.admitted_ms + 1);
        vec![(at_ms, Happening::Close { conn: other(conn), why, sure: true })]
    }

    /// Returns the number of connections that are open at both ends.
    pub(crate) fn live_between(&self, a: Site, b: Site) -> usize {
        let is_live = |number: &u64| {
            let wire = &self.wires[number];
            !wire.dead && wire.ends.iter().all(|end| end.state == EndState::Open)
        };
        self.between(a, b).iter().filter(|number| is_live(number)).count()
    }
}

/// Returns the limit of unsent bytes at one end: the send window, and the answers being read when it becomes full.
pub(crate) fn unsent_bytes_max(largest_document_bytes: usize) -> usize {
    let answer_bytes = limits::CHANGES_FRAME_BYTES_TARGET + largest_document_bytes;
    let overhead = limits::frame_cost_bytes(64 * 1024);
    limits::SEND_WINDOW_BYTES + limits::ANSWERS_IN_FLIGHT_MAX * (answer_bytes + overhead)
}
