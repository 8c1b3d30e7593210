//! Matches patterns with lookahead or lookbehind, in a time that is linear in the text.
//!
//! Libraries match these by backtracking, whose work the meter can neither predict nor count. Here, one pass over the text finds all
//! places where a lookaround holds: backwards for a lookahead. The pattern around it then only looks these places up.

use std::collections::HashMap;
use std::{mem, ptr, str};

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, Repetition};

use crate::meter;

/// Most states of a matcher. Repetitions and alternatives need some besides those for characters.
const STATES_COUNT_MAX: usize = 40_000;
/// Visits of states that count as one step.
const VISITS_PER_STEP: usize = 4;
/// The start of each kind of lookaround, and the name of the groups that stand for it.
const KINDS: [(&str, &str); 4] =
    [("(?=", "__ahead"), ("(?!", "__not_ahead"), ("(?<=", "__behind"), ("(?<!", "__not_behind")];
/// The state in which each match ends.
const DONE: usize = 0;

/// Returns a pattern with a named group for each lookaround, because the parser refuses these.
pub(crate) fn marked(pattern: &str) -> String {
    let (mut result, mut rest) = (String::new(), pattern);
    let (mut is_escaped, mut is_in_class) = (false, false);
    while let Some(first) = rest.chars().next() {
        let kind = KINDS.into_iter().find(|(start, _)| rest.starts_with(start));
        if let Some((start, name)) = kind.filter(|_| !is_escaped && !is_in_class) {
            result += &format!("(?P<{name}.{}>", result.len());
            rest = &rest[start.len()..];
            continue;
        }
        if !is_escaped && matches!(first, '[' | ']') {
            is_in_class = first == '[';
        }
        is_escaped = !is_escaped && first == '\\';
        result.push(first);
        rest = &rest[first.len_utf8()..];
    }
    result
}

/// A state of a match. The last number is the state that follows.
#[derive(Clone, Copy)]
enum MatchState {
    Done,
    Fork(usize, usize),
    Char(char, usize),
    /// With the index of a class.
    Class(usize, usize),
    Anchor(Look, usize),
    /// With the index of a pass.
    Lookaround(usize, usize),
}

/// The pass over the text for one lookaround, or for the whole pattern.
struct MatchPass {
    start: usize,
    is_backward: bool,
    is_negated: bool,
}

pub(crate) struct LookaroundMatcher {
    states: Vec<MatchState>,
    classes: Vec<ClassUnicode>,
    /// Each needs only the results of those before it. The last one is for the whole pattern.
    passes: Vec<MatchPass>,
}

struct MatcherBuilder {
    matcher: LookaroundMatcher,
    /// The index of each class, which the copies in a repetition share.
    classes: HashMap<*const Hir, usize>,
    /// The same for passes.
    passes: HashMap<*const Hir, usize>,
}

impl MatcherBuilder {
    fn push(&mut self, state: MatchState) -> Option<usize> {
        let index = self.matcher.states.len();
        self.matcher.states.push(state);
        (index < STATES_COUNT_MAX).then_some(index)
    }

    /// Adds the states of a part that `next` follows, and returns the first one.
    fn add(&mut self, part: &Hir, next: usize, is_backward: bool) -> Option<usize> {
        match part.kind() {
            HirKind::Empty => Some(next),
            HirKind::Literal(literal) => {
                let mut chars = str::from_utf8(&literal.0).ok()?.chars();
                let add = |next, character| self.push(MatchState::Char(character, next));
                if is_backward { chars.try_fold(next, add) } else { chars.try_rfold(next, add) }
            }
            HirKind::Concat(parts) => {
                let mut parts = parts.iter();
                let add = |next, part| self.add(part, next, is_backward);
                if is_backward { parts.try_fold(next, add) } else { parts.try_rfold(next, add) }
            }
            HirKind::Alternation(parts) => {
                let (first, others) = parts.split_first()?;
                let first = self.add(first, next, is_backward)?;
                others.iter().try_fold(first, |earlier, part| {
                    let start = self.add(part, next, is_backward)?;
                    self.push(MatchState::Fork(earlier, start))
                })
            }
            HirKind::Class(class) => {
                let index = self.class(part, class)?;
                self.push(MatchState::Class(index, next))
            }
            HirKind::Look(look @ (Look::Start | Look::End | Look::WordAscii | Look::WordAsciiNegate)) => {
                self.push(MatchState::Anchor(*look, next))
            }
            HirKind::Look(_) => None,
            HirKind::Repetition(repetition) => self.repeat(repetition, next, is_backward),
            HirKind::Capture(group) => {
                let name = group.name.as_deref().and_then(|name| name.split('.').next());
                match KINDS.into_iter().find(|(_, known)| Some(*known) == name) {
                    Some((start, _)) => {
                        let index = self.pass(&group.sub, !start.contains('<'), start.ends_with('!'))?;
                        self.push(MatchState::Lookaround(index, next))
                    }
                    None => self.add(&group.sub, next, is_backward),
                }
            }
        }
    }

    fn repeat(&mut self, repetition: &Repetition, next: usize, is_backward: bool) -> Option<usize> {
        let Repetition { min, max, sub, .. } = repetition;
        let optional = match max {
            Some(max) => (*min..*max).try_fold(next, |later, _| {
                let start = self.add(sub, later, is_backward)?;
                self.push(MatchState::Fork(start, next))
            })?,
            None => {
                let fork = self.push(MatchState::Done)?;
                let start = self.add(sub, fork, is_backward)?;
                self.matcher.states[fork] = MatchState::Fork(start, next);
                fork
            }
        };
        (0..*min).try_fold(optional, |later, _| self.add(sub, later, is_backward))
    }

    fn class(&mut self, part: &Hir, class: &Class) -> Option<usize> {
        let index = *self.classes.entry(ptr::from_ref(part)).or_insert(self.matcher.classes.len());
        if index == self.matcher.classes.len() {
            self.matcher.classes.push(match class {
                Class::Unicode(class) => class.clone(),
                Class::Bytes(class) => class.to_unicode_class()?,
            });
        }
        Some(index)
    }

    fn pass(&mut self, part: &Hir, is_backward: bool, is_negated: bool) -> Option<usize> {
        if let Some(index) = self.passes.get(&ptr::from_ref(part)) {
            return Some(*index);
        }
        let start = self.add(part, DONE, is_backward)?;
        let index = self.matcher.passes.len();
        self.matcher.passes.push(MatchPass { start, is_backward, is_negated });
        self.passes.insert(ptr::from_ref(part), index);
        Some(index)
    }
}

impl LookaroundMatcher {
    /// Takes the tree of a [`marked`] pattern. Returns `None` if it is too large, or has an anchor that only flags can give.
    pub(crate) fn new(tree: &Hir) -> Option<Self> {
        let matcher = Self { states: vec![MatchState::Done], classes: Vec::new(), passes: Vec::new() };
        let mut builder = MatcherBuilder { matcher, classes: HashMap::new(), passes: HashMap::new() };
        builder.pass(tree, false, false)?;
        Some(builder.matcher)
    }

    /// Returns whether a part of the text matches. Counts its work, and returns false at a limit.
    pub(crate) fn is_match(&self, text: &str) -> bool {
        let chars: Vec<char> = text.chars().collect();
        let mut results = Vec::new();
        for pass in &self.passes {
            let Some(places) = self.run(pass, &chars, &results) else { return false };
            results.push(places);
        }
        results.last().is_some_and(|places| places.contains(&true))
    }

    /// Returns for each place before, between and after the characters whether the pass holds there.
    fn run(&self, pass: &MatchPass, chars: &[char], earlier: &[Vec<bool>]) -> Option<Vec<bool>> {
        if !meter::allocate(chars.len()) || !meter::spend(self.states.len() / VISITS_PER_STEP.pow(2)) {
            return None;
        }
        let mut holds = vec![pass.is_negated; chars.len() + 1];
        let mut last_visits = vec![usize::MAX; self.states.len()];
        let (mut waiting, mut advanced) = (Vec::new(), Vec::new());
        for count in 0..=chars.len() {
            let place = if pass.is_backward { chars.len() - count } else { count };
            let [left, right] = [chars[..place].last(), chars.get(place)].map(|side| side.copied());
            let coming = if pass.is_backward { left } else { right };
            let mut visits_count = 0_usize;
            waiting.push(pass.start);
            while let Some(state) = waiting.pop() {
                visits_count += 1;
                if mem::replace(&mut last_visits[state], place) == place {
                    continue;
                }
                match self.states[state] {
                    MatchState::Done => holds[place] = !pass.is_negated,
                    MatchState::Fork(one, other) => waiting.extend([one, other]),
                    MatchState::Char(wanted, next) if coming == Some(wanted) => advanced.push(next),
                    MatchState::Class(index, next) if contains(&self.classes[index], coming) => {
                        advanced.push(next)
                    }
                    MatchState::Anchor(look, next) if is_at(look, left, right) => waiting.push(next),
                    MatchState::Lookaround(index, next) if earlier[index][place] => waiting.push(next),
                    _ => {}
                }
            }
            if !meter::spend(visits_count.div_ceil(VISITS_PER_STEP)) {
                return None;
            }
            mem::swap(&mut waiting, &mut advanced);
        }
        Some(holds)
    }
}

fn contains(class: &ClassUnicode, character: Option<char>) -> bool {
    let (ranges, Some(character)) = (class.ranges(), character) else { return false };
    let found = ranges.get(ranges.partition_point(|range| range.end() < character));
    found.is_some_and(|range| range.start() <= character)
}

/// Returns whether an anchor holds between two characters.
fn is_at(look: Look, left: Option<char>, right: Option<char>) -> bool {
    let is_word = |side: Option<char>| side.is_some_and(|it| it.is_ascii_alphanumeric() || it == '_');
    match look {
        Look::Start => left.is_none(),
        Look::End => right.is_none(),
        _ => (is_word(left) != is_word(right)) == (look == Look::WordAscii),
    }
}
