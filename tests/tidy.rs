//! Checks the rules of this repository that Cargo and Clippy do not check.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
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

/// Modules that only `runtime` connects. They import neither each other nor [`ABOVE`].
const PARTS: [&str; 4] = ["discovery", "transport", "store", "blobs"];
/// Modules that use the [`PARTS`].
const ABOVE: [&str; 2] = ["runtime", "node"];
/// The source folder of the crate with these modules.
const RUNTIME: &str = "crates/peat-mesh-runtime/src";
/// The source folder of the HTTP API.
const HTTP: &str = "crates/peat-mesh-http/src";

/// What `http` can use of the core: pure helpers. The rest of the public API comes from the runtime.
const CORE_HELPERS: [&str; 7] = [
    "document::parse_moment;",
    "document::{parse_moment, print_moment};",
    "document::print_moment;",
    "duration;",
    "id::check_collection;",
    "id::check_prefix;",
    "limits;",
];

/// Returns whether a file imports a module of its crate, like `crate::store::X` or `crate::{store::X, Y}`.
fn imports(text: &str, module: &str) -> bool {
    text.split("crate::").skip(1).any(|path| {
        let items: Vec<&str> = match path.strip_prefix('{') {
            Some(list) => list.split('}').next().unwrap().split(',').map(str::trim).collect(),
            None => vec![path],
        };
        items.iter().any(|item| item.split(|next| !is_in_word(next)).next() == Some(module))
    })
}

#[test]
fn modules_do_not_import_across_borders() {
    let mut broken = Vec::new();
    for (path, text) in all(".rs") {
        let Ok(inside) = path.strip_prefix(RUNTIME) else { continue };
        let own = inside.to_str().unwrap().split(['/', '.']).next().unwrap();
        for module in PARTS.into_iter().chain(ABOVE) {
            if PARTS.contains(&own) && module != own && imports(&text, module) {
                broken.push(format!("{} imports {module}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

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
    "crates/peat-mesh-core/src",
    "crates/peat-mesh-document/src",
    "crates/peat-mesh-gossip/src",
    "crates/peat-mesh-schema/src",
];
/// The source folders of the other crates.
const TOOLS: [&str; 3] =
    ["crates/peat-mesh-sim/src", "crates/peat-mesh-history/src", "crates/peat-mesh-bench/src"];

/// Returns the paths that begin with `crate::` or `super::` in the code of a module, from the root of the crate.
fn used_paths<'a>(module: &'a str, code: &'a str) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    let starts = code.match_indices("crate::").chain(code.match_indices("super::"));
    for (start, _) in starts.filter(|(start, _)| !code[..*start].ends_with("::")) {
        let (mut path, mut lists): (Vec<&str>, Vec<usize>) = (module.split('/').collect(), Vec::new());
        for piece in code[start..].split_inclusive(|next| !is_in_word(next)) {
            match piece.trim_end_matches(|last| !is_in_word(last)) {
                "" => {}
                "crate" => path.clear(),
                "super" => _ = path.pop(),
                word => path.push(word),
            }
            match (piece.chars().next_back(), lists.last().copied()) {
                (Some('{'), _) => lists.push(path.len()),
                (Some(':'), _) | (Some(' ' | '\n'), Some(_)) => {}
                (end, list) => {
                    found.push(path.clone());
                    let Some(length) = list else { break };
                    path.truncate(length);
                    if end == Some('}') {
                        lists.pop();
                    }
                }
            }
        }
    }
    found
}

#[test]
fn no_two_folders_import_each_other() {
    let example = used_paths("a/b", "use super::{c::{D, E}, f};");
    assert!(example.contains(&vec!["a", "c", "E"]) && example.contains(&vec!["a", "f"]));
    // A folder includes the file of the same name. Each import is kept with one file that has it.
    let mut imports = BTreeMap::new();
    for source in PRODUCT.into_iter().chain(TOOLS) {
        let files = code_below(source);
        let lib = files.iter().find(|(name, _)| name == "lib");
        let exported = lib.map(|(name, code)| used_paths(name, code)).unwrap_or_default();
        for (name, code) in &files {
            let own: Vec<&str> = name.split('/').collect();
            for path in used_paths(name, code) {
                let path = exported
                    .iter()
                    .find(|full| full.len() > 1 && full.last() == path.first())
                    .unwrap_or(&path);
                let Some(depth) = own.iter().zip(path).position(|(own, other)| own != other) else {
                    continue;
                };
                let pair = [&own, path].map(|path| format!("{source}/{}", path[..=depth].join("/")));
                if pair.iter().all(|folder| root().join(folder).is_dir()) {
                    imports.insert(pair, format!("{source}/{name}.rs uses {}", path.join("::")));
                }
            }
        }
    }
    let mutual = imports.iter().filter(|([from, to], _)| imports.contains_key(&[to.clone(), from.clone()]));
    let broken: Vec<&String> = mutual.map(|(_, import)| import).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Public types of the library that present the core's type of the same name and meaning.
const PUBLIC_FORMS: [&str; 5] = ["Document", "Filter", "Patch", "Reconciliation", "WriteError"];

#[test]
fn type_names_have_one_meaning() {
    let mut places: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for source in PRODUCT {
        for (file, code) in code_below(source) {
            for line in code.lines().filter(|line| !line.starts_with(' ')) {
                let words = line.split(|next| !is_in_word(next));
                let mut words = words.skip_while(|word| !["struct", "enum", "trait", "type"].contains(word));
                let Some(name) = words.nth(1).filter(|name| name.starts_with(char::is_uppercase)) else {
                    continue;
                };
                // The shapes of the HTTP API have the names of its OpenAPI document, and are used as `json::Name`.
                let prefix = match source {
                    HTTP if file.starts_with("json") => "json::",
                    RUNTIME if PUBLIC_FORMS.contains(&name) => "peat_mesh::",
                    _ => "",
                };
                places.entry(format!("{prefix}{name}")).or_default().insert(format!("{source}/{file}.rs"));
            }
        }
    }
    let repeated = places.iter().filter(|(_, files)| files.len() > 1);
    let repeated: Vec<String> = repeated.map(|(name, files)| format!("{name}: {files:?}")).collect();
    assert!(repeated.is_empty(), "give these types names of their own:\n{}", repeated.join("\n"));
}

#[test]
fn only_the_store_of_blobs_uses_iroh_blobs() {
    for (path, text) in all(".rs") {
        let shown = path.display().to_string();
        if shown.starts_with(RUNTIME) && !shown.contains("/blobs/files") {
            for name in ["iroh_blobs::", "bao_tree::"] {
                assert!(!text.contains(name), "{shown} uses {name}");
            }
        }
    }
}

/// The folder of the sync engine.
const SYNC: &str = "crates/peat-mesh-core/src/sync";

#[test]
fn imports_of_the_sync_engine_run_downward() {
    const LAYERS: [&str; 8] =
        ["engine", "topology", "replication", "session", "view", "gossip", "io", "violations"];
    let depth = |module: &str| LAYERS.iter().position(|layer| *layer == module);
    let mut broken = Vec::new();
    for (name, code) in code_below(SYNC) {
        let own = depth(name.split('/').next().unwrap());
        assert!(own.is_some(), "sync/{name}.rs is in no layer");
        for path in used_paths(&format!("sync/{name}"), &code) {
            // A re-export of `sync.rs` hides its layer, so it counts as above all of them.
            if matches!(path[..], ["sync", used, ..] if depth(used) < own) {
                broken.push(format!("sync/{name}.rs uses {}", path.join("::")));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn only_the_engine_folder_has_methods_of_the_engine() {
    for (name, code) in code_below("crates/peat-mesh-core/src") {
        let is_engine = Path::new(&name).starts_with("sync/engine");
        assert!(is_engine || !code.contains("impl Engine"), "{name}.rs has methods of the engine");
    }
}

#[test]
fn one_function_changes_the_fingerprints_of_the_engine() {
    for (name, code) in code_below(SYNC) {
        let changes = ["fingerprints.set(", "fingerprints.remove("].iter().any(|call| code.contains(call));
        assert_eq!(changes, name == "engine/stored", "sync/{name}.rs");
    }
}

#[test]
fn http_and_the_program_use_the_public_api() {
    for (path, text) in all(".rs") {
        let shown = path.display().to_string();
        if shown.starts_with("src/bin") {
            for banned in ["peat_mesh::internals", "for_http"] {
                assert!(!text.contains(banned), "{shown} uses {banned}");
            }
        } else if shown.starts_with(HTTP) && !shown.contains("/tests") {
            for used in text.split("peat_mesh_core::").skip(1) {
                let is_helper = CORE_HELPERS.iter().any(|helper| used.starts_with(helper));
                assert!(is_helper, "{shown} uses peat_mesh_core::{}", used.lines().next().unwrap());
            }
        }
    }
}

/// Returns the names of the crates that the product or a tool depends on in this manifest.
fn dependencies(manifest: &str) -> Vec<&str> {
    let tables = manifest.split("\n[").filter_map(|table| table.split_once("]\n"));
    let tables = tables.filter(|(name, _)| {
        name.ends_with("dependencies")
            && !name.ends_with("dev-dependencies")
            && !name.starts_with("workspace")
    });
    tables.flat_map(|(_, lines)| lines.lines().filter_map(|line| line.split([' ', '.']).next())).collect()
}

#[test]
fn only_the_crate_of_documents_depends_on_automerge() {
    let mut manifests = all("Cargo.toml");
    manifests.retain(|(_, manifest)| dependencies(manifest).contains(&"automerge"));
    let paths: Vec<&PathBuf> = manifests.iter().map(|(path, _)| path).collect();
    assert_eq!(paths, [Path::new("crates/peat-mesh-document/Cargo.toml")]);
}

#[test]
fn core_and_documents_use_no_runtime_sockets_files_or_clock() {
    const CRATES: [&str; 2] = ["crates/peat-mesh-core", "crates/peat-mesh-document"];
    for folder in CRATES {
        let manifest = fs::read_to_string(root().join(folder).join("Cargo.toml")).unwrap();
        for name in ["tokio", "iroh", "redb", "axum", "mdns"] {
            assert!(!manifest.contains(name), "{folder}/Cargo.toml names {name}");
        }
    }
    for (path, text) in all(".rs").iter().filter(|(path, _)| CRATES.iter().any(|it| path.starts_with(it))) {
        let is_test = path.to_string_lossy().contains("tests");
        for banned in
            ["std::fs", "std::net::Tcp", "std::net::Udp", "SystemTime::now", "Instant::now", "thread::spawn"]
        {
            assert!(is_test || !text.contains(banned), "{} uses {banned}", path.display());
        }
    }
}

#[test]
fn rust_files_have_at_most_600_lines() {
    const LINES_MAX: usize = 600;
    let long: Vec<String> = all(".rs")
        .iter()
        .map(|(path, text)| (path, text.lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .map(|(path, lines)| format!("{} has {lines} lines", path.display()))
        .collect();
    assert!(long.is_empty(), "split these files: {long:#?}");
}

#[test]
fn code_has_no_unbounded_channels() {
    for (path, text) in all(".rs") {
        if path.ends_with("tests/tidy.rs") {
            continue;
        }
        for banned in ["unbounded_channel", "mpsc::unbounded"] {
            assert!(!text.contains(banned), "{} has {banned}", path.display());
        }
    }
}

/// Whether a line of a shell script pipes into `grep -q`.
fn pipes_into_quiet_grep(line: &str) -> bool {
    let is_quiet = |word: &str| {
        word == "--quiet" || word.starts_with('-') && !word.starts_with("--") && word.contains('q')
    };
    let line = line.replace("||", ";");
    let mut commands = line.split('|').skip(1).map(str::split_whitespace);
    commands.any(|mut words| words.next() == Some("grep") && words.any(is_quiet))
}

#[test]
fn no_script_pipes_into_quiet_grep() {
    // `grep -q` ends at the first match. The command before it can get SIGPIPE then, and with `pipefail` the pipe fails
    // although the text was found.
    assert!(pipes_into_quiet_grep("echo x | grep -Fq x") && !pipes_into_quiet_grep("true || grep -q x file"));
    let mut scripts = [all(".sh"), all("run"), all(".md"), all(".yaml")].concat();
    for path in [".ci/common", ".ci/release", ".ci/run", ".ci/steps"] {
        scripts.push((path.into(), fs::read_to_string(root().join(path)).unwrap()));
    }
    let mut broken = Vec::new();
    for (path, text) in scripts {
        for (number, line) in text.lines().enumerate().filter(|(_, line)| pipes_into_quiet_grep(line)) {
            broken.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
        }
    }
    assert!(broken.is_empty(), "use `grep … >/dev/null`, or a variable and `<<<`: {broken:#?}");
}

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
fn each_page_is_in_the_table_of_contents_and_in_the_readme() {
    let contents = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    let (_, table) = readme.split_once("\n## Manual\n").unwrap();
    let mut broken = Vec::new();
    for (path, _) in all(".md").iter().filter(|(path, _)| !path.ends_with("SUMMARY.md")) {
        let Ok(page) = path.strip_prefix("docs") else { continue };
        let count = links(&contents).filter(|link| Path::new(link) == page).count();
        if count != 1 {
            broken.push(format!("docs/SUMMARY.md lists {} {count} times", page.display()));
        }
        // The decisions have a list of their own.
        if !page.starts_with("internals/adr") && !links(table).any(|link| Path::new(link) == path) {
            broken.push(format!("the table in README.md lacks {}", path.display()));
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
    found
        .retain(|path| !path.ends_with("tests/tidy.rs") && !path.starts_with(root().join("clients/js/dist")));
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
    let page = fs::read_to_string(root().join("docs/ARCHITECTURE.md")).unwrap();
    let section = page.split("\n## ").find(|it| it.starts_with("Other names for the parts")).unwrap();
    let is_type = |name: &&str| name.starts_with(char::is_uppercase);
    let names = section.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    let names: BTreeSet<&str> = names.filter(is_type).collect();

    let files = code_below(RUNTIME);
    let lines = files.iter().flat_map(|(_, code)| code.lines()).filter(|line| line.contains("#[doc(alias"));
    let aliases = lines.flat_map(|line| line.split('"').skip(1).step_by(2)).filter(is_type);
    // `PeatMesh` is a type, so a search finds it without an alias.
    assert_eq!(names, aliases.chain(["PeatMesh"]).collect());

    for code in section.split('`').skip(1).step_by(2) {
        if let Some((name @ ("core" | "http" | "runtime"), path)) = code.split_once('/') {
            assert!(root().join(format!("crates/peat-mesh-{name}/src/{path}")).exists(), "{code} is missing");
        }
    }
}

#[test]
fn rust_on_the_kubernetes_page_is_part_of_the_compiled_example() {
    let page = fs::read_to_string(root().join("docs/kubernetes.md")).unwrap();
    let shown = page.split("```").find_map(|block| block.strip_prefix("rust\n")).unwrap();
    let example = fs::read_to_string(root().join("examples/kubernetes.rs")).unwrap();
    assert!(example.replace("\n    ", "\n").contains(shown), "examples/kubernetes.rs lacks:\n{shown}");
}

#[test]
fn only_one_tls_provider_can_be_compiled_in() {
    // The lock file has no optional dependencies that no feature enables, so this check covers every set of features.
    // With two providers, the first use of TLS panics.
    let lock = fs::read_to_string(root().join("Cargo.lock")).unwrap();
    for name in ["aws-lc-rs", "aws-lc-sys", "openssl", "openssl-sys", "native-tls"] {
        assert!(!lock.contains(&format!("\nname = \"{name}\"\n")), "Cargo.lock has {name} and ring");
    }
    assert!(lock.contains("\nname = \"ring\"\n"));
}

#[test]
fn code_calls_nothing_that_newer_rustls_deprecates() {
    // `cargo install` ignores the lock file, and shows these warnings.
    for (path, text) in all(".rs").iter().filter(|(path, _)| !path.ends_with("tests/tidy.rs")) {
        for banned in ["ring::default_provider", "ClientConfig::builder()", "ServerConfig::builder()"] {
            assert!(!text.contains(banned), "{} has {banned}; see tls.rs of the runtime", path.display());
        }
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

#[test]
fn only_ci_names_the_folder_beside_the_clone() {
    // In two parts, so that this file does not name it.
    let folder = concat!("../", "shared");
    let mut found = Vec::new();
    files(root(), "", &mut found);
    found.retain(|path| fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(folder)));
    assert!(found.is_empty(), "a clone must work without {folder}: {found:#?}");
}
