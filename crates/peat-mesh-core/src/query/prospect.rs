//! What a write rule decides before the new content is known, so that a client offers only writes that can succeed.

use serde_json::Value;

use super::WriteCondition;
use super::expression::Expression;
use super::limit::Limit;
use super::path::{FieldPath, PathStep};

impl WriteCondition {
    /// Returns `false` if the condition refuses every new content of a document. `id` is `None` if it is not chosen yet, and
    /// `before` if the document does not exist.
    #[must_use]
    pub fn may_allow(&self, id: Option<&str>, before: Option<Value>) -> bool {
        let stored = Value::Object(before.into_iter().map(|before| ("doc".to_owned(), before)).collect());
        Prospect { id, stored }.decide(&self.0) != Some(false)
    }
}

/// A write whose content is unknown.
struct Prospect<'a> {
    id: Option<&'a str>,
    /// An object with the member `doc`, if the document exists.
    stored: Value,
}

impl Prospect<'_> {
    /// Returns whether a condition holds; `None` if that can depend on the write.
    fn decide(&self, condition: &Expression) -> Option<bool> {
        match condition {
            Expression::Not(part) => self.decide(part).map(|holds| !holds),
            Expression::All(parts) => self.decide_joined(parts, false),
            Expression::Any(parts) => self.decide_joined(parts, true),
            Expression::If(parts) => self.decide(if self.decide(&parts[0])? { &parts[1] } else { &parts[2] }),
            Expression::Has(path) if is_below(path, "new") && path.0.len() == 1 => Some(true),
            _ => self.knows(condition).then(|| {
                condition.result(self.id.unwrap_or_default(), &self.stored, &Limit::new(&|| true)).is_true()
            }),
        }
    }

    /// `decisive` is the result of a part that decides the whole condition.
    fn decide_joined(&self, parts: &[Expression], decisive: bool) -> Option<bool> {
        let results: Vec<_> = parts.iter().map(|part| self.decide(part)).collect();
        if results.contains(&Some(decisive)) {
            return Some(decisive);
        }
        (!results.contains(&None)).then_some(!decisive)
    }

    /// Returns whether a value is certain to be the same for every write.
    fn knows(&self, value: &Expression) -> bool {
        match value {
            Expression::Id | Expression::Prefix => self.id.is_some(),
            Expression::Path(path) | Expression::Has(path) => is_below(path, "doc"),
            _ => value.all_parts(&mut |part| self.knows(part)),
        }
    }
}

fn is_below(path: &FieldPath, name: &str) -> bool {
    matches!(path.0.first(), Some(PathStep::Key(key)) if **key == *name)
}
