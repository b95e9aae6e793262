//! Reads JSON documents of requests. An object must be written as one.
//!
//! Serde reads a struct from an array, too, by the position of the fields. The order of the fields would become a part
//! of the API, and a list of commands would be taken for a task.

use core::cell::RefCell;
use core::fmt;

use grey_api::{ErrorCode, Problem};
use grey_node::memory;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};

/// The most memory of the values of a document. The 3 bytes `{},` can be a task of 1 KiB.
const MAX_VALUES_BYTES: usize = 256 << 20;
/// The copies of a value: lists grow by doubling, and handlers convert them.
const COPIES: usize = 4;
/// Memory is taken in steps of this size, because each step takes a lock.
const STEP_BYTES: usize = 64 << 10;
/// Below this, every whole number has a float of its own: 2^53.
const MAX_WHOLE_FLOAT: f64 = 9_007_199_254_740_992.0;

/// The memory of the values of a document so far.
#[derive(Default)]
struct Tally {
    bytes: usize,
    taken_bytes: usize,
    refusal: Option<Problem>,
}

thread_local! {
    /// The tally of the document that [`metered`] reads on this thread.
    static TALLY: RefCell<Option<Tally>> = const { RefCell::new(None) };
}

impl Tally {
    fn take(&mut self) -> Result<(), Problem> {
        if self.bytes > MAX_VALUES_BYTES {
            let detail = format!(
                "the JSON has so many values that they take more than {} MiB",
                MAX_VALUES_BYTES >> 20
            );
            return Err(Problem::new(ErrorCode::TooLarge, detail)
                .limit(MAX_VALUES_BYTES as u64)
                .hint("send it in parts, and equal tasks as one task with a `count`"));
        }
        memory::take(self.bytes - core::mem::replace(&mut self.taken_bytes, self.bytes))
    }
}

/// Counts a value before its list or map stores it. Returns whether it fits.
fn fits(size_bytes: usize) -> bool {
    TALLY.with_borrow_mut(|tally| {
        let Some(tally) = tally else { return true };
        tally.bytes += COPIES * size_bytes;
        if tally.refusal.is_none() && tally.bytes - tally.taken_bytes >= STEP_BYTES {
            tally.refusal = tally.take().err();
        }
        tally.refusal.is_none()
    })
}

fn counted<T, E: Error>(value: Option<T>, size_bytes: usize) -> Result<Option<T>, E> {
    if value.is_none() || fits(size_bytes) { Ok(value) } else { Err(E::custom("it has too many values")) }
}

/// Reads a document with the memory of the current request. The outer error says that its values do not fit.
pub(crate) fn metered<T: DeserializeOwned>(bytes: &[u8]) -> Result<Result<T, serde_json::Error>, Problem> {
    TALLY.set(Some(Tally { bytes: COPIES * size_of::<T>(), ..Tally::default() }));
    let read = from_slice(bytes);
    let mut tally = TALLY.take().unwrap_or_default();
    tally.refusal.take().map_or_else(|| tally.take(), Err).map(|()| read)
}

/// Reads a document without lists or maps.
pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, serde_json::Error> {
    let mut document = serde_json::Deserializer::from_slice(bytes);
    let read = T::deserialize(Objects(&mut document))?;
    document.end()?;
    Ok(read)
}

/// A deserializer that takes a struct only from an object.
struct Objects<D>(D);

/// A visitor, with a description of the expected value for users where the visitor's own one names a type of Rust.
struct Seen<V>(V, Option<&'static str>);

/// A part of a document that passes `Objects` on to its parts.
struct Inside<A>(A);

macro_rules! pass {
    ($($method:ident($($argument:ident: $kind:ty),*) $expected:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $kind,)* visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method($($argument,)* Seen(visitor, $expected))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Objects<D> {
    type Error = D::Error;

    pass! {
        deserialize_any() None;
        deserialize_bool() Some("true or false");
        deserialize_i8() Some("a number from -128 to 127");
        deserialize_i16() Some("a number from -32768 to 32767");
        deserialize_i32() Some("a number from -2147483648 to 2147483647");
        deserialize_i64() Some("a whole number");
        deserialize_i128() Some("a whole number");
        deserialize_u8() Some("a number from 0 to 255");
        deserialize_u16() Some("a number from 0 to 65535");
        deserialize_u32() Some("a number from 0 to 4294967295");
        deserialize_u64() Some("a whole number from 0 on");
        deserialize_u128() Some("a whole number from 0 on");
        deserialize_f32() Some("a number");
        deserialize_f64() Some("a number");
        deserialize_char() Some("a character");
        deserialize_str() Some("a string");
        deserialize_string() Some("a string");
        deserialize_bytes() None;
        deserialize_byte_buf() None;
        deserialize_option() None;
        deserialize_unit() None;
        deserialize_unit_struct(name: &'static str) None;
        deserialize_newtype_struct(name: &'static str) None;
        deserialize_seq() Some("an array");
        deserialize_tuple(length: usize) None;
        deserialize_tuple_struct(name: &'static str, length: usize) None;
        deserialize_map() Some("an object");
        deserialize_enum(name: &'static str, variants: &'static [&'static str]) None;
        deserialize_identifier() None;
        deserialize_ignored_any() None;
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(Seen(visitor, Some("an object")))
    }
}

macro_rules! visit_numbers {
    ($($method:ident($kind:ty) $unexpected:expr;)*) => {$(
        fn $method<E: Error>(self, value: $kind) -> Result<V::Value, E> {
            let Seen(visitor, expected) = self;
            visitor.$method(value).map_err(|error: E| match expected {
                Some(expected) => E::invalid_value($unexpected(value.into()), &expected),
                None => error,
            })
        }
    )*};
}

macro_rules! visit {
    ($($method:ident($kind:ty);)*) => {$(
        fn $method<E: Error>(self, value: $kind) -> Result<V::Value, E> {
            self.0.$method(value)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Seen<V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            Some(expected) => formatter.write_str(expected),
            None => self.0.expecting(formatter),
        }
    }

    visit_numbers! {
        visit_i64(i64) Unexpected::Signed;
        visit_u64(u64) Unexpected::Unsigned;
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<V::Value, E> {
        // Some languages write a whole number with a fraction, and JSON Schema calls `5.0` an integer.
        if value.fract() == 0.0 && (0.0..MAX_WHOLE_FLOAT).contains(&value) {
            return self.visit_u64(value as u64);
        }
        let Seen(visitor, expected) = self;
        visitor.visit_f64(value).map_err(|error: E| match expected {
            Some(expected) => E::invalid_value(Unexpected::Float(value), &expected),
            None => error,
        })
    }

    visit! {
        visit_bool(bool);
        visit_i128(i128);
        visit_u128(u128);
        visit_char(char);
        visit_str(&str);
        visit_borrowed_str(&'de str);
        visit_string(String);
        visit_bytes(&[u8]);
        visit_borrowed_bytes(&'de [u8]);
        visit_byte_buf(Vec<u8>);
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Objects(value))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(Objects(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, parts: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Inside(parts))
    }

    fn visit_map<A: MapAccess<'de>>(self, parts: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Inside(parts))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, choice: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(Inside(choice))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Inside<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Objects(value))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Inside<A> {
    type Error = A::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        counted(self.0.next_element_seed(Inside(seed))?, size_of::<T::Value>())
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Inside<A> {
    type Error = A::Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        // Keys are never objects. Those of a struct take 1 byte, and those of a map are as large as its values.
        counted(self.0.next_key_seed(seed)?, 2 * size_of::<T::Value>())
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.0.next_value_seed(Inside(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Inside<A> {
    type Error = A::Error;
    type Variant = Inside<A::Variant>;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self::Variant), A::Error> {
        let (value, variant) = self.0.variant_seed(seed)?;
        Ok((value, Inside(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Inside<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        self.0.newtype_variant_seed(Inside(seed))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.0.tuple_variant(length, Seen(visitor, None))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.0.struct_variant(fields, Seen(visitor, None))
    }
}

#[cfg(test)]
mod tests {
    use grey_api::{JobRequest, QuotaRequest, RetriesRequest, TaskRequest, TokenRequest};

    use super::*;

    fn refusal<T: DeserializeOwned>(text: &str) -> String {
        from_slice::<T>(text.as_bytes()).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn array_is_refused_where_object_is_expected() {
        let object = "expected an object";
        for refused in [
            refusal::<Vec<TaskRequest>>(r#"[["n","process",["true"]]]"#),
            refusal::<TaskRequest>(r#"{"command":["true"],"retries":[3,4]}"#),
            refusal::<JobRequest>(r#"{"tasks":[{"command":["true"],"inputs":[["a","b",1]]}]}"#),
            refusal::<TokenRequest>(r#"["x","viewer","default",1000]"#),
            refusal::<QuotaRequest>("[null,null]"),
            refusal::<QuotaRequest>(r#"{"rate":[1,2]}"#),
        ] {
            assert!(refused.contains(object), "{refused}");
        }
    }

    #[test]
    fn error_names_values_and_no_types_of_program() {
        for (refused, expected) in [
            (refusal::<TaskRequest>(r#"{"priority":300}"#), "integer `300`, expected a number from 0 to 255"),
            (
                refusal::<TaskRequest>(r#"{"count":-1}"#),
                "integer `-1`, expected a number from 0 to 4294967295",
            ),
            (refusal::<TaskRequest>(r#"{"command":"true"}"#), "string \"true\", expected an array"),
            (refusal::<TaskRequest>(r#"{"name":1}"#), "integer `1`, expected a string"),
            (refusal::<TaskRequest>("1"), "integer `1`, expected an object"),
            (refusal::<TaskRequest>("{} x"), "trailing characters"),
        ] {
            assert!(refused.contains(expected), "{refused}");
        }
    }

    #[test]
    fn documents_are_read_as_serde_reads_them() {
        let text = r#"{"name":"j","tasks":[{"command":["a"],"env":{"A":"b"},"retries":{"failure":1},"priority":7}]}"#;
        let read: JobRequest = from_slice(text.as_bytes()).unwrap();
        assert_eq!(read, serde_json::from_str(text).unwrap());
        assert_eq!(read.tasks[0].retries, Some(RetriesRequest { failure: 1, infrastructure: 5 }));
        assert_eq!(from_slice::<TaskRequest>(br#"{"priority":7.0}"#).unwrap().priority, Some(7));
        assert!(from_slice::<TaskRequest>(br#"{"priority":7.5}"#).is_err());
        let quota: QuotaRequest = from_slice(br#"{"queued_tasks":null,"weight_milli":5}"#).unwrap();
        assert_eq!((quota.queued_tasks, quota.rate, quota.weight_milli), (Some(None), None, Some(5)));
        assert!(from_slice::<TokenRequest>(br#"{"name":"x","role":"viewer","valid_ms":1}"#).is_ok());
    }
}
