//! Changes a text to the wanted one by insertions and deletions.
//!
//! The effort depends on the lengths and never on time, so every run creates the same operations.

use std::collections::HashMap;
use std::ops::Range;

use automerge::transaction::Transactable;
use automerge::{AutomergeError, ObjId};
use similar::DiffOp;
use similar::algorithms::{Capture, Compact, Replace, myers};

use super::pen::Pen;
use crate::limits::PART_OPERATIONS_COUNT_MAX;

/// Largest product of both lengths for which user-perceived characters (grapheme clusters) are compared.
const DIFF_CELLS_MAX: usize = 4 * 1024 * 1024;
/// Largest sum of both lengths for which code points are compared. Longer texts are compared line by line.
const DIFF_CHARS_MAX: usize = 256 * 1024;
/// Most deleted characters in one edit. For more, the whole text is replaced, because each deletion slows down the
/// next ones in Automerge. 100,000 deletions can take many seconds.
const DELETED_CHARS_MAX: usize = 16 * 1024;

/// Makes a text equal to `want`. Returns `false` without any change when the caller must replace the whole text.
pub(super) fn edit(pen: &mut Pen, id: &ObjId, have: &str, want: &str) -> Result<bool, AutomergeError> {
    if have == want {
        return Ok(true);
    }
    let (old, new): (Vec<char>, Vec<char>) = (have.chars().collect(), want.chars().collect());
    let prefix = common(old.iter(), new.iter());
    let (old, new) = (&old[prefix..], &new[prefix..]);
    let suffix = common(old.iter().rev(), new.iter().rev());
    let (old, new) = (&old[..old.len() - suffix], &new[..new.len() - suffix]);

    if old.len() <= DELETED_CHARS_MAX && old.len().saturating_mul(new.len()) <= DIFF_CELLS_MAX {
        pen.pause()?;
        pen.update_text(id, want)?;
        return Ok(true);
    }
    let gaps = gaps(old, new);
    if gaps.iter().map(|(gone, _)| gone.len()).sum::<usize>() > DELETED_CHARS_MAX {
        return Ok(false);
    }
    for (gone, come) in gaps.into_iter().rev() {
        let at = prefix + gone.start;
        if !gone.is_empty() {
            pen.pause()?;
            pen.splice_text(id, at, gone.len().cast_signed(), "")?;
        }
        insert(pen, id, at, &new[come].iter().collect::<String>())?;
    }
    Ok(true)
}

/// Inserts characters into a text.
pub(super) fn insert(pen: &mut Pen, id: &ObjId, mut at: usize, mut new: &str) -> Result<(), AutomergeError> {
    while !new.is_empty() {
        let end = new.char_indices().nth(PART_OPERATIONS_COUNT_MAX).map_or(new.len(), |(end, _)| end);
        let (part, rest) = new.split_at(end);
        pen.pause()?;
        pen.splice_text(id, at, 0, part)?;
        (at, new) = (at + part.chars().count(), rest);
    }
    Ok(())
}

/// Returns the ranges that differ: old characters, and the new ones in their place.
pub(super) fn gaps(old: &[char], new: &[char]) -> Vec<(Range<usize>, Range<usize>)> {
    if old.len() + new.len() <= DIFF_CHARS_MAX {
        let numbers = |chars: &[char]| chars.iter().map(|char| *char as usize).collect::<Vec<_>>();
        return differences(&numbers(old), &numbers(new));
    }
    let (old_lines, new_lines) = (lines(old), lines(new));
    if old_lines.len() + new_lines.len() > DIFF_CHARS_MAX {
        return vec![(0..old.len(), 0..new.len())];
    }
    let mut numbers: HashMap<&[char], usize> = HashMap::new();
    let mut number = |line| {
        let next = numbers.len();
        *numbers.entry(line).or_insert(next)
    };
    let old_numbers: Vec<usize> = old_lines.iter().map(|line| number(&old[line.clone()])).collect();
    let new_numbers: Vec<usize> = new_lines.iter().map(|line| number(&new[line.clone()])).collect();
    let chars = |lines: &[Range<usize>], range: Range<usize>, length: usize| {
        let start = lines.get(range.start).map_or(length, |line| line.start);
        let end = lines.get(range.end).map_or(length, |line| line.start);
        start..end
    };
    differences(&old_numbers, &new_numbers)
        .into_iter()
        .map(|(gone, come)| (chars(&old_lines, gone, old.len()), chars(&new_lines, come, new.len())))
        .collect()
}

/// Returns the ranges that differ: old numbers, and the new ones in their place.
///
/// For one type and one algorithm, because the library's shortcuts compile all algorithms for each type. That took a
/// tenth of this crate's build.
pub(super) fn differences(old: &[usize], new: &[usize]) -> Vec<(Range<usize>, Range<usize>)> {
    let mut found = Compact::new(Replace::new(Capture::new()), old, new);
    let Ok(()) = myers::diff(&mut found, old, 0..old.len(), new, 0..new.len());
    let (mut gaps, mut old_at, mut new_at) = (Vec::new(), 0, 0);
    for op in found.into_inner().into_inner().into_ops() {
        let (gone, come) = (old_at..old_at + op.old_range().len(), new_at..new_at + op.new_range().len());
        (old_at, new_at) = (gone.end, come.end);
        if !matches!(op, DiffOp::Equal { .. }) {
            gaps.push((gone, come));
        }
    }
    gaps
}

/// Returns the range of each line, with its line end.
fn lines(text: &[char]) -> Vec<Range<usize>> {
    let mut start = 0;
    text.split_inclusive(|char| *char == '\n')
        .map(|line| {
            let range = start..start + line.len();
            start = range.end;
            range
        })
        .collect()
}

fn common<'a>(one: impl Iterator<Item = &'a char>, other: impl Iterator<Item = &'a char>) -> usize {
    one.zip(other).take_while(|(one, other)| one == other).count()
}
