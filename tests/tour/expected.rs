//! Compares an output with the printed one.
//!
//! - White space does not count.
//! - `…` stands for any text, also for none.
//! - 16 hex digits are a version, and a cursor if a number follows. The first time, they stand for any version, and after that
//!   always for the same one.
//! - JSON objects can have more fields than those of a released version.

/// Versions in the documentation, each with the one that a node has returned instead.
#[derive(Default)]
pub struct Versions {
    known: Vec<(String, String)>,
    /// Whether a released version has printed the outputs, so that objects can have new fields.
    are_released: bool,
}

impl Versions {
    /// For outputs that a released version has printed.
    pub fn released() -> Self {
        Self { are_released: true, ..Self::default() }
    }

    /// Puts the real versions into a command of a released page. Today's commands keep versions in variables, as a reader must.
    pub fn fill(&self, command: &str) -> String {
        if !self.are_released {
            return command.to_owned();
        }
        let mut versions: Vec<_> = self.known.iter().collect();
        // A cursor can begin with another one.
        versions.sort_by_key(|(printed, _)| std::cmp::Reverse(printed.len()));
        versions
            .into_iter()
            .fold(command.to_owned(), |command, (printed, real)| command.replace(printed, real))
    }

    /// Returns whether an output is the printed one. If it is, remembers new versions.
    pub fn matches(&mut self, printed: &str, output: &str) -> bool {
        let known = self.known.len();
        let compact = |text: &str| text.split_whitespace().collect::<String>();
        let matches = self.rest_matches(&compact(printed), &compact(output), ' ');
        if !matches {
            self.known.truncate(known);
        }
        matches
    }

    fn rest_matches(&mut self, mut printed: &str, mut output: &str, mut before: char) -> bool {
        while let Some(next) = printed.chars().next() {
            if next == '…' {
                let (rest, known) = (&printed[next.len_utf8()..], self.known.len());
                let ends = output.char_indices().map(|(at, _)| at).chain([output.len()]);
                return ends.into_iter().any(|end| {
                    self.known.truncate(known);
                    self.rest_matches(rest, &output[end..], ' ')
                });
            }
            if let (false, Some(name), Some(real)) =
                (before.is_ascii_alphanumeric(), version(printed), version(output))
            {
                match self.known.iter().find(|(known, other)| known == name || other == real) {
                    Some((known, other)) if known != name || other != real => return false,
                    Some(_) => {}
                    None => self.known.push((name.to_owned(), real.to_owned())),
                }
                (printed, output, before) = (&printed[name.len()..], &output[real.len()..], '0');
                continue;
            }
            if self.are_released
                && let Some(bytes) = new_field(printed, output, before)
            {
                output = &output[bytes..];
                continue;
            }
            let Some(rest) = output.strip_prefix(next) else { return false };
            (printed, output, before) = (&printed[next.len_utf8()..], rest, next);
        }
        output.is_empty()
    }
}

/// Returns the version or the cursor at the start of a text.
fn version(text: &str) -> Option<&str> {
    let count = |from: usize, is_part: fn(u8) -> bool| {
        text.as_bytes()[from..].iter().take_while(|byte| is_part(**byte)).count()
    };
    if count(0, |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) != 16
        || count(16, |byte| byte.is_ascii_alphanumeric()) > 0
    {
        return None;
    }
    let digits = if text[16..].starts_with('-') { count(17, |byte| byte.is_ascii_digit()) } else { 0 };
    Some(&text[..if digits > 0 { 17 + digits } else { 16 }])
}

/// Returns the length of a field that only the output has here, with its comma.
fn new_field(printed: &str, output: &str, before: char) -> Option<usize> {
    let (printed_key, key) = (key(printed), key(output.strip_prefix(',').unwrap_or(output)));
    let is_last = printed.starts_with('}');
    match output.chars().next()? {
        ',' if is_last => Some(1 + field_bytes(&output[1..], key?)),
        '"' if is_last && before == '{' => Some(field_bytes(output, key?)),
        '"' if matches!(before, '{' | ',') && printed_key.is_some() && printed_key != key => {
            let bytes = field_bytes(output, key?);
            output[bytes..].starts_with(',').then_some(bytes + 1)
        }
        _ => None,
    }
}

/// Returns the key of a JSON object with which a text begins.
fn key(text: &str) -> Option<&str> {
    let (key, rest) = text.strip_prefix('"')?.split_once('"')?;
    rest.starts_with(':').then_some(key)
}

/// Returns the length of a key and its value.
fn field_bytes(text: &str, key: &str) -> usize {
    let value = &text[key.len() + 3..];
    let (mut depth, mut is_text, mut is_escaped) = (0, false, false);
    let end = value.char_indices().find(|(_, next)| {
        match next {
            _ if std::mem::take(&mut is_escaped) => {}
            '\\' => is_escaped = true,
            '"' => is_text = !is_text,
            _ if is_text => {}
            ',' | '}' | ']' if depth == 0 => return true,
            '{' | '[' => depth += 1,
            '}' | ']' => depth -= 1,
            _ => {}
        }
        false
    });
    key.len() + 3 + end.map_or(value.len(), |(at, _)| at)
}

#[test]
fn objects_can_have_new_fields() {
    let mut versions = Versions::released();
    let printed = r#"{"a":1,"b":[{}, {"c":"…"}],"d":{"e":2}}"#;
    let new = r#"{"0":",}","a":1,"b":[{"x":[1,{"y":2}]},{"c":"z","x":0}],"n":{"a":1},"d":{"e":2,"f":"\"}"},"z":[]}"#;
    assert!(versions.matches(printed, new) && versions.matches(printed, printed));
    for less in [r#"{"a":1,"b":[{}, {"c":""}]}"#, r#"{"a":1,"b":[{}, {"c":""}, {}],"d":{"e":2}}"#] {
        assert!(!versions.matches(printed, less), "{less}");
    }
    versions.are_released = false;
    assert!(!versions.matches(printed, new));
}

#[test]
fn versions_stand_for_the_same_value_everywhere() {
    let (one, other) = ("5f2ab81c09d3e674", "00000000000000aa");
    let mut versions = Versions::released();
    assert!(versions.matches(
        "{\"a\": \"…\", \"v\":\n\"1111111111111111\"}",
        &format!("{{\"a\":\"x\",\"v\":\"{one}\"}}")
    ));
    assert!(!versions.matches("1111111111111111", other) && !versions.matches("2222222222222222", one));
    assert!(versions.matches("…2222222222222222", &format!("{one},{other}")));
    assert_eq!(versions.fill("a 1111111111111111 b"), format!("a {one} b"));
    versions.are_released = false;
    assert_eq!(versions.fill("1111111111111111"), "1111111111111111");
    assert!(!versions.matches("", "x") && !versions.matches("x", "") && versions.matches("…", ""));
}
