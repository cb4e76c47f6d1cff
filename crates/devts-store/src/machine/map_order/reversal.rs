//! Copies an encoding, with the first entries of each large map in reverse.
//!
//! Reversing all entries would prove no more. It would need the offset of each, and read a file backwards.

use crate::machine::tokens::{MAP, Token};
use crate::storage::blob::Blob;
use crate::storage::scratch::BLOCK;
use bytes::Bytes;
use devts_codec::encode::LARGE_MAP_LEN;
use std::io::{self, ErrorKind};
use std::ops::Range;

/// The length of the longest header: a tag and a string, each with a number of eight bytes.
const MAX_HEADER_LEN: u64 = 18;

/// Passes the copy to `out` in pieces. This blocks if the encoding is in a file.
pub(super) fn reverse_large_maps(encoding: &Blob, out: &mut dyn FnMut(&[u8])) -> io::Result<()> {
    Reader { encoding, start: 0, window: Bytes::new() }.copy_reversing(0..encoding.len(), out)
}

/// Random access to an encoding.
struct Reader<'a> {
    encoding: &'a Blob,
    /// The offset of `window`.
    start: u64,
    /// Two blocks, so that the entries around the end of a block are read only once.
    window: Bytes,
}

impl Reader<'_> {
    fn copy_reversing(&mut self, range: Range<u64>, out: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let mut copied = range.start;
        let mut offset = range.start;
        while offset < range.end {
            if let Token::Start { major: MAP, len } = self.next_token(&mut offset)?
                && len.is_none_or(|len| len >= LARGE_MAP_LEN as u64)
                && let Some(entries) = self.first_entries(offset)?
            {
                self.copy(copied..offset, out)?;
                offset = entries[LARGE_MAP_LEN - 1].end;
                copied = offset;
                for entry in entries.into_iter().rev() {
                    self.copy_reversing(entry, out)?;
                }
            }
        }
        self.copy(copied..range.end, out)
    }

    fn copy(&mut self, mut range: Range<u64>, out: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        while !range.is_empty() {
            let bytes = self.bytes_at(range.start)?;
            let len = (range.end - range.start).min(bytes.len() as u64);
            out(&bytes[..len as usize]);
            range.start += len;
        }
        Ok(())
    }

    /// Locates the entries to reverse. Returns `None` if a stop code closes the map before it is large.
    fn first_entries(&mut self, mut offset: u64) -> io::Result<Option<Vec<Range<u64>>>> {
        let mut entries = Vec::with_capacity(LARGE_MAP_LEN);
        while entries.len() < LARGE_MAP_LEN {
            let start = offset;
            if !(self.skip_item(&mut offset)? && self.skip_item(&mut offset)?) {
                return Ok(None);
            }
            entries.push(start..offset);
        }
        Ok(Some(entries))
    }

    /// Moves `offset` past an item. Returns false if there is a stop code instead.
    fn skip_item(&mut self, offset: &mut u64) -> io::Result<bool> {
        match self.next_token(offset)? {
            Token::End => return Ok(false),
            Token::Leaf => {}
            Token::Start { len: None, .. } => while self.skip_item(offset)? {},
            Token::Start { major, len: Some(len) } => {
                for _ in 0..if major == MAP { 2 * len } else { len } {
                    self.skip_item(offset)?;
                }
            }
        }
        Ok(true)
    }

    fn next_token(&mut self, offset: &mut u64) -> io::Result<Token> {
        let (token, len) = Token::parse(self.bytes_at(*offset)?).ok_or(ErrorKind::UnexpectedEof)?;
        *offset += len as u64;
        Ok(token)
    }

    /// Returns the bytes from `offset` on, including at least the header of a token.
    fn bytes_at(&mut self, offset: u64) -> io::Result<&[u8]> {
        if offset >= self.encoding.len() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let needed_end = (offset + MAX_HEADER_LEN).min(self.encoding.len());
        if offset < self.start || needed_end > self.start + self.window.len() as u64 {
            self.start = offset - offset % BLOCK as u64;
            let mut rest = self.encoding.clone();
            rest.split_to(self.start);
            self.window = rest.split_to(2 * BLOCK as u64).into_bytes()?;
        }
        Ok(&self.window[(offset - self.start) as usize..])
    }
}
