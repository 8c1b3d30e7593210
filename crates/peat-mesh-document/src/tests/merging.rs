//! Tests with several replicas that write before they sync.

use super::*;

#[test]
fn concurrently_created_objects_keep_all_fields() {
    let mut a = with(1, r#"{"name":"a","pos":{"lat":1,"deep":{"x":1}},"only_a":true}"#);
    let mut b = with(2, r#"{"name":"b","pos":{"lon":2,"deep":{"y":2}},"only_b":true}"#);
    meet(&mut a, &mut b);
    check_reads(
        &a,
        r#"{"name":"b","only_a":true,"only_b":true,"pos":{"deep":{"x":1,"y":2},"lat":1,"lon":2}}"#,
    );
}

#[test]
fn three_replicas_that_created_the_same_objects_keep_all_fields() {
    let mut docs = [
        with(1, r#"{"o":{"p":{"a":1,"all":1}}}"#),
        with(2, r#"{"o":{"p":{"b":2,"all":2}}}"#),
        with(3, r#"{"o":{"p":{"c":3,"all":3},"q":3}}"#),
    ];
    let changes: Vec<u8> = docs.iter().flat_map(all).collect();
    for doc in &mut docs {
        doc.merge(&changes).unwrap();
        check_reads(doc, r#"{"o":{"p":{"a":1,"b":2,"c":3,"all":3},"q":3}}"#);
    }
    check_same(&docs[0], &docs[1]);
    check_same(&docs[1], &docs[2]);
}

#[test]
fn concurrent_changes_to_fields_of_a_merged_object_are_kept() {
    let mut a = with(1, r#"{"o":{"a":1,"x":0}}"#);
    let mut b = with(2, r#"{"o":{"b":1,"x":1}}"#);
    meet(&mut a, &mut b);
    put(&mut a, r#"{"o":{"a":10,"b":1,"x":1,"new_a":1}}"#);
    put(&mut b, r#"{"o":{"a":1,"b":20,"x":1,"new_b":1}}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"o":{"a":10,"b":20,"x":1,"new_a":1,"new_b":1}}"#);
}

#[test]
fn edits_of_a_replica_without_the_merge_are_kept() {
    let mut a = with(1, r#"{"o":{"a":1}}"#);
    let b = with(2, r#"{"o":{"b":1}}"#);
    let mut late = copy(&a, 3);
    a.merge(&all(&b)).unwrap();
    put(&mut a, r#"{"o":{"a":2,"b":2}}"#);
    put(&mut late, r#"{"o":{"a":1,"late":1}}"#);
    meet(&mut a, &mut late);
    check_reads(&a, r#"{"o":{"a":2,"b":2,"late":1}}"#);
}

#[test]
fn a_field_removed_from_a_merged_object_stays_removed() {
    let mut a = with(1, r#"{"o":{"x":1,"p":{"q":1},"keep":1}}"#);
    let mut b = with(2, r#"{"o":{"x":2,"p":{"r":2},"keep":2}}"#);
    meet(&mut a, &mut b);
    put(&mut a, r#"{"o":{"keep":2}}"#);
    check_reads(&a, r#"{"o":{"keep":2}}"#);
    meet(&mut a, &mut b);
    check_reads(&b, r#"{"o":{"keep":2}}"#);
    put(&mut b, r#"{"o":{"keep":2,"p":{"s":3}}}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"o":{"keep":2,"p":{"s":3}}}"#);
}

#[test]
fn an_object_over_a_scalar_restores_no_hidden_fields() {
    let mut a = with(1, r#"{"o":{"k":{"old":1}}}"#);
    let mut b = with(2, r#"{"o":{"k":{"older":1}}}"#);
    meet(&mut a, &mut b);
    put(&mut a, r#"{"o":{"k":5}}"#);
    check_reads(&a, r#"{"o":{"k":5}}"#);
    put(&mut a, r#"{"o":{"k":{"new":1}}}"#);
    meet(&mut a, &mut b);
    check_reads(&b, r#"{"o":{"k":{"new":1}}}"#);
}

#[test]
fn concurrent_objects_over_a_scalar_merge_without_the_scalar() {
    let mut a = with(1, r#"{"k":1}"#);
    let mut b = copy(&a, 2);
    let mut c = copy(&a, 3);
    put(&mut a, r#"{"k":{"a":1}}"#);
    put(&mut b, r#"{"k":"b"}"#);
    put(&mut c, r#"{"k":{"c":1}}"#);
    a.merge(&all(&b)).unwrap();
    a.merge(&all(&c)).unwrap();
    check_reads(&a, r#"{"k":{"a":1,"c":1}}"#);
}

#[test]
fn objects_that_replace_one_list_element_keep_all_fields() {
    let mut a = with(1, r#"{"l":[1,"x",3]}"#);
    let mut b = copy(&a, 2);
    // Both replicas replace the same scalar element with an object.
    put(&mut a, r#"{"l":[1,{"a":1},3]}"#);
    put(&mut b, r#"{"l":[1,{"b":1},3]}"#);
    meet(&mut a, &mut b);
    let read = a.to_json().unwrap();
    assert!(read.contains("\"a\":1") && read.contains("\"b\":1"), "{read}");
}

#[test]
fn a_concurrent_edit_restores_a_deleted_document() {
    let mut a = with(1, r#"{"x":1,"y":{"z":2}}"#);
    let mut b = copy(&a, 2);
    a.delete(3_000);
    put(&mut b, r#"{"x":5,"y":{"z":2}}"#);
    meet(&mut a, &mut b);
    assert!(!a.is_deleted());
    check_reads(&a, r#"{"x":5,"y":{"z":2}}"#);
    a.delete(4_000);
    meet(&mut a, &mut b);
    assert!(b.is_deleted());
}

#[test]
fn an_old_copy_does_not_restore_a_deleted_document() {
    let mut a = with(1, r#"{"x":1}"#);
    let stale = copy(&a, 2);
    a.delete(3_000);
    let merged = a.merge(&stale.save()).unwrap();
    assert_eq!(merged, Merged::default());
    assert!(a.is_deleted());
    let mut stale = stale;
    meet(&mut a, &mut stale);
    assert!(stale.is_deleted());
}

#[test]
fn concurrent_deletions_leave_the_document_deleted() {
    let mut a = with(1, r#"{"x":1}"#);
    let mut b = copy(&a, 2);
    a.delete(3_000);
    b.delete(3_000);
    meet(&mut a, &mut b);
    assert_eq!(a.heads().as_slice().len(), 2);
    assert!(a.is_deleted());
    assert_eq!(a.delete(4_000), None);
}

#[test]
fn a_put_of_equal_content_wins_over_a_concurrent_deletion() {
    let mut a = with(1, r#"{"x":1}"#);
    let mut b = copy(&a, 2);
    a.delete(3_000);
    b.delete(3_000);
    put(&mut b, r#"{"x":1}"#);
    meet(&mut a, &mut b);
    assert!(!a.is_deleted());
    check_reads(&a, r#"{"x":1}"#);
}

#[test]
fn counters_add_up() {
    let mut a = with(1, r#"{"n":{"$counter":10},"l":[{"$counter":0}]}"#);
    let mut b = copy(&a, 2);
    put(&mut a, r#"{"n":{"$counter":13},"l":[{"$counter":1}]}"#);
    put(&mut b, r#"{"n":{"$counter":8},"l":[{"$counter":1}]}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"n":{"$counter":11},"l":[{"$counter":2}]}"#);
}

#[test]
fn texts_merge_character_by_character() {
    let mut a = with(1, r#"{"t":{"$text":"the quick fox"}}"#);
    let mut b = copy(&a, 2);
    put(&mut a, r#"{"t":{"$text":"the very quick fox"}}"#);
    put(&mut b, r#"{"t":{"$text":"the quick 🦊!"}}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"t":{"$text":"the very quick 🦊!"}}"#);
}

#[test]
fn concurrent_insertions_deletions_and_changes_of_a_list_merge() {
    let mut a = with(1, r#"{"l":["a","b","c","d"]}"#);
    let mut b = copy(&a, 2);
    put(&mut a, r#"{"l":["0","a","c","d"]}"#);
    put(&mut b, r#"{"l":["a","b","c","D","e"]}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"l":["0","a","c","D","e"]}"#);
}

#[test]
fn concurrent_changes_to_fields_of_a_list_element_merge() {
    let mut a = with(1, r#"{"l":[{"id":1,"n":"x","v":1},{"id":2,"n":"y","v":2}]}"#);
    let mut b = copy(&a, 2);
    put(&mut a, r#"{"l":[{"id":1,"n":"x","v":1},{"id":2,"n":"Y","v":2}]}"#);
    put(&mut b, r#"{"l":[{"id":2,"n":"y","v":20}]}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"l":[{"id":2,"n":"Y","v":20}]}"#);
}

#[test]
fn concurrently_created_lists_texts_and_counters_do_not_merge() {
    let mut a = with(1, r#"{"l":[1],"t":{"$text":"a"},"n":{"$counter":1},"o":{"n":{"$counter":1}}}"#);
    let mut b = with(2, r#"{"l":[2],"t":{"$text":"b"},"n":{"$counter":2},"o":{"n":{"$counter":2}}}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"l":[1],"t":{"$text":"a"},"n":{"$counter":1},"o":{"n":{"$counter":1}}}"#);
    put(&mut a, r#"{"l":[1,2],"t":{"$text":"ab"},"n":{"$counter":5},"o":{"n":{"$counter":5}}}"#);
    put(&mut b, r#"{"l":[0,1],"t":{"$text":"_a"},"n":{"$counter":2},"o":{"n":{"$counter":2}}}"#);
    meet(&mut a, &mut b);
    check_reads(&a, r#"{"l":[0,1,2],"t":{"$text":"_ab"},"n":{"$counter":6},"o":{"n":{"$counter":6}}}"#);
}
