//! `run --child`: a node that another program starts, uses and ends.

use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use peat_mesh_testing::{Http, Lines, PATIENCE, TestRun, program, secret_text, until};
use serde_json::Value;

/// A node whose standard input the test holds. It also ends if the test panics, because that closes the pipe.
struct ChildNode {
    process: Child,
    out: Lines,
    err: Lines,
    report: Value,
}

impl ChildNode {
    fn start(variables: &[(&str, &str)]) -> Self {
        let mut command = Command::new(program());
        command.args(["run", "--child"]).env_clear().envs(variables.iter().copied());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let out = Lines::record(process.stdout.take().unwrap(), TestRun::current().log("child"));
        let err = Lines::record(process.stderr.take().unwrap(), TestRun::current().log("child"));
        let line = out.find(0, |_| true).unwrap_or_else(|| panic!("no report\n{}", err.text()));
        Self { process, out, err, report: serde_json::from_str(&line).unwrap() }
    }

    fn field(&self, name: &str) -> &str {
        self.report[name].as_str().unwrap_or_else(|| panic!("no {name} in {}", self.report))
    }

    /// Returns the status of a request for one document.
    fn status(&self, method: &str, token: Option<&str>) -> u16 {
        let address = self.field("url").strip_prefix("http://").unwrap().parse().unwrap();
        let login = token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
        let lines = format!("content-type: application/json\r\n{login}");
        let body = if method == "PUT" { r#"{"n":1}"# } else { "" };
        let mut http = Http::connect(address).unwrap();
        http.exchange(method, "/api/v1/documents/c/x", &lines, body.as_bytes()).unwrap().status
    }

    fn close_input(&mut self) -> ExitStatus {
        drop(self.process.stdin.take());
        assert!(self.out.until_end(PATIENCE) && self.err.until_end(PATIENCE), "{}", self.err.text());
        self.process.wait().unwrap()
    }
}

#[test]
fn child_without_variables_needs_its_token_and_leaves_nothing_behind() {
    let mut node = ChildNode::start(&[("RUST_LOG", "info")]);
    assert!(node.field("url").starts_with("http://127.0.0.1:"), "{}", node.report);
    assert_eq!(node.status("PUT", None), 401);
    assert_eq!(node.status("PUT", Some(node.field("token"))), 201);
    assert!(Path::new(node.field("folder")).is_dir());

    assert!(node.close_input().success(), "{}", node.err.text());
    assert!(!Path::new(node.field("folder")).exists());
    assert_eq!(node.out.all().len(), 1, "{}", node.out.text());
    let log = node.err.text();
    assert!(log.contains("Standard input is closed") && !log.contains(node.field("token")), "{log}");
}

#[test]
fn child_keeps_its_documents_and_its_secret_in_a_given_folder() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("new");
    let variables = [("PEAT_DATA_DIR", folder.to_str().unwrap())];
    let mut first = ChildNode::start(&variables);
    assert_eq!(first.status("PUT", Some(first.field("token"))), 201);
    assert!(first.close_input().success());

    let mut second = ChildNode::start(&variables);
    assert_eq!(second.status("GET", Some(first.field("token"))), 200);
    assert!(second.close_input().success());
}

#[test]
fn children_with_one_secret_sync_through_the_reported_peer() {
    let secret = secret_text(1);
    let secret = ("PEAT_FORMATION_SECRET", secret.as_str());
    let mut one = ChildNode::start(&[secret, ("HOSTNAME", "one")]);
    let mut two = ChildNode::start(&[secret, ("HOSTNAME", "two"), ("PEAT_STATIC_PEERS", one.field("peer"))]);
    assert_eq!(one.status("PUT", Some(one.field("token"))), 201);
    until("the document at the other node", || two.status("GET", Some(two.field("token"))) == 200);
    assert!(two.close_input().success() && one.close_input().success());
}

#[test]
fn child_reports_why_it_cannot_start() {
    let mut wrong = ChildNode::start(&[("PEAT_BROKER_PORT", "many")]);
    assert!(wrong.field("error").contains("PEAT_BROKER_PORT"), "{}", wrong.report);
    assert_eq!(wrong.close_input().code(), Some(64));

    let (folder, secret) = (tempfile::tempdir().unwrap(), secret_text(1));
    let variables =
        [("PEAT_DATA_DIR", folder.path().to_str().unwrap()), ("PEAT_FORMATION_SECRET", secret.as_str())];
    let mut first = ChildNode::start(&variables);
    let mut second = ChildNode::start(&variables);
    assert!(second.field("error").contains(first.field("folder")), "{}", second.report);
    assert_eq!(second.close_input().code(), Some(1));
    assert!(first.close_input().success());

    // The folder belongs to a formation, so the node must not make up a secret.
    let mut forgetful = ChildNode::start(&variables[..1]);
    assert!(
        forgetful.field("error").contains("PEAT_FORMATION_SECRET: it is not set"),
        "{}",
        forgetful.report
    );
    assert_eq!(forgetful.close_input().code(), Some(64));
}
