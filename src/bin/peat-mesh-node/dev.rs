//! The command `dev`: a node for developing an app in the current folder.
//!
//! It builds its node without the environment, with a secret of its own, and on loopback, so it cannot reach a real formation.
//!
//! - `folder` has the data, the secret and the `port`.
//! - `watched` notices when a file is saved. `settings` then applies `mesh.yaml`, and `logins` issues tokens for the `users`.
//! - `links` prints these tokens, and `rejections` prints each rejected request.

mod folder;
mod links;
mod logins;
mod port;
mod rejections;
mod settings;
mod users;
mod watched;

use std::convert::Infallible;
use std::error::Error;
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use peat_mesh::{HttpAccess, LogTail, Node, Rights};
use reqwest::Url;
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::time::sleep;

use self::folder::DevFolder;
use self::links::DevLinks;
use self::logins::TestLogins;
use self::watched::WatchedFile;
use crate::{failed, log, parent};

const NODE_NAME: &str = "dev";
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Interval in which the two files are checked for a save.
const READ_EVERY: Duration = Duration::from_millis(100);
/// The audit log would repeat the rejected requests. `RUST_LOG` can still turn it on by its name.
const WITHOUT_AUDIT: &str = "peat_mesh_http::auth::audit=off";

const AFTER_HELP: &str = "\
The node reads two optional files in the current folder, and reloads them whenever you save them:
  mesh.yaml        rules, schemas, indexes and other settings, in the format of `apply`
  test-users.yaml  the users who get a login link, such as
                   {users: {anna: {roles: [driver], read: [jobs], write: [jobs]}}}
The node keeps its data and its secret in .peat-mesh, and listens only on 127.0.0.1. It ignores the
environment variables that configure `run`.";

/// A cause that is only printed.
type DevError = Box<dyn Error + Send + Sync>;

/// The arguments of `dev`.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DevArguments {
    /// Delete the development node's data and secret before starting
    #[arg(long)]
    fresh: bool,
    /// TCP port of the HTTP API [default: the same port as last time, or else a free one]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Address of your app. The login links then open the app instead of the console, and the app may use the
    /// API
    #[arg(long, value_name = "URL", value_parser = crate::token::link::parse_page)]
    link: Option<Url>,
    /// Run as a child process of your program. The node prints its URL and the tokens as JSON, and stops when
    /// standard input closes
    #[arg(long)]
    child: bool,
}

/// Runs the node until `stop` completes. Prints errors to standard error, or reports them to the parent.
pub(crate) async fn run(arguments: DevArguments, stop: impl Future<Output = ()>) -> ExitCode {
    umask(Mode::RWXG | Mode::RWXO);
    mention_ignored_variables();
    let mut has_parent = arguments.child;
    match serve(arguments, stop, &mut has_parent).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(cause) if has_parent => {
            parent::report_failure(&cause);
            ExitCode::FAILURE
        }
        Err(cause) => failed(cause),
    }
}

/// Names the variables, but not their values, which can be the secret of a real formation.
fn mention_ignored_variables() {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    let mut names = Vec::from_iter(names.filter(|name| name.starts_with("PEAT_")));
    names.sort();
    if !names.is_empty() {
        say!("ignoring {}, so that the development node cannot reach a real formation", names.join(", "));
    }
}

/// `parent_waits` is cleared once the parent has the report of the start.
async fn serve(
    DevArguments { fresh, port, link, child }: DevArguments,
    stop: impl Future<Output = ()>,
    parent_waits: &mut bool,
) -> Result<(), DevError> {
    let (tail, (layer, rejected)) = (LogTail::default(), rejections::collect());
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "warn".to_owned());
    log::check_filter(&filter).map_err(|mistake| format!("RUST_LOG: {mistake}"))?;
    log::start_for_development(&format!("{WITHOUT_AUDIT},{filter}"), tail.clone(), layer)?;
    let input = child.then(parent::watch).transpose()?;

    let folder = DevFolder::open()?;
    // First, so that `--fresh` deletes nothing if the node cannot start anyway.
    let http = port::bind(&folder, port)?;
    if fresh {
        folder.clear()?;
    }
    let secret = folder.secret()?;
    let links = DevLinks::new(http.address(), link, &secret, child.then(|| folder.path()));
    let builder = Node::builder(NODE_NAME, secret).data_dir(folder.data()).bind(LOOPBACK).discovery([]);
    let node = builder.await_apply().start().await?;

    let served = async {
        let mut files = DevFiles::start(&node, &folder).await?;
        let hint = format!(
            "PEAT_FORMATION_SECRET_FILE={} peat-mesh-node token create --node http://{} --name app --read '*'",
            DevFolder::secret_file().display(),
            http.address()
        );
        let access = HttpAccess::with_tokens(Rights::default()).hint(hint);
        let mut server = http
            .access(access)
            .origins(links.origins())
            .hosts(links.hosts())
            .about(tail, Vec::new())
            .serve(&node);
        links.print(&files.logins);
        *parent_waits = false;
        let orphaned = async {
            match input {
                Some(input) => input.await.unwrap_or_default(),
                None => pending().await,
            }
        };
        tokio::select! {
            () = stop => Ok(()),
            () = orphaned => Ok(()),
            reason = node.failed() => Err(reason.into()),
            error = server.failed() => Err(format!("the HTTP server failed: {error}").into()),
            never = files.follow(&node, &links) => match never {},
            never = rejected.print(&node) => match never {},
        }
    };
    let ended = served.await;
    node.shutdown().await;
    ended
}

/// The two files of the developer.
struct DevFiles {
    settings: WatchedFile,
    users: WatchedFile,
    logins: TestLogins,
}

impl DevFiles {
    /// Applies both files for the first time.
    async fn start(node: &Node, folder: &DevFolder) -> Result<Self, DevError> {
        let (settings, users) = (WatchedFile::new(settings::FILE).await, WatchedFile::new(users::FILE).await);
        settings::apply(node, &settings, false).await;
        let mut logins = TestLogins::load(node, folder).await?;
        logins.update(node, &users).await;
        Ok(Self { settings, users, logins })
    }

    /// Applies each save.
    async fn follow(&mut self, node: &Node, links: &DevLinks) -> Infallible {
        loop {
            sleep(READ_EVERY).await;
            if self.settings.was_saved().await {
                settings::apply(node, &self.settings, true).await;
            }
            if self.users.was_saved().await && self.logins.update(node, &self.users).await {
                links.print(&self.logins);
            }
        }
    }
}
