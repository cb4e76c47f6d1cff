//! Encodes the metadata ("info") that a node publishes about itself, and checks its schema before it is
//! decoded.

use crate::error;
use crate::members::status::Statuses;
use crate::sync::lock;
use bytes::Bytes;
use devts_codec::encode::{self, CodecError, EncodeError};
use devts_codec::schema::{self, Layout};
use devts_proto::NodeId;
use devts_proto::config::MAX_INFO;
use devts_proto::sorted::SortedMap;
use serde::{Serialize, de::DeserializeOwned};
use std::any::type_name;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Mutex;

/// The maximum size of each per-node map and cache: twice the largest supported cluster.
const MAX_ENTRIES: usize = 4096;

/// An encoded info or status, and its schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Published {
    pub(crate) info: Bytes,
    pub(crate) schema: String,
}

/// Encodes a node's info, and checks it against the size limit.
pub(crate) fn encode_info(info: &impl Serialize) -> Result<Published, InfoError> {
    encode_within(info, MAX_INFO)
}

pub(crate) fn encode_within(info: &impl Serialize, max: usize) -> Result<Published, InfoError> {
    let mut body = Vec::new();
    match encode::append(&mut body, [], info, max) {
        Ok(_) => Ok(Published { info: body.into(), schema: Layout::of_value(info).to_string() }),
        Err(EncodeError::TooLarge { len, max }) => Err(InfoError::TooLarge { len, max }),
        Err(EncodeError::Serde(error)) => Err(InfoError::Encode(error)),
    }
}

/// What is known about the members beyond their membership records.
#[derive(Debug, Default)]
pub(crate) struct Infos {
    /// Prevents an info from being decoded as the wrong type.
    schemas: Mutex<Schemas>,
    pub(crate) statuses: Statuses,
}

#[derive(Debug, Default)]
struct Schemas {
    /// For each node, the checksum of its info and the schema of that info.
    schemas: SortedMap<NodeId, (u32, String)>,
    /// Caches the result of comparing a schema with a Rust type, because applications read the infos of all
    /// members frequently.
    misread: SortedMap<(String, &'static str), Option<String>>,
}

/// Evicts entries so that `key` can be inserted without exceeding [`MAX_ENTRIES`]. Entries that are no longer
/// `needed` are evicted first.
pub(crate) fn evict_for<K: Ord, V>(map: &mut SortedMap<K, V>, key: &K, needed: impl Fn(&K) -> bool) {
    if map.len() < MAX_ENTRIES || map.contains_key(key) {
        return;
    }
    map.retain(|key, _| needed(key));
    if map.len() >= MAX_ENTRIES {
        map.pop_first();
    }
}

impl Infos {
    /// Records the schema of a node's info, which is identified by its checksum. `is_known` returns whether a
    /// node is a member or may rejoin.
    pub(crate) fn learn(&self, node: NodeId, info: u32, schema: String, is_known: impl Fn(&NodeId) -> bool) {
        let schemas = &mut lock(&self.schemas).schemas;
        evict_for(schemas, &node, is_known);
        schemas.insert(node, (info, schema));
    }

    /// Records the schema of this node's own info. The engine also reports it, but only after the update.
    pub(crate) fn learn_own(&self, node: NodeId, info: &[u8], schema: &str) {
        lock(&self.schemas).schemas.insert(node, (crc32c::crc32c(info), schema.to_owned()));
    }

    /// Returns a description of the mismatch if decoding this node's info as `T` would produce wrong values.
    pub(crate) fn misread<T: DeserializeOwned>(&self, node: NodeId, info: &[u8]) -> Option<String> {
        let (checksum, schema) = lock(&self.schemas).schemas.get(&node)?.clone();
        (checksum == crc32c::crc32c(info)).then(|| self.misread_schema::<T>(schema))?
    }

    /// Like [`Infos::misread`], for a value with this schema.
    pub(crate) fn misread_schema<T: DeserializeOwned>(&self, schema: String) -> Option<String> {
        let key = (schema, type_name::<T>());
        if let Some(misread) = lock(&self.schemas).misread.get(&key) {
            return misread.clone();
        }
        // The lock is not held here, because computing the schema runs the user's `Deserialize`.
        let misread = Layout::parse(&key.0).misread_as(&Layout::parse(&schema::of_decoded::<T>()));
        let misread = misread.filter(|misread| misread.is_certain).map(|misread| {
            format!(
                "{}: read the info as the type that the node published, or use `devts::codecs::Cbor`",
                misread.what
            )
        });
        let known = &mut lock(&self.schemas).misread;
        evict_for(known, &key, |_| true);
        known.insert(key, misread.clone());
        misread
    }
}

/// An error from setting a node's info, status or advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InfoError {
    /// The encoded info exceeds 4 KiB, or the status 256 bytes. The limits are small because every member
    /// stores a copy.
    TooLarge {
        /// The encoded length in bytes.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// The info could not be serialized.
    Encode(CodecError),
    /// Other nodes could not connect to this address.
    Address(SocketAddr),
    /// This node is stopping or has stopped.
    Stopped,
}

impl fmt::Display for InfoError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InfoError::TooLarge { len, max } => {
                write!(
                    f,
                    "the info is {len} bytes long, and the limit is {max}: publish less, and serve large \
                     data through requests"
                )
            }
            InfoError::Encode(error) if error::cause(error).is_none() => write!(f, "{error}"),
            InfoError::Encode(_) => f.write_str("cannot encode the info: its `Serialize` failed"),
            InfoError::Address(address) => {
                write!(f, "other nodes cannot dial {address}: use an IP address and port that they can reach")
            }
            InfoError::Stopped => f.write_str(error::STOPPED),
        }
    }
}

impl std::error::Error for InfoError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            InfoError::Encode(error) => error::cause(error),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Infos, MAX_ENTRIES, encode_info, evict_for};
    use devts_proto::NodeId;
    use devts_proto::sorted::SortedMap;
    use serde::{Deserialize, Serialize};

    /// Evicting entries only in key order would remove the long-lived nodes of a cluster, which often have
    /// the lowest ids.
    #[test]
    fn entries_of_unknown_nodes_are_removed_first() {
        let mut map = SortedMap::new();
        for node in 0..=MAX_ENTRIES {
            evict_for(&mut map, &node, |node| *node < 3);
            map.insert(node, ());
        }
        assert_eq!(map.keys().copied().collect::<Vec<_>>(), [0, 1, 2, MAX_ENTRIES]);
    }

    #[derive(Serialize, Deserialize)]
    enum Role {
        #[serde(alias = "leader")]
        Primary,
        Replica,
        #[serde(other)]
        Unknown,
    }

    /// serde reports an alias as an additional variant, which must not shift the variant indices.
    #[test]
    fn info_with_serde_alias_passes_schema_check() {
        let node = NodeId::new(1).unwrap();
        let infos = Infos::default();
        for role in [Role::Primary, Role::Replica, Role::Unknown] {
            let published = encode_info(&role).unwrap();
            infos.learn(node, crc32c::crc32c(&published.info), published.schema, |_| true);
            assert_eq!(infos.misread::<Role>(node, &published.info), None);
        }
    }
}
