//! Changes a text to the wanted one by insertions and deletions.
//!
//! The effort depends on the lengths and never on time, so every run creates the same operations.

use std::collections::HashMap;
use std::ops::Range;

use automerge::{AutomergeError, ObjId};
use similar::DiffOp;
use similar::algorithms::{Capture, Compact, Replace, myers};
use unicode_segmentation::UnicodeSegmentation;

use super::op_writer::OpWriter;
use crate::limits::PART_OPERATIONS_COUNT_MAX;

/// Most characters of old and new texts that one edit compares as user-perceived characters (grapheme clusters). It compares the
/// other texts line by line.
const DIFF_CHARS_MAX: usize = 256 * 1024;
/// Most deleted characters in one edit. For more, the whole text is replaced, because each deletion slows down the
/// next ones in Automerge. 100,000 deletions can take many seconds.
const DELETED_CHARS_MAX: usize = 16 * 1024;

/// Makes a text equal to `want`. Returns `false` without any change when the caller must replace the whole text.
pub(crate) fn edit(
    writer: &mut dyn OpWriter,
    id: &ObjId,
    have: &str,
    want: &str,
) -> Result<bool, AutomergeError> {
    if have == want {
        return Ok(true);
    }
    let (prefix, old, new) = differing(have, want);
    let (old, new): (Vec<char>, Vec<char>) = (old.chars().collect(), new.chars().collect());
    let gaps = gaps(&old, &new, writer.compared_chars());
    if gaps.iter().map(|(gone, _)| gone.len()).sum::<usize>() > DELETED_CHARS_MAX {
        return Ok(false);
    }
    for (gone, come) in gaps.into_iter().rev() {
        let at = prefix + gone.start;
        if !gone.is_empty() {
            writer.pause()?;
            writer.delete_chars(id, at..at + gone.len())?;
        }
        insert(writer, id, at, &new[come].iter().collect::<String>())?;
    }
    Ok(true)
}

/// Inserts characters into a text.
pub(crate) fn insert(
    writer: &mut dyn OpWriter,
    id: &ObjId,
    mut at: usize,
    mut new: &str,
) -> Result<(), AutomergeError> {
    while !new.is_empty() {
        let end = new.char_indices().nth(PART_OPERATIONS_COUNT_MAX).map_or(new.len(), |(end, _)| end);
        let (part, rest) = new.split_at(end);
        writer.pause()?;
        writer.insert_chars(id, at, part)?;
        (at, new) = (at + part.chars().count(), rest);
    }
    Ok(())
}

/// Leaves out the grapheme clusters with which both texts begin and end. Also returns the number of characters before the rest.
fn differing<'a>(have: &'a str, want: &'a str) -> (usize, &'a str, &'a str) {
    let same_bytes = |(one, other): (&str, &str)| (one == other).then_some(one.len());
    let prefix: usize = have.graphemes(true).zip(want.graphemes(true)).map_while(same_bytes).sum();
    let (old, new) = (&have[prefix..], &want[prefix..]);
    let suffix: usize = old.graphemes(true).rev().zip(new.graphemes(true).rev()).map_while(same_bytes).sum();
    (have[..prefix].chars().count(), &old[..old.len() - suffix], &new[..new.len() - suffix])
}

/// Returns the ranges that differ: old characters, and the new ones in their place. `compared` counts towards [`DIFF_CHARS_MAX`].
pub(crate) fn gaps(old: &[char], new: &[char], compared: &mut usize) -> Vec<(Range<usize>, Range<usize>)> {
    let split = match old.len() + new.len() {
        0 => return Vec::new(),
        _ if old.is_empty() || new.is_empty() => return vec![(0..old.len(), 0..new.len())],
        count if *compared + count <= DIFF_CHARS_MAX => {
            *compared += count;
            grapheme_starts
        }
        _ => line_starts,
    };
    let (old_starts, new_starts) = (split(old), split(new));
    if old_starts.len() + new_starts.len() > DIFF_CHARS_MAX + 2 {
        return vec![(0..old.len(), 0..new.len())];
    }
    let mut numbers: HashMap<&[char], usize> = HashMap::new();
    let [old_numbers, new_numbers] = [(old, &old_starts), (new, &new_starts)].map(|(text, starts)| {
        let number = |ends: &[usize]| {
            let next = numbers.len();
            *numbers.entry(&text[ends[0]..ends[1]]).or_insert(next)
        };
        starts.windows(2).map(number).collect::<Vec<_>>()
    });
    let chars = |starts: &[usize], pieces: Range<usize>| starts[pieces.start]..starts[pieces.end];
    let gaps = differences(&old_numbers, &new_numbers).into_iter();
    gaps.map(|(gone, come)| (chars(&old_starts, gone), chars(&new_starts, come))).collect()
}

/// Returns the ranges that differ: old numbers, and the new ones in their place.
///
/// For one type and one algorithm, because the library's shortcuts compile all algorithms for each type. That took a
/// tenth of this crate's build.
pub(crate) fn differences(old: &[usize], new: &[usize]) -> Vec<(Range<usize>, Range<usize>)> {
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

fn grapheme_starts(text: &[char]) -> Vec<usize> {
    starts(text.iter().collect::<String>().graphemes(true).map(|cluster| cluster.chars().count()))
}

fn line_starts(text: &[char]) -> Vec<usize> {
    starts(text.split_inclusive(|char| *char == '\n').map(<[char]>::len))
}

/// Returns where pieces with these lengths begin, and where the last one ends.
fn starts(lengths: impl Iterator<Item = usize>) -> Vec<usize> {
    let ends = lengths.scan(0, |end, length| {
        *end += length;
        Some(*end)
    });
    std::iter::once(0).chain(ends).collect()
}
