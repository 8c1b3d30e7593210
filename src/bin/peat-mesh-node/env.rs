//! Reads the settings of the program from environment variables.
//!
//! All mistakes are reported together. An invalid value is never replaced by a default.

mod access;
mod apply_file;
mod blobs;
mod broker;
mod child;
mod host;
#[cfg(feature = "kubernetes")]
mod kubernetes;
#[cfg(feature = "relay")]
mod relay;
mod relay_proxy;
mod secret;
mod shown;
mod spelling;
#[cfg(test)]
#[cfg(feature = "node")]
mod tests;
mod unknown;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use peat_mesh::checks::{parse_duration, parse_interval};
use peat_mesh::{
    Discovery, FormationSecret, HttpAccess, InvalidSetting, Node, NodeBuilder, NodeName, Setting,
};

pub(crate) use self::access::{command_token, follow_authorization, follow_signing_secret, optional_secret};
pub(crate) use self::apply_file::ApplyFile;
pub(crate) use self::broker::broker;
pub(crate) use self::child::{ChildEnvironment, create_secret};
pub(crate) use self::host::STORE_FOLDER;
#[cfg(feature = "relay")]
pub(crate) use self::relay::relay;
pub(crate) use self::secret::{derived_relay_keys, read_secret, secret_file};
pub(crate) use self::shown::shown;
pub(crate) use self::unknown::unknown_variables;
use crate::log::{LogConfig, LogFormat, RUST_LOG_DEFAULT};

/// The name that version 0.1 gave to each node without `HOSTNAME`.
const HOSTNAME_DEFAULT: &str = "peat-mesh-0";
const DATA_FOLDER_DEFAULT: &str = "/data";
pub(crate) const BROKER_PORT_DEFAULT: u16 = 8081;
const IROH_PORT_DEFAULT: u16 = 11204;

/// A source of variables: the environment, or a map in tests.
pub(crate) trait Strings {
    /// Returns the value of a variable; `None` if it is not set.
    fn get(&self, name: &str) -> Option<String>;
}

/// The environment of this process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Environment;

impl Strings for Environment {
    fn get(&self, name: &str) -> Option<String> {
        // Bytes that are not UTF-8 are kept as a character that no value allows.
        std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
    }
}

impl Strings for std::collections::BTreeMap<String, String> {
    fn get(&self, name: &str) -> Option<String> {
        std::collections::BTreeMap::get(self, name).cloned()
    }
}

/// A missing or invalid variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mistake {
    /// The name of the variable.
    pub(crate) variable: &'static str,
    /// The cause, as text for people.
    pub(crate) problem: String,
    /// A valid assignment.
    pub(crate) example: &'static str,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}. Example: {}", self.variable, self.problem, self.example)
    }
}

/// All missing and invalid variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mistakes(pub(crate) Vec<Mistake>);

impl fmt::Display for Mistakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(|mistake| format!("  {mistake}")).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Mistakes {}

struct EnvReader<'a> {
    strings: &'a dyn Strings,
    mistakes: Vec<Mistake>,
}

impl EnvReader<'_> {
    /// Returns the value of a variable without blanks and quotes around it; `None` if it is empty or not set.
    fn text(&self, variable: &str) -> Option<String> {
        let value = spelling::unquoted(&self.strings.get(variable)?).to_owned();
        (!value.is_empty()).then_some(value)
    }

    fn wrong(&mut self, variable: &'static str, problem: impl Into<String>, example: &'static str) {
        self.mistakes.push(Mistake { variable, problem: problem.into(), example });
    }

    fn parse<T: FromStr>(
        &mut self,
        variable: &'static str,
        expected: &str,
        example: &'static str,
    ) -> Option<T> {
        let text = self.text(variable)?;
        let parsed = text.parse().ok();
        if parsed.is_none() {
            self.wrong(variable, format!("{text:?} is not {expected}"), example);
        }
        parsed
    }

    fn name(&mut self, secret: Option<&FormationSecret>) -> Option<NodeName> {
        let host = match secret.filter(|secret| secret.is_enrollment()) {
            Some(line) => self.enrolling_host(line),
            None => self.host()?,
        };
        let host_name = NodeName::new(&host).map_err(|error| error.to_string());
        let host_name = host_name.and_then(|name| match host.contains('/') {
            false => Ok(name),
            true => Err("it has a slash; set the cluster in PEAT_CLUSTER".to_owned()),
        });
        if let Err(error) = &host_name {
            self.wrong("HOSTNAME", error.clone(), "HOSTNAME=vehicle-7");
        }
        let Some(cluster) = self.text("PEAT_CLUSTER") else { return host_name.ok() };
        let host = host_name.ok()?;
        let full = format!("{cluster}/{host}");
        let reason = match (cluster.contains('/'), NodeName::new(&full)) {
            (false, Ok(name)) => return Some(name),
            (true, _) => format!("{cluster:?} has a slash"),
            (false, Err(error)) => error.to_string(),
        };
        self.wrong("PEAT_CLUSTER", reason, "PEAT_CLUSTER=alpha");
        None
    }

    /// Reports invalid settings with their variables.
    fn report(&mut self, errors: Vec<InvalidSetting>) {
        for InvalidSetting { setting, reason } in errors {
            let (variable, example) = variable(setting);
            self.wrong(variable, reason, example);
        }
    }

    /// Reads how the node finds peers. `has_peers`: its invitation names some, so no variable is needed.
    fn discovery(&mut self, mut node: NodeBuilder, has_peers: bool) -> NodeBuilder {
        const VARIABLE: &str = "PEAT_DISCOVERY";
        const EXAMPLE: &str =
            "PEAT_DISCOVERY=mdns, or PEAT_DISCOVERY=static with PEAT_STATIC_PEERS, or PEAT_DISCOVERY=none";
        let names = self.list(VARIABLE);
        let names = names.or((has_peers && self.text("KUBERNETES_SERVICE_HOST").is_none()).then(Vec::new));
        #[cfg(feature = "kubernetes")]
        let is_default = names.is_none();
        let names: BTreeSet<String> = names
            .unwrap_or_else(|| vec!["kubernetes".to_owned()])
            .iter()
            .map(|name| name.to_lowercase())
            .collect();
        let static_peers = self.with_commas("PEAT_STATIC_PEERS");
        let mut sources = Vec::new();
        #[cfg(feature = "kubernetes")]
        let kubernetes = self.kubernetes(names.contains("kubernetes"), is_default);
        for name in &names {
            match name.as_str() {
                #[cfg(feature = "kubernetes")]
                "kubernetes" => sources.extend(kubernetes.clone().map(Discovery::Kubernetes)),
                #[cfg(not(feature = "kubernetes"))]
                "kubernetes" => {
                    self.wrong(VARIABLE, "this program was compiled without Kubernetes discovery", EXAMPLE);
                }
                "mdns" => sources.push(Discovery::Mdns),
                "static" if static_peers.is_none() && !has_peers => self.wrong(
                    "PEAT_STATIC_PEERS",
                    "not set, but PEAT_DISCOVERY has static, which needs a list of peers",
                    "PEAT_STATIC_PEERS=vehicle-7@10.0.0.7:11204, or PEAT_DISCOVERY=none for a node that only listens",
                ),
                "none" if names.len() > 1 => self.wrong(VARIABLE, "none cannot be combined with other sources", EXAMPLE),
                "none" if static_peers.is_some() => {
                    self.wrong(VARIABLE, "with none, the node dials no peer, but PEAT_STATIC_PEERS is set", "PEAT_DISCOVERY=static");
                }
                "static" | "none" => {}
                other => {
                    self.wrong(VARIABLE, format!("{other:?} is not kubernetes, mdns, static or none"), EXAMPLE);
                }
            }
        }
        node = node.discovery(sources).peers(&static_peers.unwrap_or_default());
        if let Some(gateways) = self.list("PEAT_GATEWAYS") {
            node = node.gateways(gateways);
        }
        if let Some(interfaces) = self.list("PEAT_MDNS_INTERFACES") {
            node = node.mdns_interfaces(interfaces);
        }
        node
    }

    /// Reads the port, the relays, the external addresses and the sync scopes of this node.
    fn addresses(&mut self, mut node: NodeBuilder) -> NodeBuilder {
        node = node.port(self.port("PEAT_IROH_BIND_PORT", IROH_PORT_DEFAULT, "PEAT_IROH_BIND_PORT=11204"));
        for relay in self.list("PEAT_IROH_RELAY_URLS").unwrap_or_default() {
            node = node.relay(relay);
        }
        for address in self.list("PEAT_EXTERNAL_ADDR").unwrap_or_default() {
            node = node.external_address(&address);
        }
        match self.with_semicolons("PEAT_SYNC_SCOPES") {
            Some(scopes) => node.sync_scopes(&scopes),
            None => node,
        }
    }

    /// Reads the site of this node and the limits for single peers.
    fn distances(&mut self, mut node: NodeBuilder) -> NodeBuilder {
        let (variable, example) = variable(Setting::PeerBandwidth);
        for entry in self.list(variable).unwrap_or_default() {
            match entry
                .split_once('=')
                .and_then(|(peers, rate)| Some((peers, peat_mesh::checks::parse_size(rate.trim())?)))
            {
                Some((peers, rate)) => node = node.peer_bandwidth(peers.trim(), rate),
                None => self.wrong(variable, format!("{entry:?} is not <peers>=<bytes>"), example),
            }
        }
        node.site(self.text("PEAT_SITE").unwrap_or_default())
    }

    /// Returns the data folder, and the one to use if it cannot be written.
    fn data_folders(&self) -> (PathBuf, Option<PathBuf>) {
        if let Some(path) = self.text("PEAT_DATA_DIR") {
            // Version 0.1 took quotes as part of the name. Data that it stored there stays in use.
            let literal = self.strings.get("PEAT_DATA_DIR").map(|text| PathBuf::from(text.trim()));
            return (literal.filter(|folder| folder.exists()).unwrap_or_else(|| path.into()), None);
        }
        let home = || Some(PathBuf::from(self.text("HOME")?).join(".local/state"));
        let state = self.text("XDG_STATE_HOME").map(PathBuf::from).or_else(home);
        (DATA_FOLDER_DEFAULT.into(), state.map(|state| state.join("peat-mesh")))
    }

    fn data_folder(&mut self, node: NodeBuilder) -> NodeBuilder {
        match self.data_folders() {
            (folder, Some(fallback)) => node.data_dir(folder).fallback_data_dir(fallback),
            (folder, None) => node.data_dir(folder),
        }
    }

    fn sizes(&mut self, mut node: NodeBuilder) -> NodeBuilder {
        let (variable, example) = variable(Setting::MaxPeers);
        if let Some(nodes) = self.parse(variable, &range(&NodeBuilder::MAX_PEERS), example) {
            node = node.max_peers(nodes);
        }
        let (variable, example) = self::variable(Setting::MaxLeaves);
        if let Some(leaves) = self.parse(variable, &range(&NodeBuilder::MAX_LEAVES), example) {
            node = node.max_leaves(leaves);
        }
        let (variable, example) = self::variable(Setting::CacheBytes);
        if let Some(bytes) = self.parse(variable, &range(&NodeBuilder::CACHE_BYTES), example) {
            node = node.cache_bytes(bytes);
        }
        let (variable, example) = self::variable(Setting::StoreBytesMax);
        if let Some(bytes) = self.bytes(variable, example) {
            node = node.store_bytes_max(bytes);
        }
        if let Some(bytes) = self.bytes("PEAT_COMPACTION_MAX_BYTES", "PEAT_COMPACTION_MAX_BYTES=20GB") {
            node = node.compaction_bytes_max(bytes);
        }
        let (variable, example) = self::variable(Setting::CompactionInterval);
        if let Some(text) = self.text(variable) {
            match parse_duration(&text) {
                Some(time) => node = node.compaction_interval(time),
                None => self.wrong(variable, format!("{text:?} is not a time with a unit"), example),
            }
        }
        node = node.host_name(&self.claimed_host());
        let (variable, example) = self::variable(Setting::SyncInterval);
        if let Some(text) = self.text(variable) {
            match parse_interval(&text) {
                Ok(Some(interval)) => node = node.sync_interval(interval),
                Ok(None) => node = node.stay_connected(),
                Err(reason) => self.wrong(variable, format!("{text:?} is not valid: {reason}"), example),
            }
        }
        if let Some(bytes) = self.bytes("PEAT_LEAF_STORE_MAX_BYTES", "PEAT_LEAF_STORE_MAX_BYTES=500MB") {
            node = node.leaf_store_bytes_max(bytes);
        }
        if let Some(take) =
            self.parse_list("PEAT_TAKE", "* or up to 128 names of collections", "PEAT_TAKE=positions,orders")
        {
            node = node.take(take);
        }
        node
    }

    fn port(&mut self, variable: &'static str, default: u16, example: &'static str) -> u16 {
        // Kubernetes sets PEAT_RELAY_PORT to the address of a Service with the name peat-relay.
        if self.text(variable).is_some_and(|value| unknown::is_service_address(&value)) {
            return default;
        }
        self.parse(variable, "a port from 0 to 65535", example).unwrap_or(default)
    }
}

/// The settings of a node and of its HTTP API.
#[derive(Debug)]
pub(crate) struct ProgramSettings {
    pub(crate) node: NodeBuilder,
    /// `None` with an enrollment line: the node keeps its name with its key.
    pub(crate) name: Option<host::KeptName>,
    /// Whether the node has no formation secret.
    pub(crate) is_invited: bool,
    pub(crate) http: HttpSettings,
    pub(crate) apply_file: Option<ApplyFile>,
}

/// The settings of the HTTP API.
#[derive(Debug, Clone)]
pub(crate) struct HttpSettings {
    pub(crate) address: SocketAddr,
    pub(crate) hosts: Vec<String>,
    pub(crate) origins: Vec<String>,
    pub(crate) proxies: Vec<String>,
    pub(crate) files: Option<PathBuf>,
    pub(crate) access: HttpAccess,
    /// The files with the certificate and its key.
    pub(crate) certificate: Option<(PathBuf, PathBuf)>,
}

fn range(range: &RangeInclusive<usize>) -> String {
    format!("a number from {} to {}", range.start(), range.end())
}

/// Reads the settings of a node.
///
/// # Errors
/// Returns all mistakes at once.
pub(crate) fn read(strings: &dyn Strings) -> Result<ProgramSettings, Mistakes> {
    let mut reader = EnvReader { strings, mistakes: Vec::new() };
    let secret = reader.secret();
    let name = reader.member_name(secret.as_ref());
    // The other settings are read even if these two are missing, so that all mistakes are reported.
    let node = Node::builder(
        name.as_ref().map_or(HOSTNAME_DEFAULT, |name| name.as_str()),
        secret.clone().unwrap_or_else(FormationSecret::generate),
    );
    let has_peers =
        secret.as_ref().zip(name.as_ref()).is_some_and(|(secret, name)| !secret.peers_of(name).is_empty());
    let node = reader.discovery(node, has_peers);
    let node = reader.addresses(node);
    let node = reader.relay_proxy(node);
    let node = reader.distances(node);
    let node = reader.data_folder(node);
    let node = reader.blobs(node);
    let node = reader.sizes(node);
    let start_alone = reader.flag("PEAT_START_ALONE", "PEAT_START_ALONE=true");
    let node = node.start_alone(start_alone.unwrap_or(false));
    let reinstated = reader.list("PEAT_REINSTATE_SECRET").unwrap_or_default();
    let node = reinstated.iter().fold(node, |node, id| node.reinstate_secret(id));
    let apply_file = reader.apply_file().map(|path| ApplyFile {
        path,
        is_limited: secret.as_ref().zip(name.as_ref()).is_some_and(|(secret, name)| secret.limits(name)),
        is_gateway: node.is_gateway(),
        start_alone: start_alone.unwrap_or(false),
    });
    reader.report(node.errors());
    let address: SocketAddr = reader.broker().into();
    let http = HttpSettings {
        address,
        hosts: reader.http_hosts(),
        origins: reader.http_origins(),
        proxies: reader.http_proxies(),
        files: reader.http_files(),
        access: reader.http_access(),
        certificate: reader.certificate(),
    };
    if let Err(mut log) = log(strings) {
        reader.mistakes.append(&mut log.0);
    }
    match (secret, name) {
        (Some(secret), Some(name)) if reader.mistakes.is_empty() => {
            let is_invited = !secret.can_sign();
            let name = match secret.is_enrollment() {
                true => reader.written_host(&secret).map(|_| reader.kept_name(&name, false)),
                false => Some(reader.kept_name(&name, is_invited)),
            };
            Ok(ProgramSettings { node, name, is_invited, http, apply_file })
        }
        _ => Err(Mistakes(reader.mistakes)),
    }
}

/// Returns the variable for a setting, and an example.
fn variable(setting: Setting) -> (&'static str, &'static str) {
    match setting {
        Setting::Peers => (
            "PEAT_STATIC_PEERS",
            "PEAT_STATIC_PEERS=vehicle-7@10.0.0.7:11204,alpha/peat-mesh-0@gateway.example:31204",
        ),
        Setting::Gateways => ("PEAT_GATEWAYS", "PEAT_GATEWAYS=peat-mesh-0,peat-mesh-1"),
        Setting::Relays => ("PEAT_IROH_RELAY_URLS", "PEAT_IROH_RELAY_URLS=https://relay.example:3340"),
        Setting::RelayProxy => ("HTTPS_PROXY", "HTTPS_PROXY=http://proxy.example:3128"),
        Setting::ExternalAddresses => (
            "PEAT_EXTERNAL_ADDR",
            "PEAT_EXTERNAL_ADDR=192.0.2.7:31204, or with the name of a node before it: \
             peat-mesh-0@192.0.2.7:31204,peat-mesh-1@192.0.2.7:31205",
        ),
        Setting::SyncScopes => (
            "PEAT_SYNC_SCOPES",
            "PEAT_SYNC_SCOPES=\"bravo/*: send=tracks,alerts receive=orders; charlie/*: receive=\"",
        ),
        Setting::MaxPeers => ("PEAT_MAX_PEERS", "PEAT_MAX_PEERS=16, the same on every node"),
        Setting::MaxLeaves => ("PEAT_MAX_LEAVES", "PEAT_MAX_LEAVES=10000"),
        Setting::StoreBytesMax => ("PEAT_STORE_MAX_BYTES", "PEAT_STORE_MAX_BYTES=8GB"),
        Setting::CompactionInterval => ("PEAT_COMPACTION_INTERVAL", "PEAT_COMPACTION_INTERVAL=30d"),
        Setting::SyncInterval => ("PEAT_SYNC_INTERVAL", "PEAT_SYNC_INTERVAL=15m"),
        Setting::CacheBytes => ("PEAT_CACHE_BYTES", "PEAT_CACHE_BYTES=67108864, which is 64 MiB"),
        Setting::BlobPolicies => ("PEAT_BLOB_POLICY", "PEAT_BLOB_POLICY=maps=eager,archive=pinned,*=lazy"),
        Setting::BlobBandwidth => ("PEAT_BLOB_BANDWIDTH", "PEAT_BLOB_BANDWIDTH=5MB, in bytes per second"),
        Setting::PeerBandwidth => {
            ("PEAT_PEER_BANDWIDTH", "PEAT_PEER_BANDWIDTH=ship-7=50KB,bravo/*=1MB, in bytes per second")
        }
        Setting::KubernetesNamespace => ("PEAT_K8S_NAMESPACE", "PEAT_K8S_NAMESPACE=peat"),
        Setting::KubernetesSelector => {
            ("PEAT_K8S_LABEL_SELECTOR", "PEAT_K8S_LABEL_SELECTOR='app=peat-mesh,site in (harbor,airport)'")
        }
        _ => ("HOSTNAME", "HOSTNAME=vehicle-7"),
    }
}

/// Reads only the formation secret and the name of the node.
///
/// # Errors
/// Returns all mistakes at once.
pub(crate) fn identity(strings: &dyn Strings) -> Result<(FormationSecret, NodeName), Mistakes> {
    let mut reader = EnvReader { strings, mistakes: Vec::new() };
    let secret = reader.secret();
    if let Some(kept) = secret.as_ref().and_then(|secret| reader.kept_membership(secret)) {
        return Ok(kept);
    }
    let name = reader.member_name(secret.as_ref());
    if let Some(reason) =
        secret.as_ref().zip(name.as_ref()).and_then(|(secret, name)| secret.name_mismatch(name))
    {
        reader.wrong("HOSTNAME", reason, "HOSTNAME=vehicle-7");
    }
    match (secret, name) {
        (Some(secret), Some(name)) if reader.mistakes.is_empty() => Ok((secret, name)),
        _ => Err(Mistakes(reader.mistakes)),
    }
}

/// Reads the settings of the log.
///
/// # Errors
/// Returns all mistakes at once.
pub(crate) fn log(strings: &dyn Strings) -> Result<LogConfig, Mistakes> {
    let mut reader = EnvReader { strings, mistakes: Vec::new() };
    let format = match reader.word("PEAT_LOG_FORMAT").as_deref() {
        None | Some("text") => LogFormat::Text,
        Some("json") => LogFormat::Json,
        Some(other) => {
            let reason = format!("{other:?} is neither text nor json");
            reader.wrong("PEAT_LOG_FORMAT", reason, "PEAT_LOG_FORMAT=json");
            LogFormat::Text
        }
    };
    let filter = reader.text("RUST_LOG").unwrap_or_else(|| RUST_LOG_DEFAULT.to_owned());
    if let Err(error) = crate::log::check_filter(&filter) {
        reader.wrong("RUST_LOG", error, "RUST_LOG=info,peat_mesh=debug");
    }
    if reader.mistakes.is_empty() { Ok(LogConfig { filter, format }) } else { Err(Mistakes(reader.mistakes)) }
}
