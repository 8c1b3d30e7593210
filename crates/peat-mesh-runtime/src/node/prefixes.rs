//! Keeps clients inside the collections and prefixes of this node's invitation.

use peat_mesh_core::DocId;
use peat_mesh_core::access::Denial;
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
        let rights = &self.shared.members.rights;
        Some(owned(rights.writable_prefixes(collection)))
            .filter(|all| !all.is_empty() || !rights.may_write(collection))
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

    /// Checks that peers take changes of a document from this node.
    pub(crate) fn check_writable_id(&self, doc: &DocId) -> Result<(), Denial> {
        let (members, collection) = (&self.shared.members, doc.collection());
        let news = members.news.borrow();
        let mut all = [&members.rights].into_iter().chain(&news.renewed_rights);
        let Some(rights) = all.find(|rights| !rights.may_write_document(doc)) else { return Ok(()) };
        if !rights.may_write(collection) {
            return Err(Denial::Invitation { collection: collection.to_owned() });
        }
        let prefixes = owned(rights.writable_prefixes(collection));
        Err(Denial::OtherPrefix { collection: collection.to_owned(), prefixes })
    }
}
