//! Tests with two endpoints on loopback.

use std::net::Ipv4Addr;

use peat_mesh_core::sync::io::DialError;
use tokio::net::UdpSocket;

use super::*;
use crate::identity::FormationSecret;

async fn network(secret: &FormationSecret, name: &str) -> (Transport, mpsc::Receiver<TransportEvent>) {
    crate::tls::use_one_provider();
    let (events, received) = mpsc::channel(64);
    let settings = TransportSettings {
        identity: Identity::new(secret.clone(), NodeName::new(name).unwrap()),
        members: watch::channel(Arc::new(MemberList::new(secret.keyring()))).1,
        incarnation: 1,
        bind: vec![Ipv4Addr::LOCALHOST.into()],
        port: 0,
        relays: Vec::new(),
        external: Vec::new(),
        protocols: Vec::new(),
        locality: Locality::default(),
    };
    (Transport::bind(settings, events).await.unwrap(), received)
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
        let dialed =
            dial::with_effort(&alice.shared, id, None, vec![silent.local_addr().unwrap()], effort).await;
        assert_eq!(dialed.unwrap_err(), DialError::NoAnswer);
        std::iter::from_fn(|| silent.try_recv(&mut [0; 2_000]).ok()).sum::<usize>()
    };
    let (knock, brief) =
        tokio::join!(bytes("bob", absence::Effort::Knock), bytes("carol", absence::Effort::Brief));
    assert_eq!(knock, 15);
    assert!((1_200..=2_400).contains(&brief), "{brief}");
}
