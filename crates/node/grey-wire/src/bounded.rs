//! Limits the memory of a decoded value. An element of a list can take 1 byte in a message and 100 in memory, so a
//! limit on the message is not enough.

use core::cell::Cell;
use core::fmt;

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, SeqAccess, VariantAccess, Visitor};

/// Wraps a part of serde's machinery, and charges each element of a list or tuple before it is decoded. Messages have no
/// maps, so those are refused.
pub(crate) struct Bounded<'a, T> {
    inner: T,
    /// `None` once the limit is passed.
    left_bytes: &'a Cell<Option<usize>>,
    /// False for the fields of a struct, which were charged with the struct.
    charges: bool,
}

impl<'a, T> Bounded<'a, T> {
    pub(crate) fn new(inner: T, left_bytes: &'a Cell<Option<usize>>) -> Bounded<'a, T> {
        Bounded { inner, left_bytes, charges: false }
    }
}

macro_rules! forward_requests {
    ($charges:literal: $($method:ident($($name:ident: $kind:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $kind,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.inner.$method($($name,)* Bounded { inner: visitor, left_bytes: self.left_bytes, charges: $charges })
        }
    )*};
}

/// These values take no more memory than their encoding.
macro_rules! forward_plain {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
            self.inner.$method(visitor)
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Bounded<'_, D> {
    type Error = D::Error;

    forward_plain! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_u8
        deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32 deserialize_f64 deserialize_char
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf deserialize_unit deserialize_identifier
    }
    // The tail of a value is a list that poses as a tuple.
    forward_requests! { true: deserialize_seq() deserialize_tuple(length: usize) }
    forward_requests! {
        false: deserialize_any() deserialize_ignored_any() deserialize_option() deserialize_map()
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: Names) deserialize_enum(name: &'static str, variants: Names)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Bounded<'_, V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(formatter)
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(Bounded::new(input, self.left_bytes))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(Bounded::new(input, self.left_bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        self.inner.visit_seq(Bounded { inner: input, left_bytes: self.left_bytes, charges: self.charges })
    }

    fn visit_enum<A: EnumAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(Bounded::new(input, self.left_bytes))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Bounded<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<S::Value, D::Error> {
        if self.charges {
            let left = self.left_bytes.get().and_then(|left| left.checked_sub(size_of::<S::Value>()));
            self.left_bytes.set(left);
            left.ok_or_else(|| D::Error::custom("too many elements"))?;
        }
        self.inner.deserialize(Bounded::new(input, self.left_bytes))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(Bounded {
            inner: seed,
            left_bytes: self.left_bytes,
            charges: self.charges,
        })
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Bounded<'a, A> {
    type Error = A::Error;
    type Variant = Bounded<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let (tag, variant) = self.inner.variant_seed(seed)?;
        Ok((tag, Bounded::new(variant, self.left_bytes)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(Bounded::new(seed, self.left_bytes))
    }

    forward_requests! { false: tuple_variant(length: usize) struct_variant(fields: Names) }
}
