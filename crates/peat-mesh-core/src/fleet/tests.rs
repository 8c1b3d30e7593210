//! The files in a receipt, and the counts of what waits at either end.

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

#[test]
fn list_and_change_index_find_the_same_later_changes() {
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
    let doc = |number: u64| match number % 100 {
        0 => format!("c/few:{number}"),
        1 => format!("c/few-more:{number}"),
        _ => format!("c/many:{number}"),
    };
    let puts =
        (0..6_000).map(doc).chain(["c/few".to_owned()]).map(|doc| (doc, WriteOp::Put(Default::default())));
    let works = puts.chain([100, 102].map(|number| (doc(number), WriteOp::Delete)));
    writer.run(&store, works.map(|(doc, work)| WriteRequest::of_client(doc.parse().unwrap(), work)), 0);
    let changes = store.changes_since(0, usize::MAX).unwrap();
    let sections = ["c", "c/few", "c/many", "c/none"].map(|name| Section(name.into()));
    for marks in [[0; 4], [5_900, 10, 3_000, 0], [0, 5_000, 5_990, 6_003], [6_003; 4]] {
        let found = super::later::later_changes(&store, sections.iter().zip(marks)).unwrap();
        for (section, mark) in sections.iter().zip(marks) {
            let later = changes.iter().filter(|it| it.seq > mark && section.has(&it.doc));
            let live = later.clone().filter(|it| it.action == crate::store::Action::Put);
            let none = Default::default();
            let found = found.of(section).unwrap_or(&none);
            assert_eq!(found.all, Vec::from_iter(later.map(|it| it.seq)));
            assert_eq!(found.live, Vec::from_iter(live.map(|it| it.seq)));
        }
    }
}

#[test]
fn count_without_stranded_writes_holds_only_for_its_rights() {
    let store = MemoryStore::default();
    let put = |number| {
        WriteRequest::of_client(format!("c/{number}").parse().unwrap(), WriteOp::Put(Default::default()))
    };
    DocumentWriter::new(&store, [1; 16]).unwrap().run(&store, (0..5_000).map(put), 0);
    let count = |write: &str| {
        let rights = crate::membership::MemberRights::new("", write).unwrap();
        let all = super::stranded_writes(&store, crate::id::EndpointId([1; 32]).tag(), &rights).unwrap();
        all.iter().map(|writes| writes.documents).sum::<u64>()
    };
    assert_eq!(count("c"), 0);
    assert!(store.note("unstranded").unwrap().starts_with("[5000,"));
    assert_eq!([count("c"), count("d")], [0, 5_000]);
}

#[test]
fn snapshot_gets_the_marks_that_have_advanced_and_notices_one_that_was_wrong() {
    let mut known = super::KnownFleet::default();
    [[1; 12], [2; 12]].into_iter().for_each(|state| known.hold(state, Some(5)));
    let earlier = known.clone();
    known.set_mark([2; 12], Some(9));
    assert_eq!(known.marks_since(&earlier), Some(vec![([2; 12], 9)]));
    known.set_mark([1; 12], None);
    assert_eq!(known.marks_since(&earlier), None);
}

#[test]
fn orders_of_many_leaves_wait_since_their_first_write() {
    let store = MemoryStore::default();
    let mut writer = DocumentWriter::new(&store, [255; 16]).unwrap();
    // More sections than one turn lists, so that the change index serves the others.
    let leaves = Vec::from_iter((0..200_u8).map(|number| {
        let name = crate::id::NodeName::new(&format!("van-{number}")).unwrap();
        (
            crate::id::EndpointId([number; 32]),
            crate::membership::MemberRights::none().own("orders", &name).unwrap(),
        )
    }));
    let start_ms = 1_800_000_000_000;
    for (order, number) in (0..2).flat_map(|order| (0..200).map(move |number| (order, number))) {
        let doc = format!("orders/van-{number}:{order}").parse().unwrap();
        writer.run(
            &store,
            [WriteRequest::of_client(doc, WriteOp::Put(Default::default()))],
            start_ms + 1_000 * order + number,
        );
    }
    let asked = Vec::from_iter(leaves.iter().map(|(key, rights)| (*key, rights)));
    let waiting = super::KnownFleet::default().waiting(&store, &asked).unwrap();
    let expected =
        (0..200).map(|number| super::WaitingDocuments { count: 2, since_ms: Some(start_ms + number) });
    assert_eq!(Vec::from_iter(waiting.into_values()), Vec::from_iter(expected));
}
