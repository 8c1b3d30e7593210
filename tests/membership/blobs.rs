//! Access to blobs: only members with a sync connection get them.

use iroh::endpoint::Connection;
use iroh_blobs::api::Store;
use iroh_blobs::get::request::get_blob;
use iroh_blobs::protocol::{ChunkRangesSeq, PushRequest};
use iroh_blobs::store::mem::MemStore;
use iroh_blobs::{ALPN, Hash};
use peat_mesh::internals::blobs::FIND_ALPN;
use peat_mesh_core::index::fingerprints::Summary;
use peat_mesh_core::wire::Frame;
use peat_mesh_testing::{PATIENCE, Process};

use crate::raw::{BROKEN_RULE, HANDSHAKE_PATIENCE, Honest, NO_MEMBER, Raw, closed, secret};

const CONTENT: &[u8] = b"only for members";

fn add(node: &Process, content: &[u8]) -> Hash {
    let answer = node.http().exchange("POST", "/api/v1/blobs", "", content).unwrap();
    assert_eq!(answer.status, 201, "{answer:?}");
    Hash::new(content)
}

/// Requests a blob like any client of iroh-blobs. Returns `None` if the node does not send it.
async fn get(connection: &Connection, hash: Hash) -> Option<Vec<u8>> {
    let got = tokio::time::timeout(PATIENCE, get_blob(connection.clone(), hash).bytes_and_stats());
    got.await.unwrap().ok().map(|(bytes, _)| bytes.to_vec())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn unauthenticated_peer_gets_no_blobs() {
    let mut honest = Honest::start();
    let hash = add(&honest.victim, CONTENT);
    let strangers = [
        Raw::stranger().await,
        // The name of a member, but with a key that is derived from another secret.
        Raw::member(&secret(2), "bob").await,
        // A member that has no sync connection.
        Raw::member(&secret(1), "carol").await,
    ];
    for stranger in &strangers {
        for alpn in [ALPN, FIND_ALPN] {
            let connection = stranger.dial_with(&honest.victim, alpn).await.unwrap();
            assert_eq!(get(&connection, hash).await, None);
            let (code, reason) = closed(&connection, HANDSHAKE_PATIENCE).await;
            assert_eq!((code, &*reason), (NO_MEMBER, "not a member"));
        }
        honest
            .victim
            .line_with(&format!("endpoint_id={}: no authenticated connection", stranger.id().short()));
    }
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn member_gets_blobs_until_its_sync_connection_closes() {
    let mut honest = Honest::start();
    let hash = add(&honest.victim, CONTENT);
    let carol = Raw::member(&secret(1), "carol").await;
    let speaker = carol.join(&honest.victim, "carol").await;
    let connection = carol.dial_with(&honest.victim, ALPN).await.unwrap();
    for _ in 0..3 {
        assert_eq!(get(&connection, hash).await.as_deref(), Some(CONTENT));
    }
    assert_eq!(get(&connection, Hash::new(b"something else")).await, None);
    assert_eq!(
        get(&connection, hash).await.as_deref(),
        Some(CONTENT),
        "the connection must survive a request for a missing blob"
    );
    speaker.connection.close(0_u32.into(), b"goodbye");
    assert_eq!(closed(&connection, HANDSHAKE_PATIENCE).await.0, NO_MEMBER);
    let again = carol.dial_with(&honest.victim, ALPN).await.unwrap();
    assert_eq!(closed(&again, HANDSHAKE_PATIENCE).await.0, NO_MEMBER);
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn garbage_on_a_blob_connection_closes_only_that_connection() {
    let mut honest = Honest::start();
    let hash = add(&honest.victim, CONTENT);
    let carol = Raw::member(&secret(1), "carol").await;
    let mut speaker = carol.join(&honest.victim, "carol").await;
    let other = carol.dial_with(&honest.victim, ALPN).await.unwrap();
    let garbage = [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 100_000], &[0], &[2], &[1; 33]];
    for (alpn, garbage) in [ALPN, FIND_ALPN].into_iter().flat_map(|alpn| garbage.map(|one| (alpn, one))) {
        let connection = carol.dial_with(&honest.victim, alpn).await.unwrap();
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        // The node may close the connection before it has received everything.
        let _ = send.write_all(garbage).await;
        let _ = send.finish();
        let (code, reason) = closed(&connection, HANDSHAKE_PATIENCE).await;
        assert_eq!(code, BROKEN_RULE, "{reason}");
    }
    assert_eq!(get(&other, hash).await.as_deref(), Some(CONTENT));
    speaker.say(&Frame::Probe { round: 7, all: Summary::EMPTY }).await;
    speaker.hear().await;
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushed_blobs_are_refused() {
    let mut honest = Honest::start();
    let carol = Raw::member(&secret(1), "carol").await;
    let _speaker = carol.join(&honest.victim, "carol").await;
    let connection = carol.dial_with(&honest.victim, ALPN).await.unwrap();
    let store = MemStore::new();
    let own: &Store = &store;
    let pushed = own.add_slice(b"pushed").await.unwrap();
    let request = PushRequest::new(pushed.hash, ChunkRangesSeq::root());
    // This fails if the node refuses before everything is sent.
    let _ = own.remote().execute_push(connection.clone(), request).complete().await;
    assert_eq!(get(&connection, pushed.hash).await, None);
    let path = format!("/api/v1/blobs/{}/status", pushed.hash.to_hex());
    assert_eq!(honest.victim.get(&path).1["state"], "absent");
    honest.check_they_go_on();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn ninth_blob_connection_of_a_member_closes_the_oldest() {
    let mut honest = Honest::start();
    let hash = add(&honest.victim, CONTENT);
    let carol = Raw::member(&secret(1), "carol").await;
    let _speaker = carol.join(&honest.victim, "carol").await;
    let mut held = Vec::new();
    for _ in 0..8 {
        let connection = carol.dial_with(&honest.victim, ALPN).await.unwrap();
        assert_eq!(get(&connection, hash).await.as_deref(), Some(CONTENT));
        held.push(connection);
    }
    // The node closes the oldest connection, because it may be left over from a crash.
    let ninth = carol.dial_with(&honest.victim, ALPN).await.unwrap();
    assert_eq!(closed(&held[0], HANDSHAKE_PATIENCE).await, (6, "too many connections".to_owned()));
    for connection in [&ninth, &held[1]] {
        assert_eq!(get(connection, hash).await.as_deref(), Some(CONTENT));
    }
    honest.check_they_go_on();
    honest.check_clean_end();
}
