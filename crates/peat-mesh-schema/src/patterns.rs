//! The keyword `pattern`. It replaces that of the library, so that a string pays only for the patterns that are matched against it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use jsonschema::json::Node as _;
use jsonschema::{Keyword, PatternOptions, ValidationError, ValidationOptions, Validator};
use regex_syntax::ast::ErrorKind;
use regex_syntax::hir::{Hir, HirKind};
use serde_json::{Value, json};

use crate::findings::shortened;
use crate::lookaround::{self, LookaroundMatcher};
use crate::meter::{self, MeteredJson, MeteredValue};

/// Largest pattern with its repetitions written out, in characters.
const STATES_COUNT_MAX: usize = 10_000;
/// Most memory for the compiled patterns of a schema, in bytes. Each gets an equal share.
const PATTERNS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Most memory for the cache of one pattern, in bytes.
const CACHE_BYTES_MAX: usize = 1024 * 1024;
pub(crate) const TOO_LARGE: &str = "the pattern is too large; use maxLength instead of repetitions";
pub(crate) const NOT_STRICT: &str = r"the pattern is not in the strict syntax of JavaScript, which has no (?i), \A, \a, \pL or [\w-.]; write it as for the flag u";

/// A regular expression within the limits.
pub(crate) struct ParsedPattern {
    tree: Hir,
    /// How often a match can compare one byte.
    pub(crate) states_count: usize,
    pub(crate) has_lookaround: bool,
}

impl ParsedPattern {
    pub(crate) fn new(pattern: &str) -> Result<Self, String> {
        let marked = lookaround::marked(pattern);
        // The translator names no cause, so the parser must find it.
        let translated = jsonschema_regex::to_standard_regex(&marked).map_err(|()| {
            regex_syntax::parse(&marked).map_or_else(|error| describe(&error), |_| NOT_STRICT.to_owned())
        })?;
        let tree = regex_syntax::parse(&translated).map_err(|error| {
            // The translation of a backreference no longer looks like one.
            describe(&regex_syntax::parse(&marked).err().filter(is_backreference).unwrap_or(error))
        })?;
        match states_count(&tree) {
            states_count @ ..=STATES_COUNT_MAX => {
                Ok(Self { tree, states_count, has_lookaround: marked != pattern })
            }
            _ => Err(TOO_LARGE.to_owned()),
        }
    }
}

fn is_backreference(error: &regex_syntax::Error) -> bool {
    let regex_syntax::Error::Parse(error) = error else { return false };
    *error.kind() == ErrorKind::UnsupportedBackreference
        || error.pattern().get(error.span().start.offset..).is_some_and(|rest| rest.starts_with(r"\k<"))
}

/// Says why the parser has refused a pattern.
fn describe(error: &regex_syntax::Error) -> String {
    let (cause, pattern, span) = match error {
        _ if is_backreference(error) => {
            return r"the pattern has a backreference or an octal escape; leave that check to your program, or write the character as in \x1f".to_owned();
        }
        regex_syntax::Error::Parse(error) => (error.kind().to_string(), error.pattern(), error.span()),
        regex_syntax::Error::Translate(error) => (error.kind().to_string(), error.pattern(), error.span()),
        _ => return NOT_STRICT.to_owned(),
    };
    let place = pattern.get(span.start.offset..span.end.offset).filter(|place| !place.is_empty());
    let place = place.map(|place| format!(" at {}", shortened(place))).unwrap_or_default();
    format!("the pattern cannot be read{place}: {cause}; correct it, or leave that check to your program")
}

/// Returns the size of a pattern with its repetitions written out. A match can be in all these states at once.
fn states_count(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(repeated) => {
            states_count(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        other => other.subs().iter().map(states_count).fold(0, usize::saturating_add).max(1),
    }
}

type LibraryOptions = ValidationOptions<'static, Arc<dyn jsonschema::Retrieve>, MeteredJson>;

/// Returns the options of the library for a schema with this many different patterns.
pub(crate) fn options(patterns_count: usize) -> LibraryOptions {
    let limits = PatternOptions::regex()
        .size_limit(PATTERNS_BYTES_MAX / patterns_count.max(1))
        .dfa_size_limit(CACHE_BYTES_MAX);
    jsonschema::options_for::<MeteredJson>()
        .offline()
        .with_pattern_options(limits)
        .should_validate_formats(true)
}

/// Returns these options with the keyword of this module.
pub(crate) fn metered_options(root: &Value, patterns_count: usize) -> LibraryOptions {
    // The draft decides how strictly the library checks the syntax.
    let dialect = root.get("$schema").map_or_else(|| json!({}), |draft| json!({ "$schema": draft }));
    let known = Mutex::new(HashMap::<String, PatternKeyword>::new());
    options(patterns_count).with_keyword("pattern", move |_, pattern, _| {
        let pattern = pattern.as_str().ok_or_else(|| ValidationError::custom("expected a string"))?;
        let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
        let keyword = match known.get(pattern) {
            Some(keyword) => keyword.clone(),
            None => PatternKeyword::new(pattern, dialect.clone(), patterns_count)
                .map_err(ValidationError::custom)?,
        };
        known.insert(pattern.to_owned(), keyword.clone());
        Ok(Box::new(keyword))
    })
}

enum PatternEngine {
    Library { validator: Validator<MeteredJson>, states_count: usize },
    Lookaround(LookaroundMatcher),
}

#[derive(Clone)]
struct PatternKeyword {
    pattern: Arc<str>,
    engine: Arc<PatternEngine>,
}

impl PatternKeyword {
    fn new(pattern: &str, mut schema: Value, patterns_count: usize) -> Result<Self, String> {
        let ParsedPattern { tree, states_count, has_lookaround } = ParsedPattern::new(pattern)?;
        let engine = if has_lookaround {
            PatternEngine::Lookaround(LookaroundMatcher::new(&tree).ok_or(
                "the pattern is too large, or combines flags with a lookaround; split it into several \
                 patterns with allOf",
            )?)
        } else {
            schema["pattern"] = pattern.into();
            let validator = options(patterns_count).build(&schema).map_err(|_| TOO_LARGE)?;
            PatternEngine::Library { validator, states_count }
        };
        Ok(Self { pattern: pattern.into(), engine: Arc::new(engine) })
    }
}

impl<'a> Keyword<'a, MeteredJson> for PatternKeyword {
    fn validate(&self, value: MeteredValue<'a>) -> Result<(), ValidationError<'a>> {
        match self.is_valid(value) {
            true => Ok(()),
            false => Err(ValidationError::custom(format!("must match {}", self.pattern))),
        }
    }

    fn is_valid(&self, value: MeteredValue<'a>) -> bool {
        let Some(text) = value.as_string() else { return true };
        match &*self.engine {
            PatternEngine::Library { validator, states_count } => {
                meter::spend_on_text(&text, *states_count) && validator.is_valid(value)
            }
            PatternEngine::Lookaround(matcher) => matcher.is_match(&text),
        }
    }
}
