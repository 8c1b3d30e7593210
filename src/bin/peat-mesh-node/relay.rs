//! The command `relay`.

use std::process::ExitCode;

use peat_mesh::Relay;
use tracing::error;

use crate::env::{self, Environment};
use crate::log::{self, RUST_LOG_DEFAULT};
use crate::{StopSignals, failed, on_runtime, until_stopped, wrong_environment};

/// Runs a relay until a signal arrives.
pub(crate) fn run() -> ExitCode {
    let settings = match env::relay(&Environment) {
        Ok(settings) => settings,
        Err(mistakes) => return wrong_environment(&mistakes),
    };
    let mut log = match env::log(&Environment) {
        Ok(log) => log,
        Err(mistakes) => return wrong_environment(&mistakes),
    };
    if log.filter == RUST_LOG_DEFAULT {
        // These libraries log an error for each failed connection of any client. The lines of the relay itself are limited.
        log.filter.push_str(",iroh_relay=off,noq=error");
    }
    let _output = match log::start(&log, None, log::LogStream::Output) {
        Ok(output) => output,
        Err(error) => return failed(error),
    };
    crate::log_unknown_variables();
    on_runtime(async {
        let mut signals = StopSignals::watch_as_server();
        let mut relay = match Relay::start(settings).await {
            Ok(relay) => relay,
            Err(error) => {
                error!("{error}");
                return failed(error);
            }
        };
        let status = until_stopped(&mut signals, relay.broken()).await;
        if status == ExitCode::SUCCESS {
            // A failed relay has stopped already.
            relay.shutdown().await;
        }
        status
    })
}
