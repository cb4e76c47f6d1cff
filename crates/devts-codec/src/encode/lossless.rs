//! Wraps the CBOR serializer to reject values that would not survive a round trip: those that are nested too
//! deeply, and `Some(None)`, which CBOR encodes as `None`.

use super::CodecError;
use super::failure_path::note_failure_in;
use super::verify::{
    LARGE_MAP_LEN, note_large_custom_map, note_skipped_field, note_special, use_human_readable,
};
use serde::ser::{
    Error, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};
use std::any::type_name;
use std::cell::Cell;
use std::fmt::Display;

/// Why a value would not survive a round trip.
#[derive(Clone, Copy, Debug)]
pub(super) enum Loss {
    /// The value is nested too deeply.
    Depth,
    /// A struct skipped one of its fields.
    Field { of: &'static str, name: &'static str },
    /// A `Some` that contains `None`, or another value that CBOR writes as `null`.
    Some,
}

impl From<Loss> for CodecError {
    fn from(loss: Loss) -> CodecError {
        CodecError::Misread(match loss {
            Loss::Depth => return CodecError::too_deep(),
            Loss::Field { of, name } => format!(
                "field `{name}` of `{of}` is skipped (`skip_serializing_if`), which postcard cannot \
                 represent: use CBOR (`codec = \"cbor\"`, `devts::codecs::Cbor`), or always serialize \
                 the field"
            )
            .into(),
            Loss::Some => {
                "CBOR writes `Some(None)` as `None`: use an enum of your own instead of the inner `Option`"
                    .into()
            }
        })
    }
}

/// The context in which a part of a value is serialized.
#[derive(Clone, Copy, Debug)]
struct Context<'a> {
    /// Receives the reason for a rejection, which the codec's error type cannot carry.
    loss: &'a Cell<Option<Loss>>,
    /// The remaining nesting depth.
    depth: u32,
    /// Whether this part is inside a tagged enum. On decoding, serde buffers the content of such an enum
    /// before it knows the target type.
    is_tagged: bool,
}

impl<'a> Context<'a> {
    /// Returns the context for values that are nested `levels` deeper.
    #[inline]
    fn within<E: Error>(self, levels: u32) -> Result<Context<'a>, E> {
        match self.depth.checked_sub(levels) {
            Some(depth) => Ok(Context { depth, ..self }),
            None => self.refuse(Loss::Depth),
        }
    }

    /// Returns whether to use the human-readable encoding of types such as `IpAddr`. Nodes can decode it
    /// anywhere, but by default the stored format has it only inside tagged enums.
    fn use_human_readable(self) -> bool {
        self.is_tagged || use_human_readable()
    }

    #[cold]
    fn refuse<T, E: Error>(self, loss: Loss) -> Result<T, E> {
        self.loss.set(Some(loss));
        Err(E::custom("no node could decode the value"))
    }
}

/// A value and the context in which it is serialized.
pub(super) struct Lossless<'a, T: ?Sized> {
    value: &'a T,
    context: Context<'a>,
    /// Whether the value is directly inside a `Some`.
    in_some: bool,
}

impl<'a, T> Lossless<'a, T> {
    /// Wraps a top-level value, allowing `depth` levels of nesting. The reason for a rejection is stored in
    /// `loss`.
    pub(super) fn new(value: &'a T, depth: u32, loss: &'a Cell<Option<Loss>>) -> Lossless<'a, T> {
        Lossless { value, context: Context { loss, depth, is_tagged: false }, in_some: false }
    }
}

impl<T: Serialize + ?Sized> Serialize for Lossless<'_, T> {
    #[inline]
    fn serialize<S: Serializer>(&self, inner: S) -> Result<S::Ok, S::Error> {
        let Lossless { value, context, in_some } = *self;
        let of = if size_of_val(value) > 0 { type_name::<T>() } else { "()" };
        value.serialize(Checked { inner, context, in_some, of, keys_until_large: 0, variant: None })
    }
}

/// Wraps a `Serializer`, or one of its compound serializers.
pub(super) struct Checked<'a, S> {
    inner: S,
    context: Context<'a>,
    in_some: bool,
    /// The name of the value's type, or `()` if it is zero-sized.
    of: &'static str,
    /// The number of further keys that make a custom map large. It is 0 for any other value.
    keys_until_large: usize,
    /// The name of the variant whose fields this serializes.
    variant: Option<&'static str>,
}

impl<'a, S> Checked<'a, S> {
    #[inline]
    fn compound<C, E>(context: Context<'a>, inner: Result<C, E>) -> Result<Checked<'a, C>, E> {
        inner.map(|inner| Checked {
            inner,
            context,
            in_some: false,
            of: "",
            keys_until_large: 0,
            variant: None,
        })
    }

    #[inline]
    fn part<'b, T: ?Sized>(&self, value: &'b T) -> Lossless<'b, T>
    where
        'a: 'b,
    {
        Lossless { value, context: self.context, in_some: false }
    }

    /// Wraps the key of a map. Keys are counted, because a map need not declare its length.
    #[inline]
    fn key<'b, T: ?Sized>(&mut self, key: &'b T) -> Lossless<'b, T>
    where
        'a: 'b,
    {
        if self.keys_until_large == 1 {
            note_large_custom_map();
        }
        self.keys_until_large = self.keys_until_large.saturating_sub(1);
        self.part(key)
    }

    /// Wraps a struct field or a map value. A value of type `str` is assumed to be the tag of a tagged enum,
    /// so the fields after it are treated as that enum's content.
    #[inline]
    fn field<'b, T: ?Sized>(&mut self, value: &'b T) -> Lossless<'b, T>
    where
        'a: 'b,
    {
        self.context.is_tagged |= type_name::<T>() == type_name::<str>();
        self.part(value)
    }
}

/// Returns whether this is the name of `HashMap` or `BTreeMap`. Names of types are not stable, but a wrong
/// `false` only makes the caller test the map.
#[inline]
fn is_standard_map(type_name: &str) -> bool {
    let name = type_name.strip_prefix("&").unwrap_or(type_name);
    name.starts_with("std::collections::") || name.starts_with("alloc::collections::")
}

/// Forwards the methods for primitive values.
macro_rules! leaves {
    ($($method:ident($type:ty))*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<S::Ok, S::Error> {
            self.inner.$method(value)
        }
    )*};
}

/// Implements the methods for compound values by wrapping their parts. The literal is the number of nesting
/// levels that the value adds. A variant also passes on its name.
macro_rules! compounds {
    ($($method:ident($($arg:ident: $type:ty),*) -> $compound:ident $levels:literal $(, $variant:ident)?;)*) => {$(
        #[inline]
        fn $method(self, $($arg: $type),*) -> Result<Self::$compound, S::Error> {
            Self::compound(self.context.within($levels)?, self.inner.$method($($arg),*))
                $(.map(|compound| Checked { variant: Some($variant), ..compound }))?
        }
    )*};
}

impl<'a, S: Serializer> Serializer for Checked<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeSeq = Checked<'a, S::SerializeSeq>;
    type SerializeTuple = Checked<'a, S::SerializeTuple>;
    type SerializeTupleStruct = Checked<'a, S::SerializeTupleStruct>;
    type SerializeTupleVariant = Checked<'a, S::SerializeTupleVariant>;
    type SerializeMap = Checked<'a, S::SerializeMap>;
    type SerializeStruct = Checked<'a, S::SerializeStruct>;
    type SerializeStructVariant = Checked<'a, S::SerializeStructVariant>;

    leaves! {
        serialize_bool(bool) serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_f32(f32)
        serialize_f64(f64) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
    }

    #[inline]
    fn serialize_i128(self, value: i128) -> Result<S::Ok, S::Error> {
        note_special();
        self.inner.serialize_i128(value)
    }

    #[inline]
    fn serialize_u128(self, value: u128) -> Result<S::Ok, S::Error> {
        note_special();
        self.inner.serialize_u128(value)
    }

    compounds! {
        serialize_seq(len: Option<usize>) -> SerializeSeq 1;
        serialize_tuple(len: usize) -> SerializeTuple 1;
        serialize_tuple_struct(name: &'static str, len: usize) -> SerializeTupleStruct 1;
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, len: usize) -> SerializeTupleVariant 2, variant;
        serialize_struct(name: &'static str, len: usize) -> SerializeStruct 1;
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, len: usize) -> SerializeStructVariant 2, variant;
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Self::SerializeMap, S::Error> {
        let keys_until_large = if is_standard_map(self.of) { 0 } else { LARGE_MAP_LEN };
        let map = Self::compound(self.context.within(1)?, self.inner.serialize_map(len))?;
        Ok(Checked { keys_until_large, ..map })
    }

    #[inline]
    fn serialize_none(self) -> Result<S::Ok, S::Error> {
        if self.in_some {
            return self.context.refuse(Loss::Some);
        }
        self.inner.serialize_none()
    }

    #[inline]
    fn serialize_unit(self) -> Result<S::Ok, S::Error> {
        // `()` and pointers to `()` are written as a unit, which is an empty array in CBOR. Other types that
        // serialize as a unit, such as `serde_json::Value::Null`, are written as `null`.
        if !self.of.contains("()") || self.context.use_human_readable() {
            return self.serialize_none();
        }
        self.inner.serialize_unit()
    }

    #[inline]
    fn serialize_unit_struct(self, name: &'static str) -> Result<S::Ok, S::Error> {
        if self.context.use_human_readable() {
            return self.serialize_none();
        }
        self.inner.serialize_unit_struct(name)
    }

    #[inline]
    fn serialize_unit_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<S::Ok, S::Error> {
        self.context.within::<S::Error>(1)?;
        self.inner.serialize_unit_variant(name, index, variant)
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.inner.serialize_some(&Lossless { value, context: self.context.within(1)?, in_some: true })
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        let value = Lossless { value, context: self.context.within(0)?, in_some: self.in_some };
        self.inner.serialize_newtype_struct(name, &value)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        let value = Lossless { value, context: self.context.within(1)?, in_some: false };
        self.inner
            .serialize_newtype_variant(name, index, variant, &value)
            .inspect_err(|_| note_failure_in(variant))
    }

    #[inline]
    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.inner.collect_str(value)
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        self.context.use_human_readable()
    }
}

/// Implements the compound serializer traits. Only those for structs take field names.
macro_rules! parts {
    ($($trait:ident { $($method:ident($($key:ident)?) $part:ident),* $(; $skipped:ident)? })*) => {$(
        impl<S: $trait> $trait for Checked<'_, S> {
            type Ok = S::Ok;
            type Error = S::Error;
            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Result<(), S::Error> {
                    let value = self.$part(value);
                    let written = self.inner.$method($($key,)? &value);
                    if written.is_err() {
                        $(note_failure_in($key);)?
                        self.variant.into_iter().for_each(note_failure_in);
                    }
                    written
                }
            )*
            $(
                #[inline]
                fn skip_field(&mut self, $skipped: &'static str) -> Result<(), S::Error> {
                    note_skipped_field();
                    self.inner.skip_field($skipped)
                }
            )?
            #[inline]
            fn end(self) -> Result<S::Ok, S::Error> {
                self.inner.end()
            }
        }
    )*};
}

parts! {
    SerializeSeq { serialize_element() part }
    SerializeTuple { serialize_element() part }
    SerializeTupleStruct { serialize_field() part }
    SerializeTupleVariant { serialize_field() part }
    SerializeMap { serialize_key() key, serialize_value() field }
    SerializeStruct { serialize_field(name) field; name }
    SerializeStructVariant { serialize_field(name) part; name }
}
