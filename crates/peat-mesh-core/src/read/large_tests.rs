//! Tests with documents larger than one read, and with changes larger than a frame.

use serde_json::json;

use super::*;
use crate::store::MemoryStore;
use crate::write::{DocumentWriter, WriteOp, WriteRequest};

fn text(number: u64, bytes: usize) -> String {
    let mut state = number;
    let mut word = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        format!("{:08x}", state >> 32)
    };
    (0..bytes / 8).map(|_| word()).collect()
}

/// Returns a store that has a document with this many changes of this many bytes.
fn store_with(doc: &DocId, changes: u64, bytes: usize) -> MemoryStore {
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [9; 16]).unwrap();
    for number in 0..changes {
        let value = json!({ "n": number, "text": text(number, bytes) });
        let work = WriteOp::Put(value.as_object().unwrap().clone());
        let job = WriteRequest::of_client(doc.clone(), work);
        assert!(writer.run(&store, vec![job], 0)[0].result.is_ok());
    }
    store
}

fn merge(store: &MemoryStore, doc: &DocId, chunks: Bytes) {
    let mut writer = DocumentWriter::new(store, [8; 16]).unwrap();
    let job = WriteRequest::of_client(doc.clone(), WriteOp::Merge(chunks));
    let outcome = &writer.run(store, vec![job], 0)[0];
    let written = outcome.result.as_ref().unwrap();
    assert!(!written.missing && written.seq.is_some(), "each piece is new, and its dependencies are here");
}

#[test]
#[ignore = "extended: much data"]
fn a_large_document_is_read_in_pieces_that_merge() {
    let doc: DocId = "c/large".parse().unwrap();
    let (from, to) = (store_with(&doc, 60, 200_000), MemoryStore::default());
    let (mut requests, mut answers) = (vec![ReadRequest::Whole(doc.clone())], 0);
    while !requests.is_empty() {
        let part = answer(&from, requests);
        answers += 1;
        assert!(part.failed.is_empty());
        let bytes: usize = part.changes.iter().map(|(_, piece)| piece.len()).sum();
        assert!(bytes <= limits::LARGE_ANSWER_BYTES_TARGET + limits::CHANGES_FRAME_BYTES_TARGET, "{bytes}");
        assert_eq!(part.is_begun, answers > 1);
        part.changes.into_iter().for_each(|(doc, piece)| merge(&to, &doc, piece));
        if answers == 2 {
            // The document changes between two reads.
            let work = WriteOp::Put(json!({ "n": "late" }).as_object().unwrap().clone());
            let job = WriteRequest::of_client(doc.clone(), work);
            DocumentWriter::new(&from, [7; 16]).unwrap().run(&from, vec![job], 0);
        }
        requests = part.rest;
    }
    assert!(answers >= 4, "{answers}");
    assert_eq!(to.record(&doc).unwrap().unwrap().heads, from.record(&doc).unwrap().unwrap().heads);
    assert_eq!(to.document(&doc).unwrap().unwrap().json, r#"{"n":"late"}"#);
}

#[test]
#[ignore = "extended: much data"]
fn a_change_larger_than_a_frame_is_an_error() {
    let doc: DocId = "c/huge".parse().unwrap();
    let store = store_with(&doc, 2, limits::FRAME_BYTES_MAX * 2);
    let answer = answer(&store, vec![ReadRequest::Whole(doc.clone())]);
    assert!(answer.changes.is_empty() && answer.rest.is_empty());
    let [(failed, error @ AnswerError::TooLarge { .. })] = &answer.failed[..] else {
        panic!("{:?}", answer.failed)
    };
    assert_eq!(failed, &doc);
    assert!(error.to_string().contains("does not fit a frame"), "{error}");
}

#[test]
fn a_peer_far_behind_gets_the_folded_history() {
    let doc: DocId = "c/long".parse().unwrap();
    let (from, to) = (store_with(&doc, 15_000, 0), store_with(&doc, 2, 0));
    let heads = |store: &MemoryStore| store.record(&doc).unwrap().unwrap().heads;
    let reply = answer(&from, vec![ReadRequest::Want(Want::first(doc.clone(), heads(&to)))]);
    let [(_, chunks)] = &reply.changes[..] else { panic!("{} pieces", reply.changes.len()) };
    assert!(reply.rest.is_empty() && chunks.len() < 150_000, "{} bytes", chunks.len());
    merge(&to, &doc, chunks.clone());
    assert_eq!(heads(&to), heads(&from));
}

#[test]
fn the_newest_changes_are_read_without_the_history_before_them() {
    let doc: DocId = "c/busy".parse().unwrap();
    let store = store_with(&doc, 300, 0);
    let chunks = store.chunks(&doc).unwrap();
    let heads = document::claimed_heads(&chunks[chunks.len() - 3]).unwrap();
    // With this memory, no saved document can be loaded.
    crate::memory::TEST_BYTES_MAX.set(Some(0));
    let reply = answer(&store, vec![ReadRequest::Want(Want::first(doc.clone(), heads))]);
    assert_eq!(reply.changes, [(doc, chunks[chunks.len() - 2..].concat().into())], "{:?}", reply.failed);
}
