//! The links of the manual, and the files and names that it mentions.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::{RUNTIME, TIDY, all, architecture, code_below, files, first_cells, is_in_word, root};

fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(page).unwrap().to_lowercase();
    let mut headings =
        text.lines().filter(|line| line.starts_with('#')).filter_map(|line| line.split_once(' '));
    headings.any(|(_, title)| title.replace(' ', "-").replace(|c| !is_in_word(c) && c != '-', "") == anchor)
}

/// Returns the targets of the links in a text of Markdown.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

#[test]
fn links_between_documents_have_targets() {
    let mut broken = Vec::new();
    for (path, text) in all(".md") {
        for link in links(&text) {
            let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
            let is_local = !target.contains("://") && !target.starts_with("mailto:");
            let file =
                root().join(if target.is_empty() { path.clone() } else { path.with_file_name(target) });
            if is_local && !(file.exists() && (anchor.is_empty() || has_heading(&file, anchor))) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn each_page_is_in_the_table_of_contents() {
    let contents = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let mut broken = Vec::new();
    for (path, _) in all(".md").iter().filter(|(path, _)| !path.ends_with("SUMMARY.md")) {
        let Ok(page) = path.strip_prefix("docs") else { continue };
        let count = links(&contents).filter(|link| Path::new(link) == page).count();
        if count != 1 {
            broken.push(format!("docs/SUMMARY.md lists {} {count} times", page.display()));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Returns each `docs/….md` of a text outside URLs, with its anchor, which may be empty.
fn named_pages(text: &str) -> Vec<(&str, &str)> {
    let words = text.split(|letter| !is_in_word(letter) && !"/.-#".contains(letter));
    let paths =
        words.filter(|word| !word.starts_with("//")).filter_map(|word| word.get(word.find("docs/")?..));
    let paths = paths.map(|path| path.trim_end_matches('.'));
    let pages = paths.map(|path| path.split_once('#').unwrap_or((path, "")));
    pages.filter(|(page, _)| page.ends_with(".md")).collect()
}

#[test]
fn pages_that_code_and_messages_name_exist() {
    let example = named_pages("See docs/a.md. Or `../docs/b/c.md#d-e`, not https://example.org/docs/f.md");
    assert_eq!(example, [("docs/a.md", ""), ("docs/b/c.md", "d-e")]);
    let mut found = Vec::new();
    for folder in ["", ".ci", ".config", ".github"] {
        files(&root().join(folder), "", &mut found);
    }
    // A build of the npm package can be older than its source.
    found.retain(|path| {
        !path.starts_with(root().join(TIDY)) && !path.starts_with(root().join("clients/js/dist"))
    });
    let mut broken = Vec::new();
    for path in found {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        for (page, anchor) in text.lines().filter(|line| line.contains("docs/")).flat_map(named_pages) {
            let file = root().join(page);
            if !(file.exists() && (anchor.is_empty() || has_heading(&file, anchor))) {
                broken.push(format!("{}: {page} {anchor}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn table_of_other_names_matches_aliases_and_files() {
    let section = architecture("Other names for the parts");
    let is_type = |name: &&str| name.starts_with(char::is_uppercase);
    let names: BTreeSet<&str> = first_cells(&section).filter(is_type).collect();

    let files = code_below(RUNTIME);
    let lines = files.iter().flat_map(|(_, code)| code.lines()).filter(|line| line.contains("#[doc(alias"));
    let aliases = lines.flat_map(|line| line.split('"').skip(1).step_by(2)).filter(is_type);
    // `PeatMesh` is a type, so a search finds it without an alias.
    assert_eq!(names, aliases.chain(["PeatMesh"]).collect());

    for code in section.split('`').skip(1).step_by(2) {
        assert!(in_crate(code).is_none_or(|path| path.exists()), "{code} is missing");
    }
}

/// Resolves a path that begins with the short name of a crate, such as `core/wire.rs`.
fn in_crate(short: &str) -> Option<PathBuf> {
    let (name, path) =
        short.split_once('/').filter(|(name, _)| ["core", "http", "runtime"].contains(name))?;
    Some(root().join(format!("crates/peat-mesh-{name}/src/{path}")))
}

#[test]
fn files_and_functions_in_the_walk_through_exist() {
    let text = architecture("Overview") + &architecture("The modules of the core");
    // Without the diagram, prose and code alternate.
    let text: String = text.split("```").step_by(2).collect();
    let pieces: Vec<&str> = text.split('`').collect();
    let mut broken = Vec::new();
    for (at, short) in pieces.iter().enumerate().skip(1).step_by(2) {
        if !short.ends_with(".rs") && !short.ends_with('/') {
            continue;
        }
        let path = in_crate(short).unwrap_or_else(|| root().join(short));
        if !path.exists() {
            broken.push(format!("{short} is missing"));
        } else if at > 1 && pieces[at - 1].trim() == "in" {
            let name = pieces[at - 2].rsplit("::").next().unwrap();
            let code = fs::read_to_string(path).unwrap();
            let words: Vec<&str> = code.split(|next| !is_in_word(next)).collect();
            if !words.windows(2).any(|pair| ["fn", "struct"].contains(&pair[0]) && pair[1] == name) {
                broken.push(format!("{short} does not define {name}"));
            }
        }
    }
    assert!(broken.is_empty(), "update docs/ARCHITECTURE.md: {broken:#?}");
}

#[test]
fn rust_in_the_tutorial_is_part_of_a_compiled_example() {
    let unindented = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let mut paths = Vec::new();
    files(&root().join("examples"), ".rs", &mut paths);
    let examples: String = paths.iter().map(|path| unindented(&fs::read_to_string(path).unwrap())).collect();
    let page = fs::read_to_string(root().join("docs/guides/rust.md")).unwrap();
    let blocks: Vec<&str> = page.split("```").filter_map(|block| block.strip_prefix("rust\n")).collect();
    assert!(!blocks.is_empty());
    for shown in blocks {
        assert!(examples.contains(&unindented(shown)), "no program in examples/ contains:\n{shown}");
    }
}
