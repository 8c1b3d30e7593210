//! Repairs corrupt blobs with data from peers.
//!
//! A repair stores the blob a second time, like an upload. The intact parts come from this node's disk, the others from
//! peers. The corrupt blob stays until the new copy is complete. If its file is missing, the blob is deleted and fetched.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use peat_mesh_core::EndpointId;
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::Fetcher;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::chunks::{self, GROUP_CHUNKS};
use crate::blobs::files::{ALPN, Download};
use crate::blobs::find::{Availability, HOPS_COUNT_MAX};
use crate::blobs::throttle::Paced;
use crate::patience::{LinkProgress, unless_stalled};

/// How long a repair waits for a peer that sends nothing.
const PIECE: Duration = Duration::from_secs(30);
/// Pieces that wait to be stored. Holds at least one group.
const PIECES_COUNT_MAX: usize = 64;
const GROUP_BYTES: u64 = GROUP_CHUNKS * 1024;

/// Where a repair sends the content.
type RepairedContent = mpsc::Sender<io::Result<Bytes>>;

impl Fetcher {
    /// Repairs a corrupt blob. Looks for corruption from the byte at `position` on.
    pub(in crate::blobs) async fn repair(&self, hash: BlobHash, position: u64) -> Result<(), String> {
        let lock = self.stored.lock(hash);
        let _locked = lock.lock().await;
        if !self.stored.corruption.repair_started(hash) {
            // Another task has repaired or deleted it.
            return Ok(());
        }
        let repaired = self.try_repair(hash, position).await;
        match &repaired {
            Ok(0) => info!(%hash, "Blob is readable again"),
            Ok(received_bytes) => {
                self.repaired.fetch_add(1, Ordering::Relaxed);
                info!(%hash, received_bytes, "Corrupt blob repaired with data from peers");
            }
            Err(reason) => {
                self.stored.corruption.repair_failed(hash);
                warn!(
                    %hash,
                    "Cannot repair corrupt blob: {reason}. The next read tries again; DELETE removes the blob"
                );
                return Err(reason.clone());
            }
        }
        self.stored.corruption.forget(hash);
        Ok(())
    }

    /// Returns how many bytes came from peers.
    async fn try_repair(&self, hash: BlobHash, position: u64) -> Result<u64, String> {
        let text = |error: BlobError| error.to_string();
        let size = self.stored.whole(hash).await.map_err(text)?.ok_or("the blob was deleted")?;
        let Some(mut missing) = self.first_corrupt(hash, position, size).await else { return Ok(0) };
        let in_use = || Err("the blob is replaced when its open downloads end".to_owned());
        if self.stored.corruption.was_replaced(hash) {
            return in_use();
        }
        // A peer must have what is missing before anything is written or deleted.
        let (content, _proof) = mpsc::channel(PIECES_COUNT_MAX);
        self.receive(hash, &mut missing, &content).await?;
        if self.stored.files.is_lost(hash, size).await {
            self.stored.untag(hash).await.map_err(text)?;
            self.stored.collector.collect().await.map_err(text)?;
            self.request(hash).await.map_err(text)?;
            return Err("its file is missing, fetching the blob again from a peer".to_owned());
        }
        let received_bytes = self.store_again(hash, size).await?;
        self.stored.corruption.replaced(hash);
        match self.first_corrupt(hash, position, size).await {
            None => Ok(received_bytes),
            Some(_) => in_use(),
        }
    }

    /// Returns the first corrupt group at or after `position`.
    async fn first_corrupt(&self, hash: BlobHash, position: u64, size: u64) -> Option<Range<u64>> {
        let mut position = position / GROUP_BYTES * GROUP_BYTES;
        let mut pieces = self.stored.pieces(hash, position..size);
        while let Some(Ok(piece)) = pieces.next().await {
            position += piece.len() as u64;
        }
        (position < size).then(|| position..size.min(position + GROUP_BYTES))
    }

    /// Stores a blob a second time. Returns how many bytes came from peers.
    async fn store_again(&self, hash: BlobHash, size: u64) -> Result<u64, String> {
        let (content, pieces) = mpsc::channel(PIECES_COUNT_MAX);
        let reading = async {
            let read = self.intact(hash, size, &content).await;
            if let Err(reason) = &read {
                // Ends the upload. It may have ended already.
                let _ = content.send(Err(io::Error::other(reason.clone()))).await;
            }
            drop(content);
            read
        };
        // The new copy replaces the old one, so the limit for all blobs counts only one of them.
        self.stored.space.gone(hash);
        let (read, stored) = tokio::join!(reading, self.stored.add(pieces, Some(size)));
        match stored {
            Ok(_) => read,
            Err(error) => {
                self.stored.space.keep(hash, size);
                Err(if let BlobError::Source(reason) = error { reason } else { error.to_string() })
            }
        }
    }

    /// Sends the intact content of a blob: what this node can read, and the rest from peers. Returns how many bytes came from
    /// peers.
    async fn intact(&self, hash: BlobHash, size: u64, to: &RepairedContent) -> Result<u64, String> {
        let (mut position, mut received_bytes) = (0, 0);
        // Doubles with each part in a row that is corrupt, so that a truncated file takes few requests.
        let mut part_bytes = GROUP_BYTES;
        loop {
            let mut pieces = self.stored.pieces(hash, position..size);
            while let Some(Ok(piece)) = pieces.next().await {
                position += piece.len() as u64;
                part_bytes = GROUP_BYTES;
                self.pass_on(hash, piece, to).await?;
            }
            if position >= size {
                return Ok(received_bytes);
            }
            let mut missing = position..size.min(position + part_bytes);
            received_bytes += missing.end - missing.start;
            position = missing.end;
            part_bytes *= 2;
            self.receive(hash, &mut missing, to).await?;
        }
    }

    async fn pass_on(&self, hash: BlobHash, piece: Bytes, to: &RepairedContent) -> Result<(), String> {
        if !self.stored.corruption.is_known(hash) {
            return Err("the blob was deleted".to_owned());
        }
        to.send(Ok(piece)).await.map_err(|_| "the blob cannot be stored again".to_owned())
    }

    /// Gets a part of a blob from the first peers that can prove its content. `missing` shrinks with each piece.
    async fn receive(
        &self,
        hash: BlobHash,
        missing: &mut Range<u64>,
        to: &RepairedContent,
    ) -> Result<(), String> {
        let mut reason = "no connected peer has the complete blob".to_owned();
        for hops in [0, HOPS_COUNT_MAX] {
            if to.is_closed() {
                break;
            }
            let mut asked = self.providers.ask_all(hash, hops, &BTreeSet::new());
            while let Some((peer, found)) = asked.next().await {
                if !found.is_ok_and(|found| found.answer.has == Availability::Whole) {
                    continue;
                }
                match self.receive_from(peer, hash, missing, to).await {
                    Ok(()) => return Ok(()),
                    Err(error) => reason = format!("{} did not send the data: {error}", peer.short()),
                }
            }
        }
        Err(reason)
    }

    async fn receive_from(
        &self,
        peer: EndpointId,
        hash: BlobHash,
        missing: &mut Range<u64>,
        to: &RepairedContent,
    ) -> Result<(), String> {
        let (connection, send, stream) = self.providers.stream(peer, ALPN).await?;
        let recv = Paced { stream, pace: Arc::clone(&self.throttle), held: Arc::default() };
        let link = || LinkProgress::received(&connection);
        let asking = Download::start((send, recv), hash, chunks::of_bytes(missing.clone()));
        let mut download = unless_stalled(PIECE, link, asking).await.ok_or("it sent nothing")??;
        while let Some(piece) =
            unless_stalled(PIECE, link, download.next()).await.ok_or("it stopped sending")??
        {
            let Some((offset, bytes)) = piece.data() else { continue };
            if offset != missing.start {
                return Err("it left out a part".to_owned());
            }
            missing.start += bytes.len() as u64;
            self.pass_on(hash, bytes.clone(), to).await?;
        }
        if missing.is_empty() { Ok(()) } else { Err("it sent only a part".to_owned()) }
    }
}
