//! The program as in a pod: an API server in the test, and the service account files at their usual path.
//!
//! Needs root to mount these files for the node only. The tests are skipped without it.

use std::path::Path;
use std::process::Command;

use peat_mesh_testing::cluster::{Cluster, slice};
use peat_mesh_testing::{Process, Setup, is_root, skip};
use serde_json::Value;

use crate::absent_peers::{following, succeed, verdict};

/// Puts the service account files where every pod has them, visible only to the node. Then starts the node.
const POD: &str = "mount -t tmpfs tmpfs /var/run && folder=/var/run/secrets/kubernetes.io/serviceaccount && \
                   mkdir -p $folder && cp \"$0\"/* $folder/ && exec \"$@\"";

fn can_be_a_pod(account: &Path) -> Result<(), String> {
    if !is_root() {
        return Err("only root can mount the service account files".to_owned());
    }
    let tried = Command::new("unshare").args(["-m", "sh", "-c", POD]).arg(account).arg("true").output();
    match tried {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Err(format!("unshare: {error}")),
    }
}

/// A node as in a pod of this name, without settings for discovery.
fn pod(name: &str, cluster: &Cluster, data: &Path) -> Setup {
    Setup::node(name, data)
        .unset("PEAT_DISCOVERY")
        .unset("PEAT_STATIC_PEERS")
        .set("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        .set("KUBERNETES_SERVICE_PORT", &cluster.address.port().to_string())
        .wrapper(&["unshare", "-m", "sh", "-c", POD, cluster.account().to_str().unwrap()])
}

fn discovery(node: &Process) -> (u16, Value) {
    let (status, ready) = node.get("/api/v1/ready");
    let checks = ready["checks"].as_array().unwrap();
    (status, checks.iter().find(|check| check["name"] == "discovery").unwrap().clone())
}

/// Returns whether an operator who searches the log for "error" finds a line.
fn has_error(lines: &str) -> bool {
    lines.to_ascii_lowercase().contains("error")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: needs root"]
async fn pods_with_only_a_secret_connect_without_logged_errors() {
    let cluster = Cluster::start().await;
    if let Err(reason) = can_be_a_pod(cluster.account()) {
        skip(&format!("cannot mount: {reason}"));
        return;
    }
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let pods =
        [pod("peat-mesh-0", &cluster, folders[0].path()), pod("peat-mesh-1", &cluster, folders[1].path())];
    tokio::task::block_in_place(|| {
        let (zero, one) = (pods[0].serve(), pods[1].serve());
        cluster.put(slice("zero", &[("peat-mesh-0", "127.0.0.1")], zero.quic().port()));
        cluster.put(slice("one", &[("peat-mesh-1", "127.0.0.1")], one.quic().port()));
        zero.connected_to("peat-mesh-1");
        one.connected_to("peat-mesh-0");
        zero.put("c/x", &serde_json::json!({"n": 1}));
        one.until_document("c/x", &serde_json::json!({"n": 1}));
        // A push can arrive before the first reconciliation ends, which an empty pod waits for.
        zero.until_ready();
        let (status, found) = discovery(&zero);
        assert_eq!((status, &found["ok"]), (200, &Value::Bool(true)), "{found}");
        // A real API server regularly ends watches and closes connections.
        cluster.cut();
        cluster.put(slice("two", &[("peat-mesh-2", "127.0.0.1")], 9));
        zero.line_with("PeerFound");
        for ended in [zero.stop(), one.stop()] {
            assert!(!has_error(&ended.out) && ended.err.is_empty(), "{}", ended.all());
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: needs root"]
async fn pod_without_permission_serves_but_is_not_ready() {
    let cluster = Cluster::start().await;
    if let Err(reason) = can_be_a_pod(cluster.account()) {
        skip(&format!("cannot mount: {reason}"));
        return;
    }
    cluster.forbid(Some("watch"));
    let folder = tempfile::tempdir().unwrap();
    let setup = pod("peat-mesh-0", &cluster, folder.path());
    let node = tokio::task::block_in_place(|| setup.serve());
    cluster.until_asked("tried again", |requests| requests.len() >= 8).await;
    tokio::task::block_in_place(|| {
        let (status, found) = discovery(&node);
        let detail = found["detail"].as_str().unwrap();
        assert_eq!((status, &found["ok"]), (503, &Value::Bool(false)), "{found}");
        assert!(detail.contains("not allowed to watch endpointslices in namespace \"fleet\""), "{found}");
        assert_eq!(node.put("c/x", &serde_json::json!({"n": 1})).0, 201);
        let log = node.stop().out;
        assert_eq!(log.matches("not allowed to watch").count(), 1, "{log}");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: needs root"]
async fn last_pod_works_alone_after_a_restart_during_which_the_others_were_removed() {
    let cluster = Cluster::start().await;
    if let Err(reason) = can_be_a_pod(cluster.account()) {
        skip(&format!("cannot mount: {reason}"));
        return;
    }
    let (folder, names) = (tempfile::tempdir().unwrap(), ["peat-mesh-0", "peat-mesh-1", "peat-mesh-2"]);
    let setups = names.map(|name| pod(name, &cluster, &folder.path().join(name)));
    tokio::task::block_in_place(|| {
        let [zero, one, two] = setups.each_ref().map(Setup::serve);
        // Like a pod that terminates, the third one is not listed, and dials the others.
        for node in [&zero, &one] {
            cluster.put(slice(&node.name, &[(&node.name, "127.0.0.1")], node.quic().port()));
        }
        assert_eq!(zero.put("reports/today", &serde_json::json!({})).0, 201);
        zero.until_answer("/api/v1/sync", |sync| sync["in_sync"] == true && sync["connected"] == 2);
        for node in [zero, one, two] {
            node.stop();
        }
        cluster.delete(names[1]);

        let zero = setups[0].serve();
        zero.until_ready();
        assert_eq!(verdict(&zero), (200, vec![]));
        assert_eq!(zero.get("/api/v1/sync").1["summary"], "no peer is known");
        let printed = succeed(&zero, &["backup", folder.path().join("backup.tar").to_str().unwrap()]).all();
        assert!(!printed.contains("caught up"), "{printed}");
        assert_eq!(zero.get("/api/v1/collections/reports/sync").1["complete"], true);
        drop(following(&zero, Setup::empty(), folder.path()));
    });
}
