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
mod console;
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
    /// Run a node until SIGTERM or Ctrl-C (the default command)
    #[command(after_help = format!("{RUN_HELP}\n\n{TWO_NODES_HELP}"))]
    Run {
        /// Run as a child process of your program. The node uses free ports and a temporary folder by
        /// default, prints its URL and a token as JSON, and stops when standard input closes
        #[arg(long)]
        child: bool,
    },
    /// Run a development node for the app in the current folder, with its mesh.yaml and test users
    Dev(dev::DevArguments),
    /// Run three temporary nodes on this machine, and show how they sync
    Demo {
        /// Another scene to show instead of the three nodes
        scene: Option<demo::DemoScene>,
        /// Exit with status 0 as soon as all nodes are in sync, or with status 1 after a minute
        #[arg(long)]
        exit: bool,
    },
    /// Run a relay, which connects nodes behind NATs
    #[cfg(feature = "relay")]
    #[command(after_help = RELAY_HELP)]
    Relay,
    #[command(flatten)]
    Overview(overview::OverviewCommand),
    /// Print a link that logs you in to a running node's web console
    Console(console::ConsoleArguments),
    /// Make a node forget peers that are permanently gone, without revoking them
    Forget(forget::ForgetArguments),
    /// List a fleet's devices with their hub, their last contact, and whether they are in sync
    Fleet(fleet::FleetArguments),
    /// Show a device's permissions, disk space and problems, and why its last connections ended
    Device(device::DeviceArguments),
    /// Make a device drop the documents that the hubs are missing and that it may not send
    DropAhead(drop_ahead::DropAheadArguments),
    #[command(flatten)]
    Documents(documents::DocumentsCommand),
    /// List and resolve conflicts, in which a write lost against a concurrent one
    Conflict(conflict::ConflictArguments),
    /// Permanently remove documents from all nodes, including their history and files
    Erase(erase::EraseArguments),
    /// Upload, download, list and delete blobs (files) on a running node
    Blob(blob::BlobArguments),
    /// Import documents, or the rows of a CSV, Excel or GeoJSON file, into a running node
    Import(import::ImportArguments),
    /// Export a running node's documents to an NDJSON or CSV file
    Export(export::ExportArguments),
    /// Save a running node's documents, with their history and blobs, to one archive
    Backup(backup::BackupArguments),
    /// Merge a backup into a running node, which keeps later edits unless you pass --overwrite
    Restore(restore::RestoreArguments),
    /// Show or change which collections a running node stores
    Take(take::TakeArguments),
    /// Shrink a running node's store now, and remove erased and expired content from its files
    Compact(compact::CompactArguments),
    /// Send a collection's changes to an HTTP server, resuming after a restart
    Follow(follow::FollowArguments),
    /// Show and set a collection's history, expiry and retention, or copy or drop a collection
    Collection(collection::CollectionArguments),
    /// Make visible the hidden documents that nodes wrote before they received `history: latest`
    Adopt(collection::AdoptArguments),
    /// List, create and delete the indexes of collections
    Index(index::IndexArguments),
    /// Show, set and test who can read and write the documents of collections
    Rule(rule::RuleArguments),
    /// Show and set the JSON Schemas of collections, and find documents that violate them
    Schema(schema::SchemaArguments),
    /// Create and update the collections, indexes, rules and groups that a file describes
    Apply(apply::ApplyArguments),
    /// Create, list and revoke tokens for the HTTP API
    Token(token::TokenArguments),
    #[command(flatten)]
    Members(members::MembersCommand),
    /// Manage groups, which let you change the permissions and hubs of many leaves remotely
    Group(group::GroupArguments),
    #[command(flatten)]
    Enroll(enroll::EnrollCommand),
    /// Generate a new formation secret, or manage the keys of former secrets
    Secret {
        #[command(subcommand)]
        command: Option<secret::SecretCommand>,
    },
    /// Print the node name, device id and endpoint id that result from the environment variables
    Identity,
    /// Print or save the keys for a relay, so that the relay doesn't need the formation secret
    RelayKeys {
        /// File to write, which only its owner can read, or `-` for standard output
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Print a shell completion script, as in: source <(peat-mesh-node completion bash)
    Completion {
        /// The shell to print the script for
        shell: Shell,
    },
}

/// The variables of a node. `/settings` shows the same ones, with the defaults in brackets.
const RUN_HELP: &str = "\
Environment variables for `run` (defaults are in brackets, and lists are separated by commas):
  PEAT_FORMATION_SECRET  the formation secret in base64, or an invitation (required; see `secret`)
  PEAT_FORMATION_SECRET_FILE  file that contains the secret, instead of PEAT_FORMATION_SECRET
  PEAT_REINSTATE_SECRET  id of a removed or retired secret that the node must trust again [none]
  HOSTNAME               name of this node [the name from its last run, or the machine's name]
  PEAT_CLUSTER           prefix for the name, needed if two clusters use the same host names [none]
  PEAT_DISCOVERY         how to find peers: any of kubernetes, mdns and static, or none for a node that
                         only accepts connections or runs alone [kubernetes]
  PEAT_STATIC_PEERS      list of peers, each as name@host:port, <endpoint id>@host:port or name@relay
  PEAT_K8S_NAMESPACE     namespace whose EndpointSlices the node watches [the pod's own]
  PEAT_K8S_LABEL_SELECTOR  label selector for these EndpointSlices [app=peat-mesh]
  PEAT_MDNS_INTERFACES   network interfaces for mDNS, by name or address [all]
  PEAT_START_ALONE       if true, an empty node becomes ready even if it cannot reach its peers [false]
  PEAT_APPLY_FILE        file in the format of `apply`, which the node applies before it serves documents
                         [none]
  PEAT_DATA_DIR          folder for all data [/data, or ~/.local/state/peat-mesh]
  PEAT_BROKER_BIND       address on which the HTTP API listens [127.0.0.1]
  PEAT_BROKER_PORT       TCP port of the HTTP API [8081]
  PEAT_HTTP_ACCESS       who is an admin without a token: nobody (token), programs on this machine if the API
                         listens on loopback (local), or every client (open) [token]
  PEAT_HTTP_ANONYMOUS    permissions of clients without a token, such as 'read=maps,weather' [none]
  PEAT_JWT_ISSUERS       OpenID Connect providers whose logins the node accepts, such as
                         'corp: issuer=https://login.example.org audience=peat-mesh'.
                         Add client=ID to give the console a login button for that provider [none]
  PEAT_ROLES             permissions for the roles and groups of those logins, such as
                         'dispatch: read=* write=orders; ops: admin' [none]
  PEAT_METRICS_TOKEN_FILE  file with the token that /metrics requires [none, so that /metrics is open]
  PEAT_TLS_CERT          PEM file with a certificate for HTTPS [none: HTTP]
  PEAT_TLS_KEY           file with that certificate's key
  PEAT_HTTP_HOSTS        additional host names that the HTTP API accepts, such as mesh.example.org [none]
  PEAT_HTTP_ORIGINS      websites whose pages may use the HTTP API, such as https://*.example.org [none]
  PEAT_HTTP_FILES        folder with a web app to serve at /; the console remains at /console/ [none]
  PEAT_HTTP_PROXIES      addresses or networks of proxies in front of the HTTP API, such as 10.0.0.0/8 [none]
  PEAT_IROH_BIND_PORT    UDP port for QUIC connections with peers [11204]
  PEAT_MAX_PEERS         up to this number of nodes in the formation, each node connects to all others [16]
  PEAT_MAX_LEAVES        how many leaves can be connected to this node; any others use another hub [10000]
  PEAT_SYNC_INTERVAL     how often a leaf syncs, such as 15m; it sleeps in between, unless this is off
                         [its group's setting, or off]
  PEAT_LEAF_STORE_MAX_BYTES  each leaf's quota for documents [25-75 % of the limit, or of the disk]
  PEAT_LEAF_BLOB_MAX_BYTES   each leaf's quota for blobs [25-75 % of the limit, or of the disk]
  PEAT_TAKE              list of the collections that this node stores [*: all]
  PEAT_STORE_MAX_BYTES   maximum disk space for documents, such as 8GB [no limit]
  PEAT_COMPACTION_MAX_BYTES  maximum size of the data folder while a compaction copies the store [no limit]
  PEAT_COMPACTION_INTERVAL   how long expired content can remain in the store's free pages before a
                         compaction removes it, such as 30d [1d]
  PEAT_CACHE_BYTES       memory for recently changed documents, in bytes [33554432]
  PEAT_EXTERNAL_ADDR     list of this node's public addresses, each as host:port [none]
  PEAT_GATEWAYS          names of the nodes that use PEAT_STATIC_PEERS [all]
  PEAT_SYNC_SCOPES       which collections to sync with which peers, such as
                         \"bravo/*: send=tracks receive=orders; ...\" [all]
  PEAT_SITE              name of this node's site; peers with the same site count as near, and all others
                         as far [detected from the network]
  PEAT_PEER_BANDWIDTH    maximum bytes per second for each peer, including blobs, such as
                         ship-7=50KB,bravo/*=1MB [no limit]
  PEAT_IROH_RELAY_URLS   list of the formation's relays, each as https://host:port [none]
  PEAT_IROH_RELAY_PROXY  whether to reach the relays through HTTPS_PROXY: always, never or auto. With auto,
                         the node uses the proxy if nothing else works at startup and NO_PROXY allows it
                         [auto]
  PEAT_BLOB_POLICY       when to fetch the blobs that documents reference, by collection, such as
                         maps=eager,archive=pinned,*=small [with the secret, the node copies them from near
                         peers; on a leaf, small under its prefixes; otherwise lazy]
  PEAT_BLOB_GRACE_SECS   seconds until an unreferenced blob is deleted, or 0 for never [604800, 7 days]
  PEAT_BLOB_MAX_BYTES    maximum disk space for all blobs, such as 20GB [no limit]
  PEAT_BLOB_BANDWIDTH    maximum bytes per second for blobs, in each direction, such as 5MB [no limit]
  PEAT_EPHEMERAL         set to true if the data folder is lost when this node stops. The node then becomes
                         ready only after it has fetched the blobs of its replicas, which are the peers
                         whose names differ from its own only in the number at the end [false]
  PEAT_HANDOVER_SECS     seconds after SIGTERM in which the node hands the blobs that only it has to its
                         replicas [20 if ephemeral or with Kubernetes discovery, else 0]
  PEAT_LOG_FORMAT        log format, text or json [text]
  RUST_LOG               log filter [info,peat_mesh=debug]
  NO_COLOR               if set, the log has no colors";

const RELAY_HELP: &str = "\
Environment variables for `relay` (defaults are in brackets):
  PEAT_RELAY_KEYS_FILE   file from `peat-mesh-node relay-keys`. Without it, the relay needs
                         PEAT_FORMATION_SECRET or PEAT_FORMATION_SECRET_FILE
  PEAT_RELAY_BIND        address on which the relay listens [all addresses]
  PEAT_RELAY_PORT        TCP and UDP port of the relay [3340]
  PEAT_RELAY_TLS         set to false if the relay is behind a TLS proxy; nodes then use http:// [true]
  PEAT_LOG_FORMAT and RUST_LOG work as they do for `run`";

const TWO_NODES_HELP: &str = "\
To try two nodes on one machine, run these commands in two shells with the same PEAT_FORMATION_SECRET:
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
        Command::Console(arguments) => until_signal(|stop| console::run(arguments, &Environment, stop)),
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
    let for_others = ["run", "dev", "demo", "relay", "secret", "identity", "relay-keys", "completion"];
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
