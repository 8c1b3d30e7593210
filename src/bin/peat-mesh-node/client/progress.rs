//! The progress line of a transfer. It is shown only on a terminal.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{DecimalBytes, HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Most updates of the line per second.
const DRAWS_PER_SEC_MAX: u8 = 5;

#[derive(Debug, Clone)]
pub(crate) struct ProgressLine {
    bar: ProgressBar,
    /// Number of lines so far, if the content is text.
    lines: Arc<AtomicU64>,
}

impl ProgressLine {
    /// Creates the line. `total` is the size in bytes, if known.
    pub(crate) fn new(name: &str, total: Option<u64>) -> Self {
        let bar = ProgressBar::no_length().with_message(name.to_owned());
        bar.set_draw_target(ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SEC_MAX));
        let progress = Self { bar, lines: Arc::default() };
        progress.total(total);
        if !progress.bar.is_hidden() {
            // Updates the rate also while no data arrives.
            progress.bar.enable_steady_tick(Duration::from_secs(1) / u32::from(DRAWS_PER_SEC_MAX));
        }
        progress
    }

    /// Creates the line for a transfer to standard output. It stays hidden if that is a terminal.
    pub(crate) fn beside_output(name: &str) -> Self {
        let progress = Self::new(name, None);
        if io::stdout().is_terminal() {
            progress.bar.set_draw_target(ProgressDrawTarget::hidden());
        }
        progress
    }

    pub(crate) fn total(&self, total: Option<u64>) {
        let line = match total {
            Some(total) => {
                self.bar.set_length(total);
                "{wide_msg} {prefix}{decimal_bytes}/{decimal_total_bytes} {percent}% {decimal_bytes_per_sec} {eta} left"
            }
            None => "{wide_msg} {prefix}{decimal_bytes} {decimal_bytes_per_sec}",
        };
        let style = ProgressStyle::with_template(line);
        self.bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.bar.inc(bytes as u64);
    }

    /// Adds a piece of a text, and returns the number of lines so far.
    pub(crate) fn add_text(&self, piece: &[u8]) -> u64 {
        let more = piece.iter().filter(|byte| **byte == b'\n').count() as u64;
        let lines = self.lines.fetch_add(more, Ordering::Relaxed) + more;
        if !self.bar.is_hidden() {
            self.bar.set_prefix(format!("{} lines, ", HumanCount(lines)));
        }
        self.add(piece.len());
        lines
    }

    /// Sets the position at which the transfer starts or continues, and resets the rate.
    pub(crate) fn start_at(&self, bytes: u64) {
        self.bar.set_position(bytes);
        self.bar.reset_eta();
    }

    /// Prints a message to standard error, above the progress line.
    pub(crate) fn tell(&self, line: &str) {
        self.bar.suspend(|| say!("{line}"));
    }

    /// Replaces the progress line by a summary.
    pub(crate) fn done(&self) {
        let (name, bytes) = (self.bar.message(), DecimalBytes(self.bar.position()));
        let seconds = self.bar.elapsed().as_secs_f64();
        self.clear();
        if !self.bar.is_hidden() {
            note!("{name}: {bytes} in {seconds:.1} s");
        }
    }

    pub(crate) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}
