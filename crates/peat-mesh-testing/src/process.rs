//! Runs the node as a real process: sets its environment, follows its log, and sends HTTP requests.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::{Http, Lines, PATIENCE, TestRun, reserve_port, skip, until};

/// The value of a port variable that [`Setup::start`] replaces with a newly reserved port.
const NEW_PORT: &str = "<new port>";
/// How long a failed test waits for the last output of a killed process. Children of a wrapper can keep the pipes open.
const LAST_OUTPUT_MAX: Duration = Duration::from_secs(2);

/// The variables with which a test decides who may use the API of its node.
const ACCESS_VARIABLES: [&str; 3] = ["PEAT_HTTP_ACCESS", "PEAT_HTTP_ANONYMOUS", "PEAT_JWT_ISSUERS"];

/// Returns the program `peat-mesh-node` that Cargo has built for this test.
pub fn program() -> PathBuf {
    let path = std::env::var_os("CARGO_BIN_EXE_peat-mesh-node");
    path.expect("CARGO_BIN_EXE_peat-mesh-node is not set; run this test with Cargo or nextest").into()
}

/// Returns the program that was released from this commit; `None` if the test must be skipped.
pub fn released_program(commit: &str) -> Option<PathBuf> {
    let Some(folder) = std::env::var_os("PEAT_RELEASED") else {
        skip("PEAT_RELEASED is not set; scripts/build-released.sh builds the released programs");
        return None;
    };
    let program = Path::new(&folder).join(commit).join("peat-mesh-node");
    let found = program.canonicalize();
    Some(found.unwrap_or_else(|error| panic!("PEAT_RELEASED: {}: {error}", program.display())))
}

/// Unpacks an archive of `tests/released/data`, whose name is given without `.tar.gz`. If `folder` is not empty, unpacks only the
/// content of that folder.
pub fn unpack_released(archive: &str, folder: &str) -> TempDir {
    let archive = format!("{}/../../tests/released/data/{archive}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let unpacked = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xzmf", &archive]).current_dir(unpacked.path());
    if !folder.is_empty() {
        tar.args([&format!("--strip-components={}", folder.split('/').count()), folder]);
    }
    assert!(tar.status().unwrap().success(), "{tar:?}");
    unpacked
}

/// Returns a formation secret of 32 equal bytes, as base64.
pub fn secret_text(byte: u8) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode([byte; 32])
}

/// Returns pseudorandom bytes, the same in every run.
pub fn content(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// Returns the warnings in a log, without those about partitions: when the machine stalls, a node can be unreachable for some
/// seconds.
pub fn warnings(log: &str) -> Vec<&str> {
    log.lines().filter(|line| line.contains(" WARN ") && !line.contains("Partition")).collect()
}

/// Returns a list of static peers that is empty for this node, which ignores an entry with its own name.
fn no_peers(name: &str) -> String {
    format!("{name}@127.0.0.1:1")
}

/// The environment and the arguments of a process.
#[derive(Clone)]
pub struct Setup {
    pub program: PathBuf,
    pub variables: BTreeMap<String, String>,
    pub arguments: Vec<String>,
    /// A command that starts the program, for example inside a network namespace. Empty for none.
    pub wrapper: Vec<String>,
    /// Whether the API is open if no variable decides about it.
    is_open: bool,
    /// The test that has created this setup, even if another thread starts the process.
    run: TestRun,
}

impl Setup {
    /// Sets no variable and no argument.
    pub fn empty() -> Self {
        Self {
            program: program(),
            variables: BTreeMap::new(),
            arguments: Vec::new(),
            wrapper: Vec::new(),
            is_open: false,
            run: TestRun::current(),
        }
    }

    /// A node without peers, which gets a new port at each start.
    ///
    /// The port stays reserved until the test ends. Otherwise, the peers of a stopped node could reach a node of another
    /// test there, which has the same secret.
    ///
    /// Its API is open, unless the test sets `PEAT_HTTP_ACCESS`, or gives permissions to anonymous clients or logins.
    pub fn node(name: &str, data: &Path) -> Self {
        Self { is_open: true, ..Self::empty() }
            .set("PEAT_FORMATION_SECRET", &secret_text(1))
            .set("HOSTNAME", name)
            .set("PEAT_DISCOVERY", "static")
            .set("PEAT_STATIC_PEERS", &no_peers(name))
            .set("PEAT_DATA_DIR", data.to_str().unwrap())
            .set("PEAT_BROKER_PORT", NEW_PORT)
            .set("PEAT_IROH_BIND_PORT", NEW_PORT)
    }

    /// Gives a node the default access, so that its clients need a token.
    pub fn default_access(self) -> Self {
        Self { is_open: false, ..self }
    }

    /// Runs another version of the program.
    pub fn program(mut self, program: &Path) -> Self {
        self.program = program.to_owned();
        self
    }

    pub fn set(mut self, variable: &str, value: &str) -> Self {
        self.variables.insert(variable.to_owned(), value.to_owned());
        self
    }

    pub fn unset(mut self, variable: &str) -> Self {
        self.variables.remove(variable);
        self
    }

    pub fn peers(self, peers: &[String]) -> Self {
        self.set("PEAT_STATIC_PEERS", &peers.join(","))
    }

    pub fn arguments(mut self, arguments: &[&str]) -> Self {
        self.arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        self
    }

    pub fn wrapper(mut self, words: &[&str]) -> Self {
        self.wrapper = words.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// Starts the process and follows what it prints.
    pub fn start(&self) -> Process {
        let mut words: Vec<String> = self.wrapper.clone();
        words.push(self.program.to_str().unwrap().to_owned());
        words.extend(self.arguments.iter().cloned());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env_clear().envs(&self.variables);
        if self.is_open && !ACCESS_VARIABLES.iter().any(|variable| self.variables.contains_key(*variable)) {
            command.env("PEAT_HTTP_ACCESS", "open");
        }
        let mut port = None;
        for (variable, _) in self.variables.iter().filter(|(_, value)| *value == NEW_PORT) {
            // A command with arguments does not listen.
            let reserve = || if self.arguments.is_empty() { self.run.reserve_port() } else { 0 };
            command.env(variable, port.get_or_insert_with(reserve).to_string());
        }
        if !self.wrapper.is_empty() {
            // A wrapper needs PATH for its tools. The node ignores this variable.
            command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let name = self.variables.get("HOSTNAME").cloned().unwrap_or_default();
        let mut log = self.run.log(match &name {
            _ if !self.arguments.is_empty() => "commands",
            name if name.is_empty() => "node",
            name => name,
        });
        let _ = writeln!(
            log,
            "--- process {}: {} {}",
            child.id(),
            self.program.display(),
            self.arguments.join(" ")
        );
        let out = Lines::record(child.stdout.take().unwrap(), log.try_clone().unwrap());
        let err = Lines::record(child.stderr.take().unwrap(), log);
        Process { child, out, err, name, broker: None, _run: self.run.clone() }
    }

    /// Starts a node and waits until it is ready. A node with peers depends on them, so it only listens when this returns:
    /// call [`Process::until_ready`] once they run.
    pub fn serve(&self) -> Process {
        let node = self.listen();
        let has = |variable: &str, value: &str| self.variables.get(variable).is_some_and(|set| set == value);
        // In a cluster, the node has a longer name, so it takes that entry for a peer.
        let is_own_entry =
            has("PEAT_STATIC_PEERS", &no_peers(&node.name)) && !self.variables.contains_key("PEAT_CLUSTER");
        if has("PEAT_DISCOVERY", "static") && is_own_entry {
            node.until_ready();
        }
        node
    }

    /// Starts a node and waits only until its HTTP server listens.
    pub fn listen(&self) -> Process {
        let mut node = self.start();
        let line = node.line(|line| line.contains("Broker listening on http://"));
        let (_, address) = line.split_once("http://").unwrap();
        let address = address.split('"').next().unwrap();
        node.broker = Some(address.parse().unwrap());
        node
    }

    /// Starts the process and waits until it ends.
    pub fn run(&self) -> Ended {
        self.start().ended()
    }
}

/// Exit status and output of a process that has ended.
pub struct Ended {
    pub status: ExitStatus,
    pub out: String,
    pub err: String,
}

impl Ended {
    /// Returns standard output and standard error.
    pub fn all(&self) -> String {
        format!("{}\n{}", self.out, self.err)
    }
}

/// A process that is killed when it goes out of scope.
pub struct Process {
    child: Child,
    pub out: Lines,
    pub err: Lines,
    pub name: String,
    broker: Option<SocketAddr>,
    /// Keeps the log and the port of this process.
    _run: TestRun,
}

impl Process {
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for a log line that `wanted` accepts, and returns it.
    pub fn line(&self, wanted: impl Fn(&str) -> bool) -> String {
        self.line_after(0, wanted)
    }

    /// Waits for a log line after the first `skip` lines that `wanted` accepts, and returns it.
    pub fn line_after(&self, skip: usize, wanted: impl Fn(&str) -> bool) -> String {
        self.out.find(skip, wanted).unwrap_or_else(|| {
            panic!("{}: timeout: no such line in\n{}\n{}", self.name, self.out.text(), self.err.text())
        })
    }

    pub fn line_with(&self, text: &str) -> String {
        self.line(|line| line.contains(text))
    }

    /// Waits until the node logs a connection to the peer, in a line after the first `skip` lines.
    pub fn connected_after(&self, skip: usize, peer: &str) -> String {
        let words = format!("Peer connected to Iroh peer={peer} ");
        self.line_after(skip, |line| line.contains(&words))
    }

    pub fn connected_to(&self, peer: &str) -> String {
        self.connected_after(0, peer)
    }

    /// Waits until the node is ready, which includes its first sync.
    #[track_caller]
    pub fn until_ready(&self) {
        until(&format!("{} is ready", self.name), || match self.get("/api/v1/ready") {
            (200, _) => Ok(()),
            (_, checks) => Err(checks),
        });
    }

    /// Polls a path until `wanted` accepts the answer, and returns it.
    #[track_caller]
    pub fn until_answer(&self, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        until(&format!("{path} at {}", self.name), || {
            let answer = self.get(path).1;
            if wanted(&answer) { Ok(answer) } else { Err(answer) }
        })
    }

    /// Returns the most memory that the process has had, in KiB; `None` if the check must be skipped.
    #[track_caller]
    pub fn peak_kib(&self) -> Option<u64> {
        Some(status_field(self.pid(), "VmHWM")?.strip_suffix(" kB").unwrap().parse().unwrap())
    }

    /// Returns the number of log lines so far.
    pub fn lines_count(&self) -> usize {
        self.out.all().len()
    }

    pub fn broker(&self) -> SocketAddr {
        self.broker.unwrap()
    }

    /// Returns the address on loopback where the node accepts QUIC.
    pub fn quic(&self) -> SocketAddr {
        let node = self.get("/api/v1/node").1;
        let addresses = node["addresses"].as_array().unwrap();
        let all: Vec<SocketAddr> =
            addresses.iter().map(|address| address.as_str().unwrap().parse().unwrap()).collect();
        let v4 = all.iter().find(|address| address.is_ipv4()).unwrap();
        SocketAddr::from((Ipv4Addr::LOCALHOST, v4.port()))
    }

    /// Returns this node as an entry for the static peers of another node.
    pub fn entry(&self) -> String {
        format!("{}@{}", self.name, self.quic())
    }

    pub fn http(&self) -> Http {
        Http::connect(self.broker()).unwrap_or_else(|error| {
            panic!("{}: {error}\n{}\n{}", self.name, self.out.text(), self.err.text())
        })
    }

    pub fn get(&self, path: &str) -> (u16, Value) {
        self.http().request("GET", path, None).unwrap()
    }

    pub fn put(&self, doc: &str, value: &Value) -> (u16, Value) {
        self.http().request("PUT", &format!("/api/v1/documents/{doc}"), Some(value)).unwrap()
    }

    /// Returns the content of a document, or `None` if the node does not have it.
    pub fn document(&self, doc: &str) -> Option<Value> {
        let (status, mut answer) = self.get(&format!("/api/v1/documents/{doc}"));
        (status == 200).then(|| answer["document"].take())
    }

    /// Returns the content of every document of a collection, by document id.
    pub fn collection(&self, collection: &str) -> BTreeMap<String, Value> {
        let mut http = self.http();
        let mut documents = BTreeMap::new();
        let mut after = String::new();
        loop {
            let path = format!("/api/v1/documents/{collection}?limit=1000{after}");
            let (status, page) = http.request("GET", &path, None).unwrap();
            assert_eq!(status, 200, "{page}");
            for document in page["documents"].as_array().unwrap() {
                let id = document["id"].as_str().unwrap().to_owned();
                documents.insert(id, document["document"].clone());
            }
            match page["next"].as_str() {
                Some(next) => after = format!("&after={next}"),
                None => return documents,
            }
        }
    }

    /// Waits until a condition on the documents of the node holds. Checks it after each event from the node.
    pub fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        let mut events = BufReader::new(TcpStream::connect(self.broker()).unwrap());
        let request = "GET /api/v1/events HTTP/1.1\r\nhost: localhost\r\n\r\n";
        events.get_mut().write_all(request.as_bytes()).unwrap();
        let mut line = String::new();
        // After its first id, the stream has every change.
        while !line.starts_with("id:") {
            line.clear();
            assert!(events.read_line(&mut line).unwrap() > 0, "{}: no event stream", self.name);
        }
        while !condition(self) {
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(!left.is_zero(), "{}: timeout: {what}\n{}", self.name, self.out.text());
            events.get_ref().set_read_timeout(Some(left)).unwrap();
            // Any data is a reason to check the condition again.
            let bytes = match events.fill_buf() {
                Ok(bytes) => bytes.len(),
                Err(error) => panic!("{}: timeout: {what} ({error})\n{}", self.name, self.out.text()),
            };
            assert!(bytes > 0, "{}: the event stream ended before {what}", self.name);
            events.consume(bytes);
        }
    }

    pub fn until_document(&self, doc: &str, value: &Value) {
        self.until(&format!("{doc} = {value}"), |node| node.document(doc).as_ref() == Some(value));
    }

    /// Suspends the process (SIGSTOP) and waits until all its threads have stopped. On a busy machine, this takes
    /// some milliseconds after the signal.
    pub fn freeze(&self) {
        use rustix::process::{Pid, WaitOptions, waitpid};
        self.signal("STOP");
        let pid = Pid::from_raw(self.pid().try_into().unwrap());
        let (_, status) = waitpid(pid, WaitOptions::UNTRACED).unwrap().unwrap();
        assert!(status.stopped(), "{}: {status:?} and not stopped", self.name);
    }

    pub fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.pid());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success(), "{kill}");
    }

    /// Kills the process (SIGKILL) and waits until it is gone.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Waits until the process ends. Panics if that takes longer than `patience`.
    pub fn ended_within(mut self, patience: Duration) -> Ended {
        let ended = self.out.until_end(patience) && self.err.until_end(patience);
        assert!(ended, "{} did not end\n{}", self.name, self.out.text());
        let status = self.child.wait().unwrap();
        Ended { status, out: self.out.text(), err: self.err.text() }
    }

    pub fn ended(self) -> Ended {
        self.ended_within(PATIENCE)
    }

    /// Stops the process (SIGTERM) and checks that it exits with status 0.
    pub fn stop(self) -> Ended {
        self.signal("TERM");
        let name = self.name.clone();
        let ended = self.ended();
        assert!(ended.status.success(), "{name}: {}\n{}", ended.status, ended.all());
        ended
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let _ = self.out.until_end(LAST_OUTPUT_MAX) && self.err.until_end(LAST_OUTPUT_MAX);
        }
    }
}

/// Two nodes that dial each other. They keep their ports when they restart.
pub struct Pair {
    pub alice: Setup,
    pub bob: Setup,
    pub folders: [TempDir; 2],
}

impl Pair {
    pub fn new() -> Self {
        let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let ports = [reserve_port(), reserve_port()];
        let setup = |index: usize, name: &str, peer: &str| {
            Setup::node(name, folders[index].path())
                .set("PEAT_IROH_BIND_PORT", &ports[index].to_string())
                .peers(&[format!("{peer}@127.0.0.1:{}", ports[1 - index])])
        };
        Self { alice: setup(0, "alice", "bob"), bob: setup(1, "bob", "alice"), folders }
    }

    /// Starts both nodes and waits until they are connected and ready.
    pub fn serve(&self) -> (Process, Process) {
        let (alice, bob) = (self.alice.serve(), self.bob.serve());
        alice.connected_to("bob");
        bob.connected_to("alice");
        alice.until_ready();
        bob.until_ready();
        (alice, bob)
    }
}

/// Returns a field of Linux's status of a process; `None` if the check must be skipped.
#[track_caller]
pub fn status_field(pid: u32, name: &str) -> Option<String> {
    let Ok(status) = std::fs::read_to_string(format!("/proc/{pid}/status")) else {
        assert!(!Path::new("/proc/self/status").exists(), "process {pid} has ended");
        skip(&format!("this machine has no /proc for the {name} of a process"));
        return None;
    };
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    if value.is_none() {
        skip(&format!("this machine does not report the {name} of a process"));
    }
    Some(value?.trim().to_owned())
}

/// Returns whether this process runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns the path where this process finds a file in the mount namespace of another process.
pub fn within(process: &Process, path: &Path) -> PathBuf {
    PathBuf::from(format!("/proc/{}/root", process.pid())).join(path.strip_prefix("/").unwrap())
}
