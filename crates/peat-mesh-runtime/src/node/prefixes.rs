//! Keeps clients inside the collections and prefixes of this node's invitation.

use peat_mesh_core::DocId;
use peat_mesh_core::access::Denial;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::query::Filter;
use peat_mesh_core::scope::Coverage;

use super::Node;

fn owned(prefixes: Vec<&str>) -> Vec<String> {
    prefixes.into_iter().map(str::to_owned).collect()
}

impl Node {
    /// Returns the id prefixes that this node stores in a collection, or `None` if its invitation does not
    /// limit it to certain prefixes.
    ///
    /// The list is empty if this node is a leaf that may neither read nor write the collection.
    #[must_use]
    pub fn prefixes(&self, collection: &str) -> Option<Vec<String>> {
        match self.shared.members.rights.held(collection) {
            Coverage::Prefixes(prefixes) => Some(owned(prefixes)),
            Coverage::Nothing => Some(Vec::new()),
            Coverage::All => None,
        }
    }

    /// Returns the id prefixes that this node's invitation allows it to write in a collection, or `None` if
    /// it may write all ids.
    #[must_use]
    pub fn writable_prefixes(&self, collection: &str) -> Option<Vec<String>> {
        self.with_write_rights(|all| {
            let limits = all.iter().filter_map(|rights| {
                Some(owned(rights.writable_prefixes(collection)))
                    .filter(|prefixes| !prefixes.is_empty() || !rights.may_write(collection))
            });
            limits.reduce(|first, second| first.into_iter().filter(|it| second.contains(it)).collect())
        })
    }

    /// Passes on the permissions that must all allow a write: those from the start, and those of an invitation that has arrived since.
    fn with_write_rights<T>(&self, judge: impl FnOnce(&[&MemberRights]) -> T) -> T {
        let members = &self.shared.members;
        match &members.news.borrow().renewed_rights {
            Some(renewed) => judge(&[&members.rights, renewed]),
            None => judge(&[&members.rights]),
        }
    }

    /// Returns the collections that have [`Node::prefixes`], with these.
    pub(crate) fn parts(&self) -> std::collections::BTreeMap<String, Vec<String>> {
        let rights = &self.shared.members.rights;
        let names = [rights.read(), rights.write()].join(",");
        let collections = names.split(',').filter_map(|name| Some(name.split_once('/')?.0));
        collections.filter_map(|name| Some((name.to_owned(), self.prefixes(name)?))).collect()
    }

    /// Adds the prefixes of this node to a filter. An earlier, wider invitation can have left other documents.
    pub(crate) fn within_part(&self, collection: &str, filter: Option<Filter>) -> Option<Filter> {
        let Coverage::Prefixes(prefixes) = self.shared.members.rights.held(collection) else { return filter };
        filter.into_iter().chain([Filter::prefixes(&prefixes)]).reduce(Filter::and)
    }

    /// Checks that this node has at least a part of a collection.
    pub(crate) fn check_held(&self, collection: &str) -> Result<(), Denial> {
        let is_held = self.shared.members.rights.held(collection) != Coverage::Nothing;
        if is_held { Ok(()) } else { Err(self.other_part(collection)) }
    }

    /// Checks that this node would have a document, if it exists. The error names prefixes, so check the rights of the caller first.
    pub(crate) fn check_part(&self, doc: &DocId) -> Result<(), Denial> {
        if self.shared.members.rights.holds(doc) { Ok(()) } else { Err(self.other_part(doc.collection())) }
    }

    fn other_part(&self, collection: &str) -> Denial {
        Denial::OtherPart {
            collection: collection.to_owned(),
            prefixes: self.prefixes(collection).unwrap_or_default(),
        }
    }

    /// Checks that peers take changes of a collection from this node.
    pub(crate) fn check_invitation(&self, collection: &str) -> Result<(), Denial> {
        match self.with_write_rights(|all| all.iter().all(|rights| rights.may_write(collection))) {
            true => Ok(()),
            false => Err(Denial::Invitation { collection: collection.to_owned() }),
        }
    }

    /// Checks that peers take changes of a document from this node.
    pub(crate) fn check_writable_id(&self, doc: &DocId) -> Result<(), Denial> {
        if self.with_write_rights(|all| all.iter().all(|rights| rights.may_write_document(doc))) {
            return Ok(());
        }
        let collection = doc.collection();
        self.check_invitation(collection)?;
        let prefixes = self.writable_prefixes(collection).unwrap_or_default();
        Err(Denial::OtherPrefix { collection: collection.to_owned(), prefixes })
    }
}
