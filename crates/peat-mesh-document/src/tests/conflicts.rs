//! Each kind of conflict, and how it leaves the list.

use serde_json::json;

use super::*;

const ORDER: &str = r#"{"log":["created"],"n":{"$counter":1},"site":{"gate":"north"},"stops":[{"id":1}],"text":{"$text":"a"}}"#;
const SIGNED: &str = r#"{"log":["created","signed"],"n":{"$counter":3},"site":{"code":7,"gate":"north"},
    "stops":[{"done":true,"id":1}],"text":{"$text":"ab"}}"#;

fn listed(doc: &Document) -> Vec<String> {
    doc.conflicts()
        .unwrap()
        .iter()
        .map(|one| format!("{} {}={}", one.kind.as_str(), one.field, one.json))
        .collect()
}

fn apart(base: &str, office: &[&str], truck: &str) -> Document {
    let mut one = with(1, base);
    let mut other = copy(&one, 2);
    for json in office {
        put(&mut one, json);
    }
    put(&mut other, truck);
    meet(&mut one, &mut other);
    assert_eq!(one.conflicts(), other.conflicts());
    one
}

/// Uses or discards all conflicts.
pub(super) fn resolve(doc: &mut Document, is_used: bool) {
    let all = doc.conflicts().unwrap();
    let (used, discarded): (Vec<_>, Vec<_>) = all.iter().partition(|_| is_used);
    let Resolution { json, marks } = Resolution::new(&doc.to_json().unwrap(), &used, &discarded).unwrap();
    match json {
        Some(json) => doc.write(&object(&json), &Intent { resolved: marks, ..Intent::at(3_000) }).unwrap(),
        None => doc.delete(3_000),
    };
}

#[test]
fn edits_in_removed_and_replaced_values_are_listed_and_can_be_resolved() {
    for office in
        [&["{}"][..], &["{}", ORDER], &[r#"{"log":1,"n":[],"site":{"$text":""},"stops":{},"text":2}"#]]
    {
        let doc = apart(ORDER, office, SIGNED);
        let lost = [
            r#"removed doc.log=["created","signed"]"#,
            r#"removed doc.n={"$counter":3}"#,
            "removed doc.site.code=7",
            r#"removed doc.stops=[{"done":true,"id":1}]"#,
            r#"removed doc.text={"$text":"ab"}"#,
        ];
        assert_eq!(listed(&doc), lost);
        for is_used in [false, true] {
            let mut resolved = copy(&doc, 3);
            resolve(&mut resolved, is_used);
            let signed = if office.contains(&ORDER) {
                SIGNED.to_owned()
            } else {
                SIGNED.replace(r#","gate":"north""#, "")
            };
            check_reads(&resolved, &if is_used { signed } else { doc.to_json().unwrap() });
            assert_eq!(listed(&resolved), [""; 0]);
            put(&mut resolved, ORDER);
            assert_eq!(listed(&resolved), [""; 0]);
        }
    }
}

#[test]
fn further_items_and_increments_hide_no_lost_ones() {
    let mut doc = apart(ORDER, &["{}", ORDER], SIGNED);
    let before = listed(&doc);
    patch(
        &mut doc,
        json!([{"op": "append", "path": "/log", "value": "billed"}, {"op": "inc", "path": "/n", "by": 2}]),
    );
    assert_eq!(listed(&doc), before);
    patch(
        &mut doc,
        json!([{"op": "append", "path": "/log", "value": "signed"}, {"op": "add", "path": "/site/code", "value": 8}]),
    );
    assert_eq!(listed(&doc), [1, 3, 4].map(|at| before[at].clone()));
}

#[test]
fn edit_that_arrives_after_a_resolution_is_listed() {
    let mut office = with(1, r#"{"log":[]}"#);
    let mut truck = copy(&office, 2);
    put(&mut office, "{}");
    office.merge(&put(&mut truck, r#"{"log":[1]}"#).unwrap()).unwrap();
    resolve(&mut office, false);
    office.merge(&put(&mut truck, r#"{"log":[1,2]}"#).unwrap()).unwrap();
    assert_eq!(listed(&office), ["removed doc.log=[1,2]"]);
}

#[test]
fn edited_item_that_was_removed_comes_back_whole() {
    let mut doc =
        apart(r#"{"l":[{"id":1},{"id":2}]}"#, &[r#"{"l":[{"id":2}]}"#], r#"{"l":[{"id":1,"x":1},{"id":2}]}"#);
    assert_eq!(listed(&doc), [r#"removed doc.l[-]={"id":1,"x":1}"#]);
    resolve(&mut doc, true);
    check_reads(&doc, r#"{"l":[{"id":2},{"id":1,"x":1}]}"#);
    assert_eq!(listed(&doc), [""; 0]);
}

#[test]
fn undone_delete_is_listed_until_it_is_resolved() {
    let mut office = with(1, r#"{"a":1}"#);
    let mut truck = copy(&office, 2);
    office.delete(2_000);
    let mut recreated = copy(&office, 3);
    put(&mut recreated, r#"{"b":1}"#);
    put(&mut truck, r#"{"a":2}"#);
    meet(&mut recreated, &mut copy(&truck, 4));
    assert_eq!(listed(&recreated), [""; 0]);

    meet(&mut office, &mut truck);
    put(&mut office, r#"{"a":3}"#);
    for (mut doc, is_used) in [(office, true), (truck, false)] {
        assert_eq!(listed(&doc), ["deleted doc=null"]);
        resolve(&mut doc, is_used);
        assert_eq!((doc.is_deleted(), listed(&doc)), (is_used, Vec::new()));
    }
}

#[test]
fn delete_that_the_same_write_of_another_node_undoes_is_listed() {
    let mut deleted = with(1, r#"{"price":10}"#);
    deleted.delete(1_500);
    for before in [None, Some(with(1, r#"{"price":10}"#)), Some(deleted)] {
        for json in [r#"{"price":12}"#, r#"{"price":12,"sizes":[4]}"#] {
            let [mut office, mut truck] = [2, 3].map(|node| match &before {
                Some(before) => {
                    let mut doc = copy(before, node);
                    put(&mut doc, json);
                    doc
                }
                None => with(node, json),
            });
            office.delete(2_000);
            meet(&mut office, &mut truck);
            check_reads(&office, json);
            assert_eq!([listed(&office), listed(&truck)], [["deleted doc=null"]; 2]);
            resolve(&mut truck, true);
            meet(&mut office, &mut truck);
            assert!(office.is_deleted());
        }
    }
}

#[test]
fn item_that_two_moves_have_doubled_is_listed() {
    let items: [fn(char) -> Value; 2] = [|id| json!({"id": id}), |id| json!(id)];
    for item in items {
        let stops = |ids: &str| json!({"l": Vec::from_iter(ids.chars().map(item))}).to_string();
        for is_used in [false, true] {
            let mut doc = apart(&stops("abcde"), &[&stops("eabcd")], &stops("aebcd"));
            assert_eq!(listed(&doc), [format!("doubled doc.l[2]={}", item('e'))]);
            resolve(&mut doc, is_used);
            check_reads(&doc, &stops("eabcd"));
            assert_eq!(listed(&doc), [""; 0]);
        }
        assert_eq!(listed(&apart(&stops("ab"), &[&stops("bcc")], &stops("b"))), [""; 0]);
    }
}

#[test]
fn two_different_lists_stay_a_conflict() {
    let doc = apart("{}", &[r#"{"at":[1,2]}"#], r#"{"at":[3,4]}"#);
    let lost = if doc.to_json().unwrap().contains('1') { "[3,4]" } else { "[1,2]" };
    assert_eq!(listed(&doc), [format!("value doc.at={lost}")]);
}

#[test]
fn files_are_those_that_conflicts_name() {
    let base = r#"{"old":{"$blob":"o"},"photos":[]}"#;
    let mut doc =
        apart(base, &[r#"{"plan":{"$blob":"a"}}"#], r#"{"photos":[{"$blob":"p"}],"plan":{"$blob":"b"}}"#);
    let files = |doc: &Document| Vec::from_iter(FoundConflicts::read(&[doc.save()], 0).unwrap().files);
    assert_eq!(files(&doc), [if doc.to_json().unwrap().contains("\"a\"") { "b" } else { "a" }, "p"]);
    assert!(may_name_files(&doc.save()) && !may_name_files(&with(1, ORDER).save()));
    resolve(&mut doc, false);
    assert_eq!(files(&doc), [""; 0]);
}

#[test]
fn one_of_two_files_wins_with_its_own_members_and_the_other_is_one_conflict() {
    let draft = json!({"$blob": "d", "name": "report.pdf", "size": 1, "type": "application/pdf"});
    let report = json!({"$blob": "r", "name": "report.pdf", "size": 2, "type": "application/pdf"});
    let photo = json!({"$blob": "p", "name": "form.jpg", "size": 3, "type": "image/jpeg"});
    let order = |file: &serde_json::Value| json!({ "file": file }).to_string();
    for base in [order(&draft), "{}".to_owned()] {
        for (office, truck) in [(&report, &photo), (&photo, &report)] {
            let doc = apart(&base, &[&order(office)], &order(truck));
            let (won, lost) =
                if doc.to_json().unwrap() == order(office) { (office, truck) } else { (truck, office) };
            assert_eq!(doc.to_json().unwrap(), order(won));
            assert_eq!(listed(&doc), [format!("value doc.file={lost}")]);
            for (is_used, file) in [(false, won), (true, lost)] {
                let mut resolved = copy(&doc, 3);
                resolve(&mut resolved, is_used);
                assert_eq!((resolved.to_json().unwrap(), listed(&resolved)), (order(file), vec![]));
            }
        }
    }
}

#[test]
fn caption_merges_with_a_new_file_in_a_field_and_in_a_list() {
    let order = |hash: &str, caption: &str| {
        let file = json!({"$blob": hash, "name": "a.jpg", "size": hash.len(), "caption": caption});
        json!({"cover": file, "photos": [file]}).to_string()
    };
    let [base, swapped, captioned, both] =
        [("large", "pump"), ("s", "pump"), ("large", "leaks"), ("s", "leaks")]
            .map(|(hash, text)| order(hash, text));
    for (office, truck) in [(&swapped, &captioned), (&captioned, &swapped)] {
        let doc = apart(&base, &[office], truck);
        assert_eq!((doc.to_json().unwrap(), listed(&doc)), (both.clone(), vec![]));
        assert_eq!(
            crate::rebase([&object(&base), &object(office), &object(truck)], true).unwrap(),
            object(&both)
        );
    }
}

#[test]
fn use_of_a_lost_file_keeps_the_caption_and_drops_the_name_of_the_other_file() {
    let office =
        [r#"{"f":{"$blob":"x","caption":"old"}}"#, r#"{"f":{"$blob":"o","caption":"new","name":"o"}}"#];
    let mut doc =
        apart(r#"{"f":{"$blob":"d","caption":"old"}}"#, &office, r#"{"f":{"$blob":"t","caption":"old"}}"#);
    assert_eq!(listed(&doc), [r#"value doc.f={"$blob":"t","caption":"old"}"#]);
    assert!(FoundConflicts::read(&[doc.save()], 0).unwrap().files.contains("t"));
    resolve(&mut doc, true);
    assert_eq!((&*doc.to_json().unwrap(), listed(&doc)), (r#"{"f":{"$blob":"t","caption":"new"}}"#, vec![]));
}

#[test]
fn new_file_in_a_removed_reference_is_a_conflict() {
    let doc = apart(r#"{"f":{"$blob":"d","size":1}}"#, &["{}"], r#"{"f":{"$blob":"t","size":1}}"#);
    assert_eq!(listed(&doc), [r#"removed doc.f={"$blob":"t","size":1}"#]);
}

#[test]
fn file_without_a_name_wins_with_its_own_size_and_type() {
    let [named, bare] = [
        r#"{"f":{"$blob":"n","name":"n","size":1,"type":"n"}}"#,
        r#"{"f":{"$blob":"b","size":2,"type":"b"}}"#,
    ];
    for (office, truck) in [(named, bare), (bare, named)] {
        let json = apart(r#"{"f":{"$blob":"d"}}"#, &[office], truck).to_json().unwrap();
        assert!([named, &bare.replace(r#""size""#, r#""name":"n","size""#)].contains(&&*json), "{json}");
    }
}

#[test]
fn edit_of_an_earlier_content_brings_its_file_with_its_own_members() {
    let [base, edited, present] = [("d", "a.pdf"), ("r", "a.pdf"), ("p", "b.jpg")]
        .map(|(hash, name)| object(&json!({"file": {"$blob": hash, "name": name}}).to_string()));
    assert_eq!(crate::rebase([&base, &edited, &present], false).unwrap(), edited);
}

#[test]
fn value_names_each_version_that_has_a_part_of_it() {
    let doc = apart(r#"{"log":[]}"#, &[r#"{"log":["secret"]}"#, "{}"], r#"{"log":["mine"]}"#);
    let lost = doc.conflicts().unwrap().remove(0);
    let contents =
        [lost.version].into_iter().chain(lost.sources).map(|version| doc.last_json_at(&version).unwrap());
    assert_eq!(Vec::from_iter(contents), [r#"{"log":["mine"]}"#, r#"{"log":["secret"]}"#]);
}

#[test]
fn item_that_returns_replaces_only_its_own_fields_when_its_list_is_removed() {
    let base = r#"{"stops":[{"id":1,"site":{}}]}"#;
    for (site, is_listed) in
        [(json!({}), true), (json!({"code": 7}), true), (json!({"gate": "south"}), false)]
    {
        let mut office = with(1, base);
        let [mut truck, mut hub] = [2, 3].map(|node| copy(&office, node));
        put(&mut truck, r#"{"stops":[{"id":1,"site":{"gate":"north"}}]}"#);
        put(&mut office, r#"{"stops":[]}"#);
        put(&mut hub, "{}");
        meet(&mut office, &mut truck);
        put(&mut office, &json!({"stops": [{"id": 1, "site": site}]}).to_string());
        assert_eq!(listed(&office).concat().contains("north"), is_listed, "{:?}", listed(&office));
        meet(&mut office, &mut hub);
        assert_eq!(listed(&office).concat().contains("north"), is_listed, "{:?}", listed(&office));
    }
}

#[test]
fn first_append_in_a_new_object_resolves_no_undone_delete() {
    let mut office = with(1, r#"{"stops":[]}"#);
    let mut truck = copy(&office, 2);
    office.delete(2_000);
    patch(&mut truck, json!([{"op": "append", "path": "/stops", "value": {"id": 1}}]));
    meet(&mut office, &mut truck);
    assert_eq!(listed(&office), ["deleted doc=null"]);
    patch(&mut office, json!([{"op": "append", "path": "/stops/0/log", "value": "seen"}]));
    assert_eq!(listed(&office), ["deleted doc=null"]);
}

/// The office moves the first stop to the end, while the truck appends to a list in it. Returns the office, and a hub with only the move.
fn moved_beside_an_append(path: &str) -> (Document, Document) {
    let mut office = with(1, r#"{"stops":[{"id":1,"log":[]},{"id":2},{"id":3}]}"#);
    let mut truck = copy(&office, 2);
    patch(&mut truck, json!([{"op": "append", "path": path, "value": "signed"}]));
    patch(&mut office, json!([{"op": "move", "from": "/stops/0", "path": "/stops/2"}]));
    let hub = copy(&office, 3);
    office.merge(&all(&truck)).unwrap();
    assert!(listed(&office).concat().contains("signed"));
    (office, hub)
}

#[test]
fn second_move_beside_another_edit_replaces_no_lost_edit() {
    let (mut office, mut hub) = moved_beside_an_append("/stops/0/log");
    patch(&mut hub, json!([{"op": "append", "path": "/stops/2/log", "value": "paid"}]));
    patch(&mut office, json!([{"op": "move", "from": "/stops/2", "path": "/stops/0"}]));
    meet(&mut office, &mut hub);
    let lost = listed(&office).concat();
    assert!(lost.contains("signed") && lost.contains("paid"), "{lost}");
}

#[test]
fn write_of_a_field_replaces_the_lost_edits_inside_it() {
    let (mut office, _) = moved_beside_an_append("/stops/0/site/log");
    patch(&mut office, json!([{"op": "add", "path": "/stops/2/site", "value": "closed"}]));
    assert_eq!(listed(&office), [""; 0]);
}
