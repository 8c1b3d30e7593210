//! One Automerge chunk with any content, as a hostile member can send it.

use bytes::Bytes;
use peat_mesh_core::DocId;
use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::store::{MemoryStore, Store};
use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteRequest};
use sha2::{Digest, Sha256};

/// Merges a chunk into an empty document. The first byte of `data` selects a change or a saved document, and the rest is
/// the content. Header and checksum are valid, so that Automerge reads the content.
///
/// # Panics
/// Panics if the merged document cannot be loaded again, or if a node stores another one. Nodes read many chunks without
/// Automerge.
pub fn chunks(data: &[u8]) {
    let Some((kind, body)) = data.split_first() else { return };
    let mut chunk = vec![0x85, 0x6f, 0x4a, 0x83, 0, 0, 0, 0, kind % 2];
    let mut length = body.len();
    while length > 0x7f {
        chunk.push(length as u8 | 0x80);
        length >>= 7;
    }
    chunk.push(length as u8);
    chunk.extend_from_slice(body);
    let checksum = Sha256::digest(&chunk[8..]);
    chunk[4..8].copy_from_slice(&checksum[..4]);

    let actor = ActorId::from([1; 16]);
    let mut document = Document::new(&actor);
    if document.merge(&chunk).is_ok_and(|merged| !merged.new.is_empty()) {
        let saved = document.save();
        let loaded = Document::load([&saved[..]], &actor).expect("a merged document can be loaded");
        assert_eq!(loaded.heads(), document.heads(), "a loaded document has the same heads");
        check_stored(&saved, &document);
    }
    check_stored(&chunk.into(), &document);
}

/// Checks that a node that receives these chunks stores this document, if it accepts them.
fn check_stored(chunks: &Bytes, document: &Document) {
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [2; 16]).expect("a store in memory works");
    let doc = DocId::new("fuzz", "chunk").expect("the id is valid");
    let request = WriteRequest::of_client(doc.clone(), WriteOp::Merge(chunks.clone()));
    writer.run(&store, [request], 0);
    if let Some(record) = store.record(&doc).expect("a store in memory works") {
        assert_eq!(record.heads, document.heads(), "the node has the same heads");
        let stored = store.document(&doc).expect("a store in memory works");
        let json =
            (!document.is_deleted()).then(|| document.to_json().expect("the node has read the document"));
        assert_eq!(stored.map(|stored| stored.json), json, "the node shows the same content");
    }
}
