//! Reads the file of `apply`, and checks it with the parsers of the node. A member that is null counts as missing.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::marker::PhantomData;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use peat_mesh::checks::{CompiledSchema, Definition, Rule};
use peat_mesh::{check_age, check_ttl, decode_text};
use serde::de::{Deserializer, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use yaml_serde::Value as Yaml;

use crate::client::ClientError;
use crate::collection::collection_name;
use crate::collection::retention::{AGES, NEVER};

/// Largest file, in bytes.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Collections by name.
pub(super) type Declarations = BTreeMap<String, Declared>;

/// What a file names for a collection, or what a node has. Equal meanings have equal values.
#[derive(Debug, Default)]
pub(super) struct Declared {
    pub(super) history: Option<DeclaredHistory>,
    /// [`NEVER`] removes the `ttl`.
    pub(super) ttl: Option<String>,
    /// The body for `/retention`. An empty object ends the retention.
    pub(super) retention: Option<Value>,
    pub(super) indexes: BTreeMap<String, Value>,
    pub(super) rule: Option<Value>,
    pub(super) schema: Option<Value>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum DeclaredHistory {
    #[default]
    Full,
    Latest,
}

impl DeclaredHistory {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Latest => "latest",
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `collections`")]
struct WrittenFile {
    collections: UniqueNames<WrittenCollection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `history`, `ttl`, `indexes`, `schema` or `rule`")]
struct WrittenCollection {
    history: Option<DeclaredHistory>,
    ttl: Option<Value>,
    delete_after: Option<String>,
    purge_after: Option<String>,
    indexes: Option<UniqueNames<WrittenIndex>>,
    rule: Option<WrittenRule>,
    schema: Option<Value>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "an object with `fields`, `geo` or `text`")]
struct WrittenIndex {
    fields: Option<Vec<String>>,
    geo: Option<String>,
    text: Option<Vec<String>>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "an object with `read` or `write`")]
struct WrittenRule {
    #[serde(default, deserialize_with = "condition")]
    read: Option<Value>,
    #[serde(default, deserialize_with = "condition")]
    write: Option<Value>,
}

/// Reads `write: false` as the text of that condition. Helm passes it on as a boolean of JSON.
fn condition<'de, D: Deserializer<'de>>(member: D) -> Result<Option<Value>, D::Error> {
    Ok(Option::<Value>::deserialize(member)?.map(|value| match value {
        Value::Bool(_) | Value::Number(_) => value.to_string().into(),
        other => other,
    }))
}

/// An object that refuses a repeated name, which a merge in git can leave. A map would drop the first one in silence.
struct UniqueNames<T>(BTreeMap<String, T>);

struct UniqueNamesVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for UniqueNames<T> {
    fn deserialize<D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        object.deserialize_map(UniqueNamesVisitor(PhantomData))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for UniqueNamesVisitor<T> {
    type Value = UniqueNames<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object with names as its keys")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = BTreeMap::<String, Option<T>>::new();
        while let Some(name) = members.next_key::<String>()? {
            if found.contains_key(&name) {
                return Err(A::Error::custom(format!("duplicate name `{name}`")));
            }
            found.insert(name, members.next_value()?);
        }
        Ok(UniqueNames(found.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()))
    }
}

/// Reads a file, or standard input for `-`. Prints all mistakes in it.
pub(super) async fn read(path: &Path) -> Result<Declarations, ClientError> {
    let path = (path != Path::new("-")).then(|| path.to_owned());
    let name = path.clone().unwrap_or_else(|| "standard input".into());
    let bytes = spawn_blocking(move || content(path)).await.unwrap_or_else(|error| Err(error.into()));
    parse(&bytes.map_err(|error| ClientError::file(&name, error))?).map_err(|mistakes| {
        super::refuse(&Vec::from_iter(
            mistakes.iter().map(|mistake| format!("{}: {mistake}", name.display())),
        ))
    })
}

/// Returns the bytes of a file; for `None`, of standard input.
pub(crate) fn content(path: Option<PathBuf>) -> io::Result<Vec<u8>> {
    let file = path.map_or_else(|| io::stdin().as_fd().try_clone_to_owned().map(File::from), File::open)?;
    let mut bytes = Vec::new();
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "a file with settings can have at most {FILE_BYTES_MAX} bytes"
        )));
    }
    Ok(bytes)
}

/// Returns what a file in JSON or YAML names, or all its mistakes.
pub(super) fn parse(bytes: &[u8]) -> Result<Declarations, Vec<String>> {
    let text = decode_text(bytes).map_err(|error| vec![error.to_string()])?;
    let file = match text.trim_start().starts_with('{') {
        true => serde_json::from_str(&text).map_err(|error| error.to_string()),
        false => from_yaml(&text),
    };
    let file = file.map_err(|mistake| vec![mistake])?;
    let (mut all, mut mistakes) = (Declarations::new(), Vec::new());
    for (name, written) in file.collections.0 {
        let declared =
            check(&name, written, |mistake| mistakes.push(format!("collection {name:?}: {mistake}")));
        all.insert(name, declared);
    }
    if mistakes.is_empty() { Ok(all) } else { Err(mistakes) }
}

fn from_yaml(text: &str) -> Result<WrittenFile, String> {
    let tree: Yaml = yaml_serde::from_str(text).map_err(|error| error.to_string())?;
    // Nearly any text is YAML, and the parser would quote it. It can be a secret that was given by mistake.
    if !tree["collections"].is_mapping() {
        return Err(r#"expected a JSON object such as {"collections":{}}, or YAML with `collections:` and its entries"#.to_owned());
    }
    if let Some(path) = find_tag(&tree) {
        return Err(format!("{}: YAML reads a leading ! as a tag; put the value in quotes", path.join(".")));
    }
    // From the text again, so that a mistake has its line.
    yaml_serde::from_str(text).map_err(|error| error.to_string())
}

/// Returns the keys that lead to the first tag. The parser ignores tags, which would turn `read: ! doc.secret` into its opposite.
fn find_tag(tree: &Yaml) -> Option<Vec<&str>> {
    match tree {
        Yaml::Tagged(_) => Some(Vec::new()),
        Yaml::Sequence(items) => items.iter().find_map(find_tag),
        Yaml::Mapping(members) => members
            .iter()
            .find_map(|(key, value)| Some([Vec::from_iter(key.as_str()), find_tag(value)?].concat())),
        _ => None,
    }
}

/// Returns a hash of the meaning, which format, order and comments do not change. Formations store it: if a later version
/// computes another one for the same file, its first start undoes later changes.
pub(super) fn hash(all: &Declarations) -> String {
    let mut hasher = blake3::Hasher::new();
    for (name, Declared { history, ttl, retention, indexes, rule, schema }) in all {
        let line = json!([name, history.map(DeclaredHistory::as_str), ttl, indexes, rule]);
        hasher.update(line.to_string().as_bytes());
        if let Some(retention) = retention {
            hasher.update(json!({ "retention": retention }).to_string().as_bytes());
        }
        if let Some(schema) = schema {
            hasher.update(json!({ "schema": schema }).to_string().as_bytes());
        }
    }
    hasher.finalize().to_string()
}

/// Returns the valid parts of a collection, and reports the others.
fn check(name: &str, written: WrittenCollection, mut report: impl FnMut(String)) -> Declared {
    let mut declared = Declared { history: written.history, ..Declared::default() };
    if name.starts_with('_') {
        report("names that begin with _ are reserved for the settings of the mesh".to_owned());
        return declared;
    }
    if let Err(mistake) = collection_name(name) {
        report(mistake);
        return declared;
    }
    if let Some(ttl) = written.ttl {
        if written.history != Some(DeclaredHistory::Latest) {
            report(r#"a ttl needs "history": "latest""#.to_owned());
        }
        let ttl = ttl.as_str().map_or_else(|| ttl.to_string(), str::to_owned);
        declared.ttl = if ttl == NEVER { Some(ttl) } else { check_ttl(&ttl).map_err(&mut report).ok() };
    }
    for (member, age) in AGES.into_iter().zip([written.delete_after, written.purge_after]) {
        let Some(age) = age else { continue };
        let retention = declared.retention.get_or_insert_with(|| json!({}));
        if age == NEVER {
            continue;
        }
        if written.history == Some(DeclaredHistory::Latest) {
            report(format!(r#"{member} needs "history": "full"; use a ttl"#));
        }
        retention[member] = check_age(member, &age).map_err(&mut report).ok().into();
    }
    for (index, definition) in written.indexes.into_iter().flat_map(|indexes| indexes.0) {
        match Definition::new(name, &index, &without_nulls(&definition)) {
            Ok(definition) => _ = declared.indexes.insert(index, definition.to_json()),
            Err(error) => report(format!("index {index:?}: {error}")),
        }
    }
    match written.schema.as_ref().map(CompiledSchema::new) {
        Some(Err(error)) => report(error.to_string()),
        _ => declared.schema = written.schema,
    }
    match written.rule.map(|rule| Rule::new(&without_nulls(&rule))).transpose() {
        Ok(rule) => declared.rule = rule.map(|rule| rule.to_json()),
        Err(error) => report(format!("rule: {error}")),
    }
    declared
}

fn without_nulls(object: &impl Serialize) -> Value {
    let mut value = json!(object);
    if let Some(members) = value.as_object_mut() {
        members.retain(|_, member| !member.is_null());
    }
    value
}
