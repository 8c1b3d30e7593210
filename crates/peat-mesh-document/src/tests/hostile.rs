//! Tests with chunks that claim far more content than they have.

use flate2::{Compress, Compression, FlushCompress};
use proptest::prelude::*;
use sha2::{Digest, Sha256};

use super::exchange::{check_refused, sign};
use super::*;

/// More rows than any machine can store.
const MANY: i64 = 1 << 62;

/// The id of a column with its type in the lower three bits, and its bytes.
type Column = (u8, Vec<u8>);

/// Encodes a number like Automerge, in LEB128.
pub(super) fn unsigned(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number > 0x7f {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

/// Encodes a run of equal values: its length, signed and positive, and the value.
pub(super) fn run(length: i64, value: &[u8]) -> Vec<u8> {
    let mut bytes = unsigned(length.cast_unsigned());
    if bytes.last().is_some_and(|last| last & 0x40 != 0) {
        *bytes.last_mut().unwrap() |= 0x80;
        bytes.push(0);
    }
    [&*bytes, value].concat()
}

pub(super) fn chunk(kind: u8, body: &[u8]) -> Vec<u8> {
    let header = [0x85, 0x6f, 0x4a, 0x83, 0, 0, 0, 0, kind];
    let mut chunk = [&header, &*unsigned(body.len() as u64), body].concat();
    sign(&mut chunk);
    chunk
}

/// Returns the list of columns, and their bytes.
pub(super) fn columns(columns: &[Column]) -> [Vec<u8>; 2] {
    let mut list = unsigned(columns.len() as u64);
    for (id, bytes) in columns {
        list.push(*id);
        list.extend(unsigned(bytes.len() as u64));
    }
    [list, columns.iter().flat_map(|(_, bytes)| bytes.clone()).collect()]
}

/// Returns the first change of an actor, with the right checksum.
pub(super) fn change(operations: &[Column]) -> Vec<u8> {
    change_of(9, 1, &[], operations)
}

fn change_of(actor: u8, seq: u64, deps: &[[u8; 32]], operations: &[Column]) -> Vec<u8> {
    let [list, data] = columns(operations);
    let deps = [unsigned(deps.len() as u64), deps.concat()].concat();
    // First operation, time, message, other actors.
    let head = [&deps, &[16][..], &[actor; 16], &unsigned(seq), &[1, 0, 0, 0]].concat();
    chunk(1, &[head, list, data].concat())
}

/// Returns a saved document with the right checksum and this many actors without a name.
pub(super) fn document(actors: usize, changes: &[Column], operations: &[Column]) -> Vec<u8> {
    let ([change_list, change_data], [list, data]) = (columns(changes), columns(operations));
    let actors = [unsigned(actors as u64), vec![0; actors]].concat();
    // One head, and its position at the end.
    let heads = [&[1][..], &[0; 32]].concat();
    chunk(0, &[actors, heads, change_list, list, change_data, data, vec![0]].concat())
}

#[track_caller]
fn check_reason(chunk: &[u8], reason: &str) {
    assert_eq!(chunks::check(chunk), Err(chunks::bad(reason)));
    check_refused(&mut new(1), chunk);
}

/// Returns a change that puts a value under one key again and again.
fn endless() -> Vec<u8> {
    change(&[
        (0x15, run(MANY, b"\x01a")),
        (0x34, unsigned(MANY.cast_unsigned())),
        (0x42, run(MANY, &[1])),
        (0x56, run(MANY, &[0])),
        (0x70, run(MANY, &[0])),
    ])
}

#[test]
fn change_that_claims_too_many_operations_is_refused() {
    let change = endless();
    assert!(change.len() < 120, "{}", change.len());
    check_refused(&mut new(1), &change);
    check_refused(&mut with(1, r#"{"a":1}"#), &change);
    assert!(Document::load([&*change], &actor(1)).is_err());
    assert_eq!(parse_simple(&change.into()), None);
}

/// Automerge stores the ancestors of every 16th change only. Here, all of these are on one branch, and the last change
/// also depends on the other branch.
#[test]
fn long_branch_of_changes_does_not_overflow_the_stack() {
    let mut tips = [Vec::new(), Vec::new()];
    let mut chunks = Vec::new();
    for seq in 1..=20_000 {
        for branch in 0..2 {
            if (seq, branch) == (20_000, 1) {
                tips[1] = tips.concat();
                tips[1].sort_unstable();
            }
            let change = change_of(branch as u8 + 1, seq, &tips[branch], &[]);
            tips[branch] = vec![Sha256::digest(&change[8..]).into()];
            chunks.extend(change);
        }
    }
    // A small stack overflows with fewer changes.
    let merge = move || new(3).merge(&chunks).unwrap().missing;
    let thread = std::thread::Builder::new().stack_size(256 * 1024).spawn(merge).unwrap();
    assert!(!thread.join().unwrap());
}

#[test]
fn column_of_any_type_with_too_many_rows_is_refused() {
    let many = unsigned(MANY.cast_unsigned());
    for column in [
        (0x70, run(MANY, &[0])),
        (0x01, run(MANY, &[0])),
        (0x02, run(MANY, &[0])),
        (0x13, run(MANY, &[0])),
        (0x34, many.clone()),
        (0x15, run(MANY, &[0])),
        (0x56, run(MANY, &[0])),
        // Empty rows, and runs whose sum has more than 64 bits.
        (0x02, [&[0], &*many].concat()),
        (0x02, run(i64::MAX, &[0]).repeat(3)),
    ] {
        let columns = [column];
        for chunk in [change(&columns), document(1, &columns, &[]), document(1, &[], &columns)] {
            check_reason(&chunk, claims::ROWS);
        }
    }
}

#[test]
fn document_that_inflates_to_gigabytes_is_refused() {
    let mut mebibyte = Vec::with_capacity(8 * 1024);
    let mut deflate = Compress::new(Compression::best(), false);
    deflate.compress_vec(&vec![0; 1 << 20], &mut mebibyte, FlushCompress::Full).unwrap();
    assert_eq!(deflate.total_in(), 1 << 20);
    // The columns of values and of actions.
    for id in [0x5f, 0x4a] {
        let column = [(id, mebibyte.repeat(4096))];
        check_reason(&document(1, &[], &column), claims::BYTES);
        check_reason(&document(1, &column, &[]), claims::BYTES);
    }
}

#[test]
fn chunk_with_other_false_claims_is_refused() {
    let long = [&[100][..], &[b'a'; 100]].concat();
    let overflow = [&[1], &[0xff; 9][..], &[2]].concat();
    let length_1 = 1 << 4 | 6;
    for (columns, reason) in [
        (vec![(0x15, run(1 << 20, &long))], claims::BYTES),
        (vec![(0x01, run(2, &[1]))], claims::UNKNOWN_ACTOR),
        (vec![(0x56, run(2, &[length_1])), (0x57, vec![0])], claims::VALUES),
        (vec![(0x56, run(2, &[length_1]))], claims::VALUES),
        (vec![(0x02, overflow)], claims::NUMBER),
        (vec![(0x02, vec![2])], claims::CUT_OFF),
        (vec![(0x42, run(2, &[7]))], claims::MARKS),
        (vec![(0x02, Vec::new()); 100], claims::COLUMNS),
    ] {
        check_reason(&change(&columns), reason);
        check_reason(&document(1, &[], &columns), reason);
    }
    let changes = [(0x01, run(1 << 19, &[0]))];
    check_reason(&document(1 << 10, &changes, &[]), claims::CLOCKS);
    check_reason(&document(1 << 20, &[], &[]), claims::ACTORS);
}

#[test]
fn more_equal_values_than_a_change_may_have_are_written_in_several() {
    let object = |count| serde_json::json!({ "list": vec![Value::Null; count] }).as_object().unwrap().clone();
    let mut doc = new(1);
    let changes = doc.put(&object(100_000), 0).unwrap().unwrap();
    assert!(chunks::split(&changes).unwrap().len() > 1);
    let mut other = new(2);
    other.merge(&changes).unwrap();
    check_same(&doc, &other);
    assert_eq!(doc.history(None, 10).unwrap().len(), 1, "the history shows one edit");
    let error = doc.put(&object(limits::DOCUMENT_ELEMENTS_COUNT_MAX), 0).unwrap_err();
    assert!(matches!(error, DocumentError::Value(ValueError::TooLarge { .. })), "{error}");
}

#[test]
fn large_valid_documents_are_loaded_and_merged() {
    let keys: Map<String, Value> = (0..5_000).map(|key| (format!("key {key}"), Value::from(key))).collect();
    let mut doc = new(1);
    for (turn, object) in [
        serde_json::json!({ "text": { "$text": "naïve 🦊 ".repeat(10_000) } }),
        serde_json::json!({ "list": vec![Value::Null; 50_000], "count": { "$counter": 1 } }),
        serde_json::json!({ "list": vec![serde_json::json!({}); 20_000], "count": { "$counter": -1 } }),
        serde_json::json!({ "keys": keys, "string": "x".repeat(1 << 20) }),
    ]
    .iter()
    .enumerate()
    {
        doc = copy(&doc, turn as u8);
        doc.put(object.as_object().unwrap(), 1).unwrap();
    }
    for chunks in [doc.save().to_vec(), all(&doc)] {
        let mut other = new(9);
        other.merge(&chunks).unwrap();
        check_same(&doc, &other);
    }
}

proptest! {
    /// Without limits, this test runs out of memory.
    #[test]
    fn columns_of_random_runs_are_read_in_bounded_time(
        columns in prop::collection::vec((0..0x80_u8, 1..i64::MAX, 0..4_u8), 1..12),
        in_changes: bool,
    ) {
        let mut columns: Vec<Column> =
            columns.into_iter().map(|(id, length, value)| (id & !8, run(length >> (length % 64), &[value]))).collect();
        columns.sort();
        for chunk in [
            change(&columns),
            if in_changes { document(2, &columns, &[]) } else { document(2, &[], &columns) },
        ] {
            let _ = new(1).merge(&chunk);
        }
    }
}
