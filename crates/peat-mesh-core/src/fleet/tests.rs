//! The files in a receipt.

use serde_json::json;

use super::ReceiptDraft;
use crate::index::fingerprints::Section;
use crate::store::{MemoryStore, Store};
use crate::wire::{DeliveryReceipt, SectionReceipt};
use crate::write::{DocumentWriter, WriteOp, WriteRequest};

/// Returns what a receipt says about the files 0 to 99, each in a document of its own. The last `late_count` follow the draft.
fn confirmed(has_file: fn(u8) -> bool, late_count: u64) -> Vec<Option<bool>> {
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    for number in 0..100 {
        let content = [("plan".to_owned(), json!({ "$blob": format!("{number:02x}").repeat(32) }))];
        let work = WriteOp::Put(content.into_iter().collect());
        writer.run(
            &store,
            vec![WriteRequest::of_client(format!("orders/{number}").parse().unwrap(), work)],
            0,
        );
    }
    let receipt = DeliveryReceipt::new([SectionReceipt::new(Section("orders".into()), [0; 12])].into_iter());
    let draft = ReceiptDraft { receipt, seq: store.last_seq().unwrap() - late_count };
    let files = draft.complete(&store, &|hash| has_file(hash[0])).sections[0].files.clone();
    (0..100).map(|number| files.listed(&[number; 32]).or(files.has_others)).collect()
}

#[test]
fn receipt_covers_all_files_if_few_are_missing_or_few_are_present() {
    let cases: [fn(u8) -> bool; 4] = [|_| true, |_| false, |number| number < 32, |number| number >= 32];
    for has_file in cases {
        assert_eq!(confirmed(has_file, 0), Vec::from_iter((0..100).map(has_file).map(Some)));
    }
}

#[test]
fn receipt_covers_the_newest_files_if_many_are_missing_and_many_are_present() {
    let expected = (0..100).map(|number| (number >= 68).then_some(number % 2 == 1));
    assert_eq!(confirmed(|number| number % 2 == 1, 0), Vec::from_iter(expected));
}

#[test]
fn receipt_of_a_section_that_has_changed_since_its_draft_covers_only_named_files() {
    let expected = (0..100).map(|number| (number >= 68).then_some(true));
    assert_eq!(confirmed(|_| true, 1), Vec::from_iter(expected));
}
