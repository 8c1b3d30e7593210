//! A slow link between two groups of machines that have no other path to each other.
//!
//! It works like a NAT in both directions: each machine has an alias on the link, under which the other side sees it.
//! The kernel's own tool for this (`tc netem`) is missing in many kernels.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::space::Space;

/// Most packets in transit in one direction. Further packets are lost.
const PACKETS_COUNT_MAX: usize = 16 * 1024;
/// Size of the headers of IP and UDP, in bytes.
const HEADER_BYTES: u64 = 28;
/// How often a thread checks whether the link was dropped.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Speed, delay and packet loss of a link, in each direction.
#[derive(Clone, Copy)]
pub struct Manners {
    pub bytes_per_second: u64,
    pub delay: Duration,
    /// Percentage of packets that are lost.
    pub lost_percent: u32,
}

/// A slow link with a deep queue. Works until it is dropped.
pub struct Wire {
    state: Arc<WireState>,
    threads: Vec<JoinHandle<()>>,
}

struct WireState {
    manners: Manners,
    /// For each side: the socket of each alias, and the address of its machine.
    sides: [Vec<(UdpSocket, SocketAddr)>; 2],
    /// For each side: when all its packets have left the queue.
    free_at: Mutex<[Instant; 2]>,
    bytes: AtomicU64,
    is_cut: AtomicBool,
    is_dropped: AtomicBool,
}

/// The time of arrival, the number of the sender on its side, the receiver, and the content.
type Packet = (Instant, usize, SocketAddr, Vec<u8>);

impl Wire {
    /// Starts a link in `space`. Each side lists the alias and the own address of its machines.
    pub fn lay(space: &Space, sides: [Vec<(SocketAddr, SocketAddr)>; 2], manners: Manners) -> Self {
        let state = Arc::new(WireState {
            manners,
            sides: sides.map(|side| side.into_iter().map(|(alias, own)| (space.udp(alias), own)).collect()),
            free_at: Mutex::new([Instant::now(); 2]),
            bytes: AtomicU64::new(0),
            is_cut: AtomicBool::new(false),
            is_dropped: AtomicBool::new(false),
        });
        let mut threads = Vec::new();
        for side in [0, 1] {
            let (sender, receiver) = sync_channel(PACKETS_COUNT_MAX);
            for to in 0..state.sides[1 - side].len() {
                let (state, sender) = (Arc::clone(&state), sender.clone());
                threads.push(thread::spawn(move || state.take(side, to, &sender)));
            }
            let state = Arc::clone(&state);
            threads.push(thread::spawn(move || state.give(side, &receiver)));
        }
        Self { state, threads }
    }

    /// Returns the bytes that the link has taken in both directions, including packets that it has lost.
    pub fn bytes(&self) -> u64 {
        self.state.bytes.load(Ordering::Relaxed)
    }

    /// Returns how long a packet of the first side would wait in the queue now.
    pub fn queue(&self) -> Duration {
        self.state.free_at.lock().unwrap()[0].saturating_duration_since(Instant::now())
    }

    pub fn set_cut(&self, is_cut: bool) {
        self.state.is_cut.store(is_cut, Ordering::Relaxed);
    }
}

impl WireState {
    /// Takes the packets of a side for one machine of the other side.
    fn take(&self, side: usize, to: usize, wire: &SyncSender<Packet>) {
        let (alias, to) = &self.sides[1 - side][to];
        alias.set_read_timeout(Some(LOOK_EVERY)).unwrap();
        let mut random = StdRng::seed_from_u64(u64::from(to.port()));
        let mut buffer = vec![0; 65_536];
        while !self.is_dropped.load(Ordering::Relaxed) {
            let Ok((length, sender)) = alias.recv_from(&mut buffer) else { continue };
            let Some(from) = self.sides[side].iter().position(|(_, own)| *own == sender) else { continue };
            if self.is_cut.load(Ordering::Relaxed) {
                continue;
            }
            let bytes = length as u64 + HEADER_BYTES;
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
            if random.random_range(0..100) < self.manners.lost_percent {
                continue;
            }
            let mut free_at = self.free_at.lock().unwrap();
            let time = Duration::from_micros(bytes * 1_000_000 / self.manners.bytes_per_second);
            free_at[side] = free_at[side].max(Instant::now()) + time;
            // A full link loses the packet.
            let _ = wire.try_send((free_at[side] + self.manners.delay, from, *to, buffer[..length].to_vec()));
        }
    }

    fn give(&self, side: usize, wire: &Receiver<Packet>) {
        for (due, from, to, packet) in wire.iter().take_while(|_| !self.is_dropped.load(Ordering::Relaxed)) {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            // The machine may not listen yet or any more.
            let _ = self.sides[side][from].0.send_to(&packet, to);
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.state.is_dropped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
