//! A passed instant finds timestamps and texts.

use super::*;

const NOON: &str = "2026-03-01T12:00:00.000Z";

fn args() -> Value {
    let noon = json!({ "$instant": NOON });
    json!({"t": noon, "all": [noon, 5], "span": {"from": noon}, "text": NOON, "time": {"$timestamp": NOON}})
}

#[test]
fn instant_compares_with_timestamps_and_texts() {
    let later = "2026-03-01T13:00:00.000Z";
    for form in [|text| json!(text), |text| json!({ "$timestamp": text })] {
        let document = json!({"at": form(NOON), "later": form(later), "list": [form(NOON)]});
        for text in [
            "doc.at == args.t && !(doc.at != args.t) && doc.later != args.t",
            "doc.at <= args.t && !(doc.at < args.t) && doc.later > args.t && args.t < doc.later",
            "doc.at in args.all && 5 in args.all && !(doc.later in args.all) && doc.at in [args.t]",
            "args.t in doc.list && doc.list.exists(at, at >= args.t)",
            "doc.at == args.all[0] && doc.at == args.span.from && doc.at == args['span'].from",
            "timestamp(doc.later) == timestamp(args.t) + duration('1h') && timestamp(doc.later) > args.t",
            "id >= args.t && id.startsWith(args.t) && size(args.all) == 2",
        ] {
            assert!(parsed(text, &args()).unwrap().matches(NOON, &document), "{text} for {document}");
        }
    }
}

#[test]
fn instant_is_its_text_in_a_key_and_in_a_whole_value() {
    let document = json!({"at": NOON, "span": {"from": NOON}, "slots": {NOON: 1}});
    let text = "doc.span == args.span && doc.slots[args.t] == 1 && args.all.exists(at, at == doc.at)";
    assert!(parsed(text, &args()).unwrap().matches("", &document));
}

#[test]
fn passed_text_and_timestamp_find_only_their_own_type() {
    let document = json!({"text": NOON, "time": {"$timestamp": NOON}});
    assert!(
        !parsed("doc.time <= args.text || doc.text <= args.time", &args()).unwrap().matches("", &document)
    );
}

#[test]
fn live_query_with_an_instant_gets_both_types() {
    let mut live = LiveQueries::default();
    live.insert(
        1,
        Selection { collection: "c".to_owned(), filter: parsed("doc.at == args.t", &args()).ok() },
    );
    for at in [json!(NOON), json!({ "$timestamp": NOON })] {
        let (doc, after, mut visits) = (DocId::new("c", "a").unwrap(), json!({ "at": at }), 0);
        live.for_each_concerned(&doc, Moment::Absent, Moment::Content(&after), &mut |_, _| visits += 1);
        assert_eq!(visits, 1, "{after}");
    }
}
