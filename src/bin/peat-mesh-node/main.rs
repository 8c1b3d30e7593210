//! The program `peat-mesh-node`: reads the command line and the environment, and runs a node, a relay or a tool.

#![warn(clippy::print_stdout, clippy::print_stderr)]

use std::io::{self, Write as _};
use std::panic;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

#[macro_use]
mod terminal;

mod allocator;
mod apply;
mod backup;
mod blob;
mod client;
mod collection;
mod compact;
mod conflict;
mod demo;
mod dev;
mod device;
mod documents;
mod drop_ahead;
mod enroll;
mod env;
mod erase;
mod export;
mod fleet;
mod follow;
mod forget;
mod group;
mod help;
mod import;
mod index;
mod log;
mod members;
mod open_files;
mod output_name;
mod overview;
mod parent;
#[cfg(all(test, feature = "relay"))]
mod reference;
#[cfg(feature = "relay")]
mod relay;
mod restore;
mod revocations;
mod rule;
mod schema;
mod secret;
mod serve;
mod signals;
mod take;
mod token;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use peat_mesh::{FormationSecret, Identity, LogTail};
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::runtime::Runtime;
use tracing::{error, info, warn};

use crate::env::{ChildEnvironment, Environment, Strings};
use crate::log::{LogConfig, LogStream};
use crate::signals::StopSignals;

/// Exit status for a mistake in the environment or on the command line (`EX_USAGE` in `sysexits.h`).
const STATUS_USAGE: u8 = 64;
/// How long the process then waits for threads that read the disk or resolve names.
const THREADS_GRACE: Duration = Duration::from_millis(500);

/// Syncs JSON documents and files between machines, without a central server.
#[derive(Debug, Parser)]
#[command(name = "peat-mesh-node", version, about, after_help = format!("{RUN_HELP}\n\n{RELAY_HELP}\n\n{TWO_NODES_HELP}"))]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node until SIGTERM or Ctrl-C (the default)
    #[command(after_help = format!("{RUN_HELP}\n\n{TWO_NODES_HELP}"))]
    Run {
        /// For a program that starts its own node: default to free ports and a temporary folder, print the URL and a token as
        /// JSON, and stop when standard input closes
        #[arg(long)]
        child: bool,
    },
    /// Run a node for developing an app in the current folder, with its mesh.yaml and test users
    Dev(dev::DevArguments),
    /// Run three nodes on this machine and show how they sync, with temporary data
    Demo {
        /// What to show instead
        scene: Option<demo::DemoScene>,
        /// Exit when all nodes are in sync (status 0), or after a minute (status 1)
        #[arg(long)]
        exit: bool,
    },
    /// Run a relay, which connects nodes behind NATs
    #[cfg(feature = "relay")]
    #[command(after_help = RELAY_HELP)]
    Relay,
    #[command(flatten)]
    Overview(overview::OverviewCommand),
    /// Make a node forget peers that are gone permanently, without revoking them
    Forget(forget::ForgetArguments),
    /// List the devices of a fleet: their hub, their last contact, and whether they are in sync
    Fleet(fleet::FleetArguments),
    /// Show a device of a fleet: its rights, space and problems, and why its last connections ended
    Device(device::DeviceArguments),
    /// Make a device drop the documents by which it is ahead of the hubs
    DropAhead(drop_ahead::DropAheadArguments),
    #[command(flatten)]
    Documents(documents::DocumentsCommand),
    /// List, use and discard the writes that lost against concurrent ones
    Conflict(conflict::ConflictArguments),
    /// Remove documents with their history and their files from all nodes, for good
    Erase(erase::EraseArguments),
    /// Store, get, list and remove blobs (files) on a running node
    Blob(blob::BlobArguments),
    /// Write documents, or the rows of a CSV, Excel or GeoJSON file, to a running node
    Import(import::ImportArguments),
    /// Save the documents of a running node in a file
    Export(export::ExportArguments),
    /// Save the documents of a running node with their history, and its blobs, in one file
    Backup(backup::BackupArguments),
    /// Write a backup to a running node; overwrites later edits, unless --with-history is given
    Restore(restore::RestoreArguments),
    /// Show or change which collections a running node keeps
    Take(take::TakeArguments),
    /// Shrink the store of a running node now, and remove erased and expired content from its files
    Compact(compact::CompactArguments),
    /// Send the changes of a collection to an HTTP server, and continue after a restart
    Follow(follow::FollowArguments),
    /// Show and set the history, expiry and retention of collections, or drop one
    Collection(collection::CollectionArguments),
    /// Take over the documents that older nodes have written to a collection without history
    Adopt(collection::AdoptArguments),
    /// List, create and delete the indexes of collections
    Index(index::IndexArguments),
    /// Show, set and test who can read and write the documents of collections
    Rule(rule::RuleArguments),
    /// Show and set the JSON Schemas of collections, and find documents that do not fit
    Schema(schema::SchemaArguments),
    /// Create and update the collections, indexes, rules and groups that a file names
    Apply(apply::ApplyArguments),
    /// Create, list and revoke tokens for the HTTP API
    Token(token::TokenArguments),
    #[command(flatten)]
    Members(members::MembersCommand),
    /// Set the rights and hubs of many leaves at once, without a visit to any of them
    Group(group::GroupArguments),
    #[command(flatten)]
    Enroll(enroll::EnrollCommand),
    /// On a leaf in a group: print its present invitation, for the secret file of an older version
    Invitation,
    /// Print a new formation secret, or manage the keys of former ones
    Secret {
        #[command(subcommand)]
        command: Option<secret::SecretCommand>,
    },
    /// Print the name, device id and endpoint id that a node has with this environment
    Identity,
    /// Print the keys for a relay, or write them to a file; a relay with keys needs no formation secret
    RelayKeys {
        /// File to write, readable only by its owner; `-` is standard output
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Print a script that completes commands in your shell: source <(peat-mesh-node completion bash)
    Completion {
        /// The shell
        shell: Shell,
    },
}

/// The variables of a node. `/settings` shows the same ones, with the defaults in brackets.
const RUN_HELP: &str = "\
Environment of `run`:
  PEAT_FORMATION_SECRET  secret of the formation in base64, or an invitation (required; see `secret`)
  PEAT_FORMATION_SECRET_FILE  file with the secret, instead of PEAT_FORMATION_SECRET
  HOSTNAME               name of this node [that of its last run, or of the machine]
  PEAT_CLUSTER           prefix of the name, if two clusters have equal host names [none]
  PEAT_DISCOVERY         how to find peers, separated by commas: kubernetes, mdns, static; or none, for a
                         node that only listens, or is alone [kubernetes]
  PEAT_STATIC_PEERS      name@host:port, <endpoint id>@host:port or name@relay, separated by commas
  PEAT_K8S_NAMESPACE     namespace whose EndpointSlices are watched [the pod's own]
  PEAT_K8S_LABEL_SELECTOR  labels of these EndpointSlices [app=peat-mesh]
  PEAT_MDNS_INTERFACES   interfaces for mDNS, by name or address [all]
  PEAT_START_ALONE       true: an empty node becomes ready even if it cannot reach its peers [false]
  PEAT_APPLY_FILE        file for `apply`; the node has its settings before it serves documents [none]
  PEAT_DATA_DIR          folder for all data [/data, or ~/.local/state/peat-mesh]
  PEAT_BROKER_BIND       address of the HTTP API [127.0.0.1]
  PEAT_BROKER_PORT       TCP port of the HTTP API [8081]
  PEAT_HTTP_ACCESS       open: every client can do everything; token: clients need a token
                         [open for local clients if the API listens on loopback, otherwise token]
  PEAT_HTTP_ANONYMOUS    rights of clients without a token: 'read=maps,weather' [none]
  PEAT_JWT_ISSUERS       accept logins of an OpenID Connect provider:
                         'corp: issuer=https://login.example.org audience=peat-mesh' [none]
                         With client=ID, the console has a button that logs in there
  PEAT_ROLES             what their roles and groups allow: 'dispatch: read=* write=orders; ops: admin' [none]
  PEAT_METRICS_TOKEN_FILE  file with the token that /metrics needs [none, so that /metrics is open]
  PEAT_TLS_CERT          file with a certificate for HTTPS, in PEM [none: HTTP]
  PEAT_TLS_KEY           file with its key
  PEAT_HTTP_HOSTS        more host names of the HTTP API, separated by commas: mesh.example.org [none]
  PEAT_HTTP_ORIGINS      web sites whose pages can use the HTTP API: https://*.example.org [none]
  PEAT_HTTP_FILES        folder with a web app to serve at /; the console stays at /console/ [none]
  PEAT_HTTP_PROXIES      proxies in front of the HTTP API, by address or network: 10.0.0.0/8 [none]
  PEAT_IROH_BIND_PORT    UDP port of QUIC [11204]
  PEAT_MAX_PEERS         largest formation, in nodes, in which each node connects to all others [16]
  PEAT_MAX_LEAVES        most leaves that are connected to this node; further ones use another hub [10000]
  PEAT_SYNC_INTERVAL     a leaf syncs this often, and sleeps in between: 15m, or off [as its group, or off]
  PEAT_LEAF_STORE_MAX_BYTES  most space for the documents of one leaf [25-75 % of the limit, or of the disk]
  PEAT_LEAF_BLOB_MAX_BYTES   most space for the blobs of one leaf [25-75 % of the limit, or of the disk]
  PEAT_TAKE              collections that this node keeps, separated by commas [*: all]
  PEAT_STORE_MAX_BYTES   most space for documents on disk: 8GB [no limit]
  PEAT_COMPACTION_MAX_BYTES  most space for the data folder while a compaction copies the store [no limit]
  PEAT_COMPACTION_INTERVAL   time until a compaction removes expired content from free pages: 30d [1d]
  PEAT_CACHE_BYTES       memory for recently changed documents, in bytes [33554432]
  PEAT_EXTERNAL_ADDR     public addresses of this node: host:port, separated by commas [none]
  PEAT_GATEWAYS          names of the nodes that use PEAT_STATIC_PEERS [all]
  PEAT_SYNC_SCOPES       collections to sync, by peer: \"bravo/*: send=tracks receive=orders; ...\" [all]
  PEAT_SITE              peers with the same site are near, all others far [the network decides]
  PEAT_PEER_BANDWIDTH    most bytes per second for a peer, blobs included: ship-7=50KB,bravo/*=1MB [no limit]
  PEAT_IROH_RELAY_URLS   relays of the formation, https://host:port, separated by commas [none]
  PEAT_IROH_RELAY_PROXY  whether to reach them through HTTPS_PROXY: always, never, or auto: if only the
                         proxy works at the start, and NO_PROXY allows it [auto]
  PEAT_BLOB_POLICY       when to fetch the blobs of documents: maps=eager,archive=pinned,*=small [*=lazy;
                         at a leaf, small under its prefixes]
  PEAT_BLOB_GRACE_SECS   seconds until an unreferenced blob is deleted, 0 for never [604800, 7 days]
  PEAT_BLOB_MAX_BYTES    most disk space for all blobs, such as 20GB [no limit]
  PEAT_BLOB_BANDWIDTH    most bytes per second for blobs, in each direction, such as 5MB [no limit]
  PEAT_EPHEMERAL         true: the data folder is lost with this node, so it is ready only with the blobs of
                         its replicas, whose names differ only in the number at the end [false]
  PEAT_HANDOVER_SECS     seconds after SIGTERM in which replicas get the blobs that only this node has
                         [20 if ephemeral or with Kubernetes discovery, else 0]
  PEAT_LOG_FORMAT        text or json [text]
  RUST_LOG               log filter [info,peat_mesh=debug]
  NO_COLOR               if set, the log has no colors";

const RELAY_HELP: &str = "\
Environment of `relay`:
  PEAT_RELAY_KEYS_FILE   file from `peat-mesh-node relay-keys`
  PEAT_FORMATION_SECRET or PEAT_FORMATION_SECRET_FILE, if PEAT_RELAY_KEYS_FILE is not set
  PEAT_RELAY_BIND        address of the relay [all]
  PEAT_RELAY_PORT        TCP and UDP port of the relay [3340]
  PEAT_RELAY_TLS         false: no TLS, for a relay behind a TLS proxy; nodes use http:// [true]
  PEAT_LOG_FORMAT and RUST_LOG, as for `run`";

const TWO_NODES_HELP: &str = "\
Two nodes on one machine, in two shells with the same PEAT_FORMATION_SECRET:
  HOSTNAME=one PEAT_DATA_DIR=/tmp/one PEAT_DISCOVERY=static PEAT_STATIC_PEERS=two@127.0.0.1:11205 \\
    peat-mesh-node
  HOSTNAME=two PEAT_DATA_DIR=/tmp/two PEAT_DISCOVERY=static PEAT_STATIC_PEERS=one@127.0.0.1:11204 \\
    PEAT_BROKER_PORT=8082 PEAT_IROH_BIND_PORT=11205 peat-mesh-node";

/// Prints only unexpected panics. Libraries can panic on corrupt bytes; these panics are caught and become errors.
fn quiet_expected_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if !peat_mesh::is_caught_panic() {
            print(panic);
        }
    }));
}

fn main() -> ExitCode {
    allocator::configure();
    quiet_expected_panics();
    open_files::raise_limit();
    let matches = help::grouped(Arguments::command()).try_get_matches();
    let arguments = match matches.and_then(|mut matches| Arguments::from_arg_matches_mut(&mut matches)) {
        Ok(arguments) => arguments,
        Err(error) => {
            // Fails if the output is closed.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(usage_status()) } else { ExitCode::SUCCESS };
        }
    };
    let command = arguments.command.unwrap_or(Command::Run { child: false });
    match command {
        // These commands have a log.
        Command::Run { .. } => {}
        #[cfg(feature = "relay")]
        Command::Relay => {}
        // This one ignores all variables, and says so itself.
        Command::Dev(_) => {}
        _ => {
            let unknown = env::unknown_variables(&Arguments::command());
            unknown.iter().filter(|variable| variable.is_typo()).for_each(|typo| say!("{typo}"));
        }
    }
    match command {
        Command::Run { child } => run(child),
        Command::Dev(arguments) => until_signal(|stop| dev::run(arguments, stop)),
        Command::Demo { scene, exit } => demo(scene, exit),
        #[cfg(feature = "relay")]
        Command::Relay => relay::run(),
        Command::Blob(arguments) => until_signal(|stop| blob::run(arguments, &Environment, stop)),
        Command::Import(arguments) => until_signal(|stop| import::run(arguments, &Environment, stop)),
        Command::Export(arguments) => until_signal(|stop| export::run(arguments, &Environment, stop)),
        Command::Overview(command) => until_signal(|stop| overview::run(command, &Environment, stop)),
        Command::Forget(arguments) => until_signal(|stop| forget::run(arguments, &Environment, stop)),
        Command::Device(arguments) => until_signal(|stop| device::run(arguments, &Environment, stop)),
        Command::Fleet(arguments) => until_signal(|stop| fleet::run(arguments, &Environment, stop)),
        Command::DropAhead(arguments) => until_signal(|stop| drop_ahead::run(arguments, &Environment, stop)),
        Command::Documents(command) => until_signal(|stop| documents::run(command, &Environment, stop)),
        Command::Conflict(arguments) => until_signal(|stop| conflict::run(arguments, &Environment, stop)),
        Command::Erase(arguments) => until_signal(|stop| erase::run(arguments, &Environment, stop)),
        Command::Backup(arguments) => until_signal(|stop| backup::run(arguments, &Environment, stop)),
        Command::Restore(arguments) => until_signal(|stop| restore::run(arguments, &Environment, stop)),
        Command::Follow(arguments) => until_signal(|stop| follow::run(arguments, &Environment, stop)),
        Command::Completion { shell } => {
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "peat-mesh-node", &mut script);
            printed(&script)
        }
        Command::Compact(arguments) => until_signal(|stop| compact::run(arguments, &Environment, stop)),
        Command::Take(arguments) => until_signal(|stop| take::run(arguments, &Environment, stop)),
        Command::Collection(arguments) => until_signal(|stop| collection::run(arguments, &Environment, stop)),
        Command::Adopt(arguments) => until_signal(|stop| collection::adopt(arguments, &Environment, stop)),
        Command::Index(arguments) => until_signal(|stop| index::run(arguments, &Environment, stop)),
        Command::Rule(arguments) => until_signal(|stop| rule::run(arguments, &Environment, stop)),
        Command::Schema(arguments) => until_signal(|stop| schema::run(arguments, &Environment, stop)),
        Command::Apply(arguments) => until_signal(|stop| apply::run(arguments, &Environment, stop)),
        Command::Token(arguments) => until_signal(|stop| token::run(arguments, &Environment, stop)),
        Command::Members(command) => until_signal(|stop| members::run(command, &Environment, stop)),
        Command::Group(arguments) => until_signal(|stop| group::run(arguments, &Environment, stop)),
        Command::Enroll(command) => until_signal(|stop| enroll::run(command, &Environment, stop)),
        Command::Invitation => invitation(),
        Command::Secret { command: Some(command) } => {
            until_signal(|stop| secret::run(command, &Environment, stop))
        }
        Command::Secret { command: None } => {
            let mut line = FormationSecret::generate().to_text();
            line.push('\n');
            printed(line.as_bytes())
        }
        Command::Identity => identity(),
        Command::RelayKeys { file } => relay_keys(&file),
    }
}

/// Returns the exit status for a wrong command line. Commands for a running node have their own, like other programs for
/// files.
fn usage_status() -> u8 {
    let command = std::env::args_os().nth(1).unwrap_or_default();
    let for_others =
        ["run", "dev", "demo", "relay", "secret", "identity", "invitation", "relay-keys", "completion"];
    let is_known = Arguments::command().get_subcommands().any(|known| command == known.get_name());
    if is_known && !for_others.iter().any(|name| command == *name) {
        client::STATUS_USAGE
    } else {
        STATUS_USAGE
    }
}

/// Runs a command with a future that completes when the program must stop.
fn until_signal<F: Future<Output = ExitCode>>(command: impl FnOnce(BoxFuture<'static, ()>) -> F) -> ExitCode {
    on_runtime(async {
        let mut signals = StopSignals::watch();
        let stop = async move {
            signals.next().await;
        };
        command(Box::pin(stop)).await
    })
}

fn wrong_environment(mistakes: &env::Mistakes) -> ExitCode {
    note!("peat-mesh-node cannot start with this environment:\n{mistakes}");
    env::unknown_variables(&Arguments::command()).iter().for_each(|unknown| note!("  {unknown}"));
    ExitCode::from(STATUS_USAGE)
}

fn log_unknown_variables() {
    env::unknown_variables(&Arguments::command()).iter().for_each(|unknown| warn!("{unknown}"));
}

fn failed(error: impl std::fmt::Display) -> ExitCode {
    say!("{error}");
    ExitCode::FAILURE
}

/// Prints the result of a command, and returns its exit status.
fn printed(text: &[u8]) -> ExitCode {
    client::exit_status(client::print(text))
}

fn identity() -> ExitCode {
    match env::identity(&Environment) {
        Ok((secret, name)) => {
            let identity = Identity::new(secret, name);
            let (name, device, endpoint) = (identity.name(), identity.device_id(), identity.endpoint_id());
            printed(
                format!("node_id      {name}\ndevice_id    {device}\nendpoint_id  {endpoint}\n").as_bytes(),
            )
        }
        Err(mistakes) => wrong_environment(&mistakes),
    }
}

fn invitation() -> ExitCode {
    let secret = match env::identity(&Environment) {
        Ok((secret, _)) => secret,
        Err(mistakes) => return wrong_environment(&mistakes),
    };
    let mut lines = secret.to_text();
    if secret.can_sign() {
        failed("this node has the formation secret, and no invitation")
    } else if FormationSecret::parse(&lines).is_err() {
        // Until a hub has answered, only the enrollment key has signed the record.
        failed(
            "this device has no invitation that fits into a secret file. If it is pending, approve it, and let it connect. \
             Otherwise it has too many addresses: invite it again",
        )
    } else {
        lines.push('\n');
        printed(lines.as_bytes())
    }
}

fn relay_keys(file: &Path) -> ExitCode {
    if let Err(mistake) = output_name::check(file, "plain text", "use a name such as relay.keys") {
        say!("{mistake}");
        return ExitCode::from(STATUS_USAGE);
    }
    let keys = match env::derived_relay_keys(&Environment) {
        Ok(keys) => keys.to_text(),
        Err(mistakes) => return wrong_environment(&mistakes),
    };
    if file == Path::new("-") {
        return printed(keys.as_bytes());
    }
    match write_private(file, keys.as_bytes()) {
        Ok(()) => {
            changed!("wrote {}", file.display());
            ExitCode::SUCCESS
        }
        Err(error) => failed(format!("{} cannot be written: {error}", file.display())),
    }
}

/// Writes a file that only its owner can read. An existing file is replaced in one step.
fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let mut file = tempfile::NamedTempFile::new_in(folder.unwrap_or(Path::new(".")))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn on_runtime(work: impl Future<Output = ExitCode>) -> ExitCode {
    match run_to_end(Box::pin(work)) {
        Ok((status, runtime)) => {
            runtime.shutdown_timeout(THREADS_GRACE);
            status
        }
        Err(error) => failed(error),
    }
}

/// Takes a box, because Tokio's `block_on` would otherwise be compiled again for each command.
fn run_to_end(work: LocalBoxFuture<'_, ExitCode>) -> Result<(ExitCode, Runtime), String> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("the runtime cannot start: {error}"))?;
    Ok((runtime.block_on(work), runtime))
}

fn demo(scene: Option<demo::DemoScene>, exit: bool) -> ExitCode {
    let log = LogConfig {
        // The outages of a scene are no cause for warnings.
        filter: std::env::var("RUST_LOG").unwrap_or_else(|_| scene.map_or("warn", |_| "error").to_owned()),
        ..LogConfig::default()
    };
    if let Err(error) = log::check_filter(&log.filter) {
        return failed(format!("RUST_LOG: {error}"));
    }
    if let Err(error) = log::start_with_tails(&log.filter, demo::tail_of_thread) {
        return failed(error);
    }
    until_signal(async |stop| match demo::run(scene, exit, stop).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(error),
    })
}

fn run(is_child: bool) -> ExitCode {
    // The blob library creates files with default permissions. The mask denies access to other users.
    umask(Mode::RWXG | Mode::RWXO);
    let child = match is_child.then(ChildEnvironment::prepare).transpose() {
        Ok(child) => child,
        Err(error) => {
            parent::report_failure(&error);
            return failed(error);
        }
    };
    let (strings, stream): (&dyn Strings, LogStream) = match &child {
        Some(child) => (child, LogStream::Error),
        None => (&Environment, LogStream::Output),
    };
    let settings = match env::read(strings) {
        Ok(settings) => settings,
        Err(mistakes) => {
            if is_child {
                parent::report_failure(&format!("wrong variables:\n{mistakes}"));
            }
            return wrong_environment(&mistakes);
        }
    };
    let log = env::log(strings).unwrap_or_default();
    let tail = LogTail::default();
    let _output = match log::start(&log, Some(&tail), stream) {
        Ok(output) => output,
        Err(error) => return failed(error),
    };
    log_unknown_variables();
    let ended = run_to_end(Box::pin(serve::run(settings, strings, child.as_ref(), tail)));
    match ended {
        Ok((status, runtime)) => {
            // Everything is on disk, and the node has left its peers. The tasks that still run can take seconds to
            // stop: unanswered dials and DNS lookups.
            std::mem::forget(runtime);
            status
        }
        Err(error) => failed(error),
    }
}

/// Waits for a signal or a failure, and logs which one ended the program.
async fn until_stopped(signals: &mut StopSignals, broken: impl Future<Output = String>) -> ExitCode {
    tokio::select! {
        name = signals.next() => {
            info!("{name}: shutting down");
            ExitCode::SUCCESS
        }
        reason = broken => {
            error!("{reason}");
            ExitCode::FAILURE
        }
    }
}
