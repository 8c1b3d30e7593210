//! Counts the frames on the network.

use std::collections::BTreeMap;

use peat_mesh_core::DocId;

use crate::site::Site;

/// A number of frames, and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// Number of frames.
    pub frames: u64,
    /// Size of the frames including headers, in bytes.
    pub bytes: u64,
}

/// Counts of the frames sent since the last reset. Lost frames count, and duplicated frames count once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    kinds: BTreeMap<&'static str, Count>,
    documents: BTreeMap<(Site, DocId), u64>,
    sites: BTreeMap<Site, [Count; 2]>,
    gossiped: u64,
    dials: u64,
    far_dials: u64,
    crossed: u64,
}

impl Traffic {
    pub(crate) fn count(&mut self, kind: &'static str, bytes: usize) {
        let count = self.kinds.entry(kind).or_default();
        count.frames += 1;
        count.bytes += bytes as u64;
    }

    pub(crate) fn count_ends(&mut self, ends: [Site; 2], bytes: usize) {
        for (end, site) in ends.into_iter().enumerate() {
            let count = &mut self.sites.entry(site).or_default()[end];
            count.frames += 1;
            count.bytes += bytes as u64;
        }
    }

    /// Returns the count of the frames that a site has sent, and of those that were sent to it.
    #[must_use]
    pub fn of(&self, site: Site) -> [Count; 2] {
        self.sites.get(&site).copied().unwrap_or_default()
    }

    pub(crate) fn count_document(&mut self, to: Site, doc: &DocId) {
        *self.documents.entry((to, doc.clone())).or_default() += 1;
    }

    pub(crate) fn count_dial(&mut self, is_far: bool) {
        self.dials += 1;
        self.far_dials += u64::from(is_far);
    }

    /// Returns how often a node has dialed.
    #[must_use]
    pub fn dials(&self) -> u64 {
        self.dials
    }

    /// Returns how often a node has dialed a node in another place.
    #[must_use]
    pub fn far_dials(&self) -> u64 {
        self.far_dials
    }

    pub(crate) fn count_gossiped(&mut self) {
        self.gossiped += 1;
    }

    pub(crate) fn count_crossed(&mut self, documents_count: usize) {
        self.crossed += documents_count as u64;
    }

    /// Returns how often changes of a document have reached a writer over a thin link.
    #[must_use]
    pub fn crossed(&self) -> u64 {
        self.crossed
    }

    /// Returns how often updates were sent to a node, as changes of a document or by gossip.
    #[must_use]
    pub fn sends(&self) -> u64 {
        self.documents.values().sum::<u64>() + self.gossiped
    }

    /// Returns how often a row was sent to a node.
    #[must_use]
    pub fn row_sends(&self) -> u64 {
        self.documents.iter().filter(|((_, doc), _)| doc.is_row()).map(|(_, count)| count).sum()
    }

    /// Returns the count of all frames.
    #[must_use]
    pub fn all(&self) -> Count {
        self.sum(|_| true)
    }

    /// Returns the count of the frames with this [`Frame::name`](peat_mesh_core::wire::Frame::name).
    #[must_use]
    pub fn kind(&self, kind: &str) -> Count {
        self.kinds.get(kind).copied().unwrap_or_default()
    }

    /// Returns the count of all frames except presence.
    #[must_use]
    pub fn documents(&self) -> Count {
        self.sum(|kind| kind != "presence")
    }

    /// Returns the count of all frames except changes and presence.
    #[must_use]
    pub fn reconciliation(&self) -> Count {
        self.sum(|kind| kind != "changes" && kind != "presence")
    }

    /// Returns how often changes of a document were sent to a site.
    #[must_use]
    pub fn sent_to(&self, site: Site, doc: &str) -> u64 {
        let is_meant = |(to, document): &(Site, DocId)| *to == site && document.as_str() == doc;
        self.documents.iter().filter(|(key, _)| is_meant(key)).map(|(_, count)| count).sum()
    }

    /// Returns how often changes of any document were sent to a site.
    #[must_use]
    pub fn documents_sent_to(&self, site: Site) -> u64 {
        self.documents.iter().filter(|((to, _), _)| *to == site).map(|(_, count)| count).sum()
    }

    fn sum(&self, is_meant: impl Fn(&str) -> bool) -> Count {
        let counts = self.kinds.iter().filter(|(kind, _)| is_meant(kind)).map(|(_, count)| count);
        counts.fold(Count::default(), |sum, count| Count {
            frames: sum.frames + count.frames,
            bytes: sum.bytes + count.bytes,
        })
    }
}
