//! Runs the configurations of the manual in nginx and Caddy, on other ports and without TLS.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command};

use peat_mesh_testing::{Http, Lines, reserve_port, skip, until};
use serde_json::json;

use crate::rig::{Done, Shell, content, hash, program};

/// Ends its process also if the test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn configuration(kind: &str, shell: &Shell) -> String {
    let page =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/guides/reverse-proxy.md")).unwrap();
    let block = page.split("```").find_map(|block| block.strip_prefix(kind)).unwrap();
    block.replace("127.0.0.1:8081", &shell.node.broker().to_string())
}

fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], reserve_port()).into()
}

#[test]
#[ignore = "extended: needs nginx"]
fn nginx_of_the_manual_serves_a_node() {
    let shell = Shell::with_tokens();
    let front = free_address();
    let server =
        configuration("nginx", &shell).replace("443 ssl", &front.to_string()).replace("ssl_", "# ssl_");
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .concat();
    let all = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {folders} {server} }}"
    );
    check(shell, front, &all, "nginx", "-e stderr -p . -c configuration");
}

#[test]
#[ignore = "extended: needs Caddy"]
fn caddy_of_the_manual_serves_a_node() {
    let shell = Shell::with_tokens();
    let front = free_address();
    let site = configuration("caddyfile", &shell)
        .replace("example.org {", &format!(":{} {{\nbind 127.0.0.1", front.port()));
    let all = format!("{{\nadmin off\nauto_https off\n}}\n{site}");
    check(shell, front, &all, "caddy", "run --adapter caddyfile --config configuration");
}

fn check(shell: Shell, front: SocketAddr, configuration: &str, name: &str, arguments: &str) {
    let folder = shell.folder.path();
    fs::write(folder.join("configuration"), configuration).unwrap();
    let mut command = Command::new(name);
    command.args(arguments.split(' ')).current_dir(folder).env_clear().env("HOME", folder);
    let Ok(_proxy) = command.env("PATH", std::env::var("PATH").unwrap() + ":/usr/sbin").spawn().map(Running)
    else {
        return skip(&format!("{name} is not installed"));
    };
    until("the proxy listens", || TcpStream::connect(front).is_ok());
    let url = format!("http://{front}/mesh");
    check_commands(&shell, &url);
    check_browser(front, shell.run("token create --name olga --admin").well().trim());
    shell.node.stop();
    let done = Done::new(program(front, folder, &["get", "notes/a", "--node", &url]).output().unwrap());
    assert!(
        done.failed(1).contains("is unavailable: a proxy or another server answered 502"),
        "{}",
        done.err
    );
}

fn check_commands(shell: &Shell, url: &str) {
    let run = |words: &str| shell.run(&format!("{words} --node {url}"));
    let mut watch = Running(shell.command(&format!("watch notes --node {url}")).spawn().unwrap());
    let changes = Lines::follow(watch.0.stdout.take().unwrap());
    // The command does not tell when its stream is open.
    let mut count = 0;
    until("a change arrives", || {
        count += 1;
        run(&format!("put notes/a '{{\"n\":{count}}}'")).well();
        changes.text().contains("notes/a")
    });
    assert!(run("get notes/b").failed(1).contains("does not exist"));
    assert_eq!(run("export -").well(), shell.run("export -").well());

    // More than nginx accepts by default.
    let bytes = content(1, 3_000_000);
    fs::write(shell.folder.path().join("map"), &bytes).unwrap();
    run("blob put map").well();
    assert!(run(&format!("blob get {} -o -", hash(&bytes))).out == bytes);
    assert!(run("backup all.tar").well().ends_with(" and 1 blob saved\n"));
    let reader = run("token create --name anna --read notes");
    // The refusal arrives long before the end of this file.
    fs::File::create(shell.folder.path().join("large")).unwrap().set_len(300_000_000).unwrap();
    for words in ["blob put", "import"] {
        let refused = format!("{words} large --token {}", reader.well().trim());
        for done in [run(&refused), shell.run(&refused)] {
            assert!(done.failed(1).ends_with(" right\n") && done.err.lines().count() == 1, "{}", done.err);
        }
    }
}

fn check_browser(front: SocketAddr, token: &str) {
    let send = |method: &str, path: &str, lines: &str, body: &str| {
        let lines = format!("origin: http://localhost\r\ncontent-type: application/json\r\n{lines}");
        Http::connect(front)
            .unwrap()
            .exchange(method, &format!("/mesh{path}"), &lines, body.as_bytes())
            .unwrap()
    };
    assert_eq!(send("GET", "", "", "").headers["location"], "/mesh/");
    assert_eq!(send("GET", "/api/v1/tokens", "", "").status, 401);
    let login = send("POST", "/api/v1/login", "", &json!({ "token": token }).to_string());
    assert!(login.headers["set-cookie"].contains("Path=/mesh/;"), "{login:?}");
    let created =
        send("POST", "/api/v1/documents/notes", &format!("authorization: Bearer {token}\r\n"), "{}");
    assert!(created.headers["location"].starts_with("/mesh/api/v1/documents/notes/"), "{created:?}");
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                   sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
    assert_eq!(send("GET", "/api/v1/ws", upgrade, "").status, 101);
}
