//! A view of a document that counts what the library reads.
//!
//! Nothing can interrupt the library. But once a limit is reached, all objects, lists and strings look empty, so it ends soon, and
//! its result is discarded. The count belongs to the thread, because the library makes values for property names without a context.

use std::borrow::Cow;
use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::{mem, ptr, slice};

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, Node, NodeIdentity, Object, SerdeJson, cmp};
use serde_json::{Map, Number, Value, map};

/// Most memory for the errors of one check, in bytes (estimated).
const ERRORS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most stack for one check, in bytes. A thread has 2 MiB.
const STACK_BYTES_MAX: usize = 768 * 1024;
/// Longest path of a value with an error, in bytes. Each error has a copy.
const PATH_BYTES_MAX: usize = 1024;
/// What the index of a list adds to a path at most, in bytes.
const INDEX_BYTES: usize = 8;
/// Bytes that one step compares or copies.
const BYTES_PER_STEP: usize = 16;

/// What the library can do with a value after it has read it, under one schema.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReadPrices {
    /// Further steps for each field or item.
    pub(crate) value_steps: usize,
    /// Further comparisons for each byte of a property name.
    pub(crate) name_passes: usize,
    /// The memory of an error without its path, in bytes.
    pub(crate) error_bytes: usize,
}

thread_local! {
    static PRICES: Cell<ReadPrices> = Cell::default();
    /// The steps that are left; `None` once any limit is reached.
    static STEPS: Cell<Option<u64>> = const { Cell::new(Some(u64::MAX)) };
    static ERRORS_BYTES: Cell<usize> = const { Cell::new(0) };
    static STACK_START: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Runs a check, and subtracts its steps. Returns `None` if it has reached a limit.
pub(crate) fn run<T>(prices: ReadPrices, steps: &mut u64, check: impl FnOnce() -> Option<T>) -> Option<T> {
    PRICES.set(prices);
    STEPS.set(Some(*steps));
    ERRORS_BYTES.set(0);
    STACK_START.set(Some(stack_address()));
    let result = check();
    *steps = STEPS.get().unwrap_or_default();
    STEPS.get().and(result)
}

fn stack_address() -> usize {
    let local = 0_u8;
    ptr::from_ref(&local).addr()
}

/// Counts steps. Returns whether the check may continue.
pub(crate) fn spend(steps: usize) -> bool {
    STEPS.set(STEPS.get().and_then(|left| left.checked_sub(steps as u64)));
    STEPS.get().is_some()
}

fn require(is_within_limit: bool) -> bool {
    STEPS.set(STEPS.get().filter(|_| is_within_limit));
    STEPS.get().is_some()
}

/// Checks the stack before a recursion. Returns whether the check may continue.
pub(crate) fn descend() -> bool {
    require(STACK_START.get().is_none_or(|start| start.abs_diff(stack_address()) <= STACK_BYTES_MAX))
}

/// Counts memory for errors and matches. Returns whether the check may continue.
pub(crate) fn allocate(bytes: usize) -> bool {
    ERRORS_BYTES.set(ERRORS_BYTES.get().saturating_add(bytes));
    require(ERRORS_BYTES.get() <= ERRORS_BYTES_MAX) && spend(bytes / BYTES_PER_STEP)
}

/// Counts the comparisons of a text. Returns whether the check may continue.
pub(crate) fn spend_on_text(text: &str, further_passes: usize) -> bool {
    spend(1 + (text.len() + 1).saturating_mul(further_passes.saturating_add(1)) / BYTES_PER_STEP)
}

/// Counts one pass over a value and all that it contains. Returns whether the check may continue.
pub(crate) fn spend_on_all(value: &Value) -> bool {
    spend(1)
        && match value {
            Value::String(text) => spend_on_text(text, 0),
            Value::Array(items) => items.iter().all(spend_on_all),
            Value::Object(members) => {
                members.iter().all(|(name, it)| spend_on_text(name, 0) && spend_on_all(it))
            }
            _ => true,
        }
}

/// The name of this view for the library.
pub(crate) struct MeteredJson;

/// A part of the document, or an iterator over one.
#[derive(Clone, Copy)]
pub(crate) struct MeteredPart<T> {
    part: T,
    path_bytes: usize,
}

pub(crate) type MeteredValue<'a> = MeteredPart<&'a Value>;

impl<T> MeteredPart<T> {
    pub(crate) fn root(part: T) -> Self {
        Self { part, path_bytes: 0 }
    }

    fn with<U>(&self, part: U) -> MeteredPart<U> {
        MeteredPart { part, path_bytes: self.path_bytes }
    }

    fn child<'a>(&self, part: &'a Value, name_bytes: usize) -> Option<MeteredValue<'a>> {
        let path_bytes = self.path_bytes + 1 + name_bytes;
        (descend() && spend(1 + PRICES.get().value_steps)).then_some(MeteredPart { part, path_bytes })
    }

    fn read(&self) -> T
    where
        T: Copy,
    {
        spend(1);
        self.part
    }
}

impl Json for MeteredJson {
    type Node<'a> = MeteredValue<'a>;
    type PreparedKey = String;
    type StringBuffer = ();

    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>((): &mut (), name: &str, check: impl FnOnce(MeteredValue<'_>) -> T) -> T {
        check(MeteredPart { part: &Value::from(name), path_bytes: name.len() })
    }
}

impl<'a> Node<'a, MeteredJson> for MeteredValue<'a> {
    type Object = MeteredPart<&'a Map<String, Value>>;
    type Array = MeteredPart<&'a [Value]>;
    type Number = &'a Number;

    fn as_object(&self) -> Option<Self::Object> {
        Value::as_object(self.read()).map(|members| self.with(members))
    }

    fn as_array(&self) -> Option<Self::Array> {
        Value::as_array(self.read()).map(|items| self.with(items.as_slice()))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let text = self.read().as_str()?;
        Some(Cow::Borrowed(if spend_on_text(text, 0) { text } else { "" }))
    }

    fn as_number(&self) -> Option<&'a Number> {
        Value::as_number(self.read())
    }

    fn as_boolean(&self) -> Option<bool> {
        self.read().as_bool()
    }

    fn is_null(&self) -> bool {
        Value::is_null(self.read())
    }

    fn json_type(&self) -> JsonType {
        Node::<SerdeJson>::json_type(&self.read())
    }

    fn string_length(&self) -> Option<u64> {
        let text = self.read().as_str()?;
        Some(if spend_on_text(text, 0) { text.chars().count() as u64 } else { 0 })
    }

    fn equals_value(&self, expected: &Value) -> bool {
        spend_on_all(expected) && cmp::equal(self.part, expected)
    }

    /// The library calls this for each error. It would copy the value, so it gets only strings that can be property names.
    fn to_value(&self) -> Cow<'a, Value> {
        if require(self.path_bytes <= PATH_BYTES_MAX) {
            // An error can list all names of an object.
            let names = Value::as_object(self.part).into_iter().flat_map(Map::keys);
            let names_bytes: usize = names.map(|name| size_of::<String>() + name.len()).sum();
            allocate(PRICES.get().error_bytes + self.path_bytes + names_bytes);
        }
        let is_name =
            self.part.as_str().is_some_and(|text| text.len() <= self.path_bytes.min(PATH_BYTES_MAX));
        if is_name { Cow::Borrowed(self.part) } else { Cow::Owned(Value::Null) }
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Node::<SerdeJson>::identity(&self.part)
    }
}

impl<'a> Object<'a, MeteredJson> for MeteredPart<&'a Map<String, Value>> {
    type Node = MeteredValue<'a>;
    type MemberName = &'a str;
    type MembersIter = MeteredPart<map::Iter<'a>>;

    fn len(&self) -> usize {
        Map::len(self.part)
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        self.child(Map::get(self.read(), key)?, key.len())
    }

    fn members(&self) -> Self::MembersIter {
        self.with(self.part.iter())
    }
}

impl<'a> Iterator for MeteredPart<map::Iter<'a>> {
    type Item = (&'a str, MeteredValue<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.part.next()?;
        spend_on_text(name, PRICES.get().name_passes);
        Some((name.as_str(), self.child(value, name.len())?))
    }
}

impl<'a> Array<'a, MeteredJson> for MeteredPart<&'a [Value]> {
    type Node = MeteredValue<'a>;
    type ElementsIter = MeteredPart<slice::Iter<'a, Value>>;

    fn len(&self) -> usize {
        <[Value]>::len(self.part)
    }

    fn elements(&self) -> Self::ElementsIter {
        self.with(self.part.iter())
    }

    fn is_unique(&self) -> bool {
        // The library's hash is equal for values such as `[[]]` and `[[], []]`, with which it would compare all pairs.
        let mut hashed = Vec::new();
        for item in self.part.iter().take_while(|item| spend(1) && spend_on_all(item)) {
            hashed.push((digest(item), item));
        }
        hashed.sort_unstable_by_key(|(digest, _)| *digest);
        hashed.windows(2).all(|pair| !cmp::equal(pair[0].1, pair[1].1))
    }
}

impl<'a> Iterator for MeteredPart<slice::Iter<'a, Value>> {
    type Item = MeteredValue<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.part.next()?;
        self.child(item, INDEX_BYTES)
    }
}

/// Returns a hash that is the same for values that JSON Schema calls equal, such as 1 and 1.0.
pub(crate) fn digest(value: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    mem::discriminant(value).hash(&mut hasher);
    match value {
        Value::Number(number) => {
            let float = number.as_f64().unwrap_or_default();
            // Adding zero turns -0.0 into 0.0.
            (number.as_i128().unwrap_or(float as i128), (float + 0.0).to_bits()).hash(&mut hasher);
        }
        Value::Array(items) => items.iter().for_each(|item| digest(item).hash(&mut hasher)),
        // The members of a stored document are sorted.
        Value::Object(members) => members.iter().for_each(|(name, it)| (name, digest(it)).hash(&mut hasher)),
        _ => value.hash(&mut hasher),
    }
    hasher.finish()
}
