//! The order of a list of documents, and positions in it that stay valid while documents change.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Map, Value};

use super::datum::Datum;
use super::expression::{Expression, Purpose};
use super::findings::QueryFindings;
use super::formula::Formula;
use super::key::KeyPart;
use super::parse::Parser;
use super::path::{FieldPath, Needs};
use super::vocabulary::Vocabulary;
use super::{ExpressionError, Variables, key, notes};
use crate::limits::{INDEX_TEXT_BYTES_MAX, ORDER_FIELDS_COUNT_MAX, ORDER_TEXT_BYTES_MAX};
use crate::store::Direction;

const DIGEST_BYTES: usize = 4;

// What an index knows about a text must be the beginning of its order key.
const _: () = assert!(INDEX_TEXT_BYTES_MAX <= ORDER_TEXT_BYTES_MAX);

/// An order such as `-doc.position.h,id`. The default is by id.
///
/// Documents without the field come last. Documents with equal fields are ordered by id.
#[derive(Debug, Clone, Default)]
pub struct Order {
    parts: Vec<OrderField>,
    /// Tells the positions of this order from those of others.
    digest: [u8; DIGEST_BYTES],
    /// For each part, if the order is [observed](Order::observed).
    findings: Option<Arc<Mutex<Vec<QueryFindings>>>>,
}

#[derive(Debug, Clone)]
pub(super) struct OrderField {
    pub(super) formula: Formula,
    is_descending: bool,
}

impl OrderField {
    pub(super) fn is_id(&self) -> bool {
        matches!(self.formula.expression, Expression::Id)
    }

    pub(super) fn direction(&self) -> Direction {
        if self.is_descending { Direction::Backward } else { Direction::Forward }
    }

    /// Turns the key of a value into its part of an [order key](Order::key), and back. Missing values stay last.
    fn turn(&self, key: &mut [u8]) {
        if self.is_descending && key.first() != Some(&key::MISSING) {
            key.iter_mut().for_each(|byte| *byte = !*byte);
        }
    }

    /// Continues the beginning of an order key with all that an index knows about the value of this field.
    pub(super) fn floor(&self, before: &[u8], value: &KeyPart) -> Vec<u8> {
        let mut floor = [before, value.certain()].concat();
        self.turn(&mut floor[before.len()..]);
        floor
    }

    /// Continues the beginning of an order key with an id.
    pub(super) fn floor_of_id(&self, before: &[u8], id: &str) -> Vec<u8> {
        let mut floor = before.to_vec();
        key::put(Datum::Text(id), usize::MAX, &mut floor);
        self.turn(&mut floor[before.len()..]);
        floor
    }

    /// Returns the value with which the rest of an order key begins, as an index has it; `None` if no document has such a key.
    pub(super) fn value_in(&self, rest: &[u8]) -> Option<KeyPart> {
        let mut key = rest.to_vec();
        self.turn(&mut key);
        // A client can send any bytes, also the turned key of a missing value.
        key::first(&key, INDEX_TEXT_BYTES_MAX).filter(|value| value.key != [key::MISSING] || key == rest)
    }

    /// Returns the id with which the rest of an order key begins; `None` if no document has such a key.
    pub(super) fn id_in(&self, rest: &[u8]) -> Option<String> {
        let mut key = rest.to_vec();
        self.turn(&mut key);
        key::first(&key, usize::MAX)?.plain_text().map(str::to_owned)
    }
}

impl Order {
    /// Parses an order without passed values.
    ///
    /// # Errors
    /// See [`Order::parse_with`].
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        Self::parse_with(text, &Map::new())
    }

    /// Parses expressions with commas between them. A minus sign reverses the order of its part. `names` are those of [`Variables`].
    ///
    /// # Errors
    /// When a part is not valid, or reads nothing of the document.
    pub fn parse_with(text: &str, names: &Map<String, Value>) -> Result<Self, ExpressionError> {
        let scope = Variables { names, now_ms: 0 };
        let mut parser = Parser::new(text, Purpose::Order, &scope)?;
        let parts = parser.parts(ORDER_FIELDS_COUNT_MAX, |parser| {
            let is_descending = parser.accept("-");
            Ok(OrderField { formula: parser.sorted_formula(is_descending)?, is_descending })
        })?;
        if parts[0].is_id() && !parts[0].is_descending {
            return Ok(Self::default());
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update(text.as_bytes());
        if parser.values_bytes > 0 {
            names.values().for_each(|value| _ = hasher.update(value.to_string().as_bytes()));
        }
        let mut digest = [0; DIGEST_BYTES];
        hasher.finalize_xof().fill(&mut digest);
        Ok(Self { parts, digest, findings: None })
    }

    /// Returns an order that collects [notes](super::Query::notes). Use it for one query.
    #[must_use]
    pub fn observed(self) -> Self {
        let findings = self.parts.iter().map(|part| QueryFindings::new(&part.formula.expression, false));
        Self { findings: Some(Arc::new(Mutex::new(findings.collect()))), ..self }
    }

    fn findings(&self) -> Option<MutexGuard<'_, Vec<QueryFindings>>> {
        Some(self.findings.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn notes(&self, vocabulary: &Vocabulary<'_>) -> Vec<String> {
        let Some(all) = self.findings() else { return Vec::new() };
        all.iter()
            .zip(&self.parts)
            .flat_map(|(findings, part)| findings.about(&part.formula, "comes last", vocabulary))
            .collect()
    }

    /// Returns whether this is the order of the ids.
    #[must_use]
    pub fn is_by_id(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns whether a key takes about as long as reading its fields. Other expressions can use their whole budget.
    #[must_use]
    pub fn is_cheap(&self) -> bool {
        let is_plain =
            |value: &Expression| matches!(value, Expression::Path(_) | Expression::Id | Expression::Prefix);
        self.parts.iter().all(|part| match &part.formula.expression {
            Expression::Distance(value, _) | Expression::Convert(value, _) => is_plain(value),
            value => is_plain(value),
        })
    }

    pub(super) fn fields(&self) -> &[OrderField] {
        &self.parts
    }

    /// Returns the fields with which the order begins. An index can have only these.
    pub(super) fn paths(&self) -> impl Iterator<Item = &FieldPath> {
        self.parts.iter().map_while(|part| part.formula.path())
    }

    pub(super) fn add_needs(&self, needs: &mut Needs) {
        self.parts.iter().for_each(|part| part.formula.expression.add_needs(needs));
    }

    /// Returns bytes that are ordered like the documents, and different for each document.
    pub(super) fn key(&self, id: &str, document: &Value) -> Vec<u8> {
        let (mut all, mut observed, mut ignored) = (Vec::new(), self.findings(), QueryFindings::default());
        for (number, part) in self.parts.iter().enumerate() {
            let (start, findings) =
                (all.len(), observed.as_mut().map_or(&mut ignored, |each| &mut each[number]));
            part.formula.with_value(id, document, findings, |value, findings| {
                findings.add_hint(|| notes::unordered(&part.formula.text, value.datum));
                findings.add_compared(&part.formula, value.datum);
                // An id counts completely, or two documents could have the same key.
                key::put(value.datum, if part.is_id() { usize::MAX } else { ORDER_TEXT_BYTES_MAX }, &mut all);
            });
            part.turn(&mut all[start..]);
        }
        all.extend(id.as_bytes());
        all
    }

    /// Returns the text for the position after the document with this key.
    pub(super) fn cursor(&self, key: &[u8]) -> String {
        BASE64URL_NOPAD.encode(&[&self.digest[..], key].concat())
    }

    /// Returns the key of the last document before a position; `None` if the position is from another order.
    pub(super) fn key_of(&self, cursor: &str) -> Option<Vec<u8>> {
        let bytes = BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?;
        let (digest, key) = bytes.split_first_chunk::<DIGEST_BYTES>()?;
        (*digest == self.digest).then(|| key.to_vec())
    }
}
