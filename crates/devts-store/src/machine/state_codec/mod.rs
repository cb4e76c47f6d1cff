//! The two functions that encode and decode every state of a `Machine`.
//!
//! A state may be nested more deeply than a command, and the stack of an ordinary thread is too small for
//! that. A `Machine` need not be `Sync`, so it cannot be lent to a thread with a larger stack. Both functions
//! therefore switch stacks on the calling thread. Only the pages that they touch take memory.

use super::filter::{Field, Filtered};
use super::format::{guard, is_missing_field};
use crate::storage::blob::Blob;
use devts::__private::{read_cbor_seed, write_cbor};
use devts::toolkit::from_cbor_seed;
use devts_codec::encode::{
    CborNotes, CodecError, DecodeError, MAX_STATE_DEPTH, STATE_STACK, with_failure_path, with_state_limit,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;

/// The number of names that an error shows at each end of a long path.
const SHOWN_NAMES: usize = 6;

/// Passes the encoding of a state to `out` in pieces.
pub(super) fn write<T: Serialize>(
    state: &T,
    is_human_readable: bool,
    out: &mut dyn FnMut(&[u8]),
) -> Result<CborNotes, String> {
    run(|| {
        write_cbor(state, is_human_readable, out).map_err(|error| match error {
            CodecError::TooDeep => too_deep(),
            error => error.to_string(),
        })
    })
}

/// Decodes a state as if it did not contain the fields for which `hides` returns true. Fails on any other
/// unknown field. A file is read in pieces.
pub(super) fn read<T: DeserializeOwned>(
    state: &Blob,
    hides: &dyn Fn(Field<'_>) -> bool,
) -> Result<T, String> {
    let seed = || Filtered::new(PhantomData::<T>, hides);
    if let Blob::File(..) = state {
        let mut may_borrow = false;
        let decoded = run(|| {
            let decoded = read_cbor_seed(&mut state.clone(), seed()).map_err(|error| error.to_string())?;
            // A handwritten `Deserialize` may ask for a `&str`, which needs the whole input in memory. But
            // compactions routinely hide a required field, which must not load the whole state.
            decoded.map_err(describe).inspect_err(|why| may_borrow = !is_missing_field(why))
        });
        if !may_borrow {
            return decoded;
        }
    }
    let bytes = state.clone().into_bytes().map_err(|error| error.to_string())?;
    run(|| from_cbor_seed(&bytes, seed()).map_err(describe))
}

/// Runs the user's `Serialize` or `Deserialize` with the depth limit for states. An error names the field.
fn run<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let (result, path) =
        with_failure_path(|| guard(|| stacker::grow(STATE_STACK, || with_state_limit(work))));
    result.map_err(|why| prefix_path(path, why))
}

fn prefix_path(mut path: Vec<&str>, why: String) -> String {
    if path.len() > 2 * SHOWN_NAMES {
        path.splice(SHOWN_NAMES..path.len() - SHOWN_NAMES, ["(..)"]);
    }
    if path.is_empty() { why } else { format!("in `{}`: {why}", path.join(".")) }
}

fn describe(error: DecodeError) -> String {
    match error {
        DecodeError::Serde(CodecError::TooDeep) => too_deep(),
        error => error.to_string(),
    }
}

fn too_deep() -> String {
    format!("it is nested more than {MAX_STATE_DEPTH} levels deep: keep a tree as a list of its nodes")
}

#[cfg(test)]
mod tests;
