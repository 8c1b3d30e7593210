//! The hints in errors work when they are followed.

use serde_json::{Value, json};

use crate::rig::Shell;

#[test]
fn hint_for_a_collection_that_is_not_taken_evicts_no_other() {
    let shell = Shell::new();
    shell.run("take notes").well();
    shell.run(&shell.run("put orders/1 {}").hint()).well();
    shell.run("put orders/1 {}").well();
    assert_eq!(shell.run("take").well(), "takes notes, orders\n");
}

#[test]
fn hint_for_a_missing_token_leads_to_one_that_works() {
    let mut shell = Shell::with_tokens();
    let secret = shell.variables.pop().unwrap();
    let refused = shell.run("members");
    assert!(refused.failed(1).contains("--admin") && refused.err.contains("PEAT_TOKEN"), "{}", refused.err);
    assert!(refused.err.contains("where PEAT_FORMATION_SECRET is set"), "{}", refused.err);
    shell.variables.push(secret);
    let token = shell.run(&format!("{} --admin", refused.hint())).well().trim().to_owned();
    shell.variables = vec![("PEAT_TOKEN", token)];
    shell.run("members").well();
    assert!(shell.run("token create --name anna --role dispatch").failed(2).contains("--read"));
}

#[test]
fn hint_for_the_replacement_of_a_device_keeps_its_limits() {
    let shell = Shell::new();
    assert_eq!(shell.run("invite truck --read maps,orders").code, Some(0));
    assert_eq!(shell.run(&shell.run("revoke truck").hint()).code, Some(0));
    let members: Vec<Value> = serde_json::from_str(shell.run("members -o json").well()).unwrap();
    let new = members.iter().find(|member| member["kind"] == "invited").unwrap();
    assert_eq!((&new["read"], &new["write"]), (&json!(["maps", "orders"]), &json!([])));
}

#[test]
fn hint_for_a_deadline_in_a_collection_with_history_lets_the_import_succeed() {
    let shell = Shell::new();
    let line = json!({"collection": "rows", "id": "a", "document": {}, "expires_at": "2090-01-01T00:00:00Z"});
    std::fs::write(shell.folder.path().join("lines"), line.to_string()).unwrap();
    shell.run(&shell.run("import lines").hint()).well();
    shell.run("import lines").well();
}
