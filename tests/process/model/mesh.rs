//! Two real nodes, and the connections of one client to them.

use peat_mesh_testing::{Answer, Http, Pair, Process, Setup};
use tempfile::TempDir;

pub const NAMES: [&str; 2] = ["alice", "bob"];

pub struct Mesh {
    setups: [Setup; 2],
    nodes: [Option<(Process, Http)>; 2],
    _folders: [TempDir; 2],
}

impl Mesh {
    pub fn start() -> Self {
        let pair = Pair::new();
        let (alice, bob) = pair.serve();
        let nodes = [alice, bob].map(|node| {
            let http = node.http();
            Some((node, http))
        });
        Self { setups: [pair.alice, pair.bob], nodes, _folders: pair.folders }
    }

    /// Returns the numbers of the nodes that are running.
    pub fn running(&self) -> Vec<usize> {
        (0..2).filter(|node| self.nodes[*node].is_some()).collect()
    }

    pub fn node(&self, node: usize) -> &Process {
        &self.nodes[node].as_ref().unwrap().0
    }

    /// Sends a request with additional header lines, and prints it.
    pub fn send(&mut self, node: usize, method: &str, path: &str, lines: &str, body: &str) -> Answer {
        let http = &mut self.nodes[node].as_mut().unwrap().1;
        let shown: String = body.chars().take(400).collect();
        println!("{}: {method} {path} {}{shown}", NAMES[node], lines.replace("\r\n", " "));
        let answer = http.exchange(method, path, lines, body.as_bytes()).unwrap();
        println!(
            "  {} {}",
            answer.status,
            String::from_utf8_lossy(&answer.body[..answer.body.len().min(400)])
        );
        answer
    }

    /// Ends a node, with a signal that lets it finish or with SIGKILL.
    pub fn stop(&mut self, node: usize, is_killed: bool) {
        println!("{} is {}", NAMES[node], if is_killed { "killed" } else { "stopped" });
        let (process, _) = self.nodes[node].take().unwrap();
        if is_killed {
            process.kill();
        } else {
            process.stop();
        }
    }

    /// Starts a node again, and waits until the nodes are connected.
    pub fn start_again(&mut self, node: usize) {
        println!("{} starts", NAMES[node]);
        let other = 1 - node;
        let seen = self.node(other).lines_count();
        let process = self.setups[node].serve();
        process.connected_to(NAMES[other]);
        self.node(other).connected_after(seen, NAMES[node]);
        process.until_ready();
        let http = process.http();
        self.nodes[node] = Some((process, http));
    }
}

/// Encodes a value for a URL.
pub fn encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => char::from(byte).to_string(),
        byte => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}
