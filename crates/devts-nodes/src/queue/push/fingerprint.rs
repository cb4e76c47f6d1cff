//! A hash of a job that ignores the iteration order of its maps and sets.
//!
//! CBOR encodes a `HashSet` like a `Vec`, whose order matters, so the hash is computed from the typed job.
//! Parents store the marks that are derived from it, so no release may change the result.

use crate::queue::sip;
use devts::codecs::Codec;
use serde::de::DeserializeOwned;
use serde::ser::{self, Serialize, Serializer};
use std::any::type_name;
use std::fmt::Error;

/// The function [`of`] for one type of job.
pub(crate) type Fingerprint = fn(&[u8]) -> Option<u64>;

/// Returns the hash of an encoded job, or `None` if its bytes identify it because nothing in it is unordered.
pub(crate) fn of<T: Serialize + DeserializeOwned>(content: &[u8]) -> Option<u64> {
    let digest = Codec::Cbor.decode::<T>(content).ok()?.serialize(Hasher).ok()?;
    digest.has_unordered_part.then_some(digest.hash)
}

struct Digest {
    hash: u64,
    has_unordered_part: bool,
}

type Hashed = Result<Digest, Error>;

fn scalar(kind: &str, bytes: &[u8]) -> Hashed {
    Ok(Digest {
        hash: sip::words(&[sip::bytes(kind.as_bytes()), sip::bytes(bytes)]),
        has_unordered_part: false,
    })
}

/// Returns whether `T` is the collection with this name, from any crate. Serde offers no other sign of that.
fn is_named<T>(name: &str) -> bool {
    type_name::<T>().split('<').next().is_some_and(|path| path.ends_with(name))
}

/// The hashes of the elements, entries or fields of a value.
#[derive(Default)]
struct Parts {
    /// The name of an enum variant, or the kind of any other value.
    label: &'static str,
    hashes: Vec<u64>,
    is_unordered: bool,
    has_unordered_part: bool,
}

impl Parts {
    fn new(label: &'static str) -> Parts {
        Parts { label, ..Parts::default() }
    }

    fn add(&mut self, part: impl Serialize) -> Result<(), Error> {
        let digest = part.serialize(Hasher)?;
        self.hashes.push(digest.hash);
        self.has_unordered_part |= digest.has_unordered_part;
        Ok(())
    }

    fn collect(mut self, parts: impl IntoIterator<Item: Serialize>) -> Hashed {
        parts.into_iter().try_for_each(|part| self.add(part))?;
        self.finish()
    }

    fn finish(mut self) -> Hashed {
        if self.is_unordered && self.hashes.len() > 1 {
            self.hashes.sort_unstable();
            self.has_unordered_part = true;
        }
        self.hashes.push(sip::bytes(self.label.as_bytes()));
        Ok(Digest { hash: sip::words(&self.hashes), has_unordered_part: self.has_unordered_part })
    }
}

struct Hasher;

/// Numbers are widened first, because CBOR lets a new binary widen a field.
macro_rules! numbers {
    ($wide:ty: $($method:ident($number:ty)),*) => {$(
        fn $method(self, number: $number) -> Hashed {
            scalar(stringify!($wide), &<$wide>::from(number).to_le_bytes())
        }
    )*};
}

impl Serializer for Hasher {
    type Ok = Digest;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    numbers!(i128: serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64));
    numbers!(i128: serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64));
    numbers!(i128: serialize_i128(i128));
    numbers!(u128: serialize_u128(u128));
    numbers!(f64: serialize_f32(f32), serialize_f64(f64));

    fn serialize_bool(self, value: bool) -> Hashed {
        scalar("bool", &[value.into()])
    }

    fn serialize_char(self, value: char) -> Hashed {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Hashed {
        scalar("text", value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Hashed {
        scalar("bytes", value)
    }

    fn serialize_none(self) -> Hashed {
        scalar("none", &[])
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Hashed {
        Parts::new("(some)").collect([value])
    }

    fn serialize_unit(self) -> Hashed {
        scalar("unit", &[])
    }

    fn serialize_unit_struct(self, _: &'static str) -> Hashed {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Hashed {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Hashed {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Hashed {
        Parts::new(variant).collect([value])
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts, Error> {
        Ok(Parts::new("(list)"))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Hashed {
        let is_unordered = is_named::<I>("::HashSet") || is_named::<I>("::BinaryHeap");
        Parts { is_unordered, ..Parts::new("(list)") }.collect(elements)
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Parts, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts, Error> {
        Ok(Parts::new(variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts, Error> {
        Ok(Parts { is_unordered: true, ..Parts::new("(map)") })
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Hashed {
        Parts { is_unordered: !is_named::<I>("::BTreeMap"), ..Parts::new("(map)") }.collect(entries)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Parts, Error> {
        Ok(Parts::new("(map)"))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts, Error> {
        Ok(Parts::new(variant))
    }
}

macro_rules! compound {
    ($name:ident, $method:ident $(, $field:ident)?) => {
        impl ser::$name for Parts {
            type Ok = Digest;
            type Error = Error;

            fn $method<T>(&mut self, $($field: &'static str,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                $(self.add($field)?;)?
                self.add(value)
            }

            fn end(self) -> Hashed {
                self.finish()
            }
        }
    };
}

compound!(SerializeSeq, serialize_element);
compound!(SerializeTuple, serialize_element);
compound!(SerializeTupleStruct, serialize_field);
compound!(SerializeTupleVariant, serialize_field);
compound!(SerializeStruct, serialize_field, field);
compound!(SerializeStructVariant, serialize_field, field);

impl ser::SerializeMap for Parts {
    type Ok = Digest;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.add(key)
    }

    /// Combines the value with its key, so that sorting cannot separate them.
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let key = self.hashes.pop().ok_or(Error)?;
        self.add((key, value))
    }

    fn end(self) -> Hashed {
        self.finish()
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "the tests need collections with a random order")]
mod tests {
    use super::*;
    use devts::toolkit::to_cbor;
    use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

    fn fingerprint<T: Serialize + DeserializeOwned>(job: T) -> Option<u64> {
        of::<T>(&to_cbor(&job).unwrap())
    }

    #[test]
    fn job_with_a_fixed_order_is_identified_by_its_bytes() {
        let maps = (BTreeMap::from([(1, 2), (3, 4)]), HashMap::from([(1, 2)]));
        assert_eq!(fingerprint((maps, BTreeSet::from([1, 2]), vec![HashSet::from([1]); 2])), None);
    }

    #[test]
    fn short_texts_do_not_collide() {
        let job = |user: &str| fingerprint((user.to_owned(), HashSet::from([1, 2])));
        assert_ne!(job("16250"), job("36252"));
    }

    #[test]
    fn fingerprint_is_stable() {
        assert_eq!(
            fingerprint(HashMap::from([(1, HashSet::from([2, 3])), (4, HashSet::new())])),
            Some(0x87bc_87fd_0a0a_538a)
        );
    }
}
