//! A reader who has started the two nodes of the tutorial, and compares each answer with the printed one.

use std::net::TcpStream;
use std::time::Instant;

use peat_mesh_testing::PATIENCE;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::ClientRequestBuilder;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

use crate::expected::Versions;
use crate::manual::Manual;
use crate::page::{FILTERED, Item};
use crate::shell::Shell;

pub struct Session {
    shell: Shell,
    pub versions: Versions,
    /// The last stream, if it is a WebSocket. The test plays the part of `wscat`.
    socket: Option<WebSocket<TcpStream>>,
}

/// The option with which today's examples send the tutorial's token.
const WITH_TOKEN: &str = r#" -H "$AUTH""#;

type Done = Result<(), String>;

impl Session {
    pub fn new(manual: Manual) -> Self {
        Self { shell: Shell::start(manual), versions: Versions::default(), socket: None }
    }

    pub fn check(&mut self, item: &Item) -> Done {
        match item {
            Item::Commands(commands, printed) => self.run(commands, printed.as_deref()),
            Item::Stream(command, printed) => self.follow(command).and_then(|()| self.go_on(printed)),
            Item::Continuation(lines) => self.go_on(lines),
            Item::Filter { filter, ids } => self.find(filter, ids),
            Item::Listed { .. } => Ok(()),
        }
    }

    /// Runs commands and compares their whole output.
    fn run(&mut self, commands: &str, printed: Option<&str>) -> Done {
        let output = self.shell.run(&self.versions.fill(commands))?;
        let is_right = match printed {
            Some(printed) => self.versions.matches(&self.shell.with_ports(printed), &output),
            // curl exits with 0 after an error of the API.
            None => !output.contains("\"error\":"),
        };
        if is_right {
            return Ok(());
        }
        Err(format!("{commands}\nexpected: {}\nfound:    {output}", printed.unwrap_or("no error")))
    }

    /// Starts a command that stays open.
    fn follow(&mut self, command: &str) -> Done {
        self.socket = None;
        let Some(arguments) = command.strip_prefix("wscat -c ") else {
            return self.shell.start_stream(&self.versions.fill(command));
        };
        let url = self.shell.with_ports(arguments.trim_end_matches(WITH_TOKEN).trim_matches('"'));
        let mut request = ClientRequestBuilder::new(url.parse().unwrap());
        if arguments.ends_with(WITH_TOKEN) {
            let header = self.shell.run("echo \"$AUTH\"")?;
            let (name, value) = header.trim().split_once(": ").ok_or("$AUTH is not a header")?;
            request = request.with_header(name, value);
        }
        let socket = TcpStream::connect(self.shell.with_ports("127.0.0.1:8081")).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        self.socket = Some(tungstenite::client(request, socket).unwrap().0);
        Ok(())
    }

    /// Sends the lines with `>`, and waits for the other ones.
    fn go_on(&mut self, lines: &str) -> Done {
        let mut printed = String::new();
        for line in lines.lines() {
            if let Some(message) = line.strip_prefix("> ") {
                self.expect(&std::mem::take(&mut printed))?;
                let socket = self.socket.as_mut().ok_or("no WebSocket is open")?;
                socket.send(Message::text(self.versions.fill(message))).unwrap();
            } else {
                printed += &format!("{line}\n");
            }
        }
        self.expect(&printed)
    }

    /// Reads the stream until the output is the printed one.
    fn expect(&mut self, printed: &str) -> Done {
        // Comments and pings keep a stream alive, so the timeout of a single line would not end this loop.
        let (mut output, deadline) = (String::new(), Instant::now() + PATIENCE);
        while !self.versions.matches(printed, &events(&output)) {
            let line = self.line().filter(|_| Instant::now() < deadline);
            let line = line.ok_or_else(|| format!("expected: {printed}\nfound:    {output}"))?;
            output += &format!("{line}\n");
        }
        Ok(())
    }

    /// Waits for the next line of the last stream; `None` at its end or after [`PATIENCE`].
    fn line(&mut self) -> Option<String> {
        let Some(socket) = &mut self.socket else { return self.shell.stream_line() };
        match socket.read().ok()? {
            Message::Text(text) => Some(format!("< {text}\n")),
            Message::Close(_) => None,
            _ => Some(String::new()),
        }
    }

    /// Checks which documents match a filter.
    fn find(&mut self, filter: &str, ids: &str) -> Done {
        let query = json!({ "collection": FILTERED, "filter": filter });
        // The released tutorial has no token.
        let found = self
            .shell
            .run(&format!("curl ${{AUTH:+{WITH_TOKEN}}} $N/query --json @- <<'END'\n{query}\nEND"))?;
        let found: Value = serde_json::from_str(&found).unwrap();
        let documents = found["documents"].as_array().ok_or_else(|| format!("{filter}: {found}"))?;
        let found: Vec<_> = documents.iter().map(|document| document["id"].as_str().unwrap()).collect();
        let found = if found.is_empty() { "nothing".to_owned() } else { found.join(", ") };
        if found == ids { Ok(()) } else { Err(format!("{filter}\nexpected: {ids}\nfound:    {found}")) }
    }
}

/// Leaves out events that come at any time: positions, and comments that keep a connection open.
fn events(output: &str) -> String {
    let is_event = |event: &&str| event.contains('{') && !event.contains("\"action\":\"position\"");
    output.split("\n\n").filter(is_event).collect::<Vec<_>>().join("\n\n")
}
