//! A rolling update from version 0.7 of three hubs without volumes, which serve a leaf that sleeps.
//!
//! Each new pod starts with an empty data folder, so everything must pass from the old pods to the new ones. The scenarios
//! `thin-update-…` and `far-released` of `tests/lab` cover slow links.

use std::collections::BTreeMap;
use std::path::Path;

use peat_mesh_testing::{Process, Setup, content, program, released_program, reserve_port, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::{Documents, add_file, command, documents, file, history, put, send, until_in_sync};
use crate::files::{SEVENTH, node};

const PODS_COUNT: usize = 3;
const FILE_BYTES: usize = 300_000;
const ALL_PODS: &str = "acks=3&timeout_ms=25000";

/// Which side of a connection between two versions knows the address of the other one.
#[derive(Clone, Copy, PartialEq)]
enum Dialer {
    New,
    Old,
}

struct Cluster {
    folder: TempDir,
    ports: [u16; PODS_COUNT],
    /// Nothing listens on this port.
    closed_port: u16,
    dialer: Dialer,
}

impl Cluster {
    fn entry(&self, pod: usize) -> String {
        format!("mesh-{pod}@127.0.0.1:{}", self.ports[pod])
    }

    /// Prepares a pod with an empty data folder. The pods with the higher numbers are replaced first.
    fn pod(&self, pod: usize, program: &Path) -> Setup {
        let entry = |peer: usize| {
            if (pod > peer) == (self.dialer == Dialer::New) {
                self.entry(peer)
            } else {
                format!("mesh-{peer}@127.0.0.1:{}", self.closed_port)
            }
        };
        let peers: Vec<String> = (0..PODS_COUNT).filter(|peer| *peer != pod).map(entry).collect();
        node(&format!("mesh-{pod}"), &tempfile::tempdir_in(&self.folder).unwrap().keep())
            .program(program)
            .set("PEAT_IROH_BIND_PORT", &self.ports[pod].to_string())
            .set("PEAT_EPHEMERAL", "true")
            .peers(&peers)
    }
}

/// What every pod must have.
#[derive(Default)]
struct Written {
    documents: Documents,
    /// The content of the files, by hash.
    files: BTreeMap<String, Vec<u8>>,
    erased: Vec<String>,
}

impl Written {
    fn put(&mut self, node: &Process, doc: &str, value: Value) {
        put(node, doc, &value);
        self.documents.insert(doc.to_owned(), value);
    }

    /// Writes a document with a file, and a row.
    fn add(&mut self, node: &Process, id: &str) {
        let bytes = content(self.files.len() as u64, FILE_BYTES);
        let hash = add_file(node, &bytes);
        self.put(node, &format!("jobs/{id}"), json!({"photo": {"$blob": hash}}));
        self.put(node, &format!("positions/{id}"), json!({"speed": self.files.len()}));
        self.files.insert(hash, bytes);
    }

    /// Erases a document that all pods have, without `force`.
    fn erase(&mut self, pod: &Process, doc: &str) {
        put(pod, &format!("{doc}?{ALL_PODS}"), &json!({"note": "to be forgotten"}));
        let erased =
            send(pod, "POST", &format!("/documents/{doc}/erase?{ALL_PODS}"), "application/json", b"").json();
        let nodes_count = erased["nodes"].as_array().unwrap().len();
        assert_eq!((nodes_count, &erased["older_nodes"]), (PODS_COUNT, &json!([])), "{erased}");
        self.erased.push(doc.to_owned());
    }

    fn check_documents(&self, pod: &Process) {
        assert_eq!(documents(pod), self.documents, "{}", pod.name);
        for doc in &self.erased {
            assert_eq!(history(pod, doc), [], "{}: {doc}", pod.name);
        }
    }

    fn until_everywhere(&self, pods: &[Process]) {
        for pod in pods {
            pod.until("all documents", |pod| documents(pod) == self.documents);
        }
    }
}

/// Waits until each pod knows the version that each other pod runs now.
fn until_versions_are_known(pods: &[Process]) {
    let running =
        Vec::from_iter(pods.iter().map(|pod| (&pod.name, pod.get("/api/v1/node").1["version"].take())));
    for pod in pods {
        pod.until_answer("/api/v1/topology", |topology| {
            let nodes = topology["nodes"].as_array().unwrap();
            running.iter().all(|(name, version)| {
                nodes.iter().any(|it| {
                    it["node_id"] == **name && it["version"] == *version && it["state"] == "reachable"
                })
            })
        });
    }
}

/// Makes the leaf sync, and waits until it has delivered its files and sleeps again.
fn sync_and_sleep(leaf: &Process) {
    until("the leaf has synced", || {
        let (status, sync) = leaf.get("/api/v1/sync?wait_ms=5000");
        if status == 200 && sync["blobs"]["only_here_count"] == 0 { Ok(()) } else { Err(sync) }
    });
    leaf.until_answer("/api/v1/sync", |sync| sync["schedule"]["asleep"] == true);
}

fn update(dialer: Dialer) {
    let Some(released) = released_program(SEVENTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster {
        folder,
        ports: [(); PODS_COUNT].map(|()| reserve_port()),
        closed_port: reserve_port(),
        dialer,
    };
    let mut pods = Vec::from_iter((0..PODS_COUNT).map(|pod| cluster.pod(pod, &released).listen()));
    pods.iter().for_each(Process::until_ready);
    let admin = Setup::empty().program(&released);
    command(&admin, &pods[0], "collection set positions --history latest");
    let hubs = Vec::from_iter((0..PODS_COUNT).map(|pod| cluster.entry(pod))).join(",");
    command(
        &admin,
        &pods[0],
        &format!("group set vans --own jobs,positions --sync-interval 12h --peer {hubs}"),
    );
    let invitation = command(&admin, &pods[0], "invite van --group vans");
    let van_setup = node("van", &cluster.folder.path().join("van"))
        .set("PEAT_FORMATION_SECRET", &invitation)
        .unset("PEAT_DISCOVERY")
        .unset("PEAT_STATIC_PEERS");
    let mut written = Written::default();
    pods.iter().for_each(until_in_sync);
    let van = van_setup.clone().program(&released).listen();
    sync_and_sleep(&van);

    for pod in (0..PODS_COUNT).rev() {
        // Only the pod that stops next has this file.
        written.add(&pods[pod], &format!("mesh-{pod}"));
        written.until_everywhere(&pods);
        let log = pods.remove(pod).stop().all();
        assert!(!log.contains("not handed over") && !log.contains(" frame"), "{log}");
        pods.insert(pod, cluster.pod(pod, &program()).listen());
        pods[pod].until_ready();
        written.check_documents(&pods[pod]);

        // The first erasure of a collection makes a pod check the versions of all others. The first pod is replaced last.
        until_versions_are_known(&pods);
        written.erase(&pods[0], &format!("patients-{pod}/1"));
        written.erase(&pods[pod], &format!("visits-{pod}/1"));

        // The leaf has slept through the replacement.
        written.add(&van, &format!("van:{pod}"));
        written.put(&pods[pod], &format!("jobs/van:order-{pod}"), json!({"to": "Ulm"}));
        pods.iter().for_each(until_in_sync);
        sync_and_sleep(&van);
        written.until_everywhere(&pods);
        assert!(van.document(&format!("jobs/van:order-{pod}")).is_some());
    }

    // An erasure reaches the leaf of version 0.7 from a new hub, and its last writes leave it only after its own upgrade.
    let erased = "jobs/van:order-2";
    send(&pods[0], "POST", &format!("/documents/{erased}/erase?{ALL_PODS}"), "application/json", b"");
    written.documents.remove(erased);
    written.erased.push(erased.to_owned());
    sync_and_sleep(&van);
    assert_eq!(history(&van, erased), []);
    send(&van, "PUT", "/network", "application/json", br#"{"online":false}"#);
    written.add(&van, "van:unsent");
    assert!(!van.stop().all().contains(" frame"), "the leaf got a frame that it does not know");
    let van = van_setup.listen();
    sync_and_sleep(&van);
    van.stop();

    written.until_everywhere(&pods);
    for pod in &pods {
        written.check_documents(pod);
        for (hash, bytes) in &written.files {
            assert!(file(pod, hash) == *bytes, "{}: {hash}", pod.name);
        }
        pod.until_answer("/api/v1/fleet/devices/van", |page| {
            page["state"] == "asleep" && page["group"] == "vans"
        });
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn update_without_volumes_loses_nothing_if_the_new_pods_dial() {
    update(Dialer::New);
}

#[test]
#[ignore = "extended: needs released programs"]
fn update_without_volumes_loses_nothing_if_the_old_pods_dial() {
    update(Dialer::Old);
}
