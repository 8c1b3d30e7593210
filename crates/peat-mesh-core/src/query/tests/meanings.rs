//! What `!`, `+`, lists, conversions and `search` mean, in filters and in rules.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::access::Rule;

/// Returns the result of a condition; `None` for an error, with which neither it nor its opposite matches.
fn truth(parse: impl Fn(&str) -> Filter, text: &str, document: &Value) -> Option<bool> {
    let [holds, misses] =
        [text, &format!("({text}) ? false : true")].map(|text| parse(text).matches("a:1", document));
    assert!(!(holds && misses), "{text}");
    (holds || misses).then_some(holds)
}

fn rule_for(auth: &Value) -> impl Fn(&str) -> Filter {
    let names = Map::from_iter([("auth".to_owned(), auth.clone())]);
    move |text| Filter::parse_rule(text, Variables { names: &names, now_ms: NOW_MS }).unwrap()
}

#[test]
fn not_is_true_for_what_is_empty_and_an_error_for_other_values() {
    for (values, wanted) in [
        (json!([true]), Some(false)),
        (json!([false, null, 0, -0.0, "", [], {}, {"$counter": 0}, {"$text": ""}]), Some(true)),
        (json!(["x", "false", 1, 0.5, [false], {"a": 0}, {"$timestamp": "1970-01-01T00:00:00Z"}]), None),
    ] {
        for value in values.as_array().unwrap() {
            let document = json!({ "v": value });
            for text in [
                "!doc.v",
                "!args.v",
                "!(doc.v || doc.none)",
                "!(args.v && id == 'a:1')",
                "![doc.v].exists(x, x)",
            ] {
                assert_eq!(
                    truth(|text| parsed(text, &document).unwrap(), text, &document),
                    wanted,
                    "{text} for {value}"
                );
            }
        }
    }
}

#[test]
fn error_passes_through_all_but_a_decided_or_and_and() {
    let document =
        json!({"s": "x", "yes": true, "mixed": ["x", false], "late": [0, 0, "x"], "set": ["x", true]});
    for (text, wanted) in [
        ("!doc.s || doc.yes", Some(true)),
        ("!doc.s && doc.none", Some(false)),
        ("doc.mixed.exists(x, !x)", Some(true)),
        ("doc.set.all(x, !x)", Some(false)),
        ("doc.yes ? true : !doc.s", Some(true)),
        ("doc.s ? true : false", Some(false)),
        ("!doc.mixed.filter(x, false)", Some(true)),
        ("!!doc.s", None),
        ("!doc.s || false", None),
        ("!doc.s != 7", None),
        ("!doc.s == auth.none", None),
        ("true in [true, !doc.s]", None),
        ("!doc.s ? true : true", None),
        ("doc.set.exists(x, !x)", None),
        ("doc.late.exists_one(x, !x)", None),
        ("size(doc.mixed.map(x, !x)) == 2", None),
        ("size(doc.mixed.filter(x, !x)) == 1", None),
        ("auth.roles.exists(x, !x)", None),
        ("!id", None),
    ] {
        assert_eq!(truth(rule_for(&json!({"roles": ["a"]})), text, &document), wanted, "{text}");
    }
    let condition =
        WriteCondition::parse("!doc.s && new.n > 1", Variables { names: &Map::new(), now_ms: 0 }).unwrap();
    assert!(!condition.may_allow(None, Some(document)) && condition.may_allow(None, None));
}

/// A text, and its value in version 0.5, where each value but true counted as false. `None` is missing.
type Former = (String, Option<Value>);

fn values() -> Value {
    json!({"yes": true, "no": false, "null": null, "zero": 0, "blank": "", "n": 7, "s": "x", "list": ["x", true, 0]})
}

fn former() -> impl Strategy<Value = Former> {
    let holds = |part: &Former| part.1 == Some(Value::Bool(true));
    let name = select(&["yes", "no", "null", "zero", "blank", "n", "s", "list", "none"][..]);
    let atom = prop_oneof![
        9 => (select(&["doc", "auth"][..]), name).prop_map(|(whole, name)| (format!("{whole}.{name}"), values().get(name).cloned())),
        1 => Just(("id".to_owned(), Some(json!("a:1")))),
    ];
    atom.prop_recursive(4, 16, 3, move |inner| {
        (0..12, inner.clone(), inner.clone(), inner).prop_map(move |(form, a, b, c)| {
            let (text, value) = match form {
                0 => return (format!("({} ? {} : {})", a.0, b.0, c.0), if holds(&a) { b.1 } else { c.1 }),
                1 => (format!("({} && {})", a.0, b.0), holds(&a) && holds(&b)),
                2 => (format!("({} || {})", a.0, b.0), holds(&a) || holds(&b)),
                3 => (format!("({} == {})", a.0, b.0), a.1.is_some() && a.1 == b.1),
                4 => (format!("({} != {})", a.0, b.0), a.1.is_some() && b.1.is_some() && a.1 != b.1),
                5 => (format!("doc.list.exists(x, !x && {})", a.0), holds(&a)),
                6 => (format!("auth.list.all(x, !x || {})", a.0), holds(&a)),
                7 => (format!("doc.list.exists_one(x, !x && {})", a.0), false),
                8 => (format!("(size(doc.list.filter(x, !x && {})) < 2)", a.0), !holds(&a)),
                _ => (format!("!{}", a.0), !holds(&a)),
            };
            (text, Some(value.into()))
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn no_filter_matches_more_by_not_than_in_version_0_5((text, before) in former()) {
        let (document, has_matched) = (values(), before == Some(Value::Bool(true)));
        let rule = rule_for(&document);
        let now = truth(&rule, &text, &document);
        prop_assert!(now == Some(has_matched) || (now.is_none() && text.contains('!')), "{:?}", now);
        // The shortcuts of the parser and of streams agree with the evaluation.
        prop_assert_eq!(truth(&rule, &text.replace("auth.", "doc."), &document), now);
        prop_assert!(rule(&text).known_for_id("a:1").is_none_or(|known| known == (now == Some(true))));
    }
}

#[test]
fn plus_joins_texts_and_lists_and_fails_for_what_does_not_fit() {
    let document = json!({"from": "ben", "to": "anna", "n": 7, "blocked": ["user:anna"], "members": {"anna": {"role": "editor"}}});
    let anna = json!({"name": "anna", "roles": ["night"], "claims": {"n": 7}});
    for (text, for_anna, for_anyone) in [
        ("'user:' + auth.name in doc.blocked", Some(true), Some(false)),
        ("doc.from + ' ' + doc.to == 'ben anna' && size(doc.from + id) == 6", Some(true), Some(true)),
        ("doc.blocked + auth.roles + [doc.n] == ['user:anna', 'night', 7]", Some(true), Some(false)),
        ("(auth.roles + doc.blocked)[0] == 'night'", Some(true), Some(false)),
        (
            "auth.name in [doc.from, doc.none, doc.to] && doc.to in [doc.none, auth.name]",
            Some(true),
            Some(false),
        ),
        ("doc.members[auth.name].role == 'editor' && has(doc.members[auth.name])", Some(true), Some(false)),
        (
            "search(doc.to, auth.name) || timestamp(doc.members[auth.name].until) > now()",
            Some(true),
            Some(false),
        ),
        ("'n' + string(auth.claims.n) == 'n' + string(doc.n)", Some(true), Some(false)),
        ("doc.from + 1 > 0 || doc.from + doc.none == 'ben'", Some(false), Some(false)),
        ("'user:' + auth.claims.n in doc.blocked", None, Some(false)),
        ("doc.from + doc.n == 'ben7'", None, None),
        ("'user:anna' in doc.blocked + doc.none", None, None),
    ] {
        Rule::new(&json!({ "read": text })).unwrap();
        let results = [&anna, &json!({"roles": []})].map(|auth| truth(rule_for(auth), text, &document));
        assert_eq!(results, [for_anna, for_anyone], "{text}");
    }
    let text = "'n' + args.q == 'n7' && doc.from + args.q == 'ben7' && args.q in [doc.n] && string(doc.n) in [id, args.q]";
    assert!(parsed(text, &json!({"q": {"$input": "7"}})).unwrap().matches("", &document));
}

#[test]
fn inputs_whose_sum_overflows_are_not_joined_as_texts() {
    let sum = |input| parsed("doc.n < args.q + args.q", &json!({"q": {"$input": input}}));
    assert!(sum("7").unwrap().matches("", &json!({"n": 13})));
    let error = sum("1e308").unwrap_err().to_string();
    assert!(error.contains("overflow"), "{error}");
}

#[test]
fn computed_values_end_with_the_budget() {
    let document = json!({"text": "x".repeat(100_000), "list": vec![0; 10_000]});
    for name in ["text", "list"] {
        let size =
            |whole: &str, count| format!("size({}) > 0", vec![format!("{whole}.{name}"); count].join(" + "));
        assert_eq!([3, 200].map(|count| truth(filter, &size("doc", count), &document)), [Some(true), None]);
        assert!(parsed(&size("args", 200), &document).is_err());
    }
}

#[test]
fn conversions_read_texts_and_fail_for_what_is_no_number() {
    let document = json!({"price": " 90.50", "comma": "90,50", "nan": "NaN", "name": "Łódź Straße", "day": "2026-12-17"});
    for (text, wanted) in [
        ("double(doc.price) == 90.5 && int(doc.price) == 90 && double(5) / 2 == 2.5", Some(true)),
        ("fold(doc.name) == 'lodz strasse' && fold(doc.name + '!').endsWith(fold('SSÉ!'))", Some(true)),
        ("day(doc.day + 'T10:00:00Z', 'Europe/Berlin') == day(now(), 'Europe/Berlin')", Some(true)),
        ("fold('कुमार') != fold('कमर') && fold('が한 Ό Ệ') == 'が한 ο e'", Some(true)),
        ("double(doc.none) > 0", Some(false)),
        ("double(doc.comma) > 0", None),
        ("double(doc.nan) > 0", None),
    ] {
        assert_eq!(truth(filter, text, &document), wanted, "{text}");
    }
}

#[test]
fn search_finds_parts_of_words_and_integers_but_not_in_rules() {
    let mut rig = Rig::new();
    let document =
        json!({"text": "château d’eau pump_station_7.pdf 4711,4712", "number": 10115, "parts": [{"n": 88}]});
    rig.put("a", &document);
    for has_index in [false, true] {
        for (words, in_filter, in_rule) in [
            ("d'eau pump_station 4711,4712 pdf", true, true),
            ("eau", true, false),
            ("station_7 7", true, false),
            ("4712", true, false),
            ("1011 88", true, false),
            ("tation", false, false),
            ("712", false, false),
        ] {
            let text = format!("search(doc.text, doc.number, doc.parts.n, {words:?})");
            let (ids, index) = rig.find(&text);
            assert_eq!((ids.len() == 1, index.is_some()), (in_filter, has_index), "{words}");
            assert_eq!(filter(&format!("search({words:?})")).matches("a", &document), in_filter, "{words}");
            assert_eq!(rule_for(&Value::Null)(&text).matches("a", &document), in_rule, "{words}");
        }
        rig.define("words", &json!({"text": ["doc.text", "doc.number", "doc.parts.n"]}));
        rig.build();
    }
}
