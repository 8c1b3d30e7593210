//! Downloads one part of a blob from one provider. Each piece is verified against the hash and stored at once.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use iroh::endpoint::Connection;
use peat_mesh_core::EndpointId;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Fetcher;
use super::plan::{PartEnd, PartFlow, PartId};
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::files::{ALPN, Download};
use crate::blobs::quota::LOOK_EVERY_BYTES;
use crate::blobs::throttle::{Paced, Throttled};
use crate::patience::{LinkProgress, StallTimer};

/// Progress is reported after this many bytes, or after [`TELL_EVERY`], whichever comes first.
const TELL_EVERY_BYTES: u64 = 256 * 1024;
/// See [`TELL_EVERY_BYTES`].
const TELL_EVERY: Duration = Duration::from_millis(500);
/// How often a request looks whether its connection receives data. The plan reads the result once per second.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// How a request ended.
#[derive(Debug)]
pub(super) enum PartOutcome {
    /// The part has arrived.
    All,
    /// The provider or the connection failed, for this reason.
    Broken(String),
    /// This node could not store the part.
    Failed(BlobError),
}

/// The result of a request.
#[derive(Debug)]
pub(super) struct PartDone {
    pub(super) part: PartId,
    pub(super) provider: EndpointId,
    pub(super) outcome: PartOutcome,
    pub(super) bytes: u64,
    pub(super) took: Duration,
}

/// Progress of a request.
#[derive(Debug)]
pub(super) struct PartProgress {
    pub(super) part: PartId,
    pub(super) provider: EndpointId,
    /// Bytes of the part that have arrived in total.
    pub(super) bytes: u64,
    /// Bytes since the last report.
    pub(super) more: u64,
}

/// A request for one part.
#[derive(Debug)]
pub(super) struct PartRequest {
    pub(super) hash: BlobHash,
    pub(super) part: PartId,
    pub(super) provider: EndpointId,
    pub(super) chunks: Range<u64>,
    pub(super) end: PartEnd,
    pub(super) held: Throttled,
    pub(super) flow: PartFlow,
}

/// Counts received bytes and reports them to the fetch.
struct PartMeter<'a> {
    request: &'a PartRequest,
    fetcher: &'a Fetcher,
    /// Set whenever verified data arrives.
    has_data: &'a AtomicBool,
    came: mpsc::Sender<PartProgress>,
    bytes: u64,
    reported: u64,
    reported_at: Instant,
    looked_at: u64,
}

impl PartRequest {
    pub(super) async fn run(self, fetcher: Arc<Fetcher>, came: mpsc::Sender<PartProgress>) -> PartDone {
        let start = Instant::now();
        let has_data = AtomicBool::new(false);
        let mut progress = PartMeter {
            request: &self,
            fetcher: &fetcher,
            has_data: &has_data,
            came,
            bytes: 0,
            reported: 0,
            reported_at: start,
            looked_at: 0,
        };
        let opened = OnceLock::new();
        let outcome = tokio::select! {
            outcome = self.ask(&mut progress, &opened) => outcome.unwrap_or_else(PartOutcome::Failed),
            never = self.watch_link(&fetcher, &opened, &has_data) => match never {},
        };
        progress.tell().await;
        let bytes = progress.bytes;
        let Self { part, provider, .. } = self;
        PartDone { part, provider, outcome, bytes, took: start.elapsed() }
    }

    /// Keeps [`PartRequest::flow`] up to date.
    async fn watch_link(
        &self,
        fetcher: &Fetcher,
        opened: &OnceLock<Connection>,
        has_data: &AtomicBool,
    ) -> Infallible {
        // The plan has the limits for a LAN, so this timer only adds the round trips.
        let mut timer = StallTimer::start(Duration::ZERO);
        let mut data_at = Instant::now();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if has_data.swap(false, Ordering::Relaxed) {
                data_at = Instant::now();
            }
            let link = match opened.get() {
                Some(connection) => LinkProgress::received(connection),
                None => LinkProgress::unknown(fetcher.providers.round_trip(self.provider)),
            };
            if timer.time_left(link.until_overdue(data_at.elapsed())).is_some() {
                self.flow.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Downloads the part, and puts its connection into `opened`.
    async fn ask(
        &self,
        progress: &mut PartMeter<'_>,
        opened: &OnceLock<Connection>,
    ) -> Result<PartOutcome, BlobError> {
        let fetcher = progress.fetcher;
        fetcher.stored.space.check(0)?;
        let opening = async {
            // The stream may have to wait until those of other parts have ended, so the connection is watched before that.
            let connection = fetcher.providers.connection_to(self.provider).await?;
            opened.get_or_init(|| connection);
            fetcher.providers.stream(self.provider, ALPN).await
        };
        let (connection, send, stream) = match opening.await {
            Ok(opened) => opened,
            Err(reason) => return Ok(PartOutcome::Broken(reason)),
        };
        let broken = |error: String| {
            let reason = connection.close_reason().map(|reason| reason.to_string());
            PartOutcome::Broken(reason.unwrap_or(error))
        };
        let recv = Paced { stream, pace: Arc::clone(&fetcher.throttle), held: Arc::clone(&self.held) };
        let mut download = match Download::start((send, recv), self.hash, self.chunks.clone()).await {
            Ok(download) => download,
            Err(error) => return Ok(broken(error)),
        };
        let mut import = fetcher.stored.files.import(self.hash, download.size).await?;
        let outcome = loop {
            let piece = match download.next().await {
                Ok(Some(piece)) => piece,
                Ok(None) => break PartOutcome::All,
                Err(error) => break broken(error),
            };
            if let Some((offset, bytes)) = piece.data() {
                if offset / 1024 >= self.end.load(Ordering::Relaxed) {
                    // Another provider has taken over the rest.
                    break PartOutcome::All;
                }
                progress.more(bytes.len() as u64).await?;
            }
            if !import.write(piece).await {
                break PartOutcome::All;
            }
        };
        match import.finish().await {
            Err(error) if !matches!(outcome, PartOutcome::Broken(_)) => {
                fetcher.stored.space.check(0)?;
                Err(error)
            }
            // An invalid piece makes the import fail too, but that is the fault of the provider.
            _ => Ok(outcome),
        }
    }
}

impl PartMeter<'_> {
    async fn more(&mut self, bytes: u64) -> Result<(), BlobError> {
        self.bytes += bytes;
        self.has_data.store(true, Ordering::Relaxed);
        if self.bytes >= self.looked_at + LOOK_EVERY_BYTES {
            self.looked_at = self.bytes;
            self.fetcher.stored.space.check(0)?;
        }
        if self.bytes >= self.reported + TELL_EVERY_BYTES || self.reported_at.elapsed() >= TELL_EVERY {
            self.tell().await;
        }
        Ok(())
    }

    async fn tell(&mut self) {
        let more = self.bytes - self.reported;
        if more > 0 {
            self.reported = self.bytes;
            self.reported_at = Instant::now();
            self.fetcher.received_bytes.fetch_add(more, Ordering::Relaxed);
            let PartRequest { part, provider, .. } = *self.request;
            // The fetch may have ended.
            let _ = self.came.send(PartProgress { part, provider, bytes: self.bytes, more }).await;
        }
    }
}
