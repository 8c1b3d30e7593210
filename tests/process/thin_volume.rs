//! Faults of ext4. On a thin volume that is full for a moment, writes and syncs fail, and the pages that they covered are lost. After an
//! error, the file system can turn read-only.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use peat_mesh_testing::{Process, Setup, check_nothing_is_missing, is_root, secret_text, skip};
use serde_json::{Value, json};

/// Mounts ext4 at `data`, on an image in a small tmpfs. The image has blocks only for what was written: the file system itself.
/// The mounts belong to a namespace of their own, so they end with the last process in it.
const MOUNT: &str = r#"set -e
mount -t tmpfs -o size=40m tmpfs "$0"
cd "$0"
mkdir data
fallocate -l 32m image
mkfs.ext4 -q -F -m 0 -J size=4 -E nodiscard image
fallocate -l 32m image
mount -o loop image data
fstrim data
echo mounted
exec sleep infinity"#;

/// The namespace with the volume.
struct Volume {
    owner: Child,
    folder: PathBuf,
}

impl Volume {
    fn mount(folder: &Path) -> Result<Self, String> {
        if !is_root() {
            return Err("only root can mount a volume".to_owned());
        }
        let mut command = Command::new("unshare");
        command.args(["-m", "sh", "-c", MOUNT]).arg(folder).stdout(Stdio::piped()).stderr(Stdio::piped());
        let owner = command.spawn().map_err(|error| format!("unshare: {error}"))?;
        let mut volume = Self { owner, folder: folder.to_owned() };
        let mut line = String::new();
        BufReader::new(volume.owner.stdout.take().unwrap()).read_line(&mut line).unwrap();
        if line.trim() == "mounted" {
            return Ok(volume);
        }
        let error = std::io::read_to_string(volume.owner.stderr.take().unwrap()).unwrap();
        Err(error.trim().to_owned())
    }

    /// Returns the beginning of a command that runs in the namespace.
    fn inside(&self) -> [String; 4] {
        ["nsenter", "-m", "-t", &self.owner.id().to_string()].map(str::to_owned)
    }

    fn run(&self, script: &str) {
        let [program, arguments @ ..] = self.inside();
        let status =
            Command::new(program).args(arguments).args(["sh", "-c", script]).arg(&self.folder).status();
        assert!(status.unwrap().success(), "{script}");
    }

    fn start_node(&self) -> Process {
        let words = self.inside();
        let wrapper: Vec<&str> = words.iter().map(String::as_str).collect();
        Setup::node("n", &self.folder.join("data/node")).wrapper(&wrapper).serve()
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = self.owner.kill();
        let _ = self.owner.wait();
    }
}

#[test]
#[ignore = "extended: needs root"]
fn acknowledged_writes_survive_a_thin_volume_that_was_full() {
    let folder = tempfile::tempdir().unwrap();
    let volume = match Volume::mount(folder.path()) {
        Ok(volume) => volume,
        Err(reason) => return skip(&format!("cannot mount: {reason}")),
    };
    let node = volume.start_node();
    let mut answered = std::collections::BTreeMap::new();
    let mut http = node.http();
    let mut put = |id: String, bytes: usize| {
        let value = json!({"id": id, "text": "x".repeat(bytes)});
        let path = format!("/api/v1/documents/load/{id}");
        let (status, answer): (u16, Value) = http.request("PUT", &path, Some(&value)).unwrap();
        if status < 300 {
            answered.insert(id, value);
        }
        (status, answer)
    };
    for number in 0..20 {
        assert_eq!(put(format!("before-{number}"), 200).0, 201);
    }

    volume.run("cd \"$0\" && sync && ! cat /dev/zero > filler");
    let mut refusals = 0;
    for number in 0..200 {
        let (status, answer) = put(format!("while-{number}"), 150_000);
        refusals += u32::from(status >= 300);
        assert!(matches!(status, 201 | 503 | 507), "{answer}");
        assert!(node.document("load/before-7").is_some(), "reads work");
        if refusals == 5 {
            break;
        }
    }
    assert!(refusals > 0, "the volume did not fill up");

    volume.run("rm \"$0/filler\"");
    for number in 0..100 {
        let (status, answer) = put(format!("after-{number}"), 2_000);
        assert_eq!(status, 201, "{answer}");
    }
    assert_eq!(node.get("/api/v1/ready").0, 200);
    node.kill();
    volume.run("cd \"$0\" && umount data && mount -o loop image data");
    check_nothing_is_missing(&volume.start_node(), &answered);
}

#[test]
#[ignore = "extended: needs root"]
fn disk_that_has_turned_read_only_serves_clients_and_peers_with_all_acknowledged_writes() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let volume = match Volume::mount(folder.path()) {
        Ok(volume) => volume,
        Err(reason) => return skip(&format!("cannot mount: {reason}")),
    };
    let node = volume.start_node();
    let latest = json!({"history": "latest"});
    assert_eq!(node.http().request("PUT", "/api/v1/collections/rows", Some(&latest)).unwrap().0, 201);
    // The first document goes to the database, and the others only to the log.
    let large = json!({"n": 0, "text": "x".repeat(150_000)});
    assert_eq!(node.put("maps/0", &large).0, 201);
    for (doc, n) in [("maps/1", 1), ("maps/2", 2), ("rows/1", 1)] {
        assert_eq!(node.put(doc, &json!({"n": n})).0, 201);
    }

    volume.run("mount -o remount,abort \"$0/data\"");
    for _ in 0..2 {
        let (status, answer) = node.put("maps/refused", &json!({}));
        assert!(status == 503 && answer.to_string().contains("Read-only"), "{status} {answer}");
        assert_eq!(node.document("maps/2"), Some(json!({"n": 2})));
    }
    let all = json!({"0": large, "1": {"n": 1}, "2": {"n": 2}});
    assert!(json!(node.collection("maps")) == all);
    assert_eq!(node.get("/api/v1/documents/maps?filter=doc.n==2").1["documents"][0]["id"], "2");
    assert_eq!(node.get("/api/v1/documents/maps/1/history").0, 200);
    assert_eq!([node.get("/api/v1/health").0, node.get("/api/v1/ready").0], [200, 503]);
    let command = |words: &[&str]| {
        let setup = Setup::empty().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
        let ended = setup.set("PEAT_FORMATION_SECRET", &secret_text(1)).arguments(words).run();
        assert!(ended.status.success(), "{words:?}: {}", ended.all());
        ended.out
    };
    assert_eq!(command(&["export", "-"]).lines().count(), 4);
    command(&["backup", other.path().join("backup").to_str().unwrap()]);

    let peer = Setup::node("peer", &other.path().join("data")).peers(&[node.entry()]).serve();
    peer.until("it has all documents", |peer| json!(peer.collection("maps")) == all);
    peer.until_document("rows/1", &json!({"n": 1}));
}
