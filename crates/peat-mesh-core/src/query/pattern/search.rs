//! Searches a text with a lazy DFA, and counts the work.
//!
//! A state of the DFA is a set of states of the NFA. A known transition is one look into a table. A new one costs as much as the
//! states of the NFA that it visits: a few for `^.{1,1000}$`, and hundreds for `a.{1000}c`. The lazy DFA of the library does not
//! tell this number, so it could only be charged for the whole NFA.
//!
//! No price depends on the machine or on earlier evaluations, so all nodes decide alike.

use std::collections::HashMap;
use std::sync::Arc;

use regex_automata::nfa::thompson::{NFA, State};

use super::automaton::PatternAutomaton;
use crate::query::limit::Limit;

/// Memory for the states of one pattern during an evaluation, in bytes. When it is full, states are computed again.
const STATES_BYTES_MAX: usize = 1024 * 1024;
/// Memory of a state besides its members and transitions, in bytes (estimated).
const STATE_BYTES: usize = 96;
/// Most memory that one step pays for, in bytes. So the budget limits the states of all patterns together.
const KEPT_BYTES_PER_STEP: usize = 32;
/// Bytes of a text that are read between two counts of the work.
const CHUNK_BYTES: usize = 1024;
/// Bytes of a text that one step reads with known transitions.
const READ_BYTES_PER_STEP: usize = 8;
/// The price of a new transition without its visits, in steps.
const TRANSITION_STEPS: usize = 8;
/// Visits of states of the NFA that count as one step.
const VISITS_PER_STEP: usize = 8;

/// The number of the state before a text.
const START: u32 = 0;
/// Targets of transitions that are no states.
const MATCHED: u32 = u32::MAX - 2;
const FAILED: u32 = u32::MAX - 1;
const UNKNOWN: u32 = u32::MAX;

#[derive(Clone, PartialEq, Eq, Hash)]
struct DfaState {
    /// The states of the NFA to which the last byte has led, sorted.
    members: Arc<[u32]>,
    /// The [`context`] of the last byte; `None` before the text.
    behind: Option<u8>,
}

/// The states of a pattern that an evaluation has computed.
#[derive(Default)]
pub(in crate::query) struct PatternStates {
    states: Vec<DfaState>,
    numbers: HashMap<DfaState, u32>,
    /// A row for each state, with a target for each class of bytes, and the last one for the end of the text.
    transitions: Vec<u32>,
    bytes: usize,
    walk: NfaWalk,
}

impl PatternStates {
    pub(super) fn new(automaton: &PatternAutomaton, limit: &Limit<'_>) -> Option<Self> {
        let (nfa, mut states) = (&automaton.nfa, Self::default());
        limit.spend(TRANSITION_STEPS + nfa.states().len() / KEPT_BYTES_PER_STEP).then_some(())?;
        states.walk.is_visited = vec![false; nfa.states().len()];
        states.reset(nfa);
        Some(states)
    }

    /// Returns whether a part of a text matches; `None` if the limit has ended the evaluation.
    pub(super) fn search(
        &mut self,
        automaton: &PatternAutomaton,
        text: &str,
        limit: &Limit<'_>,
    ) -> Option<bool> {
        let (mut state, mut paid_bytes) = (START, 0);
        for (at, character) in text.char_indices() {
            if at >= paid_bytes {
                limit
                    .spend(1 + CHUNK_BYTES.min(text.len() - paid_bytes) / READ_BYTES_PER_STEP)
                    .then_some(())?;
                paid_bytes += CHUNK_BYTES;
            }
            for byte in automaton.alphabet.symbol(character).encode_utf8(&mut [0; 4]).bytes() {
                state = self.next(&automaton.nfa, state, Some(byte), limit)?;
                if matches!(state, MATCHED | FAILED) {
                    return Some(state == MATCHED);
                }
            }
        }
        Some(self.next(&automaton.nfa, state, None, limit)? == MATCHED)
    }

    /// Returns the target of a transition. `byte` is `None` at the end of the text.
    #[inline]
    fn next(&mut self, nfa: &NFA, state: u32, byte: Option<u8>, limit: &Limit<'_>) -> Option<u32> {
        match self.transitions[cell(nfa, state, byte)] {
            UNKNOWN => self.compute(nfa, state, byte, limit),
            target => Some(target),
        }
    }

    #[cold]
    fn compute(&mut self, nfa: &NFA, mut state: u32, byte: Option<u8>, limit: &Limit<'_>) -> Option<u32> {
        if self.bytes > STATES_BYTES_MAX {
            let present = self.states[state as usize].clone();
            self.reset(nfa);
            state = self.number(nfa, present);
        }
        let bytes_before = self.bytes;
        let (is_match, visits) = self.walk.run(nfa, &self.states[state as usize], byte);
        let target = match self.walk.reached.as_slice() {
            _ if is_match => MATCHED,
            [] => FAILED,
            reached => {
                let target =
                    DfaState { members: reached.into(), behind: byte.map(|byte| context(nfa, byte)) };
                self.number(nfa, target)
            }
        };
        self.transitions[cell(nfa, state, byte)] = target;
        let steps = TRANSITION_STEPS + visits / VISITS_PER_STEP;
        limit.spend(steps.max((self.bytes - bytes_before) / KEPT_BYTES_PER_STEP)).then_some(target)
    }

    /// Returns the number of a state, which is added if it is new.
    fn number(&mut self, nfa: &NFA, state: DfaState) -> u32 {
        *self.numbers.entry(state).or_insert_with_key(|state| {
            let columns = nfa.byte_classes().alphabet_len();
            self.bytes += STATE_BYTES + (state.members.len() + columns) * size_of::<u32>();
            self.transitions.resize(self.transitions.len() + columns, UNKNOWN);
            self.states.push(state.clone());
            u32::try_from(self.states.len() - 1).unwrap_or(FAILED)
        })
    }

    /// Leaves only the state [`START`].
    fn reset(&mut self, nfa: &NFA) {
        self.states.clear();
        self.numbers.clear();
        self.transitions.clear();
        self.bytes = 0;
        self.number(nfa, DfaState { members: [nfa.start_unanchored().as_u32()].into(), behind: None });
    }
}

/// Returns the place of a transition in the table.
#[inline]
fn cell(nfa: &NFA, state: u32, byte: Option<u8>) -> usize {
    let (classes, columns) = (nfa.byte_classes(), nfa.byte_classes().alphabet_len());
    state as usize * columns + byte.map_or(columns - 1, |byte| classes.get(byte).into())
}

/// Returns one byte for all that the pattern's boundaries of words and lines treat alike.
fn context(nfa: &NFA, byte: u8) -> u8 {
    let looks = nfa.look_set_any();
    match byte {
        b'\n' if looks.contains_anchor_line() => byte,
        b'\r' if looks.contains_anchor_crlf() => byte,
        _ if looks.contains_word() && regex_syntax::is_word_byte(byte) => b'a',
        _ => b' ',
    }
}

/// The memory in which one transition is computed.
#[derive(Default)]
struct NfaWalk {
    /// For each state of the NFA. All are false between two walks.
    is_visited: Vec<bool>,
    queue: Vec<u32>,
    /// The members of the target.
    reached: Vec<u32>,
}

impl NfaWalk {
    /// Finds the states that a byte leads to. Returns whether a match ends before this byte, and the number of visits.
    fn run(&mut self, nfa: &NFA, from: &DfaState, byte: Option<u8>) -> (bool, usize) {
        let Self { is_visited, queue, reached } = self;
        let pair = [from.behind.unwrap_or(0), byte.unwrap_or(0)];
        let around = &pair[usize::from(from.behind.is_none())..=usize::from(byte.is_some())];
        let holds = |look| nfa.look_matcher().matches(look, around, usize::from(from.behind.is_some()));
        let (mut is_match, mut visits) = (false, 0);
        reached.clear();
        queue.extend_from_slice(&from.members);
        while let Some(&number) = queue.get(visits) {
            visits += 1;
            if std::mem::replace(&mut is_visited[number as usize], true) {
                continue;
            }
            match (&nfa.states()[number as usize], byte) {
                (State::ByteRange { trans }, Some(byte)) if trans.matches_byte(byte) => {
                    reached.push(trans.next.as_u32());
                }
                (State::Sparse(sparse), Some(byte)) => {
                    let range =
                        sparse.transitions.get(sparse.transitions.partition_point(|it| it.end < byte));
                    reached.extend(range.filter(|it| it.start <= byte).map(|it| it.next.as_u32()));
                }
                (State::Dense(dense), Some(byte)) => {
                    reached.extend(dense.matches_byte(byte).map(|it| it.as_u32()))
                }
                (State::Look { look, next }, _) if holds(*look) => queue.push(next.as_u32()),
                (State::Union { alternates }, _) => queue.extend(alternates.iter().map(|it| it.as_u32())),
                (State::BinaryUnion { alt1, alt2 }, _) => queue.extend([alt1.as_u32(), alt2.as_u32()]),
                (State::Match { .. }, _) => is_match = true,
                _ => {}
            }
        }
        queue.drain(..).for_each(|number| is_visited[number as usize] = false);
        // The stable sort is faster here, because the list consists of sorted runs.
        reached.sort();
        reached.dedup();
        (is_match, visits)
    }
}
