//! Primitive encodings shared by frames and session messages. Decoding never allocates more than the length
//! of the input.

use crate::id::{Life, NodeId};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::{Buf, Bytes};
use core::fmt;

/// Maximum length of a LEB128 number in bytes.
pub(crate) const MAX_VARINT: usize = 10;

/// An error caused by malformed input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CodecError {
    /// The input ends in the middle of a value.
    Truncated,
    /// Bytes are left over after the value.
    Trailing,
    /// A number, length, tag or id is out of range. The text names the field.
    Invalid(&'static str),
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CodecError::Truncated => f.write_str("unexpected end of input"),
            CodecError::Trailing => f.write_str("unexpected trailing bytes"),
            CodecError::Invalid(field) => write!(f, "{field} is out of range"),
        }
    }
}

impl core::error::Error for CodecError {}

/// A cursor over a byte buffer. The slices that it returns share the buffer's memory.
#[derive(Debug)]
pub struct Reader(Bytes);

impl Reader {
    /// Creates a reader at the start of `bytes`.
    pub fn new(bytes: Bytes) -> Reader {
        Reader(bytes)
    }

    /// Returns the number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.0.len()
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> Result<u8, CodecError> {
        self.0.try_get_u8().map_err(|_| CodecError::Truncated)
    }

    /// Reads a little-endian `u16`.
    pub fn u16(&mut self) -> Result<u16, CodecError> {
        self.0.try_get_u16_le().map_err(|_| CodecError::Truncated)
    }

    /// Reads a little-endian `u32`.
    pub fn u32(&mut self) -> Result<u32, CodecError> {
        self.0.try_get_u32_le().map_err(|_| CodecError::Truncated)
    }

    /// Reads a little-endian `u64`.
    pub fn u64(&mut self) -> Result<u64, CodecError> {
        self.0.try_get_u64_le().map_err(|_| CodecError::Truncated)
    }

    /// Reads a LEB128 number of at most ten bytes.
    pub fn varint(&mut self) -> Result<u64, CodecError> {
        let (len, value) = varint_at(&self.0)?.ok_or(CodecError::Truncated)?;
        self.0.advance(len);
        Ok(value)
    }

    /// Reads a node id, which is a non-zero `u64`.
    pub fn node(&mut self) -> Result<NodeId, CodecError> {
        NodeId::new(self.u64()?).ok_or(CodecError::Invalid("node id"))
    }

    /// Reads a [`Life`]: a node id followed by a `u64` boot number.
    pub fn life(&mut self) -> Result<Life, CodecError> {
        Ok(Life { node: self.node()?, boot: self.u64()? })
    }

    /// Reads a varint length of at most `max`, followed by that many bytes, without copying.
    pub fn bytes(&mut self, max: usize, field: &'static str) -> Result<Bytes, CodecError> {
        let len = self.varint()?;
        if len > max as u64 {
            return Err(CodecError::Invalid(field));
        }
        self.take(len as usize)
    }

    /// Like [`Reader::bytes`], but requires valid UTF-8.
    pub fn string(&mut self, max: usize, field: &'static str) -> Result<String, CodecError> {
        let bytes = self.bytes(max, field)?;
        core::str::from_utf8(&bytes).map(String::from).map_err(|_| CodecError::Invalid(field))
    }

    /// Reads the length of a list of at most `max` items, each at least `least` bytes long.
    ///
    /// The count is checked against the remaining input, so a forged count cannot cause a large allocation.
    pub fn count(&mut self, max: usize, least: usize, field: &'static str) -> Result<usize, CodecError> {
        let count = self.varint()?;
        if count > max as u64 || count > (self.remaining() / least.max(1)) as u64 {
            return Err(CodecError::Invalid(field));
        }
        Ok(count as usize)
    }

    /// Reads exactly `len` bytes.
    pub fn take(&mut self, len: usize) -> Result<Bytes, CodecError> {
        if len > self.0.len() { Err(CodecError::Truncated) } else { Ok(self.0.split_to(len)) }
    }

    /// Returns the remaining input.
    pub fn rest(self) -> Bytes {
        self.0
    }

    /// Fails if any input remains.
    pub fn end(self) -> Result<(), CodecError> {
        if self.0.is_empty() { Ok(()) } else { Err(CodecError::Trailing) }
    }
}

/// Decodes the LEB128 number at the start of `bytes` into its length and value. Returns `None` if it is
/// incomplete.
pub(crate) fn varint_at(bytes: &[u8]) -> Result<Option<(usize, u64)>, CodecError> {
    let mut value = 0;
    for (index, byte) in bytes.iter().take(MAX_VARINT).enumerate() {
        // The tenth byte can only hold the 64th bit.
        if index + 1 == MAX_VARINT && *byte > 1 {
            return Err(CodecError::Invalid("varint"));
        }
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((index + 1, value)));
        }
    }
    Ok(None)
}

/// Appends a LEB128 number.
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends `bytes` with a varint length prefix.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a [`Life`] as its node id and boot number.
pub fn put_life(out: &mut Vec<u8>, life: Life) {
    out.extend_from_slice(&life.node.get().to_le_bytes());
    out.extend_from_slice(&life.boot.to_le_bytes());
}
