//! Lets uploads and fetches ask for space, and records the order of the blobs of a leaf. `gc/history.rs` and `uploads/eviction.rs`
//! make the space, and on a leaf also `safety/dropping.rs`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify, mpsc, oneshot};

use super::{StoredBlobs, tag};
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::quota::{Reservation, SpaceNeed};
use crate::patience::{LinkProgress, unless_stalled};

/// Prefix of the tags with a packed [`BlobArrival`].
pub(in crate::blobs) const ARRIVED: &str = "arrived:";
/// Prefix of the marks of dropped blobs. No policy fetches them again until their references change.
pub(in crate::blobs) const DROPPED: &str = "dropped:";
/// Most requests that wait for their turn.
const REQUESTS_COUNT_MAX: usize = 64;
/// Longest wait for the removal of abandoned uploads, or of the blobs of earlier versions.
const EVICT_WITHIN: Duration = Duration::from_secs(20);
/// Longest wait for a leaf to drop blobs, apart from round trips. It may have to dial a hub that is down, and then send a blob to
/// another one. It responds earlier if no hub does.
const DROP_WITHIN: Duration = Duration::from_secs(60);

/// The requests to a task that makes space, which answers with a `T`.
#[derive(Debug)]
pub(in crate::blobs) struct RoomRequests<T> {
    requests: mpsc::Sender<(SpaceNeed, oneshot::Sender<T>)>,
    pub(in crate::blobs) requested: Mutex<mpsc::Receiver<(SpaceNeed, oneshot::Sender<T>)>>,
}

impl<T> RoomRequests<T> {
    pub(super) fn new() -> Self {
        let (requests, requested) = mpsc::channel(REQUESTS_COUNT_MAX);
        Self { requests, requested: Mutex::new(requested) }
    }

    async fn ask(&self, need: SpaceNeed, base: Duration, rtt: impl Fn() -> Duration) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        let asking = async {
            self.requests.send((need, reply)).await.ok()?;
            answer.await.ok()
        };
        unless_stalled(base, || LinkProgress::unknown(rtt()), asking).await?
    }
}

/// What the removal of abandoned uploads has done for a need.
#[derive(Debug, Clone, Copy)]
pub(in crate::blobs) enum PartEviction {
    Enough,
    /// Nothing was removed.
    TooLittle {
        abandoned_bytes: u64,
    },
}

/// When and how a blob has come to this leaf. The default stands for one without a stored arrival.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::blobs) struct BlobArrival {
    /// Later blobs have greater numbers, whatever the clock says.
    pub(in crate::blobs) number: u64,
    pub(in crate::blobs) is_upload: bool,
}

impl BlobArrival {
    /// Returns `| number: u64, little endian | is upload | zeros |`.
    fn pack(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&self.number.to_le_bytes());
        bytes[8] = self.is_upload.into();
        bytes
    }

    pub(in crate::blobs) fn unpack(bytes: &[u8; 32]) -> Self {
        Self { number: u64::from_le_bytes(bytes.as_chunks().0[0]), is_upload: bytes[8] == 1 }
    }
}

#[derive(Debug)]
pub(in crate::blobs) struct LeafRoom {
    /// The answer says whether the space is free.
    pub(in crate::blobs) drops: RoomRequests<bool>,
    /// The same for uploads. Their client waits, so these wake a leaf that sleeps.
    pub(in crate::blobs) urgent_drops: RoomRequests<bool>,
    next_number: AtomicU64,
    pub(in crate::blobs) arrived: Notify,
    /// The last measured round-trip time to a hub, in milliseconds. A leaf that sleeps needs it before it connects.
    hub_rtt_ms: AtomicU64,
}

impl LeafRoom {
    pub(in crate::blobs) fn hub_round_trip(&self) -> Duration {
        Duration::from_millis(self.hub_rtt_ms.load(Ordering::Relaxed))
    }

    pub(in crate::blobs) fn set_hub_round_trip(&self, rtt: Duration) {
        self.hub_rtt_ms.store(rtt.as_millis() as u64, Ordering::Relaxed);
    }
}

impl StoredBlobs {
    /// Lets this leaf drop blobs when it runs out of space.
    pub(in crate::blobs) async fn allow_drops(&self) {
        // Without the tags, only the order of the drops is wrong.
        let tags = self.files.tags(ARRIVED).await.unwrap_or_default();
        let last = tags.iter().map(|(_, bytes)| BlobArrival::unpack(bytes).number).max().unwrap_or(0);
        self.room.get_or_init(|| LeafRoom {
            drops: RoomRequests::new(),
            urgent_drops: RoomRequests::new(),
            next_number: AtomicU64::new(last + 1),
            arrived: Notify::new(),
            hub_rtt_ms: AtomicU64::new(0),
        });
    }

    /// Grows a reservation, and makes space for that if necessary.
    pub(in crate::blobs) async fn claim_space(
        &self,
        reservation: &mut Reservation,
        need: SpaceNeed,
    ) -> Result<(), BlobError> {
        self.files.guard.known()?;
        loop {
            match reservation.grow(need) {
                Err(_) if self.make_room(need, true).await => {}
                grown => return grown,
            }
        }
    }

    /// Deletes blobs of earlier versions for a need, unless it could not be met anyway: a file that can never fit must cost nobody a
    /// version.
    pub(in crate::blobs) async fn delete_earlier_for(&self, need: SpaceNeed) {
        let (earlier_bytes, lacking_bytes) = (self.space.earlier().bytes(), self.space.lacking_bytes(need));
        let blob_bytes = if self.room.get().is_some() { self.space.taken_bytes() } else { earlier_bytes };
        if earlier_bytes > 0 && (1..=blob_bytes + self.space.upload_bytes()).contains(&lacking_bytes) {
            self.earlier_room.ask(need, EVICT_WITHIN, || Duration::ZERO).await;
        }
    }

    /// Deletes blobs of earlier versions, and then abandoned uploads. A leaf drops blobs for what these cannot free. Returns whether that
    /// was enough.
    pub(in crate::blobs) async fn make_room(&self, need: SpaceNeed, is_upload: bool) -> bool {
        self.delete_earlier_for(need).await;
        while let Some(eviction) = self.part_room.ask(need, EVICT_WITHIN, || Duration::ZERO).await {
            let PartEviction::TooLittle { abandoned_bytes } = eviction else { return true };
            let Some(room) = self.room.get() else { break };
            let drops = if is_upload { &room.urgent_drops } else { &room.drops };
            if drops.ask(need.less(abandoned_bytes), DROP_WITHIN, || room.hub_round_trip()).await
                != Some(true)
            {
                break;
            }
        }
        false
    }

    pub(super) async fn note_arrival(&self, hash: BlobHash, is_upload: bool) -> Result<(), BlobError> {
        let Some(room) = self.room.get() else { return Ok(()) };
        let arrival = BlobArrival { number: room.next_number.fetch_add(1, Ordering::Relaxed), is_upload };
        self.files.set_tag(&tag(ARRIVED, hash), arrival.pack()).await?;
        room.arrived.notify_one();
        self.unmark(DROPPED, hash).await
    }

    pub(in crate::blobs) async fn is_dropped(&self, hash: BlobHash) -> Result<bool, BlobError> {
        Ok(self.room.get().is_some() && self.has_tag(DROPPED, hash).await?)
    }
}
