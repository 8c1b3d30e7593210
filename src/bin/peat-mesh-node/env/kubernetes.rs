//! Reads the variables for Kubernetes discovery: those that an operator sets, and those that every pod has.

use std::net::IpAddr;
use std::path::Path;

use peat_mesh::KubernetesOptions;

use super::EnvReader;

/// The folder in which every pod finds the files of its service account.
const ACCOUNT_FOLDER: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const EXAMPLE_ELSEWHERE: &str = "PEAT_DISCOVERY=mdns, or PEAT_DISCOVERY=static with PEAT_STATIC_PEERS, or PEAT_DISCOVERY=none for a node that only listens, or is alone";

impl EnvReader<'_> {
    /// Reads the settings of Kubernetes discovery. `None` if it is not wanted, or after a mistake. `is_default`: it is only
    /// the default.
    pub(super) fn kubernetes(&mut self, is_wanted: bool, is_default: bool) -> Option<KubernetesOptions> {
        let mut options = KubernetesOptions::with_account(String::new(), Path::new(ACCOUNT_FOLDER));
        options.namespace = self.text("PEAT_K8S_NAMESPACE");
        if let Some(selector) = self.text("PEAT_K8S_LABEL_SELECTOR") {
            options.label_selector = selector;
        }
        let api = if is_wanted { self.api_server(is_default) } else { None };
        let Some(api) = api else {
            // Invalid values are reported even if they are not used.
            self.report(options.errors());
            return None;
        };
        options.api = api;
        Some(options)
    }

    fn api_server(&mut self, is_default: bool) -> Option<String> {
        const HOST: &str = "KUBERNETES_SERVICE_HOST";
        const PORT: &str = "KUBERNETES_SERVICE_PORT";
        let Some(host) = self.text(HOST) else {
            let which = if is_default { "not set, and the default kubernetes" } else { "kubernetes" };
            let error = format!("{which} works only in a Kubernetes pod, which always has {HOST}");
            self.wrong("PEAT_DISCOVERY", error, EXAMPLE_ELSEWHERE);
            return None;
        };
        let is_host_name = host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'));
        let host = match host.parse::<IpAddr>() {
            Ok(IpAddr::V6(ip)) => format!("[{ip}]"),
            Ok(IpAddr::V4(ip)) => ip.to_string(),
            Err(_) if is_host_name => host,
            Err(_) => {
                let error = format!("{host:?} is neither an IP address nor a host name");
                self.wrong(HOST, error, "KUBERNETES_SERVICE_HOST=10.96.0.1, as Kubernetes sets it");
                return None;
            }
        };
        const PORT_EXAMPLE: &str = "KUBERNETES_SERVICE_PORT=443, as Kubernetes sets it";
        if self.text(PORT).is_none() {
            self.wrong(PORT, format!("it is not set, though {HOST} is"), PORT_EXAMPLE);
            return None;
        }
        let port: u16 = self.parse(PORT, "a port from 0 to 65535", PORT_EXAMPLE)?;
        Some(format!("https://{host}:{port}"))
    }
}
