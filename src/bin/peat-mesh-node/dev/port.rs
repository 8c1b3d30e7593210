//! The HTTP port of a development node, which stays the same so that its links keep working.

use std::fs;
use std::ops::Range;

use peat_mesh::{HttpError, HttpListener, HttpServer};

use super::LOOPBACK;
use super::folder::{DevFolder, at};

const PORT_FILE: &str = "port";
/// A new project gets one of these at random, so that two projects can run together. Linux gives the ports below them
/// to outgoing connections, one of which could then block the next start.
const PORTS: Range<u16> = 61_000..65_000;
/// Most random ports that the first start tries.
const ATTEMPTS_COUNT_MAX: usize = 32;

/// Binds the wanted port, or else that of the last start, or else a free one, and remembers it.
pub(super) fn bind(folder: &DevFolder, wanted: Option<u16>) -> Result<HttpListener, String> {
    let file = folder.path().join(PORT_FILE);
    let last = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse::<u16>().ok());
    let bind = |port| HttpServer::bind((LOOPBACK, port));
    let bound = match wanted.or(last.filter(|port| *port != 0)) {
        Some(port) => bind(port),
        None => {
            let attempt = || bind(rand::random_range(PORTS));
            (1..ATTEMPTS_COUNT_MAX).find_map(|_| attempt().ok()).map_or_else(attempt, Ok)
        }
    };
    // The usual message names a variable, which has no effect here.
    let http = bound.map_err(|error| match error {
        HttpError::Bind { address, cause } if wanted.is_some() => {
            format!("cannot listen on {address}: {cause}; choose another --port")
        }
        HttpError::Bind { address, cause } => format!(
            "cannot listen on {address}, the address in the links: {cause}; stop the program that uses it, or delete {} to get \
             another port",
            file.display()
        ),
        other => other.to_string(),
    })?;
    let port = http.address().port();
    if last != Some(port) {
        crate::write_private(&file, format!("{port}\n").as_bytes()).map_err(at(&file))?;
    }
    Ok(http)
}
