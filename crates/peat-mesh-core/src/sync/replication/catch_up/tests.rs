use std::sync::LazyLock;

use super::rule::FORGOTTEN_MS_MIN;
use super::*;
use crate::heads::{ChangeHash, Heads};
use crate::index::fingerprints::Fingerprints;
use crate::presence::{Label, LinkReport, NodeRecord, PathStats, RecordVersion};
use crate::rig;
use crate::store::Action;
use crate::sync::io::{DialError, Disconnect};
use crate::sync::{Engine, PeerState, WhyUnknown};
use crate::wire::{Frame, Hello};
use crate::write::{Committed, Source, WriteOutcome};
use crate::{ConnId, EndpointId, NodeName};

/// The real key of the name `peer`, because the engine dials a listed name under the key that follows from the secret.
static PEER: LazyLock<EndpointId> = LazyLock::new(|| rig::RigMember::with_secret("peer").id());

fn catch_up(is_empty: bool) -> CatchUp {
    CatchUp::new(0, StartOptions::default(), is_empty, false)
}

/// An engine, and the readiness of a node with the peers of this engine.
struct StartingNode {
    engine: Engine,
    catch_up: CatchUp,
}

impl StartingNode {
    fn new() -> Self {
        Self {
            engine: rig::lone_engine(EndpointId([5; 32]), Fingerprints::default(), 7),
            catch_up: catch_up(false),
        }
    }

    fn found() -> Self {
        let mut start = Self::new();
        let addresses = vec!["127.0.0.1:1".parse().unwrap()];
        let name = Some(NodeName::new("peer").unwrap());
        start.engine.handle(0, Input::Discovered { peer: *PEER, name, addresses });
        start
    }

    /// Returns a node that started empty and has found `PEER`.
    fn empty() -> Self {
        Self { catch_up: catch_up(true), ..Self::found() }
    }

    fn dial_failed(&mut self, now_ms: u64, error: DialError) {
        self.engine.handle(now_ms, Input::DialFailed { peer: *PEER, error });
    }

    fn in_sync(&mut self, now_ms: u64) {
        self.engine.handle(now_ms, Input::Received { conn: ConnId(1), frame: Frame::InStep { round: 1 } });
    }

    fn look(&mut self, now_ms: u64) -> Option<StartReport> {
        self.catch_up.look(now_ms, &self.engine.peers(), true, PeerStarts::Settled)
    }

    fn admitted(&mut self, now_ms: u64) {
        self.admitted_over(now_ms, ConnId(1));
    }

    fn admitted_over(&mut self, now_ms: u64, conn: ConnId) {
        let hello = Hello { name: NodeName::new("peer").unwrap(), incarnation: 1 };
        let admitted = rig::connected(conn, *PEER, hello, true, None);
        self.engine.handle(now_ms, admitted);
    }

    fn is_ready(&mut self, now_ms: u64, is_list_complete: bool) -> bool {
        let _ = self.catch_up.look(now_ms, &self.engine.peers(), is_list_complete, PeerStarts::Settled);
        self.catch_up.is_ready()
    }
}

#[test]
fn node_without_peers_is_ready_when_discovery_is_complete() {
    let mut start = StartingNode::new();
    assert!(!start.is_ready(0, false));
    assert!(start.catch_up.detail().contains("discovery"), "{:?}", start.catch_up.state);
    assert!(start.is_ready(1, true));
}

#[test]
fn node_without_discovery_is_ready_after_30_seconds() {
    let mut start = StartingNode::new();
    assert!(!start.is_ready(QUIET_MS_MAX - 1, false));
    assert_eq!(start.catch_up.wakeup_ms, Some(QUIET_MS_MAX));
    assert!(start.is_ready(QUIET_MS_MAX, false));
    assert_eq!(start.catch_up.wakeup_ms, None);
}

#[test]
fn node_is_ready_once_in_sync_and_stays_ready() {
    let mut start = StartingNode::found();
    assert!(!start.is_ready(0, true));
    start.admitted(10);
    assert!(!start.is_ready(10, true), "connected, but no reconciliation yet");
    assert!(start.catch_up.detail().contains("catching up with peer"), "{:?}", start.catch_up.state);
    start.in_sync(20);
    assert!(start.is_ready(20, true));
    let why = Disconnect::Other("the cable was pulled".to_owned());
    start.engine.handle(30, Input::Closed { conn: ConnId(1), why });
    assert!(start.is_ready(30, true));
}

#[test]
fn second_peer_that_never_syncs_delays_readiness_only_briefly() {
    let mut start = StartingNode::found();
    start.admitted(10);
    start.in_sync(20);
    let hello = Hello { name: NodeName::new("broken").unwrap(), incarnation: 1 };
    let peer = EndpointId([8; 32]);
    start.engine.handle(20, rig::connected(ConnId(2), peer, hello, false, None));
    assert!(!start.is_ready(20, true));
    assert_eq!(start.catch_up.wakeup_ms, Some(20 + OTHERS_MS_MAX));
    assert!(start.is_ready(20 + OTHERS_MS_MAX, true));
    assert!(start.catch_up.detail().contains("not with 1 others"), "{:?}", start.catch_up.state);
}

#[test]
fn unreachable_peer_does_not_delay_readiness() {
    let mut start = StartingNode::found();
    start.dial_failed(0, DialError::InUse);
    assert!(!start.is_ready(0, true), "the peer is running and will soon be connected");
    let mut start = StartingNode::found();
    start.dial_failed(0, DialError::NoAnswer);
    assert!(start.is_ready(0, true));
}

#[test]
fn node_waits_for_discovery_after_its_first_peer() {
    let mut start = StartingNode::found();
    start.admitted(10);
    start.in_sync(20);
    assert!(!start.is_ready(20, false));
    assert!(start.catch_up.detail().contains("discovery"), "{:?}", start.catch_up.state);
    assert!(start.is_ready(21, true));
    let mut start = StartingNode::found();
    start.admitted(10);
    start.in_sync(20);
    assert!(!start.is_ready(20, false));
    assert!(start.is_ready(20 + OTHERS_MS_MAX, false), "discovery may be down");
}

#[test]
fn connection_lost_during_sync_delays_readiness() {
    let mut start = StartingNode::found();
    start.admitted(10);
    assert!(!start.is_ready(10, true));
    let why = Disconnect::Other("the cable was pulled".to_owned());
    start.engine.handle(30, Input::Closed { conn: ConnId(1), why });
    assert!(!start.is_ready(30, true));
    start.engine.handle(30_000 - 1, Input::Tick);
    assert!(!start.is_ready(30_000 - 1, true), "the peer is being dialed");
    start.dial_failed(30_000 - 1, DialError::NoAnswer);
    assert!(start.is_ready(30_000 - 1, true));
}

/// Receives a change from `PEER` and commits it.
fn change(start: &mut StartingNode, now_ms: u64, number: u64, repair: bool) {
    let doc: crate::DocId = format!("c/{number}").parse().unwrap();
    let (conn, name) = (ConnId(1), NodeName::new("peer").unwrap());
    let documents = vec![(doc.clone(), bytes::Bytes::new())];
    if repair {
        start.catch_up.note_repair(now_ms, &name);
    }
    let changes = crate::wire::ChangesFrame { documents, audience: Vec::new(), repair };
    // The peer reads the frames that were sent to it.
    start.engine.handle(now_ms, Input::Sent { conn, bytes: usize::MAX });
    start.engine.handle(now_ms, Input::Received { conn, frame: Frame::Changes(changes) });
    let source = Source::Peer {
        conn,
        name,
        audience: Vec::new().into(),
        repair,
        met: Default::default(),
        is_authority: false,
    };
    let heads = Heads::new(vec![ChangeHash([number as u8; 32])]);
    let (seq, new) = (Some(number), bytes::Bytes::new());
    let written = Committed {
        heads,
        seq,
        action: Action::Put,
        created: true,
        new,
        missing: false,
        fate: crate::write::WriteFate::Applied,
        deadline_ms: None,
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    };
    start.engine.handle(now_ms, Input::Committed(vec![WriteOutcome { doc, source, result: Ok(written) }]));
}

#[test]
fn node_is_not_ready_while_it_receives_missing_documents() {
    let mut start = StartingNode::found();
    start.admitted(0);
    for step in 1..10 {
        let now_ms = step * (QUIET_MS_MAX - 1);
        change(&mut start, now_ms, step, true);
        assert!(!start.is_ready(now_ms, true));
    }
}

#[test]
fn new_writes_of_peers_do_not_delay_readiness_forever() {
    let mut start = StartingNode::found();
    start.admitted(0);
    change(&mut start, 10, 1, true);
    assert!(!start.is_ready(10, true));
    for step in 1..10 {
        let now_ms = 10 + step * QUIET_MS_MAX / 10;
        change(&mut start, now_ms, 1 + step, false);
        assert!(!start.is_ready(now_ms, true));
    }
    change(&mut start, 10 + QUIET_MS_MAX, 99, false);
    assert!(start.is_ready(10 + QUIET_MS_MAX, true));
}

const DAY_MS: u64 = 86_400_000;

#[test]
fn empty_node_that_reaches_no_peer_never_gets_ready() {
    let mut start = StartingNode::empty();
    assert_eq!(start.look(0), None);
    start.dial_failed(10, DialError::NoAnswer);
    assert_eq!(start.look(10), None, "pods that start together need a moment");
    let report_at_ms = start.catch_up.wakeup_ms.unwrap();
    let Some(StartReport::Blocked(reason)) = start.look(report_at_ms) else { panic!("nothing was reported") };
    assert!(reason.contains("cannot reach peer") && reason.contains("PEAT_START_ALONE"), "{reason}");
    assert_eq!(start.catch_up.wakeup_ms, None, "the loop would not sleep");
    assert_eq!(start.look(DAY_MS), None, "it is reported once");
    assert_eq!((start.catch_up.is_ready(), start.catch_up.detail()), (false, reason));
}

#[test]
fn empty_node_with_another_secret_reports_the_secret() {
    let mut start = StartingNode::empty();
    start.dial_failed(0, DialError::NoAnswer);
    assert_eq!(start.look(0), None);
    assert!(matches!(start.look(BLOCKED_MS_MIN), Some(StartReport::Blocked(_))));
    start.engine.handle(DAY_MS, Input::Tick);
    start.dial_failed(DAY_MS, DialError::OtherFormation);
    let Some(StartReport::Blocked(reason)) = start.look(DAY_MS) else {
        panic!("the new cause was not reported")
    };
    assert!(reason.contains("PEAT_FORMATION_SECRET"), "{reason}");
}

#[test]
fn empty_node_is_ready_with_the_documents_of_one_peer() {
    let mut start = StartingNode::empty();
    let other = Input::Discovered {
        peer: EndpointId([8; 32]),
        name: None,
        addresses: vec!["127.0.0.1:2".parse().unwrap()],
    };
    start.engine.handle(0, other);
    start.engine.handle(0, Input::DialFailed { peer: EndpointId([8; 32]), error: DialError::NoAnswer });
    start.admitted(0);
    change(&mut start, 10, 1, true);
    assert!(!start.is_ready(10, true));
    start.in_sync(20);
    assert!(start.is_ready(20, true));
}

/// Two nodes that dial each other at the same time keep one of the two connections.
#[test]
fn empty_node_is_ready_with_the_documents_from_a_connection_that_was_replaced() {
    for is_committed_first in [true, false] {
        let mut start = StartingNode::found();
        start.engine.begin_catch_up(0, StartOptions::default());
        let (other, addresses) = (EndpointId([8; 32]), vec!["127.0.0.1:2".parse().unwrap()]);
        start.engine.handle(0, Input::Discovered { peer: other, name: None, addresses });
        start.engine.handle(0, Input::DialFailed { peer: other, error: DialError::NoAnswer });
        start.admitted(0);
        if is_committed_first {
            change(&mut start, 10, 1, true);
        }
        let why = Disconnect::Other("there is another connection".to_owned());
        start.engine.handle(10, Input::Closed { conn: ConnId(1), why });
        if !is_committed_first {
            change(&mut start, 10, 1, true);
        }
        assert!(!start.engine.advance_catch_up(10, true).unwrap().is_ready);
        start.admitted_over(20, ConnId(2));
        assert!(!start.engine.advance_catch_up(20, true).unwrap().is_ready, "the peer may have more");
        start.engine.handle(30, Input::Received { conn: ConnId(2), frame: Frame::InStep { round: 1 } });
        let progress = start.engine.advance_catch_up(30, true).unwrap();
        assert!(progress.is_ready && progress.detail.contains("caught up with 1 peer"), "{progress:?}");
    }
}

#[test]
fn empty_node_is_ready_when_all_listed_peers_are_empty() {
    let mut start = StartingNode::empty();
    let other = EndpointId([8; 32]);
    let addresses = vec!["127.0.0.1:2".parse().unwrap()];
    start.engine.handle(0, Input::Discovered { peer: other, name: None, addresses });
    start.admitted(0);
    start.in_sync(10);
    start.engine.handle(10, Input::DialFailed { peer: other, error: DialError::NoAnswer });
    assert!(!start.is_ready(DAY_MS, true), "the other peer may have documents");
    let hello = Hello { name: NodeName::new("other").unwrap(), incarnation: 1 };
    let conn = ConnId(2);
    start.engine.handle(20, rig::connected(conn, other, hello, true, None));
    assert!(!start.is_ready(20, true));
    start.engine.handle(20, Input::Received { conn, frame: Frame::InStep { round: 1 } });
    assert!(start.is_ready(20, true));
}

#[test]
fn empty_node_is_ready_when_no_source_lists_a_peer() {
    let mut start = StartingNode { catch_up: catch_up(true), ..StartingNode::new() };
    assert!(!start.is_ready(DAY_MS, false), "discovery may be down");
    assert!(start.catch_up.detail().contains("discovery"), "{:?}", start.catch_up.state);
    assert!(start.is_ready(DAY_MS, true));
}

#[test]
fn empty_node_does_not_trust_a_list_without_its_peer() {
    let mut start = StartingNode::empty();
    start.dial_failed(0, DialError::NoAnswer);
    assert!(!start.is_ready(DAY_MS, true));
    start.engine.handle(DAY_MS, Input::Forgotten { peer: *PEER });
    assert!(!start.is_ready(DAY_MS + BLOCKED_MS_MIN, true), "the peer may be restarting");
    assert_eq!(start.catch_up.wakeup_ms, Some(DAY_MS + FORGOTTEN_MS_MIN));
    assert!(start.is_ready(DAY_MS + FORGOTTEN_MS_MIN, true));
}

#[test]
fn empty_node_waits_for_a_peer_without_an_address() {
    let mut start = StartingNode { catch_up: catch_up(true), ..StartingNode::new() };
    let name = Some(NodeName::new("peer").unwrap());
    start.engine.handle(0, Input::Discovered { peer: *PEER, name, addresses: Vec::new() });
    assert!(!start.is_ready(DAY_MS, true));
    let detail = start.catch_up.detail();
    assert!(detail.contains("cannot reach peer (no address"), "{detail}");
}

#[test]
fn unsynced_empty_node_is_ready_only_while_connected() {
    let mut start = StartingNode::empty();
    start.admitted(0);
    start.in_sync(5);
    assert!(!start.is_ready(5, false), "the list of peers is not complete");
    change(&mut start, 10, 1, true);
    assert!(!start.is_ready(10, true), "being as empty as the peer does not count");
    let why = Disconnect::Other("the cable was pulled".to_owned());
    start.engine.handle(20, Input::Closed { conn: ConnId(1), why });
    assert!(!start.is_ready(DAY_MS, true), "the peer has more documents");
    start.admitted_over(DAY_MS, ConnId(2));
    assert!(!start.is_ready(DAY_MS, true), "the peer has had no time to send the rest");
    assert_eq!(start.catch_up.wakeup_ms, Some(DAY_MS + QUIET_MS_MAX));
    assert!(start.is_ready(DAY_MS + QUIET_MS_MAX, true));
}

#[test]
fn empty_node_in_a_large_empty_formation_becomes_ready() {
    let mut start = StartingNode::empty();
    start.admitted(0);
    let mut views = start.engine.peers();
    let mut idle = views[0].clone();
    (idle.peer, idle.state) = (EndpointId([8; 32]), PeerState::Idle);
    views.push(idle);
    for now_ms in (0..QUIET_MS_MAX).step_by(5_000) {
        // Reconciliations with the connected peer repeat.
        views[0].in_step_at_ms = Some(now_ms);
        assert_eq!(start.catch_up.look(now_ms, &views, true, PeerStarts::Settled), None);
    }
    assert_eq!(start.catch_up.wakeup_ms, Some(QUIET_MS_MAX));
    assert!(matches!(
        start.catch_up.look(QUIET_MS_MAX, &views, true, PeerStarts::Settled),
        Some(StartReport::Ready(_))
    ));
}

#[test]
fn empty_node_waits_for_the_source_of_its_documents() {
    let mut start = StartingNode::empty();
    start.admitted(0);
    change(&mut start, 10, 1, true);
    let mut views = start.engine.peers();
    assert_eq!(start.catch_up.look(10, &views, true, PeerStarts::Settled), None);
    // The source is cut off, and another node has the same part of the documents.
    let mut other = views[0].clone();
    (other.peer, other.name, other.in_step_at_ms) = (EndpointId([8; 32]), None, Some(20));
    (views[0].state, views[0].dial_error) = (PeerState::Waiting, Some(DialError::NoAnswer));
    views.push(other);
    assert_eq!(start.catch_up.look(20, &views, true, PeerStarts::Settled), None);
    assert!(matches!(
        start.catch_up.look(DAY_MS, &views, true, PeerStarts::Settled),
        Some(StartReport::Blocked(_))
    ));
}

#[test]
fn limited_peer_that_reconnects_does_not_make_an_empty_node_ready() {
    let mut start = StartingNode::empty();
    let (other, addresses) = (EndpointId([8; 32]), vec!["127.0.0.1:2".parse().unwrap()]);
    start.engine.handle(0, Input::Discovered { peer: other, name: None, addresses });
    start.engine.handle(0, Input::DialFailed { peer: other, error: DialError::NoAnswer });
    start.admitted(0);
    change(&mut start, 10, 1, true);
    let why = Disconnect::Other("the cable was pulled".to_owned());
    start.engine.handle(20, Input::Closed { conn: ConnId(1), why });
    start.admitted_over(30, ConnId(2));
    assert!(!start.is_ready(30, true), "the peer's scope has not arrived yet");
    let mut views = start.engine.peers();
    views.iter_mut().find(|view| view.peer == *PEER).unwrap().scope = Some("receives orders".to_owned());
    start.catch_up.look(DAY_MS, &views, true, PeerStarts::Settled);
    let state = start.catch_up.state;
    assert!(matches!(state, StartState::Blocked(Blocked::Unreachable(..))), "{state:?}");
}

#[test]
fn empty_gateway_waits_30_seconds_for_a_peer_that_cannot_become_equal() {
    let mut start = StartingNode::empty();
    start.admitted(0);
    let mut views = start.engine.peers();
    views[0].scope = Some("receives orders".to_owned());
    views[0].why_unknown = Some(WhyUnknown::OneWay);
    assert_eq!(start.catch_up.look(10, &views, true, PeerStarts::Settled), None);
    assert_eq!(start.catch_up.wakeup_ms, Some(QUIET_MS_MAX));
    assert!(matches!(
        start.catch_up.look(QUIET_MS_MAX, &views, true, PeerStarts::Settled),
        Some(StartReport::Ready(_))
    ));
}

#[test]
fn empty_node_waits_without_limit_for_a_limited_peer_unless_it_has_only_settings() {
    for (has_dropped_settings, to_receive, to_merge, is_ready) in
        [(false, 0, 0, false), (true, 1, 0, false), (true, 0, 1, false), (true, 0, 0, true)]
    {
        let mut start = StartingNode::empty();
        start.admitted(0);
        let mut views = start.engine.peers();
        views[0].scope = Some("receives orders".to_owned());
        views[0].has_dropped_settings = has_dropped_settings;
        views[0].sync.documents_to_receive = to_receive;
        views[0].documents_to_merge = to_merge;
        assert_eq!(start.catch_up.look(QUIET_MS_MAX - 1, &views, true, PeerStarts::Settled), None);
        start.catch_up.look(DAY_MS, &views, true, PeerStarts::Settled);
        assert_eq!(start.catch_up.is_ready(), is_ready, "{views:?}");
    }
}

impl StartingNode {
    /// Returns an empty node that is in sync with `PEER`.
    fn beside_empty_peer() -> Self {
        let mut start = Self::empty();
        start.admitted(0);
        start.in_sync(0);
        start
    }

    /// Receives the record of the node `n<node>`, which has a link to `n<link>`. `PEER` is `n9`.
    fn record(&mut self, now_ms: u64, node: u8, version: &str, link: u8) {
        let id = |number| if number == 9 { *PEER } else { EndpointId([number; 32]) };
        let record = NodeRecord {
            origin: id(node),
            name: NodeName::new(&format!("n{node}")).unwrap(),
            role: Label::default(),
            version: Label::new(version).unwrap(),
            stamp: RecordVersion { epoch: 1, incarnation: 1, sequence: now_ms },
            is_here: true,
            age_ms: 0,
            uptime_ms: 0,
            links_total: 1,
            links: vec![LinkReport {
                peer: id(link).tag(),
                is_silent: false,
                measure: PathStats::default(),
                kind: Default::default(),
            }],
        };
        self.engine.handle(now_ms, Input::Received { conn: ConnId(1), frame: Frame::Presence(vec![record]) });
    }

    /// Returns the state with the phases of other nodes, if `PEER` was last in sync at `equal_at_ms`.
    fn state(&mut self, now_ms: u64, equal_at_ms: u64) -> StartState {
        let mut views = self.engine.peers();
        views
            .iter_mut()
            .filter(|view| view.peer == *PEER)
            .for_each(|view| view.in_step_at_ms = Some(equal_at_ms));
        self.catch_up.look(now_ms, &views, true, self.engine.presence.peer_starts());
        self.catch_up.state.clone()
    }
}

#[test]
fn empty_node_waits_along_a_chain_and_then_reconciles_again() {
    let mut start = StartingNode::beside_empty_peer();
    assert_eq!(start.state(0, 0), StartState::Asking);
    start.record(1, 9, "1+waiting", 8);
    assert_eq!(start.state(1, 0), StartState::Asking);
    start.record(2, 8, "1+searching", 9);
    assert_eq!(start.state(DAY_MS, 0), StartState::Blocked(Blocked::Behind(NodeName::new("n8").unwrap())));
    assert_eq!(start.catch_up.phase, StartPhase::Waiting);
    assert!(start.engine.topology().nodes.iter().all(|node| node.version.as_str() == "1"));
    start.record(3, 8, "1+waiting", 9);
    assert_eq!(start.state(DAY_MS, 0), StartState::Syncing(vec!["peer".to_owned()]));
    assert_eq!(start.state(DAY_MS, DAY_MS), StartState::Ready(ReadyReason::AllEmpty(1)));
    assert_eq!(start.catch_up.phase, StartPhase::Ready);
}

#[test]
fn empty_node_does_not_wait_behind_a_ready_peer() {
    let mut start = StartingNode::beside_empty_peer();
    start.record(1, 9, "1", 8);
    start.record(1, 8, "1+searching", 9);
    assert_eq!(start.state(1, 0), StartState::Ready(ReadyReason::AllEmpty(1)));
}

#[test]
fn part_of_the_documents_of_a_gateway_is_not_enough() {
    let mut start = StartingNode::beside_empty_peer();
    start.record(1, 9, "1+receiving", 8);
    change(&mut start, 10, 1, true);
    assert_eq!(start.state(DAY_MS, 20), StartState::Following(NodeName::new("n9").unwrap()));
}

#[test]
fn pod_with_documents_is_unready_while_its_secret_is_refused() {
    let pod = StartOptions { is_pod: true, ..StartOptions::default() };
    let mut start = StartingNode { catch_up: CatchUp::new(0, pod, false, false), ..StartingNode::found() };
    start.dial_failed(0, DialError::OtherFormation);
    assert_eq!(start.look(0), None);
    assert!(
        matches!(start.look(DAY_MS), Some(StartReport::Blocked(reason)) if reason.contains("secrets differ"))
    );
    start.admitted(DAY_MS);
    start.in_sync(DAY_MS);
    assert!(matches!(start.look(DAY_MS), Some(StartReport::Ready(_))));
}

#[test]
fn replacement_is_unready_beside_a_near_peer_that_is_too_old() {
    let is_blocked = |options, is_empty, is_near| {
        let mut start =
            StartingNode { catch_up: CatchUp::new(0, options, is_empty, false), ..StartingNode::found() };
        start.dial_failed(0, DialError::TooOld { is_near });
        start.look(0);
        let Some(StartReport::Blocked(reason)) = start.look(DAY_MS) else { return false };
        assert!(reason.contains("upgrade through 0.7") && !reason.contains("START_ALONE"), "{reason}");
        true
    };
    let pod = StartOptions { is_pod: true, ..StartOptions::default() };
    let (alone, ephemeral) =
        (StartOptions { start_alone: true, ..pod }, StartOptions { is_ephemeral: true, ..pod });
    assert!(is_blocked(StartOptions::default(), true, false));
    assert!(is_blocked(alone, true, true));
    // A client has written to the unready pod, and its container has restarted.
    assert!(is_blocked(ephemeral, false, true));
    // A pod with a volume can upgrade directly, and another site holds up no restart.
    assert!(!is_blocked(pod, false, true));
    assert!(!is_blocked(ephemeral, false, false));
}
