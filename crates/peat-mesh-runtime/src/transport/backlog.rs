//! Decides when a dialer may begin its handshake, and which dialers a busy node refuses. No I/O and no clock.
//!
//! A node that begins every handshake falls behind with its packets, until handshakes and connections time out. So a further
//! handshake begins only when the node has *caught up*: it has read all packets that arrived before it began the last one. That
//! adapts to any speed of CPU. A fixed number of handshakes would not, and silent dialers could use it up.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::slots::{HandshakeSource, HandshakeTable, TakenSlot};

/// Handshakes that run at the same time whether or not the node has caught up.
const UNPACED_COUNT_MAX: usize = 2;
/// Most dialers that wait.
const WAITING_COUNT_MAX: usize = 256;
/// Dialers that may wait for [`WAIT_MAX`], so that the nodes of a formation that starts do not refuse each other.
const PATIENT_COUNT_MAX: usize = 16;
/// Longest wait of a dialer.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Longest wait of the other dialers. After a second, a far one makes further attempts, which add to the load.
const CROWD_WAIT_MAX: Duration = Duration::from_millis(700);

/// The dialers whose handshake has not begun.
#[derive(Debug)]
pub(super) struct Backlog<D> {
    /// In the order of their turns. None is empty.
    sources: VecDeque<SourceQueue<D>>,
    has_caught_up: bool,
}

#[derive(Debug)]
struct SourceQueue<D> {
    source: HandshakeSource,
    /// With the time of their arrival, the oldest first.
    dialers: VecDeque<(Instant, D)>,
}

impl<D> SourceQueue<D> {
    fn longest_wait(&self, now: Instant) -> Duration {
        self.dialers.front().map_or(Duration::ZERO, |(since, _)| now.duration_since(*since))
    }
}

impl<D> Backlog<D> {
    pub(super) fn new() -> Self {
        Self { sources: VecDeque::new(), has_caught_up: false }
    }

    pub(super) fn len(&self) -> usize {
        self.sources.iter().map(|queue| queue.dialers.len()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// Adds a dialer. Call [`Backlog::refuse`] afterwards, which keeps the limit.
    pub(super) fn add(&mut self, now: Instant, source: HandshakeSource, dialer: D) {
        match self.sources.iter_mut().find(|queue| queue.source == source) {
            Some(queue) => queue.dialers.push_back((now, dialer)),
            None => self.sources.push_back(SourceQueue { source, dialers: [(now, dialer)].into() }),
        }
    }

    /// Returns whether dialers wait for [`Backlog::caught_up`].
    pub(super) fn needs_catch_up(&self) -> bool {
        !self.is_empty() && !self.has_caught_up
    }

    pub(super) fn caught_up(&mut self) {
        self.has_caught_up = true;
    }

    /// Returns the dialer that begins its handshake now, and its slot. Sources take turns. The newest dialer of a source comes
    /// first, because it has the most time left. Those of a flood keep their order: strangers return at once, and would always
    /// be newer than a member at their address.
    pub(super) fn admit<T>(
        &mut self,
        now: Instant,
        slots: &mut HandshakeTable<T>,
        stop: T,
    ) -> Option<(D, TakenSlot<T>)> {
        if slots.taken_count() >= UNPACED_COUNT_MAX && !self.has_caught_up {
            return None;
        }
        let mut queue = self.sources.pop_front()?;
        let index = if slots.is_flood(now, queue.source) { 0 } else { queue.dialers.len() - 1 };
        let admitted =
            slots.add(now, queue.source, stop).and_then(|slot| Some((queue.dialers.remove(index)?.1, slot)));
        self.has_caught_up &= admitted.is_none();
        if !queue.dialers.is_empty() {
            self.sources.push_back(queue);
        }
        admitted
    }

    /// Returns a dialer that cannot wait any longer. In a crowd, that is the oldest one of the source with the most.
    pub(super) fn refuse<T>(&mut self, now: Instant, slots: &HandshakeTable<T>) -> Option<D> {
        let count = self.len();
        let queues = || self.sources.iter().enumerate();
        let largest =
            queues().min_by_key(|(_, queue)| Reverse((queue.dialers.len(), queue.longest_wait(now))));
        let surplus = largest.filter(|(_, queue)| {
            count > WAITING_COUNT_MAX
                || count > PATIENT_COUNT_MAX
                    && queue.longest_wait(now) >= CROWD_WAIT_MAX
                    && !slots.is_flood(now, queue.source)
        });
        let (index, _) =
            surplus.or_else(|| queues().find(|(_, queue)| queue.longest_wait(now) >= WAIT_MAX))?;
        let (_, dialer) = self.sources[index].dialers.pop_front()?;
        if self.sources[index].dialers.is_empty() {
            self.sources.remove(index);
        }
        Some(dialer)
    }

    /// Removes all dialers.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = D> {
        self.sources.drain(..).flat_map(|queue| queue.dialers).map(|(_, dialer)| dialer)
    }
}

#[cfg(test)]
mod tests;
