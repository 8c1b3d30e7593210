//! Members that send corrupt documents, read slowly, or close only half of a connection.

use std::time::Duration;

use bytes::Bytes;
use peat_mesh_core::DocId;
use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::index::fingerprints::Summary;
use peat_mesh_core::wire::{ChangesFrame, Frame};
use peat_mesh_sim::large_document;
use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::raw::{BROKEN_RULE, HANDSHAKE_PATIENCE, Honest, Raw, Speaker, closed, secret};

/// A connection that stays open this long was not refused.
const TURNED_AWAY: Duration = Duration::from_millis(500);
/// Time limit for a connection that the node closes only after a timeout.
const LONG_PATIENCE: Duration = Duration::from_secs(60);

fn changes(documents: &[(&str, &[u8])]) -> Frame {
    let documents = documents.iter().map(|(doc, chunks)| {
        let doc: DocId = doc.parse().unwrap();
        (doc, Bytes::copy_from_slice(chunks))
    });
    Frame::Changes(ChangesFrame { repair: true, audience: Vec::new(), documents: documents.collect() })
}

/// Returns the first change of a document, made by this actor.
fn first_change(actor: u8, value: &Value) -> Vec<u8> {
    let mut document = Document::new(&ActorId::from([actor; 16]));
    document.put(value.as_object().unwrap(), 0).unwrap().unwrap().to_vec()
}

async fn join(mallory: &Raw, node: &Process) -> Speaker {
    let mut speaker = mallory.join(node, "mallory").await;
    speaker.say(&Frame::Probe { round: 7, all: Summary::EMPTY }).await;
    speaker.hear().await;
    speaker
}

fn metric(node: &Process, name: &str) -> u64 {
    let answer = node.http().exchange("GET", "/metrics", "", b"").unwrap();
    let text = String::from_utf8(answer.body).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("{name} is missing in {text}")).trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn corrupt_document_is_quarantined_and_other_documents_still_sync() {
    let honest = Honest::start();
    let mallory = Raw::member(&secret(1), "mallory").await;
    let mut corrupt = first_change(1, &json!({ "n": 1 }));
    // One wrong bit, so the checksum does not match.
    *corrupt.last_mut().unwrap() ^= 1;
    let mut speaker = join(&mallory, &honest.victim).await;
    speaker.say(&changes(&[("d/damaged", &corrupt)])).await;
    let (code, reason) = closed(&speaker.connection, HANDSHAKE_PATIENCE).await;
    assert_eq!(code, BROKEN_RULE);
    assert!(reason.contains("refused") && reason.contains("d/damaged"), "{reason}");
    let line = honest.victim.line_with("Quarantined a document from this peer");
    assert!(line.contains("peer=mallory") && line.contains("document=d/damaged"), "{line}");

    // The member connects again and sends the corrupt document together with valid ones.
    let mut speaker = join(&mallory, &honest.victim).await;
    for number in 0..5_u8 {
        let value = json!({ "good": number });
        let (good, doc) = (first_change(10 + number, &value), format!("d/{number}"));
        speaker.say(&changes(&[("d/damaged", &corrupt), (&doc, &good)])).await;
        honest.friend.until_document(&doc, &value);
    }
    assert!(speaker.connection.close_reason().is_none());
    honest.victim.until("both metrics count the event", |node| {
        metric(node, "peat_documents_quarantined") == 1
            && metric(node, r#"peat_peer_violations_total{violation="changes"}"#) == 1
    });
    let answer = honest.victim.http().exchange("GET", "/api/v1/sync", "", b"").unwrap();
    let sync: Value = serde_json::from_slice(&answer.body).unwrap();
    let listed = &sync["quarantined"][0];
    let named = [&listed["collection"], &listed["id"], &listed["peer"]].map(|value| value.as_str().unwrap());
    assert_eq!(named, ["d", "damaged", "mallory"], "{sync}");
    // Another peer can still send a valid version of the document.
    let (status, answer) = honest.friend.put("d/damaged", &json!({ "n": 2 }));
    assert!(status < 300, "{answer}");
    honest.victim.until_document("d/damaged", &json!({ "n": 2 }));
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn change_that_reuses_a_sequence_number_is_refused() {
    let honest = Honest::start();
    let mallory = Raw::member(&secret(1), "mallory").await;
    let mut speaker = join(&mallory, &honest.victim).await;
    let (first, second) = (first_change(1, &json!({ "n": 1 })), first_change(1, &json!({ "n": 2 })));
    speaker.say(&changes(&[("d/twice", &first)])).await;
    honest.friend.until_document("d/twice", &json!({ "n": 1 }));
    speaker.say(&changes(&[("d/twice", &second)])).await;
    let line = honest.victim.line_with("Quarantined a document from this peer");
    assert!(line.contains("peer=mallory") && line.contains("document=d/twice"), "{line}");
    // The peer may only have passed the change on, and a repair needs the connection.
    speaker.say(&changes(&[("d/other", &first)])).await;
    honest.friend.until_document("d/other", &json!({ "n": 1 }));
    assert_eq!(honest.victim.document("d/twice"), Some(json!({ "n": 1 })));
    assert_eq!(honest.friend.document("d/twice"), Some(json!({ "n": 1 })));
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn repeated_violations_are_refused_with_a_backoff() {
    let mut honest = Honest::start();
    let mallory = Raw::member(&secret(1), "mallory").await;
    let mut last = String::new();
    // The backoff grows with each violation, so the member comes too early at some point, even on a slow machine.
    for _ in 0..8 {
        let mut speaker = mallory.join(&honest.victim, "mallory").await;
        if tokio::time::timeout(TURNED_AWAY, speaker.connection.closed()).await.is_err() {
            // An unknown frame kind.
            let _ = speaker.send.write_all(&[99, 0, 0, 0, 0, 0]).await;
        }
        let (code, reason) = closed(&speaker.connection, LONG_PATIENCE).await;
        assert_eq!(code, BROKEN_RULE, "{reason}");
        last = reason;
        if last.contains("refused for") {
            break;
        }
    }
    assert!(last.contains("refused for") && last.contains("protocol violations"), "{last}");
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn half_closed_connection_is_closed() {
    let mut honest = Honest::start();
    let mallory = Raw::member(&secret(1), "mallory").await;
    let mut speaker = join(&mallory, &honest.victim).await;
    speaker.send.finish().unwrap();
    let (code, reason) = closed(&speaker.connection, LONG_PATIENCE).await;
    assert_eq!((code, &*reason), (BROKEN_RULE, "the stream has ended"));
    honest.victim.until("the metric counts the event", |node| {
        metric(node, r#"peat_peer_violations_total{violation="half_open"}"#) == 1
    });
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn slow_reader_delays_no_peer_and_uses_little_memory() {
    let honest = Honest::start();
    let text = |number: usize| large_document(number, 200_000);
    for number in 0..60 {
        let (status, answer) = honest.victim.put(&format!("large/{number}"), &text(number));
        assert!(status < 300, "{answer}");
    }
    let before_kib = honest.victim.peak_kib();
    let mallory = Raw::member(&secret(1), "mallory").await;
    let mut speaker = mallory.join(&honest.victim, "mallory").await;
    speaker.say(&Frame::Probe { round: 7, all: Summary::EMPTY }).await;
    for number in 60..100 {
        speaker.hear().await;
        let (status, answer) = honest.victim.put(&format!("large/{number}"), &text(number));
        assert!(status < 300, "{answer}");
        honest.friend.until_document(&format!("large/{number}"), &text(number));
        // Requests all documents again.
        speaker.say(&Frame::Probe { round: 8, all: Summary::EMPTY }).await;
    }
    assert!(speaker.connection.close_reason().is_none());
    if let (Some(before_kib), Some(after_kib)) = (before_kib, honest.victim.peak_kib()) {
        assert!(after_kib < before_kib + 60_000, "from {before_kib} KiB to {after_kib} KiB");
    }
    honest.check_clean_end();
}
