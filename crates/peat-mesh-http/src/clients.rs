//! Who is a client, and what clients share: permits, and the memory for bodies, results and tables.

pub(crate) mod answers;
pub(crate) mod bodies;
pub(crate) mod limiter;
pub(crate) mod proxies;
pub(crate) mod repeats;

use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::Semaphore;

use self::limiter::Permit;
use self::proxies::address_of;
use crate::spreadsheet::GRID_BYTES_MAX;

/// Memory for the cells of all tables, in bytes. A table counts as the largest one while it is parsed. So one is parsed at a
/// time, also while others are written.
const TABLES_BYTES_MAX: usize = GRID_BYTES_MAX * 3 / 2;

/// The connection of a request.
#[derive(Debug, Clone)]
pub(crate) struct ClientConnection {
    pub(crate) ip: IpAddr,
    /// The client as which `ip` counts.
    pub(crate) address: Arc<str>,
    pub(crate) permit: Arc<Permit>,
}

impl ClientConnection {
    pub(crate) fn new(ip: IpAddr, permit: Arc<Permit>) -> Self {
        Self { ip, address: address_of(ip).into(), permit }
    }
}

/// Marks a request that came over TLS.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OverTls;

/// The memory that tables share.
#[derive(Debug, Clone)]
pub(crate) struct TableMemory(pub(crate) Arc<Semaphore>);

impl Default for TableMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(TABLES_BYTES_MAX)))
    }
}
