//! Properties of all queries: an index never changes a result, and a live query gets exactly its changes.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// An expression over the fields of [`document`].
fn expression() -> impl Strategy<Value = String> {
    let constant = key::tests::scalar().prop_map(|value| match &value {
        Value::Object(tagged) => match tagged.get("$timestamp") {
            Some(text) => format!("timestamp({text})"),
            None => tagged["$counter"].to_string(),
        },
        value => value.to_string(),
    });
    let constant = constant.boxed();
    let field = prop_oneof![Just("doc.a"), Just("doc.b"), Just("doc.tags")];
    let comparison = prop_oneof![Just("=="), Just("!="), Just("<"), Just("<="), Just(">"), Just(">=")];
    let atom = prop_oneof![
        4 => (field.clone(), comparison, constant.clone(), any::<bool>())
            .prop_map(|(field, is, value, turned)| if turned { format!("{value} {is} {field}") } else { format!("{field} {is} {value}") }),
        2 => (field.clone(), vec(constant.clone(), 0..3)).prop_map(|(field, values)| format!("{field} in [{}]", values.join(","))),
        2 => (constant, field.clone()).prop_map(|(value, field)| format!("{value} in {field}")),
        1 => (field, "[a-c]{0,2}").prop_map(|(field, start)| format!("{field}.startsWith('{start}')")),
        1 => (-3..3_i64, -3..3_i64, 0..500_000_i64).prop_map(|(lat, lon, m)| format!("distance(doc.p, {lat}, {lon}) <= {m}")),
        1 => (-3..0_i64, -3..3_i64, 0..3_i64, -3..3_i64).prop_map(|(s, w, n, e)| format!("within(doc.p, {s}, {w}, {n}, {e})")),
        1 => "[a-c]{1,2}".prop_map(|word| format!("search(doc.t, '{word}')")),
        1 => "[a-c]{1,2}".prop_map(|word| format!("search(doc.a, '{word}')")),
        1 => (0..3_i64).prop_map(|ms| format!("timestamp(doc.a) >= timestamp('{}')", print_moment(ms))),
        1 => Just("doc.tags.exists(tag, tag == doc.a)".to_owned()),
        1 => (0..20_u8).prop_map(|id| format!("id == '{id}'")),
    ];
    atom.prop_recursive(3, 8, 3, |inner| {
        prop_oneof![
            4 => vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" && "))),
            1 => vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" || "))),
            1 => inner.prop_map(|part| format!("!({part})")),
        ]
    })
}

fn document() -> impl Strategy<Value = Value> {
    let scalar = key::tests::scalar;
    let member = prop_oneof![4 => scalar(), 1 => vec(scalar(), 0..3).prop_map(Value::from), 1 => Just(json!({"a": 1, "b": 2}))];
    let position = (-3..3_i64, -3..3_i64).prop_map(|(lat, lon)| json!({"lat": lat, "lng": lon}));
    let fields = (member.clone(), member, vec(scalar(), 0..70), position, "[a-c ]{0,8}");
    (fields, 0..32_u8).prop_map(|((a, b, tags, p, t), present)| {
        let all = [("a", a), ("b", b), ("tags", tags.into()), ("p", p), ("t", t.into())];
        let present = all.into_iter().enumerate().filter(|(bit, _)| present & 1 << bit != 0);
        present.map(|(_, (name, value))| (name.to_owned(), value)).collect::<Map<_, _>>().into()
    })
}

/// What happens before a query.
#[derive(Debug, Clone)]
enum Step {
    Put(u8, Value),
    /// Defines an index with one of two definitions, or deletes the index.
    Define(usize, u8),
    /// Builds a part of the indexes.
    Build,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..20_u8, document()).prop_map(|(id, document)| Step::Put(id, document)),
        2 => (0..5_usize, 0..3_u8).prop_map(|(index, form)| Step::Define(index, form)),
        2 => Just(Step::Build),
    ]
}

impl Rig {
    fn run(&mut self, step: Step) {
        let (index, form) = match step {
            Step::Put(id, document) => return self.put(&id.to_string(), &document),
            Step::Build => {
                self.writer.build_indexes(&self.store).unwrap();
                return;
            }
            Step::Define(index, form) => (index, form),
        };
        let (name, definitions) = [
            ("a", [json!({"fields": ["doc.a"]}), json!({"fields": ["doc.a", "doc.b"]})]),
            ("ab", [json!({"fields": ["doc.b", "doc.a"]}), json!({"geo": "doc.p"})]),
            ("tags", [json!({"fields": ["doc.tags", "doc.a"]}), json!({"fields": ["doc.tags"]})]),
            ("p", [json!({"geo": "doc.p"}), json!({"text": ["doc.a", "doc.t"]})]),
            ("t", [json!({"text": ["doc.t"]}), json!({"fields": ["timestamp(doc.a)", "doc.t"]})]),
        ][index]
            .clone();
        let address = Definition::address("c", name).unwrap();
        match definitions.get(usize::from(form)) {
            Some(definition) => self.define(name, definition),
            None if self.store.document(&address).unwrap().is_some() => self.write(address, WriteOp::Delete),
            None => {}
        }
    }

    /// Checks that indexes do not change the result of a query.
    fn check(&self, text: &str) -> Result<(), TestCaseError> {
        let filter = filter(text);
        let all = self.store.list("c", None, usize::MAX).unwrap().documents;
        let matching = all
            .iter()
            .filter(|stored| filter.matches(stored.doc.key(), &serde_json::from_str(&stored.json).unwrap()));
        let wanted: Vec<_> = matching.map(|stored| stored.doc.key().to_owned()).collect();
        let (found, index) = self.find(text);
        prop_assert_eq!(found, wanted, "{} with {:?}", text, index);
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "extended: many cases"]
    fn an_index_never_changes_a_result(
        documents in vec(document(), 0..20), steps in vec(step(), 0..16), texts in vec(expression(), 8),
    ) {
        let mut rig = Rig::new();
        for (number, document) in documents.iter().enumerate() {
            rig.put(&number.to_string(), document);
        }
        (0..5).for_each(|index| rig.run(Step::Define(index, 0)));
        for step in steps {
            rig.run(step);
            rig.check(&texts[0])?;
        }
        rig.build();
        for text in texts {
            rig.check(&text)?;
        }
    }

    #[test]
    #[ignore = "extended: many cases"]
    fn a_live_query_gets_exactly_its_changes(documents in vec(document(), 2..12), texts in vec(expression(), 8)) {
        let mut queries = LiveQueries::default();
        for (number, text) in (0..).zip(&texts) {
            queries.insert(number, Selection { collection: "c".to_owned(), filter: Some(filter(text)) });
        }
        for pair in documents.windows(2) {
            let mut found = Vec::new();
            let (before, after) = (Moment::Content(&pair[0]), Moment::Content(&pair[1]));
            let doc = DocId::new("c", "7").unwrap();
            queries.for_each_concerned(&doc, before, after, &mut |number, action| found.push((number, action)));
            found.sort_by_key(|(number, _)| *number);
            let wanted = (0..).zip(&texts).filter_map(|(number, text)| {
                let matches = |document: &Value| filter(text).matches("7", document);
                Some((number, match (matches(&pair[0]), matches(&pair[1])) {
                    (false, false) => return None,
                    (false, true) => LiveAction::Enter,
                    (true, true) => LiveAction::Update,
                    (true, false) => LiveAction::Leave,
                }))
            });
            prop_assert_eq!(found, wanted.collect::<Vec<_>>());
        }
    }
}
