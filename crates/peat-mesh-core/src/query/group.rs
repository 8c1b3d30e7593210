//! What an aggregation groups documents by.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::conversion::Conversion;
use super::datum::Datum;
use super::expression::Expression;
use super::findings::QueryFindings;
use super::formula::Formula;
use super::key;

/// One part of `group`, such as `doc.country`, `prefix` or `day(doc.at, 'Europe/Berlin')`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct GroupKey(pub(super) Formula);

impl GroupKey {
    /// Returns the time zone, if the groups are periods.
    fn zone(&self) -> Option<&TimeZone> {
        match &self.0.expression {
            Expression::Convert(_, Conversion::Period(_, zone)) => Some(zone),
            _ => None,
        }
    }

    /// Appends bytes that are the same for the documents of a group, and ordered like the groups.
    pub(super) fn put_key(
        &self,
        id: &str,
        document: &Value,
        findings: &mut QueryFindings,
        bytes: &mut Vec<u8>,
    ) {
        self.0.with_value(id, document, findings, |value, findings| {
            findings.add_compared(&self.0, value.datum);
            match value.datum {
                Datum::Missing => key::put(Datum::Null, usize::MAX, bytes),
                datum if key::is_distinct(datum) => key::put(datum, usize::MAX, bytes),
                // A list or an object.
                _ => bytes.extend(value.to_json().to_string().bytes()),
            }
        });
    }

    /// Returns the value of the group that a document is in. A period is its start in milliseconds, by which it can be ordered.
    pub(super) fn value(&self, id: &str, document: &Value) -> Value {
        self.0.with_value(id, document, &mut QueryFindings::default(), |value, _| match value.datum {
            Datum::Time(ms) if self.zone().is_some() => ms.into(),
            _ => value.to_json(),
        })
    }

    /// Returns a [value](Self::value) for the client. A period is its start in local time, as in `2026-03-01T00:00:00+01:00`.
    pub(super) fn print(&self, value: Value) -> Value {
        let Some(zone) = self.zone() else { return value };
        let start = value.as_i64().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        start.map(|start| start.display_with_offset(zone.to_offset(start)).to_string()).into()
    }
}
