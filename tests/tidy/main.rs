//! Checks the rules of this repository that Cargo and Clippy do not check.

#![allow(clippy::unwrap_used)]

mod code;
mod docs;
mod imports;

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn files(under: &Path, ending: &str, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(under).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && name != "node_modules" && !name.starts_with('.') {
            files(&path, ending, found);
        } else if name.ends_with(ending) {
            found.push(path);
        }
    }
}

fn all(ending: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    files(root(), ending, &mut found);
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        (path.strip_prefix(root()).unwrap().to_owned(), text)
    };
    found.into_iter().map(read).collect()
}

/// The source folder of the runtime.
const RUNTIME: &str = "crates/peat-mesh-runtime/src";
/// The source folder of the HTTP API.
const HTTP: &str = "crates/peat-mesh-http/src";

/// Returns the files below a folder without tests and comments, each with its path in this folder and without `.rs`.
fn code_below(folder: &str) -> Vec<(String, String)> {
    let code = |(path, text): (PathBuf, String)| {
        let name = path.strip_prefix(folder).ok()?.with_extension("").display().to_string();
        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let lines: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        let is_helper = folder == RUNTIME && (name == "store/disk" || name.starts_with("rig"));
        let is_test = name.contains("tests") || is_helper;
        (!is_test).then(|| (name, lines.join("\n")))
    };
    all(".rs").into_iter().filter_map(code).collect()
}

/// The source folders of the crates that make up a node.
const PRODUCT: [&str; 7] = [
    HTTP,
    RUNTIME,
    "src/bin/peat-mesh-node",
    CORE,
    "crates/peat-mesh-document/src",
    "crates/peat-mesh-gossip/src",
    "crates/peat-mesh-schema/src",
];
/// The folder of these checks, which have to spell out what they forbid.
const TIDY: &str = "tests/tidy";
/// The source folder of the core.
const CORE: &str = "crates/peat-mesh-core/src";
/// The folder of the sync engine.
const SYNC: &str = "crates/peat-mesh-core/src/sync";

/// Returns the section of `docs/ARCHITECTURE.md` whose heading begins with `title`, including its subsections.
fn architecture(title: &str) -> String {
    let page = fs::read_to_string(root().join("docs/ARCHITECTURE.md")).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with(title));
    section.unwrap_or_else(|| panic!("docs/ARCHITECTURE.md has no section {title:?}")).to_owned()
}

/// Returns the code at the start of each table row in a text of Markdown.
fn first_cells(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next())
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}
