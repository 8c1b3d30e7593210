//! Reads the syntax of RE2.

use regex_syntax::hir::Hir;

/// Deepest nesting of a pattern, in levels. The compiler is recursive.
const PATTERN_LEVELS_MAX: u32 = 64;

/// Parses the result of [`translate`], or returns why it is refused.
pub(super) fn parse(translated: &str) -> Result<Hir, String> {
    let mut parser = regex_syntax::ParserBuilder::new().nest_limit(PATTERN_LEVELS_MAX).build();
    let parsed = parser.parse(translated).map_err(|error| match error {
        regex_syntax::Error::Parse(error) => format!("the pattern is not valid: {}", error.kind()),
        regex_syntax::Error::Translate(error) => format!("the pattern is not valid: {}", error.kind()),
        _ => "the pattern is not valid".to_owned(),
    })?;
    if parsed.properties().look_set().contains_word_unicode() {
        return Err("the pattern is not valid: RE2 has no such word boundary".to_owned());
    }
    Ok(parsed)
}

/// Rewrites what RE2 reads differently from `regex-syntax`: its `\d`, `\s`, `\w` and `\b` know only ASCII, `\Q…\E` quotes a text,
/// and a class has no nested classes or set operations. Also returns the number of classes if the pattern can ignore case.
pub(super) fn translate(pattern: &str) -> (String, usize) {
    let (mut translated, mut rest) = (String::new(), pattern);
    let (mut is_in_class, mut ignores_case, mut classes) = (false, false, 0);
    while let Some(first) = rest.chars().next() {
        let second = rest[first.len_utf8()..].chars().next();
        let mut taken = first.len_utf8();
        match (first, second) {
            ('\\', Some('Q')) if !is_in_class => {
                let (quoted, after) = rest[2..].split_once("\\E").unwrap_or((&rest[2..], ""));
                regex_syntax::escape_into(quoted, &mut translated);
                taken = rest.len() - after.len();
            }
            ('\\', Some(escaped)) => {
                taken += escaped.len_utf8();
                classes += usize::from(matches!(escaped, 'p' | 'P'));
                translated.push_str(match escaped {
                    'd' => "[0-9]",
                    'D' => "[^0-9]",
                    's' => r"[\t\n\f\r\x20]",
                    'S' => r"[^\t\n\f\r\x20]",
                    'w' => "[0-9A-Za-z_]",
                    'W' => "[^0-9A-Za-z_]",
                    'b' if !is_in_class => r"(?-u:\b)",
                    'B' if !is_in_class => r"(?-u:\B)",
                    '<' => "<",
                    '>' => ">",
                    _ => &rest[..taken],
                });
            }
            ('[', _) if !is_in_class => {
                (is_in_class, classes) = (true, classes + 1);
                taken += usize::from(second == Some('^'));
                // A bracket at the beginning does not end the class.
                taken += usize::from(rest[taken..].starts_with(']'));
                translated.push_str(&rest[..taken]);
            }
            ('[', Some(':')) if named_class_bytes(rest).is_some() => {
                taken = named_class_bytes(rest).unwrap_or(taken);
                translated.push_str(&rest[..taken]);
            }
            ('-', Some('-')) if is_in_class => {
                taken += 1;
                translated.push_str(r"-\-");
            }
            ('[' | '&' | '~', _) if is_in_class => translated.extend(['\\', first]),
            _ => {
                if let Some(flags) = rest.strip_prefix("(?") {
                    ignores_case |=
                        flags.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
                }
                is_in_class &= first != ']';
                translated.push(first);
            }
        }
        rest = &rest[taken..];
    }
    (translated, if ignores_case { classes } else { 0 })
}

/// Returns the length of a class such as `[:alpha:]` at the beginning of a text.
fn named_class_bytes(text: &str) -> Option<usize> {
    let (name, _) = text.strip_prefix("[:")?.split_once(":]")?;
    regex_syntax::ast::ClassAsciiKind::from_name(name.strip_prefix('^').unwrap_or(name))
        .map(|_| name.len() + 4)
}
