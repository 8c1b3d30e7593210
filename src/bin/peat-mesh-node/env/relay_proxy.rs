//! Reads the HTTP proxy through which a node can reach its relays.

use peat_mesh::{NodeBuilder, RelayProxy};

use super::EnvReader;

const MODE: &str = "PEAT_IROH_RELAY_PROXY";
const MODE_EXAMPLE: &str = "PEAT_IROH_RELAY_PROXY=always with HTTPS_PROXY=http://proxy.example:3128";

impl EnvReader<'_> {
    pub(super) fn relay_proxy(&mut self, node: NodeBuilder) -> NodeBuilder {
        // Lower case comes first, as for curl.
        let either_case = |name: &str| self.text(&name.to_lowercase()).or_else(|| self.text(name));
        let exceptions = either_case("NO_PROXY").unwrap_or_default();
        let proxy = either_case("HTTPS_PROXY").map(|url| RelayProxy::new(&url).except(exceptions));
        let problem = match (self.word(MODE).as_deref().unwrap_or("auto"), proxy) {
            ("auto", Some(proxy)) => return node.relay_proxy(proxy),
            ("always", Some(proxy)) => return node.relay_proxy(proxy.always()),
            ("auto" | "never", _) => return node,
            ("always", None) => "it is set to always, but HTTPS_PROXY is not set",
            // The value is not quoted, because it can be the URL of a proxy with its password.
            _ => "it is not auto, always or never",
        };
        self.wrong(MODE, problem, MODE_EXAMPLE);
        node
    }
}
