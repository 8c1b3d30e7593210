//! A ledger has the same bytes, whether it has followed the writes, read the store, or was saved.

use std::io::Read;

use serde_json::Map;

use super::*;
use crate::id::ConnId;
use crate::latest::CLOCK_MS_MIN;
use crate::membership::{Keyring, MemberRights};
use crate::store::{MemoryStore, Origin};
use crate::write::{WriteOp, actor};

fn peer() -> Source {
    let (conn, name) = (ConnId(1), NodeName::new("van").unwrap());
    Source::Peer { conn, name, audience: [].into(), repair: true, met: Arc::default(), is_authority: false }
}

/// Returns a member list with one leaf, and its name.
fn list(write: &str) -> (Arc<MemberList>, NodeName) {
    let name = NodeName::new("van").unwrap();
    let keyring = Arc::new(Keyring::of_secret(&[1; 32]));
    let rights = MemberRights::new("", write).unwrap().leaf(true);
    let mut list = MemberList::new(&keyring);
    list.add(keyring.invite(&[7; 32], &name, rights, Vec::new()).unwrap().record());
    (Arc::new(list), name)
}

fn start(store: &MemoryStore, write: &str, saved: Option<SavedShares>) -> DocumentWriter {
    let mut hub = DocumentWriter::new(store, [1; 16]).unwrap();
    hub.limit_leaves(u64::MAX / 2, &list(write).0, saved);
    hub
}

/// Returns the bytes of the leaf, and whether their count has taken more than one step.
fn count(hub: &mut DocumentWriter, store: &MemoryStore) -> (u64, bool) {
    let steps_count = std::iter::from_fn(|| hub.count_shares(store).then_some(())).count();
    (hub.share_used_bytes(&list("").1).unwrap(), steps_count > 0)
}

/// Returns a hub with documents and rows that its leaf has sent. Half of them name another author.
fn filled(store: &MemoryStore) -> DocumentWriter {
    let mut hub = start(store, "a,c", None);
    assert_eq!(count(&mut hub, store), (0, false));
    let put = |doc: &str| {
        WriteRequest::of_client(
            doc.parse().unwrap(),
            WriteOp::Put(Map::from_iter([("n".to_owned(), 1.into())])),
        )
    };
    hub.run(store, ["b/office", "a/office"].map(put), CLOCK_MS_MIN);
    let own = actor([2; 8], list("").0.records().next().unwrap().key().tag());
    for actor in [own, [3; 16]] {
        let docs =
            (0..200).flat_map(|number| ["a", "c~"].map(|name| put(&format!("{name}/{}-{number}", actor[0]))));
        let at_leaf = MemoryStore::default();
        let written = DocumentWriter::new(&at_leaf, actor).unwrap().run(&at_leaf, docs, CLOCK_MS_MIN);
        let merges = written
            .into_iter()
            .map(|it| WriteRequest::new(it.doc, WriteOp::Merge(it.result.unwrap().new), peer()));
        hub.run(store, merges, CLOCK_MS_MIN);
    }
    hub
}

fn stop(mut hub: DocumentWriter) -> Option<SavedShares> {
    let mut bytes = Vec::new();
    hub.take_shares()?.pack(&mut |piece| bytes.extend(piece));
    let mut rest = &bytes[..];
    SavedShares::unpack(&mut |buffer| rest.read_exact(buffer).is_ok())
}

#[test]
fn only_a_start_after_a_crash_reads_the_documents() {
    let store = MemoryStore::default();
    let mut hub = filled(&store);
    let (bytes, _) = count(&mut hub, &store);
    assert!(bytes > 800 * RECORD_BYTES, "{bytes}");
    assert_eq!(count(&mut start(&store, "a,c", None), &store), (bytes, true));
    let mut hub = start(&store, "a,c,empty", stop(hub));
    assert_eq!(count(&mut hub, &store), (bytes, false));
    let all = store.changes_since(0, usize::MAX).unwrap().into_iter().map(|change| change.doc);
    hub.remove(&store, all.collect()).unwrap();
    assert_eq!(count(&mut hub, &store), (0, false));
}

#[test]
fn saved_ledger_never_stands_for_documents_that_it_has_not_counted() {
    let store = MemoryStore::default();
    let (bytes, _) = count(&mut filled(&store), &store);
    let mut interrupted = start(&store, "a,c", None);
    assert!(interrupted.count_shares(&store) && stop(interrupted).is_none());
    let mut narrow = start(&store, "a", None);
    assert!(count(&mut narrow, &store).0 < bytes);
    assert_eq!(count(&mut start(&store, "a,c", stop(narrow)), &store), (bytes, true));
}

#[test]
fn leaf_does_not_pay_for_a_later_document_with_the_id_of_its_change() {
    let store = MemoryStore::default();
    let mut hub = filled(&store);
    let before = count(&mut hub, &store);
    let of_office = store.changes_since(1, 1).unwrap().remove(0);
    let ended = DocumentChange { seq: of_office.seq - 1, origin: Origin::Peer(list("").1), ..of_office };
    assert_eq!(ended.doc.as_str(), "a/office");
    counting::count_change(&store, &mut hub.shares.ledger().unwrap(), &ended).unwrap();
    assert_eq!(count(&mut hub, &store), before);
}
