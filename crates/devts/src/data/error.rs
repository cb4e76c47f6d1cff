//! Errors from opening a data directory.

use super::names::{COPY, RECORD, TAKE_OVER};
use devts_rt::is_full;
use std::error::Error as StdError;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// An error from opening a data directory. Its data is left unchanged.
#[derive(Debug)]
#[non_exhaustive]
pub enum DataError {
    /// A file system operation failed.
    Io {
        /// The file, or the directory itself.
        file: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The directory is locked by another node, in this process or another.
    InUse,
    /// The data belongs to another cluster, kind or node.
    Other {
        /// Which part of the identity differs.
        what: Belongs,
        /// The value that is stored in the directory.
        found: String,
        /// The value that this node is configured with.
        own: String,
    },
    /// The data was written by a newer version of devts.
    Newer {
        /// The format version of the data.
        format: String,
    },
    /// A file is corrupt: it was modified outside of devts, or the disk lost part of it.
    Damaged {
        /// The name of the corrupt file.
        file: String,
        /// The byte offset at which the corruption starts.
        at: u64,
    },
    /// A file is missing or truncated, for example because the directory was copied while its node was
    /// running.
    Incomplete {
        /// The first file that is missing or too short, or `log-*` if the whole log is missing.
        file: String,
    },
    /// The directory contains files from two different data directories.
    Mixed {
        /// A file from the first directory.
        file: String,
        /// A file from the second directory.
        other: String,
    },
    /// A running node of another cluster, kind or node id uses the directory, in this process or another.
    Shared {
        /// The kind of the running node.
        kind: String,
    },
    /// The directory is a copy of a running node's directory, so both have the same node id. The node leaves
    /// a file `copy-of-another-node` in it, and refuses later starts too.
    Copied {
        /// The address of the running node.
        address: SocketAddr,
    },
    /// The data has no file `devts.cluster`, although its cluster has never had data without that file.
    NoRecord,
}

/// The part of a directory's identity that does not match the node. See [`DataError::Other`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Belongs {
    /// The cluster name.
    Cluster,
    /// The node kind.
    Kind,
    /// The node id.
    Node,
}

impl DataError {
    pub(crate) fn io(file: impl Into<String>) -> impl FnOnce(io::Error) -> DataError {
        let file = file.into();
        move |source| DataError::Io { file, source }
    }

    /// Returns whether a later attempt may succeed without changes to the directory or the configuration.
    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            DataError::Io { source, .. } => !matches!(
                source.kind(),
                ErrorKind::NotADirectory | ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
            ),
            other => matches!(other, DataError::InUse),
        }
    }
}

/// This must also be right for the directory of `Builder::keep_id`, which holds an id and no state.
const RECOVERY_HINT: &str = "move the directory away. The node then gets a new id, unless its id is configured. \
    If the directory held a state, the node fetches it from other members, or needs a backup if there are none";

impl fmt::Display for DataError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DataError::Io { file, source } => describe_io(f, file, source),
            DataError::InUse => f.write_str(
                "another node uses the directory: stop it, or give each node its own. Within one \
                     process, call `stop`: dropping a handle does not stop its node",
            ),
            DataError::Other { what, found, own } => {
                let what = match what {
                    Belongs::Cluster => "cluster",
                    Belongs::Kind => "kind",
                    Belongs::Node => "node id",
                };
                write!(
                    f,
                    "the data belongs to {what} {found}, but this node has {what} {own}: use another \
                     directory, or change the {what}. To take over the data, create an empty file \
                     `{TAKE_OVER}` in the directory"
                )
            }
            DataError::Newer { format } => {
                write!(
                    f,
                    "the data has format {format}, which is newer than this binary supports: use a newer \
                     version"
                )
            }
            DataError::Damaged { file, at } => write!(f, "`{file}` is damaged at byte {at}: {RECOVERY_HINT}"),
            DataError::Incomplete { file } => write!(
                f,
                "`{file}` is missing or truncated, possibly because the directory was copied while the node \
                 was running: copy it again while the node is stopped. If there is no complete copy, \
                 {RECOVERY_HINT}"
            ),
            DataError::Shared { kind } => write!(
                f,
                "a different node, of kind {kind:?}, is running in this directory: give each node its own \
                 directory, even if the nodes are in the same process"
            ),
            DataError::Copied { address } => write!(
                f,
                "the directory is a copy: the node at {address} was running with the node id that is stored here. \
                 To add a node, start it with an empty directory. To move a node, stop the original first, and \
                 then copy its directory. If this is the original, stop that node, and delete the file `{COPY}` here"
            ),
            DataError::NoRecord => write!(
                f,
                "the file `{RECORD}` is missing, so the data may be from another cluster: check the seed \
                 addresses and the volume. Only if that file was lost, create an empty file `{TAKE_OVER}` in the \
                 directory"
            ),
            DataError::Mixed { file, other } => {
                write!(
                    f,
                    "`{file}` and `{other}` come from two directories: copy the files of only one of them \
                     into an empty directory"
                )
            }
        }
    }
}

fn describe_io(f: &mut fmt::Formatter<'_>, file: &str, source: &std::io::Error) -> fmt::Result {
    match source.kind() {
        _ if is_full(source) => write!(f, "cannot write {file} because the disk is full: free some space"),
        ErrorKind::NotADirectory => f.write_str("the path is not a directory: configure a directory instead"),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            write!(f, "cannot write {file}: grant this process write access, or use another directory")
        }
        _ => write!(f, "cannot read or write {file}"),
    }
}

impl StdError for DataError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            DataError::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Maps "too many open files" to a full disk, because both are handled alike: nothing has changed, and the
/// journal can continue with the files that are already open.
pub(super) fn emfile_as_disk_full(error: io::Error) -> io::Error {
    // `ERROR_TOO_MANY_OPEN_FILES`, or else `ENFILE` and `EMFILE`.
    const CODES: &[i32] = if cfg!(windows) { &[4] } else { &[23, 24] };
    match error.raw_os_error() {
        Some(code) if CODES.contains(&code) => io::Error::new(ErrorKind::StorageFull, error),
        _ => error,
    }
}
