//! Replaces all characters that a pattern treats alike by one *symbol*.
//!
//! An automaton reads bytes, and needs hundreds of states to recognize the UTF-8 of `\pL`, for each repetition. But `[\pL ]{1,100}`
//! treats every letter like a space. If the text has a space for each letter beyond ASCII, one state is enough for the class.

use std::collections::{BTreeSet, HashMap};

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look};

/// The first character beyond ASCII.
const NON_ASCII: char = '\u{80}';

/// Sorted ranges of characters, each with its first and last one.
type CharacterRanges = Vec<(char, char)>;

/// The symbols of a pattern. An ASCII character is its own symbol.
pub(super) struct PatternAlphabet {
    /// The first character and the symbol of each range beyond ASCII, sorted and without gaps.
    ranges: Box<[(char, char)]>,
}

impl PatternAlphabet {
    /// Returns the alphabet of a pattern, and the pattern that matches the symbols of the same texts.
    pub(super) fn reduce(pattern: &Hir) -> (Self, Hir) {
        let mut sets = BTreeSet::new();
        collect_sets(pattern, &mut sets);
        // The boundaries of words and lines depend on ASCII characters, so these cannot stand for others.
        if !pattern.properties().look_set().remove(Look::Start).remove(Look::End).is_empty() {
            sets.insert(vec![('\0', '\x7f')]);
        }
        let (mut symbols, mut ranges, mut originals) = (HashMap::new(), Vec::new(), Vec::new());
        for (first, memberships) in partition(&sets) {
            let symbol = *symbols.entry(memberships).or_insert_with(|| {
                if first.is_ascii() {
                    return first;
                }
                let symbol = (NON_ASCII..=char::MAX).nth(originals.len()).unwrap_or(first);
                originals.push((first, symbol));
                symbol
            });
            if !first.is_ascii() {
                ranges.push((first, symbol));
            }
        }
        let alphabet = Self { ranges: ranges.into() };
        let reduced = alphabet.rewrite(pattern, &originals);
        (alphabet, reduced)
    }

    pub(super) fn symbol(&self, character: char) -> char {
        if character.is_ascii() {
            return character;
        }
        self.ranges[self.ranges.partition_point(|(first, _)| *first <= character) - 1].1
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.ranges)
    }

    /// `originals` has the lowest character of each symbol beyond ASCII, and that symbol. Both ascend.
    fn rewrite(&self, pattern: &Hir, originals: &[(char, char)]) -> Hir {
        let rewrite = |part| self.rewrite(part, originals);
        match pattern.kind() {
            HirKind::Literal(literal) => {
                let text = String::from_utf8_lossy(&literal.0);
                Hir::literal(String::from_iter(text.chars().map(|it| self.symbol(it))).into_bytes())
            }
            HirKind::Class(class) => {
                let mut symbols = Vec::new();
                for (first, last) in ranges_of(class) {
                    if first.is_ascii() {
                        symbols.push(ClassUnicodeRange::new(first, last.min('\x7f')));
                    }
                    let start = originals.partition_point(|(original, _)| *original < first);
                    let end = originals.partition_point(|(original, _)| *original <= last);
                    if start < end {
                        symbols.push(ClassUnicodeRange::new(originals[start].1, originals[end - 1].1));
                    }
                }
                Hir::class(Class::Unicode(ClassUnicode::new(symbols)))
            }
            HirKind::Repetition(repeated) => Hir::repetition(repeated.with(rewrite(&repeated.sub))),
            HirKind::Capture(group) => rewrite(&group.sub),
            HirKind::Concat(parts) => Hir::concat(parts.iter().map(rewrite).collect()),
            HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(rewrite).collect()),
            HirKind::Empty | HirKind::Look(_) => pattern.clone(),
        }
    }
}

fn ranges_of(class: &Class) -> CharacterRanges {
    match class {
        Class::Unicode(class) => class.iter().map(|range| (range.start(), range.end())).collect(),
        // The parser allows only ASCII here.
        Class::Bytes(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
    }
}

/// Adds each class and each literal character of a pattern.
fn collect_sets(pattern: &Hir, sets: &mut BTreeSet<CharacterRanges>) {
    match pattern.kind() {
        HirKind::Literal(literal) => {
            sets.extend(String::from_utf8_lossy(&literal.0).chars().map(|it| vec![(it, it)]));
        }
        HirKind::Class(class) => _ = sets.insert(ranges_of(class)),
        other => other.subs().iter().for_each(|part| collect_sets(part, sets)),
    }
}

/// Divides all characters into ranges that no set divides. Returns the first character of each, and a bit for each set that has it.
fn partition(sets: &BTreeSet<CharacterRanges>) -> Vec<(char, Vec<u8>)> {
    let mut borders = BTreeSet::from(['\0', NON_ASCII]);
    for &(first, last) in sets.iter().flatten() {
        borders.insert(first);
        borders.extend((last..=char::MAX).nth(1));
    }
    let mut parts = Vec::from_iter(borders.into_iter().map(|first| (first, vec![0; sets.len().div_ceil(8)])));
    for (number, set) in sets.iter().enumerate() {
        for &(first, last) in set {
            let start = parts.partition_point(|(border, _)| *border < first);
            for (_, memberships) in parts[start..].iter_mut().take_while(|(border, _)| *border <= last) {
                memberships[number / 8] |= 1 << (number % 8);
            }
        }
    }
    parts
}
