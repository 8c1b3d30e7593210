//! Runs the node with its HTTP server until a signal comes, and restarts both when a hub has renewed this leaf.

use std::future::pending;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use peat_mesh::{Error, HttpListener, HttpServer, KeptPort, LogTail, Node, StartupProgress};
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{error, info, warn};

use crate::env::{self, ChildEnvironment, ProgramSettings, Strings};
use crate::{RUN_HELP, StopSignals, apply, failed, parent, revocations, until_stopped};

/// How long a node that was restarted runs at least, at first. Hubs that disagree about the secret must not keep a leaf restarting.
const RUN_MIN: Duration = Duration::from_secs(1);
/// The same after many restarts. A longer run makes the next restart prompt again.
const RUN_MIN_MAX: Duration = Duration::from_secs(60);
/// Wait after the first failure of a restart. Each further failure doubles it.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(250);
/// Longest wait after a failure of a restart.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(15);

/// Logs why the program ends, and returns its exit status. `child` is the environment of `run --child`.
pub(crate) async fn run(
    settings: ProgramSettings,
    strings: &dyn Strings,
    child: Option<&ChildEnvironment>,
    log: LogTail,
) -> ExitCode {
    let mut signals = StopSignals::watch_as_server();
    let input = match child.map(|_| parent::watch()).transpose() {
        Ok(input) => input,
        Err(error) => return failed(format!("standard input cannot be watched: {error}")),
    };
    let mut orphaned = pin!(async {
        match input {
            Some(input) => input.await.unwrap_or_default(),
            None => pending().await,
        }
        info!("Standard input is closed: shutting down");
        ExitCode::SUCCESS
    });
    survive_large_files();
    let mut starter =
        NodeStarter { settings: &settings, strings, log, port: None, progress: StartupProgress::default() };
    let (mut node, mut server) = match starter.start().await {
        Ok(running) => running,
        Err(error) => {
            error!("{error}");
            if child.is_some() {
                parent::report_failure(&error);
            }
            return failed(error);
        }
    };
    let has_tls = settings.http.certificate.is_some();
    if let Some(child) = child
        && let Err(error) = parent::report_start(child, &node, server.address(), has_tls)
    {
        parent::report_failure(&error);
        node.leave().await;
        return failed(error);
    }
    let mut run_min = Duration::ZERO;
    loop {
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
            status = until_stopped(&mut signals, broken) => Some(status),
            status = &mut orphaned => Some(status),
            () = renewed => None,
        };
        if let Some(status) = status {
            drop(starter.port);
            // The exit of the process releases the other ports.
            node.leave().await;
            return status;
        }
        info!("Restarting the node with its new invitation; HTTP clients wait meanwhile");
        let is_soon = started.elapsed() < 2 * RUN_MIN_MAX;
        run_min = if is_soon { (2 * run_min).clamp(RUN_MIN, RUN_MIN_MAX) } else { Duration::ZERO };
        let stop = async {
            tokio::select! {
                status = until_stopped(&mut signals, pending()) => status,
                status = &mut orphaned => status,
            }
        };
        (node, server) = match starter.restart(node, stop).await {
            Ok(running) => running,
            Err(status) => return status,
        };
    }
}

/// Makes a write beyond `ulimit -f` fail like one to a full disk. By default, the system kills the process instead, so a single large
/// upload would be enough to stop the node.
fn survive_large_files() {
    // The handler stays in place when its stream is dropped.
    if let Err(error) = signal(SignalKind::from_raw(Signal::XFSZ.as_raw())) {
        warn!("Cannot catch SIGXFSZ, so a file that exceeds `ulimit -f` stops this node: {error}");
    }
}

/// What all starts of the node in this process share.
struct NodeStarter<'a> {
    settings: &'a ProgramSettings,
    strings: &'a dyn Strings,
    log: LogTail,
    /// `None` if the node never restarts.
    port: Option<KeptPort>,
    progress: StartupProgress,
}

impl NodeStarter<'_> {
    /// Binds the HTTP port before the node starts, so that a second node on this machine fails at once.
    async fn start(&mut self) -> Result<(Node, HttpServer), Error> {
        let http = self.listen()?;
        self.port = self.settings.is_invited.then(|| http.keep_port()).transpose()?;
        let node = http.answer_until(&self.progress, self.start_node()).await?;
        let server = http.serve(&node);
        Ok((node, server))
    }

    /// Replaces a node. Tries until that succeeds, because nobody may be there to start the program again. Returns the exit status if
    /// `stop` comes first.
    async fn restart(
        &self,
        old: Node,
        stop: impl Future<Output = ExitCode>,
    ) -> Result<(Node, HttpServer), ExitCode> {
        old.leave().await;
        let attempts = async {
            let (mut stop, mut wait, mut last_failure) = (pin!(stop), RETRY_AFTER_MIN, String::new());
            unless_stopped(&mut stop, async move { old.shutdown().await }).await?;
            loop {
                let attempt = async { Ok::<_, Error>((self.listen()?, self.start_node().await?)) };
                let failure = match attempt.await {
                    Ok(started) => return Ok::<_, ExitCode>(started),
                    Err(error) => error.to_string(),
                };
                if failure != last_failure {
                    warn!("Cannot restart the node, retrying: {failure}");
                }
                unless_stopped(&mut stop, sleep(wait)).await?;
                (wait, last_failure) = ((2 * wait).min(RETRY_AFTER_MAX), failure);
            }
        };
        // The certificate or the folder of the app can be what fails.
        let (http, node) = match self.listen().or_else(|_| self.bind()) {
            Ok(meanwhile) => meanwhile.answer_until(&self.progress, attempts).await?,
            Err(_) => attempts.await?,
        };
        let server = http.serve(&node);
        Ok((node, server))
    }

    async fn start_node(&self) -> Result<Node, Error> {
        let settings = self.settings;
        if let Some(name) = &settings.name {
            name.log_difference();
            // The start reports a folder that cannot be written.
            let _ = name.save_if_new();
        }
        let is_awaited = settings.apply_file.as_ref().is_some_and(apply::is_awaited);
        let node = settings.node.clone().progress(self.progress.clone());
        let node = if is_awaited { node.await_apply() } else { node }.start().await?;
        if let Some(Err(error)) = settings.name.as_ref().map(|name| name.save()) {
            warn!("Cannot save the name of this node, set HOSTNAME for its next start: {error}");
        }
        Ok(node)
    }

    /// Returns a listener with the settings that need no file.
    fn bind(&self) -> Result<HttpListener, Error> {
        let env::HttpSettings { address, hosts, origins, proxies, access, .. } = self.settings.http.clone();
        let http = self.port.as_ref().map_or_else(|| HttpServer::bind(address), HttpServer::reopen)?;
        Ok(http.hosts(hosts).origins(origins).access(access).proxies(&proxies))
    }

    fn listen(&self) -> Result<HttpListener, Error> {
        let mut http = self.bind()?.about(self.log.clone(), env::shown(self.strings, RUN_HELP));
        if let Some((certificate, key)) = self.settings.http.certificate.clone() {
            http = http.certificate(certificate, key)?;
        }
        if let Some(folder) = self.settings.http.files.clone() {
            http = http.files(folder)?;
        }
        Ok(http)
    }
}

async fn unless_stopped(
    stop: impl Future<Output = ExitCode>,
    wait: impl Future<Output = ()>,
) -> Result<(), ExitCode> {
    tokio::select! {
        biased;
        status = stop => Err(status),
        () = wait => Ok(()),
    }
}
