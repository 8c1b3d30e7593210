//! The command `blob`: stores, gets, lists and deletes blobs on a running node, over its HTTP API.
//!
//! Hashes and content go to standard output, everything else to standard error. The exit status is 0 for success, 1 for a
//! failure and 2 for a wrong command line.
//!
//! - `put`, `get`, `list`: the commands.
//! - `retry`: repeated attempts.

mod get;
mod list;
mod put;
mod retry;

use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::client::{self, Format, NodeOption, or_stopped};
use crate::env::Strings;
use peat_mesh::BlobHash;

pub(crate) use self::list::{ListedBlob, all};

const EXAMPLES: &str =
    "  peat-mesh-node blob put map.mbtiles             prints the hash and the name, like b3sum
  peat-mesh-node blob get <hash> -o map.mbtiles   works on any connected node, and resumes a download";

/// The arguments of `blob`.
#[derive(Debug, Args)]
#[command(after_help = format!("{}\n\n{EXAMPLES}", client::AFTER_HELP))]
pub(crate) struct BlobArguments {
    #[command(flatten)]
    node: NodeOption,
    #[command(subcommand)]
    command: BlobCommand,
}

#[derive(Debug, Subcommand)]
enum BlobCommand {
    /// Upload files to the node, and print their hashes
    Put {
        /// Files to upload, or `-` for standard input
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Download a blob. If the node doesn't have it, the node fetches it from its peers
    Get {
        /// Hash of the blob
        hash: BlobHash,
        /// File to write, or `-` for standard output [default: a file in the current folder, named after the
        /// hash]
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// List the complete blobs on the node, with their sizes in bytes
    Ls {
        /// Output format: table for people, json or ndjson for programs
        #[arg(long, short, value_enum, default_value_t)]
        output: Format,
        /// The same as --output json
        #[arg(long, conflicts_with = "output")]
        json: bool,
    },
    /// Delete blobs from this node. Other nodes keep their copies
    Rm {
        /// Hashes of the blobs
        #[arg(required = true, value_name = "HASH")]
        hashes: Vec<BlobHash>,
    },
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: BlobArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let stop = pin!(stop);
    client::run(arguments.node, strings, async |client| match arguments.command {
        BlobCommand::Put { files } => put::all(client, &files, stop).await,
        BlobCommand::Get { hash, output } => get::run(client, hash, output, stop).await,
        BlobCommand::Ls { output, json } => {
            or_stopped(list::list(client, if json { Format::Json } else { output }), stop).await
        }
        BlobCommand::Rm { hashes } => {
            let paths =
                hashes.iter().map(|hash| (format!("/blobs/{hash}"), format!("blob {hash} on this node")));
            or_stopped(client.delete(paths), stop).await
        }
    })
    .await
}
