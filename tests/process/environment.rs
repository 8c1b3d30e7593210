//! Invalid variables and arguments: the node exits with status 64 and reports each mistake with an example.

use peat_mesh_testing::{Ended, Setup, secret_text};

/// A secret that is too short. Errors must not contain it.
const SHORT_SECRET: &str = "c2hvcnQtc2VjcmV0";

struct Wrong {
    variable: &'static str,
    value: &'static str,
    problem: &'static str,
    example: &'static str,
}

const WRONG: &[Wrong] = &[
    Wrong {
        variable: "PEAT_FORMATION_SECRET",
        value: SHORT_SECRET,
        problem: "the secret has 12 bytes after base64 decoding; at least 16 are needed",
        example: "openssl rand -base64 32",
    },
    Wrong {
        variable: "PEAT_SYNC_INTERVAL",
        value: "900",
        problem: "write a number with a unit",
        example: "PEAT_SYNC_INTERVAL=15m",
    },
    Wrong {
        variable: "HOSTNAME",
        value: "has space",
        problem: "' ' at position 4",
        example: "HOSTNAME=vehicle-7",
    },
    Wrong {
        variable: "PEAT_CLUSTER",
        value: "a/b",
        problem: "\"a/b\" has a slash",
        example: "PEAT_CLUSTER=alpha",
    },
    Wrong {
        variable: "PEAT_PEER_BANDWIDTH",
        value: "ship-7=50",
        problem: "50 bytes are less than 8000",
        example: "PEAT_PEER_BANDWIDTH=ship-7=50KB",
    },
    Wrong {
        variable: "PEAT_DISCOVERY",
        value: "static,carrier-pigeon",
        problem: "\"carrier-pigeon\" is not kubernetes, mdns, static or none",
        example: "PEAT_DISCOVERY=mdns",
    },
    Wrong {
        variable: "PEAT_K8S_LABEL_SELECTOR",
        value: "app=peat mesh",
        problem: "\"peat mesh\" is not a label value",
        example: "PEAT_K8S_LABEL_SELECTOR='app=peat-mesh",
    },
    Wrong {
        variable: "PEAT_K8S_NAMESPACE",
        value: "Fleet",
        problem: "\"Fleet\" is not a namespace name",
        example: "PEAT_K8S_NAMESPACE=peat",
    },
    Wrong {
        variable: "PEAT_STATIC_PEERS",
        value: "vehicle-7",
        problem: "\"vehicle-7\" has no @",
        example: "PEAT_STATIC_PEERS=vehicle-7@10.0.0.7:11204",
    },
    Wrong {
        variable: "PEAT_BROKER_BIND",
        value: "here",
        problem: "\"here\" is not an IP address",
        example: "PEAT_BROKER_BIND=0.0.0.0",
    },
    Wrong {
        variable: "PEAT_BROKER_PORT",
        value: "70000",
        problem: "\"70000\" is not a port from 0 to 65535",
        example: "PEAT_BROKER_PORT=8081",
    },
    Wrong {
        variable: "PEAT_HTTP_HOSTS",
        value: "mesh.example.org,http://mesh:8081",
        problem: "\"http://mesh:8081\" is not a host name",
        example: "PEAT_HTTP_HOSTS=mesh.example.org,*.mesh.example.org",
    },
    Wrong {
        variable: "PEAT_HTTP_ACCESS",
        value: "closed",
        problem: "\"closed\" is not token, local or open",
        example: "PEAT_HTTP_ACCESS=token",
    },
    Wrong {
        variable: "PEAT_HTTP_ANONYMOUS",
        value: "maps",
        problem: "\"maps\" is not a right",
        example: "PEAT_HTTP_ANONYMOUS='read=maps,weather'",
    },
    Wrong {
        variable: "PEAT_JWT_ISSUERS",
        value: "corp: issuer=https://login.example",
        problem: "corp: audience= is missing",
        example: "PEAT_JWT_ISSUERS='corp: issuer=https://login.example.org audience=peat-mesh'",
    },
    Wrong {
        variable: "PEAT_ROLES",
        value: "dispatch: fly=*",
        problem: "dispatch: \"fly=*\" is not a right",
        example: "PEAT_ROLES='dispatch: read=* write=orders; ops: admin'",
    },
    Wrong {
        variable: "PEAT_HTTP_ORIGINS",
        value: "app.example.org",
        problem: "\"app.example.org\" is not a scheme and a host",
        example: "PEAT_HTTP_ORIGINS=https://app.example.org",
    },
    Wrong {
        variable: "PEAT_HTTP_FILES",
        value: "/no/such/app",
        problem: "the folder /no/such/app cannot be read",
        example: "PEAT_HTTP_FILES=/srv/app",
    },
    Wrong {
        variable: "PEAT_HTTP_PROXIES",
        value: "10.0.0.0/8,ingress",
        problem: "\"ingress\" is neither an address nor a network such as 10.0.0.0/8",
        example: "PEAT_HTTP_PROXIES=10.0.0.0/8,192.168.1.5",
    },
    Wrong {
        variable: "PEAT_TLS_CERT",
        value: "/nowhere/tls.crt",
        problem: "PEAT_TLS_KEY is missing",
        example: "PEAT_TLS_CERT=/run/tls/tls.crt PEAT_TLS_KEY=/run/tls/tls.key",
    },
    Wrong {
        variable: "PEAT_METRICS_TOKEN_FILE",
        value: "/nowhere/token",
        problem: "/nowhere/token cannot be read",
        example: "PEAT_METRICS_TOKEN_FILE=/run/secrets/metrics-token",
    },
    Wrong {
        variable: "PEAT_IROH_BIND_PORT",
        value: "-1",
        problem: "\"-1\" is not a port from 0 to 65535",
        example: "PEAT_IROH_BIND_PORT=11204",
    },
    Wrong {
        variable: "PEAT_BLOB_POLICY",
        value: "maps=now",
        problem: "\"now\" is not one of lazy, small, eager, pinned",
        example: "PEAT_BLOB_POLICY=maps=eager",
    },
    Wrong {
        variable: "PEAT_BLOB_GRACE_SECS",
        value: "7d",
        problem: "\"7d\" is not a number from 0",
        example: "PEAT_BLOB_GRACE_SECS=604800",
    },
    Wrong {
        variable: "PEAT_LOG_FORMAT",
        value: "xml",
        problem: "\"xml\" is neither text nor json",
        example: "PEAT_LOG_FORMAT=json",
    },
    Wrong {
        variable: "RUST_LOG",
        value: "peat_mesh=loud",
        problem: "\"peat_mesh=loud\"",
        example: "RUST_LOG=info,peat_mesh=debug",
    },
];

fn right() -> (tempfile::TempDir, Setup) {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", &folder.path().join("data"));
    (folder, setup)
}

/// Checks that the node did not start, and returns the reported mistakes, one per line.
fn mistakes(ended: &Ended) -> Vec<&str> {
    assert_eq!(ended.status.code(), Some(64), "{}", ended.all());
    assert_eq!(ended.out, "", "a node that does not start has no log");
    let mut lines = ended.err.lines();
    assert_eq!(lines.next(), Some("peat-mesh-node cannot start with this environment:"));
    lines.collect()
}

fn check_named(line: &str, wrong: &Wrong) {
    assert!(line.starts_with(&format!("  {}: ", wrong.variable)), "{line}");
    assert!(line.contains(wrong.problem), "{line}");
    let (_, example) = line.split_once("Example: ").unwrap_or_else(|| panic!("no example: {line}"));
    assert!(example.contains(wrong.example), "{line}");
}

#[test]
fn each_invalid_variable_is_reported_with_an_example() {
    for wrong in WRONG {
        let (folder, setup) = right();
        let ended = setup.set(wrong.variable, wrong.value).run();
        let lines = mistakes(&ended);
        assert_eq!(lines.len(), 1, "{lines:#?}");
        check_named(lines[0], wrong);
        assert!(!folder.path().join("data").exists(), "the data folder was created");
    }
}

#[test]
fn all_invalid_variables_are_reported_at_once() {
    // PEAT_CLUSTER is checked only if HOSTNAME is valid.
    let wrong: Vec<&Wrong> = WRONG.iter().filter(|wrong| wrong.variable != "PEAT_CLUSTER").collect();
    let (_folder, right) = right();
    let all = wrong.iter().fold(right, |setup, wrong| setup.set(wrong.variable, wrong.value));
    let ended = all.run();
    let lines = mistakes(&ended);
    assert_eq!(lines.len(), wrong.len(), "{lines:#?}");
    for wrong in wrong {
        let own = format!("  {}: ", wrong.variable);
        let line = lines.iter().find(|line| line.starts_with(&own));
        check_named(line.unwrap_or_else(|| panic!("{own} is not in {lines:#?}")), wrong);
    }
}

#[test]
fn every_mistake_in_a_list_of_peers_is_reported() {
    let (_folder, right) = right();
    let ended = right.set("PEAT_STATIC_PEERS", "vehicle-7,good@10.0.0.1:1,b@10.0.0.1:0,c@ho st:1").run();
    let lines = mistakes(&ended);
    assert_eq!(lines.len(), 3, "{lines:#?}");
    assert!(lines.iter().all(|line| line.starts_with("  PEAT_STATIC_PEERS: ")), "{lines:#?}");
}

#[test]
fn examples_in_errors_are_accepted_when_pasted_into_a_shell() {
    // The example of the secret needs openssl, and those with a path need that file.
    let is_complete =
        |wrong: &&Wrong| wrong.variable != "PEAT_FORMATION_SECRET" && !wrong.example.contains("=/");
    for wrong in WRONG.iter().filter(is_complete) {
        let (_folder, setup) = right();
        // Without a secret, the node never starts, and so contacts no host of an example.
        let setup = setup.unset("PEAT_FORMATION_SECRET");
        let reported = |value: &str| {
            let ended = setup.clone().set(wrong.variable, value).run();
            mistakes(&ended)
                .into_iter()
                .find(|line| line.starts_with(&format!("  {}: ", wrong.variable)))
                .map(str::to_owned)
        };
        let line = reported(wrong.value).unwrap();
        // An explanation can follow after a comma and a space.
        let example = line.split_once("Example: ").unwrap().1.split(", ").next().unwrap();
        let script = format!("{example} && printf %s \"${}\"", wrong.variable);
        let pasted = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert!(pasted.status.success() && !pasted.stdout.is_empty(), "{example}");
        assert_eq!(reported(&String::from_utf8(pasted.stdout).unwrap()), None);
    }
}

#[test]
fn node_without_discovery_is_ready_alone_and_accepts_peers() {
    let (_folder, right) = right();
    let none = right.set("PEAT_DISCOVERY", "none");
    assert!(mistakes(&none.run())[0].contains("PEAT_STATIC_PEERS is set"));
    let none = none.unset("PEAT_STATIC_PEERS");
    assert!(mistakes(&none.clone().set("PEAT_DISCOVERY", "none,mdns").run())[0].contains("combined"));
    let hub = none.serve();
    hub.until("ready", |hub| hub.get("/api/v1/ready").0 == 200);
    let note = serde_json::json!({"n": 1});
    hub.put("notes/a", &note);
    let data = tempfile::tempdir().unwrap();
    Setup::node("truck", data.path()).peers(&[hub.entry()]).serve().until_document("notes/a", &note);
}

#[test]
fn help_of_run_lists_the_variables() {
    let ended = Setup::empty().arguments(&["run", "--help"]).run();
    for wrong in WRONG {
        assert!(ended.out.contains(&format!("\n  {} ", wrong.variable)), "{}", wrong.variable);
    }
}

#[test]
fn static_discovery_without_a_list_is_refused() {
    let (_folder, right) = right();
    let ended = right.unset("PEAT_STATIC_PEERS").run();
    assert!(mistakes(&ended)[0].contains("PEAT_DISCOVERY has static"), "{}", ended.err);
}

#[test]
fn missing_discovery_outside_of_kubernetes_is_reported() {
    let (_folder, right) = right();
    let ended = right.unset("PEAT_DISCOVERY").set("PEAT_BROKER_PORT", "http").run();
    let lines = mistakes(&ended);
    assert_eq!(lines.len(), 2, "with the other mistakes: {lines:#?}");
    assert!(
        lines[0].starts_with("  PEAT_DISCOVERY: not set, and the default kubernetes works only"),
        "{lines:#?}"
    );
    assert!(lines[0].contains("KUBERNETES_SERVICE_HOST"), "{lines:#?}");
    assert!(lines[0].contains("Example: PEAT_DISCOVERY=mdns"), "{lines:#?}");
}

#[test]
fn invalid_relay_url_is_refused() {
    let (_folder, right) = right();
    let ended = right.set("PEAT_IROH_RELAY_URLS", "relay.example").run();
    let lines = mistakes(&ended);
    assert!(lines[0].starts_with("  PEAT_IROH_RELAY_URLS: \"relay.example\" is not a URL"), "{lines:#?}");
}

#[test]
fn missing_secret_is_reported_with_the_command_for_one() {
    for arguments in [&[][..], &["run"], &["identity"]] {
        let (_folder, right) = right();
        let ended = right.unset("PEAT_FORMATION_SECRET").arguments(arguments).run();
        let lines = mistakes(&ended);
        assert_eq!(lines.len(), 1, "{lines:#?}");
        assert!(lines[0].starts_with("  PEAT_FORMATION_SECRET: it is not set."), "{lines:#?}");
        assert!(lines[0].contains("peat-mesh-node secret"), "{lines:#?}");
    }
}

#[test]
fn invalid_secret_is_never_printed() {
    for secret in [SHORT_SECRET, "not base64 but a pass phrase"] {
        let (_folder, right) = right();
        let ended = right.set("PEAT_FORMATION_SECRET", secret).run();
        mistakes(&ended);
        assert!(!ended.all().contains(secret), "{}", ended.all());
        assert!(!ended.all().contains("short-secret"), "{}", ended.all());
    }
}

#[test]
fn running_node_never_prints_its_secret() {
    let (_folder, right) = right();
    let node = right.set("RUST_LOG", "trace").serve();
    assert_eq!(node.put("c/x", &serde_json::json!({"a": 1})).0, 201);
    let printed = node.stop().all();
    assert!(printed.contains("Mesh stopped"), "{printed}");
    assert!(!printed.contains(&secret_text(1)), "the log has the secret");
    assert!(!printed.contains(&"01".repeat(16)) && !printed.contains("1, 1, 1, 1"), "the log has its bytes");
}

#[test]
fn empty_variable_counts_as_not_set() {
    let (_folder, right) = right();
    let node = right.set("PEAT_CLUSTER", "").set("PEAT_LOG_FORMAT", " ").set("RUST_LOG", "").serve();
    node.line_with("Mesh started node_id=n ");
}

#[test]
fn cluster_is_the_first_part_of_the_node_name() {
    let (_folder, right) = right();
    let node = right.set("PEAT_CLUSTER", "alpha").serve();
    node.line_with("Mesh started node_id=alpha/n ");
    assert_eq!(node.get("/api/v1/health").1["node_id"], "alpha/n");
}

#[test]
fn secret_prints_a_new_secret_each_time() {
    let secrets = [(); 2].map(|()| {
        let ended = Setup::empty().arguments(&["secret"]).run();
        assert!(ended.status.success() && ended.err.is_empty(), "{}", ended.all());
        assert_eq!(ended.out.lines().count(), 1, "{}", ended.out);
        assert!(peat_mesh::FormationSecret::parse(&ended.out).is_ok(), "{}", ended.out);
        ended.out
    });
    assert_ne!(secrets[0], secrets[1]);
}

#[test]
fn identity_prints_the_ids_of_the_node() {
    let (_folder, right) = right();
    let ended = right.clone().arguments(&["identity"]).run();
    assert!(ended.status.success() && ended.err.is_empty(), "{}", ended.all());
    let words: Vec<Vec<&str>> = ended.out.lines().map(|line| line.split_whitespace().collect()).collect();
    let node = right.serve();
    let shown = node.get("/api/v1/node").1;
    for (line, field) in words.iter().zip(["node_id", "device_id", "endpoint_id"]) {
        assert_eq!(line[..], [field, shown[field].as_str().unwrap()], "{}", ended.out);
    }
    assert_eq!(words.len(), 3, "{}", ended.out);
}

#[test]
fn help_lists_every_variable_and_every_command() {
    let ended = Setup::empty().arguments(&["--help"]).run();
    assert!(ended.status.success() && ended.err.is_empty(), "{}", ended.all());
    let variables = WRONG.iter().map(|wrong| wrong.variable);
    let blobs = ["PEAT_BLOB_MAX_BYTES", "PEAT_BLOB_BANDWIDTH"];
    let files = ["PEAT_FORMATION_SECRET_FILE", "PEAT_RELAY_KEYS_FILE"];
    let others = ["PEAT_DATA_DIR", "PEAT_MDNS_INTERFACES", "run", "demo", "secret", "identity", "relay-keys"];
    for word in variables.chain(blobs).chain(files).chain(others) {
        assert!(ended.out.contains(&format!("\n  {word} ")), "{word} is not in\n{}", ended.out);
    }
    assert!(ended.out.lines().all(|line| line.chars().count() <= 110), "{}", ended.out);
}

#[test]
fn each_way_to_ask_for_help_groups_the_commands_by_task() {
    for argument in ["--help", "-h", "help"] {
        let help = Setup::empty().arguments(&[argument]).run().out;
        let group = help.lines().skip_while(|line| *line != "Monitor:").skip(1);
        let names = Vec::from_iter(group.map_while(|line| line.strip_prefix("  ")?.split(' ').next()));
        assert_eq!(names, ["status", "console", "peers", "topology", "forget", "fleet", "device"], "{help}");
        assert!(help.contains("\nOptions:\n  -h, --help ") && !help.contains("Commands:"), "{help}");
    }
    let help = Setup::empty().arguments(&["help", "blob"]).run().out;
    assert!(help.contains("\nCommands:\n  put ") && !help.contains("Monitor:"), "{help}");
}

#[test]
fn version_prints_the_program_and_its_version() {
    let ended = Setup::empty().arguments(&["--version"]).run();
    assert!(ended.status.success() && ended.err.is_empty(), "{}", ended.all());
    assert_eq!(ended.out, format!("peat-mesh-node {}", env!("CARGO_PKG_VERSION")));
}

#[test]
fn an_unknown_command_is_refused_with_the_usage() {
    for argument in ["nonsense", "--nonsense"] {
        let ended = Setup::empty().arguments(&[argument]).run();
        assert_eq!(ended.status.code(), Some(64), "{}", ended.all());
        assert!(ended.err.contains(argument) && ended.err.contains("--help"), "{}", ended.err);
        assert_eq!(ended.out, "");
    }
}

#[test]
fn node_without_hostname_has_its_earlier_name_or_the_machines() {
    let data = tempfile::tempdir().unwrap();
    let named = Setup::node("truck-1", data.path());
    let unnamed = named.clone().unset("HOSTNAME");
    let name = |setup: &Setup| {
        let node = setup.serve();
        let name = node.get("/api/v1/node").1["node_id"].as_str().unwrap().to_owned();
        node.stop();
        name
    };
    let machine = std::process::Command::new("uname").arg("-n").output().unwrap().stdout;
    let machine = String::from_utf8(machine).unwrap();
    let first = name(&unnamed);
    assert!(first.starts_with(machine.trim().split('.').next().unwrap()), "{first}");
    assert_eq!([name(&unnamed), name(&named), name(&unnamed)], [first.as_str(), "truck-1", "truck-1"]);
}

#[test]
fn misspelled_variable_is_logged_without_its_value() {
    let data = tempfile::tempdir().unwrap();
    let setup = Setup::node("one", data.path()).set("PEAT_HTTP_ACESS", SHORT_SECRET);
    let log = setup.set("PEAT_MESH_SERVICE_HOST", "127.0.0.1").serve().stop().all();
    assert!(
        log.contains("\"PEAT_HTTP_ACESS\" has no effect; the nearest known name is PEAT_HTTP_ACCESS"),
        "{log}"
    );
    assert!(!log.contains(SHORT_SECRET) && !log.contains("PEAT_MESH_"), "{log}");
}
