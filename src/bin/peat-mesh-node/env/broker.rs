//! Reads the variables of the HTTP API, for the node and for clients on the same machine.

use std::net::IpAddr;
use std::path::PathBuf;

use super::{BROKER_PORT_DEFAULT, EnvReader, Mistakes, Strings};
use peat_mesh::HttpServer;

impl EnvReader<'_> {
    pub(super) fn broker(&mut self) -> (IpAddr, u16) {
        let bind = self.parse("PEAT_BROKER_BIND", "an IP address", "PEAT_BROKER_BIND=0.0.0.0");
        let port = self.port("PEAT_BROKER_PORT", BROKER_PORT_DEFAULT, "PEAT_BROKER_PORT=8081");
        (bind.unwrap_or(IpAddr::from([127, 0, 0, 1])), port)
    }

    /// Reads the host names by which clients reach the API.
    pub(super) fn http_hosts(&mut self) -> Vec<String> {
        const VARIABLE: &str = "PEAT_HTTP_HOSTS";
        let hosts = self.list(VARIABLE).unwrap_or_default();
        for error in hosts.iter().filter_map(|host| HttpServer::check_host(host).err()) {
            self.wrong(VARIABLE, error, "PEAT_HTTP_HOSTS=mesh.example.org,*.mesh.example.org");
        }
        hosts
    }

    /// Reads the web sites whose pages can use the API.
    pub(super) fn http_origins(&mut self) -> Vec<String> {
        const VARIABLE: &str = "PEAT_HTTP_ORIGINS";
        let origins = self.list(VARIABLE).unwrap_or_default();
        for error in origins.iter().filter_map(|origin| HttpServer::check_origin(origin).err()) {
            self.wrong(VARIABLE, error, "PEAT_HTTP_ORIGINS=https://app.example.org");
        }
        origins
    }

    /// Reads the proxies in front of the API.
    pub(super) fn http_proxies(&mut self) -> Vec<String> {
        const VARIABLE: &str = "PEAT_HTTP_PROXIES";
        let proxies = self.list(VARIABLE).unwrap_or_default();
        for error in proxies.iter().filter_map(|proxy| HttpServer::check_proxy(proxy).err()) {
            self.wrong(VARIABLE, error, "PEAT_HTTP_PROXIES=10.0.0.0/8,192.168.1.5");
        }
        proxies
    }

    /// Reads the files with the certificate of the API and its key.
    pub(super) fn certificate(&mut self) -> Option<(PathBuf, PathBuf)> {
        const EXAMPLE: &str = "PEAT_TLS_CERT=/run/tls/tls.crt PEAT_TLS_KEY=/run/tls/tls.key";
        match (self.text("PEAT_TLS_CERT"), self.text("PEAT_TLS_KEY")) {
            (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
            (None, None) => None,
            (Some(_), None) => {
                self.wrong("PEAT_TLS_CERT", "PEAT_TLS_KEY is missing", EXAMPLE);
                None
            }
            (None, Some(_)) => {
                self.wrong("PEAT_TLS_KEY", "PEAT_TLS_CERT is missing", EXAMPLE);
                None
            }
        }
    }
}

/// Reads only the address of the HTTP API.
///
/// # Errors
/// Returns all mistakes at once.
pub(crate) fn broker(strings: &dyn Strings) -> Result<(IpAddr, u16), Mistakes> {
    let mut reader = EnvReader { strings, mistakes: Vec::new() };
    let broker = reader.broker();
    if reader.mistakes.is_empty() { Ok(broker) } else { Err(Mistakes(reader.mistakes)) }
}
