//! The patterns of `matches`: regular expressions in the syntax of RE2, as in CEL.
//!
//! A lazy DFA reads each byte of a text once. Only a new state of the DFA costs more, in proportion to the size of the pattern.
//! The loop over the bytes is ours, so that both count against the budget.

use std::sync::Arc;

use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};

use super::limit::Limit;

/// Most text of all patterns of an expression, in bytes.
const PATTERNS_TEXT_BYTES_MAX: usize = 4 * 1024;
/// Most memory of all compiled patterns of an expression, in bytes.
const PATTERNS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most classes in the patterns of an expression that ignore case. To fold a large class takes milliseconds.
const FOLDED_CLASSES_COUNT_MAX: usize = 32;
/// Deepest nesting of a pattern, in levels. The compiler is recursive.
const PATTERN_LEVELS_MAX: u32 = 64;
/// Memory for the states of one pattern during an evaluation, in bytes. When it is full, states are computed again.
const STATES_BYTES_MAX: usize = 256 * 1024;
/// Bytes of a text that are read between two counts of the work.
const CHUNK_BYTES: usize = 1024;

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(super) struct Pattern {
    text: Box<str>,
    dfa: Arc<DFA>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// The states of a pattern that an evaluation has computed.
pub(super) struct PatternStates(Cache);

/// What the patterns of one expression have used of their limits.
#[derive(Default)]
pub(super) struct PatternUsage {
    text_bytes: usize,
    bytes: usize,
    folded_classes: usize,
}

impl Pattern {
    /// Compiles a pattern, or returns why it is refused.
    pub(super) fn new(text: &str, used: &mut PatternUsage) -> Result<Self, String> {
        used.text_bytes += text.len();
        if used.text_bytes > PATTERNS_TEXT_BYTES_MAX {
            return Err(format!("the patterns have more than {PATTERNS_TEXT_BYTES_MAX} bytes"));
        }
        let (translated, folded_classes) = translate(text);
        used.folded_classes += folded_classes;
        if used.folded_classes > FOLDED_CLASSES_COUNT_MAX {
            return Err(format!("the patterns with (?i) have more than {FOLDED_CLASSES_COUNT_MAX} classes"));
        }
        let mut parser = regex_syntax::ParserBuilder::new().nest_limit(PATTERN_LEVELS_MAX).build();
        let parsed = parser.parse(&translated).map_err(|error| match error {
            regex_syntax::Error::Parse(error) => format!("the pattern is not valid: {}", error.kind()),
            regex_syntax::Error::Translate(error) => format!("the pattern is not valid: {}", error.kind()),
            _ => "the pattern is not valid".to_owned(),
        })?;
        let config = thompson::Config::new()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(PATTERNS_BYTES_MAX.saturating_sub(used.bytes)));
        let nfa = thompson::Compiler::new().configure(config).build_from_hir(&parsed).map_err(|_| {
            format!("the patterns need more than {PATTERNS_BYTES_MAX} bytes of memory; use smaller counts in {{…}}")
        })?;
        used.bytes += nfa.memory_usage();
        let config = DFA::config().cache_capacity(STATES_BYTES_MAX).skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa);
        let dfa = dfa.map_err(|_| "the pattern is not valid: RE2 has no such word boundary".to_owned())?;
        Ok(Self { text: text.into(), dfa: Arc::new(dfa) })
    }

    /// Returns the price of a new state, in steps.
    fn state_steps(&self) -> usize {
        16 + self.dfa.get_nfa().states().len() / 4
    }

    /// Returns the memory for [`Pattern::is_in`]; `None` if the limit has ended the evaluation.
    pub(super) fn states(&self, limit: &Limit<'_>) -> Option<PatternStates> {
        limit.spend(self.state_steps()).then(|| PatternStates(self.dfa.create_cache()))
    }

    /// Returns whether a part of a text matches; `None` if the limit has ended the evaluation.
    pub(super) fn is_in(&self, text: &str, states: &mut PatternStates, limit: &Limit<'_>) -> Option<bool> {
        let (dfa, cache) = (&*self.dfa, &mut states.0);
        let mut state = dfa.start_state_forward(cache, &Input::new(text)).ok()?;
        for chunk in text.as_bytes().chunks(CHUNK_BYTES) {
            limit.spend(1 + chunk.len() / 8).then_some(())?;
            for &byte in chunk {
                // With this configuration, only a match and a dead end have a tag.
                if state.is_tagged() {
                    return Some(state.is_match());
                }
                state = match dfa.next_state_untagged(cache, state, byte) {
                    next if !next.is_unknown() => next,
                    _ if limit.spend(self.state_steps()) => dfa.next_state(cache, state, byte).ok()?,
                    _ => return None,
                };
            }
        }
        Some(state.is_match() || dfa.next_eoi_state(cache, state).ok()?.is_match())
    }
}

/// Rewrites what RE2 reads differently from `regex-syntax`: its `\d`, `\s`, `\w` and `\b` know only ASCII, `\Q…\E` quotes a text,
/// and a class has no nested classes or set operations. Also returns the number of classes if the pattern can ignore case.
fn translate(pattern: &str) -> (String, usize) {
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
