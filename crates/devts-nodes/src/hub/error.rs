//! [`HubError`], and the size limits that it reports.

use devts::errors::{CodecError, RequestError, TurnError};
use devts::parts::PartError;
use std::fmt;

/// The maximum length of a topic, a key or the name of a rate limiter, in bytes.
pub(crate) const NAME_MAX: usize = 1 << 10;

/// An error from a [`Hub`](crate::Hub) operation.
///
/// The operation had no effect, except that an operation of a rate limiter may have been applied if it failed
/// with [`HubError::Unavailable`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HubError {
    /// A name or an encoded value exceeds its size limit.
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
    /// The limit of a rate limiter is 0, or its period is zero or longer than 366 days.
    InvalidRate,
    /// The instance that owns the key has no capacity for a new key of this rate limiter. See
    /// [`Hub::rate_limit_capacity`](crate::Hub::rate_limit_capacity).
    TooManyKeys,
    /// The presence entries of this instance have reached their total size limit.
    TooManyEntries,
    /// The instance that owns the key of a rate limiter did not decide in time.
    Unavailable(RequestError),
    /// The local hub is stopping, or the call was awaited in one of its own turns.
    Turn(TurnError),
    /// A check costs more permits than a full bucket holds, so it can never be allowed.
    CostExceedsLimit {
        /// The cost of the check.
        cost: u32,
        /// The limit of the rate limiter.
        limit: u32,
    },
}

impl HubError {
    /// Returns whether the error is transient, so that the call can be retried later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, HubError::TooManyKeys | HubError::TooManyEntries | HubError::Unavailable(_))
    }

    pub(crate) fn of_part(error: PartError) -> HubError {
        match error {
            PartError::TooLarge { what, len, max } => HubError::TooLarge { what, len, max },
            PartError::Encode(error) => HubError::Encode(error),
            PartError::Full => HubError::TooManyEntries,
            PartError::Turn(error) => HubError::Turn(error),
            other => unreachable!("the part of a hub starts before its first turn: {other}"),
        }
    }
}

impl fmt::Display for HubError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HubError::TooLarge { what, len, max } => {
                write!(f, "the {what} is too large: it has {len} bytes, and the limit is {max}")
            }
            HubError::Encode(error) => write!(f, "cannot encode the value: {error}"),
            HubError::InvalidRate => f.write_str(
                "invalid rate limit: the limit must be at least 1, and the period between 1 ns and 366 days",
            ),
            HubError::TooManyKeys => f.write_str(
                "cannot check the rate limit: the key's owner has no capacity for a new key until older keys \
                 expire; look for a flood of keys, or raise `Hub::rate_limit_capacity`",
            ),
            HubError::TooManyEntries => f.write_str(
                "cannot track the key: the presence entries of this instance have reached their size limit; \
                 use smaller metadata, or add instances",
            ),
            HubError::Unavailable(error) => write!(f, "cannot check the rate limit: {error}"),
            HubError::Turn(error) => error.fmt(f),
            HubError::CostExceedsLimit { cost, limit } => write!(
                f,
                "a cost of {cost} can never be allowed, because the rate limit is {limit}: reject the \
                 request, split it, or raise the limit"
            ),
        }
    }
}

impl std::error::Error for HubError {}

impl From<TurnError> for HubError {
    fn from(error: TurnError) -> HubError {
        HubError::Turn(error)
    }
}

/// Fails with [`HubError::TooLarge`] if `value` is longer than `max` bytes.
pub(crate) fn check_len(what: &'static str, value: impl AsRef<[u8]>, max: usize) -> Result<(), HubError> {
    let len = value.as_ref().len();
    if len > max { Err(HubError::TooLarge { what, len, max }) } else { Ok(()) }
}
