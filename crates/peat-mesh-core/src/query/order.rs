//! The order of a list of documents, and positions in it that stay valid while documents change.

use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;

use super::datum::Datum;
use super::path::{FieldPath, Needs};
use super::{ExpressionError, key, parse_path};
use crate::limits::{ORDER_FIELDS_COUNT_MAX, ORDER_TEXT_BYTES_MAX};

const DIGEST_BYTES: usize = 4;

/// An order such as `-doc.position.h,id`. The default is by id.
///
/// Documents without the field come last. Documents with equal fields are ordered by id.
#[derive(Debug, Clone, Default)]
pub struct Order {
    parts: Vec<OrderField>,
    text: String,
}

#[derive(Debug, Clone)]
struct OrderField {
    /// The field; `None` for the id.
    path: Option<FieldPath>,
    is_descending: bool,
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
                name => Some(parse_path(name).map_err(|_| {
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
            if part.is_descending && !matches!(datum, Datum::Missing) {
                all[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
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
