//! Compiles a pattern to an NFA.

use std::sync::Arc;

use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_syntax::hir::Hir;

use super::alphabet::PatternAlphabet;
use super::syntax;

/// Most memory of all compiled patterns of an expression, in bytes.
pub(super) const PATTERNS_BYTES_MAX: usize = 2 * 1024 * 1024;

/// All that the result of a compilation depends on.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct PatternSource {
    /// The result of [`syntax::translate`].
    pub(super) text: Arc<str>,
    pub(super) is_rule: bool,
    /// What the earlier patterns of the expression have left of [`PATTERNS_BYTES_MAX`].
    pub(super) bytes_max: usize,
}

/// Why a pattern cannot be compiled.
#[derive(Debug, thiserror::Error)]
pub(super) enum PatternRefusal {
    #[error("{0}")]
    Syntax(String),
    #[error("the patterns need more than {PATTERNS_BYTES_MAX} bytes of memory; use smaller counts in {{…}}")]
    TooLarge,
}

/// An NFA, which reads the UTF-8 of the symbols of its alphabet.
pub(super) struct PatternAutomaton {
    pub(super) alphabet: PatternAlphabet,
    pub(super) nfa: NFA,
    /// Its part of [`PATTERNS_BYTES_MAX`].
    pub(super) counted_bytes: usize,
}

impl PatternAutomaton {
    pub(super) fn new(source: &PatternSource) -> Result<Self, PatternRefusal> {
        let parsed = syntax::parse(&source.text).map_err(PatternRefusal::Syntax)?;
        let (alphabet, reduced) = PatternAlphabet::reduce(&parsed);
        if source.is_rule {
            // A node of 0.7 measures the unreduced pattern, and denies everything under a rule that is too large that way.
            let counted_bytes = compile(&parsed, Some(source.bytes_max))?.memory_usage();
            return Ok(Self { alphabet, nfa: compile(&reduced, None)?, counted_bytes });
        }
        let nfa = compile(&reduced, Some(source.bytes_max))?;
        Ok(Self { alphabet, counted_bytes: nfa.memory_usage(), nfa })
    }

    /// Returns its memory. The library leaves out the spare capacity of its list of states.
    pub(super) fn bytes(&self) -> usize {
        self.alphabet.bytes() + self.nfa.memory_usage()
    }
}

pub(super) fn compile(pattern: &Hir, bytes_max: Option<usize>) -> Result<NFA, PatternRefusal> {
    let config = thompson::Config::new().which_captures(WhichCaptures::None).nfa_size_limit(bytes_max);
    thompson::Compiler::new().configure(config).build_from_hir(pattern).map_err(|_| PatternRefusal::TooLarge)
}
