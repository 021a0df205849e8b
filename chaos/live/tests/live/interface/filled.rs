//! Makes a value of any view with everything in it: each option is there, and each list and map has one element.
//!
//! Real output has many keys only while something is wrong. So a scenario checks that a command prints a certain type, and then records
//! the keys of this value instead, which are the same in every run.

use serde::Serialize;
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::Value;
use std::iter::{once, repeat_n};

/// Checks that `printed` has exactly the keys of a `T` with its content, and replaces it by a `T` with everything in it. Returns `Some` to
/// fit between steps that may find a part of the output missing.
pub fn fill<T: Serialize + DeserializeOwned>(printed: &mut Value) -> Option<()> {
    let name = std::any::type_name::<T>();
    let read: T = serde_json::from_value(printed.clone()).unwrap_or_else(|error| panic!("no {name} ({error}): {printed}"));
    let [real, expected] = [&*printed, &serde_json::to_value(read).unwrap()].map(|value| {
        let mut outputs = farshore_live::interface::Outputs::default();
        outputs.record(name, value);
        outputs
    });
    assert_eq!(real, expected, "the output has other keys than its type");
    *printed = serde_json::to_value(sample::<T>()).unwrap();
    Some(())
}

pub fn sample<T: DeserializeOwned>() -> T {
    T::deserialize(Filled).unwrap_or_else(|error| panic!("teach `Filled` to make {}: {error}", std::any::type_name::<T>()))
}

#[derive(Clone, Copy)]
struct Filled;

impl IntoDeserializer<'_> for Filled {
    type Deserializer = Filled;

    fn into_deserializer(self) -> Filled {
        self
    }
}

macro_rules! answer {
    ($($method:ident)* => $visit:ident($value:expr)) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> { visitor.$visit($value) })*
    };
}

impl<'de> Deserializer<'de> for Filled {
    type Error = Error;

    // No value is its type's default, because some keys are left out then.
    answer!(deserialize_bool => visit_bool(true));
    answer!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 => visit_u64(1));
    answer!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 => visit_i64(1));
    answer!(deserialize_f32 deserialize_f64 => visit_f64(1.0));
    answer!(deserialize_str deserialize_string => visit_str("*"));
    answer!(deserialize_option => visit_some(Filled));
    answer!(deserialize_seq => visit_seq(SeqDeserializer::new(once(Filled))));
    answer!(deserialize_map => visit_map(MapDeserializer::new(once((Filled, Filled)))));
    // A region's role does not say what it is made of.
    answer!(deserialize_any => visit_str("unknown"));

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(Filled)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(repeat_n(Filled, length)))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, fields: &[&str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(fields.iter().map(|field| (*field, Filled))))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: &[&str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_enum(variants[0].into_deserializer())
    }

    serde::forward_to_deserialize_any!(char bytes byte_buf unit unit_struct tuple_struct identifier ignored_any);
}
