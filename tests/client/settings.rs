//! The commands `rule` and `index`.

use serde_json::{Value, json};

use crate::rig::Shell;

fn json(shell: &Shell, words: &str) -> Value {
    serde_json::from_str(shell.run(&format!("{words} -o json")).well()).unwrap()
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn rule_is_set_in_parts_tested_and_deleted() {
    let shell = Shell::with_tokens();
    let token = shell.run("token create --name anna --read orders").well().trim().to_owned();
    shell.run(r#"put orders/1 '{"driver":"ben"}'"#).well();
    let can_read = || shell.run(&format!("get orders/1 --token {token}")).code == Some(0);
    assert!(can_read());
    let (read, write) = ("doc.driver == auth.name", "new.driver == auth.name");
    assert!(shell.run(&format!("rule set orders --read '{read}'")).err.contains(": changed: set the rule"));
    assert!(shell.run(&format!("rule set orders --read '{read}'")).err.contains("nothing changed"));
    shell.run(&format!("rule set orders --write '{write}'")).well();
    assert!(!can_read(), "the condition for reading must stay");
    assert_eq!(json(&shell, "rule list"), json!([{"collection": "orders", "read": read, "write": write}]));
    let verdicts = json(&shell, r#"rule test orders/1 --name anna --new '{"driver":"anna"}'"#);
    let verdict = |action, allowed| json!({"action": action, "allowed": allowed, "decided_by": "rule"});
    assert_eq!(verdicts[0], verdict("read", false));
    assert_eq!(
        json(&shell, r#"rule test orders/1 --name ben --new '{"driver":"ben"}'"#)[1],
        verdict("write", true)
    );

    shell.run("rule set orders --read 'doc.driver =='").failed(1);
    shell.run("rule set orders").failed(2);
    shell.run("rule set orders --write ''").well();
    assert_eq!(json(&shell, "rule show orders")["rule"], json!({"read": read}));
    shell.run(&shell.run("rule set orders --read ''").hint()).well();
    assert!(can_read());
    assert!(shell.run("rule rm orders").failed(1).contains("has no rule"));
}

#[test]
fn indexes_are_defined_listed_and_deleted() {
    let shell = Shell::new();
    assert_eq!(json(&shell, "index list"), json!([]));
    for (words, message) in [
        ("airports/where --fields doc.country,doc.city", ": changed: created"),
        (r#"airports/where --definition '{"fields":["doc.country","doc.city"]}'"#, "nothing changed"),
        ("airports/where --geo doc.position", ": changed: replaced"),
        ("notes/words --text doc.title,doc.body", ": changed: created"),
    ] {
        let done = shell.run(&format!("index set {words}"));
        assert!(done.code == Some(0) && done.err.contains(message), "{words}: {}", done.err);
    }
    let listed = |words| -> Value {
        json(&shell, words)
            .as_array()
            .unwrap()
            .iter()
            .map(|it| json!([it["index"], it["definition"]]))
            .collect()
    };
    let words = json!(["notes/words", {"text": ["doc.title", "doc.body"]}]);
    assert_eq!(listed("index list"), json!([["airports/where", {"geo": "doc.position"}], words]));
    assert_eq!(listed("index list notes"), json!([words]));
    shell.run("index set notes/x").failed(2);
    shell.run("index set notes/x --geo doc.a --text doc.b").failed(2);
    let done = shell.run("index rm notes/none airports/where");
    assert!(
        done.failed(1).contains("no index \"none\"") && done.err.contains("deleted index airports/where")
    );
    assert_eq!(listed("index list"), json!([words]));
    assert!(shell.run("index set notes/all --fields doc").err.contains("warning: an index on doc"));
    assert!(json(&shell, "index list")[0]["warning"].is_string());
}
