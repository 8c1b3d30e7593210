//! The shell into which a reader pastes the examples.

use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use peat_mesh_testing::{Lines, TestRun, reserve_port};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::manual::Manual;

/// The ports in the examples. Each shell replaces them by free ones.
const PORTS: [&str; 10] = ["8081", "8082", "8083", "8084", "8085", "11204", "11205", "11206", "3340", "9000"];

/// The script with which a page starts its nodes, and the pages that it reads. Each shell has a copy with its own ports.
const COPIED: [&str; 3] = ["examples/tutorial.sh", "docs/guides/two-nodes.md", "docs/guides/fleet.md"];

/// One process of bash, with a home folder of its own. Its background jobs end with it.
pub struct Shell {
    bash: Child,
    /// What the streams have printed, and how many of these lines were read.
    stream: (Lines, usize),
    /// A line with the exit status for each block, and how many of them were read.
    statuses: (Lines, usize),
    ports: [String; PORTS.len()],
    folder: TempDir,
    /// Taken at the start, because a run cannot begin during a panic.
    run: TestRun,
}

impl Shell {
    pub fn start(manual: Manual) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path().join("home");
        fs::create_dir(&home).unwrap();
        let ports = PORTS.map(|_| reserve_port().to_string());
        let port = |printed| &ports[PORTS.iter().position(|port| *port == printed).unwrap()];
        let program = Path::new(env!("CARGO_BIN_EXE_peat-mesh-node")).parent().unwrap();
        let mut bash = Command::new("bash")
            .env_clear()
            .env("PATH", format!("{}:{}", program.display(), std::env::var("PATH").unwrap_or_default()))
            .envs([("HOME", &home), ("TMPDIR", &home)])
            // The examples use these two ports without naming them.
            .envs([("PEAT_BROKER_PORT", port("8081")), ("PEAT_IROH_BIND_PORT", port("11204"))])
            .envs(manual.variables().iter().copied())
            .current_dir(&home)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let stream = (Lines::follow(bash.stdout.take().unwrap()), 0);
        let statuses = (Lines::follow(bash.stderr.take().unwrap()), 0);
        let mut shell = Self { bash, stream, statuses, ports, folder, run: TestRun::current() };
        for file in COPIED {
            let text = manual.read(file);
            fs::create_dir_all(home.join(file).parent().unwrap()).unwrap();
            fs::write(home.join(file), shell.with_ports(&text)).unwrap();
        }
        shell.enter("set -o pipefail; trap 'tour_status=$?' ERR");
        shell
    }

    fn enter(&mut self, line: &str) {
        writeln!(self.bash.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Returns a text with the ports of this shell.
    pub fn with_ports(&self, text: &str) -> String {
        let is_in_word = |letter: char| letter.is_ascii_alphanumeric();
        let replace = |piece: &str| {
            let word = piece.trim_end_matches(|last| !is_in_word(last));
            match PORTS.iter().position(|port| *port == word) {
                Some(index) => piece.replacen(word, &self.ports[index], 1),
                None => piece.to_owned(),
            }
        };
        text.split_inclusive(|next| !is_in_word(next)).map(replace).collect()
    }

    /// Runs commands, and returns their standard output. Fails if any of them fails.
    pub fn run(&mut self, commands: &str) -> Result<String, String> {
        // Each block has its own files, because its background jobs keep them open.
        let output = self.folder.path().join(format!("{}.out", self.statuses.1));
        let done = self.source(commands, &format!(">'{}'", output.display()));
        let output = String::from_utf8_lossy(&fs::read(output).unwrap_or_default()).into_owned();
        done.map_err(|error| format!("{error}\n{output}")).map(|()| output)
    }

    /// Ends the last stream, and runs a command that starts the next one in the background.
    pub fn start_stream(&mut self, command: &str) -> Result<(), String> {
        const MARK: &str = "next stream";
        // The page may have ended it already, and another process may have its id by now.
        const END: &str =
            r#"for job in $(jobs -rp); do [ $job != "$tour_stream" ] || { kill $job; wait $job; }; done"#;
        self.enter(&format!("{END}; echo; echo {MARK}"));
        while self.stream_line().ok_or("the last stream does not end")? != MARK {}
        self.source(&format!("{command}\ntour_stream=$!"), "")
    }

    /// Waits for the next line of the stream; `None` after a timeout.
    pub fn stream_line(&mut self) -> Option<String> {
        next_line(&mut self.stream)
    }

    fn source(&mut self, commands: &str, redirection: &str) -> Result<(), String> {
        let [script, errors] =
            ["sh", "err"].map(|end| self.folder.path().join(format!("{}.{end}", self.statuses.1)));
        fs::write(&script, self.with_ports(commands)).unwrap();
        self.enter(&format!(
            "tour_status=0; source '{}' </dev/null {redirection} 2>'{}'; echo \"status $tour_status\" >&2",
            script.display(),
            errors.display()
        ));
        // Bash also reports jobs that a signal has ended.
        let status =
            std::iter::from_fn(|| next_line(&mut self.statuses)).find(|line| line.starts_with("status "));
        match status.as_deref() {
            Some("status 0") => Ok(()),
            status => Err(format!(
                "{commands}\n{}\n{}",
                status.unwrap_or("timeout"),
                fs::read_to_string(errors).unwrap_or_default()
            )),
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.bash), Signal::KILL);
        let _ = self.bash.wait();
        if std::thread::panicking() {
            keep_logs(&self.folder.path().join("home"), &self.run);
        }
    }
}

/// Copies the files `*.log` to which the examples redirect their nodes, from a folder and all folders below it.
fn keep_logs(folder: &Path, run: &TestRun) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        // This does not follow the link to the examples.
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            keep_logs(&entry.path(), run);
        } else if let Some(node) = entry.file_name().to_string_lossy().strip_suffix(".log") {
            let _ = run.log(node).write_all(&fs::read(entry.path()).unwrap_or_default());
        }
    }
}

fn next_line((lines, read): &mut (Lines, usize)) -> Option<String> {
    let line = lines.find(*read, |_| true)?;
    *read += 1;
    Some(line)
}

#[test]
fn block_fails_if_any_of_its_commands_fails() {
    let mut shell = Shell::start(Manual::Present);
    for failing in ["false\ntrue", "false | cat", "X=$(false)\ntrue", "if"] {
        assert!(shell.run(failing).is_err(), "{failing}");
    }
    shell.run("X=18081").unwrap();
    assert_eq!(shell.run("echo $X host:8081/").unwrap(), format!("18081 host:{}/\n", shell.ports[0]));
}
