//! Peers that read slowly, and which data waits for which. The tests count frames and bytes, and measure no time.

use serde_json::{Value, json};

use super::*;
use crate::limits;
use crate::rig::{Arrived, Rig, RigLink, store_of};
use crate::store::MemoryStore;
use crate::sync::view::PeerState;

/// Returns a text that compresses to about half its size.
fn text(number: usize, bytes: usize) -> Value {
    let mut state = number as u64;
    let mut word = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        format!("{:08x}", state >> 32)
    };
    let text: String = (0..bytes / 8).map(|_| word()).collect();
    json!({ "n": number, "text": text })
}

fn many(count: usize, bytes: usize) -> impl Iterator<Item = (String, Value)> {
    (0..count).map(move |number| (format!("d/{number}"), text(number, bytes)))
}

fn has(arrived: &Arrived, wanted: &str) -> bool {
    matches!(&arrived.frame, Frame::Changes(changes) if changes.documents.iter().any(|(doc, _)| doc.as_str() == wanted))
}

/// Returns how many bytes a site holds in memory for one peer, without the queued requests.
fn held_bytes(rig: &Rig, at: usize, peer: &str) -> usize {
    let link = rig.sites[at].engine.sessions.values().find(|link| link.hello.name.as_str() == peer);
    link.map_or(0, |link| link.outbox.total_bytes())
}

#[test]
fn a_peer_gets_a_change_of_a_client_once() {
    let mut rig = Rig::default();
    let (writer, other) =
        (rig.site("writer", MemoryStore::default()), rig.site("other", MemoryStore::default()));
    rig.link(writer, other, RigLink::Near);
    rig.put(writer, "d/1", &json!({ "n": 1 }));
    assert_eq!(rig.json(other, "d/1"), Some(json!({ "n": 1 })));
    assert_eq!(rig.arrived.iter().filter(|arrived| has(arrived, "d/1")).count(), 1);
}

#[test]
fn slow_peer_delays_no_other_peer_and_uses_limited_memory() {
    let mut rig = Rig::default();
    let writer = rig.site("writer", store_of(many(60, 100_000), 101));
    let slow = rig.site("slow", MemoryStore::default());
    let quick = rig.site("quick", MemoryStore::default());
    rig.stopped.push((writer, slow));
    rig.link(writer, slow, RigLink::Near);
    rig.link(writer, quick, RigLink::Near);
    let mut held_max = 0;
    for second in 0..45 {
        rig.take_one(writer, slow);
        rig.put(writer, &format!("fresh/{second}"), &text(second, 120_000));
        assert!(
            rig.json(quick, &format!("fresh/{second}")).is_some(),
            "the fast peer gets changes immediately"
        );
        held_max = held_max.max(held_bytes(&rig, writer, "slow"));
        rig.run_for(1_000);
    }
    println!("at most {held_max} bytes were held for the slow peer");
    // Pushes up to the send window, half a window of answers, and the answers that were being read.
    let most = limits::SEND_WINDOW_BYTES
        + limits::SEND_WINDOW_BYTES / 2
        + limits::ANSWERS_IN_FLIGHT_MAX * 2 * limits::CHANGES_FRAME_BYTES_TARGET;
    assert!(held_max > limits::SEND_WINDOW_BYTES / 4 && held_max <= most, "{held_max} of {most}");
    for number in 0..60 {
        assert!(rig.json(quick, &format!("d/{number}")).is_some());
    }
    rig.stopped.clear();
    rig.run_for(60_000);
    assert!((0..45).all(|second| rig.json(slow, &format!("fresh/{second}")).is_some()));
    assert!((0..60).all(|number| rig.json(slow, &format!("d/{number}")).is_some()));
}

#[test]
fn new_change_overtakes_a_large_repair() {
    let mut rig = Rig::default();
    // A repair of about 6 MB.
    let old = rig.site("old", store_of(many(200, 60_000), 101));
    let new = rig.site("new", MemoryStore::default());
    rig.stopped.push((old, new));
    rig.link(old, new, RigLink::Near);
    rig.run_for(1_000);
    // Reconciles until documents are in transit.
    while held_bytes(&rig, old, "new") < limits::SEND_WINDOW_BYTES / 4 {
        assert!(rig.take_one(old, new));
    }
    rig.put(old, "d/fresh", &json!({ "is": "fresh" }));
    rig.arrived.clear();
    while !rig.arrived.iter().any(|it| has(it, "d/fresh")) {
        assert!(rig.take_one(old, new));
    }
    let ahead = rig.arrived.iter().filter(|it| it.from == old && !has(it, "d/fresh"));
    let bytes: usize = ahead.map(|it| it.bytes).sum();
    println!("{bytes} bytes went ahead of the fresh change");
    assert!(bytes <= limits::REPAIR_WINDOW_BYTES + limits::CHANGES_FRAME_BYTES_TARGET + 64 * 1024, "{bytes}");
    assert!(rig.json(new, "d/fresh").is_some());
    rig.stopped.clear();
    rig.run_for(30_000);
    assert!((0..200).all(|number| rig.json(new, &format!("d/{number}")).is_some()));
}

#[test]
#[ignore = "extended: much data"]
fn small_documents_are_not_delayed_by_a_large_one() {
    let mut rig = Rig::default();
    let from = rig.site("from", store_of(many(2_000, 8), 101));
    // About 12 MB of history.
    for number in 0..60 {
        rig.put(from, "large/1", &text(number, 200_000));
    }
    let to = rig.site("to", MemoryStore::default());
    rig.link(from, to, RigLink::Near);
    rig.run_for(60_000);
    assert_eq!(rig.json(to, "large/1"), rig.json(from, "large/1"));
    let is_large = |it: &&Arrived| it.to == to && has(it, "large/1");
    let pieces = rig.arrived.iter().filter(is_large).count();
    let bytes: usize = rig.arrived.iter().filter(is_large).map(|it| it.bytes).sum();
    let last = rig.arrived.iter().rposition(|it| is_large(&it)).unwrap();
    let count = |frames: &[Arrived]| -> usize {
        let small = |it: &Arrived| match &it.frame {
            Frame::Changes(changes) => {
                changes.documents.iter().filter(|(doc, _)| doc.collection() == "d").count()
            }
            _ => 0,
        };
        frames.iter().filter(|it| it.to == to).map(small).sum()
    };
    let (before, after) = (count(&rig.arrived[..last]), count(&rig.arrived[last..]));
    println!(
        "{pieces} pieces with {bytes} bytes; small ones: {before} before the last of them, {after} after"
    );
    assert!(pieces >= 6, "{pieces}");
    assert!(bytes < 14_000_000, "each part was sent about once: {bytes}");
    assert!(before >= 1_900 && before + after == 2_000, "{before}, {after}");
    assert!((0..2_000).all(|number| rig.json(to, &format!("d/{number}")).is_some()));
}

#[test]
fn unsendable_document_is_reported_once_and_shown_in_last_error() {
    let mut rig = Rig::default();
    let huge = "x".repeat(limits::FRAME_BYTES_MAX / 2);
    // Random text, because changes are compressed and the compressed size counts.
    let value = json!({ "a": text(1, limits::FRAME_BYTES_MAX), "b": huge });
    let from =
        rig.site("from", store_of([("d/huge".to_owned(), value), ("d/small".to_owned(), json!({}))], 101));
    let to = rig.site("to", MemoryStore::default());
    rig.link(from, to, RigLink::Near);
    rig.run_for(120_000);
    assert!(rig.json(to, "d/small").is_some());
    let is_report = |event: &&Event| matches!(event, Event::Unsendable { .. });
    let events: Vec<_> = rig.sites[from].events.iter().filter(is_report).collect();
    let [Event::Unsendable { document, reason, .. }] = events[..] else { panic!("{events:?}") };
    assert_eq!(document.as_str(), "d/huge");
    assert!(reason.contains("does not fit a frame"), "{reason}");
    let last_error = rig.sites[from].engine.peers()[0].last_error.clone().unwrap();
    assert!(last_error.contains("cannot send d/huge to the peer"), "{last_error}");
    assert_eq!(rig.sites[from].engine.peers()[0].state, PeerState::Connected);
}

#[test]
fn full_store_gets_refused_documents_rarely_until_a_delete() {
    for dials in [true, false] {
        let mut rig = Rig::default();
        let large = rig.site("large", store_of(many(10, 100), 1));
        let small = rig.site("small", store_of([("own/a".to_owned(), json!({}))], 2));
        rig.sites[small].store.set_at_limit(true);
        if dials {
            rig.link(small, large, RigLink::Near)
        } else {
            rig.link(large, small, RigLink::Near)
        }
        rig.run_for(600_000);
        let received_count = rig.sites[small].merged.len();
        // Ten minutes have six pauses, and both ends can start a reconciliation after each.
        assert!((10..=10 * 6 * 2).contains(&received_count), "{received_count}");
        assert!(rig.sites.iter().all(|site| site.closes.is_empty()));
        assert!(
            rig.sites[small].engine.peers()[0].last_error.as_ref().unwrap().contains("the store is full")
        );
        assert_eq!(rig.json(large, "own/a"), Some(json!({})));

        rig.sites[small].store.set_at_limit(false);
        rig.write(small, "own/a".parse().unwrap(), crate::write::WriteOp::Delete);
        rig.run_for(2 * limits::RECONCILE_EVERY_MS);
        let view = rig.sites[small].engine.peers().remove(0);
        assert_eq!((view.in_sync, view.last_error), (true, None));
    }
}
