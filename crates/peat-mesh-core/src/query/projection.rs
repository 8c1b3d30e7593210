//! The parameter `fields`: documents with only some of their fields.

use serde_json::{Map, Value};

use super::path::{FieldPath, Needs};
use super::vocabulary::Vocabulary;
use super::{ExpressionError, notes, parse_path};
use crate::limits::PROJECTION_FIELDS_COUNT_MAX;
use crate::store::Store;

/// Reduces documents to some of their fields.
#[derive(Debug, Clone)]
pub struct Projection {
    paths: Vec<FieldPath>,
    needs: Needs,
}

impl Projection {
    /// Parses a comma-separated list of fields, such as `doc.name,doc.position.h`.
    ///
    /// # Errors
    /// Fails if a part is not a field, or there are too many.
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        let (mut paths, mut at) = (Vec::new(), 0);
        for part in text.split(',') {
            if paths.len() == PROJECTION_FIELDS_COUNT_MAX {
                let reason = format!("more than {PROJECTION_FIELDS_COUNT_MAX} fields");
                return Err(ExpressionError::at(text, at, reason));
            }
            let path = parse_path(part.trim()).ok().filter(FieldPath::has_only_keys).ok_or_else(|| {
                let reason = format!("expected fields, as in doc.name,doc.position.h, found {part:?}");
                ExpressionError::at(text, at, reason)
            })?;
            if !paths.contains(&path) {
                paths.push(path);
            }
            at += part.len() + 1;
        }
        let mut needs = Needs::default();
        paths.iter().for_each(|path| needs.add(path));
        Ok(Self { paths, needs })
    }

    /// Returns the JSON text of a document with only these fields. Large fields wait for other large work.
    #[must_use]
    pub fn apply_to_text(&self, json: &str) -> String {
        self.needs.with(json, |_, document| self.apply(document).to_string())
    }

    /// Returns an object of the same shape with only these fields.
    #[must_use]
    pub fn apply(&self, document: &Value) -> Value {
        let mut fields = Map::new();
        self.paths.iter().for_each(|path| path.copy(document, &mut fields));
        let mut fields = Value::Object(fields);
        fields.sort_all_objects();
        fields
    }

    /// Returns why fields are missing in the documents of a page, which are given as JSON texts. Large fields wait like those of
    /// [`Projection::apply_to_text`].
    #[doc(hidden)]
    pub fn notes<'a>(
        &self,
        store: &dyn Store,
        collection: &str,
        documents: impl IntoIterator<Item = &'a str>,
    ) -> Vec<String> {
        let (mut unseen, mut list, mut has_examined) = (Vec::from_iter(&self.paths), None, false);
        let is_nested = self.paths.iter().any(|path| path.0.len() > 1);
        for json in documents {
            has_examined = true;
            self.needs.with(json, |_, document| {
                unseen.retain(|path| !path.is_in(document) && path.steps_to_list(document).is_none());
                list = list.or_else(|| {
                    self.paths.iter().find_map(|path| Some((path, path.steps_to_list(document)?)))
                });
            });
            if unseen.is_empty() && (list.is_some() || !is_nested) {
                break;
            }
        }
        let vocabulary = Vocabulary::new(store, collection);
        let absent = notes::absent(unseen.into_iter().filter(|path| has_examined && !vocabulary.has(path)));
        list.map(|(path, taken)| notes::uncopied(path, taken)).into_iter().chain(absent).collect()
    }
}
