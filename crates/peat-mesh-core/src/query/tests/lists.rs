//! Macros, patterns, and searches in lists.

use super::*;
use crate::index::Index;

fn order() -> Value {
    json!({
        "lines": [
            {"part": "valve", "qty": 2, "tags": ["brass"], "at": "2026-03-01 10:00Z"},
            {"part": "gasket", "qty": {"$counter": 5}, "tags": []},
            {"note": "free text"},
        ],
        "tags": ["urgent", {"$text": "under warranty"}],
        "numbers": [1, 2, 3],
        "stock": {"valve": 4, "gasket": 0},
        "none": [],
        "name": "Boiler",
    })
}

fn caller() -> Map<String, Value> {
    Map::from_iter([("auth".to_owned(), json!({"name": "anna", "roles": ["office-north"], "claims": {}}))])
}

fn rule(text: &str) -> Filter {
    Filter::parse_rule(text, Variables { names: &caller(), now_ms: 0 }).unwrap()
}

/// Evaluates a filter for the whole document, and for the parts that it needs.
fn holds(filter: &Filter, document: &Value) -> bool {
    let holds = filter.matches("7", document);
    assert_eq!(filter.matches_json_while("7", &document.to_string(), &|| true), Some(holds));
    holds
}

#[test]
fn macros_mean_what_cel_says() {
    for (text, wanted) in [
        ("doc.lines.exists(line, line.part == 'gasket' && line.qty > 4)", true),
        ("doc.lines.exists(line, line.part == 'valve' && line.qty > 4)", false),
        ("doc.numbers.all(n, n > 0) && !doc.numbers.all(n, n > 1)", true),
        ("doc.numbers.exists_one(n, n > 2) && !doc.numbers.exists_one(n, n > 1)", true),
        ("doc.none.all(n, false) && !doc.none.exists(n, true) && !doc.none.exists_one(n, true)", true),
        ("doc.numbers.filter(n, n > 1) == [2, 3] && [2, 4, 6] == doc.numbers.map(n, n * 2)", true),
        ("doc.numbers.map(n, n != 2, n * 10) == [10, 30] && doc.numbers.filter(n, false) == []", true),
        ("doc.numbers.map(n, n) != [1, 2] && doc.numbers.map(n, n) != [1, 2, 4]", true),
        ("doc.numbers.map(n, doc.numbers.filter(m, m < n))[2] == [1, 2]", true),
        (
            "doc.lines.filter(line, has(line.qty)).size() == 2 && doc.lines.filter(l, l.qty > 2)[0].part == 'gasket'",
            true,
        ),
        ("doc.lines.exists(line, line.tags.exists(tag, tag == 'brass' && line.qty == 2))", true),
        ("doc.lines.exists(line, timestamp(line.at) < now() && 'brass' in line.tags)", true),
        // The range of an object is its keys.
        ("doc.stock.exists(part, doc.stock[part] == 0) && doc.stock.filter(k, k < 'h') == ['gasket']", true),
        (
            "[0, 1].all(i, doc.numbers[i] < doc.numbers[i + 1]) && ![-1, 3].exists(i, has(doc.numbers[i]))",
            true,
        ),
        // The innermost name counts.
        ("doc.numbers.exists(id, id == 3) && id == '7' && [1].all(n, [2].all(n, n == 2) && n == 1)", true),
        ("doc.numbers.exists(doc, doc == 1) && doc.numbers.all(size, size(doc.none) < size)", true),
        // What is missing makes a comparison false.
        ("doc.lines.all(line, line.qty > 0)", false),
        ("doc.nothing.all(n, true) || doc.name.all(n, true) || doc.nothing.map(n, n) != [1]", false),
        ("!doc.nothing.exists(n, true)", true),
        ("'gasket' in doc.lines.map(line, line.part) && size(doc.lines.map(line, line.part)) == 3", true),
        ("doc.lines.map(line, line.part) != ['valve', 'gasket', 'x']", false),
    ] {
        assert_eq!(holds(&filter(text), &order()), wanted, "{text}");
    }
}

#[test]
fn patterns_mean_what_re2_says() {
    for (text, pattern, wanted) in [
        ("hubba", "ubb", true),
        ("hubba", "^ubb", false),
        ("", "", true),
        ("a\nb", "a$|a.b", false),
        ("a\nb", "(?m)a$", true),
        ("Zürich", "(?i)^ZÜ.ICH$", true),
        ("Zürich", r"^\p{Lu}\pL+$", true),
        ("Zürich", r"^\w+$", false),
        ("٣", r"\d", false),
        ("A-17 x", r"^[\w-]+\s\D$", true),
        ("über all", r"\ball\b", true),
        ("ball", r"\ball", false),
        ("a.b", r"^\Qa.b\E$", true),
        ("axb", r"\Qa.b", false),
        ("[&]7", r"^[[a&&b]+[]][[:digit:]]$", true),
        ("<a>", r"\<a\>", true),
    ] {
        let (args, document) = (json!({ "p": pattern }), json!({ "t": text }));
        for call in ["doc.t.matches(args.p)", "matches(doc.t, args.p)"] {
            assert_eq!(holds(&parsed(call, &args).unwrap(), &document), wanted, "{pattern} in {text}");
        }
    }
    assert!(!holds(&filter("doc.numbers.matches('') || doc.nothing.matches('')"), &order()));
}

#[test]
fn expensive_or_misplaced_parts_are_refused() {
    let many = format!("doc.a.matches('{}')", "a".repeat(5_000));
    let folded = format!("doc.a.matches(r'(?i){}')", r"\p{Any}".repeat(33));
    let nested = format!("doc.a.matches('{}a{}')", "(".repeat(100), ")".repeat(100));
    for (text, wanted) in [
        ("doc.a.matches('((a{1000}){1000}){1000}')", "bytes of memory"),
        (r"doc.a.matches(r'(a)\1')", "backreferences"),
        ("doc.a.matches(doc.b)", "expected a text or a passed value"),
        (&many, "more than 4096 bytes"),
        (&folded, "more than 32 classes"),
        (&nested, "nested"),
        ("doc.a.exists(e, true) && e == 1", "unknown name e"),
        ("doc.a.exists(true, true)", "expected a name"),
        ("has(timestamp(doc.a))", "a field, as in has"),
        ("timestamp(doc.a).b == 1", "have fields"),
    ] {
        let error = parsed(text, &json!({})).unwrap_err().to_string();
        assert!(error.contains(wanted), "{text}: {error}");
    }
}

/// Conditions that are false for [`large`], but only after more than the budget.
const EXHAUSTING: [&str; 7] = [
    "doc.n.exists(a, doc.n.exists(b, a + b < 0))",
    "doc.n.exists(a, -1 in doc.n)",
    "doc.n.exists(a, doc.n != doc.n)",
    "doc.n.exists(a, doc.text.contains('c'))",
    "doc.n.map(a, doc.n) != doc.n.map(a, doc.n)",
    "size(doc.n.map(a, doc.n.map(b, b))) == 0",
    "doc.text.matches('a[ab]{200}c')",
];

fn large() -> Value {
    let mut bytes = vec![0; 100_000];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    let text: String = bytes.iter().map(|byte| if byte % 2 == 0 { 'a' } else { 'b' }).collect();
    json!({"n": Vec::from_iter(0..2_000), "text": text})
}

#[test]
fn exhausted_budget_grants_nothing() {
    let (large, small) = (large(), json!({"n": [1], "text": "ab"}));
    for part in EXHAUSTING {
        for text in
            [format!("!({part})"), format!("({part}) == false"), format!("{part} ? id == '' : id != ''")]
        {
            let write = WriteCondition::parse(
                &text.replace("doc.", "new."),
                Variables { names: &caller(), now_ms: 0 },
            );
            let write = write.unwrap();
            for (document, wanted) in [(&small, true), (&large, false)] {
                assert_eq!(holds(&rule(&text), document), wanted, "{text}");
                assert_eq!(write.allows("7", None, Some(document.clone())), wanted, "{text}");
            }
        }
    }
    // Neither do the shortcuts that work without a document.
    let list = format!("[{}]", vec!["1"; 2_000].join(","));
    for test in ["a == 2", "id == ''"] {
        let filter = rule(&format!("!{list}.exists(a, {list}.exists(b, {test}))"));
        assert_eq!(
            (filter.known(), filter.known_for_id("7"), filter.matches("7", &small)),
            (None, None, false)
        );
    }
}

#[test]
fn budget_is_enough_for_large_documents_and_spares_other_expressions() {
    let lines = Vec::from_iter((0..20_000).map(|qty| json!({"part": format!("P-{qty}"), "qty": qty})));
    let document = json!({"lines": lines, "text": "word ".repeat(600_000)});
    for text in [
        r"doc.lines.all(line, line.qty >= 0 && line.part.matches(r'^P-\d+$'))",
        "!doc.text.matches('(w+o*)*x')",
        "doc.lines.exists(line, true) && !search(doc.text, 'missing')",
    ] {
        assert!(filter(text).matches("7", &document), "{text}");
    }
}

#[test]
fn macros_and_patterns_can_be_stopped() {
    for text in EXHAUSTING {
        assert_eq!(filter(text).matches_while("7", &large(), &|| false), None, "{text}");
    }
}

#[test]
fn rule_is_decided_early_where_a_macro_reads_no_new_content() {
    assert_eq!(rule("auth.roles.exists(role, role.matches('^office-')) || doc.open").known(), Some(true));
    assert_eq!(
        rule("auth.claims.teams.exists(team, team == 'a') || doc.a.matches(auth.claims.p)").known(),
        Some(false)
    );
    assert_eq!(rule("auth.roles.exists(role, prefix == role)").known_for_id("office-north:1"), Some(true));
    let text = "doc.editors.exists(name, name == auth.name) && new.lines.all(line, line.qty > 0)";
    let write = WriteCondition::parse(text, Variables { names: &caller(), now_ms: 0 }).unwrap();
    assert!(write.may_allow(Some("7"), Some(json!({"editors": ["anna"]}))));
    assert!(!write.may_allow(Some("7"), Some(json!({"editors": ["ben"]}))));
}

#[test]
fn search_looks_into_lists_but_not_in_a_rule() {
    for text in [
        "search(doc.name, doc.tags, 'boiler warranty')",
        "search(doc.lines.part, 'gask')",
        "search(doc.lines.tags, 'brass')",
        "doc.lines.exists(line, search(line.tags, 'brass'))",
        "search(doc.lines.map(line, line.part), 'valve gasket')",
    ] {
        assert!(holds(&filter(text), &order()) && !holds(&rule(text), &order()), "{text}");
    }
    assert!(!holds(&filter("search(doc.lines.part, 'free') || search(doc.lines, 'free')"), &order()));
}

#[test]
fn text_index_serves_lists_and_leaves_a_rule_its_meaning() {
    let mut rig = Rig::new();
    rig.define("words", &json!({"text": ["doc.tags", "doc.lines.part"]}));
    rig.put("list", &order());
    rig.put("text", &json!({"tags": "urgent", "lines": {"part": "gasket"}}));
    rig.build();
    let both = (vec!["list".to_owned(), "text".to_owned()], Some("words".to_owned()));
    assert_eq!(rig.find("search(doc.tags, doc.lines.part, 'urgent gasket')"), both);

    let joined = rule("search(doc.tags, 'urgent')").and(filter("search(doc.lines.part, 'gasket')"));
    let (selection, mut ids) = (Selection { collection: "c".to_owned(), filter: Some(joined) }, Vec::new());
    let explanation = selection.for_each(&rig.store, None, &mut |_| true, &mut |found| {
        ids.push(found.doc.key().to_owned());
        ControlFlow::Continue(())
    });
    assert_eq!((ids, explanation.unwrap().index), (vec!["text".to_owned()], both.1));
}

#[test]
fn text_index_has_another_version_than_one_without_lists() {
    let json = json!({"text": ["doc.tags"]});
    let digest =
        u32::from_le_bytes(*blake3::hash(json.to_string().as_bytes()).as_bytes().first_chunk().unwrap());
    assert_ne!(Definition::new("c", "words", &json).unwrap().version(), digest ^ 1);
}
