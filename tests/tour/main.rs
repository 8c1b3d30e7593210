//! Pastes the examples of the manual into a shell, and compares each answer with the printed one. Only ports and the home folder differ
//! from those of a reader.
//!
//! [`page`] describes how examples are written, and [`expected`] how answers are compared.

#![cfg(feature = "node")]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod expected;
mod page;
mod released;
mod session;
mod shell;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{TestRun, skip};

use expected::Versions;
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

/// The pages of released versions whose examples must still work. The pages of one line run in one session.
const RELEASED: [(&str, &[&str]); 27] = [
    ("7436514", &["http.md", "events.md"]),
    ("7436514", &["queries.md"]),
    ("d925518", &["http.md", "events.md"]),
    ("d925518", &["queries.md"]),
    ("d925518", &["tables.md"]),
    ("d925518", &["lifecycle.md"]),
    ("89ddaa7", &["http.md", "events.md"]),
    ("89ddaa7", &["queries.md"]),
    ("89ddaa7", &["tables.md", "lifecycle.md"]),
    ("89ddaa7", &["fleet.md"]),
    ("277f507", &["reference/http.md", "reference/events.md"]),
    ("277f507", &["reference/queries.md", "reference/tables.md", "reference/lifecycle.md"]),
    ("277f507", &["guides/fleet.md", "reference/fleet.md"]),
    ("277f507", &["guides/modeling.md", "guides/deleting.md", "reference/blobs.md"]),
    ("f36768d", &["reference/http.md", "reference/events.md"]),
    ("f36768d", &["reference/queries.md", "reference/blobs.md"]),
    ("f36768d", &["guides/fleet.md", "reference/fleet.md"]),
    ("f36768d", &["guides/run-a-fleet.md"]),
    ("94a8ccb", &["reference/queries.md", "reference/blobs.md"]),
    ("94a8ccb", &["guides/modeling.md", "guides/deleting.md", "guides/sensor-data.md"]),
    (
        "94a8ccb",
        &["reference/http.md", "reference/events.md", "reference/tables.md", "reference/lifecycle.md"],
    ),
    ("94a8ccb", &["guides/access.md", "guides/devices.md", "guides/backup.md"]),
    ("94a8ccb", &["guides/fleet.md", "guides/run-a-fleet.md"]),
    ("94a8ccb", &["guides/fleet.md", "guides/python.md", "reference/fleet.md"]),
    (
        "94a8ccb",
        &["guides/monitoring.md", "guides/networks.md", "reference/apply.md", "reference/deleting.md"],
    ),
    ("94a8ccb", &["reference/follow.md", "reference/schemas.md", "reference/sizing.md"]),
    ("94a8ccb", &["guides/two-nodes.md", "reference/troubleshooting.md"]),
];

/// A released page with fewer examples is probably not understood.
const EXAMPLES_COUNT_MIN: usize = 4;
/// The release of which all pages run, including those with a single example.
const WITH_SHORT_PAGES: &str = "94a8ccb";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the tutorial, the README, and the other pages of `docs/` in the order of the table of contents.
fn pages() -> Vec<String> {
    let contents = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let links = contents.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let listed = links.filter(|link| !link.starts_with("../")).map(|link| format!("docs/{link}"));
    let others = listed.filter(|page| page != TUTORIAL && LEFT_OUT.iter().all(|(other, _)| other != page));
    [TUTORIAL, "README.md"].map(str::to_owned).into_iter().chain(others).collect()
}

fn items(page: &str) -> Vec<(usize, Item)> {
    page::items(&fs::read_to_string(root().join(page)).unwrap())
        .unwrap_or_else(|error| panic!("{page}:{error}"))
}

fn check(session: &mut Session, page: &str, items: &[(usize, Item)]) {
    for (line, item) in items {
        session.check(item).unwrap_or_else(|error| panic!("{page}:{line}: {error}"));
    }
}

/// Returns a session without nodes, or `None` if a tool is missing.
fn open() -> Option<Session> {
    for tool in ["bash", "curl", "jq", "python3"] {
        if Command::new(tool).arg("--version").output().is_err() {
            skip(&format!("{tool} is not installed, which the examples of the manual need"));
            return None;
        }
    }
    Some(Session::new())
}

/// Returns a session in which the two nodes are ready, or `None` if a tool is missing.
fn start() -> Option<Session> {
    let mut session = open()?;
    check(&mut session, TUTORIAL, &local_items(TUTORIAL)[..1]);
    Some(session)
}

fn local_items(page: &str) -> Vec<(usize, Item)> {
    items(page).into_iter().filter(|(_, item)| !matches!(item, Item::Listed { .. })).collect()
}

fn starts_its_nodes(page: &str) -> bool {
    matches!(local_items(page).first(), Some((_, Item::Commands(commands, _))) if commands.starts_with(ENTRY))
}

fn is_continuation(page: &str) -> bool {
    CONTINUED.iter().any(|(later, _)| *later == page)
}

/// Runs the examples of a page and of those that continue it, without the start of the nodes.
fn read(session: &mut Session, page: &str) {
    session.versions = Versions::default();
    check(session, page, &local_items(page)[usize::from(page == TUTORIAL)..]);
    for (later, _) in CONTINUED.iter().filter(|(_, first)| *first == page) {
        read(session, later);
    }
}

#[test]
#[ignore = "extended: needs curl, jq and Python"]
fn examples_of_each_page_work_on_new_nodes() {
    let mut pages = pages();
    // The tutorial is the first page of the next test.
    pages.retain(|page| page != TUTORIAL && !local_items(page).is_empty());
    if let Ok(wanted) = std::env::var("PAGE") {
        pages.retain(|page| *page == wanted);
        assert!(!pages.is_empty(), "{wanted} has no examples for this test");
    }
    let read_alone = |page: &String| {
        let Some(mut session) = (if starts_its_nodes(page) { open() } else { start() }) else { return };
        check(&mut session, page, &local_items(page));
    };
    // A session mostly waits for its nodes to start.
    std::thread::scope(|scope| {
        for half in pages.chunks(pages.len().div_ceil(2)) {
            scope.spawn(move || half.iter().for_each(|page| TestRun::named(page, || read_alone(page))));
        }
    });
}

#[test]
#[ignore = "extended: needs curl, jq and Python"]
fn examples_of_all_pages_work_one_after_the_other() {
    let Some(mut session) = start() else { return };
    for page in pages().iter().filter(|page| !is_continuation(page)) {
        read(&mut session, page);
    }
}

#[test]
fn each_guide_with_examples_starts_its_own_nodes() {
    let mut pages = pages();
    pages.retain(|page| page.starts_with("docs/guides/") && page != TUTORIAL);
    pages.retain(|page| !local_items(page).is_empty() && !starts_its_nodes(page));
    assert!(pages.is_empty(), "begin the examples of these pages with `{ENTRY}`: {pages:#?}");
}

#[test]
fn examples_that_need_more_than_local_nodes_parse_and_are_listed() {
    let mut lines: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for page in pages() {
        for (line, item) in items(&page) {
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

#[test]
#[ignore = "extended: needs curl, jq and Python"]
fn examples_of_released_versions_still_work() {
    for (release, pages) in RELEASED {
        let Some(mut session) = start() else { return };
        session.versions = Versions::released();
        for page in pages {
            let page = format!("{release}:docs/{page}");
            let shown = Command::new("git").arg("-C").arg(root()).args(["show", &page]).output();
            let Some(shown) = shown.ok().filter(|shown| shown.status.success()) else {
                return skip(&format!("this clone lacks the history with {page}"));
            };
            let text = String::from_utf8(shown.stdout).unwrap();
            let items = released::items(release, &text);
            let blocks_count = text.matches("\n```sh\n").count();
            let count_min = if release == WITH_SHORT_PAGES { 1 } else { EXAMPLES_COUNT_MIN };
            let expected_count = blocks_count.max(count_min);
            assert!(items.len() >= expected_count, "{page} has only {} examples", items.len());
            // The session has already started the nodes of the tutorial.
            check(&mut session, &page, &items[usize::from(page.ends_with(TUTORIAL))..]);
        }
    }
}
