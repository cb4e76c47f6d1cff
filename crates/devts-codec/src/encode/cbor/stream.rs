//! Writes and reads CBOR in pieces, for values whose encoding is too large to hold in memory.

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
use std::io::{self, BufRead, BufReader, Read};

const BUFFER: usize = 64 << 10;

struct Sink<'a>(&'a mut dyn FnMut(&[u8]));

impl Write for Sink<'_> {
    type Error = Infallible;

    #[inline]
    fn push(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        (self.0)(bytes);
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
    let mut serializer = Serializer::new(Sink(out));
    let (written, notes) =
        with_notes(|| Lossless::new(value, depth::limit(), &loss).serialize(&mut serializer));
    match written {
        Ok(()) => Ok(notes),
        Err(EncodeError::Custom(text)) => Err(CodecError::loss(loss.get(), CodecError::Cbor(text))),
        Err(EncodeError::Core(error)) => Err(other_error(error)),
    }
}

/// Input that arrives in pieces.
pub(super) trait Source {
    /// Returns the next bytes. They are empty only at the end of the input, or after an error.
    fn buffered(&self) -> &[u8];

    fn advance(&mut self, count: usize);
}

struct Input<'a> {
    reader: BufReader<&'a mut dyn Read>,
    status: io::Result<()>,
}

impl Source for Input<'_> {
    fn buffered(&self) -> &[u8] {
        self.reader.buffer()
    }

    fn advance(&mut self, count: usize) {
        self.reader.consume(count);
        if self.reader.buffer().is_empty() && self.status.is_ok() {
            self.status = self.reader.fill_buf().map(drop);
        }
    }
}

/// Decodes a CBOR value that spans all of `input`. The seed cannot borrow strings from the input.
pub fn read_cbor_seed<T, S>(input: &mut dyn Read, seed: S) -> io::Result<Result<T, DecodeError>>
where
    S: for<'de> DeserializeSeed<'de, Value = T>,
{
    let mut input = Input { reader: BufReader::with_capacity(BUFFER, input), status: Ok(()) };
    input.advance(0);
    let mut reader = Reader::new(&[], depth::limit());
    reader.source = Some(&mut input);
    let decoded = seed.deserialize(&mut reader).map_err(codec_error);
    let trailing = input.buffered().len();
    input.status.map(|()| without_trailing(decoded.map(|value| (value, trailing))))
}
