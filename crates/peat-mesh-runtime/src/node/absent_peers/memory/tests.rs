use std::sync::Arc;

use peat_mesh_core::ConnId;
use peat_mesh_core::membership::Keyring;
use peat_mesh_core::store::Store as _;

use super::FoundBy::{Contact, Kubernetes, Mdns, Static};
use super::*;
use crate::node::absent_peers::saving::SaveCause;
use crate::rig::Rig;

const DAY_MS: u64 = 86_400_000;
const TODAY_MS: u64 = CLOCK_MS_MIN + 400 * DAY_MS;

fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

fn at(running_ms: u64, wall_ms: Option<u64>) -> PeerClocks {
    PeerClocks { engine_ms: running_ms, running_ms, wall_ms }
}

/// `depot` is the static peer, if there is one.
fn setup(sources: &[FoundBy]) -> PeerSetup {
    PeerSetup {
        own_name: Some(name("pod-0")),
        secrets: ["aa".to_owned()].into(),
        sources: sources.iter().copied().collect(),
        static_names: sources.contains(&Static).then(|| name("depot")).into_iter().collect(),
        static_keys: BTreeSet::new(),
    }
}

/// Returns a function that makes the view of a connected peer, which was in sync at a time.
fn views() -> impl Fn(&str, bool, u64) -> PeerView {
    let model = Rig::new().node().shared().peers.borrow()[0].clone();
    move |text, is_discovered, synced_ms| {
        let mut view = model.clone();
        (view.peer, view.name) = (EndpointId(blake3::hash(text.as_bytes()).into()), Some(name(text)));
        (view.conn, view.was_connected, view.is_discovered) = (Some(ConnId(1)), true, is_discovered);
        view.last_in_step_ms = Some(synced_ms);
        view
    }
}

fn no_members() -> MemberList {
    MemberList::new(&Arc::new(Keyring::of_secret(&[1; 32])))
}

fn after(sources: &[FoundBy], views: &[PeerView], now: PeerClocks) -> PeerMemory {
    let mut memory = PeerMemory::new(setup(sources), &PeersNote::default());
    memory.observe(views, &no_members(), now);
    memory
}

fn restarted(memory: &PeerMemory, now: PeerClocks, setup: PeerSetup) -> PeerMemory {
    let text = serde_json::to_string(&memory.note(now)).unwrap();
    PeerMemory::new(setup, &serde_json::from_str(&text).unwrap())
}

fn listed(memory: &PeerMemory) -> Vec<(&str, FoundBy)> {
    memory.peers.iter().map(|(name, peer)| (name.as_str(), peer.found_by)).collect()
}

#[tokio::test]
async fn restart_drops_the_peers_that_the_configuration_no_longer_expects() {
    let (view, now) = (views(), at(10, Some(TODAY_MS)));
    let mut announced = view("stranger", true, 0);
    announced.was_connected = false;
    let peers = [view("depot", true, 5), view("office", true, 5), view("truck", false, 5), announced];
    let memory = after(&[Static, Mdns], &peers, now);
    let all = [("depot", Static), ("office", Mdns), ("truck", Contact)];
    assert_eq!(listed(&restarted(&memory, now, setup(&[Static, Mdns]))), all);
    assert_eq!(listed(&restarted(&memory, now, setup(&[Static, Mdns, Kubernetes]))), all);
    assert_eq!(listed(&restarted(&memory, now, setup(&[Mdns]))), [all[1]]);
    assert_eq!(listed(&restarted(&memory, now, setup(&[Static]))), [all[0]]);
    assert_eq!(listed(&restarted(&memory, now, setup(&[]))), []);
    let other_list = PeerSetup { static_names: [name("office")].into(), ..setup(&[Static, Mdns]) };
    assert_eq!(listed(&restarted(&memory, now, other_list)), [("office", Static), all[2]]);
}

#[tokio::test]
async fn peers_survive_a_rotation_of_the_secret_and_a_copy_of_the_folder_but_not_another_formation() {
    let now = at(10, Some(TODAY_MS));
    let memory = after(&[], &[views()("office", false, 5), views()("truck", false, 5)], now);
    let with =
        |ids: &[&str]| PeerSetup { secrets: ids.iter().map(ToString::to_string).collect(), ..setup(&[]) };
    let rotating = restarted(&memory, now, with(&["aa", "bb"]));
    assert_eq!(rotating.note(now).urgency(&memory.note(now)), NoteUrgency::Now);
    assert_eq!(restarted(&rotating, now, with(&["bb"])).peers.len(), 2);
    assert_eq!(listed(&restarted(&memory, now, with(&["bb"]))), []);
    let copy = PeerSetup { own_name: Some(name("office")), ..setup(&[]) };
    assert_eq!(listed(&restarted(&memory, now, copy)), [("truck", Contact)]);
}

#[tokio::test]
async fn replica_that_dials_a_pod_is_left_to_kubernetes_even_while_it_is_not_listed() {
    let view = views();
    let peers = [view("laptop", false, 5), view("other", true, 5), view("pod-1", false, 5)];
    let memory = after(&[Kubernetes], &peers, at(10, None));
    assert_eq!(listed(&memory), [("laptop", Contact), ("other", Kubernetes), ("pod-1", Kubernetes)]);
}

#[tokio::test]
async fn wrong_clock_gives_no_wrong_time_of_the_last_sync() {
    let peers = [views()("office", false, 1_000)];
    let mut memory = after(&[], &peers, at(2_000, None));
    let times = |memory: &PeerMemory, now| {
        let peer = &memory.peers[&name("office")];
        (peer.last_sync.wall_ms(now), peer.since_last_sync(now).map(|age| age.as_millis() as u64))
    };
    assert_eq!(times(&memory, at(2_000, None)), (None, Some(1_000)));
    // The machine sleeps for a day, and its clock is set afterwards.
    let now = PeerClocks { engine_ms: 3_000, running_ms: DAY_MS + 1_000, wall_ms: Some(TODAY_MS) };
    memory.observe(&peers, &no_members(), now);
    let synced_ms = Some(TODAY_MS - DAY_MS);
    assert_eq!(times(&memory, now), (synced_ms, Some(DAY_MS)));
    let memory = restarted(&memory, now, setup(&[]));
    assert_eq!(times(&memory, at(0, Some(TODAY_MS + DAY_MS))), (synced_ms, Some(2 * DAY_MS)));
    assert_eq!(times(&memory, at(0, Some(TODAY_MS - 9 * DAY_MS))), (synced_ms, None));
    assert_eq!(times(&memory, at(0, None)), (synced_ms, None));
}

#[tokio::test]
async fn large_formation_costs_a_limited_number_of_peers_and_of_immediate_saves() {
    let (view, mut memory) = (views(), after(&[], &[], at(0, None)));
    let (mut saved, mut saves_count) = (PeersNote::default(), 0);
    let peers =
        Vec::from_iter((0..2 * REMEMBERED_COUNT_MAX as u64).map(|n| view(&format!("n{n}"), false, n)));
    let now = at(DAY_MS, Some(TODAY_MS));
    for peer in &peers[..3 * PROMPT_COUNT_MAX] {
        memory.observe(std::slice::from_ref(peer), &no_members(), now);
        if memory.note(now).urgency(&saved) == NoteUrgency::Now {
            (saved, saves_count) = (memory.note(now), saves_count + 1);
        }
    }
    assert_eq!(saves_count, PROMPT_COUNT_MAX);
    memory.observe(&peers, &no_members(), now);
    let latest = peers[REMEMBERED_COUNT_MAX..].iter().filter_map(|peer| peer.name.as_ref());
    assert_eq!(BTreeSet::from_iter(memory.peers.keys()), latest.collect());
}

#[tokio::test]
async fn further_sync_with_a_saved_peer_is_not_urgent() {
    let (view, now) = (views(), at(DAY_MS, Some(TODAY_MS)));
    let mut memory = after(&[], &[view("office", false, 0)], now);
    let saved = memory.note(now);
    assert_eq!(memory.note(at(2 * DAY_MS, Some(TODAY_MS + DAY_MS + 1))).urgency(&saved), NoteUrgency::Saved);
    memory.observe(&[view("office", false, DAY_MS)], &no_members(), now);
    assert_eq!(memory.note(now).urgency(&saved), NoteUrgency::Later);
}

#[tokio::test]
async fn hourly_save_writes_nothing_until_a_document_has_changed() {
    let rig = Rig::new();
    rig.node().save_peers(SaveCause::Time).await.unwrap();
    assert_eq!(rig.store.note("peers").unwrap(), "");
    rig.node().collection("c").unwrap().put("x", &serde_json::json!({})).await.unwrap();
    rig.node().save_peers(SaveCause::Time).await.unwrap();
    assert!(rig.store.note("peers").unwrap().contains("alpha/peat-mesh-1"));
}
