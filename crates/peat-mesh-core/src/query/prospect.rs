//! What a write rule decides before the new content is known, so that a client offers only writes that can succeed.

use serde_json::Value;

use super::WriteCondition;
use super::datum::Datum;
use super::expression::Expression;
use super::limit::Limit;
use super::path::{FieldPath, PathStep};

impl WriteCondition {
    /// Returns `false` if the condition refuses every new content of a document. `id` is `None` if it is not chosen yet, and
    /// `before` if the document does not exist.
    #[must_use]
    pub fn may_allow(&self, id: Option<&str>, before: Option<Value>) -> bool {
        let stored = Value::Object(before.into_iter().map(|before| ("doc".to_owned(), before)).collect());
        Prospect { id, stored }.results(&self.0).can_hold
    }
}

/// A write whose content is unknown.
struct Prospect<'a> {
    id: Option<&'a str>,
    /// An object with the member `doc`, if the document exists.
    stored: Value,
}

/// Whether some write can make a condition true, and false. A certain error is neither.
struct PossibleResults {
    can_hold: bool,
    can_miss: bool,
}

impl Prospect<'_> {
    fn results(&self, condition: &Expression) -> PossibleResults {
        let (can_hold, can_miss) = match condition {
            _ if self.knows(condition) => {
                match condition.result(self.id.unwrap_or_default(), &self.stored, &Limit::new(&|| true)) {
                    Datum::Error => (false, false),
                    result => (result.is_true(), !result.is_true()),
                }
            }
            Expression::Not(part) => {
                let part = self.results(part);
                (part.can_miss, part.can_hold)
            }
            Expression::All(parts) => {
                let parts = parts.iter().map(|part| self.results(part));
                parts.fold((true, false), |(holds, misses), part| {
                    (holds && part.can_hold, misses || part.can_miss)
                })
            }
            Expression::Any(parts) => {
                let parts = parts.iter().map(|part| self.results(part));
                parts.fold((false, true), |(holds, misses), part| {
                    (holds || part.can_hold, misses && part.can_miss)
                })
            }
            Expression::If(parts) => {
                let [test, yes, no] = parts.each_ref().map(|part| self.results(part));
                let either = |yes, no| (test.can_hold && yes) || (test.can_miss && no);
                (either(yes.can_hold, no.can_hold), either(yes.can_miss, no.can_miss))
            }
            Expression::Has(path) if is_below(path, "new") && path.0.len() == 1 => (true, false),
            _ => (true, true),
        };
        PossibleResults { can_hold, can_miss }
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
