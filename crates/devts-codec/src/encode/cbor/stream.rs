//! Writes and reads CBOR in pieces, for values whose encoding is too large to hold in memory.

use super::input::Input;
use super::reader::Reader;
use super::{codec_error, other_error};
use crate::encode::lossless::Lossless;
use crate::encode::verify::{HumanReadableGuard, with_notes};
use crate::encode::{CborNotes, CodecError, DecodeError, depth, without_trailing};
use cbor4ii::core::enc::Write;
use cbor4ii::serde::{EncodeError, Serializer};
use serde::Serialize;
use serde::de::DeserializeSeed;
use std::cell::Cell;
use std::convert::Infallible;
use std::io::{self, Read};

/// Small enough for the stack, and to be zeroed for a value of a few bytes.
const SINK_CAPACITY: usize = 1 << 10;

/// Joins the output of the serializer, most of which comes in pieces of one or two bytes.
struct Sink<'a> {
    out: &'a mut dyn FnMut(&[u8]),
    buffer: [u8; SINK_CAPACITY],
    len: usize,
}

impl Sink<'_> {
    fn flush(&mut self) {
        (self.out)(&self.buffer[..std::mem::take(&mut self.len)]);
    }

    #[cold]
    fn overflow(&mut self, bytes: &[u8]) {
        self.flush();
        (self.out)(bytes);
    }
}

impl Write for Sink<'_> {
    type Error = Infallible;

    #[inline]
    fn push(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        match self.buffer.get_mut(self.len..self.len + bytes.len()) {
            Some(free) => {
                free.copy_from_slice(bytes);
                self.len += bytes.len();
            }
            None => self.overflow(bytes),
        }
        Ok(())
    }
}

/// Passes the CBOR encoding of a value to `out` in pieces.
///
/// If the notes say that the value is format sensitive, the caller has to check that the bytes decode, and
/// otherwise repeat the call with `is_human_readable`.
pub fn write_cbor<T: Serialize>(
    value: &T,
    is_human_readable: bool,
    out: &mut dyn FnMut(&[u8]),
) -> Result<CborNotes, CodecError> {
    let _human_readable = is_human_readable.then(HumanReadableGuard::begin);
    let loss = Cell::new(None);
    let mut sink = Sink { out, buffer: [0; SINK_CAPACITY], len: 0 };
    let mut serializer = Serializer::new(&mut sink);
    let (written, notes) =
        with_notes(|| Lossless::new(value, depth::limit(), &loss).serialize(&mut serializer));
    sink.flush();
    match written {
        Ok(()) => Ok(notes),
        Err(EncodeError::Custom(text)) => Err(CodecError::loss(loss.get(), CodecError::Cbor(text))),
        Err(EncodeError::Core(error)) => Err(other_error(error)),
    }
}

/// Decodes a CBOR value that spans all of `input`. The seed cannot borrow strings from the input.
pub fn read_cbor_seed<T, S>(input: &mut dyn Read, seed: S) -> io::Result<Result<T, DecodeError>>
where
    S: for<'de> DeserializeSeed<'de, Value = T>,
{
    let mut input = Input::new(input);
    let mut reader = Reader::new(&[], depth::limit());
    reader.input = Some(&mut input);
    let decoded = seed.deserialize(&mut reader).map_err(codec_error);
    let trailing = reader.buffered().len();
    match reader.input.and_then(Input::take_error) {
        Some(error) => Err(error),
        None => Ok(without_trailing(decoded.map(|value| (value, trailing)))),
    }
}

#[cfg(test)]
mod tests {
    use super::{read_cbor_seed, write_cbor};
    use crate::encode::{Codec, DecodeError, WithCodec};
    use serde::{Deserialize, Serialize};
    use std::io::{self, ErrorKind, Read};
    use std::marker::PhantomData;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        id: u64,
        name_that_needs_a_byte_for_its_length: String,
        #[serde(rename = "größe")]
        size: Size,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Size {
        Unknown,
        Known { width: i32 },
    }

    fn rows() -> Vec<Row> {
        let row = |bit: usize| Row {
            id: 1 << bit,
            name_that_needs_a_byte_for_its_length: "ä".repeat(20 * bit),
            size: if bit.is_multiple_of(2) { Size::Unknown } else { Size::Known { width: -(bit as i32) } },
        };
        (0..64).map(row).collect()
    }

    /// Returns at most this many bytes from each read.
    struct Trickle<'a>(&'a [u8], usize);

    impl Read for Trickle<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut out[..self.1])
        }
    }

    fn read(input: &mut dyn Read) -> io::Result<Result<Vec<Row>, DecodeError>> {
        read_cbor_seed(input, PhantomData)
    }

    #[test]
    fn pieces_of_any_size_give_the_same_value() {
        let mut bytes = Vec::new();
        write_cbor(&rows(), false, &mut |piece| bytes.extend_from_slice(piece)).unwrap();
        assert_eq!(bytes, WithCodec(Codec::Cbor, &rows()).to_vec().unwrap());
        for piece in (1..40).chain([60_000]) {
            assert_eq!(read(&mut Trickle(&bytes, piece)).unwrap(), Ok(rows()), "{piece}");
        }
    }

    #[test]
    fn incomplete_and_excess_input_are_errors() {
        struct Broken;
        impl Read for Broken {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(ErrorKind::TimedOut.into())
            }
        }
        let bytes = WithCodec(Codec::Cbor, &rows()).to_vec().unwrap();
        for len in 0..200 {
            assert!(read(&mut &bytes[..len]).unwrap().is_err(), "{len}");
            assert_eq!(read(&mut bytes[..len].chain(Broken)).unwrap_err().kind(), ErrorKind::TimedOut);
        }
        assert_eq!(read(&mut bytes[..].chain(&[0][..])).unwrap(), Err(DecodeError::Trailing(1)));
    }
}
