//! The bytes and the limits of rows. The simulator checks how they merge.

use proptest::prelude::*;
use serde_json::{Map, Value};

use super::*;
use crate::any_json::any_value;
use crate::document::row_json;
use crate::id::NodeTag;

fn written<'a>(before: &Row<'a>, node: u8, json: &'a str) -> Row<'a> {
    let (mut row, stamp) = (before.clone(), before.next_stamp(node.into()));
    row.write(json, NewestWrite { stamp, node: NodeTag([node; 8]), deadline_ms: Some(5), by: "al" });
    row
}

fn sample() -> Vec<u8> {
    written(&written(&Row::default(), 1, r#"{"a":1,"b":2}"#), 1, r#"{"a":1}"#).pack().0.into()
}

#[test]
fn rows_have_the_bytes_that_are_drawn() {
    let (times, fields) = (b"R\0\x81\x80\x04\x05\0", b"\x01\x01b\0\x01\x01{\"a\":1}");
    assert_eq!(sample(), [&times[..], &[1; 8], b"\x02al\0\0\x01", &[1; 8], &[0; 4], fields].concat());
}

#[test]
fn changed_bytes_are_refused_or_merge_to_a_valid_row() {
    let sample = sample();
    let mine = Row::check(&sample).unwrap().0;
    for at in 0..sample.len() {
        assert!(Row::check(&sample[..at]).is_err());
        for byte in 0..=u8::MAX {
            let bytes = [&sample[..at], &[byte], &sample[at + 1..]].concat();
            if let Ok((theirs, _)) = Row::check(&bytes) {
                Row::check(&mine.merge(&theirs, 0).pack().0).unwrap();
            }
        }
    }
    let far = Row { newest: NewestWrite { stamp: Stamp(1 << 62), ..mine.newest }, ..mine };
    assert!(Row::check(&far.pack().0).unwrap_err().contains("year 4000"));
}

#[test]
fn many_writers_and_removed_fields_leave_a_small_row() {
    let texts: Vec<String> = (0..100).map(|number| format!(r#"{{"f{number}":0}}"#)).collect();
    let (mut chain, mut merged, mut copies) = (Row::default(), Row::default(), Vec::new());
    for (node, json) in (0..).zip(&texts) {
        chain = written(&chain, node, json);
        merged = merged.merge(&written(&written(&Row::default(), node, json), node, "{}"), 0);
        for row in [&chain, &merged] {
            assert!(
                row.known.writers.len() <= WRITERS_COUNT_MAX
                    && row.removed().count() <= REMOVED_FIELDS_COUNT_MAX
            );
            assert_eq!(&Row::check(&row.pack().0).unwrap().0, row);
        }
        copies.push(chain.clone());
    }
    assert!(copies.iter().all(|late| chain.merge(late, 0).pack().1 == texts[99]));
}

proptest! {
    #[test]
    fn any_object_stays_as_it_was_written(
        objects in prop::collection::vec(prop::collection::vec((r#"[a!,:"\\\né]{0,2}"#, any_value()), 0..5), 2),
    ) {
        let texts: Vec<_> = objects.into_iter().filter_map(|fields| row_json(&Map::<String, Value>::from_iter(fields)).ok()).collect();
        let mut row = Row::default();
        for json in &texts {
            row = written(&row, 1, json);
            let bytes = row.pack().0;
            prop_assert_eq!(Row::check(&bytes).unwrap(), (row.clone(), &**json));
        }
    }
}
