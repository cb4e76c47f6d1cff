//! Type erasure for values and types, so that tracing and the checks are compiled once instead of once per
//! type.

use super::layout::Layout;
use super::pass::{Refused, Tracer, enter};
use super::tree::Id;
use super::written::{self, Whole};
use crate::encode::{Codec, CodecError, DecodeError, Decoder, Encode, In, InPlace};
use serde::{Serialize, de::DeserializeOwned};
use std::any::type_name;
use std::marker::PhantomData;

/// A value that can be encoded.
pub(crate) trait AnyValue {
    /// Appends the value. Fails if it skips a field in CBOR.
    fn write(&self, codec: Codec, out: InPlace<'_>) -> Result<usize, CodecError>;
    fn to_vec(&self, codec: Codec) -> Result<Vec<u8>, CodecError>;
    /// See [`written::layout`].
    fn layout(&self) -> Layout;
    /// See [`written::whole_layout`].
    fn whole_layout(&self) -> Whole;
    fn type_name(&self) -> &'static str;
}

impl<T: Serialize> AnyValue for T {
    #[inline]
    fn write(&self, codec: Codec, out: InPlace<'_>) -> Result<usize, CodecError> {
        match codec {
            Codec::Postcard => Encode::write(self, out),
            Codec::Cbor => In(codec, self).write_whole(out),
        }
    }

    fn to_vec(&self, codec: Codec) -> Result<Vec<u8>, CodecError> {
        In(codec, self).to_vec()
    }

    fn layout(&self) -> Layout {
        written::layout(self)
    }

    fn whole_layout(&self) -> Whole {
        written::whole_layout(self)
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
type Make<'a> = fn(&mut Tracer<'_>, Option<Id>) -> Result<Option<Box<dyn Sample + 'a>>, Refused>;

/// A type to trace.
#[derive(Clone, Copy)]
pub(super) struct Traced<'a> {
    pub(super) name: &'static str,
    pub(super) make: Make<'a>,
}

impl<'a> Traced<'a> {
    /// Describes a type that is only deserialized.
    pub(super) fn taken<T: DeserializeOwned>() -> Traced<'a> {
        let make: Make<'a> = |tracer, node_id| enter(tracer, node_id, 0, PhantomData::<T>).map(|_| None);
        Traced { name: type_name::<T>(), make }
    }

    /// Describes a type that is both serialized and deserialized, in the codec `D`.
    pub(super) fn sent<T: Serialize + DeserializeOwned + 'a, D: Decoder>() -> Traced<'a> {
        let make: Make<'a> = |tracer, node_id| {
            let value = enter(tracer, node_id, 0, PhantomData::<T>)?;
            Ok(Some(Box::new(TypedSample::<T, D>(value, PhantomData))))
        };
        Traced { name: type_name::<T>(), make }
    }
}
