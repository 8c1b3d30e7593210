//! Failures of the API server: the status has the cause, known peers stay, and discovery recovers.

use std::fs;

use peat_mesh::KubernetesOptions;
use peat_mesh_testing::cluster::{Cluster, slice};
use tokio::time::{Duration, timeout};

use super::{Watcher, found};
use crate::rig::settings;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_stay_known_while_the_api_server_is_down() {
    let mut cluster = Cluster::start().await;
    cluster.put(slice("one", &[("a", "10.0.0.1"), ("me", "10.0.0.9")], 4001));
    let mut watcher = Watcher::start(&cluster);
    watcher.next().await;
    watcher.works().await;
    cluster.down().await;
    let status = watcher.waits_with("cannot be reached: ").await;
    assert!(status.worked && status.complete, "{status:?}");
    assert!(status.detail.contains("known peers are kept"), "{status}");
    assert!(watcher.0.events.try_recv().is_err(), "known peers must stay");
    cluster.put(slice("two", &[("b", "10.0.0.2")], 4002));
    cluster.up().await;
    assert_eq!(watcher.next().await, found("b", "10.0.0.2:4002"));
    watcher.works().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discovery_waits_for_an_api_server_that_starts_later() {
    let mut cluster = Cluster::start().await;
    cluster.down().await;
    cluster.put(slice("one", &[("a", "10.0.0.1")], 4001));
    let mut watcher = Watcher::start(&cluster);
    let status = watcher.waits_with("cannot be reached: Connection refused; retrying").await;
    assert!(!status.worked && !status.complete, "{status:?}");
    cluster.up().await;
    assert_eq!(watcher.next().await, found("a", "10.0.0.1:4001"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_permission_is_reported_until_it_is_granted() {
    for verb in ["list", "watch"] {
        let cluster = Cluster::start().await;
        cluster.put(slice("own", &[("me", "10.0.0.9")], 4001));
        cluster.forbid(Some(verb));
        let mut watcher = Watcher::start(&cluster);
        let status = watcher.waits_with("not allowed").await;
        let words = format!(
            "not allowed to {verb} endpointslices in namespace \"fleet\": the service account \
             system:serviceaccount:fleet:default needs list and watch on endpointslices in discovery.k8s.io"
        );
        assert!(status.detail.starts_with(&words), "{status}");
        assert!(!status.worked, "{status:?}");
        assert_eq!(status.complete, verb == "watch", "only a refused list is incomplete");
        cluster.forbid(None);
        assert!(watcher.works().await.worked);
        cluster.put(slice("one", &[("a", "10.0.0.1")], 4001));
        assert_eq!(watcher.next().await, found("a", "10.0.0.1:4001"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_token_is_read_again_from_its_file() {
    let cluster = Cluster::start().await;
    let mut watcher = Watcher::start(&cluster);
    watcher.works().await;
    cluster.write_token("token-2");
    cluster.demand("token-2");
    cluster.put(slice("one", &[("a", "10.0.0.1")], 4001));
    assert_eq!(watcher.next().await, found("a", "10.0.0.1:4001"));
    let asked = cluster.requests();
    assert!(asked.iter().any(|request| request.ends_with(" with token-2")), "{asked:?}");

    cluster.demand("token-3");
    let status = watcher.waits_with("does not accept the token in ").await;
    assert!(status.detail.contains("read again before each attempt"), "{status}");
    cluster.put(slice("two", &[("b", "10.0.0.2")], 4002));
    cluster.write_token("token-3");
    assert_eq!(watcher.next().await, found("b", "10.0.0.2:4002"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_service_account_files_are_reported() {
    let cluster = Cluster::start().await;
    let names = [("token", "No such file"), ("ca.crt", "No such file"), ("namespace", "No such file")];
    for (name, why) in names {
        let path = cluster.account().join(name);
        let content = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        let mut watcher = Watcher::start(&cluster);
        let status = watcher.waits_with(&format!("{} cannot be read: {why}", path.display())).await;
        assert!(status.detail.contains("automountServiceAccountToken"), "{status}");
        fs::write(&path, content).unwrap();
        watcher.works().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_server_with_an_untrusted_certificate_gets_no_token() {
    let (cluster, other) = (Cluster::start().await, Cluster::start().await);
    let ca_file = other.account().join("ca.crt");
    let mut watcher = Watcher::with(KubernetesOptions { ca_file, ..settings(&cluster) });
    watcher.waits_with("cannot be reached: invalid peer certificate").await;
    assert_eq!(cluster.requests(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_does_not_wait_for_a_silent_server() {
    let cluster = Cluster::start().await;
    cluster.mute(true);
    let watcher = Watcher::start(&cluster);
    cluster.until_asked("asked", |requests| !requests.is_empty()).await;
    let stopped = timeout(Duration::from_secs(5), watcher.0.shutdown()).await;
    assert!(stopped.is_ok());
}
