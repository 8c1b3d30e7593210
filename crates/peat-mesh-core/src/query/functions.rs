//! The methods and functions of expressions.

use super::Variables;
use super::datum::Datum;
use super::expression::{Constant, Expression, TextTest};
use super::geo::{Area, Point};
use super::parse::{ParsedExpression, Parser};
use super::pattern::Pattern;
use super::words::Search;
use crate::document::parse_moment;

impl Parser<'_> {
    /// Parses the arguments of a method, after the opening parenthesis.
    pub(super) fn method(&mut self, value: Expression, name: &str, at: usize) -> ParsedExpression {
        self.count_calculation(at)?;
        let test = match name {
            "startsWith" => TextTest::StartsWith,
            "endsWith" => TextTest::EndsWith,
            "contains" => TextTest::Contains,
            "size" => {
                self.expect(")")?;
                return Ok(Expression::Size(value.into_text().into()));
            }
            "all" | "exists" | "exists_one" | "filter" | "map" => return self.macro_call(value, name),
            "matches" => {
                let pattern = self.condition()?;
                self.expect(")")?;
                return self.matches(value, &pattern, at);
            }
            _ => {
                return Err(self.error(
                    at,
                    format!(
                        "unknown method {name}; there are startsWith, endsWith, contains, matches, size, exists, all, \
                         exists_one, filter and map"
                    ),
                ));
            }
        };
        let part = self.condition()?;
        self.expect(")")?;
        Ok(Expression::Text(value.into_text().into(), test, part.into_text().into()))
    }

    fn matches(&mut self, value: Expression, pattern: &Expression, at: usize) -> ParsedExpression {
        self.needs_version_0_5 = true;
        let pattern = match text(pattern) {
            Some(text) => Pattern::new(text, &mut self.patterns).map_err(|reason| self.error(at, reason))?,
            // The caller of the rule lacks the value.
            None if self.is_rule() && *pattern == Expression::Constant(Constant::Missing) => {
                return Ok(pattern.clone());
            }
            None => {
                return Err(
                    self.error(at, r"expected a text or a passed value, as in doc.code.matches(r'^A\d+$')")
                );
            }
        };
        Ok(self.folded(Expression::Matches(value.into_text().into(), pattern)))
    }

    pub(super) fn call(&mut self, name: &str, at: usize) -> ParsedExpression {
        self.expect("(")?;
        self.count_calculation(at)?;
        let mut arguments = Vec::new();
        while !self.accept(")") {
            arguments.push(self.condition()?);
            if !self.accept(",") {
                self.expect(")")?;
                break;
            }
        }
        if let ("matches", [value, pattern]) = (name, arguments.as_slice()) {
            return self.matches(value.clone(), pattern, at);
        }
        let wrong = |usage: &str| Err(self.error(at, format!("expected {usage}")));
        let search = |words: &Expression| Search::new(text(words)?, !self.is_rule());
        match (name, arguments.as_mut_slice()) {
            ("has", [Expression::Path(path)]) if !path.0.is_empty() && !path.is_time() => {
                Ok(Expression::Has(std::mem::take(path)))
            }
            ("has", [Expression::Field(..) | Expression::Element(..)]) => {
                Ok(Expression::IsPresent(arguments.remove(0).into()))
            }
            // Whether the caller of a rule has this value.
            ("has", [Expression::Constant(value)]) if self.is_rule() => {
                Ok(Expression::constant(!matches!(value, Constant::Missing)))
            }
            ("has", _) => wrong("a field, as in has(doc.name)"),
            ("size", [_]) => Ok(Expression::Size(arguments.remove(0).into_text().into())),
            ("size", _) => wrong("one value, as in size(doc.tags)"),
            ("matches", _) => wrong("a text and a pattern, as in matches(doc.code, '^A')"),
            ("now", []) if self.scope.now_ms == Variables::ANY_TIME_MS => Ok(Expression::Time(Expression::unknown().into())),
            ("now", []) => Ok(Expression::Constant(Constant::Time(self.scope.now_ms))),
            ("now", _) => wrong("no value, as in now()"),
            ("duration", [value]) => match text(value).and_then(duration_ms) {
                Some(ms) => Ok(Expression::Constant(Constant::Duration(ms))),
                None => wrong("a duration such as '90s' or '1h30m'"),
            },
            ("duration", _) => wrong("a duration, as in duration('1h30m')"),
            ("timestamp", [value @ Expression::Constant(_)]) => match text(value).and_then(parse_moment) {
                Some(ms) => Ok(Expression::Constant(Constant::Time(ms))),
                None => wrong("an RFC 3339 time with its zone, as in timestamp('2026-12-31T12:00:00Z')"),
            },
            ("timestamp", [Expression::Path(path)]) => Ok(Expression::Path(std::mem::take(path).into_time())),
            ("timestamp", [_]) => Ok(Expression::Time(arguments.remove(0).into())),
            ("timestamp", _) => wrong("one value, as in timestamp(doc.created)"),
            ("distance", [_, lat, lon]) => match number(lat).zip(number(lon)).and_then(|(lat, lon)| Point::new(lat, lon)) {
                Some(point) => Ok(Expression::Distance(arguments.remove(0).into(), point)),
                None => wrong("a latitude and a longitude, as in distance(doc.position, 50.03, 8.57)"),
            },
            ("distance", _) => wrong("a position, a latitude and a longitude, as in distance(doc.position, 50.03, 8.57)"),
            ("within", [_, south, west, north, east]) => {
                let area = || Area::new(number(south)?, number(west)?, number(north)?, number(east)?);
                match area() {
                    Some(area) => Ok(Expression::Within(arguments.remove(0).into(), area)),
                    None => wrong("south, west, north and east in degrees, as in within(doc.position, 47, 6, 55, 15)"),
                }
            }
            ("within", _) => wrong("a position and 4 numbers, as in within(doc.position, 47, 6, 55, 15)"),
            // Rules also reach older nodes, which do not know this form.
            ("search", [words @ Expression::Constant(_)]) if !self.is_rule() => match search(words) {
                Some(search) => Ok(Expression::SearchEverywhere(search)),
                None => wrong("words, as in search('main airport')"),
            },
            ("search", [_, .., words]) => match search(words) {
                Some(search) => {
                    arguments.pop();
                    Ok(Expression::Search(arguments, search))
                }
                None => wrong("words at the end, as in search(doc.name, 'main airport')"),
            },
            ("search", _) => wrong("fields and words, as in search(doc.name, doc.city, 'main airport')"),
            _ => Err(self.error(at, format!(
                "unknown function {name}; there are has, size, matches, now, timestamp, duration, distance, within and search"
            ))),
        }
    }
}

fn number(expression: &Expression) -> Option<f64> {
    match expression {
        Expression::Constant(constant) => match constant.datum() {
            Datum::Number(number) => Some(number.as_f64()),
            _ => None,
        },
        _ => None,
    }
}

fn text(expression: &Expression) -> Option<&str> {
    match expression {
        Expression::Constant(Constant::Input(_, text)) => Some(text),
        Expression::Constant(constant) => match constant.datum() {
            Datum::Text(text) => Some(text),
            _ => None,
        },
        _ => None,
    }
}

/// Parses a duration such as `1h30m`, `1.5s` or `-200ms`.
fn duration_ms(text: &str) -> Option<i64> {
    let (sign, rest) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let ms = crate::duration::parse(rest)?.as_millis();
    // 1e15 ms are more than 30,000 years.
    (ms < 10_u128.pow(15)).then(|| sign * ms as i64)
}
