//! The memory for request bodies and large messages of WebSockets, which clients share like [permits](super::limiter).
//!
//! When all of it is in use, the client that holds the most loses bodies that are still arriving. Complete bodies cannot be lost,
//! so a reserve lets the other clients pass them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::{Body, Bytes};
use futures_util::StreamExt;
use tokio::sync::oneshot;

use crate::error::ApiError;

/// Memory for all request bodies whose documents are not written yet, in bytes.
pub(crate) const BODIES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Further memory for clients that hold less than another one, in bytes.
const RESERVE_BYTES: usize = 8 * 1024 * 1024;
/// A larger body gets room for its limit at once, in bytes. Doubling would leave copies behind.
const DOUBLING_BYTES_MAX: usize = 4 * 1024 * 1024;
pub(crate) const BUSY: ApiError = ApiError::Busy { what: "request bodies" };

/// The request bodies in memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bodies(Arc<Mutex<BodyTable>>);

#[derive(Debug, Default)]
struct BodyTable {
    bytes: usize,
    last_number: u64,
    held: BTreeMap<u64, HeldBody>,
}

#[derive(Debug)]
struct HeldBody {
    client: String,
    bytes: usize,
    /// Closed when the body is complete. Dropping it ends the read.
    reader: oneshot::Sender<()>,
}

impl BodyTable {
    /// Adds bytes to a body; `None` if there is no room for its client.
    fn grow(&mut self, number: u64, bytes: usize) -> Option<()> {
        while self.bytes + bytes > BODIES_BYTES_MAX {
            let mut shares: HashMap<&str, usize> = HashMap::new();
            self.held.values().for_each(|held| *shares.entry(&held.client).or_default() += held.bytes);
            let own = shares[&*self.held.get(&number)?.client] + bytes;
            let (most, _) =
                shares.into_iter().filter(|(_, share)| *share > own).max_by_key(|(_, share)| *share)?;
            let can_lose =
                |held: &HeldBody| held.client == most && held.bytes > 0 && !held.reader.is_closed();
            match self.held.iter().rfind(|(_, held)| can_lose(held)) {
                Some((&newest, _)) => self.remove(newest),
                None if self.bytes + bytes <= BODIES_BYTES_MAX + RESERVE_BYTES => break,
                None => return None,
            }
        }
        self.held.get_mut(&number)?.bytes += bytes;
        self.bytes += bytes;
        Some(())
    }

    fn remove(&mut self, number: u64) {
        self.bytes -= self.held.remove(&number).map_or(0, |held| held.bytes);
    }
}

impl Bodies {
    fn table(&self) -> MutexGuard<'_, BodyTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a body. Counts the bytes that have arrived, not the announced length, so that many slow clients use little memory.
    pub(crate) async fn read(
        &self,
        client: &str,
        body: Body,
        bytes_max: usize,
    ) -> Result<(Bytes, BodyMemory), ApiError> {
        let (mut pieces, mut arriving) = (body.into_data_stream(), self.begin(client));
        loop {
            let piece = tokio::select! {
                biased;
                piece = pieces.next() => piece,
                () = arriving.lost() => return Err(BUSY),
            };
            let Some(piece) = piece else { return Ok(arriving.finish()) };
            let piece = piece.map_err(|error| ApiError::BodyBroke(error.to_string()))?;
            let text = &mut arriving.text;
            if piece.len() > bytes_max - text.len() {
                return Err(ApiError::TooLarge);
            }
            if text.len() > DOUBLING_BYTES_MAX {
                text.reserve_exact(bytes_max.min(BODIES_BYTES_MAX).saturating_sub(text.len()));
            }
            arriving.add(&piece)?;
        }
    }

    /// Begins an empty body.
    pub(crate) fn begin(&self, client: &str) -> ArrivingBody {
        let (reader, lost) = oneshot::channel();
        let mut table = self.table();
        table.last_number += 1;
        let number = table.last_number;
        table.held.insert(number, HeldBody { client: client.to_owned(), bytes: 0, reader });
        ArrivingBody { text: Vec::new(), memory: BodyMemory { bodies: self.clone(), number }, lost }
    }

    /// Returns how much memory a client holds.
    pub(crate) fn bytes_of(&self, client: &str) -> usize {
        self.table().held.values().filter(|held| held.client == client).map(|held| held.bytes).sum()
    }

    #[cfg(test)]
    pub(crate) fn used_bytes(&self) -> usize {
        self.table().bytes
    }
}

/// A body that is not complete, so another client can get its memory.
#[derive(Debug)]
pub(crate) struct ArrivingBody {
    text: Vec<u8>,
    memory: BodyMemory,
    lost: oneshot::Receiver<()>,
}

impl ArrivingBody {
    pub(crate) fn add(&mut self, piece: &[u8]) -> Result<(), ApiError> {
        self.memory.grow(piece.len())?;
        self.text.extend_from_slice(piece);
        Ok(())
    }

    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }

    /// Waits until another client has got the memory. Then the body must be dropped. Cancel safe.
    pub(crate) async fn lost(&mut self) {
        // The sender is only ever dropped.
        let _ = (&mut self.lost).await;
    }

    pub(crate) fn finish(self) -> (Bytes, BodyMemory) {
        (self.text.into(), self.memory)
    }
}

/// The memory of one body, which is free when this is dropped.
#[derive(Debug)]
pub(crate) struct BodyMemory {
    bodies: Bodies,
    number: u64,
}

impl BodyMemory {
    /// Counts more bytes for the body, such as those of its parsed form.
    pub(crate) fn grow(&self, bytes: usize) -> Result<(), ApiError> {
        self.bodies.table().grow(self.number, bytes).ok_or(BUSY)
    }
}

impl Drop for BodyMemory {
    fn drop(&mut self) {
        self.bodies.table().remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};

    use super::*;

    #[tokio::test]
    async fn client_with_all_memory_holds_up_only_itself() {
        let bodies = Bodies::default();
        let read = |client, bytes| bodies.read(client, vec![0_u8; bytes].into(), usize::MAX);
        let endless =
            stream::iter([std::io::Result::Ok(vec![0_u8; BODIES_BYTES_MAX])]).chain(stream::pending());
        let mut slow = Box::pin(bodies.read("greedy", Body::from_stream(endless), usize::MAX));
        assert!(slow.as_mut().now_or_never().is_none());
        assert!(read("greedy", 1).await.is_err() && read("other", 1).await.is_ok());
        assert!(matches!(slow.now_or_never(), Some(Err(ApiError::Busy { .. }))));

        let complete = read("greedy", BODIES_BYTES_MAX).await.unwrap();
        assert!(read("greedy", 1).await.is_err() && read("other", RESERVE_BYTES).await.is_ok());
        assert!(read("other", RESERVE_BYTES + 1).await.is_err());
        drop(complete);
        assert_eq!(bodies.used_bytes(), 0);
    }
}
