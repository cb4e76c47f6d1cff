//! Decodes postcard values from a [`Blob`], without reading the large byte strings between them.

use super::blob::Blob;
use bytes::{Buf, Bytes};
use postcard::{DecodeError, DeserializerError};
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind};

const MIN_WINDOW: u64 = 16 << 10;

/// Consumes a blob from the front. Malformed input fails with `InvalidData`.
pub(crate) struct Parser<'a> {
    rest: &'a mut Blob,
    /// The first bytes of `rest`.
    window: Bytes,
}

impl Parser<'_> {
    pub(crate) fn new(rest: &mut Blob) -> Parser<'_> {
        Parser { rest, window: Bytes::new() }
    }

    /// Decodes the next value. Its length is unknown, so the window doubles until the value fits.
    pub(crate) fn value<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        loop {
            let window_len = self.window.len() as u64;
            match postcard::take_from_bytes(&self.window) {
                Ok((value, after)) => return self.skip(window_len - after.len() as u64).map(|_| value),
                Err(DeserializerError::Decode(DecodeError::Pop(_))) if window_len < self.rest.len() => {
                    self.window = self.rest.clone().split_to(MIN_WINDOW.max(2 * window_len)).into_bytes()?;
                }
                Err(error) => return Err(io::Error::new(ErrorKind::InvalidData, error.to_string())),
            }
        }
    }

    /// Returns the next byte string without reading it.
    pub(crate) fn blob(&mut self) -> io::Result<Blob> {
        let len = self.value()?;
        self.skip(len)
    }

    fn skip(&mut self, len: u64) -> io::Result<Blob> {
        if len > self.rest.len() {
            return Err(io::Error::new(ErrorKind::InvalidData, "a value is longer than the remaining data"));
        }
        self.window.advance(len.min(self.window.len() as u64) as usize);
        Ok(self.rest.split_to(len))
    }
}
