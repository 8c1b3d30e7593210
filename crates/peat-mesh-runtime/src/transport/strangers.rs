//! Logs refused connections. The number of lines per minute is limited.

use std::net::SocketAddr;
use std::time::Instant;

use peat_mesh_core::EndpointId;
use tracing::warn;

use super::handshake::HandshakeError;
use super::log_limit::{Flood, LogDecision};

#[derive(Debug, Default)]
pub(super) struct Strangers(Flood);

impl Strangers {
    pub(super) fn refused(&self, who: EndpointId, address: Option<SocketAddr>, why: &HandshakeError) {
        let address = address.map_or_else(|| "an unknown address".to_owned(), |at| at.to_string());
        let LogDecision { left_out, is_told } = self.0.next(Instant::now());
        if left_out > 0 {
            warn!("Refused {left_out} more connections in the last minute");
        }
        if is_told {
            warn!("Refused a connection from {address}, endpoint_id={}: {why}", who.short());
        }
    }
}
