//! `dev`: a node for developing an app, with settings and users from files in the current folder.

use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use peat_mesh_testing::{Http, Lines, PATIENCE, Setup, TestRun, program, secret_text};
use serde_json::{Value, json};
use tempfile::TempDir;

const SETTINGS: &str = "\
collections:
  jobs:
    rule:
      read: doc.owner == auth.name || 'office' in auth.roles
      write: >
        !has(new.price) ||
        'office' in auth.roles
    schema:
      properties:
        title: {type: string}
    indexes:
      by-owner: {fields: [doc.owner]}
    delete_after: 30d
  positions: {history: latest, ttl: 1h}
groups:
  trucks: {own: [jobs], read: [positions]}
";

const USERS: &str = "\
users:
  anna: {roles: [driver], read: [jobs], write: [jobs]}
  dora: {roles: office, read: '*', write: 'jobs,positions'}
";

/// Returns a project folder with both files.
fn project() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("mesh.yaml"), SETTINGS).unwrap();
    fs::write(folder.path().join("test-users.yaml"), USERS).unwrap();
    folder
}

struct DevProcess<'a> {
    folder: &'a Path,
    process: Child,
    out: Lines,
    err: Lines,
    /// The last line of JSON.
    report: Value,
}

impl<'a> DevProcess<'a> {
    fn spawn(folder: &'a Path, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let mut command = Command::new(program());
        command.arg("dev").args(arguments).current_dir(folder).env_clear().envs(variables.iter().copied());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let out = Lines::record(process.stdout.take().unwrap(), TestRun::current().log("dev"));
        let err = Lines::record(process.stderr.take().unwrap(), TestRun::current().log("dev"));
        Self { folder, process, out, err, report: Value::Null }
    }

    fn start(folder: &'a Path, arguments: &[&str]) -> Self {
        Self::spawn(folder, &[arguments, &["--child"]].concat(), &[]).with_report(0)
    }

    fn with_report(mut self, number: usize) -> Self {
        let line =
            self.out.find(number, |_| true).unwrap_or_else(|| panic!("no report\n{}", self.err.text()));
        self.report = serde_json::from_str(&line).unwrap();
        self
    }

    fn field(&self, name: &str) -> &str {
        self.report[name].as_str().unwrap_or_else(|| panic!("no {name} in {}", self.report))
    }

    fn token(&self, name: &str) -> String {
        let user = self.report["users"].as_array().unwrap().iter().find(|user| user["name"] == name);
        user.map_or(self.field("token"), |user| user["token"].as_str().unwrap()).to_owned()
    }

    fn address(&self) -> SocketAddr {
        self.field("url").strip_prefix("http://").unwrap().parse().unwrap()
    }

    fn request_with(&self, token: &str, method: &str, path: &str, body: Value) -> (u16, Value) {
        let lines = format!("content-type: application/json\r\nauthorization: Bearer {token}\r\n");
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut http = Http::connect(self.address()).unwrap();
        let answer = http.exchange(method, &format!("/api/v1/{path}"), &lines, body.as_bytes()).unwrap();
        (answer.status, serde_json::from_slice(&answer.body).unwrap_or_default())
    }

    /// Returns the status of a write by a test user, or by `admin`.
    fn put(&self, user: &str, doc: &str, body: Value) -> u16 {
        self.request_with(&self.token(user), "PUT", &format!("documents/{doc}"), body).0
    }

    fn get(&self, user: &str, path: &str) -> (u16, Value) {
        self.request_with(&self.token(user), "GET", path, Value::Null)
    }

    /// Waits for a line on standard error with this text, after the first `skip` lines.
    fn said(&self, skip: usize, text: &str) -> String {
        let line = self.err.find(skip, |line| line.contains(text));
        line.unwrap_or_else(|| panic!("no line with {text:?} in\n{}", self.err.text()))
    }

    /// Saves a file, and returns the first line with this text that the node prints afterward.
    fn save(&self, name: &str, content: &str, text: &str) -> String {
        let skip = self.err.all().len();
        let new = self.folder.join("new");
        fs::write(&new, content).unwrap();
        fs::rename(new, self.folder.join(name)).unwrap();
        self.said(skip, text)
    }

    /// Returns the names of the kinds of settings that the node has.
    fn settings(&self) -> Vec<&'static str> {
        let has = |path| self.get("admin", path).0 == 200;
        let text = |path| self.get("admin", path).1.to_string();
        let all = [
            ("rule", has("rules/jobs")),
            ("schema", has("schemas/jobs")),
            ("index", has("indexes/jobs/by-owner")),
            ("retention", text("retention/jobs").contains("30d")),
            ("latest", text("collections/positions").contains("latest")),
            ("ttl", text("collections/positions").contains("1h")),
            ("group", has("groups/trucks")),
        ];
        all.into_iter().filter_map(|(name, is_there)| is_there.then_some(name)).collect()
    }

    /// Closes standard input, and returns whether the node has ended without a failure.
    fn stop(mut self) -> bool {
        drop(self.process.stdin.take());
        assert!(self.out.until_end(PATIENCE) && self.err.until_end(PATIENCE), "{}", self.err.text());
        self.process.wait().unwrap().success()
    }
}

impl Drop for DevProcess<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

const ALL: [&str; 7] = ["rule", "schema", "index", "retention", "latest", "ttl", "group"];

#[test]
fn dev_ignores_the_variables_of_a_real_node_and_listens_only_on_loopback() {
    let (folder, real, secret) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), secret_text(1));
    let variables = [
        ("PEAT_FORMATION_SECRET", secret.as_str()),
        ("PEAT_DATA_DIR", real.path().to_str().unwrap()),
        ("PEAT_BROKER_BIND", "0.0.0.0"),
        ("PEAT_DISCOVERY", "mdns"),
        ("PEAT_HTTP_ACCESS", "open"),
    ];
    let node = DevProcess::spawn(folder.path(), &["--child"], &variables).with_report(0);
    let said = node.said(0, "ignoring");
    assert!(variables.iter().all(|(name, _)| said.contains(name)) && !said.contains(&secret), "{said}");
    assert_eq!(fs::read_dir(real.path()).unwrap().count(), 0);
    assert_ne!(fs::read_to_string(folder.path().join(".peat-mesh/.git/secret")).unwrap().trim(), secret);
    assert_eq!(
        Http::connect(node.address()).unwrap().request("GET", "/api/v1/documents/a", None).unwrap().0,
        401
    );
    assert_eq!(node.put("admin", "a/1", json!({})), 201);
    assert_eq!(fs::read_to_string(folder.path().join(".peat-mesh/.gitignore")).unwrap(), "*\n");

    #[cfg(target_os = "linux")]
    {
        let of_process = |path: &str| format!("/proc/{}/{path}", node.process.id());
        let files =
            fs::read_dir(of_process("fd")).unwrap().filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
        let files = Vec::from_iter(files.map(|target| target.display().to_string()));
        let tables =
            ["tcp", "tcp6", "udp", "udp6"].map(|kind| fs::read_to_string(of_process(&format!("net/{kind}"))));
        let tables = String::from_iter(tables.into_iter().flatten());
        let rows = tables.lines().map(|row| Vec::from_iter(row.split_whitespace()));
        let own = Vec::from_iter(
            rows.filter(|row| files.contains(&format!("socket:[{}]", row[9]))).map(|row| row[1]),
        );
        assert!(own.len() >= 2 && own.iter().all(|address| address.starts_with("0100007F:")), "{own:?}");
    }
    assert!(node.stop());
}

#[test]
fn dev_removes_each_setting_that_leaves_the_file_on_a_save_or_between_starts() {
    let folder = project();
    let node = DevProcess::start(folder.path(), &[]);
    assert_eq!(node.settings(), ALL);
    node.save("mesh.yaml", "# nothing yet\n", "deleted the rule of jobs");
    assert_eq!(node.settings(), [""; 0]);
    node.save("mesh.yaml", SETTINGS, "created the rule of jobs");
    assert_eq!(node.settings(), ALL);

    node.save("mesh.yaml", &SETTINGS.replace(", read: [positions]", ""), "updated the group trucks");
    assert_eq!(node.get("admin", "groups/trucks").1["read"], json!([]));
    assert_eq!(node.request_with(node.field("token"), "PUT", "rules/notes", json!({"read": "false"})).0, 200);
    node.save("mesh.yaml", &SETTINGS.replace(", read: [positions]", ""), "deleted the rule of notes");
    assert!(node.stop());

    fs::remove_file(folder.path().join("mesh.yaml")).unwrap();
    assert_eq!(DevProcess::start(folder.path(), &[]).settings(), [""; 0]);
}

#[test]
fn dev_prints_the_line_of_a_mistake_and_keeps_the_last_good_settings() {
    let folder = project();
    let node = DevProcess::start(folder.path(), &[]);
    let merged = "collections:\n  a: &shared {history: latest}\n  b:\n    <<: *shared\n    rules: {}\n";
    node.said(0, "warning: the rule of jobs: the schema has no field \"price\"");
    node.said(0, "created the rule of jobs");
    for (content, line) in [
        (SETTINGS.replace("doc.owner ==", "doc.owner =!="), "line 4"),
        (SETTINGS.replace("!has(new.price)", "!has(new.price"), "line 5"),
        (SETTINGS.replace("type: string", "type: text"), "line 10"),
        (SETTINGS.replace("[doc.owner]", "[]"), "line 12"),
        (SETTINGS.replace("indexes:", "indices:"), "line 11"),
        (SETTINGS.replace("30d", "soon"), "line 13"),
        (SETTINGS.replace("  positions", "\tpositions"), "line 14"),
        (SETTINGS.replace("own: [jobs]", "own: ['no such name']"), "line 16"),
        ("\ncolections:\n  jobs: {}\n".to_owned(), "line 2"),
        (merged.to_owned(), "line 5"),
        ("colections:\n  jobs: {}\n".to_owned(), "line 1"),
        (SETTINGS.replace("  positions", "  jobs"), "line 14"),
    ] {
        let skip = node.err.all().len();
        node.save("mesh.yaml", &content, "the last good settings stay in force");
        let said = node.said(skip, "mesh.yaml");
        assert!(said.contains(&format!("{line}:")) || said.contains(&format!("{line} ")), "{line}: {said}");
        assert_eq!(node.settings(), ALL);
    }
    assert!(node.stop());

    let node = DevProcess::start(folder.path(), &[]);
    node.said(0, "the last good settings stay in force");
    assert_eq!(node.put("anna", "jobs/1", json!({"owner": "anna", "price": 1})), 403);
}

#[test]
fn dev_without_any_good_settings_serves_no_documents() {
    let folder = project();
    fs::write(folder.path().join("mesh.yaml"), SETTINGS.replace("rule:", "rules:")).unwrap();
    let node = DevProcess::start(folder.path(), &[]);
    node.said(0, "serves no documents");
    assert_eq!(node.put("anna", "jobs/1", json!({"price": 1})), 503);
    node.save("mesh.yaml", SETTINGS, "created the rule of jobs");
    assert_eq!(node.put("anna", "jobs/1", json!({"price": 1})), 403);
}

#[test]
fn dev_changes_the_history_of_a_used_collection_only_with_fresh() {
    let folder = project();
    let node = DevProcess::start(folder.path(), &[]);
    let swapped =
        "collections:\n  jobs:\n    history: latest\n    ttl: 2h\n  positions: {delete_after: 1d}\n";
    node.save("mesh.yaml", swapped, "created the retention of positions");
    node.save("mesh.yaml", SETTINGS, "created the retention of jobs");
    assert_eq!(node.settings(), ALL);

    assert_eq!([node.put("dora", "jobs/1", json!({})), node.put("dora", "positions/1", json!({}))], [201; 2]);
    node.save("mesh.yaml", swapped, "--fresh");
    node.said(0, "mesh.yaml, line 3: jobs has or had documents");
    assert_eq!(node.settings(), ["latest"]);
    assert_eq!(
        [node.get("dora", "documents/jobs/1").0, node.get("dora", "documents/positions/1").0],
        [200; 2]
    );
    node.save("mesh.yaml", "", "positions has or had documents");
    fs::write(folder.path().join("mesh.yaml"), swapped).unwrap();
    let before = node.report.clone();
    assert!(node.stop());

    let node = DevProcess::start(folder.path(), &["--fresh"]);
    assert_eq!(node.get("admin", "collections/jobs").1["history"], "latest");
    assert_eq!(node.get("dora", "documents/jobs/1").0, 404);
    assert_eq!(node.report["url"], before["url"]);
    assert_ne!(node.report["id"], before["id"]);
    assert_eq!(node.request_with(before["token"].as_str().unwrap(), "GET", "rules", Value::Null).0, 401);
}

#[test]
fn fresh_deletes_nothing_that_is_foreign_or_in_use() {
    let (folder, other) = (project(), project());
    let fails_with = |folder: &Path, cause: &str| {
        let node = DevProcess::start(folder, &["--fresh"]);
        assert!(node.field("error").contains(cause), "{}", node.report);
        assert!(!node.stop());
    };
    let node = DevProcess::start(folder.path(), &[]);
    let address = node.address();
    assert_eq!(node.put("dora", "jobs/1", json!({})), 201);
    fails_with(folder.path(), "another node is running");
    assert!(node.stop());

    let data = folder.path().join(".peat-mesh/.git");
    let secret = fs::read_to_string(data.join("secret")).unwrap();
    let plain = Setup::node("dev", &data).set("PEAT_FORMATION_SECRET", secret.trim()).serve();
    fails_with(folder.path(), "another node is running");
    plain.stop();

    let taken = TcpListener::bind(address).unwrap();
    fails_with(folder.path(), "the address in the links");
    drop(taken);

    let foreign = other.path().join(".peat-mesh");
    std::os::unix::fs::symlink(folder.path().join(".peat-mesh"), &foreign).unwrap();
    fails_with(other.path(), "has not created");
    fs::remove_file(&foreign).unwrap();
    fs::create_dir_all(foreign.join(".git")).unwrap();
    fails_with(other.path(), "has not created");
    assert!(foreign.join(".git").exists());
    fs::remove_dir(foreign.join(".git")).unwrap();
    assert!(DevProcess::start(other.path(), &[]).stop());
    for (name, target) in [(".git/secret", data.join("secret")), (".git", data.clone())] {
        let link = foreign.join(name);
        fs::remove_dir_all(&link).or_else(|_| fs::remove_file(&link)).unwrap();
        std::os::unix::fs::symlink(target, link).unwrap();
        assert!(DevProcess::start(other.path(), &[]).field("error").contains("symbolic link"));
    }
    assert_eq!(DevProcess::start(folder.path(), &[]).get("dora", "documents/jobs/1").0, 200);
}

#[test]
fn links_of_dev_survive_a_kill_with_their_port() {
    let folder = project();
    let links = || {
        let node = DevProcess::spawn(folder.path(), &["--link", "http://localhost:5173/app"], &[]);
        node.out.find(0, |line| line.contains("/console/#token=")).unwrap();
        Vec::from_iter(node.out.all().into_iter().filter(|line| line.contains("#token=")))
    };
    let first = links();
    assert_eq!(first.len(), 3, "{first:?}");
    assert!(
        first[..2].iter().all(|link| link.starts_with("http://localhost:5173/app#token=eyJ")),
        "{first:?}"
    );
    assert_eq!(links(), first);

    let node = DevProcess::start(folder.path(), &[]);
    assert_eq!(node.field("console"), first[2]);
    let (_, who) = node.request_with(first[0].split_once("#token=").unwrap().1, "GET", "login", Value::Null);
    assert_eq!((&who["name"], &who["roles"]), (&json!("anna"), &json!(["driver"])));
}

#[test]
fn changed_or_removed_test_user_loses_the_old_link_and_others_keep_theirs() {
    let folder = project();
    let node = DevProcess::start(folder.path(), &[]);
    let [anna, dora] = ["anna", "dora"].map(|name| node.token(name));
    let status =
        |node: &DevProcess, token: &str| node.request_with(token, "GET", "documents/jobs", Value::Null).0;
    let said =
        node.save("test-users.yaml", &format!("{USERS}  ben:\n    roles: [driver]\n"), "no permissions");
    assert!(said.starts_with("test-users.yaml, line 4: user \"ben\""), "{said}");
    assert_eq!(status(&node, &anna), 200);

    let said = node.save("test-users.yaml", &USERS.replace("users", "user"), "unknown field");
    assert!(said.starts_with("test-users.yaml, line 1:"), "{said}");

    let changed = USERS.replace("driver", "office").replace("jobs,positions", "positions,jobs");
    node.save("test-users.yaml", &changed, "anna has changed");
    let node = node.with_report(1);
    assert_eq!([status(&node, &anna), status(&node, &dora)], [401, 200]);
    assert_eq!(node.token("dora"), dora);
    assert_eq!(node.put("anna", "jobs/1", json!({"price": 1})), 201);
    assert!(node.stop());

    fs::remove_file(folder.path().join("test-users.yaml")).unwrap();
    let node = DevProcess::start(folder.path(), &[]);
    assert_eq!((&node.report["users"], status(&node, &dora)), (&json!([]), 401));
}

#[test]
fn dev_says_when_a_file_is_missing_or_misnamed() {
    let folder = project();
    let path = |name| folder.path().join(name);
    fs::rename(path("test-users.yaml"), path("test-users.yml")).unwrap();
    fs::remove_file(path("mesh.yaml")).unwrap();
    std::os::unix::fs::symlink("moved.yaml", path("mesh.yaml")).unwrap();
    let node = DevProcess::start(folder.path(), &[]);
    let said = node.said(0, "test-users.yaml: not found");
    assert!(said.contains(folder.path().to_str().unwrap()) && said.contains("test-users.yml"), "{said}");
    node.said(0, "serves no documents");
}

#[test]
fn dev_names_its_own_remedy_for_the_page_or_host_of_another_site() {
    let folder = project();
    let node = DevProcess::start(folder.path(), &["--link", "http://app.test:3000/"]);
    let send = |method: &str, lines: &str| {
        let mut stream = TcpStream::connect(node.address()).unwrap();
        write!(stream, "{method} /api/v1/node HTTP/1.1\r\nconnection: close\r\n{lines}\r\n\r\n").unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    let page = "host: localhost\r\norigin: http://localhost:4000";
    for method in ["GET", "OPTIONS", "POST"] {
        send(method, page);
    }
    assert!(!send("GET", "host: app.test:3000").starts_with("HTTP/1.1 421"));
    assert!(send("GET", "host: laptop.test:4000").starts_with("HTTP/1.1 421"));
    node.said(0, "--link http://laptop.test:4000/");
    let lines = Vec::from_iter(node.err.all().into_iter().filter(|line| line.contains("localhost:4000")));
    assert!(lines.len() == 1 && lines[0].contains("--link http://localhost:4000/"), "{lines:?}");
}

#[test]
fn dev_prints_one_line_for_each_rejection_with_the_user_and_the_cause() {
    let folder = project();
    let node = DevProcess::spawn(folder.path(), &["--child"], &[("RUST_LOG", "warn")]).with_report(0);
    let hash = "a".repeat(64);
    assert_eq!(node.get("anna", &format!("blobs/{hash}/status")).0, 404);
    assert_eq!(node.get("anna", &format!("blobs/{hash}")).0, 404);
    node.said(0, &format!("rejected anna: this user can read no document that references the file {hash}"));
    assert_eq!(node.put("dora", "jobs/secret", json!({"owner": "dora"})), 201);
    assert_eq!(node.get("anna", "documents/jobs/absent").0, 404);
    assert_eq!(node.get("anna", "documents/jobs/secret").0, 404);
    node.said(
        0,
        "rejected anna: the read rule hides jobs/secret: doc.owner == auth.name || 'office' in auth.roles",
    );
    assert_eq!(node.put("anna", "positions/1", json!({})), 403);
    node.said(0, "rejected anna: no permission to write to collection \"positions\"");
    assert_eq!(node.put("dora", "jobs/1", json!({"title": 7})), 422);
    assert!(node.said(0, "rejected dora: document jobs/1 does not fit the schema").contains("/title"));

    // More than the audit log would print, and in the way in which the npm package sends them.
    let edit =
        |n| json!({"op": "put", "collection": "jobs", "id": format!("e{n}"), "document": {"price": n}});
    let edits = json!({ "operations": Vec::from_iter((0..100).map(edit)) });
    let (status, answer) = node.request_with(&node.token("anna"), "POST", "edits", edits);
    assert_eq!((status, &answer["results"][99]["status"]), (200, &json!(403)), "{answer}");
    for n in 0..100 {
        let rule = "!has(new.price) || 'office' in auth.roles";
        node.said(0, &format!("rejected anna: the write rule forbids this change of jobs/e{n}: {rule}"));
    }
    let lines = node.err.all();
    assert_eq!(lines.iter().filter(|line| !line.starts_with("mesh.yaml")).count(), 104, "{lines:#?}");
}
