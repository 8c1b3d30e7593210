//! Docker for the tests: one image, built once, and containers, networks and volumes that are removed on drop.
//!
//! Requests use `curl` inside the containers, so the networks need no connection to this machine.

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use peat_mesh::{FormationSecret, Rights, Token};
use peat_mesh_testing::{Lines, TestRun, secret_text, skip, until};
use serde_json::Value;

/// Tag of the image under test. Every build reuses it, so that images do not pile up.
pub(crate) const TAG: &str = "peat-mesh-node:test";
/// Options that leave a node no privileges. It can write only to its volume.
const HARDENED: [&str; 4] =
    ["--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges", "--health-interval=1s"];

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn output(program: &str, words: &[&str]) -> std::io::Result<Output> {
    Command::new(program).args(words).current_dir(root()).stdin(Stdio::null()).output()
}

/// Runs a command. Returns its standard output, or the error.
pub(crate) fn run(program: &str, words: &[&str]) -> Result<String, String> {
    let shown = format!("{program} {}", words.join(" "));
    let output = output(program, words).map_err(|error| format!("{shown}: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!("{shown}: {}\n{}{}", output.status, text(&output.stdout), text(&output.stderr))),
    }
}

pub(crate) fn docker(words: &[&str]) -> Result<String, String> {
    run("docker", words)
}

/// Runs the image with these options and arguments. Returns the exit status and all output.
pub(crate) fn run_image(image: &str, options: &[&str], arguments: &[&str]) -> (Option<i32>, String) {
    let words = [&["run", "--rm", "--network=none"], options, &[image], arguments].concat();
    let output = output("docker", &words).unwrap();
    let all = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&all).trim().to_owned())
}

/// Returns the default of an argument of the Dockerfile.
pub(crate) fn argument(name: &str) -> String {
    let file = std::fs::read_to_string(root().join("deploy/Dockerfile")).unwrap();
    let value = file.lines().find_map(|line| line.strip_prefix(&format!("ARG {name}=")));
    value.unwrap_or_else(|| panic!("deploy/Dockerfile has no ARG {name}")).to_owned()
}

const BASES: [&str; 2] = ["BUILDER_IMAGE", "RUNTIME_IMAGE"];

/// Returns the base image for this argument that the engine has: the pinned one or its stand-in.
fn base(name: &str) -> Option<String> {
    let pinned = argument(name);
    let stand_in = pinned.split('@').next().unwrap_or_default().to_owned();
    [pinned, stand_in].into_iter().find(|image| docker(&["image", "inspect", image]).is_ok())
}

/// Builds a stage or an image with the base images that the engine has.
pub(crate) fn docker_build(options: &[&str]) -> Result<String, String> {
    let bases: Vec<String> =
        BASES.iter().filter_map(|name| Some(format!("--build-arg={name}={}", base(name)?))).collect();
    let mut words: Vec<&str> = bases.iter().map(String::as_str).collect();
    words.extend(options);
    // Uses the network of the host, because a bridge cannot always reach a mirror or a proxy. An argument without a value
    // gets that of the variable with its name, if there is one.
    let common = [
        "build",
        "--network=host",
        "-f",
        "deploy/Dockerfile",
        "--build-arg=CARGO_PROFILE_IMAGE_OPT_LEVEL",
        "--build-arg=CARGO_PROFILE_IMAGE_LTO",
    ];
    docker(&[&common, &words[..], &["."]].concat())
}

/// Returns why the image cannot be built here, or `None` if it can.
fn missing() -> Option<String> {
    if docker(&["version"]).is_err() {
        return Some("cannot reach a Docker engine; see `docker version`".to_owned());
    }
    let missing: Vec<String> = BASES.into_iter().filter(|name| base(name).is_none()).map(argument).collect();
    let reason = format!(
        "missing base images: {}; pull them, or run tests/container/base-images.sh (needs root and debootstrap)",
        missing.join(" and ")
    );
    (!missing.is_empty()).then_some(reason)
}

/// Returns the id of the image. Prints the reason and returns `None` if it cannot be built here.
pub(crate) fn image() -> Option<&'static str> {
    /// The outer error is a reason to skip the tests, the inner one is a failed build.
    static IMAGE: OnceLock<Result<Result<String, String>, String>> = OnceLock::new();
    let image = IMAGE.get_or_init(|| match missing() {
        Some(reason) => Err(reason),
        None => Ok(build()),
    });
    match image {
        Ok(Ok(id)) => Some(id),
        Ok(Err(error)) => panic!("{error}"),
        Err(reason) => {
            skip(reason);
            None
        }
    }
}

fn build() -> Result<String, String> {
    docker_build(&["--force-rm", "-t", TAG])?;
    docker(&["image", "inspect", "-f", "{{.Id}}", TAG])
}

/// Returns a name that nothing else on this machine has.
pub(crate) fn unique(what: &str) -> String {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    format!("peat-test-{}-{}-{what}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed))
}

/// A Docker network or volume. Removed on drop.
pub(crate) struct Thing {
    kind: &'static str,
    pub(crate) name: String,
}

impl Thing {
    pub(crate) fn network() -> Self {
        let name = unique("net");
        docker(&["network", "create", "--internal", &name]).unwrap();
        Self { kind: "network", name }
    }

    pub(crate) fn volume() -> Self {
        let name = unique("data");
        docker(&["volume", "create", &name]).unwrap();
        Self { kind: "volume", name }
    }
}

impl Drop for Thing {
    fn drop(&mut self) {
        let _ = docker(&[self.kind, "rm", "--force", &self.name])
            // `network rm` has no --force in older versions.
            .or_else(|_| docker(&[self.kind, "rm", &self.name]));
    }
}

/// A container that runs a node, with its log. Removed on drop.
pub(crate) struct Container {
    id: String,
    log: Lines,
    follower: Child,
    /// For the HTTP API.
    token: String,
}

impl Container {
    /// Starts a node with this host name. Its static peers are the hosts `one`, `two` and `three`.
    pub(crate) fn start(image: &str, host: &str, network: &Thing, volume: &Thing, more: &[&str]) -> Self {
        let volume = format!("--volume={}:/data", volume.name);
        let network = format!("--network={}", network.name);
        let (hostname, alias) = (format!("--hostname={host}"), format!("--network-alias={host}"));
        let secret = format!("PEAT_FORMATION_SECRET={}", secret_text(1));
        let words = [
            &["run", "--detach", &volume, &network, &hostname, &alias][..],
            &HARDENED,
            &["--env", &secret, "--env=PEAT_DISCOVERY=static"],
            &["--env=PEAT_STATIC_PEERS=one@one:11204,two@two:11204,three@three:11204"],
            more,
            &[image],
        ];
        Self::follow(docker(&words.concat()).unwrap(), 1)
    }

    /// Follows the log of a running container. `secret` is the byte of its formation secret.
    pub(crate) fn follow(id: String, secret: u8) -> Self {
        let mut command = Command::new("docker");
        command
            .args(["logs", "--follow", &id])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut follower = command.spawn().unwrap();
        let log = Lines::record(follower.stdout.take().unwrap(), TestRun::current().log(&id));
        let secret: FormationSecret = secret_text(secret).parse().unwrap();
        let token = secret.token_key().sign(&Token::new("test", Rights::admin()).unwrap());
        Self { id, log, follower, token }
    }

    pub(crate) fn line_with(&self, text: &str) -> String {
        let line = self.log.find(0, |line| line.contains(text));
        line.unwrap_or_else(|| panic!("timeout: {text:?} is not in\n{}", self.log.text()))
    }

    pub(crate) fn connected_to(&self, peer: &str) {
        self.line_with(&format!("Peer connected to Iroh peer={peer} "));
    }

    /// Sends a request to the HTTP API of the node. Returns the status and the answer.
    pub(crate) fn http(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let url = format!("http://127.0.0.1:8081/api/v1/{path}");
        let words = ["exec", &self.id, "curl", "-sS", "-X", method, "-w", "\n%{http_code}"];
        let token = format!("authorization: Bearer {}", self.token);
        let rest = ["-H", "content-type: application/json", "-H", &token, "--data-raw", body, &url];
        let answer = docker(&[&words[..], &rest].concat()).unwrap();
        let (body, status) = answer.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), serde_json::from_str(body).unwrap_or(Value::Null))
    }

    /// Runs a command in the container. Returns its output, or the error.
    pub(crate) fn exec(&self, words: &[&str]) -> Result<String, String> {
        docker(&[&["exec", &self.id], words].concat())
    }

    pub(crate) fn inspect(&self, what: &str) -> String {
        docker(&["inspect", "--format", what, &self.id]).unwrap()
    }

    /// Polls the condition, because the engine has no events for it.
    pub(crate) fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        until(what, || condition(self).then_some(()).ok_or_else(|| self.log.text()));
    }

    pub(crate) fn until_document(&self, doc: &str, value: &Value) {
        let path = format!("documents/{doc}");
        self.until(&format!("{doc} = {value}"), |node| node.http("GET", &path, "").1["document"] == *value);
    }

    pub(crate) fn device(&self) -> Value {
        let (status, node) = self.http("GET", "node", "");
        assert_eq!(status, 200, "{node}");
        node["device_id"].clone()
    }

    /// Stops the container (`docker stop`) and removes it. Returns its exit status.
    pub(crate) fn stop(self) -> String {
        docker(&["stop", "--time=30", &self.id]).unwrap();
        self.inspect("{{.State.ExitCode}}")
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = docker(&["rm", "--force", "--volumes", &self.id]);
        let _ = self.follower.kill();
        let _ = self.follower.wait();
    }
}
