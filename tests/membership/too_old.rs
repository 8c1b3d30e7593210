//! Members whose version is too old. `tests/released` tries the same with a real binary.

use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::wire::ALPN;
use peat_mesh_testing::Process;
use serde_json::json;

use crate::raw::{HANDSHAKE_PATIENCE, Honest, OTHER_VERSION, Raw, closed, secret};

/// The capabilities in the greeting of version 0.6.
const VERSION_0_6: u64 = 0x1f_f71f;

async fn check_refusal(node: &Process, old: &Raw, alpn: &[u8]) {
    let mut greeting = old.greeting.clone();
    *greeting.last_chunk_mut().unwrap() = VERSION_0_6.to_be_bytes();
    let connection = old.dial_with(node, alpn).await.unwrap();
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    send.write_all(&greeting).await.unwrap();
    assert!(!matches!(recv.read(&mut [0]).await, Ok(Some(_))), "a refused peer got data");
    let (code, reason) = closed(&connection, HANDSHAKE_PATIENCE).await;
    assert!(code == OTHER_VERSION && reason.ends_with("upgrade through 0.7"), "{code}: {reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_member_is_told_to_upgrade_with_each_alpn() {
    let mut honest = Honest::start();
    let old = Raw::member(&secret(1), "carol").await;
    for alpn in [ALPN, b"cap/automerge/2", b"cap/automerge/1"] {
        check_refusal(&honest.victim, &old, alpn).await;
    }
    honest.victim.line_with("carol runs version 0.6 or earlier");
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_leaf_that_no_hub_has_seen_needs_an_upgrade_on_all_hubs_that_it_dials() {
    let honest = Honest::start();
    let truck = Raw::leaf("truck", MemberRights::new("orders", "orders").unwrap()).await;
    for hub in [&honest.victim, &honest.friend] {
        check_refusal(hub, &truck, ALPN).await;
        hub.until_answer("/api/v1/fleet", |fleet| {
            fleet["devices"][0]["warnings"] == json!(["needs_upgrade"])
        });
    }
    honest.victim.line_with("cannot sync with this node: truck. ");
    honest.check_clean_end();
}
