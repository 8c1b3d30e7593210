//! Helpers for the tests of the commands for a running node.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use iroh_blobs::Hash;
use peat_mesh_testing::{PATIENCE, Process, Setup, reserve_port, secret_text, until};
use serde_json::{Value, json};
use tempfile::TempDir;

pub use peat_mesh_testing::content;

/// Printed by `get` while it waits for the first byte.
pub const LOOKING: &str = "no data yet; the node is looking for the blob";

const BYTES_TYPE: &str = "content-type: application/octet-stream\r\n";

/// Returns the expected hash of this content.
pub fn hash(content: &[u8]) -> String {
    Hash::new(content).to_hex()
}

/// Starts a node without peers.
pub fn node() -> (TempDir, Process) {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    (folder, node)
}

/// Prepares `peat-mesh-node blob` with these arguments, in this folder, for the node at this address.
pub fn command(node: SocketAddr, folder: &Path, words: &[&str]) -> Command {
    program(node, folder, &[&["blob"], words].concat())
}

/// Prepares `peat-mesh-node` with these arguments, in this folder, for the node at this address.
pub fn program(node: SocketAddr, folder: &Path, words: &[&str]) -> Command {
    let mut command = Command::new(peat_mesh_testing::program());
    command.args(words).current_dir(folder).env_clear();
    command.env("PEAT_BROKER_PORT", node.port().to_string());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub fn blob(node: SocketAddr, folder: &Path, words: &[&str]) -> Done {
    Done::new(command(node, folder, words).output().unwrap())
}

/// Runs `peat-mesh-node blob` with `input` on standard input.
pub fn blob_with_input(node: SocketAddr, folder: &Path, words: &[&str], input: &[u8]) -> Done {
    with_input(&mut command(node, folder, words), input)
}

/// Runs a command with `input` on standard input.
pub fn with_input(command: &mut Command, input: &[u8]) -> Done {
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut pipe = child.stdin.take().unwrap();
    thread::scope(|scope| {
        scope.spawn(move || pipe.write_all(input).unwrap());
        Done::new(child.wait_with_output().unwrap())
    })
}

/// A node, and a shell that runs commands for it.
pub struct Shell {
    pub node: Process,
    pub folder: TempDir,
    pub variables: Vec<(&'static str, String)>,
}

impl Shell {
    pub fn new() -> Self {
        let (folder, node) = node();
        Self { node, folder, variables: Vec::new() }
    }

    /// The node has this value of `PEAT_HTTP_ACCESS`, and the shell has no credential.
    pub fn with_access(access: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let node = Setup::node("n", folder.path()).set("PEAT_HTTP_ACCESS", access).serve();
        Self { node, folder, variables: Vec::new() }
    }

    /// The node needs tokens, as it does by default, and the shell has the formation secret.
    pub fn with_tokens() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let node = Setup::node("n", folder.path()).default_access().serve();
        Self { node, folder, variables: vec![("PEAT_FORMATION_SECRET", secret_text(1))] }
    }

    /// Prepares `peat-mesh-node` with arguments as a user types them.
    pub fn command(&self, words: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("exec \"$0\" {words}")]).arg(peat_mesh_testing::program());
        command.current_dir(self.folder.path()).env_clear().envs(self.variables.clone());
        command.env("PEAT_BROKER_PORT", self.node.broker().port().to_string());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub fn run(&self, words: &str) -> Done {
        Done::new(self.command(words).output().unwrap())
    }
}

pub struct Done {
    pub code: Option<i32>,
    pub out: Vec<u8>,
    pub err: String,
}

impl Done {
    pub fn new(output: Output) -> Self {
        let err = String::from_utf8(output.stderr).unwrap();
        // On a slow machine, every command can print this line.
        let err =
            err.lines().filter(|line| !line.contains(LOOKING)).map(|line| format!("{line}\n")).collect();
        Self { code: output.status.code(), out: output.stdout, err }
    }

    /// Returns the arguments of the first command that the messages suggest.
    #[track_caller]
    pub fn hint(&self) -> String {
        let Some((_, rest)) = self.err.split_once("peat-mesh-node ") else { panic!("no hint: {}", self.err) };
        rest.split(['`', '\n']).next().unwrap().to_owned()
    }

    /// Returns the messages other than the reports of what has changed.
    pub fn warnings(&self) -> Vec<&str> {
        let reports = ["peat-mesh-node: changed: ", "peat-mesh-node: nothing changed: "];
        self.err.lines().filter(|line| !reports.iter().any(|start| line.starts_with(start))).collect()
    }

    /// Checks that the command succeeded without a warning, and returns its standard output.
    #[track_caller]
    pub fn well(&self) -> &str {
        assert!(self.code == Some(0) && self.warnings().is_empty(), "{:?}: {}", self.code, self.err);
        std::str::from_utf8(&self.out).unwrap()
    }

    /// Checks that the command failed with this status and without standard output, and returns its messages.
    pub fn failed(&self, code: i32) -> &str {
        assert_eq!(self.code, Some(code), "{}", self.err);
        assert_eq!(String::from_utf8_lossy(&self.out), "");
        &self.err
    }
}

/// An HTTP server that gives one prepared answer to each connection. It answers requests for its version by itself.
pub struct Scripted {
    pub address: SocketAddr,
    requests: Receiver<String>,
}

pub enum Play {
    /// Sends this, then closes the connection.
    Close(Vec<u8>),
    /// Sends this, then waits until the client closes the connection.
    Hold(Vec<u8>),
}

impl Scripted {
    pub fn start(plays: Vec<Play>) -> Self {
        // After the last play, the port must reject connections.
        let listener = TcpListener::bind(("127.0.0.1", reserve_port())).unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, requests) = sync_channel(plays.len());
        thread::spawn(move || {
            for play in plays {
                let (mut stream, head) = loop {
                    let Ok((stream, _)) = listener.accept() else { return };
                    let mut stream = BufReader::new(stream);
                    let head = head(&mut stream);
                    if !head.starts_with("get /api/v1/node ") {
                        break (stream, head);
                    }
                    let about =
                        json!({"node_id": "n", "endpoint_id": "1", "version": env!("CARGO_PKG_VERSION")});
                    let _ = stream.get_mut().write_all(&response("application/json", &about));
                };
                let _ = sender.send(head);
                let (answer, holds) = match play {
                    Play::Close(answer) => (answer, false),
                    Play::Hold(answer) => (answer, true),
                };
                let _ = stream.get_mut().write_all(&answer);
                if !holds {
                    let _ = stream.get_ref().shutdown(Shutdown::Write);
                }
                // Reads the rest of the request, because the client could lose the answer otherwise.
                thread::spawn(move || stream.read_to_end(&mut Vec::new()));
            }
        });
        Self { address, requests }
    }

    /// Returns the head of the next request.
    pub fn request(&self) -> String {
        self.requests.recv_timeout(PATIENCE).unwrap()
    }
}

/// Reads the head of a request, and returns it in lower case.
pub fn head(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).unwrap_or(0) <= 2 {
            return head.to_ascii_lowercase();
        }
        head.push_str(&line);
    }
}

/// Returns an answer with the length of the whole content, but only its first `sent` bytes.
pub fn whole(content: &[u8], sent: usize) -> Vec<u8> {
    let head = format!("HTTP/1.1 200 OK\r\n{BYTES_TYPE}content-length: {}\r\n\r\n", content.len());
    [head.as_bytes(), &content[..sent]].concat()
}

/// Returns an answer with the content from the byte `first` on.
pub fn rest(content: &[u8], first: usize) -> Vec<u8> {
    let size = content.len();
    let head = format!(
        "HTTP/1.1 206 Partial Content\r\n{BYTES_TYPE}content-length: {}\r\ncontent-range: bytes {first}-{}/{size}\r\n\r\n",
        size - first,
        size - 1
    );
    [head.as_bytes(), &content[first..]].concat()
}

/// Returns a successful answer that ends with its connection.
pub fn response(content_type: &str, body: &Value) -> Vec<u8> {
    format!("HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\n\r\n{body}").into_bytes()
}

/// Returns an error answer.
pub fn refusal(status: u16, sentence: &str) -> Vec<u8> {
    let body = json!({"error": sentence, "status": status}).to_string();
    format!("HTTP/1.1 {status} No\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// Waits until the file has this length. Fails if the process ends before.
pub fn until_long(child: &mut Child, path: &Path, length: u64) {
    until(&format!("{} with {length} bytes", path.display()), || {
        let has_ended = child.try_wait().unwrap().is_some();
        let is_long = std::fs::metadata(path).map_or(0, |found| found.len()) >= length;
        assert!(is_long || !has_ended, "the process ended before {} was complete", path.display());
        is_long
    });
}
