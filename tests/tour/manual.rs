//! Reads the pages of today's manual, and those of the last release from the history of the repository.

use std::fs;
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::skip;

use crate::page::{self, Item};
use crate::{ENTRY, LEFT_OUT, TUTORIAL};

/// The commit of version 0.7.
const RELEASE: &str = "d5082d9";

/// An example of the last release that we have changed on purpose.
struct Change {
    page: &'static str,
    /// A text that the released page contains exactly once.
    released: &'static str,
    /// The text with which the example passes today.
    today: &'static str,
    /// Words from the step that tells users what to do, under "Before you upgrade" in the changelog of a later version.
    upgrade_step: &'static str,
}

/// Every other example of the last release must work as it is printed.
const CHANGES: &[Change] = &[
    Change {
        page: "docs/guides/fleet.md",
        released: "VERSION  CLOCK\n",
        today: "VERSION  CLOCK  DATA TODAY  DATA THIS MONTH\n",
        upgrade_step: "read `--output json` instead of the table",
    },
    Change {
        page: "docs/guides/backup.md",
        released: "restore monday.tar --collection contracts",
        today: "restore monday.tar --collection contracts --overwrite",
        upgrade_step: "Add `--overwrite` to a `restore` that must undo later edits",
    },
    Change {
        page: TUTORIAL,
        released: r#""by":null"#,
        today: r#""by":"command-line""#,
        upgrade_step: "expect the author `command-line` where its writes had none",
    },
];

/// The variables that all examples of the last release need today. An upgrade step must name each of them with its value.
const VARIABLES: &[(&str, &str)] = &[("PEAT_HTTP_ACCESS", "local")];

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Manual {
    Present,
    /// The manual of [`RELEASE`], with the [`CHANGES`].
    Released,
}

impl Manual {
    /// Returns the text of a file, by its path in the repository.
    pub fn read(self, path: &str) -> String {
        match self {
            Self::Present => fs::read_to_string(root().join(path)).unwrap(),
            Self::Released => {
                let text = released(path).unwrap_or_else(|| panic!("{RELEASE} has no {path}"));
                CHANGES.iter().filter(|change| change.page == path).fold(text, |text, change| {
                    assert_eq!(text.matches(change.released).count(), 1, "{path}: {}", change.released);
                    text.replace(change.released, change.today)
                })
            }
        }
    }

    /// Returns the variables that a reader has exported before the first example.
    pub fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Present => &[],
            Self::Released => VARIABLES,
        }
    }

    /// Returns the tutorial, the README, and the other pages of `docs/` in the order of the table of contents.
    pub fn pages(self) -> Vec<String> {
        let contents = self.read("docs/SUMMARY.md");
        let links = contents.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let listed = links.filter(|link| !link.starts_with("../")).map(|link| format!("docs/{link}"));
        let others =
            listed.filter(|page| page != TUTORIAL && LEFT_OUT.iter().all(|(other, _)| other != page));
        [TUTORIAL, "README.md"].map(str::to_owned).into_iter().chain(others).collect()
    }

    pub fn items(self, page: &str) -> Vec<(usize, Item)> {
        page::items(&self.read(page)).unwrap_or_else(|error| panic!("{page}:{error}"))
    }

    /// Returns the items that need only local nodes.
    pub fn local_items(self, page: &str) -> Vec<(usize, Item)> {
        self.items(page).into_iter().filter(|(_, item)| !matches!(item, Item::Listed { .. })).collect()
    }

    pub fn starts_its_nodes(self, page: &str) -> bool {
        matches!(self.local_items(page).first(), Some((_, Item::Commands(commands, _))) if commands.starts_with(ENTRY))
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn released(path: &str) -> Option<String> {
    let shown = Command::new("git")
        .arg("-C")
        .arg(root())
        .args(["show", &format!("{RELEASE}:{path}")])
        .output()
        .ok()?;
    shown.status.success().then(|| String::from_utf8(shown.stdout).unwrap())
}

/// Returns whether the released manual can be read. Otherwise, the test must be skipped.
pub fn has_release() -> bool {
    let is_there = released("README.md").is_some();
    if !is_there {
        skip(&format!("this clone lacks the history with {RELEASE}"));
    }
    is_there
}

/// Returns the sections "Before you upgrade" of the versions after 0.7, without line breaks.
fn upgrade_steps(changelog: &str) -> String {
    let (later, _) = changelog.split_once("\n## 0.7.").unwrap();
    let sections = later.split("\n## ").flat_map(|version| version.split("\n### "));
    let steps = sections.filter(|section| section.starts_with("Before you upgrade"));
    Vec::from_iter(steps.flat_map(str::split_whitespace)).join(" ")
}

#[test]
fn each_changed_example_has_its_upgrade_step_in_the_changelog() {
    let steps = upgrade_steps(&Manual::Present.read("CHANGELOG.md"));
    for Change { page, upgrade_step, .. } in CHANGES {
        assert!(
            !upgrade_step.is_empty() && steps.contains(upgrade_step),
            "{page}: no upgrade step says `{upgrade_step}`"
        );
    }
    for (name, value) in VARIABLES {
        assert!(steps.contains(&format!("`{name}={value}`")), "no upgrade step sets {name} to {value}");
    }
}

#[test]
fn only_the_steps_of_later_versions_count_as_upgrade_steps() {
    let changelog = "# Changelog\n## 0.8.0\n### Before you upgrade\nDo\nthis.\n### New\nThat.\n## 0.7.0\n### Before you upgrade\nOld.";
    assert_eq!(upgrade_steps(changelog), "Before you upgrade Do this.");
}
