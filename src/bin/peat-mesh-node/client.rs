//! What the commands for a running node share: its address, requests, progress lines, files and errors.
//!
//! - `address`: the address of the node.
//! - `api`, `response`, `error`: HTTP requests and their errors. `events`: a stream of events. `ready`: whether the node has caught up.
//! - `pinned`: trust in the own certificate of a server. `version`: rejects a node that is too old.
//! - `upload`: sends a file. `download`: reads an export or a backup. `part`: the partial file of a download.
//! - `progress`: the progress line on a terminal. `table`: the output of lists. `consent`: the question before a change.

mod address;
mod api;
mod consent;
mod download;
mod error;
mod events;
mod part;
mod pinned;
mod progress;
mod ready;
mod response;
mod table;
mod upload;
mod version;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Args;
use reqwest::StatusCode;
use serde_json::{Map, Value};

use self::address::NodeUrl;
use self::api::Credential;
pub(crate) use self::api::{Client, http_builder, percent_encoded, query};
pub(crate) use self::consent::confirm;
pub(crate) use self::download::LinesDownload;
pub(crate) use self::error::{ClientError, first_cause};
pub(crate) use self::events::ServerEvents;
pub(crate) use self::part::PartialFile;
pub(crate) use self::progress::ProgressLine;
pub(crate) use self::ready::{start_obstacle, unfinished_start};
pub(crate) use self::response::{CSV_TYPE, LINES_TYPE, NodeResponse};
pub(crate) use self::table::{Format, PrintedTable};
pub(crate) use self::upload::{UploadFile, UploadPieces, upload};
use crate::env::{Strings, command_token, optional_secret};

/// Exit status for a wrong command line or environment.
pub(crate) const STATUS_USAGE: u8 = 2;

/// The end of the help of each command.
pub(crate) const AFTER_HELP: &str = "\
Without --node, these environment variables select the node:
  PEAT_BROKER_BIND  address of its HTTP API, where 0.0.0.0 and :: mean this machine [default: 127.0.0.1]
  PEAT_BROKER_PORT  port of its HTTP API [default: 8081]

To log in, put a token into PEAT_TOKEN. On the node's own machine, you can set PEAT_FORMATION_SECRET or
PEAT_FORMATION_SECRET_FILE instead. If the node's HTTPS certificate comes from a private certificate
authority, set SSL_CERT_FILE to the file with that authority's certificate.

Exit status: 0 for success, 1 for a failure, 2 for an invalid command line.";

/// The option that selects the node.
#[derive(Debug, Args)]
pub(crate) struct NodeOption {
    /// Address of the node, as http://host:port or https://host:port. Behind a proxy, it can include a path
    #[arg(long = "node", global = true, value_name = "URL")]
    address: Option<NodeUrl>,
    /// Token to log in with. Other programs on this machine can see this option, so prefer the variable
    /// PEAT_TOKEN
    #[arg(long, global = true, value_name = "TOKEN")]
    token: Option<String>,
}

/// The options of a command that prints data.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub(crate) node: NodeOption,
    /// Output format: table for people, json or ndjson for programs
    #[arg(long, short, value_enum, default_value_t)]
    pub(crate) output: Format,
}

/// The same options for a command with subcommands. They can stand before or after the subcommand.
#[derive(Debug, Args)]
pub(crate) struct GroupOptions {
    #[command(flatten)]
    pub(crate) node: NodeOption,
    /// Output format: table for people, json or ndjson for programs
    #[arg(long, short, global = true, value_enum, default_value_t)]
    pub(crate) output: Format,
}

/// Parses an argument that is a JSON object.
pub(crate) fn json_object(text: &str) -> Result<Map<String, Value>, String> {
    serde_json::from_str(text).map_err(|error| format!("expected a JSON object: {error}"))
}

/// Prints a mistake in the command line or the environment, and returns the exit status.
pub(crate) fn misused(mistake: impl std::fmt::Display) -> ExitCode {
    say!("{mistake}");
    ExitCode::from(STATUS_USAGE)
}

/// Runs a command on the selected node. Prints errors to standard error.
pub(crate) async fn run(
    node: NodeOption,
    strings: &dyn Strings,
    command: impl AsyncFnOnce(&Client) -> Result<(), ClientError>,
) -> ExitCode {
    match connect(node, strings) {
        Ok((client, has_credential)) => conclude(command(&client).await, has_credential),
        Err(status) => status,
    }
}

/// Returns the client for the selected node, and whether it has a credential. Prints what is wrong otherwise.
fn connect(node: NodeOption, strings: &dyn Strings) -> Result<(Client, bool), ExitCode> {
    let is_given = node.address.is_some();
    let address = node.address.map_or_else(|| NodeUrl::of_environment(strings), Ok).map_err(misused)?;
    // A token with all rights must not leave this machine.
    let is_own_node = !is_given || address.is_loopback();
    let credential = match node.token.or_else(|| command_token(strings)) {
        Some(token) => Some(Credential::Given(token)),
        None if is_own_node => {
            let secret = optional_secret(strings).map_err(misused)?;
            secret.map(|secret| Credential::Key(Box::new(secret.token_key())))
        }
        None => None,
    };
    let has_credential = credential.is_some();
    let client = Client::new(address, credential).map_err(|error| conclude(Err(error), has_credential))?;
    Ok((client, has_credential))
}

/// Like [`exit_status`], but also tells a user without a credential where to put one.
fn conclude(done: Result<(), ClientError>, has_credential: bool) -> ExitCode {
    let lacks_token =
        !has_credential && matches!(done, Err(ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. }));
    let status = exit_status(done);
    if lacks_token {
        say!(
            "put the token into PEAT_TOKEN; on the node's own machine, you can set PEAT_FORMATION_SECRET \
             instead"
        );
    }
    status
}

/// Returns the exit status for the result of a command. Prints an error to standard error.
pub(crate) fn exit_status(done: Result<(), ClientError>) -> ExitCode {
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.tell();
            ExitCode::FAILURE
        }
    }
}

/// Completes with the result of `work`, or with an error when `stop` completes first.
pub(crate) async fn or_stopped<T>(
    work: impl Future<Output = Result<T, ClientError>>,
    stop: impl Future<Output = ()>,
) -> Result<T, ClientError> {
    tokio::select! {
        done = work => done,
        () = stop => Err(ClientError::Stopped("stopped".to_owned())),
    }
}

/// Writes to standard output. Unlike `print!`, it does not panic on a closed pipe.
pub(crate) fn print(text: &[u8]) -> Result<(), ClientError> {
    let mut out = io::stdout().lock();
    let written = out.write_all(text).and_then(|()| out.flush());
    written.map_err(|error| ClientError::output(&error))
}
