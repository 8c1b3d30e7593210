//! Ports for programs that need theirs before they start.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// The range and the locks are those of `reserve_port` in `peat-mesh-testing`, so that tests can run at the same time.
const FIRST: u16 = 12_000;
const COUNT: u16 = 10_000;

/// Returns an address on loopback whose port is free for TCP and UDP, and the lock that reserves it until it is dropped.
///
/// A port that the system has assigned would not do: until the program binds it, any outgoing connection can get it.
pub(crate) fn reserve() -> io::Result<(SocketAddr, TcpListener)> {
    let start = rand::random_range(0..COUNT);
    for port in (0..COUNT).map(|step| FIRST + (start + step) % COUNT) {
        let lock = match TcpListener::bind((Ipv4Addr::LOCALHOST, port + COUNT)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
            lock => lock?,
        };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if TcpListener::bind(address).is_ok() && UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok() {
            return Ok((address, lock));
        }
    }
    Err(io::Error::other(format!("all ports from {FIRST} to {} are in use", FIRST + COUNT)))
}
