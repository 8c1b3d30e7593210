//! HTTPS over real sockets, and certificates that change.

use std::sync::Arc;
use std::time::Duration;

use peat_mesh_runtime::{Rights, Token};
use rcgen::generate_simple_self_signed;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use super::rig::{Rig, secret, sites, within};
use super::server::Client;
use crate::HttpAccess;
use crate::server::serve;
use crate::server::tls::Certificate;
use crate::state::AppState;

/// A folder with a certificate and its key.
pub(super) struct Files {
    folder: TempDir,
    pub(super) certificate: String,
}

impl Files {
    pub(super) fn new() -> Self {
        let mut files = Self { folder: tempfile::tempdir().unwrap(), certificate: String::new() };
        files.renew();
        files
    }

    fn renew(&mut self) {
        let made = generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        self.certificate = made.cert.pem();
        std::fs::write(self.folder.path().join("tls.crt"), &self.certificate).unwrap();
        std::fs::write(self.folder.path().join("tls.key"), made.signing_key.serialize_pem()).unwrap();
    }

    pub(super) fn load(&self) -> Certificate {
        let file = |name| self.folder.path().join(name);
        Certificate::load(file("tls.crt"), file("tls.key")).unwrap()
    }
}

#[tokio::test]
async fn one_port_serves_https_and_to_local_programs_also_http() {
    let rig = Rig::new();
    let files = Files::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let app = AppState::new(rig.node(), &sites(), HttpAccess::with_tokens(Rights::default()));
    let config = files.load().watch();
    let server = tokio::spawn(serve(listener, app, Some(config), Duration::from_secs(60), Duration::ZERO));

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(files.certificate.as_bytes()).unwrap()).unwrap();
    let client = ClientConfig::builder_with_provider(iroh_relay::tls::default_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = TlsConnector::from(Arc::new(client));
    let ask = async |request: String| {
        let socket = TcpStream::connect(address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let mut stream = within(client.connect(name, socket)).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut reply = String::new();
        within(stream.read_to_string(&mut reply)).await.unwrap();
        reply
    };
    // The front of the server answers probes itself.
    let probe = "GET /api/v1/health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let reply = ask(probe.to_owned()).await;
    assert!(reply.starts_with("HTTP/1.1 200 OK\r\n"), "{reply}");
    let token = secret().token_key().sign(&Token::new("browser", Rights::admin()).unwrap());
    let body = serde_json::json!({ "token": token }).to_string();
    let request = format!(
        "POST /api/v1/login HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let reply = ask(request).await;
    assert!(reply.starts_with("HTTP/1.1 204 No Content\r\n"), "{reply}");
    assert!(reply.contains("; HttpOnly; SameSite=Strict; Secure\r\n"), "{reply}");

    let mut plain = Client::connect(address).await;
    plain.send("GET /api/v1/health HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    let reply = plain.read_to("\"peat-mesh-0\"}").await;
    assert!(reply.starts_with("HTTP/1.1 200 OK\r\n"), "{reply}");
    rig.stopping.cancel();
    within(server).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_new_certificate_is_used_when_its_files_belong_together() {
    let mut files = Files::new();
    let certificate = files.load();
    let mut present = certificate.watch();
    let following = tokio::spawn(certificate.follow());
    let key = files.folder.path().join("tls.key");
    let old_key = std::fs::read(&key).unwrap();
    files.renew();
    let new_key = std::fs::read(&key).unwrap();
    std::fs::write(&key, old_key).unwrap();
    let changed = tokio::time::timeout(Duration::from_secs(300), present.changed()).await;
    assert!(changed.is_err(), "a certificate was loaded with the key of another one");
    std::fs::write(&key, new_key).unwrap();
    tokio::time::timeout(Duration::from_secs(300), present.changed()).await.unwrap().unwrap();
    following.abort();
}
