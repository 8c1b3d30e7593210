use std::collections::BTreeMap;

use super::*;

const SECRET: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn mistakes(pairs: &[(&str, &str)]) -> Vec<Mistake> {
    read(&variables(pairs)).unwrap_err().0
}

fn with(extra: &[(&str, &str)]) -> BTreeMap<String, String> {
    let mut all = variables(&[("PEAT_FORMATION_SECRET", SECRET), ("PEAT_DISCOVERY", "mdns")]);
    all.append(&mut variables(extra));
    all
}

/// Returns the settings of the node as text.
fn node(pairs: &BTreeMap<String, String>) -> String {
    format!("{:?}", read(pairs).unwrap().node)
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is missing in {text}");
    }
}

#[test]
fn defaults_are_those_of_the_guide() {
    let environment = with(&[("HOME", "/home/me")]);
    let settings = read(&environment).unwrap();
    assert_eq!(settings.http.address.to_string(), "127.0.0.1:8081");
    assert_has(
        &node(&environment),
        &[
            "discovery: [Mdns]",
            "port: 11204",
            "max_peers: 16",
            "cache_bytes: 33554432",
            r#"path: "/data""#,
            r#"fallback: Some("/home/me/.local/state/peat-mesh")"#,
            "static_peers: []",
            "mdns_interfaces: None",
            "grace_secs: 604800",
        ],
    );
    assert_eq!(log(&with(&[])).unwrap(), LogConfig::default());
}

#[test]
fn variables_override_defaults() {
    let environment = with(&[
        ("HOSTNAME", "vehicle-7"),
        ("PEAT_CLUSTER", "alpha"),
        ("PEAT_DATA_DIR", "/tmp/x"),
        ("PEAT_BROKER_BIND", "::"),
        ("PEAT_BROKER_PORT", "0"),
        ("PEAT_IROH_BIND_PORT", " 4000 "),
        ("PEAT_MAX_PEERS", "3"),
        ("PEAT_MDNS_INTERFACES", "eth0, 10.0.0.1"),
        ("PEAT_CACHE_BYTES", "1048576"),
        ("PEAT_BLOB_GRACE_SECS", "0"),
    ]);
    assert_eq!(read(&environment).unwrap().http.address.to_string(), "[::]:0");
    assert_has(
        &node(&environment),
        &[
            "alpha/vehicle-7",
            r#"path: "/tmp/x", fallback: None"#,
            "port: 4000",
            "max_peers: 3",
            r#"mdns_interfaces: Some(["eth0", "10.0.0.1"])"#,
            "cache_bytes: 1048576",
            "grace_secs: 0",
        ],
    );
}

#[test]
fn values_of_an_env_file_give_the_same_settings() {
    let values = [
        ("HOSTNAME", "one", "\"one\"\r"),
        ("PEAT_DISCOVERY", "static,mdns", "Static; mDNS"),
        ("PEAT_STATIC_PEERS", "b@ship.example:1,c@127.0.0.1:2", "'b@SHIP.example:1 c@127.0.0.1:2'"),
        ("PEAT_START_ALONE", "true", "Yes"),
        ("PEAT_TAKE", "a,b", "a; b"),
        ("PEAT_SYNC_SCOPES", "b: send=x,y; c: receive=", "b: send=x, y\r\nc: receive="),
        ("PEAT_BLOB_POLICY", "a=eager,*=small", "a=eager;*=small"),
        ("PEAT_HTTP_ACCESS", "token", "TOKEN"),
        ("PEAT_HTTP_ORIGINS", "https://app.example", "https://App.example:443/"),
        ("PEAT_HTTP_ORIGINS", "capacitor://localhost", "Capacitor://localhost/"),
        ("PEAT_TOKEN", "abcd", "\"Bearer ab\r\ncd\""),
    ];
    let settings = |pairs: &[(&str, &str)]| {
        format!("{:?} {:?}", read(&with(pairs)).unwrap(), command_token(&with(pairs)))
    };
    assert_eq!(
        settings(&values.map(|(name, _, typed)| (name, typed))),
        settings(&values.map(|(name, plain, _)| (name, plain)))
    );
}

#[test]
fn max_peers_outside_the_range_is_refused() {
    for bad in ["2", "257", "many", "-1"] {
        let found = read(&with(&[("PEAT_MAX_PEERS", bad)])).unwrap_err().0;
        assert_eq!(found.len(), 1);
        let line = found[0].to_string();
        assert!(line.contains("from 3 to 256") && line.contains("PEAT_MAX_PEERS=16"), "{line}");
    }
}

#[test]
fn cache_size_outside_the_range_is_refused() {
    let read_with = |text| read(&with(&[("PEAT_CACHE_BYTES", text)]));
    for bad in ["0", "1048575", "64MiB", "-1"] {
        let line = read_with(bad).unwrap_err().0[0].to_string();
        assert!(line.contains("from 1048576") && line.contains("PEAT_CACHE_BYTES=67108864"), "{line}");
    }
}

#[test]
fn every_mistake_about_blobs_is_reported() {
    let wrong = [("PEAT_BLOB_POLICY", "maps=now,a b=lazy,x"), ("PEAT_BLOB_GRACE_SECS", "a week")];
    let lines: Vec<_> = read(&with(&wrong)).unwrap_err().0.iter().map(ToString::to_string).collect();
    assert_eq!(lines.len(), 4, "{lines:#?}");
    assert!(lines.iter().all(|line| line.contains("Example: PEAT_BLOB_")), "{lines:#?}");
    assert!(read(&with(&[("PEAT_BLOB_GRACE_SECS", "3153600001")])).is_err());
}

#[test]
fn static_peers_are_added_to_other_sources() {
    for discovery in ["mdns", "static,mdns"] {
        let pairs = [("PEAT_DISCOVERY", discovery), ("PEAT_STATIC_PEERS", "b@127.0.0.1:1")];
        assert_has(&node(&with(&pairs)), &["discovery: [Mdns]", "static_peers: [StaticPeer"]);
    }
}

#[test]
fn all_mistakes_are_reported_at_once() {
    let found = mistakes(&[
        ("PEAT_FORMATION_SECRET", "c2hvcnQ="),
        ("HOSTNAME", "no spaces"),
        ("PEAT_DISCOVERY", "mdns,carrier-pigeon"),
        ("PEAT_STATIC_PEERS", "vehicle-7"),
        ("PEAT_BROKER_BIND", "127.0.0.1:8081"),
        ("PEAT_BROKER_PORT", "65536"),
        ("PEAT_IROH_BIND_PORT", "udp"),
        ("PEAT_IROH_RELAY_URLS", "relay.example"),
        ("PEAT_LOG_FORMAT", "xml"),
        ("RUST_LOG", "info,=,"),
    ]);
    let variables: Vec<_> = found.iter().map(|mistake| mistake.variable).collect();
    assert_eq!(
        variables,
        [
            "PEAT_FORMATION_SECRET",
            "HOSTNAME",
            "PEAT_DISCOVERY",
            "PEAT_IROH_BIND_PORT",
            "PEAT_STATIC_PEERS",
            "PEAT_IROH_RELAY_URLS",
            "PEAT_BROKER_BIND",
            "PEAT_BROKER_PORT",
            "PEAT_LOG_FORMAT",
            "RUST_LOG",
        ]
    );
    for mistake in &found {
        assert!(!mistake.problem.is_empty() && !mistake.example.is_empty(), "{mistake}");
        assert!(!mistake.to_string().contains("c2hvcnQ="), "the secret is not shown: {mistake}");
    }
}

/// The variables that every pod has.
const POD: [(&str, &str); 2] = [("KUBERNETES_SERVICE_HOST", "10.96.0.1"), ("KUBERNETES_SERVICE_PORT", "443")];

fn in_a_pod(extra: &[(&str, &str)]) -> BTreeMap<String, String> {
    let mut all = variables(&[("PEAT_FORMATION_SECRET", SECRET)]);
    all.append(&mut variables(&POD));
    all.append(&mut variables(extra));
    all
}

#[test]
fn pod_needs_only_a_secret() {
    assert_has(
        &node(&in_a_pod(&[])),
        &[
            r#"api: "https://10.96.0.1:443""#,
            r#"label_selector: "app=peat-mesh""#,
            "namespace: None",
            r#"token_file: "/var/run/secrets/kubernetes.io/serviceaccount/token""#,
        ],
    );
}

#[test]
fn variables_override_kubernetes_defaults() {
    let environment = in_a_pod(&[
        ("PEAT_DISCOVERY", "static,kubernetes"),
        ("PEAT_STATIC_PEERS", "b@127.0.0.1:1"),
        ("PEAT_K8S_NAMESPACE", "fleet"),
        ("PEAT_K8S_LABEL_SELECTOR", "app=mesh,site in (a, b)"),
        ("KUBERNETES_SERVICE_HOST", "fd00::1"),
        ("KUBERNETES_SERVICE_PORT", "6443"),
    ]);
    assert_has(
        &node(&environment),
        &[r#""https://[fd00::1]:6443""#, r#"Some("fleet")"#, r#""app=mesh,site in (a, b)""#, "StaticPeer"],
    );
}

#[test]
fn kubernetes_outside_of_a_pod_is_refused() {
    let by_default = mistakes(&[("PEAT_FORMATION_SECRET", SECRET)]);
    assert_eq!(by_default.len(), 1);
    let text = by_default[0].to_string();
    assert!(text.starts_with("PEAT_DISCOVERY: not set, and the default kubernetes works only"), "{text}");
    assert!(text.contains("KUBERNETES_SERVICE_HOST") && text.contains("PEAT_DISCOVERY=mdns"), "{text}");
    let asked = mistakes(&[("PEAT_FORMATION_SECRET", SECRET), ("PEAT_DISCOVERY", "kubernetes")]);
    assert!(asked[0].problem.starts_with("kubernetes works only in a Kubernetes pod"), "{}", asked[0]);
    let half = [POD[0], ("PEAT_FORMATION_SECRET", SECRET)];
    assert_eq!(mistakes(&half)[0].variable, "KUBERNETES_SERVICE_PORT");
}

#[test]
fn kubernetes_variables_are_ignored_without_kubernetes_discovery() {
    assert_has(&node(&with(&[POD[0], ("PEAT_K8S_NAMESPACE", "fleet")])), &["discovery: [Mdns]"]);
}

#[test]
fn every_mistake_about_kubernetes_is_reported() {
    let found = read(&in_a_pod(&[("KUBERNETES_SERVICE_HOST", "no host")])).unwrap_err().0;
    assert_eq!((found.len(), found[0].variable), (1, "KUBERNETES_SERVICE_HOST"));
    let wrong = [("PEAT_K8S_LABEL_SELECTOR", "app=peat mesh"), ("PEAT_K8S_NAMESPACE", "Fleet")];
    let found = read(&in_a_pod(&wrong)).unwrap_err().0;
    let variables: Vec<_> = found.iter().map(|mistake| mistake.variable).collect();
    assert_eq!(variables, wrong.map(|(variable, _)| variable));
}

#[test]
fn static_discovery_without_peers_is_refused() {
    let found = mistakes(&[("PEAT_FORMATION_SECRET", SECRET), ("PEAT_DISCOVERY", "static")]);
    assert_eq!(found[0].variable, "PEAT_STATIC_PEERS");
}

#[test]
fn missing_secret_names_the_command_that_creates_one() {
    let found = mistakes(&[("PEAT_DISCOVERY", "mdns")]);
    assert_eq!(found.len(), 1);
    assert!(found[0].to_string().contains("openssl rand -base64 32"), "{}", found[0]);
}

#[test]
fn names_with_a_slash_are_refused() {
    for pair in [("HOSTNAME", "a/b"), ("PEAT_CLUSTER", "a/b"), ("PEAT_CLUSTER", "ä")] {
        let found = read(&with(&[pair])).unwrap_err().0;
        assert_eq!((found.len(), found[0].variable), (1, pair.0), "{found:?}");
    }
}

#[test]
fn peers_can_be_reached_over_relays() {
    let relays = ("PEAT_IROH_RELAY_URLS", "https://relay.example:3340, http://10.0.0.1:3340");
    let text = node(&with(&[relays, ("PEAT_STATIC_PEERS", "b@relay")]));
    assert_has(&text, &[r#"relays: ["https://relay.example:3340", "http://10.0.0.1:3340"]"#]);
    let without = read(&with(&[("PEAT_STATIC_PEERS", "b@relay")])).unwrap_err().0;
    assert_eq!(without[0].variable, "PEAT_IROH_RELAY_URLS");
}

#[test]
fn relay_needs_only_a_secret() {
    let settings = relay(&variables(&[("PEAT_FORMATION_SECRET", SECRET)])).unwrap();
    assert_eq!((settings.bind, settings.port, settings.tls), (None, 3340, true));
    let wrong = [("PEAT_RELAY_PORT", "x"), ("PEAT_RELAY_TLS", "maybe"), ("PEAT_RELAY_BIND", "here")];
    assert_eq!(relay(&variables(&wrong)).unwrap_err().0.len(), 4);
}

#[test]
fn mistakes_about_gateways_and_scopes_are_reported() {
    let wrong = with(&[
        ("PEAT_GATEWAYS", "a?b"),
        ("PEAT_EXTERNAL_ADDR", "192.0.2.1"),
        ("PEAT_SYNC_SCOPES", "bravo/*: give=all"),
    ]);
    let variables: Vec<_> = read(&wrong).unwrap_err().0.iter().map(|mistake| mistake.variable).collect();
    assert_eq!(variables, ["PEAT_GATEWAYS", "PEAT_SYNC_SCOPES", "PEAT_EXTERNAL_ADDR"]);
}
