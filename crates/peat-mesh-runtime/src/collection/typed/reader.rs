//! A deserializer for a parsed document, which differs from that of serde_json only in reading a `null` as NaN.

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Map, Value};

/// The names of serde_json's own types, such as `RawValue`, begin like this. Only its own deserializers can produce them.
const PRIVATE_TYPE_PREFIX: &str = "$serde_json::private::";

#[derive(Clone, Copy)]
pub(super) struct ValueReader<'a> {
    value: &'a Value,
    /// The name of the nearest field around the value.
    field: &'a str,
    /// The fields in which a `null` is NaN even if the type doesn't say what it expects.
    nan_fields: &'a [&'a str],
}

impl<'a> ValueReader<'a> {
    pub(super) fn new(document: &'a Value, nan_fields: &'a [&'a str]) -> Self {
        Self { value: document, field: "", nan_fields }
    }

    fn members(
        self,
        members: &'a Map<String, Value>,
    ) -> MapDeserializer<'a, impl Iterator<Item = (KeyReader<'a>, Self)>, Error> {
        MapDeserializer::new(
            members.iter().map(move |(field, value)| (KeyReader(field), Self { value, field, ..self })),
        )
    }
}

impl<'a> IntoDeserializer<'a, Error> for ValueReader<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Implements methods for which a `null` keeps its meaning.
macro_rules! forward_to_value {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
            self.value.$method(visitor)
        }
    )*};
}

impl<'a> Deserializer<'a> for ValueReader<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null if self.nan_fields.contains(&self.field) => visitor.visit_f64(f64::NAN),
            Value::Array(items) => SeqDeserializer::new(items.iter().map(|value| Self { value, ..self }))
                .deserialize_any(visitor),
            Value::Object(members) => self.members(members).deserialize_any(visitor),
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_f32<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_f32(f32::NAN) } else { self.value.deserialize_f32(visitor) }
    }

    fn deserialize_f64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_f64(f64::NAN) } else { self.value.deserialize_f64(visitor) }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        match name.starts_with(PRIVATE_TYPE_PREFIX) {
            true => self.value.deserialize_newtype_struct(name, visitor),
            false => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(members) if members.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(self.members(members)))
            }
            other => other.deserialize_enum(name, variants, visitor),
        }
    }

    forward_to_value!(deserialize_unit deserialize_i128 deserialize_u128 deserialize_ignored_any);

    forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 char str string bytes byte_buf unit_struct seq tuple tuple_struct map struct identifier
    }
}

/// Reads the key of an object. That of a map can also spell a number, a truth value or a variant.
struct KeyReader<'a>(&'a str);

impl<'a> IntoDeserializer<'a, Error> for KeyReader<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! parse_key {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
            let mut parser = serde_json::Deserializer::from_str(self.0);
            let key = parser.$method(visitor)?;
            parser.end().map(|()| key)
        }
    )*};
}

impl<'a> Deserializer<'a> for KeyReader<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.0)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.0.into_deserializer())
    }

    parse_key! {
        deserialize_bool deserialize_f32 deserialize_f64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    forward_to_deserialize_any! {
        <W: Visitor<'a>>
        char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
