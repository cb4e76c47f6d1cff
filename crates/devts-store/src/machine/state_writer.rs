//! Encodes a state in the representation from which it decodes, into a scratch file or into memory.

use super::erased::{AnyMachine, MachineType, Representation};
use crate::storage::blob::Blob;
use crate::storage::scratch::Scratch;
use bytes::Bytes;
use std::ops::Deref;

/// Encodes the state that `build` returns, and passes on the value that comes with it. Neither its encoding
/// nor a second copy is held in memory.
///
/// The state is freed before its encoding is tested, so it is built again if it needs the human-readable
/// representation. `verify` is called once for each encoding. It may decode it, and returns true if that has
/// made the test unnecessary.
pub(super) fn write_state<S: Deref<Target = dyn AnyMachine>, T>(
    machine_type: MachineType,
    scratch: &Scratch,
    build: impl Fn() -> Result<(S, T), String>,
    mut verify: impl FnMut(&Blob, Representation) -> bool,
) -> Result<(Blob, T), String> {
    choose_representation(|representation| {
        let (state, extra) = build()?;
        let mut writer = scratch.writer();
        let notes = state.write(representation, &mut |bytes| writer.push(bytes))?;
        drop(state);
        let written = writer.finish();
        let read_errors = scratch.read_errors();
        let is_verified = verify(&written, representation);
        if notes.is_format_sensitive
            && !is_verified
            && let Err(why) = test_decoding(machine_type, &written)
        {
            // All nodes must choose the same representation, so a disk error must not decide it.
            return if scratch.read_errors() > read_errors { Err(why) } else { Ok(Attempt::Unreadable(why)) };
        }
        Ok(Attempt::Readable((written, extra)))
    })
}

/// An encoded state in memory.
pub(super) struct Written {
    pub(super) bytes: Bytes,
    pub(super) representation: Representation,
    /// Whether it has a map whose [order](super::map_order) may count.
    pub(super) has_large_custom_map: bool,
}

/// Encodes a state into memory, with the same bytes as [`write_state`].
pub(super) fn write_in_memory(machine_type: MachineType, state: &dyn AnyMachine) -> Result<Written, String> {
    choose_representation(|representation| {
        let mut bytes = Vec::new();
        let notes = state.write(representation, &mut |piece| bytes.extend_from_slice(piece))?;
        // A state stays in memory for long, so it must not keep the spare capacity of its buffer.
        let bytes = Bytes::from(bytes.into_boxed_slice());
        if notes.is_format_sensitive
            && let Err(why) = test_decoding(machine_type, &bytes.clone().into())
        {
            return Ok(Attempt::Unreadable(why));
        }
        Ok(Attempt::Readable(Written {
            bytes,
            representation,
            has_large_custom_map: notes.has_large_custom_map,
        }))
    })
}

/// The result of encoding a state in one representation.
enum Attempt<T> {
    Readable(T),
    Unreadable(String),
}

/// Encodes a state in the compact representation, unless it decodes only from the human-readable one.
fn choose_representation<T>(
    mut attempt: impl FnMut(Representation) -> Result<Attempt<T>, String>,
) -> Result<T, String> {
    match attempt(Representation::Compact)? {
        Attempt::Readable(written) => Ok(written),
        Attempt::Unreadable(why) => match attempt(Representation::HumanReadable) {
            Ok(Attempt::Readable(written)) => Ok(written),
            // The second error may be about a part that only the human-readable representation cannot hold.
            Ok(Attempt::Unreadable(_)) | Err(_) => Err(why),
        },
    }
}

fn test_decoding(machine_type: MachineType, written: &Blob) -> Result<(), String> {
    (machine_type.decode)(written, &|field| !field.is_known).map(drop)
}

/// Returns the length of a state's compact encoding.
pub(super) fn encoded_len(state: &dyn AnyMachine, scratch: &Scratch) -> Result<u64, String> {
    let mut len = 0;
    state.write(Representation::Compact, &mut |bytes| {
        len += bytes.len() as u64;
        scratch.activity.add(bytes.len());
    })?;
    Ok(len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::digest::Digest;
    use crate::machine::erased::downcast_state;
    use crate::{At, Machine};
    use devts::__private::read_cbor_seed;
    use devts::toolkit::to_cbor_unchecked;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};
    use std::marker::PhantomData;
    use std::net::IpAddr;

    /// Rows with enough padding for a file.
    #[derive(PartialEq, Serialize, Deserialize)]
    struct Rows<T>(String, Vec<T>);

    impl<T> Default for Rows<T> {
        fn default() -> Self {
            Rows("ä".repeat(2 << 20), Vec::new())
        }
    }

    impl<T: Serialize + DeserializeOwned + Send + 'static> Machine for Rows<T> {
        const NAME: &'static str = "rows";
        type Command = ();
        type Reply = ();

        fn apply(&mut self, (): (), _at: &mut At) {}
    }

    /// Checks that a file behaves like an encoding in memory. Returns whether it decodes in pieces.
    fn round_trip<T: Clone + PartialEq + Serialize + DeserializeOwned + Send + 'static>(row: T) -> bool {
        let rows = Rows { 1: vec![row; 5000], ..Rows::default() };
        let state: &dyn AnyMachine = &rows;
        let machine_type = MachineType::of::<Rows<T>>();
        let (mut file, ()) =
            write_state(machine_type, &Scratch::default(), || Ok((state, ())), |_, _| false).unwrap();
        let whole = state.encode().unwrap();
        assert_eq!(whole, to_cbor_unchecked(&rows).unwrap());
        assert!(matches!(file, Blob::File(..)) && file.clone().into_bytes().unwrap() == whole);
        assert_eq!(Digest::of(&file).unwrap(), Digest::of(&whole.into()).unwrap());
        assert!(rows == *downcast_state(&*(machine_type.decode)(&file, &|_| false).unwrap()));
        read_cbor_seed(&mut file, PhantomData::<Rows<T>>).unwrap().is_ok()
    }

    #[test]
    fn items_may_span_blocks() {
        let bytes = bytes::Bytes::from("bytes");
        assert!(round_trip((u128::MAX, -70_000, 0.1, Some('ß'), bytes, IpAddr::from([10, 0, 0, 1]))));
    }

    #[test]
    fn human_readable_representation_is_used_where_serde_needs_it() {
        #[derive(Clone, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "type")]
        enum Peer {
            Host { address: IpAddr },
        }
        assert!(round_trip(Peer::Host { address: [10, 0, 0, 1].into() }));
    }

    #[test]
    fn state_that_borrows_from_its_input_is_decoded_in_memory() {
        #[derive(Clone, PartialEq, Serialize)]
        struct Name(String);

        impl<'de> Deserialize<'de> for Name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Name, D::Error> {
                <&str>::deserialize(deserializer).map(|name| Name(name.into()))
            }
        }
        assert!(!round_trip(Name("ann".into())));
    }
}
