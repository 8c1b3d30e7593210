//! Errors of the commands for a running node, as they are printed on the terminal.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use reqwest::StatusCode;

use super::address::NodeUrl;
use peat_mesh::BlobHash;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("{}", not_connected(address, reason))]
    NoNode { address: NodeUrl, reason: String },
    #[error("connection to {address} failed: {reason}")]
    Broke { address: NodeUrl, reason: String },
    #[error("no data from {address} for {secs} s")]
    Silent { address: NodeUrl, secs: u64 },
    /// The node refused the request. `sentence` is its error text.
    #[error("{sentence}")]
    Refused { status: StatusCode, sentence: String },
    #[error("the node at {address} is unavailable: a proxy or another server answered {status}")]
    Unavailable { address: NodeUrl, status: StatusCode },
    #[error(
        "a proxy in front of {address} refused the request as too large (413); raise its limit, such as \
         client_max_body_size of nginx"
    )]
    BodyTooLarge { address: NodeUrl },
    #[error(
        "{address} refused the request ({status}); shorten its filter or token, or raise the limit of the proxy"
    )]
    HeadTooLarge { address: NodeUrl, status: StatusCode },
    #[error("unexpected response from {address} ({status}); is this the HTTP API of a peat-mesh-node?")]
    NotANode { address: NodeUrl, status: StatusCode },
    #[error(
        "the node at {address} runs version {version}, which this command does not support; upgrade the node \
         to 0.7 or later, or use the node's own peat-mesh-node binary"
    )]
    OldNode { address: NodeUrl, version: String },
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("received data does not match the hash {hash} and was discarded")]
    Wrong { hash: BlobHash },
    #[error("written data does not match the hash {hash}; do not use it")]
    WrongOutput { hash: BlobHash },
    #[error(transparent)]
    Member(peat_mesh::MemberError),
    /// The reader of the output has closed it.
    #[error("standard output was closed")]
    OutputClosed,
    #[error("{0}")]
    Stopped(String),
    /// A transfer ended early. `remedy` says what is left of it, and what to do.
    #[error("{cause}; {remedy}")]
    Incomplete { cause: Box<Self>, remedy: String },
    /// At least one operation failed, and its error was printed already.
    #[error("some operations failed")]
    Told,
}

impl ClientError {
    pub(crate) fn file(path: impl Into<PathBuf>, error: impl ToString) -> Self {
        Self::File { path: path.into(), problem: error.to_string() }
    }

    pub(crate) fn output(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::file("standard output", error),
        }
    }

    /// Prints the error to standard error, unless it was printed already or the output was closed.
    pub(crate) fn tell(&self) {
        if !matches!(self, Self::OutputClosed | Self::Told) {
            say!("{self}");
        }
    }

    /// Returns whether a node of this formation has refused the request itself. A node of another formation refuses the token.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { status, .. }
            if status.is_client_error() && *status != StatusCode::UNAUTHORIZED)
    }

    /// Returns whether a retry can succeed.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::NoNode { .. }
            | Self::Unavailable { .. }
            | Self::Broke { .. }
            | Self::Silent { .. }
            | Self::Wrong { .. } => true,
            Self::Refused { status, .. } => {
                matches!(*status, StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE)
            }
            _ => false,
        }
    }
}

/// Returns the message for a connection that could not be opened, with the remedy that fits `reason`.
fn not_connected(address: &NodeUrl, reason: &str) -> String {
    // The HTTP client passes on the errors of TLS only inside of other ones, so their text tells them apart.
    if reason.contains("UnknownIssuer") {
        format!(
            "the certificate of {address} is not trusted ({reason}); set SSL_CERT_FILE to the certificate of the \
             authority that signed it"
        )
    } else if reason.starts_with("invalid peer certificate") {
        format!(
            "the certificate of {address} is not valid ({reason}); check its names, its dates and SSL_CERT_FILE"
        )
    } else {
        format!("no node answers at {address} ({reason}); start one, or set its address with --node")
    }
}

/// Returns the text of the innermost source of an error. The outer ones only name the step that failed.
pub(crate) fn first_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), first_cause)
}
