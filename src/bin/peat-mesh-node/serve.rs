//! Runs the node with its HTTP server until a signal comes, and restarts both when a hub has renewed this leaf.

use std::process::ExitCode;
use std::time::Duration;

use peat_mesh::{Error, HttpListener, HttpServer, KeptPort, LogTail, Node, StartupProgress};
use tokio::time::{Instant, sleep_until};
use tracing::{error, info, warn};

use crate::env::{self, ChildEnvironment, ProgramSettings, Strings};
use crate::{RUN_HELP, StopSignals, apply, failed, parent, revocations, until_stopped};

/// How long a node that was restarted runs at least, at first. Hubs that disagree about the secret must not keep a leaf restarting.
const RUN_MIN: Duration = Duration::from_secs(1);
/// The same after many restarts. A longer run makes the next restart prompt again.
const RUN_MIN_MAX: Duration = Duration::from_secs(60);

/// Logs why the program ends, and returns its exit status. `child` is the environment of `run --child`.
pub(crate) async fn run(
    settings: ProgramSettings,
    strings: &dyn Strings,
    child: Option<&ChildEnvironment>,
    log: LogTail,
) -> ExitCode {
    let mut signals = StopSignals::watch();
    let mut input = match child.map(|_| parent::watch()).transpose() {
        Ok(input) => input,
        Err(error) => return failed(format!("standard input cannot be watched: {error}")),
    };
    // The parent hears only of the first start.
    let mut unreported = child;
    let (mut port, mut run_min) = (None, Duration::ZERO);
    loop {
        let (node, mut server) = match start(&settings, strings, &mut port, log.clone()).await {
            Ok(running) => running,
            Err(error) => {
                error!("{error}");
                if unreported.is_some() {
                    parent::report_failure(&error);
                }
                return failed(error);
            }
        };
        let has_tls = settings.http.certificate.is_some();
        if let Some(child) = unreported.take()
            && let Err(error) = parent::report_start(child, &node, server.address(), has_tls)
        {
            parent::report_failure(&error);
            node.leave().await;
            return failed(error);
        }
        let orphaned = async {
            match &mut input {
                Some(input) => input.await.unwrap_or_default(),
                None => std::future::pending().await,
            }
        };
        let started = Instant::now();
        let renewed = async {
            node.renewed().await;
            sleep_until(started + run_min).await;
        };
        let broken = async {
            tokio::select! {
                reason = node.failed() => reason,
                error = server.failed() => format!("the HTTP server failed: {error}"),
                never = apply::watch(&node, settings.apply_file.clone()) => match never {},
                never = revocations::follow(&node, env::secret_file(strings)) => match never {},
            }
        };
        let status = tokio::select! {
            status = until_stopped(&mut signals, broken) => status,
            () = orphaned => {
                info!("Standard input is closed: shutting down");
                ExitCode::SUCCESS
            }
            () = renewed => {
                info!("Restarting the node with its new invitation; HTTP clients wait meanwhile");
                let is_soon = started.elapsed() < 2 * RUN_MIN_MAX;
                run_min = if is_soon { (2 * run_min).clamp(RUN_MIN, RUN_MIN_MAX) } else { Duration::ZERO };
                node.shutdown().await;
                continue;
            }
        };
        drop(port);
        // The exit of the process releases the other ports.
        node.leave().await;
        return status;
    }
}

/// Binds the HTTP port before the node starts, so that a second node on this machine fails at once.
async fn start(
    settings: &ProgramSettings,
    strings: &dyn Strings,
    port: &mut Option<KeptPort>,
    log: LogTail,
) -> Result<(Node, HttpServer), Error> {
    let http = listen(settings, port)?.about(log, env::shown(strings, RUN_HELP));
    if let Some(name) = &settings.name {
        name.log_difference();
        // The start reports a folder that cannot be written.
        let _ = name.save_if_new();
    }
    let is_awaited = settings.apply_file.as_ref().is_some_and(apply::is_awaited);
    let progress = StartupProgress::default();
    let node = settings.node.clone().progress(progress.clone());
    let node =
        http.answer_until(&progress, if is_awaited { node.await_apply() } else { node }.start()).await?;
    if let Some(Err(error)) = settings.name.as_ref().map(|name| name.save()) {
        warn!("Cannot save the name of this node, set HOSTNAME for its next start: {error}");
    }
    let server = http.serve(&node);
    Ok((node, server))
}

fn listen(settings: &ProgramSettings, port: &mut Option<KeptPort>) -> Result<HttpListener, Error> {
    let env::HttpSettings { address, hosts, origins, proxies, files, access, certificate } =
        settings.http.clone();
    let http = port.as_ref().map_or_else(|| HttpServer::bind(address), HttpServer::reopen)?;
    if settings.is_invited && port.is_none() {
        *port = Some(http.keep_port()?);
    }
    let mut http = http.hosts(hosts).origins(origins).access(access).proxies(&proxies);
    if let Some((certificate, key)) = certificate {
        http = http.certificate(certificate, key)?;
    }
    if let Some(folder) = files {
        http = http.files(folder)?;
    }
    Ok(http)
}
