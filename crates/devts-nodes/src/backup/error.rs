//! The error type of backups, restores and recoveries.

use devts::errors::RequestError;
use devts_store::Store;
use std::{fmt, io};

/// The reason why a backup, a restore or a recovery has failed. `kind` is the node kind that is affected.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupError {
    /// The bytes are not a complete backup in a format that this release knows.
    Damaged,
    /// The cluster has no node that the operation could apply to.
    NoNodes,
    /// No node of this kind is running and ready.
    Down {
        /// The node kind.
        kind: String,
    },
    /// The store, or a node without a `merge` hook, has data that only
    /// [`replace`](super::Backups::replace) discards.
    NotEmpty {
        /// The node kind.
        kind: String,
    },
    /// The operation does not fit the state of the cluster.
    Refused {
        /// The reason, and what to do about it.
        why: String,
    },
    /// A request to a node has failed.
    Request {
        /// The node kind.
        kind: String,
        /// The error of the request.
        source: RequestError,
    },
    /// The nodes have the backup, but the new store has not elected a leader in time.
    NotStarted {
        /// The node kind.
        kind: String,
    },
    /// The local backup file cannot be read or written.
    File {
        /// The text of the I/O error.
        why: String,
    },
}

impl BackupError {
    pub(super) fn file(error: &io::Error) -> BackupError {
        match error.kind() {
            io::ErrorKind::InvalidData => BackupError::Damaged,
            _ => BackupError::File { why: error.to_string() },
        }
    }

    pub(super) fn request(kind: &str) -> impl Fn(RequestError) -> BackupError {
        move |source| BackupError::Request { kind: kind.into(), source }
    }
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupError::Damaged => f.write_str(
                "the file is not a complete backup, or is from a later release: copy it again, or upgrade",
            ),
            BackupError::NoNodes => {
                f.write_str("the cluster has no `Store` node, no `Kv` node and no other node with data")
            }
            BackupError::Down { kind } => {
                write!(
                    f,
                    "no node of the kind `{kind}` is ready: start them, or select the other kinds one by one \
                 with `Backups::only` or `--via KIND`"
                )
            }
            BackupError::NotEmpty { kind } if Store::is_kind(kind) => {
                write!(f, "the store `{kind}` already has data")
            }
            BackupError::NotEmpty { kind } => {
                write!(f, "the nodes of the kind `{kind}` already have a state")
            }
            BackupError::File { why } => write!(f, "cannot access the backup file: {why}"),
            BackupError::Refused { why } => f.write_str(why),
            BackupError::Request { kind, source: RequestError::NoHandler { to, .. } } => {
                write!(f, "node {to} of the kind `{kind}` runs a release without this operation: upgrade it")
            }
            BackupError::Request { kind, .. } => {
                write!(f, "a request to a node of the kind `{kind}` has failed")
            }
            BackupError::NotStarted { kind } => write!(
                f,
                "the store `{kind}` has not started from the backup in time: see the logs of its nodes, and retry"
            ),
        }
    }
}

impl std::error::Error for BackupError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            BackupError::Request { source, .. } => Some(source),
            _ => None,
        }
    }
}
