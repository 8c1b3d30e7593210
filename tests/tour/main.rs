//! Runs the examples of the HTTP documentation on two nodes, and compares each answer with the printed one.
//!
//! [`page`] describes how examples are written, and [`expected`] how answers are compared.

#![cfg(feature = "node")]
#![allow(unreachable_pub, clippy::unwrap_used)]

#[path = "../common/process.rs"]
mod common;

mod expected;
mod page;
mod session;

use std::process::Command;

use expected::Versions;
use page::Item;
use session::Session;

/// A page with fewer examples is probably not understood.
const EXAMPLES_COUNT_MIN: usize = 5;

/// The pages of released versions whose examples must still work. The pages of one line run in one session.
const RELEASED: [(&str, &[&str]); 6] = [
    ("7436514", &["http.md", "events.md"]),
    ("7436514", &["queries.md"]),
    ("d925518", &["http.md", "events.md"]),
    ("d925518", &["queries.md"]),
    ("d925518", &["tables.md"]),
    ("d925518", &["lifecycle.md"]),
];

/// Runs all examples of some pages of today in their order.
fn run(pages: &[&str]) {
    let read = |page: &&str| {
        let path = format!("{}/docs/{page}", env!("CARGO_MANIFEST_DIR"));
        ((*page).to_owned(), std::fs::read_to_string(path).unwrap())
    };
    run_texts(&pages.iter().map(read).collect::<Vec<_>>(), Versions::default());
}

/// Runs all examples of some pages, which are given as name and text.
fn run_texts(pages: &[(String, String)], versions: Versions) {
    if Command::new("curl").arg("--version").output().is_err() {
        return println!("skipped: examples of the documentation, because curl is not installed");
    }
    let mut session = Session::start(versions);
    for (page, text) in pages {
        let items = page::items(text);
        assert!(items.len() >= EXAMPLES_COUNT_MIN, "docs/{page} has only {} examples", items.len());
        for (line, item) in items {
            let done = match item {
                Item::Variables(text) => session.set(&text),
                Item::Command(command, answer) => session.run(&command, &answer),
                Item::Stream(command, answer) => session.follow(&command, &answer),
                Item::Continuation(lines) => session.go_on(&lines),
                Item::Filter(filter, ids) => session.find(&filter, &ids),
                Item::Other(text) => Err(format!("this is neither a command nor the output of one:\n{text}")),
            };
            done.unwrap_or_else(|error| panic!("docs/{page}:{line}: {error}"));
        }
    }
}

#[test]
fn examples_of_the_http_api_have_the_printed_answers() {
    run(&["http.md", "events.md"]);
}

#[test]
fn examples_of_released_versions_still_work() {
    for (release, pages) in RELEASED {
        let mut texts = Vec::new();
        for page in pages {
            let page = format!("{release}:docs/{page}");
            let shown = Command::new("git").args(["-C", env!("CARGO_MANIFEST_DIR"), "show", &page]).output();
            let Some(shown) = shown.ok().filter(|shown| shown.status.success()) else {
                return println!("skipped: {page}, because this clone does not have its history");
            };
            texts.push((page, String::from_utf8(shown.stdout).unwrap()));
        }
        run_texts(&texts, Versions::released());
    }
}

#[test]
fn examples_of_filters_have_the_printed_answers() {
    run(&["queries.md"]);
}

#[test]
fn examples_of_tables_have_the_printed_answers() {
    run(&["tables.md"]);
}

#[test]
fn examples_of_expiry_have_the_printed_answers() {
    run(&["lifecycle.md"]);
}
