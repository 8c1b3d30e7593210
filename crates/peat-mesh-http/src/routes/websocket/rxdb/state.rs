//! Converts between documents and the states of RxDB, and compares them. All work is on texts, because parsed values take ten to a
//! hundred times their memory.

use std::fmt;
use std::hash::{BuildHasher, RandomState};

use peat_mesh_core::document::{NUMBER_KEY, number_after_key};
use serde::de::{DeserializeSeed, Deserializer as _, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};

const DELETED: &str = "_deleted";
const ATTACHMENTS: &str = "_attachments";

/// A state, taken apart.
pub(super) struct RxState {
    /// The value of the primary key, if it is a text.
    pub(super) id: Option<String>,
    /// The JSON text to store; `None` for a deleted document.
    pub(super) content: Option<String>,
}

impl RxState {
    /// Fails if the text is no object. `key` is the field with the id.
    pub(super) fn parse(json: &str, key: &str) -> serde_json::Result<Self> {
        let (mut id, mut is_deleted) = (None, false);
        let mut content = members(json, |name, value| {
            match name {
                _ if name == key => id = serde_json::from_str(value).ok(),
                DELETED => is_deleted = value == "true",
                _ => return name != ATTACHMENTS,
            }
            false
        })?;
        if content.ends_with(',') {
            content.pop();
        }
        content.push('}');
        Ok(Self { id, content: (!is_deleted).then_some(content) })
    }
}

/// Returns the state for a document.
pub(super) fn state_of(json: &str, key: &str, id: &str, is_deleted: bool) -> Box<RawValue> {
    let state = members(json, |name, _| name != key && name != DELETED).and_then(|mut state| {
        state.push_str(&format!("{}:{},\"{DELETED}\":{is_deleted}}}", Value::from(key), Value::from(id)));
        RawValue::from_string(state)
    });
    // A document is an object.
    state.unwrap_or_default()
}

/// Returns `{`, and each member that `keep` accepts with a comma.
fn members(json: &str, keep: impl FnMut(&str, &str) -> bool) -> serde_json::Result<String> {
    Deserializer::from_str(json).deserialize_map(KeptMembers { keep, bytes: json.len() })
}

struct KeptMembers<F> {
    keep: F,
    bytes: usize,
}

impl<'a, F: FnMut(&str, &str) -> bool> Visitor<'a> for KeptMembers<F> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a document")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<String, A::Error> {
        let mut text = String::with_capacity(self.bytes);
        text.push('{');
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            if (self.keep)(&name, value.get()) {
                text.extend([&*Value::from(name).to_string(), ":", value.get(), ","]);
            }
        }
        Ok(text)
    }
}

/// Returns whether two JSON texts have the same value, in any order of members.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    // With a new key for each comparison, no client can choose values with the same hash.
    let key = RandomState::new();
    let hash = |json| ValueHash(&key).deserialize(&mut Deserializer::from_str(json)).ok();
    one == other || hash(one).is_some_and(|one| Some(one) == hash(other))
}

#[derive(Clone, Copy)]
struct ValueHash<'a>(&'a RandomState);

impl<'de> DeserializeSeed<'de> for ValueHash<'_> {
    type Value = u64;

    fn deserialize<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<u64, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueHash<'_> {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<u64, E> {
        Ok(self.0.hash_one('n'))
    }

    fn visit_bool<E>(self, value: bool) -> Result<u64, E> {
        Ok(self.0.hash_one(('b', value)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<u64, E> {
        Ok(self.0.hash_one(('u', value)))
    }

    fn visit_i64<E>(self, value: i64) -> Result<u64, E> {
        Ok(self.0.hash_one(('i', value)))
    }

    fn visit_f64<E>(self, value: f64) -> Result<u64, E> {
        Ok(self.0.hash_one(('f', value.to_bits())))
    }

    fn visit_str<E>(self, value: &str) -> Result<u64, E> {
        Ok(self.0.hash_one(('s', value)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<u64, A::Error> {
        let mut hash = self.0.hash_one('[');
        while let Some(element) = list.next_element_seed(self)? {
            hash = self.0.hash_one((',', hash, element));
        }
        Ok(hash)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<u64, A::Error> {
        let mut sum = 0_u64;
        let number_key = self.visit_str::<A::Error>(NUMBER_KEY)?;
        while let Some(key) = map.next_key_seed(self)? {
            if key == number_key {
                let number = number_after_key(&mut map)?.ok_or_else(|| A::Error::custom("reserved key"))?;
                return self.visit_f64(number);
            }
            let member = (key, map.next_value_seed(self)?);
            sum = sum.wrapping_add(self.0.hash_one((':', member)));
        }
        Ok(self.0.hash_one(('{', sum)))
    }
}

#[cfg(test)]
mod tests {
    use serde::de::value::MapDeserializer;

    use super::*;

    #[test]
    fn state_is_the_document_with_its_id_and_deleted() {
        let parsed = |json| RxState::parse(json, "key").map(|state| (state.id, state.content)).ok();
        let state = state_of(r#"{"key":7,"a\"":[1,{"key":2}],"_deleted":1}"#, "key", "x", false);
        assert_eq!(state.get(), r#"{"a\"":[1,{"key":2}],"key":"x","_deleted":false}"#);
        assert_eq!(parsed(state.get()), Some((Some("x".into()), Some(r#"{"a\"":[1,{"key":2}]}"#.into()))));
        assert_eq!(parsed(r#"{"key":1,"_attachments":{}}"#), Some((None, Some("{}".into()))));
        assert_eq!(parsed(r#"{ "_deleted" : true , "key":"x"}"#), Some((Some("x".into()), None)));
        assert_eq!(parsed("[]"), None);
    }

    #[test]
    fn number_that_arrives_as_a_map_has_the_hash_of_its_value() {
        let key = RandomState::new();
        let map = MapDeserializer::<_, serde_json::Error>::new([(NUMBER_KEY, "1.50".to_owned())].into_iter());
        let plain = ValueHash(&key).visit_f64::<serde_json::Error>(1.5).unwrap();
        assert_eq!(ValueHash(&key).deserialize(map).unwrap(), plain);
    }

    #[test]
    fn values_are_the_same_in_any_order_of_members_only() {
        assert!(is_same(r#"{"a":{"x":1,"y":"ü"},"b":1e3}"#, r#"{"b":1000.0, "a":{"y":"\u00fc","x":1}}"#));
        let values = [
            "null",
            "false",
            "0",
            "-1",
            "0.5",
            "\"0\"",
            "[]",
            "{}",
            "[[]]",
            "[1,2]",
            "[2,1]",
            "[[1],2]",
            r#"{"a":1,"b":2}"#,
            r#"{"a":2,"b":1}"#,
            r#"{"a":{"b":2}}"#,
            r#"{"a":"b"}"#,
            r#"{"b":"a"}"#,
        ];
        for one in values {
            assert!(
                values.iter().all(|other| is_same(one, &format!(" {other}")) == (one == *other)),
                "{one}"
            );
        }
    }
}
