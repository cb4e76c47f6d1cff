//! Size limits for keys, values and maps, and the errors for exceeding them.

use bytes::Bytes;
use std::fmt;

pub use devts_store::__private::limits::{KEY_MAX, VALUE_MAX};

/// The capacity of a [`Kv`](crate::Kv) map.
///
/// The limits are checked only for local writes. Writes that another node has accepted are always applied, so
/// a map can exceed them. Keys with a [`Quota`](crate::Quota), such as sessions, do not count against them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of keys. Default: 1 000 000.
    pub entries: usize,
    /// The maximum total size of all keys and values, in bytes. Default: 256 MiB.
    pub bytes: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { entries: 1_000_000, bytes: 256 << 20 }
    }
}

/// The reason why a write was rejected. The map is unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteError {
    /// The key is longer than [`KEY_MAX`].
    KeyTooLong {
        /// Its length in bytes.
        len: usize,
    },
    /// The value is longer than [`VALUE_MAX`].
    ValueTooLong {
        /// Its length in bytes.
        len: usize,
    },
    /// The map would exceed its [`Limits`].
    Full {
        /// The size that the map would have after this write.
        would_be: Limits,
        /// The limits of the map.
        limits: Limits,
    },
    /// The key has no versions left for [`update`](crate::KvHandle::update). This takes hundreds of millions
    /// of updates since the key was last put or created.
    TooManyUpdates,
    /// The key has a [reserved prefix](crate::Kv::reserve_prefix), such as that of the sessions.
    Reserved,
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyTooLong { len } => write!(f, "the key has {len} bytes: shorten it to {KEY_MAX}"),
            Self::ValueTooLong { len } => {
                write!(
                    f,
                    "the value has {len} bytes: shorten it to {VALUE_MAX}, or split it over several keys"
                )
            }
            Self::TooManyUpdates => f.write_str(
                "cannot update the key, because it has no versions left: write it once with `put`",
            ),
            Self::Reserved => f.write_str(
                "cannot write the key, because its prefix is reserved for the sessions or another component: \
                 choose a key that starts differently",
            ),
            Self::Full { would_be, limits } => write!(
                f,
                "the map is full: with this write it would have {} keys and {} bytes, its limits are {} and {}. Shorten \
                 values, delete keys, or raise `KvConfig::limits` on every node",
                would_be.entries, would_be.bytes, limits.entries, limits.bytes
            ),
        }
    }
}

impl std::error::Error for WriteError {}

/// Checks a key and a value against [`KEY_MAX`] and [`VALUE_MAX`].
pub(crate) fn check_lengths(key: &str, value: Option<&Bytes>) -> Result<(), WriteError> {
    let value = value.map_or(0, Bytes::len);
    if key.len() > KEY_MAX {
        Err(WriteError::KeyTooLong { len: key.len() })
    } else if value > VALUE_MAX {
        Err(WriteError::ValueTooLong { len: value })
    } else {
        Ok(())
    }
}
