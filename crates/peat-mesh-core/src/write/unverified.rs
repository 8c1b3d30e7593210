//! Lets a device give up the purge markers that its hub cannot verify, so that they hold back no later write.
//!
//! The hub must not store such a marker: a stolen device could have made it. But each later write depends on it. So the device replaces
//! these writes by one put of their result, which asks no more of the hub than the right to write.

#[cfg(test)]
mod tests;

use super::batch::CommitDraft;
use super::cache::Cache;
use super::forgeries::clean;
use super::purge::{are_markers, refusal};
use super::repeated::unchanged;
use super::{Committed, JsonSnapshot, PurgeOutcome, WriteError, WriteRequest};
use crate::document::{Marks, UnverifiedMarkers, takes_long};
use crate::heads::Heads;
use crate::limits;
use crate::store::ChunkWrite;

impl CommitDraft<'_> {
    /// Removes these markers from a document, and keeps its content.
    pub(super) fn give_up(
        &mut self,
        cache: &mut Cache,
        request: &WriteRequest,
        markers: &UnverifiedMarkers,
    ) -> Result<Committed, WriteError> {
        let doc = &request.doc;
        let (chunks, json) = (self.chunks(doc)?, self.json(doc)?);
        let before = match self.writes.iter().rfind(|write| write.doc == *doc) {
            Some(write) => write.heads.clone(),
            None => self.store.record(doc)?.map_or_else(Heads::none, |record| record.heads),
        };
        let marks = chunks.first().map(|snapshot| Marks::of(snapshot)).unwrap_or_default();
        // Without the marker, the hub's erased content returns. That is worth it only for a write, or for a delete that can have an effect.
        let nothing_waits = json.is_none() && (markers.named.is_empty() || are_markers(&chunks.concat()));
        if !markers.ids.iter().any(|id| marks.contains(*id)) || markers.has_named && nothing_waits {
            return Ok(unchanged(before, json.is_none()));
        }
        let all = || chunks.iter().chain([&markers.named]);
        if all().map(|chunk| chunk.len() as u64).sum::<u64>() > limits::DEFERRED_CHUNKS_BYTES_MIN
            || all().any(|chunk| takes_long(chunk))
        {
            self.defer(doc)?;
        }
        // Devices with the same version make the same change, so that no list doubles.
        let ids = markers.ids.iter().flat_map(|id| id.actor());
        let seed = [before.version().to_string().as_bytes(), &Vec::from_iter(ids), &markers.named].concat();
        let mut actor = blake3::hash(&seed).as_bytes()[..16].to_vec();
        if self.rights.is_blind_for(doc) {
            // A later cut returns only the values that have the tag of this device.
            actor.splice(8.., self.actor.to_bytes().iter().copied().skip(8).take(8));
        }
        let cleaned = clean((&chunks, &markers.named), &actor.into(), json.as_deref(), |id, _, _| {
            !markers.ids.contains(&id)
        })
        .map_err(|cause| {
            refusal(doc, &format!("cannot give up a purge marker that the hub cannot verify: {cause}"))
        })?;
        let Some((heads, saved)) = cleaned else { return Ok(unchanged(before, json.is_none())) };
        let mut keys = self.present_keys(doc, json.as_deref())?;
        keys.conflict_files = self.files_in(doc, std::slice::from_ref(&saved))?.unwrap_or_default();
        let committed = Committed {
            new: saved.clone(),
            purge: Some(Box::new(PurgeOutcome { has_given_up: true, ..PurgeOutcome::default() })),
            ..unchanged(heads.clone(), json.is_none())
        };
        let mut content = JsonSnapshot::new(json.as_deref(), &before);
        let seq = self.write(request, heads, json, ChunkWrite::Replace(saved), &mut keys, &mut content);
        cache.take(doc);
        self.unload(doc);
        self.purges.has_given_up = true;
        Ok(Committed { seq: Some(seq), ..committed })
    }
}
