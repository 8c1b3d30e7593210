//! Tests with two endpoints on loopback.

use std::net::Ipv4Addr;
use std::time::Instant;

use iroh::endpoint::VarInt;
use noq_proto::coding::Decodable;
use peat_mesh_core::sync::io::DialError;
use peat_mesh_core::wire::ALPN;
use tokio::net::UdpSocket;

use super::*;
use crate::identity::FormationSecret;

fn settings(secret: &FormationSecret, name: &str) -> TransportSettings {
    super::tls::use_one_provider();
    TransportSettings {
        identity: Identity::new(secret.clone(), NodeName::new(name).unwrap()),
        members: watch::channel(Arc::new(MemberList::new(secret.keyring()))).1,
        incarnation: 1,
        bind: vec![Ipv4Addr::LOCALHOST.into()],
        port: 0,
        relays: Vec::new(),
        relay_proxy: None,
        sleep: SleepHandle::default(),
        meter: TrafficMeter::new(),
        external: Vec::new(),
        protocols: Vec::new(),
        locality: Locality::default(),
    }
}

async fn network(secret: &FormationSecret, name: &str) -> (Transport, mpsc::Receiver<TransportEvent>) {
    let (events, received) = mpsc::channel(64);
    (Transport::bind(settings(secret, name), events).await.unwrap(), received)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dial_ends_when_the_peer_connects_first() {
    let secret = FormationSecret::generate();
    let (mut alice, mut events) = network(&secret, "alice").await;
    let (mut bob, _bobs_events) = network(&secret, "bob").await;
    let [alice_id, bob_id] = ["alice", "bob"].map(|name| secret.endpoint_of(&NodeName::new(name).unwrap()));
    let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    alice.dial(bob_id, None, vec![silent.local_addr().unwrap()]);
    silent.recv_from(&mut [0; 2_000]).await.unwrap();
    bob.dial(alice_id, None, alice.bound_addresses());
    let error = loop {
        if let Input::DialFailed { error, .. } = events.recv().await.unwrap().input {
            break error;
        }
    };
    assert_eq!(error, DialError::InUse);
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ends_expect_their_peer_back_only_if_the_connection_gives_way_to_another() {
    let reasons =
        [(Disconnect::Duplicate, true), (Disconnect::OtherCollections, true), (Disconnect::NotNeeded, false)];
    for (reason, is_expected) in reasons {
        let secret = FormationSecret::generate();
        let (mut alice, mut alices_events) = network(&secret, "alice").await;
        let (bob, mut bobs_events) = network(&secret, "bob").await;
        alice.dial(bob.shared.identity.endpoint_id(), None, bob.bound_addresses());
        let connected = async |events: &mut mpsc::Receiver<TransportEvent>| loop {
            if let Input::Connected { conn, .. } = events.recv().await.unwrap().input {
                break conn;
            }
        };
        let (conn, _) = tokio::join!(connected(&mut alices_events), connected(&mut bobs_events));
        alice.close(conn, &reason);
        for end in [alice.live(), bob.live()] {
            end.until_empty().await;
            assert_eq!(end.is_any_away(), is_expected, "{reason:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn answered_knock_leads_to_a_near_connection() {
    let secret = FormationSecret::generate();
    let (alice, _alices_events) = network(&secret, "alice").await;
    let (bob, mut events) = network(&secret, "bob").await;
    let id = bob.shared.identity.endpoint_id();
    let dialing = dial::with_effort(&alice.shared, id, None, bob.bound_addresses(), absence::Effort::Knock);
    let (_connection, proven) = dialing.await.unwrap();
    assert_eq!(proven.terms.distance(), Distance::Near);
    loop {
        if let Input::Connected { distance, .. } = events.recv().await.unwrap().input {
            break assert_eq!(distance, Distance::Near);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cheap_dials_of_a_silent_address_send_few_bytes() {
    let secret = FormationSecret::generate();
    let (alice, _events) = network(&secret, "alice").await;
    let bytes = async |name, effort| {
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let id = secret.endpoint_of(&NodeName::new(name).unwrap());
        // A packet that closes the first dial would arrive during the second one.
        for effort in [effort, absence::Effort::Knock] {
            let dialed =
                dial::with_effort(&alice.shared, id, None, vec![silent.local_addr().unwrap()], effort).await;
            assert_eq!(dialed.unwrap_err(), DialError::NoAnswer);
        }
        std::iter::from_fn(|| silent.try_recv(&mut [0; 2_000]).ok()).sum::<usize>()
    };
    let (knock, brief) =
        tokio::join!(bytes("bob", absence::Effort::Knock), bytes("carol", absence::Effort::Brief));
    assert_eq!((knock, brief), (15 + 15, 1_200 + 15));
}

#[tokio::test]
async fn node_answers_its_own_knock_on_all_addresses() {
    let settings = TransportSettings { bind: Vec::new(), ..settings(&FormationSecret::generate(), "alice") };
    let alice = endpoint::bind(&settings, &RelayClient::new(&settings).await.unwrap()).await.unwrap();
    for is_ipv6 in [false, true] {
        timeout(peat_mesh_testing::PATIENCE, knock::until_caught_up(&alice, is_ipv6)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_dialer_learns_that_the_peer_is_busy() {
    let secret = FormationSecret::generate();
    let (alice, _events) = network(&secret, "alice").await;
    let settings = settings(&secret, "bob");
    let bob = endpoint::bind(&settings, &alice.shared.relays).await.unwrap();
    let id = settings.identity.endpoint_id();
    let dialing = dial::with_effort(&alice.shared, id, None, bob.bound_sockets(), absence::Effort::Full);
    let refusing = async {
        let incoming = bob.accept().await.unwrap();
        assert!(endpoint::OfferedAlpns::of(&incoming).has_frames);
        incoming.refuse();
    };
    assert_eq!(tokio::join!(dialing, refusing).0.unwrap_err(), DialError::Busy);
}

/// Returns the packets of a datagram that belong to the handshake of QUIC. They come first and have a long header.
fn handshake_packets(datagram: &[u8]) -> &[u8] {
    let mut rest = datagram;
    while let [first @ 0x80..=0xff, _, _, _, _, after_version @ ..] = rest {
        rest = after_version;
        // Two connection ids, the token of an Initial packet, and the payload. Each follows its length.
        for _ in 0..3 + usize::from(first & 0x30 == 0) {
            let length = VarInt::decode(&mut rest).unwrap().into_inner();
            rest = &rest[length as usize..];
        }
    }
    &datagram[..datagram.len() - rest.len()]
}

#[tokio::test]
async fn a_connection_survives_an_outage_right_after_the_handshake() {
    // For this long, only the handshake passes the link.
    const OUTAGE: Duration = Duration::from_secs(1);
    // Shorter than the time after which QUIC repeats a packet.
    const PATIENCE: Duration = Duration::from_millis(10);
    let secret = FormationSecret::generate();
    let relays = RelayClient::new(&settings(&secret, "alice")).await.unwrap();
    let alice = endpoint::bind(&settings(&secret, "alice"), &relays).await.unwrap();
    let bob = endpoint::bind(&settings(&secret, "bob"), &relays).await.unwrap();
    let (to_alice, to_bob) = (alice.bound_sockets()[0], bob.bound_sockets()[0]);
    let link = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let forwarding = async {
        let (mut buffer, start) = ([0; 2_000], Instant::now());
        loop {
            let (length, sender) = link.recv_from(&mut buffer).await.unwrap();
            let datagram = &buffer[..length];
            let packets = if start.elapsed() < OUTAGE { handshake_packets(datagram) } else { datagram };
            link.send_to(packets, if sender == to_bob { to_alice } else { to_bob }).await.unwrap();
        }
    };
    let talking = async {
        let address = EndpointAddr::from_parts(bob.id(), [TransportAddr::Ip(link.local_addr().unwrap())]);
        let accepting = async { bob.accept().await.unwrap().await.unwrap() };
        let (dialed, accepted) = tokio::join!(alice.connect(address, ALPN), accepting);
        let (mut asking, mut answer) = accepted.open_bi().await.unwrap();
        let question = vec![0; 2 * endpoint::STREAM_WINDOW_BYTES as usize];
        timeout(PATIENCE, asking.write_all(&question)).await.unwrap_err();
        // The window of Bob is full. So he sends this very short packet only when he also repeats his first one.
        asking.reset(VarInt::from_u32(0)).unwrap();
        let (mut answering, _question) = dialed.as_ref().unwrap().accept_bi().await.unwrap();
        answering.write_all(b"!").await.unwrap();
        answering.finish().unwrap();
        answer.read_to_end(1).await.unwrap()
    };
    tokio::select! {
        answer = timeout(30 * OUTAGE, talking) => assert_eq!(answer.unwrap(), b"!"),
        () = forwarding => {}
    }
}

#[tokio::test]
async fn failed_handshakes_on_a_slow_link_send_few_packets() {
    // With this round trip, the pacer of QUIC lets one packet pass at a time.
    const DELAY: Duration = Duration::from_millis(100);
    // Longer than a closed connection lasts.
    const QUIET: Duration = Duration::from_secs(2);
    let secret = FormationSecret::generate();
    let (alice, _alices_events) = network(&secret, "alice").await;
    let (bob, _bobs_events) = network(&secret, "bob").await;
    let carol = secret.endpoint_of(&NodeName::new("carol").unwrap());
    let to_bob = bob.bound_addresses()[0];
    let link = async || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    // Returns the number of packets to Bob.
    let forward = async |link: &UdpSocket| {
        let (mut buffer, mut dialer, mut count) = ([0; 2_000], None, 0);
        while let Ok(received) =
            timeout(if count < 2 { peat_mesh_testing::PATIENCE } else { QUIET }, link.recv_from(&mut buffer))
                .await
        {
            let (length, sender) = received.unwrap();
            if sender != to_bob {
                count += 1;
                if dialer.replace(sender).is_none() {
                    tokio::time::sleep(DELAY).await;
                }
            }
            link.send_to(&buffer[..length], dialer.filter(|_| sender == to_bob).unwrap_or(to_bob))
                .await
                .unwrap();
        }
        count
    };
    let (first, second) = (link().await, link().await);
    let address = vec![first.local_addr().unwrap()];
    let dialing = dial::with_effort(&alice.shared, carol, None, address, absence::Effort::Brief);
    let (dialed, count) = tokio::join!(dialing, forward(&first));
    assert_eq!(dialed.unwrap_err(), DialError::OtherFormation);
    assert!((2..=5).contains(&count), "the dial has sent {count} packets");
    let address = [second.local_addr().unwrap()];
    let endpoint = alice.shared.endpoint.get().await;
    let (key, count) =
        tokio::join!(key_query::ask(&endpoint, &alice.shared.meter, &address), forward(&second));
    assert_eq!(key.unwrap().0, bob.shared.identity.endpoint_id());
    assert!((2..=5).contains(&count), "the query has sent {count} packets");
}
