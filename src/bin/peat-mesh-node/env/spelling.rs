//! Values of variables as people type them, and as `--env-file` passes them: with quotes, line ends and any separator.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use super::EnvReader;

const QUOTES: [[char; 2]; 6] = [['"', '"'], ['\'', '\''], ['“', '”'], ['„', '“'], ['‘', '’'], ['`', '`']];

/// Returns a value without invisible characters and one pair of quotes around it.
pub(super) fn unquoted(value: &str) -> &str {
    let is_blank =
        |character: char| character.is_whitespace() || matches!(character, '\u{feff}' | '\u{200b}');
    let value = value.trim_matches(is_blank);
    let within = |[open, close]: [char; 2]| {
        value.strip_prefix(open)?.strip_suffix(close).filter(|inner| !inner.contains(close))
    };
    QUOTES.into_iter().find_map(within).unwrap_or(value).trim_matches(is_blank)
}

impl EnvReader<'_> {
    /// Returns a value in lower case.
    pub(super) fn word(&self, variable: &str) -> Option<String> {
        self.text(variable).map(|text| text.to_lowercase())
    }

    pub(super) fn flag(&mut self, variable: &'static str, example: &'static str) -> Option<bool> {
        match self.word(variable)?.as_str() {
            "true" | "yes" | "on" | "1" => Some(true),
            "false" | "no" | "off" | "0" => Some(false),
            _ => self.parse(variable, "true or false", example),
        }
    }

    /// Returns the entries of a JSON array, or those between commas, semicolons, line ends or spaces.
    pub(super) fn list(&self, variable: &str) -> Option<Vec<String>> {
        let text = self.text(variable)?;
        if let Ok(entries) = serde_json::from_str(&text) {
            return Some(entries);
        }
        let mut entries = Vec::new();
        for part in text.split([',', ';', '\n', '\r']).map(unquoted) {
            // Spaces can be within one entry, as in `ship = 50 KB`.
            if part.matches(['=', '@']).count() == 1 {
                entries.push(part.to_owned());
            } else {
                entries.extend(part.split_whitespace().map(|word| unquoted(word).to_owned()));
            }
        }
        Some(entries)
    }

    /// Returns a list with commas between its entries.
    pub(super) fn with_commas(&self, variable: &str) -> Option<String> {
        self.list(variable).map(|entries| entries.join(","))
    }

    /// Parses a list as one value.
    pub(super) fn parse_list<T: FromStr>(
        &mut self,
        variable: &'static str,
        expected: &str,
        example: &'static str,
    ) -> Option<T> {
        self.with_commas(variable)?.parse().ok().or_else(|| self.parse(variable, expected, example))
    }

    /// Returns entries of the form `name: settings` with semicolons between them. A line with a name begins an entry, too.
    pub(super) fn with_semicolons(&self, variable: &str) -> Option<String> {
        let mut entries = String::new();
        for line in self.text(variable)?.lines() {
            let has_name = line.split_whitespace().any(|word| word.ends_with(':'))
                || line.split('=').next().is_some_and(|start| start.contains(':'));
            entries.extend([if has_name { ";" } else { " " }, line]);
        }
        Some(entries)
    }

    /// Reads an address to listen on. `port_variable` has its port.
    pub(super) fn bind(
        &mut self,
        variable: &'static str,
        port_variable: &str,
        example: &'static str,
    ) -> Option<IpAddr> {
        let text = self.word(variable)?;
        if text == "localhost" {
            return Some(Ipv4Addr::LOCALHOST.into());
        }
        if text.parse::<SocketAddr>().is_ok() {
            self.wrong(variable, format!("{text:?} has a port; set the port in {port_variable}"), example);
            return None;
        }
        text.trim_matches(['[', ']']).parse().ok().or_else(|| self.parse(variable, "an IP address", example))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn read<T>(value: &str, read: impl Fn(&mut EnvReader<'_>) -> Option<T>) -> T {
        let strings = BTreeMap::from([("X".to_owned(), value.to_owned())]);
        read(&mut EnvReader { strings: &strings, mistakes: Vec::new() }).unwrap()
    }

    #[test]
    fn lists_have_any_separator_and_quotes() {
        for value in [
            "a@h:1, b@h:2,",
            "\"a@h:1;b@h:2\"\r",
            "a@h:1 b@h:2",
            "\u{feff}a@h:1\r\nb@h:2",
            "'a@h:1','b@h:2'",
            r#"["a@h:1", "b@h:2"]"#,
        ] {
            assert_eq!(read(value, |reader| reader.list("X")), ["a@h:1", "b@h:2"], "{value:?}");
        }
        assert_eq!(
            read("a = 50 KB; b=1MB c=2MB", |reader| reader.list("X")),
            ["a = 50 KB", "b=1MB", "c=2MB"]
        );
    }

    #[test]
    fn roles_on_separate_lines_are_separate_roles() {
        let text = read("dispatch: read=a, b\r\n  write=c\r\nDomain Admins: admin", |reader| {
            reader.with_semicolons("X")
        });
        let wanted: peat_mesh::RoleRights =
            "dispatch: read=a,b write=c; Domain Admins: admin".parse().unwrap();
        assert_eq!(text.parse(), Ok(wanted));
    }

    #[test]
    fn flags_addresses_and_ports_have_their_usual_spellings() {
        let flags = ["True", "“yes”", "1", "OFF\r"].map(|value| read(value, |reader| reader.flag("X", "")));
        assert_eq!(flags, [true, true, true, false]);
        let addresses =
            ["LocalHost", "[::]"].map(|value| read(value, |reader| reader.bind("X", "", "")).to_string());
        assert_eq!(addresses, ["127.0.0.1", "::"]);
        let ports =
            ["'80'", "tcp://10.0.0.1:80"].map(|value| read(value, |reader| Some(reader.port("X", 7, ""))));
        assert_eq!(ports, [80, 7]);
    }
}
