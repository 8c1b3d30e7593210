//! Reads the file of `apply`, and checks it with the parsers of the node. A member that is null counts as missing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::marker::PhantomData;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use peat_mesh::checks::{CompiledSchema, Definition, FileSettings, Rule, SchemaReview, repeated_key};
use peat_mesh::tasks::spawn_blocking;
use peat_mesh::{RuleError, check_age, check_ttl, decode_text};
use serde::de::{Deserializer, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::groups::{DeclaredGroups, WrittenGroup};
use super::mistake::FileMistake;
use super::yaml::YamlTree;
use crate::client::ClientError;
use crate::collection::collection_name;
use crate::collection::retention::{AGES, NEVER};
use crate::group::group_name;

/// Largest file, in bytes.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Collections by name.
pub(super) type Declarations = BTreeMap<String, Declared>;

/// All that a file names.
#[derive(Debug, Default)]
pub(super) struct DeclaredFile {
    pub(super) collections: Declarations,
    /// The collections that have a name in the file, and nothing below it. They are not part of its hash.
    blank_collections: BTreeSet<String>,
    pub(super) groups: DeclaredGroups,
    /// A file that has only groups says nothing about collections, also with `--prune`.
    pub(super) names_collections: bool,
    /// What has no effect, for people.
    pub(super) warnings: Vec<String>,
    /// Whether the file has the merge key of YAML.
    has_merges: bool,
    /// At the start of a node: the hash that version 0.4 has stored for the file, if that differs.
    pub(super) former_hash: Option<String>,
}

impl DeclaredFile {
    pub(super) fn is_empty(&self) -> bool {
        self.collections.is_empty() && self.blank_collections.is_empty() && self.groups.is_empty()
    }

    /// Returns whether the file names a collection. Deleting the last line of one in YAML leaves only its name.
    pub(super) fn names(&self, collection: &str) -> bool {
        self.collections.contains_key(collection) || self.blank_collections.contains(collection)
    }
}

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
    /// Only for a node: whether its schema has today's meaning, where version 0.4 has another.
    pub(super) has_strict_schema: bool,
    /// Only for a node: what files have last given the collection. An admin can have changed that since.
    pub(super) from_files: FileSettings,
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
    collections: Option<UniqueNames<WrittenCollection>>,
    groups: Option<UniqueNames<WrittenGroup>>,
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
struct UniqueNames<T>(BTreeMap<String, Option<T>>);

impl<T> UniqueNames<T> {
    /// Returns the members that are not null.
    fn present(self) -> impl Iterator<Item = (String, T)> {
        self.0.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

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
        Ok(UniqueNames(found))
    }
}

/// Reads a file, or standard input for `-`. Prints all mistakes in it.
pub(super) async fn read(path: &Path) -> Result<DeclaredFile, ClientError> {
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
pub(super) fn parse(bytes: &[u8]) -> Result<DeclaredFile, Vec<String>> {
    let texts = |mistakes: Vec<FileMistake>| mistakes.into_iter().map(|mistake| mistake.text).collect();
    parse_with_places(bytes).map_err(texts)
}

/// Does the same, and keeps the place of each mistake.
pub(super) fn parse_with_places(bytes: &[u8]) -> Result<DeclaredFile, Vec<FileMistake>> {
    parse_as(bytes, FileSyntax::Today)
}

/// Does the same, but accepts what version 0.4 has accepted. Otherwise, a node would serve no documents after its upgrade.
pub(super) fn parse_at_start(bytes: &[u8]) -> Result<DeclaredFile, Vec<String>> {
    let former = || parse_as(bytes, FileSyntax::Version04).ok();
    match parse(bytes) {
        Ok(file) if file.has_merges => Ok(DeclaredFile { former_hash: former().as_ref().map(hash), ..file }),
        Ok(file) => Ok(file),
        Err(mistakes) => {
            let Some(mut file) = former() else { return Err(mistakes) };
            let effect = "so the file is read as in version 0.4, and only at a start; correct it";
            file.warnings.extend(mistakes.iter().map(|mistake| format!("{mistake}, {effect}")));
            Ok(file)
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum FileSyntax {
    Today,
    /// Within a schema, the last of repeated keys in JSON counts, and `<<` is a key like any other.
    Version04,
}

fn parse_as(bytes: &[u8], syntax: FileSyntax) -> Result<DeclaredFile, Vec<FileMistake>> {
    let text = decode_text(bytes).map_err(|error| vec![error.to_string().into()])?;
    let file = match text.trim_start().starts_with('{') {
        true => from_json(&text, syntax).map(|file| (file, false)).map_err(FileMistake::from),
        false => from_yaml(&text, syntax),
    };
    let (file, has_merges) = file.map_err(|mistake| vec![mistake])?;
    if file.collections.is_none() && file.groups.is_none() {
        return Err(vec!["missing field `collections`".to_owned().into()]);
    }
    let (mut all, mut mistakes) = (DeclaredFile { has_merges, ..DeclaredFile::default() }, Vec::new());
    for (name, written) in file.groups.into_iter().flat_map(UniqueNames::present) {
        if let Err(mistake) = group_name(&name) {
            mistakes.push(FileMistake::at(["groups", &name], format!("group {name:?}: {mistake}")));
        }
        all.groups.insert(name, (written.blank_lists(), written.into_body()));
    }
    all.names_collections = file.collections.is_some();
    for (name, written) in file.collections.into_iter().flat_map(|collections| collections.0) {
        let Some(written) = written else {
            all.blank_collections.insert(name);
            continue;
        };
        let declared = check(&name, written, |keys, mistake| {
            let keys = ["collections", &name].into_iter().chain(keys.iter().copied());
            mistakes.push(FileMistake::at(keys, format!("collection {name:?}: {mistake}")));
        });
        let warnings = declared.schema.iter().flat_map(|schema| SchemaReview::new(schema).warnings);
        all.warnings.extend(warnings.map(|warning| format!("the schema of {name}: {warning}")));
        all.collections.insert(name, declared);
    }
    if mistakes.is_empty() { Ok(all) } else { Err(mistakes) }
}

fn from_json(text: &str, syntax: FileSyntax) -> Result<WrittenFile, String> {
    let file = serde_json::from_str(text).map_err(|error| error.to_string())?;
    repeated_key(text.as_bytes()).filter(|_| syntax == FileSyntax::Today).map_or(Ok(file), Err)
}

/// Also returns whether the text has merges.
fn from_yaml(text: &str, syntax: FileSyntax) -> Result<(WrittenFile, bool), FileMistake> {
    let tree =
        if syntax == FileSyntax::Today { YamlTree::new(text) } else { YamlTree::without_merges(text) }?;
    // Nearly any text is YAML, and the parser would quote it. It can be a secret that was given by mistake.
    if !tree.value["collections"].is_object() && !tree.value["groups"].is_object() {
        let expected = r#"expected a JSON object such as {"collections":{}}, or YAML with `collections:` and its entries"#;
        let keys = tree.value.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        return Err(FileMistake::at(keys.map(|(key, _)| key).take(1), expected));
    }
    Ok((tree.typed(text)?, tree.has_merges))
}

/// Returns a hash of the meaning, which format, order and comments do not change. Formations store it: if a later version
/// computes another one for the same file, its first start undoes later changes.
pub(super) fn hash(all: &DeclaredFile) -> String {
    let mut hasher = blake3::Hasher::new();
    for (
        name,
        Declared { history, ttl, retention, indexes, rule, schema, has_strict_schema: _, from_files: _ },
    ) in &all.collections
    {
        let line = json!([name, history.map(DeclaredHistory::as_str), ttl, indexes, rule]);
        hasher.update(line.to_string().as_bytes());
        if let Some(retention) = retention {
            hasher.update(json!({ "retention": retention }).to_string().as_bytes());
        }
        if let Some(schema) = schema {
            hasher.update(json!({ "schema": schema }).to_string().as_bytes());
        }
    }
    for (name, (_, body)) in &all.groups {
        hasher.update(json!({ "group": [name, body] }).to_string().as_bytes());
    }
    hasher.finalize().to_string()
}

/// Returns the valid parts of a collection, and reports the others with their keys.
fn check(name: &str, written: WrittenCollection, mut report: impl FnMut(&[&str], String)) -> Declared {
    let mut declared = Declared { history: written.history, ..Declared::default() };
    if name.starts_with('_') {
        report(&[], "names that begin with _ are reserved for the settings of the mesh".to_owned());
        return declared;
    }
    if let Err(mistake) = collection_name(name) {
        report(&[], mistake);
        return declared;
    }
    if let Some(ttl) = written.ttl {
        if written.history != Some(DeclaredHistory::Latest) {
            report(&["ttl"], r#"a ttl needs "history": "latest""#.to_owned());
        }
        let ttl = ttl.as_str().map_or_else(|| ttl.to_string(), str::to_owned);
        declared.ttl = if ttl == NEVER {
            Some(ttl)
        } else {
            check_ttl(&ttl).map_err(|mistake| report(&["ttl"], mistake)).ok()
        };
    }
    for (member, age) in AGES.into_iter().zip([written.delete_after, written.purge_after]) {
        let Some(age) = age else { continue };
        let retention = declared.retention.get_or_insert_with(|| json!({}));
        if age == NEVER {
            continue;
        }
        if written.history == Some(DeclaredHistory::Latest) {
            report(&[member], format!(r#"{member} needs "history": "full"; use a ttl"#));
        }
        retention[member] = check_age(member, &age).map_err(|mistake| report(&[member], mistake)).ok().into();
    }
    for (index, definition) in written.indexes.into_iter().flat_map(UniqueNames::present) {
        match Definition::new(name, &index, &without_nulls(&definition)) {
            Ok(definition) => _ = declared.indexes.insert(index, definition.to_json()),
            Err(error) => report(&["indexes", &index], format!("index {index:?}: {error}")),
        }
    }
    match written.schema.as_ref().map(CompiledSchema::new) {
        Some(Err(error)) => {
            let steps = error.pointer().split('/').skip(1);
            let keys = Vec::from_iter(steps.map(|step| step.replace("~1", "/").replace("~0", "~")));
            let keys = Vec::from_iter(["schema"].into_iter().chain(keys.iter().map(String::as_str)));
            report(&keys, error.to_string());
        }
        _ => declared.schema = written.schema,
    }
    match written.rule.map(|rule| Rule::new(&without_nulls(&rule))).transpose() {
        Ok(rule) => declared.rule = rule.map(|rule| rule.to_json()),
        Err(error @ RuleError::Condition { member, .. }) => {
            report(&["rule", member], format!("rule: {error}"))
        }
        Err(error) => report(&["rule"], format!("rule: {error}")),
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
