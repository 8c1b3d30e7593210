//! The console loads nothing from other hosts, and every file that it names exists.

use std::collections::BTreeSet;

use axum::http::{Request, StatusCode};

use super::rig::Rig;

/// Largest size of all files together, in bytes.
const CONSOLE_BYTES_MAX: usize = 300_000;

/// Returns the names of files that a file of the console loads.
fn names(text: &str) -> impl Iterator<Item = String> + '_ {
    let quoted =
        text.split(['"', '\'']).map(|word| word.strip_prefix("./").or(word.strip_prefix("/console/")));
    quoted.flatten().map(|name| name.trim_start_matches("console/").to_owned())
}

#[tokio::test]
async fn the_console_is_complete_and_small() {
    let rig = Rig::new();
    let page = rig.get("/").await;
    assert_eq!(page.status, StatusCode::OK);
    let (mut bytes, mut files) = (page.text.len(), names(&page.text).collect::<Vec<_>>());
    let mut next = 0;
    while let Some(name) = files.get(next).cloned() {
        let file = rig.get(&format!("/console/{name}")).await;
        assert_eq!(file.status, StatusCode::OK, "{name}");
        let policy = file.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
        bytes += file.text.len();
        let new: BTreeSet<_> = names(&file.text).filter(|name| !files.contains(name)).collect();
        files.extend(new);
        next += 1;
    }
    assert!(files.len() > 10 && bytes < CONSOLE_BYTES_MAX, "{} files, {bytes} bytes", files.len());
    assert_eq!(rig.get("/console/../http.rs").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn scripts_lose_their_types_and_keep_their_code_and_licenses() {
    let rig = Rig::new();
    let (sent, source) = (rig.get("/console/states.js").await.text, include_str!("../console/states.js"));
    let line_of_code =
        |text: &str| text.lines().position(|line| line.starts_with("export function clock")).unwrap();
    assert_eq!(line_of_code(&sent), line_of_code(source));
    assert!(source.contains("@typedef") && !sent.contains("@typedef"));
    assert!(rig.get("/console/preact.js").await.text.contains("MIT License"));
}

#[tokio::test]
async fn a_known_file_is_not_sent_again() {
    let rig = Rig::new();
    let etag = rig.get("/console/app.js").await.header("etag").to_owned();
    let again = rig.send(Request::builder().uri("/console/app.js").header("if-none-match", etag), "").await;
    assert_eq!((again.status, again.text.as_str()), (StatusCode::NOT_MODIFIED, ""));
}
