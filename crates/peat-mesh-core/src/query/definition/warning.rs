//! Tells when an index cannot serve what its definition suggests.

use serde_json::Value;

use super::super::datum::Datum;
use super::super::geo::Point;
use super::super::path::{FieldPath, Needs};
use super::super::{key, notes};
use super::{COMBINATIONS_COUNT_MAX, Definition, IndexKind};
use crate::id::row_keyspace;
use crate::store::{IndexRange, Store, StoreError};

/// The documents that are examined for each keyspace.
const SAMPLE_DOCUMENTS_COUNT: usize = 32;

impl Definition {
    /// Returns why the index serves fewer queries than its definition suggests, with the remedy. Examines only some documents, so
    /// `None` proves nothing.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn warning(&self, store: &dyn Store) -> Result<Option<String>, StoreError> {
        if let IndexKind::Fields(paths) | IndexKind::Text(paths) = &self.kind
            && paths.contains(&FieldPath::default())
        {
            return Ok(Some(
                "an index on doc does not contain the values of the document's fields; name each field, as \
                 in doc.status"
                    .to_owned(),
            ));
        }
        if let IndexKind::Geo(path) = &self.kind {
            return self.sample(store, path, &|document| {
                let is_point = |value: Datum<'_>| Point::read(value).is_some();
                match path.value(document).map_or(Datum::Missing, Datum::read) {
                    value if is_point(value) => None,
                    _ if has_value(path, document, is_point) => Some(format!(
                        "{path} has positions in a list, which a geo index leaves out; store each position in a document of its own"
                    )),
                    Datum::Missing | Datum::Null => None,
                    _ => Some(format!(
                        "{path} is not a position in a document, so the index leaves it out; store \
                         {{\"lat\":50.03,\"lon\":8.57}} or a GeoJSON point"
                    )),
                }
            });
        }
        for path in self.fields().iter().filter(|path| path.is_converted()) {
            let warning = self.sample(store, path, &|document| {
                let is_left_out = Self::field_keys(document, path) == [[key::MISSING]]
                    && has_value(path, document, |value| !matches!(value, Datum::Missing));
                is_left_out.then(|| {
                    format!("{path} ends at a list, whose elements the index leaves out; store them converted, and index the list itself")
                }).or_else(|| {
                    let is_missing = path.with_value(document, |value| matches!(value, Datum::Missing));
                    notes::unconverted_field(path, path.value(document).filter(|_| is_missing)?)
                })
            })?;
            if warning.is_some() {
                return Ok(warning);
            }
        }
        if let IndexKind::Text(paths) = &self.kind {
            let warning = |path| {
                self.sample(store, path, &|document| {
                    has_value(path, document, |value| {
                        matches!(value, Datum::Object(_) | Datum::Bool(_) | Datum::Time(_))
                    })
                    .then(|| {
                        format!(
                            "{path} has objects, times or booleans, which a search leaves out; name \
                            fields that contain strings or integers"
                        )
                    })
                })
            };
            return paths.iter().find_map(|path| warning(path).transpose()).transpose();
        }
        Ok(store.index_rows(&self.name, &IndexRange::exact(&[key::ANY]), 1)?.first().map(|row| {
            format!(
                "documents such as {} need more than {COMBINATIONS_COUNT_MAX} keys for their lists or objects, so each query \
                 through this index reads them; if there are many, split the lists",
                row.doc.key()
            )
        }))
    }

    /// Returns the first warning for one of the first documents.
    fn sample(
        &self,
        store: &dyn Store,
        path: &FieldPath,
        examine: &dyn Fn(&Value) -> Option<String>,
    ) -> Result<Option<String>, StoreError> {
        let mut needs = Needs::default();
        needs.add_through_lists(path);
        for keyspace in [row_keyspace(&self.collection), self.collection.clone()] {
            for stored in store.list(&keyspace, None, SAMPLE_DOCUMENTS_COUNT)?.documents {
                if let Some(warning) = needs.with(stored.json, |_, document| examine(document)) {
                    return Ok(Some(warning));
                }
            }
        }
        Ok(None)
    }
}

/// Returns whether a value passes a test, also within lists.
fn has_value(path: &FieldPath, document: &Value, test: impl Fn(Datum<'_>) -> bool) -> bool {
    let mut is_found = false;
    path.for_each(document, &mut |value, _| is_found |= test(value));
    is_found
}
