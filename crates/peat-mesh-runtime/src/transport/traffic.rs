//! Counts the bytes of all connections with one leaf: for documents, and for files.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use iroh::endpoint::{Connection, WeakConnectionHandle};

/// UDP bytes that this node has sent and received.
type UdpBytes = [u64; 2];

/// The bytes since a leaf has connected. It keeps no connection open.
#[derive(Default)]
pub struct LeafTraffic(Mutex<CountedConnections>);

#[derive(Default)]
struct CountedConnections {
    ended: UdpBytes,
    /// Each with its bytes at its end.
    open: Vec<(WeakConnectionHandle, BoxFuture<'static, UdpBytes>)>,
}

fn sum(one: UdpBytes, other: UdpBytes) -> UdpBytes {
    [one[0] + other[0], one[1] + other[1]]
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
        let end = handle
            .closed()
            .map(|end| end.map_or([0; 2], |it| [it.stats.udp_tx.bytes, it.stats.udp_rx.bytes]));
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
        let counted = self.counted();
        let open = counted.open.iter().filter_map(|(handle, _)| Some(handle.upgrade()?.stats()));
        open.map(|stats| [stats.udp_tx.bytes, stats.udp_rx.bytes]).fold(counted.ended, sum)
    }
}

impl fmt::Debug for LeafTraffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeafTraffic").finish_non_exhaustive()
    }
}
