//! What a condition with `now()` says about all times. Such a condition is parsed with an unknown value in the place of `now()`.

use serde_json::{Map, Value};

use super::expression::Expression;
use super::{Filter, Variables};

impl Filter {
    /// Returns whether the result of a filter can depend on `now()`. `args` has the values that the text refers to.
    #[must_use]
    pub fn text_reads_time(text: &str, args: &Map<String, Value>) -> bool {
        text.contains("now") && {
            let names = Map::from_iter([("args".to_owned(), args.clone().into())]);
            let scope = Variables { names: &names, now_ms: Variables::ANY_TIME_MS };
            Self::parse(text, scope).ok().is_none_or(|filter| filter.reads_time())
        }
    }

    /// Returns whether a rule [at any time](crate::access::AccessSettings::visible_at_any_time) can depend on that time.
    #[must_use]
    pub fn reads_time(&self) -> bool {
        !is_timeless(&self.0, &Expression::unknown())
    }

    /// Returns whether a rule could not be parsed without a time. Then even the fields that it reads are unknown.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        *self == Self::unknown()
    }

    /// Returns a rule at any time without its conditions on the time. The result matches all that the rule can ever show.
    #[must_use]
    pub fn without_time(&self) -> Self {
        Self::from(without_time(&self.0))
    }

    /// Returns a filter that every document matches.
    #[must_use]
    pub fn everything() -> Self {
        Self::from(Expression::constant(true))
    }
}

fn is_timeless(expression: &Expression, time: &Expression) -> bool {
    expression != time && expression.all_parts(&mut |part| is_timeless(part, time))
}

fn without_time(condition: &Expression) -> Expression {
    match condition {
        Expression::All(parts) => Expression::all(parts.iter().map(without_time).collect()),
        Expression::Any(parts) => Expression::any(parts.iter().map(without_time).collect()),
        _ if is_timeless(condition, &Expression::unknown()) => condition.clone(),
        _ => Expression::constant(true),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn condition_on_the_time_counts_as_met_wherever_the_time_stands() {
        for timed in [
            "doc.until > now()",
            "!(doc.until < now() - duration('1h'))",
            "doc.grants.exists(grant, grant.until > now())",
            "doc.from < now() ? doc.late : doc.early",
            "doc.open || now() < timestamp('2001-01-01T00:00:00Z')",
        ] {
            let scope = Variables { names: &Map::new(), now_ms: Variables::ANY_TIME_MS };
            let rule = Filter::parse_rule(&format!("doc.owner == 'anna' && ({timed})"), scope).unwrap();
            let widest = rule.without_time();
            assert!(rule.reads_time() && !widest.reads_time(), "{timed}");
            assert!(widest.matches("1", &json!({"owner": "anna"})), "{timed}");
            assert!(!widest.matches("1", &json!({"owner": "ben"})), "{timed}");
        }
    }
}
