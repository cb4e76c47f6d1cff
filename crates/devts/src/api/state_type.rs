//! The schema of a node's state, and the checks that keep an unreadable snapshot from being written.

use crate::api::state_hooks::Encoded;
use crate::error::{Error, Result};
use devts_codec::encode::{self, CborNotes, Codec, CodecError, Postcard, WithCodec};
use devts_codec::schema::{
    self, AnyValue, CheckedState, Fingerprint, Layout, RoundTripFn, StateSchema, verify_round_trip,
};
use serde::{Serialize, de::DeserializeOwned};

/// The size above which a snapshot is no longer test-decoded, unless there is a specific reason to doubt that
/// it decodes. The limit exists because handlers are blocked during the check.
const LARGE_STATE: usize = 1 << 20;

/// Describes the type of a node's state.
#[derive(Clone)]
pub(crate) struct StateType {
    pub(crate) schema: String,
    /// The schema and fingerprint that [`crate::testing`] records in the lock file.
    pub(crate) locked: (String, Fingerprint),
    /// The reason why values of this type cannot be restored, if any.
    pub(crate) fault: Option<String>,
    /// Only a type that contains CBOR can decode a state with other fields than its own.
    pub(crate) compare_fields: Option<fn(&[u8]) -> Fields>,
    /// Decodes a snapshot, to check that it can be restored.
    read: RoundTripFn,
    /// Decodes a snapshot and compares it with the original. `None` if `snapshot` may return a different type
    /// than `restore` accepts.
    compare: Option<RoundTripFn>,
    /// Whether all values of this type are known to decode. Even so, a value is checked if the CBOR encoder
    /// reports a part that may not decode, such as a skipped field.
    is_known: bool,
}

impl StateType {
    pub(crate) fn of<S: DeserializeOwned>() -> StateType {
        let StateSchema { schema, locked, fault, uncovered } = schema::of_state::<S>();
        if let Some(uncovered) = uncovered {
            log::warn!(target: "devts::node", "state type: {uncovered}");
        }
        let read: RoundTripFn = |bytes, _| encode::decode::<S>(bytes).map(|_| true);
        StateType { schema, locked, fault, compare_fields: None, read, compare: None, is_known: false }
    }

    /// Describes a type that is both encoded and decoded.
    pub(crate) fn round_trip<S: Serialize + DeserializeOwned>() -> StateType {
        let CheckedState { fault, is_conclusive, has_cbor } = schema::check_state::<S>();
        StateType {
            fault,
            is_known: is_conclusive,
            compare_fields: has_cbor.then_some(compare_fields::<S>),
            compare: Some(schema::decodes_to_same::<S, Postcard>),
            ..StateType::of::<S>()
        }
    }

    /// Encodes a state, and fails if this node could not restore the result.
    fn encode(&self, state: &dyn AnyValue) -> std::result::Result<Vec<u8>, CodecError> {
        if self.compare.is_none()
            && let Some(what) = schema::own_state_misread(state, &self.schema)
        {
            return Err(CodecError::Misread(format!("this node would misread it: {what}").into()));
        }
        let read = |bytes: &[u8], notes: CborNotes| {
            let is_large = bytes.len() > LARGE_STATE;
            match self.compare {
                Some(compare) if notes.skipped_fields > 0 => verify_round_trip(state, compare, bytes),
                Some(_) if is_large && self.is_known && !notes.is_format_sensitive => Ok(()),
                _ => verify_round_trip(state, self.read, bytes),
            }
        };
        encode::encode_verified(|| state.to_vec(Codec::Postcard), read)
    }
}

/// How the fields of an encoded state compare with those of this binary's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fields {
    /// Defaults stand in for some fields.
    Fewer,
    Same,
    /// This binary cannot read some fields.
    More,
}

fn compare_fields<S: Serialize + DeserializeOwned>(bytes: &[u8]) -> Fields {
    let grows =
        |state: &S| WithCodec(Codec::Postcard, state).to_vec().is_ok_and(|own| own.len() > bytes.len());
    match encode::decode_noting_loss::<S, Postcard>(bytes) {
        (_, true) => Fields::More,
        (Ok(state), _) if grows(&state) => Fields::Fewer,
        _ => Fields::Same,
    }
}

/// Encodes a snapshot. `state_type` is `None` if the node cannot restore any.
pub(crate) fn encode_state<S: Serialize>(state: &S, state_type: Option<&StateType>) -> Result<Encoded> {
    let encoded = match state_type {
        Some(ty) => ty.encode(state).map(|bytes| (bytes, ty.schema.clone())),
        None => WithCodec(Codec::Postcard, state)
            .to_vec()
            .map(|bytes| (bytes, Layout::of_value(state).to_string())),
    };
    encoded.map_err(|error| Error::msg(format!("cannot encode the snapshot: {error}")))
}

#[cfg(test)]
mod tests {
    use crate::api::events::Events;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    /// Builds the table of a node whose state is the node itself. `is_named` selects whether `state_type` is
    /// called.
    fn table<S: Clone + Serialize + DeserializeOwned + 'static>(is_named: bool) -> Events<S> {
        let mut events = Events::new();
        if is_named {
            events.state_type::<S>();
        }
        events.snapshot(|state: &S| Ok(state.clone()));
        events.restore(|_, _: S| Ok(()));
        events
    }

    /// Returns the error with which `join` rejects this state type.
    fn fault<S: Clone + Serialize + DeserializeOwned + 'static>(is_named: bool) -> Option<String> {
        table::<S>(is_named).fault().map(|error| error.to_string())
    }

    /// Returns the error from taking a snapshot of `state`.
    fn snapshot_error<S: Clone + Serialize + DeserializeOwned + 'static>(
        is_named: bool,
        state: S,
    ) -> Option<String> {
        let snapshot = table::<S>(is_named).snapshot.expect("the table has a snapshot hook");
        (snapshot.take)(&state).err().map(|error| error.to_string())
    }

    macro_rules! types {
        ($($item:item)*) => {$( #[allow(dead_code, reason = "only its schema is used")] #[derive(Clone, Serialize, Deserialize)] $item )*};
    }

    types! {
        #[serde(tag = "kind")] enum Tagged { Tea { grams: u32 } }
        enum Step { Start, #[serde(skip)] Pause, Walk, Run }
        struct Pair(u8, #[serde(default, skip_serializing_if = "is_zero")] u32);
        enum Sent { Known, #[serde(skip_deserializing)] New }
        #[serde(try_from = "u8", into = "u8")] struct Odd(u8);
    }

    fn is_zero(number: &u32) -> bool {
        *number == 0
    }

    impl TryFrom<u8> for Odd {
        type Error = &'static str;
        fn try_from(number: u8) -> Result<Odd, &'static str> {
            if number % 2 == 1 { Ok(Odd(number)) } else { Err("it is even") }
        }
    }

    impl From<Odd> for u8 {
        fn from(Odd(number): Odd) -> u8 {
            number
        }
    }

    #[test]
    fn state_type_that_cannot_round_trip_is_rejected() {
        for is_named in [true, false] {
            let varies = fault::<Vec<Tagged>>(is_named).expect("postcard cannot decode tagged enums");
            assert!(
                ["`Vec<Tagged>`", "`tag`", "`devts::codecs::Cbor`"].iter().all(|word| varies.contains(word)),
                "{varies}"
            );
            assert_eq!(fault::<Vec<Odd>>(is_named), None);
        }
        assert!(fault::<Vec<Step>>(true).is_some_and(|fault| fault.contains("`Walk` is read as `Run`")));
        assert!(
            fault::<Vec<Pair>>(true)
                .is_some_and(|fault| fault.contains("1 values are written and 2 are read"))
        );
        let mut events = table::<Vec<Tagged>>(true);
        (events.snapshot, events.restore) = (None, None);
        assert!(events.fault().is_none(), "a guest has no state");
    }

    #[test]
    fn snapshot_fails_if_value_cannot_be_restored() {
        for is_named in [true, false] {
            assert_eq!(snapshot_error(is_named, vec![Sent::Known]), None);
            assert!(snapshot_error(is_named, vec![Sent::Known, Sent::New]).is_some());
            assert_eq!(snapshot_error(is_named, vec![Odd(3)]), None);
            assert!(snapshot_error(is_named, vec![Odd(3), Odd(4)]).is_some());
        }
        assert!(snapshot_error(false, Step::Walk).is_some_and(|why| why.contains("`Walk` is read as `Run`")));
    }

    /// Decoding a large state would block handlers for too long.
    #[test]
    fn large_state_of_known_type_skips_round_trip_check() {
        let state = (vec![0u8; 2 * super::LARGE_STATE], Odd(4));
        assert!(snapshot_error(false, state.clone()).is_some());
        #[cfg(feature = "cbor")]
        assert_eq!(snapshot_error(true, crate::message::cbor::Cbor(state.clone())), None);
        assert_eq!(snapshot_error(true, state), None);
    }

    #[cfg(feature = "cbor")]
    #[test]
    fn snapshot_with_skipped_field_must_restore_to_same_value() {
        use crate::message::cbor::Cbor;

        types! {
            struct Notes { #[serde(skip_serializing_if = "Vec::is_empty")] notes: Vec<u8> }
            struct Limit { #[serde(default = "ten", skip_serializing_if = "is_zero")] limit: u32 }
            struct Count { #[serde(default, skip_serializing_if = "is_zero")] count: u32 }
        }
        fn ten() -> u32 {
            10
        }
        assert_eq!(snapshot_error(true, Cbor(Notes { notes: vec![1] })), None);
        let refused = snapshot_error(true, Cbor(Notes { notes: vec![] }));
        assert!(refused.is_some_and(|why| why.contains("missing field `notes`")));
        assert_eq!(snapshot_error(true, Cbor(Limit { limit: 1 })), None);
        let refused = snapshot_error(true, Cbor(Limit { limit: 0 }));
        assert!(refused.is_some_and(|why| why.contains("another value")));
        assert_eq!(snapshot_error(true, Cbor(Count { count: 0 })), None);
    }
}
