//! What source files and scripts may contain.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::{CORE, HTTP, PRODUCT, RUNTIME, SYNC, TIDY, all, code_below, files, is_in_word, root};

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
fn only_the_engine_folder_has_methods_of_the_engine() {
    for (name, code) in code_below(CORE) {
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
        if path.starts_with(TIDY) {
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
    let mut of_ci = Vec::new();
    files(&root().join(".ci"), "", &mut of_ci);
    for path in of_ci {
        scripts.push((path.strip_prefix(root()).unwrap().to_owned(), fs::read_to_string(&path).unwrap()));
    }
    let mut broken = Vec::new();
    for (path, text) in scripts {
        for (number, line) in text.lines().enumerate().filter(|(_, line)| pipes_into_quiet_grep(line)) {
            broken.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
        }
    }
    assert!(broken.is_empty(), "use `grep … >/dev/null`, or a variable and `<<<`: {broken:#?}");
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
    for (path, text) in all(".rs").iter().filter(|(path, _)| !path.starts_with(TIDY)) {
        for banned in ["ring::default_provider", "ClientConfig::builder()", "ServerConfig::builder()"] {
            assert!(!text.contains(banned), "{} has {banned}; see tls.rs of the runtime", path.display());
        }
    }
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
