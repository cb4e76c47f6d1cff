//! Jute, the encoding of the fields of a packet.

use anyhow::{Context, Result};
use bytes::{Buf, Bytes};

/// The length of a buffer or a list that is null.
const NULL: i32 = -1;

/// Reads fields. It allocates only for what the packet contains, whatever lengths it claims.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn bool(&mut self) -> Result<bool> {
        Ok(self.0.try_get_u8()? != 0)
    }

    pub fn int(&mut self) -> Result<i32> {
        Ok(self.0.try_get_i32()?)
    }

    pub fn long(&mut self) -> Result<u64> {
        Ok(self.0.try_get_u64()?)
    }

    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>> {
        let len = self.length()?;
        Ok(len.and_then(|len| self.0.split_off(..len)))
    }

    /// Copies a buffer, so that it does not keep its packet in memory.
    pub fn data(&mut self) -> Result<Option<Bytes>> {
        Ok(self.buffer()?.map(Bytes::copy_from_slice))
    }

    /// Null becomes empty. Invalid UTF-8 becomes a character that no path may contain.
    pub fn string(&mut self) -> Result<String> {
        Ok(String::from_utf8_lossy(self.buffer()?.unwrap_or_default()).into())
    }

    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.length()?.unwrap_or(0)).map(|_| item(self)).collect()
    }

    fn length(&mut self) -> Result<Option<usize>> {
        let len = self.int()?;
        if len == NULL {
            return Ok(None);
        }
        let fitting = usize::try_from(len).ok().filter(|len| *len <= self.0.len());
        fitting.map(Some).with_context(|| format!("a length of {len} does not fit its packet"))
    }
}

#[must_use]
pub struct Writer(Vec<u8>);

impl Default for Writer {
    fn default() -> Writer {
        Writer(Vec::with_capacity(256))
    }
}

impl Writer {
    pub fn bool(self, value: bool) -> Writer {
        self.raw(&[value.into()])
    }

    pub fn int(self, value: i32) -> Writer {
        self.raw(&value.to_be_bytes())
    }

    pub fn long(self, value: u64) -> Writer {
        self.raw(&value.to_be_bytes())
    }

    pub fn buffer(self, value: impl AsRef<[u8]>) -> Writer {
        self.int(value.as_ref().len() as i32).raw(value.as_ref())
    }

    pub fn data(self, value: Option<&Bytes>) -> Writer {
        match value {
            Some(value) => self.buffer(value),
            None => self.int(NULL),
        }
    }

    pub fn append(self, other: &Writer) -> Writer {
        self.raw(&other.0)
    }

    pub fn size(&self) -> usize {
        self.0.len()
    }

    pub fn finish(self) -> Bytes {
        self.0.into()
    }

    fn raw(mut self, bytes: &[u8]) -> Writer {
        self.0.extend_from_slice(bytes);
        self
    }
}
