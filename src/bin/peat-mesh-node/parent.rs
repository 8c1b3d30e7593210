//! Talks to the program that has started this one with `--child`, such as the Python or the npm package.
//!
//! Standard output has one line of JSON: where the node is, or why it cannot start. The parent keeps standard input open. The
//! system closes that pipe however the parent ends, and unlike a parent-death signal, not when only one of its threads ends.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use std::{fmt, io, thread};

use peat_mesh::{Node, Token};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::client;
use crate::env::{ChildEnvironment, optional_secret};

/// The parent cannot get another token, and the clock of a device can jump from 1970 to the present.
const TOKEN_LIFETIME: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Tells the parent how to use the node, whose HTTP API listens at `http`.
///
/// # Errors
/// When the key for the token cannot be read.
pub(crate) fn report_start(
    environment: &ChildEnvironment,
    node: &Node,
    mut http: SocketAddr,
    has_tls: bool,
) -> Result<(), String> {
    // An enrolled device has its key only since the start.
    let secret = optional_secret(environment).map_err(|mistakes| mistakes.to_string())?;
    // Nodes store nothing about such a token. With a document, an empty node would not wait for its peers.
    let token = secret.map(|secret| secret.token_key().sign(&Token::for_command(TOKEN_LIFETIME)));
    if http.ip().is_unspecified() {
        http.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let name = node.name().as_str();
    let quic = node.addresses().into_iter().find(SocketAddr::is_ipv4);
    report(&json!({
        "url": format!("{}://{http}", if has_tls { "https" } else { "http" }),
        "token": token,
        "name": name,
        "peer": quic.map(|quic| format!("{name}@127.0.0.1:{}", quic.port())),
        "folder": environment.folder.display().to_string(),
    }));
    Ok(())
}

/// Tells the parent why the node cannot start.
pub(crate) fn report_failure(cause: &dyn fmt::Display) {
    report(&json!({ "error": cause.to_string() }));
}

pub(crate) fn report(line: &Value) {
    // Fails if the parent has ended, which also closes standard input.
    let _ = client::print(format!("{line}\n").as_bytes());
}

/// Returns a receiver that completes when the parent has closed standard input, or has ended.
///
/// # Errors
/// When the process cannot start a thread.
pub(crate) fn watch() -> io::Result<oneshot::Receiver<()>> {
    let (sender, receiver) = oneshot::channel();
    thread::Builder::new().name("peat-parent".to_owned()).spawn(move || {
        // An input that cannot be read counts as closed.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = sender.send(());
    })?;
    Ok(receiver)
}
