//! The buffer through which a value is decoded from a stream.

use std::io::{self, ErrorKind, Read};

const CAPACITY: usize = 64 << 10;

/// A stream, and the bytes that have been read from it but not decoded yet.
///
/// The buffer is refilled as soon as it is consumed, so it is empty only at the end of the stream or after an
/// error.
pub(super) struct Input<'a> {
    stream: &'a mut dyn Read,
    buffer: Vec<u8>,
    /// The range of `buffer` that has yet to be decoded.
    start: usize,
    end: usize,
    error: Option<io::Error>,
}

impl<'a> Input<'a> {
    pub(super) fn new(stream: &'a mut dyn Read) -> Input<'a> {
        let mut input = Input { stream, buffer: vec![0; CAPACITY], start: 0, end: 0, error: None };
        input.refill();
        input
    }

    #[inline]
    pub(super) fn buffered(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    #[inline]
    pub(super) fn advance(&mut self, count: usize) {
        self.start += count;
        if self.start >= self.end {
            self.refill();
        }
    }

    /// Consumes and returns `count` bytes, unless that takes a refill, which would overwrite them.
    #[inline]
    pub(super) fn take(&mut self, count: usize) -> Option<&[u8]> {
        if count >= self.end - self.start {
            return None;
        }
        self.start += count;
        Some(&self.buffer[self.start - count..self.start])
    }

    pub(super) fn take_error(&mut self) -> Option<io::Error> {
        self.error.take()
    }

    #[cold]
    fn refill(&mut self) {
        self.start = 0;
        self.end = 0;
        while self.error.is_none() {
            match self.stream.read(&mut self.buffer) {
                Ok(len) => {
                    self.end = len;
                    return;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => self.error = Some(error),
            }
        }
    }
}
