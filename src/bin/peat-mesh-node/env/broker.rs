//! Reads the variables of the HTTP API, for the node and for clients on the same machine.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::{BROKER_PORT_DEFAULT, EnvReader, Mistakes, Strings};
use peat_mesh::HttpServer;

impl EnvReader<'_> {
    pub(super) fn broker(&mut self) -> (IpAddr, u16) {
        let bind = self.bind("PEAT_BROKER_BIND", "PEAT_BROKER_PORT", "PEAT_BROKER_BIND=0.0.0.0");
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
        let origins: Vec<_> =
            self.list(VARIABLE).unwrap_or_default().iter().map(|site| origin(site)).collect();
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

    /// Reads the folder with the files of an app. It must not have the secrets or the data of this node.
    pub(super) fn http_files(&mut self) -> Option<PathBuf> {
        const VARIABLE: &str = "PEAT_HTTP_FILES";
        const EXAMPLE: &str = "PEAT_HTTP_FILES=/srv/app";
        let folder = PathBuf::from(self.text(VARIABLE)?);
        if let Err(error) = folder.read_dir() {
            self.wrong(VARIABLE, format!("the folder {} cannot be read: {error}", folder.display()), EXAMPLE);
        }
        let (data, fallback) = self.data_folders();
        let secrets = ["PEAT_FORMATION_SECRET_FILE", "PEAT_METRICS_TOKEN_FILE", "PEAT_TLS_KEY"]
            .map(|variable| (variable, self.text(variable).map(PathBuf::from)));
        let folders = [("PEAT_DATA_DIR", Some(data)), ("the fallback for PEAT_DATA_DIR", fallback)];
        for (private, path) in folders.into_iter().chain(secrets) {
            if path.is_some_and(|path| is_within(&path, &folder)) {
                self.wrong(
                    VARIABLE,
                    format!("all clients can read this folder, but {private} is in it"),
                    EXAMPLE,
                );
            }
        }
        Some(folder)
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

/// Returns whether a path, which may not exist yet, is in a folder.
fn is_within(path: &Path, folder: &Path) -> bool {
    let (Ok(path), Ok(folder)) = (std::path::absolute(path), folder.canonicalize()) else { return false };
    path.ancestors().find_map(|part| part.canonicalize().ok()).is_some_and(|real| real.starts_with(folder))
}

/// Returns the address of a site as browsers send it: without a slash at the end, and without the default port.
fn origin(site: &str) -> String {
    let site = site.trim_end_matches('/').to_ascii_lowercase();
    let port = match site.split_once(':') {
        Some(("https", _)) => ":443",
        Some(("http", _)) => ":80",
        _ => return site,
    };
    site.strip_suffix(port).unwrap_or(&site).to_owned()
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
