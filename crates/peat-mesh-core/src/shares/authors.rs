//! Finds the leaves that have written a document. Its changes name their nodes, so each hub gets the same result from its own store.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use data_encoding::HEXLOWER;

use crate::document::chunk_headers;
use crate::document::{self, OpSet};
use crate::id::{DocId, NodeName, NodeTag};
use crate::latest::{Row, is_row};
use crate::membership::{MemberList, MemberRecord};
use crate::store::Store;

/// A larger snapshot is not taken apart, and counts equally for all its nodes; in bytes.
const SPLIT_BYTES_MAX: usize = 1024 * 1024;

/// By default, the leaves that may write divide this many quarters of a hub's space, and each gets at least one.
const DIVIDED_QUARTERS: usize = 3;

/// Returns the default share of each leaf in a list, at a hub that has `space_bytes`.
#[must_use]
pub fn default_share(space_bytes: u64, list: &MemberList) -> u64 {
    let writes =
        |name: &NodeName| list.invitations_of(name).any(|record| !record.rights().write().is_empty());
    let mut writers = BTreeSet::new();
    for name in list.records().map(|record| record.name()).filter(|name| is_leaf(list, name) && writes(name))
    {
        writers.insert(name);
        if writers.len() == DIVIDED_QUARTERS {
            break;
        }
    }
    space_bytes / 4 * DIVIDED_QUARTERS as u64 / writers.len().max(1) as u64
}

/// The leaves of a member list. A name keeps its share when it gets a new key.
#[derive(Debug)]
pub(crate) struct LeafNames {
    list: Arc<MemberList>,
    by_tag: HashMap<NodeTag, LeafKey>,
    /// The collections that any leaf may write; `None` for all.
    pub(crate) written: Option<BTreeSet<String>>,
}

/// One key of a leaf.
#[derive(Debug)]
struct LeafKey {
    name: NodeName,
    /// `None` if the key is revoked.
    invitation: Option<Arc<MemberRecord>>,
}

fn is_leaf(list: &MemberList, name: &NodeName) -> bool {
    let mut invitations = list.invitations_of(name).peekable();
    invitations.peek().is_some() && invitations.all(|record| record.rights().is_leaf())
}

fn may_write(list: &MemberList, name: &NodeName, doc: &DocId) -> bool {
    list.invitations_of(name).any(|record| record.rights().may_write_document(doc))
}

impl LeafNames {
    pub(crate) fn new(list: &Arc<MemberList>) -> Self {
        let mut by_tag = HashMap::new();
        let mut written = Some(BTreeSet::new());
        for record in list.records().filter(|record| is_leaf(list, record.name())) {
            let name = record.name().clone();
            let invitation = list.shared_invitation(record.key()).filter(|it| *it.name() == name).cloned();
            by_tag.insert(record.key().tag(), LeafKey { name, invitation });
            match (&mut written, record.rights().write.names()) {
                (Some(all), Some(names)) => all.extend(names.into_iter().map(str::to_owned)),
                _ => written = None,
            }
        }
        Self { list: Arc::clone(list), by_tag, written }
    }

    /// Moves on to a newer list if it has the same leaves and rights. Returns `false` if they must be collected again.
    pub(crate) fn follow(&mut self, list: &Arc<MemberList>) -> bool {
        let is_same = Arc::ptr_eq(&self.list, list) || list.shares_records(&self.list);
        if is_same {
            self.list = Arc::clone(list);
        }
        is_same
    }

    pub(crate) fn has(&self, name: &NodeName) -> bool {
        is_leaf(&self.list, name)
    }

    /// Returns whether any leaf may write the collection of a document.
    pub(crate) fn may_write(&self, doc: &DocId) -> bool {
        !doc.is_setting() && self.may_write_in(doc.collection())
    }

    /// Returns whether any leaf may write a collection that contains no settings.
    pub(crate) fn may_write_in(&self, collection: &str) -> bool {
        self.written.as_ref().is_none_or(|names| names.contains(collection))
    }

    /// Returns the fraction of some chunks that each leaf has written. A changed program can name any node in its changes, so only
    /// leaves count that may write the document.
    pub(crate) fn fractions(&self, doc: &DocId, chunks: &[Bytes]) -> Vec<(NodeName, f64)> {
        // Nearly all readings have one author, whose own invitation permits them.
        if let [row] = chunks
            && let Some(node) = Row::only_writer(row)
        {
            let is_permitted = |LeafKey { name, invitation }: &&LeafKey| {
                invitation.as_ref().is_some_and(|own| own.rights().may_write_document(doc))
                    || may_write(&self.list, name, doc)
            };
            let author = self.by_tag.get(&node).filter(is_permitted);
            return author.map(|leaf| vec![(leaf.name.clone(), 1.0)]).unwrap_or_default();
        }
        let mut written: BTreeMap<&NodeName, f64> = BTreeMap::new();
        let mut total = 0.0;
        for_each_piece(chunks, &|node| self.by_tag.contains_key(node), &mut |nodes, bytes| {
            total += bytes.len() as f64;
            for leaf in nodes.iter().filter_map(|node| self.by_tag.get(node)) {
                *written.entry(&leaf.name).or_default() += bytes.len() as f64 / nodes.len() as f64;
            }
        });
        written.retain(|leaf, _| may_write(&self.list, leaf, doc));
        written.into_iter().map(|(leaf, bytes)| (leaf.clone(), bytes / total)).collect()
    }
}

/// Returns the leaf that has put the reference to a file into a document; `None` if another node has, or if that is unknown.
#[must_use]
pub fn file_author(store: &dyn Store, list: &MemberList, doc: &DocId, hash: &[u8; 32]) -> Option<NodeName> {
    let leaf = |node: &NodeTag| {
        let name = list.records().find(|record| record.key().tag() == *node)?.name();
        (is_leaf(list, name) && may_write(list, name, doc)).then_some(name)
    };
    let hex = HEXLOWER.encode(hash);
    let mut naming = None;
    let mut first = None;
    for_each_piece(&store.chunks(doc).ok()?, &|node| leaf(node).is_some(), &mut |nodes, bytes| {
        first.get_or_insert_with(|| nodes.to_vec());
        if naming.is_none() && bytes.windows(hex.len()).any(|text| text.eq_ignore_ascii_case(hex.as_bytes()))
        {
            naming = Some(nodes.to_vec());
        }
    });
    // A snapshot can have the hash in compressed form.
    let [node] = naming.or(first)?[..] else { return None };
    leaf(&node).cloned()
}

/// Calls `visit` with the changes, snapshots or fields in chunks, and with the nodes that have written each. Takes a snapshot of
/// several nodes apart if one of them is a leaf.
fn for_each_piece(
    chunks: &[Bytes],
    is_leaf: &dyn Fn(&NodeTag) -> bool,
    visit: &mut dyn FnMut(&[NodeTag], &[u8]),
) {
    if let [row] = chunks
        && is_row(row)
    {
        return for_each_field(row, visit);
    }
    // The change after a shared one names its node.
    let mut unnamed = Vec::new();
    for header in chunks.iter().flat_map(|chunk| chunk_headers(chunk)) {
        let is_mixed = header.nodes.len() > 1 && header.nodes.iter().any(is_leaf);
        if let Some(changes) = is_mixed.then(|| changes_in(header.bytes)).flatten() {
            for_each_piece(&changes, is_leaf, visit);
            continue;
        }
        unnamed.push(header.bytes);
        if !header.nodes.is_empty() {
            for bytes in unnamed.drain(..) {
                visit(&header.nodes, bytes);
            }
        }
    }
}

/// Returns `None` if that would hold up the writer.
fn changes_in(snapshot: &[u8]) -> Option<Vec<Bytes>> {
    if snapshot.len() > SPLIT_BYTES_MAX || document::takes_long(snapshot) {
        return None;
    }
    let op_set = crate::memory::without_waiting(|| OpSet::load(&[Bytes::copy_from_slice(snapshot)])).ok()?;
    Some(op_set.next_changes(&[], usize::MAX, usize::MAX).0)
}

fn for_each_field(packed: &[u8], visit: &mut dyn FnMut(&[NodeTag], &[u8])) {
    if let Some(node) = Row::only_writer(packed) {
        return visit(&[node], packed);
    }
    let Some((row, _)) = Row::unpack(packed) else { return };
    if row.fields.is_empty() {
        return visit(&[row.newest.node], packed);
    }
    for field in &row.fields {
        // A row has only the last stamp of each node, so this is the most likely writer.
        let later = row.known.writers.iter().filter(|(_, last)| *last >= field.stamp);
        let node = later.min_by_key(|(_, last)| *last).map_or(row.newest.node, |(node, _)| *node);
        visit(&[node], field.value.unwrap_or("null").as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::document::{ActorId, Document};
    use crate::membership::{Keyring, MemberRights};

    #[test]
    fn default_share_divides_three_quarters_among_writing_leaves_down_to_one_quarter() {
        let keyring = Arc::new(Keyring::of_secret(&[1; 32]));
        let mut list = MemberList::new(&keyring);
        let members = [
            ("a", "orders", true),
            ("a", "orders", true),
            ("reader", "", true),
            ("van", "orders", false),
            ("b", "orders", true),
            ("c", "orders", true),
            ("d", "orders", true),
        ];
        let shares = (1..).zip(members).map(|(seed, (name, write, is_leaf))| {
            let rights = MemberRights::new("orders", write).unwrap().leaf(is_leaf);
            let name = NodeName::new(name).unwrap();
            list.add(keyring.invite(&[seed; 32], &name, rights, Vec::new()).unwrap().record());
            default_share(800, &list)
        });
        assert_eq!(Vec::from_iter(shares), [600, 600, 600, 600, 300, 200, 200]);
    }

    #[test]
    fn change_counts_for_its_named_author_only_where_that_may_write() {
        let keyring = Arc::new(Keyring::of_secret(&[1; 32]));
        let name = NodeName::new("good").unwrap();
        let rights = MemberRights::new("orders", "orders/good").unwrap().leaf(true);
        let invitation = keyring.invite(&[7; 32], &name, rights, Vec::new()).unwrap();
        let mut list = MemberList::new(&keyring);
        list.add(invitation.record());
        let leaves = LeafNames::new(&Arc::new(list));
        let mut document = Document::new(&ActorId::from(invitation.record().key().tag().0.repeat(2)));
        document.put(json!({"n": 1}).as_object().unwrap(), 0).unwrap();
        let fractions = |doc: &str| leaves.fractions(&doc.parse().unwrap(), &[document.save()]);
        assert_eq!(fractions("orders/good:1"), [(name, 1.0)]);
        assert!(fractions("orders/wild:1").is_empty());
    }
}
