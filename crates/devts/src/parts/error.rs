//! [`PartError`], and the size limits that it reports.

use crate::api::handle::TurnError;
use devts_codec::encode::CodecError;
use std::fmt;

/// The maximum length of a topic or a key, in bytes.
const NAME_MAX: usize = 1 << 10;
/// The maximum size of an encoded value. It is well below the outgoing buffer of 1 MiB per peer, so that one
/// value does not crowd out the next.
pub(super) const VALUE_MAX: usize = 256 << 10;

/// An error from an operation of [`Owned`](super::Owned) or [`Broadcast`](super::Broadcast). The operation
/// had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PartError {
    /// A topic, a key or an encoded value exceeds its size limit.
    TooLarge {
        /// What is too large, such as `"topic"`.
        what: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The value cannot be encoded, or would be decoded as a different value.
    Encode(CodecError),
    /// The entries of this member have reached their total size limit, and the topic is too large for the
    /// reserve that is kept for small topics.
    Full,
    /// The part is not registered with its node, or the node has not joined yet.
    NotStarted,
    /// The node is stopping, or the call was awaited in one of its own turns.
    Turn(TurnError),
}

impl fmt::Display for PartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PartError::TooLarge { what, len, max } => {
                write!(f, "the {what} is too large: it has {len} bytes, and the limit is {max}")
            }
            PartError::Encode(error) => write!(f, "cannot encode the value: {error}"),
            PartError::Full => f.write_str(
                "cannot store the entry: the entries of this member have reached their size limit; use \
                 smaller values, or add members",
            ),
            PartError::NotStarted => f.write_str(
                "the part has not been started: register it with `#[devts::node(\"kind\", parts(field = \
                 \"name\"))]`, and use it only once the node has joined",
            ),
            PartError::Turn(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for PartError {}

impl From<TurnError> for PartError {
    fn from(error: TurnError) -> PartError {
        PartError::Turn(error)
    }
}

/// Fails with [`PartError::TooLarge`] if `len` exceeds `max`.
pub(super) fn check_len(what: &'static str, len: usize, max: usize) -> Result<(), PartError> {
    if len > max { Err(PartError::TooLarge { what, len, max }) } else { Ok(()) }
}

/// Checks the length of a topic or a key.
pub(super) fn check_name(what: &'static str, name: &str) -> Result<(), PartError> {
    check_len(what, name.len(), NAME_MAX)
}

/// Checks the length of a topic or a key, and copies it.
pub(super) fn checked_name(what: &'static str, name: &str) -> Result<String, PartError> {
    check_name(what, name).map(|()| name.to_owned())
}
