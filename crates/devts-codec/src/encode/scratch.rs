//! A buffer for each thread, in which a value is encoded before its size is known.
//!
//! A new vector would be reallocated several times even for a small value, and glibc takes a lock for each
//! reallocation.

use super::CodecError;
use std::cell::Cell;

/// The largest buffer that a thread keeps. A larger one becomes the result, which saves the copy.
const MAX_KEPT: usize = 4 << 10;

thread_local! {
    /// Empty while it is in use, so a nested call gets a buffer of its own.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

type Write<'a> = &'a dyn Fn(&mut Vec<u8>) -> Result<usize, CodecError>;

/// Returns the bytes that `write` appends to an empty buffer.
pub(super) fn to_vec(write: Write<'_>) -> Result<Vec<u8>, CodecError> {
    // `try_with`, because the destructor of another thread-local may encode after ours was destroyed.
    let mut buffer = SCRATCH.try_with(Cell::take).unwrap_or_default();
    buffer.clear();
    write(&mut buffer)?;
    if buffer.capacity() > MAX_KEPT {
        return Ok(buffer);
    }
    let bytes = buffer.clone();
    _ = SCRATCH.try_with(|scratch| scratch.set(buffer));
    Ok(bytes)
}
