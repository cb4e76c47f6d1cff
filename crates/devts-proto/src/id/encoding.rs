//! Serde support for [`NodeId`], so that users can include it in events and states.

use super::NodeId;
use alloc::string::String;
use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Use a string, since JSON numbers cannot represent every `u64` exactly.
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
        let number = if deserializer.is_human_readable() {
            u64::from_str_radix(&String::deserialize(deserializer)?, 16).ok()
        } else {
            Some(u64::deserialize(deserializer)?)
        };
        let id = number.and_then(NodeId::new);
        id.ok_or_else(|| {
            D::Error::custom("invalid node id: expected a non-zero number of up to 16 hexadecimal digits")
        })
    }
}
