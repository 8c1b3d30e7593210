//! What a restore does with edits and deletes that came after the backup.

use serde_json::{Value, json};

use super::{call, run, warns};
use crate::rig::node;

#[test]
fn restore_counts_later_changes_and_undoes_them_only_with_overwrite() {
    let (folder, first) = node();
    call(&first, "PUT collections/rows", json!({"history": "latest"}));
    let saved = json!({"deleted": {"n": 1}, "edited": {"n": 1}, "same": {"n": 1}});
    for name in ["orders", "rows"] {
        for id in ["deleted", "edited", "same", "gone"] {
            first.put(&format!("{name}/{id}"), &json!({"n": 1}));
        }
        call(&first, &format!("DELETE documents/{name}/gone"), Value::Null);
    }
    run(&first, &folder, "backup all.tar").well();
    run(&first, &folder, "restore all.tar").well();

    for name in ["orders", "rows"] {
        first.put(&format!("{name}/edited"), &json!({"n": 2}));
        call(&first, &format!("DELETE documents/{name}/deleted"), Value::Null);
    }
    let content = || json!([first.collection("orders"), first.collection("rows")]);
    let later = json!({"edited": {"n": 2}, "same": {"n": 1}});
    for (options, count) in [("", 4), (" --with-history", 4), (" --collection rows", 2)] {
        let done = run(&first, &folder, &format!("restore all.tar{options}"));
        assert_eq!(content(), json!([later, later]), "{options}");
        warns(&done, &format!("left {count} documents alone"));
        warns(&done, "restore with --overwrite");
    }

    let (_data, new) = node();
    run(&new, &folder, "restore all.tar").well();
    run(&first, &folder, "restore all.tar --overwrite").well();
    assert_eq!(content(), json!([saved, saved]));
    assert_eq!(json!([new.collection("orders"), new.collection("rows")]), content());
}

#[test]
fn restore_rejects_options_that_contradict_its_mode() {
    let (folder, node) = node();
    for options in ["--erased", "--overwrite --with-history", "--overwrite --trust-markers"] {
        assert!(run(&node, &folder, &format!("restore all.tar {options}")).failed(2).contains("--overwrite"));
    }
}
