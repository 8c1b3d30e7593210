//! Which crates and modules may use which.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::{
    CORE, HTTP, PRODUCT, RUNTIME, SYNC, all, architecture, code_below, first_cells, is_in_word, root,
};

/// Modules that only `runtime` connects. They import neither each other nor [`ABOVE`].
const PARTS: [&str; 4] = ["discovery", "transport", "store", "blobs"];
/// Modules that use the [`PARTS`].
const ABOVE: [&str; 2] = ["runtime", "node"];

/// What `http` can use of the core: pure helpers. The rest of the public API comes from the runtime.
const CORE_HELPERS: [&str; 9] = [
    "document::{NUMBER_KEY, number_after_key};",
    "document::normalize;",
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
                (Some('*'), _) => path.push("*"),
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

/// Returns the paths in a file of the core that begin with neither its own module nor one of the `allowed` names.
fn paths_outside(name: &str, code: &str, allowed: &[&str]) -> BTreeSet<String> {
    let own = name.split('/').next().unwrap();
    let is_outside =
        |path: &Vec<&str>| path.first().is_some_and(|used| *used != own && !allowed.contains(used));
    used_paths(name, code).into_iter().filter(is_outside).map(|path| path.join("::")).collect()
}

#[test]
fn paths_are_found_in_every_form_of_import() {
    for (code, outside) in [
        ("use crate::high::A;", "high::A"),
        ("use crate::{low, high};", "high"),
        ("use crate::{\n    low::{A, B},\n    high::C,\n};", "high::C"),
        ("use super::super::high::A;", "high::A"),
        ("fn f() { crate::low::g(crate::high::h()) }", "high::h"),
        ("use crate::*;", "*"),
        ("use super::A;\nuse crate::{low::B, own::C};", ""),
    ] {
        assert_eq!(Vec::from_iter(paths_outside("own/file", code, &["low"])).join(" "), outside, "{code}");
    }
}

#[test]
fn modules_of_the_core_import_only_those_listed_before_them() {
    let section = architecture("The modules of the core");
    let order: Vec<&str> = first_cells(&section).collect();
    let mut files = code_below(CORE);
    let (_, lib) = files.remove(files.iter().position(|(name, _)| name == "lib").unwrap());

    // Any module may use what `lib.rs` imports, so that must come from other crates.
    let statements = lib.split("use ").skip(1).filter_map(|rest| rest.split(';').next());
    let exported: Vec<&str> = statements.flat_map(|it| it.split(|next| !is_in_word(next))).collect();
    let mut broken = Vec::new();
    for module in &order {
        if exported.contains(module) {
            broken.push(format!("lib.rs re-exports from {module}, which hides who imports it"));
        }
        if !files.iter().any(|(name, _)| name == module) {
            broken.push(format!("{module} is listed, but does not exist"));
        }
    }
    for (name, code) in &files {
        let Some(place) = order.iter().position(|module| name.split('/').next() == Some(module)) else {
            broken.push(format!("{name}.rs belongs to no listed module"));
            continue;
        };
        let allowed = [&order[..place], &exported].concat();
        broken
            .extend(paths_outside(name, code, &allowed).iter().map(|path| format!("{name}.rs uses {path}")));
    }
    assert!(broken.is_empty(), "see docs/ARCHITECTURE.md#the-modules-of-the-core: {broken:#?}");
}

#[test]
fn imports_of_the_sync_engine_run_downward() {
    const LAYERS: [&str; 9] =
        ["engine", "topology", "replication", "session", "view", "gossip", "io", "patience", "violations"];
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
