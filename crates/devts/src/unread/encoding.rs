//! Stores [`Unread`] behind a state. It is encoded with postcard, so a change of its fields needs a new tag.

use super::Unread;
use crate::error::Error;
use crate::message::trailer::{self, Tag};
use bytes::Bytes;
use devts_proto::Life;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const TAG: Tag = b"\xffdevts unread 1\xff";

impl Unread {
    pub(crate) fn append_to(&self, state: &mut Vec<u8>) -> Result<(), Error> {
        trailer::append(state, TAG, (!self.is_empty()).then_some(self))
    }

    pub(crate) fn take_from(state: &mut Bytes) -> Result<Unread, Error> {
        let mut unread: Unread = trailer::take(state, TAG)?.unwrap_or_default();
        unread.events.retain(|event| (1..u64::MAX).contains(&event.number));
        Ok(unread)
    }
}

pub(super) mod life {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(life: &Life, serializer: S) -> Result<S::Ok, S::Error> {
        (life.node, life.boot).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Life, D::Error> {
        Deserialize::deserialize(deserializer).map(|(node, boot)| Life { node, boot })
    }
}
