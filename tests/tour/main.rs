//! Pastes the examples of the manual into a shell, and compares each answer with the printed one. Only ports and the home folder differ
//! from those of a reader.
//!
//! [`page`] describes how examples are written, and [`expected`] how answers are compared.

#![cfg(feature = "node")]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod expected;
mod manual;
mod page;
mod session;
mod shell;

use std::collections::BTreeMap;
use std::process::Command;

use peat_mesh_testing::{TestRun, skip};

use expected::Versions;
use manual::Manual::{self, Present, Released};
use page::Item;
use session::Session;

/// The first block of this page starts the nodes for all pages.
const TUTORIAL: &str = "docs/guides/two-nodes.md";

/// The command with which every other page begins, so that a reader can come from a search.
const ENTRY: &str = "source examples/tutorial.sh";

/// Pages that use the trucks of another one. In one shell, they run directly after it, wherever the table of contents has them.
const CONTINUED: [(&str, &str); 2] =
    [("docs/guides/python.md", "docs/guides/fleet.md"), ("docs/reference/fleet.md", "docs/guides/fleet.md")];

/// Pages without examples for this test, with the reason.
const LEFT_OUT: [(&str, &str); 2] = [
    ("docs/guides/phones.md", "needs npm; clients/js/test/run runs it"),
    ("docs/reference/commands.md", "is generated from the definitions of the commands"),
];

/// What an example can need besides local nodes.
const NEEDS: [&str; 8] = ["cargo", "npm", "docker", "kubernetes", "root", "machines", "postgresql", "nats"];

fn check(session: &mut Session, page: &str, items: &[(usize, Item)]) {
    for (line, item) in items {
        session.check(item).unwrap_or_else(|error| panic!("{page}:{line}: {error}"));
    }
}

/// Returns a session without nodes, or `None` if a tool is missing.
fn open(manual: Manual) -> Option<Session> {
    for tool in ["bash", "curl", "jq", "python3"] {
        if Command::new(tool).arg("--version").output().is_err() {
            skip(&format!("{tool} is not installed, which the examples of the manual need"));
            return None;
        }
    }
    Some(Session::new(manual))
}

/// Returns a session in which the two nodes are ready, or `None` if a tool is missing.
fn start(manual: Manual) -> Option<Session> {
    let mut session = open(manual)?;
    check(&mut session, TUTORIAL, &manual.local_items(TUTORIAL)[..1]);
    Some(session)
}

fn is_continuation(page: &str) -> bool {
    CONTINUED.iter().any(|(later, _)| *later == page)
}

/// Runs the examples of a page and of those that continue it, without the start of the nodes.
fn read(session: &mut Session, page: &str) {
    session.versions = Versions::default();
    check(session, page, &Present.local_items(page)[usize::from(page == TUTORIAL)..]);
    for (later, _) in CONTINUED.iter().filter(|(_, first)| *first == page) {
        read(session, later);
    }
}

/// Runs the examples of each page on new nodes.
fn read_each_page(manual: Manual) {
    let mut pages = manual.pages();
    // Today's tutorial is the first page of the test with all pages.
    pages.retain(|page| (page != TUTORIAL || manual == Released) && !manual.local_items(page).is_empty());
    if let Ok(wanted) = std::env::var("PAGE") {
        pages.retain(|page| *page == wanted);
        assert!(!pages.is_empty(), "{wanted} has no examples for this test");
    }
    let read_alone = |page: &String| {
        let is_complete = page == TUTORIAL || manual.starts_its_nodes(page);
        let Some(mut session) = (if is_complete { open(manual) } else { start(manual) }) else { return };
        if manual == Released {
            session.versions = Versions::released();
        }
        check(&mut session, page, &manual.local_items(page));
    };
    // A session mostly waits for its nodes to start.
    std::thread::scope(|scope| {
        for half in pages.chunks(pages.len().div_ceil(2)) {
            scope.spawn(move || {
                half.iter()
                    .for_each(|page| TestRun::named(&format!("{manual:?}-{page}"), || read_alone(page)))
            });
        }
    });
}

#[test]
#[ignore = "extended: needs curl, jq and Python"]
fn examples_of_each_page_work_on_new_nodes() {
    read_each_page(Present);
}

#[test]
#[ignore = "extended: needs curl, jq and Python"]
fn examples_of_the_last_release_still_work() {
    if manual::has_release() {
        read_each_page(Released);
    }
}

#[test]
#[ignore = "extended: needs curl, jq and Python"]
fn examples_of_all_pages_work_one_after_the_other() {
    let Some(mut session) = start(Present) else { return };
    for page in Present.pages().iter().filter(|page| !is_continuation(page)) {
        read(&mut session, page);
    }
}

#[test]
fn each_guide_with_examples_starts_its_own_nodes() {
    let mut pages = Present.pages();
    pages.retain(|page| page.starts_with("docs/guides/") && page != TUTORIAL);
    pages.retain(|page| !Present.local_items(page).is_empty() && !Present.starts_its_nodes(page));
    assert!(pages.is_empty(), "begin the examples of these pages with `{ENTRY}`: {pages:#?}");
}

#[test]
fn examples_that_need_more_than_local_nodes_parse_and_are_listed() {
    let mut lines: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for page in Present.pages() {
        for (line, item) in Present.items(&page) {
            let Item::Listed { needs, commands } = item else { continue };
            assert!(NEEDS.contains(&needs.as_str()), "{page}:{line}: {needs} is not one of {NEEDS:?}");
            let parsed = Command::new("bash").args(["-n", "-c", &commands]).output().unwrap();
            assert!(parsed.status.success(), "{page}:{line}: {}", String::from_utf8_lossy(&parsed.stderr));
            lines.entry(needs).or_default().push(format!("{page}:{line}"));
        }
    }
    let listed =
        lines.iter().map(|(needs, lines)| format!("examples that need {needs}: {}", lines.join(" ")));
    let left_out = LEFT_OUT.iter().map(|(page, reason)| format!("examples of {page}, which {reason}"));
    listed.chain(left_out).for_each(|reason| skip(&reason));
}
