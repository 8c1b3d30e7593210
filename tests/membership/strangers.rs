//! Endpoints that do not prove the formation secret.

use std::time::Instant;

use peat_mesh_core::wire::ALPN;
use peat_mesh_testing::{PATIENCE, Pair, secret_text};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::raw::{HANDSHAKE_PATIENCE, Honest, NO_MEMBER, Raw, address, closed, secret};

/// More connections than a node has slots for handshakes.
const SILENT_CONNECTIONS_COUNT: usize = 300;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_with_another_secret_is_refused_and_logged() {
    let mut honest = Honest::start();
    let stranger = Raw::member(&secret(2), "carol").await;
    let connection = stranger.dial(&honest.victim).await;
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    send.write_all(&stranger.greeting).await.unwrap();
    let mut byte = [0; 1];
    assert!(!matches!(recv.read(&mut byte).await, Ok(Some(_))), "an unauthenticated peer got data");
    let (code, reason) = closed(&connection, HANDSHAKE_PATIENCE).await;
    assert_eq!((code, &*reason), (NO_MEMBER, "not a member"));

    let line = honest.victim.line_with("Refused a connection from 127.0.0.1:");
    let port = stranger.endpoint.bound_sockets()[0].port();
    assert!(line.contains(&format!("127.0.0.1:{port}, endpoint_id={}: ", stranger.id().short())), "{line}");
    assert!(line.contains("WARN") && line.contains("does not hold this formation's secret"), "{line}");
    assert!(!honest.victim.out.text().contains(&secret_text(1)));
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_of_another_formation_with_a_known_name_is_refused() {
    let mut honest = Honest::start();
    // The name of a member, but with a key that is derived from another secret.
    let stranger = Raw::member(&secret(2), "bob").await;
    let connection = stranger.dial(&honest.victim).await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    send.write_all(&stranger.greeting).await.unwrap();
    assert_eq!(closed(&connection, HANDSHAKE_PATIENCE).await.0, NO_MEMBER);
    honest.check_they_go_on();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn greeting_of_another_key_is_refused() {
    let mut honest = Honest::start();
    let member = Raw::member(&secret(1), "carol").await;
    let thief = Raw::stranger().await;
    let connection = thief.dial(&honest.victim).await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    send.write_all(&member.greeting).await.unwrap();
    let (code, reason) = closed(&connection, HANDSHAKE_PATIENCE).await;
    assert_eq!((code, &*reason), (NO_MEMBER, "not a member"));
    honest.check_they_go_on();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_from_an_unauthenticated_peer_closes_the_connection() {
    let mut honest = Honest::start();
    for garbage in
        [vec![0; 38], vec![0xff; 64 * 1024], b"GET / HTTP/1.1\r\nhost: node\r\n\r\n--------".to_vec()]
    {
        let stranger = Raw::stranger().await;
        let connection = stranger.dial(&honest.victim).await;
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        // The node may close the connection before it has received everything.
        let _ = send.write_all(&garbage).await;
        let (code, reason) = closed(&connection, HANDSHAKE_PATIENCE).await;
        assert_eq!((code, &*reason), (NO_MEMBER, "not a member"));
    }
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: misbehaving peers"]
async fn stalled_handshakes_time_out_while_peers_sync() {
    let mut honest = Honest::start();
    let strangers = [Raw::stranger().await, Raw::stranger().await, Raw::stranger().await];
    let member = Raw::member(&secret(1), "carol").await;
    let started = Instant::now();
    let silent = strangers[0].dial(&honest.victim).await;

    let half = strangers[1].dial(&honest.victim).await;
    let (mut half_send, _half_recv) = half.open_bi().await.unwrap();
    half_send.write_all(&member.greeting[..20]).await.unwrap();

    // This endpoint proves the secret, but never sends its name.
    let nameless = member.prove(&honest.victim).await;

    let opener = strangers[2].dial(&honest.victim).await;
    let opening = opener.clone();
    let opening = tokio::spawn(async move {
        let mut streams = Vec::new();
        while let Ok((mut send, recv)) = opening.open_bi().await {
            send.write_all(b"P").await.unwrap();
            streams.push((send, recv));
        }
        streams.len()
    });

    honest.check_they_go_on();
    for connection in [&silent, &half, &nameless.connection, &opener] {
        closed(connection, HANDSHAKE_PATIENCE).await;
    }
    assert!(started.elapsed() < HANDSHAKE_PATIENCE, "{:?}", started.elapsed());
    assert_eq!(opening.await.unwrap(), 1, "only one stream may be open at a time");
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: real timeouts"]
async fn silent_connections_do_not_block_a_member() {
    let pair = Pair::new();
    // Only the member dials, from the same address as the attacker.
    let victim = pair.alice.clone().peers(&["alice@127.0.0.1:1".to_owned()]).serve();
    let stranger = Raw::stranger().await;
    let address = address(&victim);
    let (turned_away, mut seen) = mpsc::channel(1);
    let mut silent = JoinSet::new();
    for _ in 0..SILENT_CONNECTIONS_COUNT {
        let (endpoint, address, turned_away) =
            (stranger.endpoint.clone(), address.clone(), turned_away.clone());
        silent.spawn(async move {
            loop {
                if let Ok(connection) = endpoint.connect(address.clone(), ALPN).await {
                    connection.closed().await;
                }
                let _ = turned_away.try_send(());
            }
        });
    }
    // The first refused connection shows that all slots for handshakes are taken.
    tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
    let friend = pair.bob.serve();
    friend.connected_to("alice");
    assert_eq!(friend.put("c/x", &serde_json::json!({"n": 1})).0, 201);
    victim.until_document("c/x", &serde_json::json!({"n": 1}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_protocols_are_refused() {
    let mut honest = Honest::start();
    let member = Raw::member(&secret(1), "carol").await;
    for alpn in [&b"/iroh-bytes/3"[..], b"cap/automerge/0", b"cap/automerge/10", b"h3"] {
        assert!(member.dial_with(&honest.victim, alpn).await.is_err(), "{alpn:?}");
    }
    honest.check_they_go_on();
    honest.check_clean_end();
}
