//! Finds variables that begin with `PEAT_` and that the program does not read. The help is the list of those that it reads.

use std::collections::BTreeSet;
use std::fmt;

use clap::Command;
use strsim::damerau_levenshtein;

const PREFIX: &str = "PEAT_";
/// Most wrong letters of a typing error.
const TYPO_LETTERS_MAX: usize = 2;

/// A variable without effect. Its value can be a secret, and is not kept.
#[derive(Debug)]
pub(crate) struct UnknownVariable {
    name: String,
    nearest: String,
}

impl UnknownVariable {
    /// Returns whether the name is almost a known one, and so hardly belongs to another program.
    pub(crate) fn is_typo(&self) -> bool {
        damerau_levenshtein(&self.name.to_uppercase(), &self.nearest) <= TYPO_LETTERS_MAX
    }
}

impl fmt::Display for UnknownVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Unknown variable {:?} has no effect; the nearest known name is {}",
            self.name, self.nearest
        )
    }
}

/// Returns the variables of this process that no help of the program names.
pub(crate) fn unknown_variables(program: &Command) -> Vec<UnknownVariable> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let known = known(program);
    std::env::vars_os().filter_map(|(name, value)| check(&known, text(name), &text(value))).collect()
}

fn check(known: &BTreeSet<String>, name: String, value: &str) -> Option<UnknownVariable> {
    // The first name in a file can have its byte order mark.
    let upper = name.trim_start_matches(['\u{feff}', ' ']).to_uppercase();
    if !upper.starts_with(PREFIX) || known.contains(&name) || is_of_service(&name, value) {
        return None;
    }
    // After typing errors come names with a missing word, such as PEAT_SECRET.
    let nearest = known.iter().min_by_key(|known| {
        let letters = damerau_levenshtein(&upper, known);
        let has_words = upper.split('_').all(|word| known.contains(word));
        (letters > TYPO_LETTERS_MAX, !has_words, letters)
    })?;
    Some(UnknownVariable { name, nearest: nearest.clone() })
}

/// Returns the variables in the help of a command and its subcommands.
fn known(command: &Command) -> BTreeSet<String> {
    let own = [
        command.get_about(),
        command.get_long_about(),
        command.get_after_help(),
        command.get_after_long_help(),
    ];
    let arguments =
        command.get_arguments().flat_map(|argument| [argument.get_help(), argument.get_long_help()]);
    let help: String =
        own.into_iter().chain(arguments).flatten().map(|text| text.to_string() + " ").collect();
    let names = help.split(|letter| !is_in_name(letter)).filter(|word| is_name(word));
    names.map(str::to_owned).chain(command.get_subcommands().flat_map(known)).collect()
}

fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

fn is_name(word: &str) -> bool {
    word.starts_with(PREFIX) && word != PREFIX && word.chars().all(is_in_name)
}

/// Returns whether Kubernetes sets this variable for a Service, such as `peat-mesh`.
fn is_of_service(name: &str, value: &str) -> bool {
    let has_port = |rest: &str| rest.starts_with(|first: char| first.is_ascii_digit());
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.split("_PORT_").skip(1).any(has_port)
        || name.ends_with("_PORT") && is_service_address(value)
}

/// Returns whether this is the value that Kubernetes gives to `<SERVICE>_PORT`.
pub(super) fn is_service_address(value: &str) -> bool {
    matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _)))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory;

    use super::*;

    fn nearest(name: &str, value: &str) -> Option<String> {
        check(&known(&crate::Arguments::command()), name.to_owned(), value).map(|unknown| unknown.nearest)
    }

    #[test]
    fn unknown_variables_get_the_nearest_name() {
        for (name, wanted) in [
            ("PEAT_HTTP_ACESS", "PEAT_HTTP_ACCESS"),
            ("peat_data_dir", "PEAT_DATA_DIR"),
            ("\u{feff}PEAT_SITE", "PEAT_SITE"),
            ("PEAT_SECRET", "PEAT_FORMATION_SECRET"),
            ("PEAT_BROKR_PORT", "PEAT_BROKER_PORT"),
        ] {
            assert_eq!(nearest(name, "1").as_deref(), Some(wanted));
        }
    }

    #[test]
    fn variables_of_services_are_not_reported() {
        for end in [
            "SERVICE_HOST",
            "SERVICE_PORT",
            "RELAY_SERVICE_PORT_HTTP",
            "PORT_8081_TCP",
            "0_PORT_11204_UDP_ADDR",
        ] {
            assert_eq!(nearest(&format!("PEAT_MESH_{end}"), "1"), None);
        }
        assert_eq!(nearest("PEAT_MESH_PORT", "tcp://10.0.0.1:8081"), None);
    }

    #[test]
    fn help_names_each_variable_in_the_source() {
        let known = known(&crate::Arguments::command());
        let sources = ["src", "crates/peat-mesh-runtime/src", "crates/peat-mesh-http/src"];
        let mut paths = sources.map(|folder| Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).to_vec();
        while let Some(path) = paths.pop() {
            if path.file_stem().is_some_and(|name| name == "tests") {
                continue;
            }
            if path.is_dir() {
                paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if path.extension().is_some_and(|end| end == "rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                for name in text.split("mod tests {").next().unwrap().split('"').filter(|text| is_name(text))
                {
                    assert!(known.contains(name), "add {name} of {} to a help text", path.display());
                }
            }
        }
    }
}
