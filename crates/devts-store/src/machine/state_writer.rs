//! Encodes a temporary copy of a state, without holding its encoding or a second copy in memory.

use super::erased::{AnyMachine, MachineType, Representation};
use crate::storage::blob::Blob;
use crate::storage::scratch::Scratch;
use std::ops::Deref;

/// Encodes the state that `build` returns, and passes on the value that comes with it. The bytes are those of
/// [`AnyMachine::encode`].
///
/// Some states decode only from serde's human-readable representation. The state is freed before that is
/// tested, so such a state is built twice. `is_verified` sees each encoding, and saves that test if it returns
/// true.
pub(super) fn write_state<S: Deref<Target = dyn AnyMachine>, T>(
    machine_type: MachineType,
    scratch: &Scratch,
    build: impl Fn() -> Result<(S, T), String>,
    mut is_verified: impl FnMut(&Blob, Representation) -> bool,
) -> Result<(Blob, T), String> {
    let mut first_error = None;
    let mut representation = Representation::Compact;
    loop {
        let (state, extra) = build()?;
        let mut writer = scratch.writer();
        let is_format_sensitive = state.write(representation, &mut |bytes| writer.push(bytes))?;
        drop(state);
        let written = writer.finish();
        let read_errors = scratch.read_errors();
        let needs_check = !is_verified(&written, representation) && is_format_sensitive;
        let check = || (machine_type.decode)(&written, &|field| !field.is_known).err();
        let Some(error) = needs_check.then(check).flatten() else { return Ok((written, extra)) };
        // All nodes must choose the same representation, so a disk error must not decide it.
        if first_error.is_some() || scratch.read_errors() > read_errors {
            return Err(first_error.unwrap_or(error));
        }
        first_error = Some(error);
        representation = Representation::HumanReadable;
    }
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
    use devts::toolkit::read_cbor_seed;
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
