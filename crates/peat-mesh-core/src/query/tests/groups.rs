//! Aggregates over lists, times as keys, and the order of groups.

use super::*;

/// Returns the values of these columns for each group.
fn table(rig: &Rig, functions: &str, groups: Option<&str>, order: Option<&str>, columns: &[&str]) -> Value {
    let aggregation = aggregation(functions, groups, order).unwrap();
    let selection = Selection { collection: "c".to_owned(), filter: None };
    let groups = aggregation.run(&rig.store, &selection, &mut |_| true).unwrap().groups;
    groups.iter().map(|group| Value::from_iter(columns.iter().map(|name| group[*name].clone()))).collect()
}

/// Returns documents around the night in which Berlin repeats an hour.
fn times() -> Rig {
    let mut rig = Rig::new();
    rig.put("a:1", &json!({"at": "2026-10-25T02:30:00+02:00"}));
    rig.put("a:2", &json!({"at": "Sun, 25 Oct 2026 01:10:00 GMT"}));
    rig.put("b:1", &json!({"at": {"$timestamp": "2026-10-25T23:00:00Z"}}));
    rig.put("b:2", &json!({"at": "2026-09-30 22:00Z"}));
    rig.put("b:3", &json!({"at": "2026-10-25 10:00"}));
    rig
}

#[test]
fn aggregates_look_into_lists_and_groups_do_not() {
    let mut rig = Rig::new();
    rig.put("1", &json!({"tags": ["a", "b"], "lines": [{"qty": 2}, {"qty": [3, 4]}, {"qty": "x"}, 9]}));
    rig.put("2", &json!({"tags": ["a", "b"], "lines": {"qty": 1}}));
    rig.put("3", &json!({"tags": ["c"], "lines": []}));
    let functions =
        ["count", "sum(doc.lines.qty)", "avg(doc.lines.qty)", "min(doc.lines.qty)", "max(doc.tags)"];
    assert_eq!(table(&rig, &functions.join(","), None, None, &functions), json!([[3, 10, 2.5, 1, "c"]]));
    let by = |group: &str| table(&rig, "count,sum(doc.lines.qty)", Some(group), None, &[group, "count"]);
    assert_eq!(by("doc.tags"), json!([[["a", "b"], 2], [["c"], 1]]));
    assert_eq!(by("doc.lines.qty"), json!([[null, 2], [1, 1]]));
}

#[test]
fn periods_follow_the_clocks_of_their_zone() {
    let rig = times();
    let by = |group: &str| table(&rig, "count", Some(group), None, &[group, "count"]);
    assert_eq!(
        by("hour(doc.at, 'Europe/Berlin')"),
        json!([
            [null, 1],
            ["2026-10-01T00:00:00+02:00", 1],
            ["2026-10-25T02:00:00+02:00", 1],
            ["2026-10-25T02:00:00+01:00", 1],
            ["2026-10-26T00:00:00+01:00", 1],
        ])
    );
    assert_eq!(by("day(timestamp(doc.at), 'Europe/Berlin')")[2], json!(["2026-10-25T00:00:00+02:00", 2]));
    assert_eq!(by("week(doc.at, 'Europe/Berlin')")[2], json!(["2026-10-19T00:00:00+02:00", 2]));
    assert_eq!(by("month(doc.at, 'Europe/Berlin')"), json!([[null, 1], ["2026-10-01T00:00:00+02:00", 4]]));
    assert_eq!(by("month(doc.at)")[1], json!(["2026-09-01T00:00:00+00:00", 1]));
    assert_eq!(by("hour(doc.at, \"Asia/Kathmandu\")")[1], json!(["2026-10-01T03:00:00+05:45", 1]));
    assert_eq!(by("timestamp(doc.at)")[1], json!([{"$timestamp": "2026-09-30T22:00:00.000Z"}, 1]));
    assert_eq!(by("prefix"), json!([["a", 2], ["b", 3]]));
}

#[test]
fn day_without_a_midnight_and_the_ends_of_the_calendar_have_a_group() {
    let mut rig = Rig::new();
    for (id, at) in
        [("1", "2026-09-06T12:00:00Z"), ("2", "9999-12-31T23:59:59Z"), ("3", "0000-01-01T00:00:00Z")]
    {
        rig.put(id, &json!({ "at": at }));
    }
    let group = "day(doc.at, 'America/Santiago')";
    let days = table(&rig, "count", Some(group), None, &[group]);
    assert_eq!((days.as_array().unwrap().len(), &days[2][0]), (3, &json!("2026-09-06T01:00:00-03:00")));
}

#[test]
fn groups_follow_their_order_with_null_last() {
    let rig = times();
    let hour = "hour(doc.at, 'Europe/Berlin')";
    let hours = table(
        &rig,
        "count",
        Some(&format!("prefix,{hour}")),
        Some("prefix,-hour(doc.at,'Europe/Berlin')"),
        &[hour],
    );
    assert_eq!((&hours[0][0], &hours[4][0]), (&json!("2026-10-25T02:00:00+01:00"), &Value::Null));
    for order in ["-count", "min(timestamp(doc.at))", "-prefix"] {
        let found = table(&rig, "count,min(timestamp(doc.at))", Some("prefix"), Some(order), &["prefix"]);
        assert_eq!(found, json!([["b"], ["a"]]), "{order}");
    }
    for group in
        ["day(doc.at, 'Berlin')", "day(doc.at, 'Etc/Unknown')", "day(doc.at, 1)", "day()", "year(doc.at)"]
    {
        assert!(aggregation("count", Some(group), None).is_err(), "{group}");
    }
}

#[test]
fn time_in_a_text_orders_and_is_indexed() {
    let mut rig = times();
    for has_index in [false, true] {
        assert_eq!(rig.ordered("timestamp(doc.at)"), ["b:2", "a:1", "a:2", "b:1", "b:3"]);
        assert_eq!(rig.ordered("-timestamp(doc.at)"), ["b:1", "a:2", "a:1", "b:2", "b:3"]);
        let (ids, index) = rig.find("timestamp(doc.at) > timestamp('2026-10-25T01:00:00Z')");
        assert_eq!((ids, index.is_some()), (vec!["a:2".to_owned(), "b:1".to_owned()], has_index));
        assert_eq!(rig.find("doc.at == '2026-10-25 10:00'"), (vec!["b:3".to_owned()], None));
        rig.define("at", &json!({"fields": ["timestamp(doc.at)"]}));
        rig.build();
    }
    for definition in [json!({"text": ["timestamp(doc.at)"]}), json!({"geo": "timestamp(doc.at)"})] {
        assert!(Definition::new("c", "x", &definition).is_err(), "{definition}");
    }
    assert!(Projection::parse("timestamp(doc.at)").is_err());
}
