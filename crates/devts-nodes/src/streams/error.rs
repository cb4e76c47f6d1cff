//! `StreamError`: why a message was not appended, or may not have been.

use devts_store::StoreError;
use std::fmt;

/// An error from [`Streams::append`](super::Streams::append).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamError {
    /// The message cannot be encoded, or the message, its key or the name of the stream is too long.
    Invalid {
        /// The reason.
        reason: String,
    },
    /// The store did not confirm the message. See [`StreamError::may_be_appended`].
    Store(StoreError),
}

impl StreamError {
    /// Returns whether the message may be in the stream despite this error. Only
    /// [`append_once`](super::Streams::append_once) can then be retried without risking a duplicate.
    ///
    /// ```
    /// use devts_nodes::store::StoreError;
    /// use devts_nodes::streams::StreamError;
    ///
    /// assert!(StreamError::Store(StoreError::Unknown).may_be_appended());
    /// assert!(!StreamError::Store(StoreError::NoMajority).may_be_appended());
    /// ```
    pub fn may_be_appended(&self) -> bool {
        matches!(self, StreamError::Store(StoreError::Unknown | StoreError::Stopped))
    }
}

impl fmt::Display for StreamError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StreamError::Invalid { reason } => write!(f, "cannot append the message: {reason}"),
            StreamError::Store(_) if self.may_be_appended() => f.write_str(
                "the message may or may not be appended, because the response was lost or this node stopped: \
                 only `append_once` is safe to retry",
            ),
            StreamError::Store(error) => write!(f, "cannot append the message: {error}"),
        }
    }
}

impl std::error::Error for StreamError {}

impl From<StoreError> for StreamError {
    fn from(error: StoreError) -> StreamError {
        StreamError::Store(error)
    }
}
