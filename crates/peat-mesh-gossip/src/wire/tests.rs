use iroh_gossip::proto::{Command, Config, InEvent, OutEvent, Scope as BroadcastScope, State, TopicId};
use n0_future::time::Instant;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;

const A: GossipId = GossipId([1; 32]);
const B: GossipId = GossipId([2; 32]);

fn state(me: GossipId) -> State<GossipId, StdRng> {
    let mut state = State::new(me, proto::PeerData::default(), Config::default(), StdRng::seed_from_u64(1));
    command(&mut state, Command::Join(Vec::new()));
    state
}

fn sent(events: impl Iterator<Item = OutEvent<GossipId>>) -> Vec<proto::Message<GossipId>> {
    let sent = |event| if let OutEvent::SendMessage(_, message) = event { Some(message) } else { None };
    events.filter_map(sent).collect()
}

fn command(state: &mut State<GossipId, StdRng>, command: Command<GossipId>) -> Vec<proto::Message<GossipId>> {
    sent(state.handle(InEvent::Command(TopicId::from_bytes(TOPIC), command), Instant::now(), None))
}

/// Encodes and decodes a message, as the sender and the receiver do.
fn cross(message: &proto::Message<GossipId>) -> (GossipMessage, proto::Message<GossipId>) {
    let ours = GossipMessage::from_proto(message);
    let read = GossipMessage::decode(&ours.encode()).unwrap();
    assert_eq!(read, ours);
    (ours, read.into_proto().unwrap())
}

#[test]
fn messages_of_iroh_gossip_are_the_same_after_decoding() {
    let (mut a, mut b) = (state(A), state(B));
    let mut seen = Vec::new();
    let mut waiting = vec![(B, command(&mut a, Command::Join(vec![B])).remove(0))];
    let mut steps = 0;
    while let Some((to, message)) = waiting.pop() {
        let (ours, theirs) = cross(&message);
        assert_eq!(format!("{message:?}"), format!("{theirs:?}"));
        let (state, from) = if to == A { (&mut a, B) } else { (&mut b, A) };
        let replies = sent(state.handle(InEvent::RecvMessage(from, theirs), Instant::now(), None));
        waiting.extend(replies.into_iter().map(|reply| (from, reply)));
        if waiting.is_empty() && steps < 2 {
            steps += 1;
            let order = match steps {
                1 => Command::Broadcast("hello".into(), BroadcastScope::Swarm),
                _ => Command::Quit,
            };
            waiting.extend(command(&mut a, order).into_iter().map(|message| (B, message)));
        }
        seen.push(ours);
    }
    let is_update = |message: &GossipMessage| {
        *message == GossipMessage::Update { content: "hello".into(), scope: DeliveryScope::Swarm(0) }
    };
    assert!(seen.iter().any(is_update), "{seen:?}");
    assert!(matches!(seen[0], GossipMessage::Members(MembershipMessage::Join(_))), "{seen:?}");
    assert!(
        seen.iter().any(|it| matches!(it, GossipMessage::Members(MembershipMessage::Neighbor(..)))),
        "{seen:?}"
    );
    assert!(
        seen.iter().any(|it| matches!(it, GossipMessage::Members(MembershipMessage::Disconnect { .. }))),
        "{seen:?}"
    );
}

#[test]
fn every_kind_converts_to_iroh_gossip_and_back() {
    let node = GossipPeer { id: A, addresses: Some(encode_addresses(&["10.0.0.1:11204".parse().unwrap()])) };
    let all = [
        GossipMessage::Members(MembershipMessage::Join(None)),
        GossipMessage::Members(MembershipMessage::ForwardJoin(node.clone(), 6)),
        GossipMessage::Members(MembershipMessage::Shuffle(B, vec![node.clone()], 6)),
        GossipMessage::Members(MembershipMessage::ShuffleReply(vec![node])),
        GossipMessage::Members(MembershipMessage::Neighbor(Priority::Low, None)),
        GossipMessage::Members(MembershipMessage::Disconnect { is_alive: true, obsolete: false }),
        GossipMessage::Update { content: "x".into(), scope: DeliveryScope::Swarm(3) },
        GossipMessage::Prune,
        GossipMessage::Graft { id: Some([7; 32]), hops: 2 },
        GossipMessage::Announce(vec![([7; 32], 2), ([8; 32], 3)]),
    ];
    for message in all {
        let bytes = message.encode();
        assert_eq!(GossipMessage::decode(&bytes).unwrap(), message);
        assert_eq!(GossipMessage::from_proto(&message.into_proto().unwrap()).encode(), bytes);
    }
}

#[test]
fn updates_and_announcements_have_a_small_overhead() {
    let update = GossipMessage::Update { content: vec![7; 300].into(), scope: DeliveryScope::Swarm(3) };
    assert_eq!(update.encode().len(), 300 + 5);
    assert_eq!(GossipMessage::Hint(vec![([7; 8], 2)]).encode().len(), 2 + 9);
    assert_eq!(GossipMessage::Prune.encode()[..], [2], "golden");
    assert_eq!(GossipMessage::Hint(Vec::new()).encode()[..], [5, 0], "golden");
}

#[test]
fn messages_that_exceed_a_limit_are_refused() {
    let bad = [
        GossipMessage::Update {
            content: vec![0; limits::PAYLOAD_BYTES_MAX + 1].into(),
            scope: DeliveryScope::Swarm(0),
        },
        GossipMessage::Update { content: "x".into(), scope: DeliveryScope::Swarm(u16::MAX) },
        GossipMessage::Update { content: "x".into(), scope: DeliveryScope::Neighbors },
        GossipMessage::Announce(vec![([0; 32], 0); limits::ANNOUNCED_PER_MESSAGE_MAX + 1]),
        GossipMessage::Hint(vec![([0; 8], 0); limits::ANNOUNCED_PER_MESSAGE_MAX + 1]),
        GossipMessage::Spell(vec![[0; 8]; limits::ANNOUNCED_PER_MESSAGE_MAX + 1]),
        GossipMessage::Members(MembershipMessage::ShuffleReply(vec![
            GossipPeer { id: A, addresses: None };
            limits::NODES_PER_MESSAGE_MAX + 1
        ])),
        GossipMessage::Members(MembershipMessage::Join(Some(
            vec![0; limits::ADDRESSES_BYTES_MAX + 1].into(),
        ))),
        GossipMessage::Members(MembershipMessage::ForwardJoin(
            GossipPeer { id: A, addresses: None },
            u16::MAX,
        )),
    ];
    for message in bad {
        let error = GossipMessage::decode(&message.encode()).unwrap_err();
        assert!(matches!(error, GossipError::TooMuch { .. }), "{error}");
    }
    let mut long = GossipMessage::Prune.encode().to_vec();
    long.push(0);
    assert!(GossipMessage::decode(&long).is_err());
    assert!(matches!(GossipMessage::decode(&[9, 9]), Err(GossipError::Layout(_))));
    assert!(matches!(GossipMessage::decode(&[]), Err(GossipError::Layout(_))));
}
