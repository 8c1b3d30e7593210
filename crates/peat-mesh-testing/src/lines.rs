//! Follows the output of a process, so that tests can wait for a line.

use std::io::{BufRead, BufReader, Read, Write};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::PATIENCE;

/// The lines that a process has written to one output so far.
#[derive(Clone, Default)]
pub struct Lines(Arc<(Mutex<Output>, Condvar)>);

#[derive(Default)]
struct Output {
    lines: Vec<String>,
    ended: bool,
}

impl Lines {
    pub fn follow(output: impl Read + Send + 'static) -> Self {
        Self::record(output, std::io::sink())
    }

    /// Follows an output, and copies each line to `log`.
    pub fn record(output: impl Read + Send + 'static, mut log: impl Write + Send + 'static) -> Self {
        let lines = Self::default();
        let writer = lines.clone();
        thread::spawn(move || {
            let mut output = BufReader::new(output);
            let mut line = Vec::new();
            while output.read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
                // A full disk must not stop the reading, because a full pipe would block the process.
                let _ = log.write_all(&line);
                let text = String::from_utf8_lossy(&line).trim_end_matches('\n').to_owned();
                writer.change(|read| read.lines.push(text));
                line.clear();
            }
            writer.change(|read| read.ended = true);
        });
        lines
    }

    fn change(&self, change: impl FnOnce(&mut Output)) {
        let (read, changed) = &*self.0;
        change(&mut read.lock().unwrap());
        changed.notify_all();
    }

    pub fn all(&self) -> Vec<String> {
        self.0.0.lock().unwrap().lines.clone()
    }

    pub fn text(&self) -> String {
        self.all().join("\n")
    }

    /// Waits for a line after the first `skip` lines. Returns `None` when the output ends or after [`PATIENCE`].
    pub fn find(&self, skip: usize, wanted: impl Fn(&str) -> bool) -> Option<String> {
        let deadline = Instant::now() + PATIENCE;
        let (read, changed) = &*self.0;
        let mut read = read.lock().unwrap();
        loop {
            if let Some(line) = read.lines.iter().skip(skip).find(|line| wanted(line)) {
                return Some(line.clone());
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if read.ended || left.is_zero() {
                return None;
            }
            read = changed.wait_timeout(read, left).unwrap().0;
        }
    }

    /// Waits until the process closes this output. Returns false if that takes longer than `patience`.
    pub fn until_end(&self, patience: Duration) -> bool {
        let (read, changed) = &*self.0;
        // A failed test calls this while it unwinds, and a second panic would abort the process.
        let read = read.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = changed.wait_timeout_while(read, patience, |read| !read.ended);
        waited.unwrap_or_else(PoisonError::into_inner).0.ended
    }
}
