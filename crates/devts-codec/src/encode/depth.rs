//! Limits the nesting depth of values. postcard has no such limit, so a message of a recursive type could
//! otherwise overflow the stack.
//!
//! A state may be nested more deeply than a message. It is then encoded or decoded on a larger stack.

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use std::cell::Cell;
use std::panic::resume_unwind;
use std::{fmt, thread};

/// The maximum nesting depth of a message. In a debug build, a type with 400 bytes of fields per level needs
/// 600 KiB of stack at this depth, out of a thread's 2 MiB.
pub(super) const MAX_DEPTH: u32 = 128;
/// The maximum nesting depth of a state.
pub const MAX_STATE_DEPTH: u32 = 1024;
/// The size of a stack that supports [`MAX_STATE_DEPTH`].
pub const STATE_STACK: usize = 64 << 20;

thread_local! {
    static LIMIT: Cell<u32> = const { Cell::new(MAX_DEPTH) };
    /// Whether the depth limit has been hit during the current [`with_state_depth`] call.
    static REFUSED: Cell<bool> = const { Cell::new(false) };
}

/// Returns the depth limit of the current thread.
pub(super) fn limit() -> u32 {
    LIMIT.get()
}

/// Records that a value has exceeded the depth limit.
#[cold]
pub(super) fn refuse() {
    REFUSED.set(true);
}

/// Runs a closure that encodes or decodes a state. If it hits the depth limit for messages, it is run again
/// on a thread with a larger stack and a higher limit.
pub fn with_state_depth<T: Send>(state: &mut (dyn FnMut() -> T + Send)) -> T {
    let mut result = None;
    run_with_state_depth(&mut || result = Some(state()));
    result.expect("the closure has run")
}

/// This function is not generic, so that the code for threads is compiled only in this crate.
fn run_with_state_depth(state: &mut (dyn FnMut() + Send)) {
    REFUSED.set(false);
    state();
    if !REFUSED.take() {
        return;
    }
    thread::scope(|scope| {
        let deep = || with_state_limit(state);
        // Without a thread, the caller gets the error of the first attempt.
        if let Ok(thread) = thread::Builder::new().stack_size(STATE_STACK).spawn_scoped(scope, deep) {
            thread.join().unwrap_or_else(|panic| resume_unwind(panic));
        }
    });
}

/// Runs a closure with the depth limit for states. The caller must provide a stack of [`STATE_STACK`] bytes.
#[doc(hidden)]
pub fn with_state_limit<T>(state: impl FnOnce() -> T) -> T {
    /// Restores the previous limit, even if the user's code panics.
    struct Restore(u32);

    impl Drop for Restore {
        fn drop(&mut self) {
            LIMIT.set(self.0);
        }
    }

    let _restore = Restore(LIMIT.replace(MAX_STATE_DEPTH));
    state()
}

/// Wraps serde's deserializers, visitors and accessors, and counts the remaining depth.
pub(super) struct Bounded<'a, T> {
    inner: T,
    left: u32,
    /// Set when the limit is hit, because the codec's error type may not preserve the reason.
    too_deep: &'a Cell<bool>,
}

impl<'a, T> Bounded<'a, T> {
    /// Wraps the outermost deserializer, allowing `depth` levels of nesting.
    pub(super) fn new(inner: T, depth: u32, too_deep: &'a Cell<bool>) -> Bounded<'a, T> {
        Bounded { inner, left: depth, too_deep }
    }

    /// Wraps another value at the same depth.
    #[inline]
    fn with<U>(&self, inner: U) -> Bounded<'a, U> {
        Bounded { inner, left: self.left, too_deep: self.too_deep }
    }

    /// Wraps the visitor of a compound value, one level deeper.
    #[inline]
    fn within<V, E: Error>(&self, visitor: V) -> Result<Bounded<'a, V>, E> {
        match self.left.checked_sub(1) {
            Some(left) => Ok(Bounded { inner: visitor, left, too_deep: self.too_deep }),
            None => {
                self.too_deep.set(true);
                Err(E::custom("too deep"))
            }
        }
    }
}

/// Forwards the methods for primitive values.
macro_rules! leaves {
    ($($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method(visitor)
        }
    )*};
}

/// Implements the methods for compound values by wrapping their visitor.
macro_rules! compounds {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            let visitor = self.within(visitor)?;
            self.inner.$method($($name,)* visitor)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Bounded<'_, D> {
    type Error = D::Error;

    leaves! {
        deserialize_any deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32 deserialize_f64
        deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf deserialize_unit
        deserialize_identifier deserialize_ignored_any
    }

    compounds! {
        deserialize_option()
        deserialize_seq()
        deserialize_map()
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_unit_struct(name, visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

/// Only the visitors of compound values are wrapped, so the primitive `visit_*` methods are not needed.
impl<'de, V: Visitor<'de>> Visitor<'de> for Bounded<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    #[inline]
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        let value = self.with(value);
        self.inner.visit_some(value)
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        let value = self.with(value);
        self.inner.visit_newtype_struct(value)
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        let items = self.with(items);
        self.inner.visit_seq(items)
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        let entries = self.with(entries);
        self.inner.visit_map(entries)
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        let variant = self.with(variant);
        self.inner.visit_enum(variant)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Bounded<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<S::Value, D::Error> {
        let value = self.with(value);
        self.inner.deserialize(value)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let seed = self.with(seed);
        self.inner.next_element_seed(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let seed = self.with(seed);
        self.inner.next_key_seed(seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let seed = self.with(seed);
        self.inner.next_value_seed(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Bounded<'a, A> {
    type Error = A::Error;
    type Variant = Bounded<'a, A::Variant>;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let Bounded { inner, left, too_deep } = self;
        let (variant, content) = inner.variant_seed(seed)?;
        Ok((variant, Bounded { inner: content, left, too_deep }))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    #[inline]
    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        let seed = self.with(seed);
        self.inner.newtype_variant_seed(seed)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        let visitor = self.with(visitor);
        self.inner.tuple_variant(len, visitor)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        let visitor = self.with(visitor);
        self.inner.struct_variant(fields, visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::MAX_DEPTH;
    use crate::encode::{Codec, CodecError, DecodeError, EncodeError, WithCodec, append, decode};
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Tree {
        Leaf,
        Not(Box<Tree>),
        Both(Box<Tree>, u8),
        Named { inner: Option<Box<Tree>> },
        Many(Vec<Tree>),
    }

    fn encoded(value: &impl Serialize) -> Vec<u8> {
        let mut out = Vec::new();
        append(&mut out, [], value, 1 << 20).unwrap();
        out
    }

    /// A message can contain a million nesting levels, which would overflow the stack.
    #[test]
    fn excessive_nesting_is_rejected() {
        for level in [&[1][..], &[2], &[3, 1], &[4, 1]] {
            let refused = decode::<Tree>(&level.repeat(1 << 20));
            assert_eq!(refused, Err(DecodeError::Serde(CodecError::TooDeep)), "{level:?}");
        }
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Wrapped(Option<Box<Wrapped>>, ());

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Rose(Vec<Rose>);

    /// Checks that encoding and decoding have the same depth limit.
    fn assert_same_limit<T>(codec: Codec, smallest: T, within: fn(T) -> T)
    where
        T: Clone + Debug + PartialEq + Serialize + DeserializeOwned,
    {
        let mut value = smallest;
        let mut out = Vec::new();
        for _ in 0..=MAX_DEPTH {
            out.clear();
            if let Err(error) = append(&mut out, [], &WithCodec(codec, &value), 1 << 20) {
                assert_eq!(error, EncodeError::Serde(CodecError::TooDeep));
                let unchecked = match codec {
                    Codec::Postcard => postcard::to_vec(&value).unwrap(),
                    Codec::Cbor => cbor4ii::serde::to_vec(Vec::new(), &value).unwrap(),
                };
                assert_eq!(codec.decode::<T>(&unchecked), Err(DecodeError::Serde(CodecError::TooDeep)));
                return;
            }
            assert_eq!(codec.decode(&out).as_ref(), Ok(&value));
            value = within(value);
        }
        panic!("{codec:?} has no limit for {}", std::any::type_name::<T>());
    }

    #[test]
    fn encoding_and_decoding_have_the_same_depth_limit() {
        for codec in [Codec::Postcard, Codec::Cbor] {
            assert_same_limit(codec, Tree::Leaf, |tree| Tree::Not(tree.into()));
            assert_same_limit(codec, Tree::Leaf, |tree| Tree::Both(tree.into(), 7));
            assert_same_limit(codec, Tree::Leaf, |tree| Tree::Named { inner: Some(tree.into()) });
            assert_same_limit(codec, Tree::Named { inner: None }, |tree| Tree::Many(vec![tree, Tree::Leaf]));
            assert_same_limit(codec, Wrapped(None, ()), |inner| Wrapped(Some(inner.into()), ()));
            assert_same_limit(codec, Rose(vec![]), |rose| Rose(vec![rose]));
        }
    }

    fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
        assert_eq!(decode(&encoded(&value)), Ok(value));
    }

    #[test]
    fn values_within_the_limit_are_decoded() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Unit;
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct New(f64);
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Two(char, Option<i128>);
        assert_round_trip((Unit, New(0.5), Two('x', None), Two('y', Some(-7))));
        assert_round_trip(BTreeMap::from([("a".to_string(), vec![(1u8, true)]), ("b".to_string(), vec![])]));
        let tree = Tree::Many(vec![Tree::Both(Tree::Leaf.into(), 3), Tree::Named { inner: None }]);
        assert_round_trip((tree.clone(), Tree::Named { inner: Some(tree.into()) }, [(); 3], [1u64; 4]));
    }
}
