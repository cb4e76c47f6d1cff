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
        let id = if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().ok()
        } else {
            NodeId::new(u64::deserialize(deserializer)?)
        };
        id.ok_or_else(|| {
            D::Error::custom("invalid node id: expected a non-zero number of up to 16 hexadecimal digits")
        })
    }
}
