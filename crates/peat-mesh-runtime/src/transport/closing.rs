//! Closes the endpoint, so that the next node of this process can bind the same port.
//!
//! iroh releases its sockets when its tasks have ended, and nobody has the endpoint or a connection any more. Its `close` first waits
//! for each connection, and cannot be cut short: once it has begun, dropping the endpoint no longer ends the tasks.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use iroh::Endpoint;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{Dispatch, Level};

use super::Transport;
use super::congestion::Attempt;

/// Longest wait until the endpoint has closed. QUIC waits for three probe timeouts of a silent peer, but at most for a minute.
const CLOSE_MAX: Duration = Duration::from_secs(65);
/// Longest wait until the other parts of the node have dropped the endpoint and their connections.
pub(crate) const RELEASE_MAX: Duration = Duration::from_secs(4);
/// Pause between two checks in this time.
const CHECK_EVERY: Duration = Duration::from_millis(5);
/// Time for the packets that close the connections of an endpoint that is replaced.
pub(super) const LAST_PACKETS: Duration = Duration::from_millis(200);

/// The attempts to connect to far peers, for as long as QUIC has their connections.
///
/// If nobody answers, that is nine initial round-trip times after the attempt has ended: 22.5 s at a leaf.
#[derive(Debug, Default)]
pub(super) struct FarAttempts(Mutex<Vec<Weak<Attempt>>>);

impl FarAttempts {
    pub(super) fn add(&self, attempt: &Arc<Attempt>) {
        self.unanswered().push(Arc::downgrade(attempt));
    }

    fn unanswered(&self) -> MutexGuard<'_, Vec<Weak<Attempt>>> {
        let mut attempts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        attempts.retain(|attempt| attempt.upgrade().is_some_and(|attempt| !attempt.is_answered()));
        attempts
    }
}

/// An endpoint that ends when it is dropped, without waiting for its connections.
#[derive(Debug)]
pub(super) struct Abortable(Option<Endpoint>);

impl Abortable {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self(Some(endpoint))
    }

    /// Returns `None` only during the drop.
    pub(super) fn get(&self) -> Option<&Endpoint> {
        self.0.as_ref()
    }
}

impl Drop for Abortable {
    fn drop(&mut self) {
        drop_endpoint(self.0.take(), true);
    }
}

impl Transport {
    /// Ends all tasks, and waits until a fixed port is free. Drops `parted` after `confirming` at the latest, which is the time for the
    /// last packets.
    pub(super) async fn close_endpoint(self, confirming: Duration, parted: mpsc::Sender<()>) {
        let Self { shared, mut tasks, cancel, bound, has_fixed_port, .. } = self;
        cancel.cancel();
        let must_abort = !shared.far_attempts.unanswered().is_empty();
        if let Some(endpoint) = shared.endpoint.now().filter(|_| !must_abort) {
            let mut closing = pin!(endpoint.close());
            let is_closed = timeout(confirming, &mut closing).await.is_ok();
            drop(parted);
            if !is_closed {
                let _ = timeout(CLOSE_MAX, closing).await;
            }
        } else {
            sleep(confirming).await;
            drop(parted);
        }
        tasks.shutdown().await;
        // An aborted task leaves its connection in the table, which the handles of the node keep.
        shared.live.connections().into_iter().for_each(|(conn, _)| shared.live.remove(conn));
        let deadline = Instant::now() + RELEASE_MAX;
        poll_until(deadline, || !must_abort || Arc::strong_count(&shared) == 1).await;
        drop_endpoint(shared, must_abort);
        if has_fixed_port {
            until_free(&bound, deadline).await;
        }
    }
}

/// Closes an endpoint without connections that nobody else keeps, and waits until a fixed port is free.
pub(super) async fn release(endpoint: Endpoint, attempts: &FarAttempts, has_fixed_port: bool) {
    let (bound, deadline) = (endpoint.bound_sockets(), Instant::now() + RELEASE_MAX);
    let must_abort = !attempts.unanswered().is_empty();
    if must_abort {
        sleep(LAST_PACKETS).await;
    } else {
        let _ = timeout_at(deadline, endpoint.close()).await;
    }
    drop_endpoint(endpoint, must_abort);
    if has_fixed_port {
        until_free(&bound, deadline).await;
    }
}

/// Waits until the UDP ports of a dropped endpoint are free. QUIC closes its sockets in another task, and does not tell when.
pub(crate) async fn until_free(bound: &[SocketAddr], deadline: Instant) {
    poll_until(deadline, || !bound.iter().any(is_in_use)).await;
}

fn drop_endpoint<T>(owner: T, is_open: bool) {
    if is_open && tracing::enabled!(target: "iroh::socket", Level::ERROR) {
        // A drop is the only way to abort the endpoint, and iroh logs it as a mistake.
        tracing::dispatcher::with_default(&Dispatch::none(), || drop(owner));
    }
}

fn is_in_use(address: &SocketAddr) -> bool {
    UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

async fn poll_until(deadline: Instant, condition: impl Fn() -> bool) {
    while !condition() && Instant::now() < deadline {
        sleep(CHECK_EVERY).await;
    }
}
