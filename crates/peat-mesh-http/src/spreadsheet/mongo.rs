//! Converts MongoDB's Extended JSON (canonical, relaxed and version 1) to values that filters find.
//!
//! Only objects such as `{"$oid":"…"}` are parsed and replaced. All other text is copied, so it loses no digit.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_mesh_core::document::{parse_moment, print_moment};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Number, Value, json};
use uuid::Uuid;

use super::objects::raw_members;
use super::{numbers, shortened};

/// Most nested objects that begin with a `$` key and are searched, such as a DBRef around its id. Each is read once more.
const SEARCHED_LEVELS_MAX: usize = 4;
/// The subtype of binary data that is a UUID. The older subtype 3 has another byte order in each driver.
const UUID_SUBTYPE: u8 = 4;

/// Converts the rows of one file.
#[derive(Default)]
pub(super) struct ExtendedJson {
    line: u32,
    has_converted: bool,
    /// The first number or date that documents cannot have as such, with its line.
    unfit: Option<(u32, String)>,
}

impl ExtendedJson {
    /// Returns valid JSON with plain values.
    pub(super) fn convert(&mut self, json: &str, line: u32) -> String {
        self.line = line;
        let mut plain = String::new();
        self.append(json, SEARCHED_LEVELS_MAX, &mut plain);
        plain
    }

    pub(super) fn notes(self) -> impl Iterator<Item = String> {
        let converted = "the file has MongoDB's Extended JSON: an $oid becomes a string, a $date becomes a \
            $timestamp, and numbers become plain numbers";
        let unfit = self.unfit.map(|(line, text)| {
            format!(
                "line {line} has {text:?}, which no number or time of a document can hold; such values \
                become strings"
            )
        });
        self.has_converted.then(|| converted.to_owned()).into_iter().chain(unfit)
    }

    fn append(&mut self, mut rest: &str, levels_left: usize, plain: &mut String) {
        while levels_left > 0
            && let Some((start, object)) = next_marked(rest)
        {
            plain.push_str(&rest[..start]);
            if let Some(value) = self.value_of(object) {
                self.has_converted = true;
                plain.push_str(&value.to_string());
            } else {
                plain.push('{');
                self.append(&object[1..], levels_left - 1, plain);
            }
            rest = &rest[start + object.len()..];
        }
        plain.push_str(rest);
    }

    /// Returns what an object stands for; `None` if it stays an object.
    fn value_of(&mut self, object: &str) -> Option<Value> {
        let members = raw_members(object).ok()?;
        let members: Vec<(&str, &str)> = members.iter().map(|(name, json)| (name.as_str(), *json)).collect();
        match members[..] {
            [("$oid" | "$uuid" | "$symbol", json)] => text(json).map(Value::from),
            [("$numberInt" | "$numberLong" | "$numberDecimal", json)] => {
                let digits = digits(json)?;
                let number = digits.parse::<i64>().ok().map(Number::from).or_else(|| float(&digits));
                let exact = number.filter(|number| numbers::is_exact(&digits, number));
                Some(self.or_text(exact.map(Value::Number), digits))
            }
            [("$numberDouble", json)] => {
                let digits = digits(json)?;
                Some(self.or_text(float(&digits).map(Value::Number), digits))
            }
            [("$date", json)] => {
                let date = digits(member(json, "$numberLong").unwrap_or(json))?;
                Some(self.or_text(timestamp(&date), date))
            }
            [("$binary", json)] => binary(member(json, "base64")?, member(json, "subType")?),
            [("$binary", base64), ("$type", subtype)] => binary(base64, subtype),
            // A position in MongoDB's log. In documents, this key means a time.
            [("$timestamp", json)] => {
                let part = |name: &str| member(json, name)?.parse::<u32>().ok();
                Some(json!({"i": part("i")?, "t": part("t")?}))
            }
            [("$undefined", "true")] => Some(Value::Null),
            _ => None,
        }
    }

    fn or_text(&mut self, value: Option<Value>, text: String) -> Value {
        if value.is_none() && self.unfit.is_none() {
            self.unfit = Some((self.line, shortened(&text)));
        }
        value.unwrap_or(Value::String(text))
    }
}

/// Returns the first object whose first key begins with `$`, and its offset. The JSON must not begin within a string.
fn next_marked(json: &str) -> Option<(usize, &str)> {
    let mut at = 0;
    loop {
        at += json[at..].find(['"', '{'])?;
        let rest = &json[at..];
        let value = || Some(Deserializer::from_str(rest).into_iter::<&RawValue>().next()?.ok()?.get());
        match rest.strip_prefix('{') {
            Some(inner) if inner.trim_start().starts_with("\"$") => return Some((at, value()?)),
            Some(_) => at += 1,
            None => at += value()?.len(),
        }
    }
}

fn member<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    raw_members(object).ok()?.remove(name)
}

fn text(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

/// Returns the content of a string, or a number as it is written.
fn digits(json: &str) -> Option<String> {
    text(json).or_else(|| json.parse::<f64>().is_ok().then(|| json.to_owned()))
}

fn float(digits: &str) -> Option<Number> {
    Number::from_f64(digits.parse().ok()?)
}

/// Converts milliseconds since 1970, or a time in ISO 8601; `None` outside of the years 0 to 9999.
fn timestamp(date: &str) -> Option<Value> {
    let ms = date.parse::<i64>().ok().or_else(|| parse_moment(date))?;
    let time = print_moment(ms);
    (parse_moment(&time) == Some(ms)).then(|| json!({ "$timestamp": time }))
}

fn binary(base64: &str, subtype: &str) -> Option<Value> {
    let base64 = text(base64)?;
    let is_uuid = u8::from_str_radix(&digits(subtype)?, 16) == Ok(UUID_SUBTYPE);
    Some(match Uuid::from_slice(&STANDARD.decode(&base64).ok()?) {
        Ok(uuid) if is_uuid => uuid.to_string().into(),
        _ => json!({ "$bytes": base64 }),
    })
}
