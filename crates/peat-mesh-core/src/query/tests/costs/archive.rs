//! Everyday filters and reports do not read an archive, and an index that cannot help says so.

use super::*;
use crate::index::Index;
use crate::store::Direction;

/// Returns archived orders, followed by active ones. An index is given by its fields, without `doc.`.
fn archive(archived_count: usize, active_count: usize, indexes: &[&str]) -> Rig {
    let mut rig = Rig::new();
    for fields in indexes {
        let paths = Vec::from_iter(fields.split('-').map(|field| format!("doc.{field}")));
        rig.define(fields, &json!({ "fields": paths }));
    }
    for n in 0..archived_count + active_count {
        let order = match n < archived_count {
            true => json!({
                "n": n, "depot": 1, "status": "archived", "done": true, "driver": "bo", "due": null,
                "teams": ["south"], "members": {"bo": "editor"}, "lines": [{"sku": "a", "qty": 2}],
            }),
            false => json!({
                "n": n, "depot": 1, "status": (["open", "loaded"][n % 2]), "urgent": true, "due": n,
                "teams": ["north", "night"], "members": {"anna": "editor"},
                "lines": [{"sku": "a"}, {"sku": "x", "qty": 2, "at": "2026-03-01T10:00:00Z"}],
            }),
        };
        rig.put(&format!("{n:04}"), &order);
    }
    rig.build();
    rig
}

const INDEXES: [&str; 9] =
    ["status", "urgent", "done", "driver", "due", "teams", "members", "lines.sku", "n"];
/// Filters for the active orders, and whether an index alone counts them.
const ACTIVE: [(&str, bool); 18] = [
    ("doc.status != 'archived'", true),
    ("!(doc.status == 'archived')", true),
    ("!(doc.status in ['archived', 'lost'])", true),
    ("doc.status != 'lost' && doc.status != 'archived'", true),
    ("!(doc.status == 'lost' || doc.status.startsWith('arch'))", true),
    ("doc.urgent", true),
    ("!doc.done", true),
    ("has(doc.urgent)", true),
    ("!has(doc.driver)", true),
    ("!has(doc.driver) || doc.driver == null", true),
    ("doc.due != null", true),
    ("doc.urgent || doc.status != 'archived'", false),
    ("doc.teams.exists(t, t in ['north', 'night'])", false),
    ("['north', 'night'].exists(r, r in doc.teams)", false),
    ("doc.teams.exists(t, t == 'north')", false),
    ("doc.members['anna'] == 'editor'", false),
    ("doc.lines.exists(l, l.sku == 'x' && l.qty > 1)", false),
    ("'x' in doc.lines.map(l, l.sku)", false),
];

#[test]
fn everyday_filters_cost_the_same_with_a_larger_archive() {
    let (small, large) = (archive(100, 6, &INDEXES), archive(1_000, 6, &INDEXES));
    for (text, is_counted) in ACTIVE {
        for order in ["id", "-id", "doc.n", "-doc.n", "doc.other"] {
            let (found, read, _) = paged(&large, text, order);
            assert!(found == 6 && read <= 44, "{text} by {order}: {found} found, {read} read");
            assert_eq!(paged(&small, text, order).1, read, "{text} by {order}");
        }
        let cost @ (count, read, _) = counted(&large, text);
        assert_eq!((count, read == 0, cost), (6, is_counted, counted(&small, text)), "{text}");
    }
}

#[test]
fn filters_that_match_nearly_everything_read_no_index() {
    let (plain, indexed) = (archive(2, 300, &[]), archive(2, 300, &INDEXES));
    for (text, _) in ACTIVE {
        for limit in [20, 1_000] {
            let query = Query { selection: selection(text), order: Order::default(), after: None, limit };
            let [without, with] = [&plain, &indexed].map(|rig| {
                let mut reads_count = 0;
                let page = query.run(&rig.store, &mut |_| {
                    reads_count += 1;
                    true
                });
                (page.unwrap().explanation, reads_count)
            });
            // The first batch of documents is read in two parts.
            assert_eq!(with, (without.0, without.1 + 1), "{text}");
        }
    }
}

#[test]
fn compound_indexes_serve_everyday_filters_with_their_order() {
    for (text, order, index) in [
        ("doc.depot == 1 && !has(doc.driver)", "id", "depot-driver"),
        ("doc.depot == 1 && doc.status != 'archived'", "-doc.status", "depot-status"),
        ("doc.status != 'archived'", "doc.n", "status-n"),
        ("!doc.done", "doc.n", "done-n"),
        ("doc.teams.exists(t, t in ['north', 'west'])", "doc.n", "teams-n"),
        ("doc.lines.exists(l, l.sku == 'x')", "-doc.n", "lines.sku-n"),
    ] {
        let (found, most, used) = paged(&archive(200, 100, &[index]), text, order);
        assert_eq!((found, used.as_deref()), (100, Some(index)), "{text}");
        assert!(most <= 24, "{text}: a page has read {most} documents");
    }
}

#[test]
fn index_through_a_list_leaves_its_field_missing() {
    let mut rig = archive(100, 6, &["lines.sku"]);
    assert_eq!((counted(&rig, "doc.lines.sku == 'x'").0, counted(&rig, "!has(doc.lines.sku)").0), (0, 106));
    rig.define("at", &json!({"fields": ["timestamp(doc.lines.at)"]}));
    rig.build();
    assert_eq!(
        paged(&rig, "doc.lines.exists(l, timestamp(l.at) < now())", "id"),
        (6, 10, Some("at".to_owned()))
    );
}

#[test]
fn only_indexes_that_can_lead_through_a_list_have_another_version_than_in_0_5() {
    for (field, is_kept) in
        [("doc.a", true), ("timestamp(doc.a)", true), ("doc.a[0]", true), ("doc.a.b", false)]
    {
        let json = json!({"fields": ["doc.n", field]});
        let version = Definition::new("c", "x", &json).unwrap().version().to_le_bytes();
        assert_eq!(
            blake3::hash(json.to_string().as_bytes()).as_bytes().starts_with(&version),
            is_kept,
            "{field}"
        );
    }
}

#[test]
fn index_that_leaves_out_values_has_a_warning() {
    let (mut rig, at, point) = (Rig::new(), print_moment(0), json!({"lat": 1, "lon": 2}));
    rig.put(
        "a",
        &json!({"p": point, "stops": [{"p": point, "at": at}], "times": [at], "many": Vec::from_iter(0..70)}),
    );
    for (json, start) in [
        (json!({"fields": ["doc"]}), "an index on doc"),
        (json!({"text": ["doc"]}), "an index on doc"),
        (json!({"geo": "doc.stops.p"}), "doc.stops.p has positions in a list"),
        (json!({"geo": "doc.many"}), "doc.many is not a position"),
        (json!({"fields": ["timestamp(doc.times)"]}), "timestamp(doc.times) ends at a list"),
        (json!({"fields": ["doc.many"]}), "documents such as a need more than 64 keys"),
        (json!({"fields": ["timestamp(doc.stops.at)", "doc.times", "doc.absent"]}), "none"),
        (json!({"geo": "doc.p"}), "none"),
    ] {
        rig.define("x", &json);
        rig.build();
        let warning = Definition::new("c", "x", &json).unwrap().warning(&rig.store).unwrap();
        assert!(warning.as_deref().unwrap_or("none").starts_with(start), "{json}: {warning:?}");
    }
}

#[test]
fn extreme_of_an_indexed_field_reads_one_document() {
    let mut rig = archive(100, 6, &["due", "status-n", "lines.qty"]);
    let extreme = |rig: &Rig, text, field, end| {
        let (path, mut reads_count) = (parse_key(field).unwrap(), 0);
        let mut may_continue = |_| {
            reads_count += 1;
            reads_count <= 6
        };
        let found = selection(text).extreme(&rig.store, &path, end, &mut may_continue, &mut |_, document| {
            path.value(document).cloned()
        });
        found.unwrap().and_then(|(value, _)| value)
    };
    rig.put("0", &json!({"due": {"$counter": 105}}));
    assert_eq!(extreme(&rig, "true", "doc.due", Direction::Forward), Some(json!(100)));
    assert_eq!(extreme(&rig, "true", "doc.due", Direction::Backward), Some(json!({"$counter": 105})));
    assert_eq!(extreme(&rig, "doc.status == 'archived'", "doc.n", Direction::Backward), Some(json!(99)));
    assert_eq!(extreme(&rig, "doc.n > 100", "doc.due", Direction::Forward), None);
    assert_eq!(extreme(&rig, "true", "doc.lines.qty", Direction::Forward), None);
    for odd in [json!("7"), json!([[1]]), Value::from_iter(0..70)] {
        rig.put("odd", &json!({ "due": odd }));
        assert_eq!(extreme(&rig, "true", "doc.due", Direction::Forward), None, "{odd}");
    }
    rig.define("at", &json!({"fields": ["timestamp(doc.at)"]}));
    rig.put("one", &json!({"at": print_moment(5)}));
    rig.put("odd", &json!({"at": [print_moment(1)]}));
    rig.build();
    assert_eq!(extreme(&rig, "true", "timestamp(doc.at)", Direction::Forward), None);
}

#[test]
fn count_by_an_indexed_field_reads_one_document_of_each_group() {
    let mut rig = archive(100, 6, &["depot-status-lines.sku"]);
    let groups = |rig: &Rig, text| {
        let path = parse_key("doc.status").unwrap();
        let (groups, explanation) = selection(text)
            .count_by(&rig.store, &[&path], &mut |_| true, &mut |id, _| id.to_owned())
            .unwrap()?;
        assert_eq!(explanation.documents_read, groups.len() as u64);
        Some(json!(groups))
    };
    rig.put("a", &json!({}));
    rig.put("b", &json!({"status": null}));
    assert_eq!(groups(&rig, "true"), Some(json!([["a", 2], ["0000", 100], ["0101", 3], ["0100", 3]])));
    assert_eq!(
        groups(&rig, "doc.depot == 1 && doc.status != 'archived'"),
        Some(json!([["0101", 3], ["0100", 3]]))
    );
    assert_eq!(groups(&rig, "doc.urgent"), None);
    for odd in [json!("x".repeat(60)), json!(["open"]), Value::from_iter(0..70)] {
        rig.put("odd", &json!({ "status": odd }));
        assert_eq!(groups(&rig, "true"), None, "{odd}");
    }
}
