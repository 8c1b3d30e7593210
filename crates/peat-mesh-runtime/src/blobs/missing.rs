//! Finds the devices that have a file which this hub still waits for, so that the fleet view doesn't call them up to date.
//!
//! A file counts from the moment that its device brings a reference to it, or offers it. It stops counting when it has
//! arrived here or on another node that is not a leaf, or when no document references it anymore. It counts again if it turns
//! out to be corrupt here, and the hub then asks the device that sent it for a new offer.

use std::collections::BTreeMap;
use std::time::Duration;

use peat_mesh_core::sync::io::MissingFiles;
use peat_mesh_core::wire::LOST_FILES_COUNT_MAX;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::BlobStore;
use super::api::BlobHash;
use super::claims::digest;
use super::holders::{BlobKey, key};
use super::leaves::shares::{BlobAccount, account};
use crate::tasks::spawn_blocking;

/// How often the other hubs get news. Most uploads finish sooner, and then cause no report at all.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);
/// With very many missing files, the pause between two searches is this many times as long as a search.
const PAUSE_FACTOR: u32 = 20;

impl BlobStore {
    /// Returns the devices with a missing file. Returns `None` if this node has no devices, and right after its start, when
    /// it doesn't know yet.
    pub(crate) fn devices_with_missing_files(&self) -> Option<MissingFiles> {
        let claims = &self.references.claims;
        let members = claims.members()?;
        let is_leaf = |peer| members.invitation(peer).is_some_and(|record| record.rights().is_leaf());
        let is_missing = |hash: BlobHash| {
            self.fetcher.size_here(hash).is_none() && self.fetcher.holders.of(hash).is_none_or(is_leaf)
        };
        let devices = claims.awaited_devices(|hash| self.references.is_wanted(hash), is_missing)?;
        let lost = self.lost_files();
        let mut missing = MissingFiles::new();
        if devices.is_empty() && lost.is_empty() {
            return Some(missing);
        }
        for record in members.records() {
            let name = record.name();
            let keys = if lost.is_empty() { None } else { lost.get(&account(name)) };
            if keys.is_some() || devices.contains(&digest(name)) {
                missing.insert(name.clone(), keys.cloned().unwrap_or_default());
            }
        }
        Some(missing)
    }

    /// Returns the first corrupt blobs that documents reference, by the leaf that has sent them.
    fn lost_files(&self) -> BTreeMap<BlobAccount, Vec<BlobKey>> {
        let mut corrupt = self.stored.corruption.hashes();
        corrupt.sort_unstable();
        let mut lost = BTreeMap::<_, Vec<_>>::new();
        for hash in corrupt {
            let Some((leaf, _)) = self.stored.shares.charge(hash) else { continue };
            if lost.get(&leaf).is_none_or(|keys| keys.len() < LOST_FILES_COUNT_MAX)
                && self.references.unreferenced(&[hash]).is_ok_and(|found| found.is_empty())
            {
                lost.entry(leaf).or_default().push(key(hash));
            }
        }
        lost
    }

    /// Publishes [`BlobStore::devices_with_missing_files`] whenever it changes. Never returns.
    pub(crate) async fn publish_missing_files(self, devices: watch::Sender<Option<MissingFiles>>) {
        loop {
            let (this, begun) = (self.clone(), Instant::now());
            if let Ok(found) = spawn_blocking(move || this.devices_with_missing_files()).await
                && *devices.borrow() != found
            {
                devices.send_replace(found);
            }
            sleep(PUBLISH_EVERY.max(begun.elapsed() * PAUSE_FACTOR)).await;
        }
    }
}
