//! Which leaves can have documents outside their rights, as of their last contact.

use std::collections::BTreeSet;

use super::KnownFleet;
use crate::id::{DocId, EndpointId, NodeName, collection_of};
use crate::membership::MemberList;
use crate::scope::Collections;

impl KnownFleet {
    /// Returns the collections and partitions in which a leaf can have documents that it may neither read nor write. `*` stands for all.
    #[must_use]
    pub fn withdrawn(&self, list: &MemberList, key: EndpointId) -> Vec<String> {
        let of_group = list.group_of(key).map(|(place, group)| group.rights(&place.name));
        let Some(rights) = of_group.or_else(|| Some(list.invitation(key)?.rights().clone())) else {
            return Vec::new();
        };
        let outside = self.copies(list, key).listed_outside(&rights.read.or(&rights.write));
        outside.to_string().split_terminator(',').map(str::to_owned).collect()
    }

    /// Returns the leaves that can have a copy of a collection, or of one of its documents, that no erasure reaches. Revoked ones are
    /// left out.
    #[must_use]
    pub fn unreached(&self, list: &MemberList, collection: &str, doc: Option<&DocId>) -> Vec<NodeName> {
        let erased =
            doc.map_or_else(|| collection.to_owned(), |doc| format!("{collection}/{}", doc.prefix()));
        let erased = Collections::Only([erased].into());
        let is_unreached = |key: EndpointId| {
            // An erasure also reaches a leaf that only writes, even under a former right.
            let invited = list.invitation(key).map(|record| record.rights().clone());
            let rights =
                invited.or_else(|| list.group_of(key).map(|(place, group)| group.rights(&place.name)));
            rights.is_some_and(|it| {
                self.copies(list, key).and(&erased).listed_outside(&it.read.or(&it.write))
                    != Collections::none()
            })
        };
        let leaves =
            self.reports().map(|it| (&it.name, it.key)).chain(list.places().map(|it| (&it.name, it.key)));
        let mut leaves = BTreeSet::from_iter(leaves);
        leaves.retain(|(_, key)| !list.is_revoked(*key) && is_unreached(*key));
        let mut names = Vec::from_iter(leaves.into_iter().map(|(name, _)| name.clone()));
        names.dedup();
        names
    }

    fn copies(&self, list: &MemberList, key: EndpointId) -> Collections {
        let Some(report) = self.report(key) else {
            // Either the leaf has never connected, or this hub has lost its reports.
            return list.noted_copies(key).cloned().unwrap_or_else(Collections::none);
        };
        // The list may have no note about the leaf, so its receipt counts, too.
        let sections = report.receipt.iter().flat_map(|receipt| &receipt.sections);
        let confirmed = sections.map(|it| match it.section.split() {
            (keyspace, Some(prefix)) => format!("{}/{prefix}", collection_of(keyspace)),
            (keyspace, None) => collection_of(keyspace).to_owned(),
        });
        list.copies(key).or(&Collections::of(confirmed.collect()))
    }
}
