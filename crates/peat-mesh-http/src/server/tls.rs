//! HTTPS: the certificate of the API, which can be replaced while the node runs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_runtime::for_http::tls;
use rustls::ServerConfig;
use tokio::sync::watch;
use tokio::time::sleep;

use super::pem;

/// Interval in which the files are checked for a new certificate, in seconds.
const CHECK_SECS: u64 = 30;
/// Largest file with a certificate or a key, in bytes.
const FILE_BYTES_MAX: u64 = 256 * 1024;
/// The first byte of each TLS connection. No HTTP request begins with it.
pub(crate) const HANDSHAKE: u8 = 0x16;

/// The files with the certificate and its private key, in PEM.
#[derive(Debug)]
struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
}

/// Returns the content of a file. Errors name the file.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    use io::Read as _;
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
    Ok(bytes)
}

impl CertificateFiles {
    /// Returns the content of both files.
    fn read(&self) -> Result<[Vec<u8>; 2], String> {
        Ok([read(&self.certificate)?, read(&self.key)?])
    }

    fn parse(&self, [certificate, key]: &[Vec<u8>; 2]) -> Result<Arc<ServerConfig>, String> {
        let chain = pem::certificates(certificate)
            .map_err(|error| format!("{} {error}", self.certificate.display()))?;
        let key = pem::private_key(key).map_err(|error| format!("{} {error}", self.key.display()))?;
        let config = tls::server(chain, key);
        let mut config = config.map_err(|error| {
            format!("{} does not belong to {}: {error}", self.key.display(), self.certificate.display())
        })?;
        config.alpn_protocols = vec![super::http2::ALPN.to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

/// The certificate of a server.
#[derive(Debug)]
pub(crate) struct Certificate {
    files: CertificateFiles,
    /// The content of the files when they were last read.
    content: [Vec<u8>; 2],
    config: watch::Sender<Arc<ServerConfig>>,
}

impl Certificate {
    /// Reads the certificate.
    pub(crate) fn load(certificate: PathBuf, key: PathBuf) -> Result<Self, String> {
        let files = CertificateFiles { certificate, key };
        let content = files.read()?;
        let config = watch::Sender::new(files.parse(&content)?);
        Ok(Self { files, content, config })
    }

    /// Returns the present certificate, and all later ones.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<ServerConfig>> {
        self.config.subscribe()
    }

    /// Reads the files again whenever they change. An invalid certificate changes nothing. Never returns.
    pub(crate) async fn follow(mut self) {
        loop {
            sleep(Duration::from_secs(CHECK_SECS)).await;
            // Both files are small. If only one is new, they do not belong together, and the next round reads them again.
            match self.files.read() {
                Ok(content) if content == self.content => {}
                Ok(content) => match self.files.parse(&content) {
                    Ok(config) => {
                        tracing::info!("New certificate loaded");
                        self.content = content;
                        self.config.send_replace(config);
                    }
                    Err(error) => tracing::warn!("Still using the earlier certificate: {error}"),
                },
                Err(error) => tracing::warn!("Still using the earlier certificate: {error}"),
            }
        }
    }
}
