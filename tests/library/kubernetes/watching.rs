//! Watching EndpointSlices, and failures from which a watch recovers.

use peat_mesh::KubernetesOptions;
use peat_mesh::internals::discovery::DiscoveryEvent::{PeerLost, PeerUpdated};
use peat_mesh_testing::cluster::{Cluster, slice};

use super::{Watcher, found, id, info};
use crate::rig::settings;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slices_are_listed_once_and_then_watched() {
    let cluster = Cluster::start().await;
    cluster.put(slice("one", &[("a", "10.0.0.1"), ("me", "10.0.0.9")], 4001));
    cluster.put(slice("two", &[("b", "10.0.0.2")], 4002));
    let mut watcher = Watcher::start(&cluster);
    assert_eq!(watcher.next().await, found("a", "10.0.0.1:4001"));
    assert_eq!(watcher.next().await, found("b", "10.0.0.2:4002"), "the second page");
    let status = watcher.works().await;
    let words = "watching endpointslices with app=peat-mesh in namespace \"fleet\": 2 peers in 2 slices";
    assert_eq!((&*status.detail, status.complete, status.worked), (words, true, true));

    cluster.put(slice("three", &[("c", "10.0.0.3")], 4003));
    assert_eq!(watcher.next().await, found("c", "10.0.0.3:4003"));
    cluster.put(slice("one", &[("a", "10.0.0.11")], 4001));
    assert_eq!(watcher.next().await, PeerUpdated(info("a", "10.0.0.11:4001")));
    cluster.delete("two");
    assert_eq!(watcher.next().await, PeerLost(id("b")));
    watcher.status(|status| status.detail.ends_with("2 peers in 2 slices")).await;
    let lists = cluster.requests().iter().filter(|request| request.starts_with("list")).count();
    assert_eq!(lists, 2, "one for each page, and no more: {:?}", cluster.requests());
    watcher.0.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_is_complete_when_it_has_this_pod() {
    let cluster = Cluster::start().await;
    let mut watcher = Watcher::start(&cluster);
    let status = watcher.works().await;
    let words = "0 peers in 0 slices; waiting until they list this pod";
    assert!(!status.complete && status.detail.ends_with(words), "{status}");
    cluster.put(slice("one", &[("me", "10.0.0.9")], 4001));
    assert!(watcher.status(|status| status.detail.ends_with("0 peers in 1 slice")).await.complete);
}

#[tokio::test]
async fn list_without_this_pod_is_complete_after_a_minute() {
    let cluster = Cluster::start().await;
    let mut watcher = Watcher::start(&cluster);
    assert!(!watcher.works().await.complete);
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    tokio::time::resume();
    watcher.status(|status| status.complete && status.detail.ends_with("0 peers in 0 slices")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_watch_resumes_without_missing_changes() {
    let cluster = Cluster::start().await;
    cluster.put(slice("one", &[("a", "10.0.0.1")], 4001));
    let mut watcher = Watcher::start(&cluster);
    watcher.next().await;
    watcher.works().await;
    cluster.bookmark();
    cluster.put(slice("two", &[("b", "10.0.0.2")], 4002));
    assert_eq!(watcher.next().await, found("b", "10.0.0.2:4002"));
    cluster.bookmark();
    cluster.cut();
    cluster.put(slice("three", &[("c", "10.0.0.3")], 4003));
    assert_eq!(watcher.next().await, found("c", "10.0.0.3:4003"));
    // The last bookmark can arrive before the cut or not. The change before it always arrives.
    let asked = cluster.requests();
    let lists = asked.iter().filter(|request| request.starts_with("list")).count();
    let last = asked.last().unwrap();
    assert_eq!(lists, 1, "{asked:?}");
    assert!(["watch 103 with token-1", "watch 104 with token-1"].contains(&&**last), "{asked:?}");
    assert!(watcher.works().await.worked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_watch_starts_from_the_last_bookmark() {
    let cluster = Cluster::start().await;
    let mut watcher = Watcher::with(KubernetesOptions { watch_secs: 1, ..settings(&cluster) });
    watcher.works().await;
    cluster.bookmark();
    let from =
        |requests: &[String], version: &str| requests.iter().any(|request| request.starts_with(version));
    cluster.until_asked("watched from the bookmark", |requests| from(requests, "watch 101 ")).await;
    assert!(watcher.works().await.running);
    assert_eq!(cluster.requests().iter().filter(|request| request.starts_with("list")).count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_version_causes_a_new_list_and_reports_its_differences() {
    for gone_is_a_status in [false, true] {
        let cluster = Cluster::start().await;
        cluster.put(slice("one", &[("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "10.0.0.3")], 4001));
        let mut watcher = Watcher::start(&cluster);
        for _ in 0..3 {
            watcher.next().await;
        }
        watcher.works().await;
        let pods = [("b", "10.0.0.2"), ("c", "10.0.0.33"), ("d", "10.0.0.4"), ("me", "10.0.0.9")];
        let new = slice("one", &pods, 4001);
        cluster.change_behind_its_back(gone_is_a_status, vec![new]);
        assert_eq!(watcher.next().await, PeerLost(id("a")));
        assert_eq!(watcher.next().await, PeerUpdated(info("c", "10.0.0.33:4001")));
        assert_eq!(watcher.next().await, found("d", "10.0.0.4:4001"));
        let status = watcher.works().await;
        assert!(status.detail.ends_with("3 peers in 1 slice"), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: real timeouts"]
async fn watch_on_a_silent_connection_is_renewed() {
    let cluster = Cluster::start().await;
    let mut watcher = Watcher::with(KubernetesOptions { watch_secs: 1, ..settings(&cluster) });
    watcher.works().await;
    cluster.mute(true);
    cluster.put(slice("one", &[("a", "10.0.0.1")], 4001));
    let watches = |requests: &[String]| requests.iter().filter(|text| text.starts_with("watch")).count();
    let before = watches(&cluster.requests());
    cluster.until_asked("watched again", |requests| watches(requests) > before).await;
    cluster.mute(false);
    // The watch that started while the server did not answer never gets an answer, but the next one does.
    assert_eq!(watcher.next().await, found("a", "10.0.0.1:4001"));
    assert!(watcher.works().await.worked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_that_end_immediately_are_repeated() {
    let cluster = Cluster::start().await;
    let mut watcher = Watcher::start(&cluster);
    watcher.works().await;
    let watches = |requests: &[String]| requests.iter().filter(|text| text.starts_with("watch")).count();
    // The source is running after the list. Its first watch can start later, and must not be one of the three.
    cluster.until_asked("watched", |requests| watches(requests) == 1).await;
    cluster.end_watches_at_once(3);
    cluster.until_asked("watched five times", |requests| watches(requests) == 5).await;
    cluster.put(slice("one", &[("a", "10.0.0.1")], 4001));
    assert_eq!(watcher.next().await, found("a", "10.0.0.1:4001"));
    assert!(watcher.0.status()[0].running);
}
