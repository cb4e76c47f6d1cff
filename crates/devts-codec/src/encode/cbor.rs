//! The CBOR codec, built on `cbor4ii`.

mod error;
mod input;
mod reader;
mod scalar;
pub(super) mod stream;

use super::lossless::Lossless;
use super::{CodecError, LimitedBuffer, depth};
use cbor4ii::core::dec::Error as ReadError;
use cbor4ii::core::enc::Write;
use cbor4ii::serde::{DecodeError, EncodeError, Serializer};
use error::Error;
use reader::Reader;
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed};
use std::cell::Cell;
use std::convert::Infallible;
use std::fmt::Debug;
use std::marker::PhantomData;

impl Write for LimitedBuffer<'_> {
    type Error = Infallible;

    #[inline]
    fn push(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.extend(bytes);
        Ok(())
    }
}

/// Appends a value. Returns the number of bytes by which it exceeds the size limit.
pub(super) fn write<T: Serialize>(value: &T, out: LimitedBuffer<'_>) -> Result<usize, CodecError> {
    let depth = out.depth;
    let loss = Cell::new(None);
    let mut serializer = Serializer::new(out);
    match Lossless::new(value, depth, &loss).serialize(&mut serializer) {
        Ok(()) => Ok(serializer.into_inner().over),
        Err(EncodeError::Custom(text)) => Err(CodecError::loss(loss.get(), CodecError::Cbor(text))),
        Err(EncodeError::Core(error)) => Err(other_error(error)),
    }
}

/// Decodes the value at the start of `bytes`. Also returns the number of bytes after it.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), CodecError> {
    decode_seed(bytes, PhantomData)
}

/// Like [`decode`], but with a [`DeserializeSeed`].
pub(super) fn decode_seed<'de, S: DeserializeSeed<'de>>(
    bytes: &'de [u8],
    seed: S,
) -> Result<(S::Value, usize), CodecError> {
    let mut reader = Reader::new(bytes, depth::limit());
    match seed.deserialize(&mut reader) {
        Ok(value) => Ok((value, reader.bytes.len())),
        Err(error) => Err(codec_error(error)),
    }
}

fn codec_error(Error(error): Error) -> CodecError {
    match *error {
        DecodeError::Custom(text) => CodecError::Cbor(text),
        DecodeError::Core(ReadError::DepthOverflow { .. }) => CodecError::too_deep(),
        DecodeError::Core(ReadError::Mismatch { name, found }) => {
            CodecError::Cbor(format!("expected {name}, found an item that starts with 0x{found:02x}").into())
        }
        DecodeError::Core(error) => other_error(error),
    }
}

fn other_error(error: impl Debug) -> CodecError {
    CodecError::Cbor(format!("{error:?}").into())
}

#[cfg(test)]
mod tests {
    use crate::encode::depth::MAX_DEPTH;
    use crate::encode::{Codec, CodecError, DecodeError, EncodeError, WithCodec, append};
    use bytes::Bytes;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Old {
        a: u8,
        b: String,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct New {
        b: String,
        a: u64,
        #[serde(default)]
        c: Vec<Tree>,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Tree {
        Leaf(Bytes, BTreeMap<i64, f64>),
        Not(Box<Tree>),
    }

    fn encoded(value: &impl Serialize) -> Vec<u8> {
        let mut out = Vec::new();
        append(&mut out, [], &WithCodec(Codec::Cbor, value), 1 << 20).unwrap();
        out
    }

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
        Codec::Cbor.decode(bytes)
    }

    fn refusal<T: DeserializeOwned>(bytes: &[u8]) -> String {
        match decode::<T>(bytes) {
            Err(DecodeError::Serde(CodecError::Cbor(text))) => text.into(),
            Err(other) => panic!("{other}"),
            Ok(_) => panic!("decoding should have failed"),
        }
    }

    fn nested(levels: u32) -> Tree {
        let leaf = Tree::Leaf(vec![1, 2].into(), BTreeMap::from([(-3, 0.5)]));
        (0..levels).fold(leaf, |tree, _| Tree::Not(tree.into()))
    }

    /// A struct is encoded as a map keyed by field name, in declaration order, so other languages can read
    /// it.
    #[test]
    fn fields_are_matched_by_name() {
        let old = encoded(&Old { a: 1, b: "x".into() });
        assert_eq!(old, b"\xa2\x61a\x01\x61b\x61x");
        assert_eq!(decode(&old), Ok(New { a: 1, b: "x".into(), c: vec![] }));
        let new = encoded(&New { a: 1, b: "x".into(), c: vec![nested(3)] });
        assert_eq!(decode(&new), Ok(Old { a: 1, b: "x".into() }));
        assert_eq!(decode(&new), Ok(New { a: 1, b: "x".into(), c: vec![nested(3)] }));
    }

    #[test]
    fn errors_state_their_cause() {
        assert_eq!(refusal::<Old>(b"\xa1\x61a\x01"), "missing field `b`");
        assert_eq!(refusal::<Old>(b"\xa2\x61b\x61x\x61a\x61x"), "invalid type: string \"x\", expected u8");
        assert_eq!(decode::<u8>(&[1, 2]), Err(DecodeError::Trailing(1)));
        let mut out = vec![9];
        let large = append(&mut out, [0; 2], &WithCodec(Codec::Cbor, &"x".repeat(30)), 10);
        assert_eq!((large, out), (Err(EncodeError::TooLarge { len: 32, max: 10 }), vec![9]));
    }

    /// Other CBOR encoders choose the shortest encoding, or have only one number type.
    #[test]
    fn numbers_of_any_width_are_accepted() {
        for (bytes, value) in [
            (&b"\x03"[..], 3.0),
            (b"\x22", -3.0),
            (b"\xf9\x3e\x00", 1.5),
            (b"\xf9\xc4\x00", -4.0),
            (b"\xf9\x00\x01", 5.960_464_477_539_063e-8),
            (b"\xf9\xfc\x00", f64::NEG_INFINITY),
            (b"\xfa\x3f\xc0\x00\x00", 1.5),
            (b"\xfb\x3f\xf8\x00\x00\x00\x00\x00\x00", 1.5),
            (b"\xc1\x1a\x51\x4b\x67\xb0", 1_363_896_240.0),
        ] {
            assert_eq!((decode(bytes), decode(bytes)), (Ok(value), Ok(value as f32)), "{bytes:02x?}");
        }
        assert!(decode::<f64>(b"\xf9\x7e\x00").is_ok_and(f64::is_nan));
        assert_eq!(decode(b"\x1b\x00\x00\x00\x00\x00\x00\x00\x07"), Ok(7u8));
        assert_eq!(refusal::<u8>(b"\x19\x01\x00"), "invalid value: integer `256`, expected u8");
        assert!(refusal::<u8>(&encoded(&1.5)).contains("floating point `1.5`"));
        for number in [0, 1, -1, u64::MAX.into(), i128::from(u64::MAX) + 1, i128::MAX, i128::MIN] {
            assert_eq!(decode(&encoded(&number)), Ok(number));
        }
        assert_eq!(decode(&encoded(&u128::MAX)), Ok(u128::MAX));
        assert_eq!(
            decode(&encoded(&[1u8, 200])),
            decode(&encoded(&Bytes::from(vec![1, 200]))).map(|bytes: Vec<u8>| [bytes[0], bytes[1]])
        );
    }

    /// Map keys that were converted from JSON are always strings.
    #[test]
    fn numeric_and_string_map_keys_are_interchangeable() {
        let numbers = BTreeMap::from([(-7, 1.5), (12, 0.5)]);
        let text = BTreeMap::from([("-7".to_string(), 1.5), ("12".to_string(), 0.5)]);
        assert_eq!(decode(&encoded(&text)), Ok(numbers.clone()));
        assert_eq!(decode(&encoded(&numbers)), Ok(text));
        assert!(decode::<Vec<i32>>(&encoded(&["1"])).is_err());
    }

    #[test]
    fn numeric_keys_are_flattened_but_never_name_a_field_or_variant() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Flat {
            name: u8,
            #[serde(flatten)]
            rest: BTreeMap<i64, u8>,
        }
        let flat = Flat { name: 1, rest: BTreeMap::from([(-7, 2), (0, 3)]) };
        assert_eq!(decode(&encoded(&flat)), Ok(flat));
        assert!(decode::<Old>(b"\xa2\x00\x01\x01\x61x").is_err());
        assert!(decode::<After>(b"\xa1\x01\x07").is_err());
        assert!(decode::<After>(b"\xa1\x64Stop\xa1\x00\x07").is_err());
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Unit;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Before {
        Stop,
        Go(u8),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum After {
        Stop {
            #[serde(default)]
            after: u8,
        },
        Go(u8),
    }

    #[test]
    fn fields_can_be_added_to_unit_types() {
        for nothing in [&b"\x80"[..], b"\xf6", b"\xf7", b"\xa0"] {
            assert_eq!((decode(nothing), decode(nothing)), (Ok(Unit), Ok(())), "{nothing:02x?}");
        }
        let optional = New::default();
        assert_eq!(decode(&encoded(&optional)), Ok(Unit));
        assert_eq!(refusal::<New>(&encoded(&Unit)), "missing field `b`");
        assert_eq!(decode(&encoded(&After::Stop { after: 3 })), Ok(Before::Stop));
        assert_eq!(decode(&encoded(&Before::Stop)), Ok(After::Stop { after: 0 }));
        assert!(decode::<Before>(b"\x62Go").is_err() && decode::<Unit>(b"\x01").is_err());
        // Fields are matched by name, so a positional encoding is rejected.
        assert!(decode::<Old>(b"\x82\x01\x61x").is_err());
        assert!(decode::<(u8, u8)>(b"\x83\x01\x02\x03").is_err());
    }

    #[test]
    fn compact_and_human_readable_encodings_are_both_accepted() {
        let address = std::net::SocketAddr::from(([10, 0, 0, 7], 80));
        assert_eq!(decode(&encoded(&address)), Ok(address));
        assert_eq!(decode(&encoded(&"10.0.0.7:80")), Ok(address));
        assert_eq!(decode(&encoded(&"000000000000002a")), Ok(devts_proto::NodeId::new(42).unwrap()));
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Seen {
        At { ip: IpAddr },
        Also(Place),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Place {
        ip: IpAddr,
    }

    /// The stored format has the human-readable encoding inside tagged enums, and nowhere else.
    #[test]
    fn only_tagged_enums_use_the_human_readable_encoding() {
        let ip = IpAddr::from([10, 0, 0, 7]);
        assert_eq!(encoded(&Place { ip }), b"\xa1\x62ip\xa1\x62V4\x84\x0a\x00\x00\x07");
        for (seen, bytes) in [
            (Seen::At { ip }, b"\xa2\x64kind\x62At\x62ip\x6810.0.0.7".to_vec()),
            (Seen::Also(Place { ip }), b"\xa2\x64kind\x64Also\x62ip\x6810.0.0.7".to_vec()),
        ] {
            assert_eq!(encoded(&seen), bytes);
            assert_eq!(decode(&bytes), Ok(seen));
        }
    }

    /// A message can contain a million nesting levels, even in fields that are skipped. Decoding it without a
    /// depth limit would overflow the stack.
    #[test]
    fn depth_is_bounded() {
        let deep = |level: &[u8]| level.repeat(1 << 20);
        let unknown = |level: &[u8]| [b"\xa1\x61x", &deep(level)[..]].concat();
        let too_deep = DecodeError::Serde(CodecError::TooDeep);
        assert_eq!(decode::<Tree>(&deep(b"\xa1\x63Not")), Err(too_deep.clone()));
        for level in [&b"\x81"[..], b"\x9f", b"\xa1\x00", b"\xc1"] {
            assert_eq!(decode::<Old>(&unknown(level)), Err(too_deep.clone()), "{level:02x?}");
        }
        let deepest = nested(MAX_DEPTH - 3); // the leaf itself takes three levels
        assert_eq!(decode(&encoded(&deepest)), Ok(deepest));
    }

    /// The declared lengths are far too large to allocate.
    #[test]
    fn bogus_lengths_do_not_allocate() {
        let announced = |kind: u8| [&[kind][..], &[0x7f; 8], &[0; 3]].concat();
        assert!(decode::<Vec<u64>>(&announced(0x9b)).is_err());
        assert!(decode::<BTreeMap<u8, u8>>(&announced(0xbb)).is_err());
        assert!(decode::<String>(&announced(0x7b)).is_err());
        assert!(decode::<Bytes>(&announced(0x5b)).is_err());
        for kind in [0x9b, 0xbb, 0x7b, 0x5b] {
            assert!(decode::<Old>(&[b"\xa1\x61x", &announced(kind)[..]].concat()).is_err());
        }
    }

    #[test]
    fn corrupt_input_never_panics() {
        let sound = encoded(&New { a: 500, b: "x".into(), c: vec![nested(2), nested(0)] });
        let mut refused = 0;
        for at in 0..sound.len() {
            assert!(decode::<New>(&sound[..at]).is_err(), "truncated at {at}");
            for byte in 0..=255 {
                let mut damaged = sound.clone();
                damaged[at] = byte;
                refused += usize::from(decode::<New>(&damaged).is_err() && decode::<Old>(&damaged).is_err());
            }
        }
        assert!(refused > 100 * sound.len(), "{refused}");
    }
}
