//! SIGHUP, which has two meanings: the terminal has closed, or a tool such as logrotate asks a server to reload its files.
//!
//! The signal does not say which one applies. It means the first if the process loses its terminal at about the same time. That can
//! be a little later, because some terminals send the signal before they close. If the terminal closed long ago without a signal,
//! as after `disown`, the process was meant to outlive it.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Longest time between SIGHUP and the loss of the terminal, in either order, for both to count as one event.
const TOGETHER_MAX: Duration = Duration::from_secs(3);
/// Interval in which a process that has a terminal checks whether it still does. No event reports the loss.
const TERMINAL_CHECK_EVERY: Duration = Duration::from_millis(500);

pub(super) struct HangupWatch {
    signal: Signal,
    terminal: TerminalState,
    last_signal: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TerminalState {
    /// The process has had no controlling terminal since its start, as under systemd or after `setsid`.
    Missing,
    Open,
    /// The time at which the process noticed the loss.
    Closed(Instant),
}

impl TerminalState {
    fn explains(self, signal: Instant) -> bool {
        matches!(self, Self::Closed(at) if at.max(signal) - at.min(signal) <= TOGETHER_MAX)
    }
}

impl HangupWatch {
    /// Returns `None` if the process ignores SIGHUP already, as after `nohup`.
    pub(super) fn start() -> Option<Self> {
        let is_ignored = std::fs::read_to_string("/proc/self/status").ok().and_then(|it| ignores_hangup(&it));
        // Without /proc, the sign of `nohup` is that it has redirected the output away from the terminal.
        let is_redirected = || !io::stdout().is_terminal() && !io::stderr().is_terminal();
        let terminal = match is_ignored {
            Some(true) => return None,
            None if is_redirected() => TerminalState::Missing,
            _ if open_terminal().is_ok() => TerminalState::Open,
            _ => TerminalState::Missing,
        };
        let signal = signal(SignalKind::hangup()).inspect_err(|cause| warn!("Cannot watch SIGHUP: {cause}"));
        Some(Self { signal: signal.ok()?, terminal, last_signal: None })
    }

    /// Logs each SIGHUP, and returns after one that comes from a closing terminal. No signal is lost if the future is dropped.
    pub(super) async fn until_terminal_closed(&mut self) {
        loop {
            let has_signal = tokio::select! {
                Some(()) = self.signal.recv() => true,
                () = sleep(TERMINAL_CHECK_EVERY), if self.terminal == TerminalState::Open => false,
                else => std::future::pending().await,
            };
            let now = Instant::now();
            // Other errors, such as too many open files, say nothing about the terminal.
            if self.terminal == TerminalState::Open && matches!(open_terminal(), Err(Errno::NXIO | Errno::IO))
            {
                self.terminal = TerminalState::Closed(now);
            }
            self.last_signal = has_signal.then_some(now).or(self.last_signal);
            if self.last_signal.is_some_and(|signal| self.terminal.explains(signal)) {
                return;
            }
            if has_signal {
                info!("SIGHUP: continuing to run. Nothing is reloaded, and SIGTERM stops this process");
            }
        }
    }
}

/// Opens and closes the controlling terminal, which the process has even if its output is redirected.
fn open_terminal() -> Result<(), Errno> {
    let flags = OFlags::RDONLY | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open("/dev/tty", flags, Mode::empty()).map(drop)
}

/// Reads the mask of ignored signals in Linux's status of a process. SIGHUP is its lowest bit.
fn ignores_hangup(status: &str) -> Option<bool> {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    Some(mask.trim().chars().next_back()?.to_digit(16)? % 2 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_belongs_to_the_terminal_only_if_that_closes_at_about_the_same_time() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        assert!(TerminalState::Closed(start).explains(start + second));
        assert!(TerminalState::Closed(start + second).explains(start));
        // A node that was disowned gets a signal from logrotate, after or before its terminal closes.
        assert!(!TerminalState::Closed(start).explains(start + 60 * second));
        assert!(!TerminalState::Closed(start + 60 * second).explains(start));
        assert!(!TerminalState::Open.explains(start) && !TerminalState::Missing.explains(start));
    }

    #[test]
    fn only_the_bit_of_sighup_counts_in_the_mask_of_ignored_signals() {
        assert_eq!(ignores_hangup("SigBlk:\t0000000000000001\nSigIgn:\t0000000000001006\n"), Some(false));
        assert_eq!(ignores_hangup("SigIgn:\t0000000000001007\n"), Some(true));
        assert_eq!(ignores_hangup("Name:\tpeat-mesh-node\n"), None);
    }
}
