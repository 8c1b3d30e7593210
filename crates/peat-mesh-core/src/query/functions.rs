//! The methods and functions of expressions.

use jiff::tz::TimeZoneDatabase;

use super::Variables;
use super::conversion::Conversion;
use super::datum::Datum;
use super::expression::{Constant, Expression, Purpose, TextTest};
use super::geo::{Area, Point};
use super::parse::{ParsedExpression, Parser};
use super::pattern::Pattern;
use super::words::Search;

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
                        "unknown method {name}; the methods are startsWith, endsWith, contains, matches, \
                         size, exists, all, exists_one, filter and map"
                    ),
                ));
            }
        };
        let part = self.condition()?;
        self.expect(")")?;
        Ok(Expression::Text(value.into_text().into(), test, part.into_text().into()))
    }

    fn matches(&mut self, value: Expression, pattern: &Expression, at: usize) -> ParsedExpression {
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
        let mut arguments = self.until(")")?;
        if let Some(conversion) = Conversion::named(name) {
            return self.conversion(name, conversion, arguments, at);
        }
        let missing = Expression::Constant(Constant::Missing);
        let constants = match (name, arguments.as_slice()) {
            ("matches", [value, pattern]) => return self.matches(value.clone(), pattern, at),
            ("now", []) => return self.now(at),
            ("duration", all @ [_]) => all,
            ("distance", all @ [_, _, _]) | ("within", all @ [_, _, _, _, _]) => &all[1..],
            ("search", [_, .., words]) => std::slice::from_ref(words),
            _ => &[],
        };
        // The caller of the rule lacks the value.
        if self.is_rule()
            && constants.contains(&missing)
            && constants.iter().all(|value| value.known().is_some())
        {
            return Ok(missing);
        }
        let wrong = |usage: &str| Err(self.error(at, format!("expected {usage}")));
        let search = |words: &Expression| Search::new(text(words)?, !self.is_rule());
        match (name, arguments.as_mut_slice()) {
            ("has", [Expression::Path(path)]) if !path.0.is_empty() && !path.is_converted() => {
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
            ("matches", _) => wrong("a string and a pattern, as in matches(doc.code, '^A')"),
            ("now", _) => wrong("no value, as in now()"),
            ("duration", [value]) => match text(value).and_then(duration_ms) {
                Some(ms) => Ok(Expression::Constant(Constant::Duration(ms))),
                None => wrong("a duration such as '90s' or '1h30m'"),
            },
            ("duration", _) => wrong("a duration, as in duration('1h30m')"),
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
            // Rules also reach nodes of 0.7, which reject this form in a rule.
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
                "unknown function {name}; the functions are has, size, matches, now, timestamp, duration, \
                 distance, within, search, double, int, string, fold, hour, day, week and month"
            ))),
        }
    }

    fn now(&mut self, at: usize) -> ParsedExpression {
        if self.purpose == Purpose::Order {
            return Err(self
                .error(at, "an order cannot use now(), which changes between pages; pass the time in args"));
        }
        Ok(match self.scope.now_ms {
            Variables::ANY_TIME_MS => Expression::Convert(Expression::unknown().into(), Conversion::Time),
            now_ms => Expression::Constant(Constant::Time(now_ms)),
        })
    }

    fn conversion(
        &mut self,
        name: &str,
        mut conversion: Conversion,
        mut arguments: Vec<Expression>,
        at: usize,
    ) -> ParsedExpression {
        if let (Conversion::Period(_, zone), [_, name]) = (&mut conversion, arguments.as_slice()) {
            let name = text(name).unwrap_or_default();
            let found = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
            let reason =
                || format!("unknown time zone {name:?}; use a name such as 'Europe/Berlin' or 'UTC'");
            *zone = found.ok_or_else(|| self.error(at, reason()))?;
            arguments.pop();
        }
        let Ok([mut value]) = <[_; 1]>::try_from(arguments) else {
            return Err(self.error(at, format!("expected one value, as in {name}(doc.x)")));
        };
        if let Conversion::Period(..) = conversion {
            value = self.converted(value, Conversion::Time, name, at)?;
        }
        self.converted(value, conversion, name, at)
    }

    fn converted(
        &mut self,
        value: Expression,
        conversion: Conversion,
        name: &str,
        at: usize,
    ) -> ParsedExpression {
        match (value, conversion.step()) {
            (Expression::Path(path), Some(step)) if path.0.last() == Some(&step) => {
                Ok(Expression::Path(path))
            }
            (Expression::Path(mut path), Some(step)) if !path.is_converted() => {
                path.0.push(step);
                Ok(Expression::Path(path))
            }
            (missing @ Expression::Constant(Constant::Missing), _) => Ok(missing),
            (value @ Expression::Constant(_), _) => {
                let reason = match conversion {
                    Conversion::Time => format!(
                        "expected an RFC 3339 time with its zone, as in {name}('2026-12-31T12:00:00Z')"
                    ),
                    _ => format!("{name}() cannot convert this value"),
                };
                match self.precomputed(
                    Expression::Convert(value.into_text().into(), conversion),
                    at,
                    &reason,
                )? {
                    // Also in a rule, which a typo would make true under `!`.
                    Expression::Constant(Constant::Missing) => Err(self.error(at, reason)),
                    converted => Ok(converted),
                }
            }
            (value, _) => Ok(Expression::Convert(value.into(), conversion)),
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
