//! Indexes that applications define: over fields, positions or words.
//!
//! A definition is a document of the collection [`DEFINITIONS`], with the id `collection:name`. So all nodes have it, and each
//! node builds the index from its own documents. The definition is one text, so two concurrent ones never mix.
//!
//! - `{"fields":["doc.country","doc.elevation_ft"]}`: for comparisons of these fields, the first ones by equality. A field
//!   can be `timestamp(doc.at)` or `fold(doc.name)`. A node that is too old for a definition skips it. A path can lead through
//!   lists: `doc.lines.sku` serves `doc.lines.exists(l, l.sku == 'x')`.
//! - `{"geo":"doc.position"}`: for `distance` and `within`.
//! - `{"text":["doc.name","doc.city"]}`: for `search`.

mod warning;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::datum::Datum;
use super::geo::Point;
use super::path::PathStep;
use super::{FieldPath, key, parse_key, parse_path, words};
use crate::document::parse_object;
use crate::id::{DocId, NameError};
use crate::index::{Index, IndexedDocument, Indexes, Keys};
use crate::limits::{COLLECTION_BYTES_MAX, INDEX_FIELDS_COUNT_MAX, INDEX_KEYS_COUNT_MAX, INDEXES_COUNT_MAX};
use crate::settings::SettingKind;
use crate::store::{Store, StoreError, StoredDocument};

/// The collection with the definitions.
pub const DEFINITIONS: &str = SettingKind::Index.collection();
/// The member of such a document that has the definition as text.
const MEMBER: &str = "definition";
/// Changes whenever a path through a list has other keys, so that the indexes that can have such a path are built again.
const NESTED_VERSION: u32 = 1;
/// Most keys that one document has because several of its fields are lists.
const COMBINATIONS_COUNT_MAX: usize = 64;
/// Changes whenever a document has other words, so that stored text indexes are built again.
const TEXT_VERSION: u32 = 3;

/// The definition of an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    collection: String,
    /// The name within the collection.
    short_name: String,
    /// The name in the store.
    name: String,
    version: u32,
    pub(crate) kind: IndexKind,
}

/// What an index is over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IndexKind {
    Fields(Vec<FieldPath>),
    Geo(FieldPath),
    Text(Vec<FieldPath>),
}

/// Why a definition is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DefinitionError {
    /// The collection or the name of the index is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The JSON is not a definition.
    #[error(
        "{reason}; a definition is {{\"fields\":[\"doc.country\"]}}, {{\"geo\":\"doc.position\"}} or \
         {{\"text\":[\"doc.name\"]}}"
    )]
    Invalid {
        /// What is wrong.
        reason: String,
    },
}

impl Definition {
    /// Checks a definition that a client wrote as JSON.
    ///
    /// # Errors
    /// When the collection, the name or the JSON is not valid.
    pub fn new(collection: &str, name: &str, json: &Value) -> Result<Self, DefinitionError> {
        DocId::new(collection, name)?;
        Self::address(collection, name)?;
        let invalid = |reason: &str| DefinitionError::Invalid { reason: reason.to_owned() };
        let members = json.as_object().filter(|members| members.len() == 1);
        let Some((kind, value)) = members.and_then(|members| members.iter().next()) else {
            return Err(invalid("expected an object with one member"));
        };
        let parse = if kind == "fields" { parse_key } else { parse_path };
        let path = |value: &Value| {
            let text = value.as_str().ok_or_else(|| invalid("expected the fields as strings"))?;
            parse(text).map_err(|error| DefinitionError::Invalid { reason: error.to_string() })
        };
        let paths = |value: &Value| {
            let fields =
                value.as_array().filter(|fields| (1..=INDEX_FIELDS_COUNT_MAX).contains(&fields.len()));
            let fields = fields.ok_or_else(|| DefinitionError::Invalid {
                reason: format!("expected a list of 1 to {INDEX_FIELDS_COUNT_MAX} fields"),
            })?;
            fields.iter().map(path).collect::<Result<Vec<_>, _>>()
        };
        let kind = match kind.as_str() {
            "fields" => IndexKind::Fields(paths(value)?),
            "geo" => IndexKind::Geo(path(value)?),
            "text" => IndexKind::Text(paths(value)?),
            other => return Err(invalid(&format!("there is no index of the kind {other:?}"))),
        };
        let mut definition = Self {
            collection: collection.to_owned(),
            short_name: name.to_owned(),
            name: format!("{collection}/{name}"),
            version: 0,
            kind,
        };
        let digest = blake3::hash(definition.to_json().to_string().as_bytes());
        definition.version = u32::from_le_bytes(digest.as_bytes()[..4].try_into().unwrap_or_default());
        if matches!(definition.kind, IndexKind::Text(_)) {
            definition.version ^= TEXT_VERSION;
        }
        if definition
            .fields()
            .iter()
            .any(|path| path.0.iter().skip(1).any(|step| matches!(step, PathStep::Key(_))))
        {
            definition.version ^= NESTED_VERSION;
        }
        Ok(definition)
    }

    /// Returns the fields of an index of any kind.
    pub(super) fn paths(&self) -> &[FieldPath] {
        match &self.kind {
            IndexKind::Fields(paths) | IndexKind::Text(paths) => paths,
            IndexKind::Geo(path) => std::slice::from_ref(path),
        }
    }

    /// Returns the fields of an index for comparisons, and none for other kinds.
    pub(super) fn fields(&self) -> &[FieldPath] {
        match &self.kind {
            IndexKind::Fields(paths) => paths,
            IndexKind::Geo(_) | IndexKind::Text(_) => &[],
        }
    }

    /// Returns the definition as a client writes it.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let texts = |paths: &[FieldPath]| paths.iter().map(FieldPath::to_string).collect::<Vec<_>>();
        match &self.kind {
            IndexKind::Fields(paths) => json!({ "fields": texts(paths) }),
            IndexKind::Geo(path) => json!({ "geo": path.to_string() }),
            IndexKind::Text(paths) => json!({ "text": texts(paths) }),
        }
    }

    /// Returns the collection whose documents are indexed, and the name of the index there.
    #[must_use]
    pub fn names(&self) -> (&str, &str) {
        (&self.collection, &self.short_name)
    }

    /// Returns the address of the document that has the definition of an index.
    ///
    /// # Errors
    /// When the names are too long or have characters that are not allowed.
    pub fn address(collection: &str, name: &str) -> Result<DocId, NameError> {
        DocId::new(DEFINITIONS, &format!("{collection}:{name}"))
    }

    /// Returns the content of the document that has this definition.
    #[must_use]
    pub fn to_document(&self) -> Map<String, Value> {
        Map::from_iter([(MEMBER.to_owned(), self.to_json().to_string().into())])
    }

    /// Reads a document of [`DEFINITIONS`]; `None` if a newer version of this program wrote it.
    fn read(stored: &StoredDocument) -> Option<Self> {
        let (collection, name) = stored.doc.key().split_once(':')?;
        let document = parse_object(stored.json.as_bytes()).ok()?;
        let definition = serde_json::from_str(document.get(MEMBER)?.as_str()?).ok()?;
        Self::new(collection, name, &definition).ok()
    }

    /// Returns the definitions for one collection, or the ones that nodes build, in the order of their names.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn list(store: &dyn Store, collection: Option<&str>) -> Result<Vec<Self>, StoreError> {
        let prefix = collection.map(|collection| format!("{collection}:")).unwrap_or_default();
        let (mut after, mut all) = (collection.map(|_| prefix.clone()), Vec::new());
        loop {
            let page = store.list(DEFINITIONS, after.as_deref(), INDEXES_COUNT_MAX)?;
            let stored = page.documents.iter().take_while(|stored| stored.doc.key().starts_with(&prefix));
            all.extend(stored.filter_map(Self::read));
            after = page.next.filter(|next| collection.is_some() && next.starts_with(&prefix));
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Returns the id of the last definition that nodes build; `None` if they build all. Nodes that were apart can have defined
    /// more than [`INDEXES_COUNT_MAX`] together.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn last_built(store: &dyn Store) -> Result<Option<String>, StoreError> {
        Ok(store.list(DEFINITIONS, None, INDEXES_COUNT_MAX)?.next)
    }

    /// Returns the keys of one field: of its value, of the elements of a list or the keys of an object, and of the values in a list
    /// on its path. Returns nothing if there are too many.
    fn field_keys(document: &Value, path: &FieldPath) -> Vec<Vec<u8>> {
        path.with_value(document, |datum| Self::value_keys(datum, document, path))
    }

    fn value_keys(datum: Datum<'_>, document: &Value, path: &FieldPath) -> Vec<Vec<u8>> {
        let mut keys = vec![key::indexed(datum)];
        // So that `'x' in doc.tags` finds the document.
        match datum {
            Datum::List(items) if items.len() > COMBINATIONS_COUNT_MAX => return Vec::new(),
            Datum::Object(members) if members.len() > COMBINATIONS_COUNT_MAX => return Vec::new(),
            Datum::List(items) => keys.extend(items.iter().map(|item| key::indexed(Datum::read(item)))),
            Datum::Object(members) => keys.extend(members.keys().map(|name| key::indexed(Datum::Text(name)))),
            Datum::Missing => match Self::nested_keys(document, path) {
                Some(nested) => keys.extend(nested),
                None => return Vec::new(),
            },
            _ => {}
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Returns the keys that the rest of a path has in the elements of a list on that path; `None` if there are too many.
    fn nested_keys(mut value: &Value, path: &FieldPath) -> Option<BTreeSet<Vec<u8>>> {
        let mut all = BTreeSet::new();
        for (taken, step) in path.0.iter().enumerate() {
            value = match (step, value) {
                (PathStep::Key(_), Value::Array(items)) => {
                    let rest = FieldPath(path.0[taken..].to_vec());
                    for item in items {
                        let keys = Self::field_keys(item, &rest);
                        let present = keys.iter().filter(|key| **key != [key::MISSING]);
                        all.extend(
                            present.map(|key| key::nested(key.strip_prefix(&[key::NESTED]).unwrap_or(key))),
                        );
                        if keys.is_empty() || all.len() > COMBINATIONS_COUNT_MAX {
                            return None;
                        }
                    }
                    break;
                }
                (PathStep::Key(name), _) => &value[&**name],
                (PathStep::Index(index), _) => &value[index],
                _ => break,
            };
        }
        Some(all)
    }
}

impl Indexes {
    /// Returns the set with the definitions in a store instead of the present ones.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn with_definitions(&self, store: &dyn Store) -> Result<Self, StoreError> {
        Ok(self.with_defined(Definition::list(store, None)?))
    }
}

impl Index for Definition {
    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    /// Adds the key `key::ANY` for a document with too many keys. Every query reads these documents, too.
    fn add_keys(&self, document: &IndexedDocument<'_>, keys: &mut Keys) {
        let value = document.value();
        match &self.kind {
            IndexKind::Fields(paths) => {
                let mut combined = vec![Vec::new()];
                for path in paths {
                    let parts = Self::field_keys(value, path);
                    if parts.is_empty() || combined.len() * parts.len() > COMBINATIONS_COUNT_MAX {
                        return keys.add(&[key::ANY]);
                    }
                    combined = combined
                        .iter()
                        .flat_map(|start: &Vec<u8>| parts.iter().map(move |part| [&start[..], part].concat()))
                        .collect();
                }
                combined.iter().for_each(|bytes| keys.add(bytes));
            }
            IndexKind::Geo(path) => {
                if let Some(point) = path.with_value(value, Point::read) {
                    keys.add(point.cell().as_bytes());
                }
            }
            IndexKind::Text(paths) => {
                let mut all = BTreeSet::new();
                for path in paths {
                    path.for_each(value, &mut |found, _| words::add_keys(found, &mut all));
                }
                if all.len() == INDEX_KEYS_COUNT_MAX {
                    return keys.add(&[key::ANY]);
                }
                all.iter().for_each(|word| keys.add(word));
            }
        }
    }
}

const _: () = assert!(COLLECTION_BYTES_MAX * 2 < crate::limits::DOCUMENT_ID_BYTES_MAX);
