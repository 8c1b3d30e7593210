//! A parsed document is stored like a merged one.

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;
use crate::document::Document;
use crate::id::{ConnId, NodeName};
use crate::store::{Action, MemoryStore};

const NOW_MS: u64 = 1_000;

fn doc(text: &str) -> DocId {
    text.parse().unwrap()
}

/// Returns the chunks of a document that a peer has edited.
fn shipped(edits: &[Option<Value>]) -> Bytes {
    let mut document = Document::new(&ActorId::from([7; 16]));
    for edit in edits {
        match edit {
            Some(value) => _ = document.put(value.as_object().unwrap(), 0).unwrap(),
            None => _ = document.delete(0),
        }
    }
    document.save()
}

fn request(address: &str, work: WriteOp) -> WriteRequest {
    let source = Source::Peer {
        conn: ConnId(1),
        name: NodeName::new("peer").unwrap(),
        audience: [].into(),
        repair: true,
        met: Default::default(),
        is_authority: false,
    };
    WriteRequest::new(doc(address), work, source)
}

fn merge_parsed(chunks: &Bytes) -> WriteOp {
    WriteOp::MergeParsed { chunks: chunks.clone(), prepared: prepare(chunks).unwrap() }
}

/// Writes a document by a merge and as a parsed document.
fn both(before: Option<Value>, chunks: &Bytes) -> [(Committed, MemoryStore); 2] {
    [WriteOp::Merge(chunks.clone()), merge_parsed(chunks)].map(|work| {
        let store = MemoryStore::default();
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        if let Some(before) = &before {
            let work = WriteOp::Put(before.as_object().unwrap().clone());
            writer.run(&store, vec![WriteRequest::of_client(doc("c/x"), work)], NOW_MS);
        }
        let outcome = writer.run(&store, vec![request("c/x", work)], NOW_MS).remove(0);
        (outcome.result.unwrap(), store)
    })
}

fn assert_same([(merged, one), (parsed, other)]: [(Committed, MemoryStore); 2]) {
    let doc = doc("c/x");
    assert_eq!(merged, parsed);
    assert_eq!(one.record(&doc).unwrap(), other.record(&doc).unwrap());
    assert_eq!(one.document(&doc).unwrap(), other.document(&doc).unwrap());
    assert_eq!(one.chunks(&doc).unwrap(), other.chunks(&doc).unwrap());
}

#[test]
fn a_new_document_is_the_same_parsed_or_merged() {
    let chunks = shipped(&[Some(json!({"n": 1, "deep": {"list": [1, "two"]}})), Some(json!({"n": 2}))]);
    assert_same(both(None, &chunks));
}

#[test]
fn a_deleted_document_is_the_same_parsed_or_merged() {
    let chunks = shipped(&[Some(json!({"n": 1})), None]);
    let [merged, parsed] = both(None, &chunks);
    assert_eq!((parsed.0.action, parsed.0.created), (Action::Delete, false));
    assert_same([merged, parsed]);
}

#[test]
fn a_parsed_document_that_exists_by_now_is_merged() {
    let chunks = shipped(&[Some(json!({"theirs": 1}))]);
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    let mine = json!({"mine": 1}).as_object().unwrap().clone();
    let put = WriteRequest::of_client(doc("c/x"), WriteOp::Put(mine));
    let outcomes = writer.run(&store, vec![put, request("c/x", merge_parsed(&chunks))], NOW_MS);
    assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
    let both: Value = serde_json::from_str(&store.document(&doc("c/x")).unwrap().unwrap().json).unwrap();
    assert_eq!(both, json!({"mine": 1, "theirs": 1}));
}

#[test]
fn a_document_received_twice_is_written_once() {
    let chunks = shipped(&[Some(json!({"n": 1}))]);
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    let requests = vec![request("c/x", merge_parsed(&chunks)), request("c/x", merge_parsed(&chunks))];
    let outcomes = writer.run(&store, requests, NOW_MS);
    let seqs: Vec<Option<u64>> =
        outcomes.iter().map(|outcome| outcome.result.as_ref().unwrap().seq).collect();
    assert_eq!(seqs, [Some(1), None]);
    let again = writer.run(&store, vec![request("c/x", merge_parsed(&chunks))], NOW_MS).remove(0);
    assert_eq!(again.result.unwrap().seq, None);
}

#[test]
fn a_document_received_twice_is_not_loaded() {
    for edits in [&[Some(json!({"n": 1}))][..], &[Some(json!({"n": 1})), None]] {
        let chunks = shipped(edits);
        let store = MemoryStore::default();
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        let first =
            writer.run(&store, vec![request("c/x", merge_parsed(&chunks))], NOW_MS).remove(0).result.unwrap();
        for work in [merge_parsed(&chunks), WriteOp::Merge(chunks.clone())] {
            let again = writer.run(&store, vec![request("c/x", work)], NOW_MS).remove(0).result.unwrap();
            let nothing = Committed { seq: None, created: false, new: Bytes::new(), ..first.clone() };
            assert_eq!(again, nothing);
        }
        assert_eq!(writer.cached_bytes(), 0);
    }
}

#[test]
fn incomplete_documents_are_not_parsed() {
    assert!(prepare(&Bytes::from_static(b"no chunk at all")).is_none());
    assert!(prepare(&Bytes::new()).is_none());
    let mut document = Document::new(&ActorId::from([7; 16]));
    document.put(json!({"n": 1}).as_object().unwrap(), 0).unwrap();
    let change = document.put(json!({"n": 2}).as_object().unwrap(), 0).unwrap().unwrap();
    assert!(prepare(&change).is_none(), "its dependency is missing");
}

#[test]
fn endless_change_does_not_stop_other_documents() {
    // Puts a value under one key 2⁶² times.
    let endless =
        b"856f4a8360fd323c0158001009090909090909090909090909090909010100000005150c3409420b560b700b80808080\
        80808080c00001618080808080808080408080808080808080c000018080808080808080c000008080808080808080c00000";
    let endless = data_encoding::HEXLOWER.decode(endless).unwrap();
    let honest =
        Document::new(&ActorId::from([2; 16])).put(&serde_json::Map::from_iter([("a".into(), 1.into())]), 0);
    let store = crate::store::MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    let jobs = [("c/evil", endless.into()), ("c/good", honest.unwrap().unwrap())]
        .map(|(doc, chunks)| WriteRequest::of_client(doc.parse().unwrap(), WriteOp::Merge(chunks)));
    let [evil, good] = &writer.run(&store, jobs, 0)[..] else { panic!("two outcomes") };
    // With these chunks, the sync engine puts the document into quarantine.
    assert!(matches!(evil.result, Err(WriteError::Refused { chunks: Some(_), .. })), "{evil:?}");
    assert!(good.result.is_ok());
    assert!(store.document(&evil.doc).unwrap().is_none());
    assert!(store.document(&good.doc).unwrap().is_some());
}
