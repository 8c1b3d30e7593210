//! Counts the datagrams of all connections between a leaf and its hubs: for documents, and for files.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use iroh::endpoint::{Connection, ConnectionStats, WeakConnectionHandle};

/// A number of UDP datagrams, and the size of their payload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Datagrams {
    pub(super) count: u64,
    pub(super) bytes: u64,
}

impl Datagrams {
    pub(super) fn since(self, earlier: Self) -> Self {
        Self {
            count: self.count.saturating_sub(earlier.count),
            bytes: self.bytes.saturating_sub(earlier.bytes),
        }
    }
}

/// What this node has sent and received.
type BothWays = [Datagrams; 2];

fn both_ways(stats: &ConnectionStats) -> BothWays {
    [&stats.udp_tx, &stats.udp_rx].map(|udp| Datagrams { count: udp.datagrams, bytes: udp.bytes })
}

/// The bytes since a leaf has connected. It keeps no connection open.
#[derive(Default)]
pub struct LeafTraffic(Mutex<CountedConnections>);

#[derive(Default)]
struct CountedConnections {
    ended: BothWays,
    /// Each with its bytes at its end.
    open: Vec<(WeakConnectionHandle, BoxFuture<'static, BothWays>)>,
}

fn sum(one: BothWays, other: BothWays) -> BothWays {
    [0, 1].map(|way| Datagrams {
        count: one[way].count + other[way].count,
        bytes: one[way].bytes + other[way].bytes,
    })
}

impl LeafTraffic {
    /// Returns the connections, after moving those that have ended into the sum.
    fn counted(&self) -> MutexGuard<'_, CountedConnections> {
        let mut counted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let CountedConnections { ended, open } = &mut *counted;
        open.retain_mut(|(_, end)| {
            // Otherwise, Tokio hides the result from a task that has polled many leaves.
            let bytes = tokio::task::unconstrained(end).now_or_never();
            *ended = sum(*ended, bytes.unwrap_or_default());
            bytes.is_none()
        });
        open.shrink_to_fit();
        counted
    }

    pub(super) fn add(&self, connection: &Connection) {
        let handle = connection.weak_handle();
        let end = handle.closed().map(|end| end.map(|it| both_ways(&it.stats)).unwrap_or_default());
        let end = end.boxed();
        self.counted().open.push((handle, end));
    }

    /// Frees the memory of the connections that have ended.
    pub(super) fn release(&self) {
        drop(self.counted());
    }

    /// Returns the bytes of all UDP datagrams that were sent and received.
    #[must_use]
    pub fn bytes(&self) -> [u64; 2] {
        self.datagrams().map(|datagrams| datagrams.bytes)
    }

    pub(super) fn datagrams(&self) -> BothWays {
        let counted = self.counted();
        let open = counted.open.iter().filter_map(|(handle, _)| Some(handle.upgrade()?.stats()));
        open.map(|stats| both_ways(&stats)).fold(counted.ended, sum)
    }
}

impl fmt::Debug for LeafTraffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeafTraffic").finish_non_exhaustive()
    }
}
