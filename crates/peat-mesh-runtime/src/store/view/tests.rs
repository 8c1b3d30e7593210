use peat_mesh_core::store::{ChunkWrite, MemoryStore, Store};
use proptest::prelude::*;

use super::super::RedbStore;
use super::super::redb::tests::{opened, put};
use super::*;

const DOCS: [&str; 3] = ["c/a", "c/b", "c/c"];

/// A document, and whether its write replaces the chunks, deletes it, and has present fields.
type Wanted = (usize, [bool; 3]);

fn wanted() -> impl Strategy<Value = Wanted> {
    (0..DOCS.len(), [prop::bool::weighted(0.2), prop::bool::weighted(0.1), prop::bool::weighted(0.3)])
}

fn write((doc, [is_snapshot, is_delete, has_plain]): Wanted, seq: u64) -> DocWrite {
    let (write, bytes) = (put(DOCS[doc], seq), Bytes::from(seq.to_string()));
    DocWrite {
        json: (!is_delete).then(|| format!(r#"{{"n":{seq}}}"#)),
        plain: has_plain.then(|| bytes.clone()),
        chunk: if is_snapshot { ChunkWrite::Replace(bytes) } else { ChunkWrite::Append(bytes) },
        ..write
    }
}

fn check(view: &DocumentView<'_>, model: &MemoryStore) {
    let (record, chunks) = (model.record(view.doc).unwrap(), model.chunks(view.doc).unwrap());
    let seq = record.as_ref().map_or(1, |record| record.seq);
    assert_eq!(view.chunk_of(seq).unwrap().as_ref(), chunks.last());
    assert_eq!(view.chunk_of(seq - 1).unwrap(), None);
    assert_eq!((view.record().unwrap(), view.chunks().unwrap()), (record, chunks));
    assert_eq!(view.document().unwrap(), model.document(view.doc).unwrap());
    assert_eq!(view.plain().unwrap(), model.plain(view.doc).unwrap());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn reads_are_the_same_before_while_and_after_the_database_gets_the_writes(
        commits in prop::collection::vec((prop::collection::vec(wanted(), 1..5), prop::bool::weighted(0.25)), 1..20),
    ) {
        let folder = tempfile::tempdir().unwrap();
        let (store, model) = (RedbStore::open(folder.path()).unwrap(), MemoryStore::default());
        let (opened, docs) = (opened(&store), DOCS.map(|doc| doc.parse::<DocId>().unwrap()));
        let views = || docs.each_ref().map(|doc| opened.view(doc, ViewDepth::History).unwrap());
        let mut seqs = 1..;
        for (all, is_applied) in commits {
            let writes: Vec<_> = all.into_iter().zip(&mut seqs).map(|(wanted, seq)| write(wanted, seq)).collect();
            store.commit(&writes).unwrap();
            model.commit(&writes).unwrap();
            let before = views();
            if is_applied {
                opened.database().unwrap();
            }
            for (before, after) in before.into_iter().zip(views()) {
                check(&before, &model);
                check(&after, &model);
                check(&DocumentView { logged: before.logged, ..after }, &model);
            }
        }
    }
}
