//! Ports that no other test can get, even while they are closed.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

/// Returns a port that is free for TCP and UDP. Use it if a program needs its port before it starts, if it restarts on the
/// port, or if the test relies on the port being closed.
///
/// Linux assigns only higher ports, and no other test gets the same one while this process runs. The suites in Python and
/// JavaScript and the bench take the same locks.
pub fn reserve_port() -> u16 {
    let (port, lock) = lock_port();
    std::mem::forget(lock);
    port
}

/// Returns a free port, and the lock that reserves it until it is dropped.
pub(crate) fn lock_port() -> (u16, TcpListener) {
    const COUNT: u16 = 10_000;
    loop {
        let port = rand::random_range(12_000..12_000 + COUNT);
        // A TCP port of a second range is the lock between processes.
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port + COUNT)) {
            Ok(lock) if is_free(port) => return (port, lock),
            Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
                panic!("cannot reserve a port: {error}")
            }
            _ => {}
        }
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        && UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
}
