//! Hashes the order of those maps in a state that keep it, as `IndexMap` does.
//!
//! A [digest](super::digest) ignores the order of all maps, because CBOR does not tell an `IndexMap` from a
//! `HashMap`. An experiment does: the first 16 entries of each large map are reversed, and the state is
//! decoded and encoded again. Only a map that keeps its order returns its entries as it got them. A
//! `BTreeMap` or a struct restores its own order, and a `HashMap` chooses one of at least 16! orders. Smaller
//! maps never count, because a `HashMap` could pass by chance.
//!
//! Like a [round trip](super::round_trip), the experiment holds one decoded copy of the state, and no
//! encoding of a large one. It also needs eight bytes for each large map.

mod fingerprints;
mod reversal;

use super::erased::{MachineType, Representation};
use crate::storage::blob::Blob;
use crate::storage::scratch::Scratch;
use fingerprints::Fingerprinter;
use reversal::reverse_large_maps;

/// Returns the hash, which is 0 if no map counts. It is comparable between states with the same content.
///
/// Fails only if a scratch file cannot be read.
pub(super) fn hash(
    machine_type: MachineType,
    scratch: &Scratch,
    encoding: &Blob,
    representation: Representation,
) -> Result<u64, String> {
    let mut given = Vec::new();
    let mut fingerprinter = Fingerprinter::default();
    let mut writer = scratch.writer();
    reverse_large_maps(encoding, &mut |piece| {
        fingerprinter.push(piece, |fingerprint| given.push(fingerprint));
        writer.push(piece);
    })
    .map_err(|error| error.to_string())?;
    given.sort_unstable();

    // A sum, because the maps may be inside a `HashMap` or a `HashSet`, and so return in any order.
    let mut sum = 0_u64;
    let mut fingerprinter = Fingerprinter::default();
    let read_errors = scratch.read_errors();
    let returned = (machine_type.decode)(&writer.finish(), &|_| false).and_then(|state| {
        state.write(representation, &mut |piece| {
            fingerprinter.push(piece, |fingerprint| {
                if given.binary_search(&fingerprint).is_ok() {
                    sum = sum.wrapping_add(fingerprint);
                }
            });
            scratch.activity.add(piece.len());
        })
    });
    match returned {
        Ok(_) => Ok(sum),
        Err(why) if scratch.read_errors() > read_errors => Err(why),
        // A handwritten `Deserialize` may insist on its own order. The state can be stored all the same.
        Err(_) => Ok(0),
    }
}

#[cfg(test)]
mod tests;
