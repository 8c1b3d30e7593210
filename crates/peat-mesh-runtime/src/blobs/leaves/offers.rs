//! The messages with which a leaf offers its blobs to a hub. They use the connections of `find`.
//!
//! ```text
//! offer: | 34 zeros | 6 | hash: 32 bytes, size: u64, was delivered: 1 byte … |
//! reply: | 9 | run: u64 | answer: 1 byte … |
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use iroh::endpoint::{RecvStream, SendStream};
use peat_mesh_core::EndpointId;

use crate::blobs::api::BlobHash;
use crate::blobs::find::{ProviderQuery, QueryPurpose};
use crate::blobs::providers::ProviderConnections;

/// Most blobs in one offer.
pub(in crate::blobs) const OFFERED_COUNT_MAX: usize = 256;
/// How long either end waits without progress during an offer, for which the hub reads and syncs its store.
pub(in crate::blobs) const OFFER_WITHIN: Duration = Duration::from_secs(60);
const ENTRY_BYTES: usize = 41;
/// The first byte of a reply.
const REPLY: u8 = 9;

/// A blob that a leaf has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::blobs) struct OfferedBlob {
    pub(in crate::blobs) hash: BlobHash,
    /// In bytes. The hub uses it only to refuse a blob that does not fit.
    pub(in crate::blobs) size: u64,
    /// Whether a hub has confirmed it before.
    pub(in crate::blobs) is_delivered: bool,
}

/// What a hub says about an offered blob. Leaves store these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::blobs) enum HubAnswer {
    OnDisk = 1,
    /// The hub fetches the blob, or does so after a later offer.
    Wanted = 2,
    /// No document of the hub references the blob.
    Unwanted = 3,
    /// The hub wants the blob, but has no space for it, or pauses after its transfer or repair has failed.
    CannotStore = 4,
    /// The blob was delivered before, and the hub expects to get it from a peer.
    Elsewhere = 5,
}

impl HubAnswer {
    pub(in crate::blobs) const ALL: [Self; 5] =
        [Self::OnDisk, Self::Wanted, Self::Unwanted, Self::CannotStore, Self::Elsewhere];

    pub(in crate::blobs) fn read(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|answer| *answer as u8 == code)
    }
}

/// The reply to an offer.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::blobs) struct OfferReply {
    /// A random number that changes with each start of the hub, because its disk may be new or restored then. A leaf
    /// prefers the run of its session, which needs no connection for files. A leaf of 0.7 stops offering if this number is 0.
    pub(in crate::blobs) run: u64,
    /// In the order of the offer.
    pub(in crate::blobs) answers: Vec<HubAnswer>,
}

impl OfferReply {
    pub(in crate::blobs) fn bytes(&self) -> Vec<u8> {
        let answers = self.answers.iter().map(|answer| *answer as u8);
        [REPLY].into_iter().chain(self.run.to_be_bytes()).chain(answers).collect()
    }

    fn read(bytes: &[u8], count: usize) -> Option<Self> {
        let (run, codes) = bytes.strip_prefix(&[REPLY])?.split_first_chunk()?;
        let answers = codes.iter().copied().map(HubAnswer::read).collect::<Option<Vec<_>>>()?;
        (answers.len() == count).then_some(Self { run: u64::from_be_bytes(*run), answers })
    }
}

/// Reads the list of an offer. Returns `None` if it is invalid.
pub(in crate::blobs) async fn read(recv: &mut RecvStream) -> Option<Vec<OfferedBlob>> {
    let bytes = recv.read_to_end(OFFERED_COUNT_MAX * ENTRY_BYTES).await.ok()?;
    let (entries, rest) = bytes.as_chunks::<ENTRY_BYTES>();
    let blobs = entries.iter().map(|[head @ .., flag]| {
        Some(OfferedBlob {
            hash: BlobHash(*head.first_chunk()?),
            size: u64::from_be_bytes(*head.last_chunk()?),
            is_delivered: *flag == 1,
        })
    });
    if rest.is_empty() { blobs.collect() } else { None }
}

impl ProviderConnections {
    /// Offers blobs to a hub.
    pub(in crate::blobs) async fn offer(
        &self,
        hub: EndpointId,
        blobs: &[OfferedBlob],
    ) -> Result<OfferReply, String> {
        let mut bytes = ProviderQuery {
            hash: BlobHash([0; 32]),
            hops: 0,
            tried: BTreeSet::new(),
            purpose: QueryPurpose::Offer,
        }
        .bytes();
        for blob in blobs {
            bytes.extend(blob.hash.0);
            bytes.extend(blob.size.to_be_bytes());
            bytes.push(blob.is_delivered.into());
        }
        let asking = |mut send: SendStream, mut recv: RecvStream| async move {
            // A failure here also ends the read below.
            let _ = send.write_all(&bytes).await;
            let _ = send.finish();
            // Each reply is shorter than its offer.
            let reply = recv.read_to_end(bytes.len()).await.map_err(|error| error.to_string())?;
            OfferReply::read(&reply, blobs.len()).ok_or_else(|| "no valid reply".to_owned())
        };
        self.query(hub, OFFER_WITHIN, asking).await
    }
}
