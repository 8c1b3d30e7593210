//! The order of a list of documents, and positions in it that stay valid while documents change.

use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;

use super::datum::Datum;
use super::key::KeyPart;
use super::path::{FieldPath, Needs};
use super::{ExpressionError, key, parse_key};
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
    text: String,
}

#[derive(Debug, Clone)]
pub(super) struct OrderField {
    /// The field; `None` for the id.
    pub(super) path: Option<FieldPath>,
    is_descending: bool,
}

impl OrderField {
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
    /// Parses fields with commas between them. A minus sign reverses the order of its field.
    ///
    /// # Errors
    /// When a part is neither a field nor `id`.
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        let mut order = Self { parts: Vec::new(), text: text.to_owned() };
        let mut at = 0;
        for part in text.split(',') {
            let failed = |reason: String| ExpressionError::at(text, at, reason);
            if order.parts.len() == ORDER_FIELDS_COUNT_MAX {
                return Err(failed(format!("more than {ORDER_FIELDS_COUNT_MAX} fields")));
            }
            let name = part.trim();
            let (is_descending, name) = name.strip_prefix('-').map_or((false, name), |name| (true, name));
            let path = match name {
                "id" => None,
                name => Some(parse_key(name).map_err(|_| {
                    failed(format!("expected fields, as in order=-doc.position.h,id, found {name:?}"))
                })?),
            };
            order.parts.push(OrderField { path, is_descending });
            at += part.len() + 1;
        }
        if let [OrderField { path: None, is_descending: false }, ..] = order.parts.as_slice() {
            order = Self::default();
        }
        Ok(order)
    }

    /// Returns whether this is the order of the ids.
    #[must_use]
    pub fn is_by_id(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn fields(&self) -> &[OrderField] {
        &self.parts
    }

    /// Returns the fields that come before the id, and so can decide.
    pub(super) fn paths(&self) -> impl Iterator<Item = &FieldPath> {
        self.parts.iter().map_while(|part| part.path.as_ref())
    }

    pub(super) fn add_needs(&self, needs: &mut Needs) {
        self.parts.iter().filter_map(|part| part.path.as_ref()).for_each(|path| needs.add(path));
    }

    /// Returns bytes that are ordered like the documents, and different for each document.
    pub(super) fn key(&self, id: &str, document: &Value) -> Vec<u8> {
        let mut all = Vec::new();
        for part in &self.parts {
            let datum = part.path.as_ref().map_or(Datum::Text(id), |path| path.find(document));
            let start = all.len();
            // An id counts completely, or two documents could have the same key.
            key::put(datum, part.path.as_ref().map_or(usize::MAX, |_| ORDER_TEXT_BYTES_MAX), &mut all);
            part.turn(&mut all[start..]);
        }
        all.extend(id.as_bytes());
        all
    }

    /// Returns the text for the position after the document with this key.
    pub(super) fn cursor(&self, key: &[u8]) -> String {
        BASE64URL_NOPAD.encode(&[&self.digest()[..], key].concat())
    }

    /// Returns the key of the last document before a position; `None` if the position is from another order.
    pub(super) fn key_of(&self, cursor: &str) -> Option<Vec<u8>> {
        let bytes = BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?;
        let (digest, key) = bytes.split_first_chunk::<DIGEST_BYTES>()?;
        (*digest == self.digest()).then(|| key.to_vec())
    }

    fn digest(&self) -> [u8; DIGEST_BYTES] {
        let mut digest = [0; DIGEST_BYTES];
        digest.copy_from_slice(&blake3::hash(self.text.as_bytes()).as_bytes()[..DIGEST_BYTES]);
        digest
    }
}
