//! A query reads about as much as it returns.

mod archive;

use super::*;

const ORDERS_COUNT: usize = 600;

/// Returns orders of 30 trucks. Every fifth one is open, and every hundredth one has no time.
fn orders(indexes: &[(&str, &[&str])]) -> Rig {
    let mut rig = Rig::new();
    indexes.iter().for_each(|(name, fields)| rig.define(name, &json!({ "fields": fields })));
    for n in 0..ORDERS_COUNT {
        let mut order = json!({
            "state": if n % 5 == 0 { "open" } else { "done" },
            "owner": format!("user-{}", n % 100),
            "shared": [format!("user-{}", n % 150)],
        });
        if n % 100 != 99 {
            order["at"] = (n * 7 % ORDERS_COUNT).into();
        }
        rig.put(&format!("truck-{}:{n:03}", n % 30), &order);
    }
    rig.build();
    rig
}

fn selection(text: &str) -> Selection {
    Selection { collection: "c".to_owned(), filter: Some(filter(text)) }
}

/// Reads all pages of 10. Returns the number of matches, the most documents that one page has read, and the index of the first one.
fn paged(rig: &Rig, text: &str, order: &str) -> (usize, u64, Option<String>) {
    let order = Order::parse(order).unwrap();
    let mut query = Query { selection: selection(text), order, after: None, limit: 10 };
    let (mut count, mut explanations) = (0, Vec::new());
    loop {
        let page = query.run(&rig.store, &mut |_| true).unwrap();
        count += page.documents.len();
        explanations.push(page.explanation);
        query.after = page.next;
        if query.after.is_none() {
            let most = explanations.iter().map(|explanation| explanation.documents_read).max().unwrap();
            return (count, most, explanations.remove(0).index);
        }
    }
}

/// Returns the count, the documents that were read for it, and the number of reads from the store.
fn counted(rig: &Rig, text: &str) -> (u64, u64, usize) {
    let mut reads_count = 0;
    let mut may_continue = |_| {
        reads_count += 1;
        true
    };
    let (count, explanation) = selection(text).count(&rig.store, &mut may_continue).unwrap();
    (count, explanation.documents_read, reads_count)
}

#[test]
fn an_order_by_times_in_texts_walks_their_index() {
    let mut rig = Rig::new();
    rig.define("at", &json!({ "fields": ["timestamp(doc.at)"] }));
    for n in 0..120 {
        rig.put(&n.to_string(), &json!({ "at": format!("2026-03-01T10:{:02}:00+0{}:00", n / 2, n % 2) }));
    }
    rig.build();
    for (text, count) in [("true", 120), ("timestamp(doc.at) >= timestamp('2026-03-01T10:00:00Z')", 60)] {
        let (found, most, used) = paged(&rig, text, "-timestamp(doc.at)");
        assert_eq!((found, used.as_deref()), (count, Some("at")), "{text}");
        assert!(most <= 20, "{text}: a page has read {most} documents");
    }
}

#[test]
fn each_page_of_an_order_reads_about_its_own_documents() {
    let rig = orders(&[("at", &["doc.at"]), ("board", &["doc.state", "doc.at"]), ("state", &["doc.state"])]);
    for (text, order, count, index) in [
        ("true", "doc.at", 600, Some("at")),
        ("true", "-doc.at", 600, Some("at")),
        ("doc.at >= 300 && doc.at < 350", "-doc.at", 50, Some("at")),
        ("doc.state == 'open'", "-doc.at", 120, Some("board")),
        ("true", "-doc.state,doc.at", 600, Some("board")),
        ("true", "doc.state,-doc.at,-id", 600, Some("board")),
        ("true", "-doc.state", 600, Some("state")),
        ("true", "doc.state,-id", 600, Some("state")),
        ("true", "-id", 600, None),
        ("prefix == 'truck-2'", "-id", 20, None),
        ("doc.state == 'open'", "id", 120, Some("state")),
        ("doc.state == 'open'", "-id", 120, Some("state")),
    ] {
        let (found, most, used) = paged(&rig, text, order);
        assert_eq!((found, used.as_deref()), (count, index), "{text} by {order}");
        assert!(most <= 22, "{text} by {order}: a page has read {most} documents");
    }
}

#[test]
fn conditions_on_ids_read_only_their_documents() {
    let rig = orders(&[]);
    for (text, count) in [
        ("prefix in ['truck-1', 'truck-29', 'van'] || 'dispatch' in ['driver']", 40),
        ("prefix == 'truck-1' || size(['driver']) > 1", 20),
        ("id.startsWith('truck-2')", 220),
        ("id >= 'truck-7:100' && 'truck-7:400' > id", 10),
        ("id == 'truck-3:003' || prefix == 'truck-4' && id < 'truck-4:1'", 5),
        ("prefix == 'truck-1' && prefix == 'truck-2'", 0),
    ] {
        let read =
            selection(text).for_each(&rig.store, None, &mut |_| true, &mut |_| ControlFlow::Continue(()));
        assert_eq!((rig.find(text).0.len() as u64, read.unwrap().documents_read), (count, count), "{text}");
    }
}

#[test]
fn alternatives_are_served_if_each_has_a_source() {
    let rig = orders(&[("owner", &["doc.owner"]), ("shared", &["doc.shared"])]);
    let rule = "doc.owner == 'user-7' || 'user-7' in doc.shared";
    assert_eq!(paged(&rig, rule, "id"), (8, 8, Some("owner, shared".to_owned())));
    assert_eq!(
        paged(&rig, "prefix == 'truck-1' || doc.owner == 'user-8'", "id"),
        (26, 11, Some("owner".to_owned()))
    );
    assert_eq!(paged(&rig, &format!("{rule} || doc.at == 1"), "id"), (9, 600, None));

    let rig = orders(&[
        ("owner", &["doc.state", "doc.owner", "doc.at"]),
        ("shared", &["doc.state", "doc.shared", "doc.at"]),
    ]);
    let found = paged(&rig, &format!("({rule}) && doc.state == 'done'"), "-doc.at");
    assert_eq!(found, (8, 10, Some("owner, shared".to_owned())));
}

#[test]
fn a_walk_gives_way_to_a_condition_with_few_documents() {
    let rig = orders(&[("at", &["doc.at"]), ("owner", &["doc.owner"])]);
    for (text, count) in [("doc.owner == 'user-7'", 6), ("prefix == 'truck-7'", 20)] {
        let (found, most, _) = paged(&rig, text, "-doc.at");
        assert!(found == count && most <= 44, "{text}: {found} found, {most} read");
    }
}

#[test]
fn a_count_reads_no_document_if_ids_or_an_index_decide() {
    let mut rig = orders(&[("at", &["doc.at"]), ("board", &["doc.state", "doc.at"])]);
    for (text, count) in [
        ("prefix == 'truck-7'", 20),
        ("doc.state == 'open'", 120),
        ("doc.state in ['open', 'done'] && doc.at > 10 && doc.at <= 20", 10),
        ("doc.state == 'open' && prefix == 'truck-5'", 20),
    ] {
        let (found, read, _) = counted(&rig, text);
        assert_eq!(found, count, "{text}");
        assert!(read == 0 || text.contains("&& prefix") && read <= 20, "{text}: {read} read");
    }
    assert_eq!(counted(&rig, "true"), (600, 0, 0));
    let (count, read, reads_count) = counted(&rig, "id.startsWith('truck-')");
    assert!((count, read) == (600, 0) && reads_count <= 2, "{reads_count} reads");
    rig.put("van:1", &json!({"state": ["open"]}));
    assert_eq!(counted(&rig, "id.startsWith('truck-')"), (600, 0, 2));
    assert_eq!(counted(&rig, "doc.state == 'open'").0, 120, "a list does not equal its element");
}

#[test]
fn a_stopped_query_names_an_index_for_its_order() {
    let mut rig = Rig::new();
    rig.put("a", &json!({"owner": "anna"}));
    rig.define("owner", &json!({"fields": ["doc.owner"]}));
    rig.build();
    for (text, order, index) in [
        ("true", "-doc.at", json!({"fields": ["doc.at"]})),
        ("doc.n > 1 && doc.state == 'open'", "-doc.at,id", json!({"fields": ["doc.state", "doc.at"]})),
        ("doc.state != 'done'", "id", json!({"fields": ["doc.state"]})),
        ("!has(doc.driver)", "id", json!({"fields": ["doc.driver"]})),
        ("has(doc.driver) && doc.n == 1", "id", json!({"fields": ["doc.n"]})),
        ("!doc.done", "doc.at", json!({"fields": ["doc.done", "doc.at"]})),
        ("doc.teams.exists(t, t in ['a'])", "id", json!({"fields": ["doc.teams"]})),
        ("['a'].exists(r, r in doc.teams)", "id", json!({"fields": ["doc.teams"]})),
        ("doc.lines.exists(l, l.sku == 'x')", "id", json!({"fields": ["doc.lines.sku"]})),
        ("'x' in doc.lines.map(l, l.sku)", "id", json!({"fields": ["doc.lines.sku"]})),
        ("search(doc.name, 'x')", "doc.at", json!({"text": ["doc.name"]})),
        ("doc.owner == 'anna' || 'anna' in doc.shared", "id", json!({"fields": ["doc.shared"]})),
    ] {
        let query =
            Query { selection: selection(text), order: Order::parse(order).unwrap(), after: None, limit: 1 };
        let error = query.run(&rig.store, &mut |_| false).unwrap_err().to_string();
        assert!(error.contains(&index.to_string()), "{text} by {order}: {error}");
    }
}
