//! Optional values behind an encoded state.
//!
//! A trailer consists of the value in postcard, its length (8 bytes, little endian) and a tag that names its
//! format. A state that needs no trailer has none, like every state that 0.1.1 has stored.

use crate::error::{Error, Result};
use bytes::{Buf, Bytes};
use devts_codec::encode::{self, Codec, WithCodec};
use serde::{Serialize, de::DeserializeOwned};

pub(crate) type Tag = &'static [u8; 16];

pub(crate) fn append<T: Serialize>(state: &mut Vec<u8>, tag: Tag, value: Option<&T>) -> Result {
    // Users' data can end in the tag. An empty trailer keeps it from being mistaken for one.
    if value.is_some() || state.ends_with(tag) {
        let encoded = WithCodec(Codec::Postcard, &value).to_vec()?;
        state.extend_from_slice(&encoded);
        state.extend_from_slice(&(encoded.len() as u64).to_le_bytes());
        state.extend_from_slice(tag);
    }
    Ok(())
}

/// Removes the trailer from a state, and returns its value.
pub(crate) fn take<T: DeserializeOwned>(state: &mut Bytes, tag: Tag) -> Result<Option<T>> {
    if !state.ends_with(tag) {
        return Ok(None);
    }
    let mut take_last = |len: usize| match state.len().checked_sub(len) {
        Some(start) => Ok(state.split_off(start)),
        None => Err(Error::msg("the state is truncated")),
    };
    let len = take_last(8 + tag.len())?.get_u64_le();
    Ok(encode::decode(&take_last(usize::try_from(len)?)?)?)
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Tag, append, take};

    const TAG: Tag = b"sixteen letters.";

    #[test]
    fn state_and_value_round_trip_even_if_the_state_ends_in_the_tag() {
        for original in [&b""[..], b"state", TAG] {
            for value in [None, Some(7_u32)] {
                let mut state = original.to_vec();
                append(&mut state, TAG, value.as_ref()).unwrap();
                assert_eq!(state == original, value.is_none() && original != TAG);
                let mut state = Bytes::from(state);
                assert_eq!((take(&mut state, TAG).unwrap(), &*state), (value, original));
            }
        }
    }
}
