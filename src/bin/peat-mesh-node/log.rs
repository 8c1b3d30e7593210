//! Sets up the log of the program.

mod output;

use std::io;

use peat_mesh::LogTail;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::{SubscriberInitExt as _, TryInitError};
use tracing_subscriber::{EnvFilter, Layer, Registry};

use self::output::LogOutput;
pub(crate) use self::output::LogStream;

/// How log lines are written. `PEAT_LOG_FORMAT`, default `text`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum LogFormat {
    /// One line of text per event.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The default log filter.
pub(crate) const RUST_LOG_DEFAULT: &str = "info,peat_mesh=debug";

/// The settings of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogConfig {
    /// `RUST_LOG`, default `info,peat_mesh=debug`.
    pub(crate) filter: String,
    /// `PEAT_LOG_FORMAT`.
    pub(crate) format: LogFormat,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { filter: RUST_LOG_DEFAULT.to_owned(), format: LogFormat::Text }
    }
}

/// Default log filters for dependencies, applied before the user's filter. Targets are `off` if this program logs the same
/// events itself.
///
/// - `automerge`: opens a span at level info for each document that it reads. Recording these spans took a fifth of the CPU
///   of a node that joins.
/// - `iroh::socket::remote_map::remote_state`: reports a race at the end of a connection as an error.
/// - `iroh_blobs::store::gc`: logs its own end at each clean stop. Its failures are returned to the caller.
const QUIET: &str = "iroh=warn,iroh::socket::remote_map::remote_state=off,noq=warn,noq_proto=warn,noq_udp=off,\
                     mdns_sd=off,netwatch=warn,iroh_relay=warn,iroh_blobs=warn,\
                     iroh_blobs::store::gc=off,automerge=warn";

/// Checks the syntax of a log filter.
///
/// # Errors
/// Describes the mistake in the filter.
pub(crate) fn check_filter(filter: &str) -> Result<(), String> {
    EnvFilter::builder().parse(filter).map(drop).map_err(|error| format!("{filter:?}: {error}"))
}

/// Returns the filter of the user, after [`QUIET`].
///
/// A target is a prefix, so `peat_mesh` selects all crates of the node. `peat_mesh::…` names a module of one of them.
fn env_filter(filter: &str) -> EnvFilter {
    let filter = filter
        // The manual names this target for the audit log.
        .replace("peat_mesh::http::audit", "peat_mesh_http::auth::audit")
        .replace("peat_mesh::http", "peat_mesh_http")
        .replace("peat_mesh::", "peat_mesh_runtime::");
    // The debug lines of the last target have the password of the proxy.
    EnvFilter::new(format!("{QUIET},{filter},iroh_relay::client::tls=warn"))
}

/// Passes log lines on to the HTTP API.
struct TailWriter(LogTail);

impl io::Write for TailWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.0.add(&String::from_utf8_lossy(text));
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the log on `stream`, with colors only on a terminal. If there is a `tail`, it also gets the lines.
///
/// # Errors
/// When the process already has a log, or cannot start a thread.
pub(crate) fn start(config: &LogConfig, tail: Option<&LogTail>, stream: LogStream) -> io::Result<LogOutput> {
    let output = LogOutput::start(tail.cloned().unwrap_or_default(), stream)?;
    let tail = tail.cloned().map(|tail| {
        let layer = tracing_subscriber::fmt::layer().with_ansi(false).with_target(false);
        layer.with_writer(move || TailWriter(tail.clone()))
    });
    let filter = env_filter(&config.filter);
    let registry = tracing_subscriber::registry().with(filter).with(tail);
    let layer = tracing_subscriber::fmt::layer().with_writer(output.queue());
    let started = match config.format {
        LogFormat::Text => registry.with(layer.with_ansi(has_colors(stream)).with_target(false)).try_init(),
        LogFormat::Json => registry.with(layer.json().flatten_event(true)).try_init(),
    };
    started.map(|()| output).map_err(io::Error::other)
}

/// Starts the log of a process with several nodes. `filter` applies to standard output. `tail` returns the log of the node that
/// writes a line, which gets all lines from level info.
///
/// # Errors
/// When the process already has a log.
pub(crate) fn start_with_tails(filter: &str, tail: fn() -> LogTail) -> Result<(), TryInitError> {
    let tails = tracing_subscriber::fmt::layer().with_ansi(false).with_target(false);
    let tails = tails.with_writer(move || TailWriter(tail())).with_filter(env_filter("info"));
    let output = tracing_subscriber::fmt::layer().with_ansi(has_colors(LogStream::Output)).with_target(false);
    tracing_subscriber::registry().with(tails).with(output.with_filter(env_filter(filter))).try_init()
}

/// Starts the log of a development node. `filter` applies to standard error, `tail` gets all lines from level info, and `extra`
/// has a filter of its own.
///
/// # Errors
/// When the process already has a log.
pub(crate) fn start_for_development(
    filter: &str,
    tail: LogTail,
    extra: impl Layer<Registry> + Send + Sync,
) -> Result<(), TryInitError> {
    let kept = tracing_subscriber::fmt::layer().with_ansi(false).with_target(false);
    let kept = kept.with_writer(move || TailWriter(tail.clone())).with_filter(env_filter("info"));
    let output = tracing_subscriber::fmt::layer().with_ansi(has_colors(LogStream::Error)).with_target(false);
    let output = output.with_writer(io::stderr).with_filter(env_filter(filter));
    tracing_subscriber::registry().with(extra).with(kept).with(output).try_init()
}

fn has_colors(stream: LogStream) -> bool {
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};

    use super::*;

    #[test]
    fn filters_for_peat_mesh_select_its_crates() {
        let selected = |filter| {
            let subscriber = tracing_subscriber::registry().with(env_filter(filter));
            tracing::subscriber::with_default(subscriber, || {
                [
                    enabled!(target: "peat_mesh_runtime::blobs::gc", Level::DEBUG),
                    enabled!(target: "peat_mesh_http::server", Level::DEBUG),
                ]
            })
        };
        assert_eq!(selected(RUST_LOG_DEFAULT), [true, true]);
        assert_eq!(selected("info,peat_mesh::blobs=debug"), [true, false]);
        assert_eq!(selected("info,peat_mesh::http=debug"), [false, true]);
    }
}
