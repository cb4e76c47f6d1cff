//! Type erasure for values and types, so that tracing and the checks are compiled once instead of once per
//! type.

use super::layout::Layout;
use super::pass::{SampleRejected, Tracer, enter};
use super::tree::Id;
use super::written::{self, FullLayout};
use crate::encode::{Codec, CodecError, DecodeError, Decoder, Encode, LimitedBuffer, WithCodec};
use serde::{Serialize, de::DeserializeOwned};
use std::any::type_name;
use std::marker::PhantomData;

/// A value that can be encoded.
pub trait AnyValue {
    /// Appends the value. Fails if it skips a field in CBOR.
    fn write(&self, codec: Codec, out: LimitedBuffer<'_>) -> Result<usize, CodecError>;
    /// Encodes the value into a new buffer.
    fn to_vec(&self, codec: Codec) -> Result<Vec<u8>, CodecError>;
    /// See [`Layout::of_value`].
    fn layout(&self) -> Layout;
    /// Like [`layout`](Self::layout), but inspects every item of each list.
    fn full_layout(&self) -> FullLayout;
    /// Returns the name of the value's Rust type.
    fn type_name(&self) -> &'static str;
}

impl<T: Serialize> AnyValue for T {
    #[inline]
    fn write(&self, codec: Codec, out: LimitedBuffer<'_>) -> Result<usize, CodecError> {
        match codec {
            Codec::Postcard => Encode::write(self, out),
            Codec::Cbor => WithCodec(codec, self).write_all_fields(out),
        }
    }

    fn to_vec(&self, codec: Codec) -> Result<Vec<u8>, CodecError> {
        WithCodec(codec, self).to_vec()
    }

    fn layout(&self) -> Layout {
        Layout::of_value(self)
    }

    fn full_layout(&self) -> FullLayout {
        written::full_layout(self)
    }

    fn type_name(&self) -> &'static str {
        type_name::<T>()
    }
}

/// A value that can be encoded and decoded again.
pub(super) trait Sample {
    fn value(&self) -> &dyn AnyValue;

    /// Decodes a value of the same type, in the codec for which the type is traced.
    fn decode<'a>(&self, bytes: &[u8]) -> Result<Box<dyn Sample + 'a>, DecodeError>
    where
        Self: 'a;
}

struct TypedSample<T, D>(T, PhantomData<D>);

impl<T: Serialize + DeserializeOwned, D: Decoder> Sample for TypedSample<T, D> {
    fn value(&self) -> &dyn AnyValue {
        &self.0
    }

    fn decode<'a>(&self, bytes: &[u8]) -> Result<Box<dyn Sample + 'a>, DecodeError>
    where
        Self: 'a,
    {
        Ok(Box::new(TypedSample::<T, D>(D::decode(bytes)?, PhantomData)))
    }
}

/// Deserializes one value, and returns it if it can also be encoded.
type MakeSample<'a> = fn(&mut Tracer<'_>, Option<Id>) -> Result<Option<Box<dyn Sample + 'a>>, SampleRejected>;

/// A type to trace.
#[derive(Clone, Copy)]
pub(super) struct TracedType<'a> {
    pub(super) name: &'static str,
    pub(super) make: MakeSample<'a>,
}

impl<'a> TracedType<'a> {
    /// Describes a type that is only deserialized.
    pub(super) fn decoded<T: DeserializeOwned>() -> TracedType<'a> {
        let make: MakeSample<'a> =
            |tracer, node_id| enter(tracer, node_id, 0, PhantomData::<T>).map(|_| None);
        TracedType { name: type_name::<T>(), make }
    }

    /// Describes a type that is both serialized and deserialized, in the codec `D`.
    pub(super) fn encoded<T: Serialize + DeserializeOwned + 'a, D: Decoder>() -> TracedType<'a> {
        let make: MakeSample<'a> = |tracer, node_id| {
            let value = enter(tracer, node_id, 0, PhantomData::<T>)?;
            Ok(Some(Box::new(TypedSample::<T, D>(value, PhantomData))))
        };
        TracedType { name: type_name::<T>(), make }
    }
}
