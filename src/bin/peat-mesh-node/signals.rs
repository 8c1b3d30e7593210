//! The signals that stop the program.

mod hangup;

use std::future::pending;
use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::error;

use self::hangup::HangupWatch;

/// Once watched, the signals no longer end the process immediately.
pub(crate) struct StopSignals {
    stops: io::Result<(Signal, Signal)>,
    /// `None` if SIGHUP keeps the effect that the parent process has set.
    hangups: Option<HangupWatch>,
}

impl StopSignals {
    /// Starts to watch SIGTERM and SIGINT. Must be called in the Tokio runtime, before anything starts that needs a clean stop.
    pub(crate) fn watch() -> Self {
        let stops = signal(SignalKind::terminate())
            .and_then(|terminate| Ok((terminate, signal(SignalKind::interrupt())?)));
        if let Err(error) = &stops {
            error!("Cannot watch signals, stop this process with SIGKILL: {error}");
        }
        Self { stops, hangups: None }
    }

    /// Works like [`Self::watch`], and also survives SIGHUP unless the terminal has closed.
    pub(crate) fn watch_as_server() -> Self {
        Self { hangups: HangupWatch::start(), ..Self::watch() }
    }

    /// Waits until the program must stop, and returns the cause.
    pub(crate) async fn next(&mut self) -> &'static str {
        let Ok((terminate, interrupt)) = &mut self.stops else { return pending().await };
        let closed = async {
            match &mut self.hangups {
                Some(hangups) => hangups.until_terminal_closed().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
            () = closed => "SIGHUP, and the terminal has closed",
        }
    }
}
