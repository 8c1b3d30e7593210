//! HTTPS with the real program, which serves it and uses it.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{Http, Setup, reserve_port, skip};
use rcgen::generate_simple_self_signed;

/// Returns an address of this machine that is not the loopback address. Sends nothing.
fn own_address() -> Option<SocketAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((Ipv4Addr::new(192, 0, 2, 1), 1)).ok()?;
    socket.local_addr().ok().filter(|address| !address.ip().is_loopback())
}

/// Returns a node for all addresses, with the certificate `tls.crt` and the folder `data`.
fn with_certificate(folder: &Path) -> Setup {
    let file = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let made = generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    fs::write(file("tls.crt"), made.cert.pem()).unwrap();
    fs::write(file("tls.key"), made.signing_key.serialize_pem()).unwrap();
    Setup::node("one", &folder.join("data"))
        .set("PEAT_TLS_CERT", &file("tls.crt"))
        .set("PEAT_TLS_KEY", &file("tls.key"))
        .set("PEAT_BROKER_BIND", "0.0.0.0")
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn long_start_tells_other_machines_nothing_without_tls() {
    let Some(mut address) = own_address() else {
        return skip("this machine has no network address for a request from outside");
    };
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("data")).unwrap();
    // The start waits at this pipe.
    assert!(Command::new("mkfifo").arg(folder.path().join("data/members")).status().unwrap().success());
    let port = reserve_port();
    address.set_port(port);
    let setup = with_certificate(folder.path()).set("PEAT_BROKER_BIND", &address.ip().to_string());
    let node = setup.set("PEAT_BROKER_PORT", &port.to_string()).start();
    node.line_with("Opening redb database");

    let health = Http::connect(address).unwrap().exchange("GET", "/api/v1/health", "", b"").unwrap();
    assert!(health.error(400).contains("https://"));
}

#[test]
fn only_programs_on_the_same_machine_can_do_without_tls() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let node = with_certificate(folder.path()).start();
    let line = node.line_with("Broker listening on https://");
    let port = line.rsplit_once(':').unwrap().1.split('"').next().unwrap().parse().unwrap();

    let list = |certificates: &str| {
        let command = Setup::empty()
            .set("PEAT_FORMATION_SECRET", &peat_mesh_testing::secret_text(1))
            .set("SSL_CERT_FILE", certificates);
        command.arguments(&["blob", "ls", "--node", &format!("https://localhost:{port}")]).run()
    };
    let trusted = list(&file("tls.crt"));
    assert!(trusted.status.success(), "{}", trusted.all());
    let other = generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    fs::write(file("other.crt"), other.cert.pem()).unwrap();
    let refused = list(&file("other.crt"));
    assert!(!refused.status.success() && refused.err.contains("SSL_CERT_FILE"), "{}", refused.all());

    let health =
        |address| Http::connect(address).unwrap().exchange("GET", "/api/v1/health", "", b"").unwrap();
    assert_eq!(health((Ipv4Addr::LOCALHOST, port).into()).status, 200);
    match own_address() {
        Some(mut address) => {
            address.set_port(port);
            assert!(health(address).error(400).contains("https://"));
        }
        None => skip("this machine has no network address for a request from outside"),
    }
}
