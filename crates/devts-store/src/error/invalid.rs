//! Every [`StoreError::Invalid`] that a store returns, with its [`InvalidKind`].
//!
//! Programs construct and match that variant, so it cannot gain a field. Its text identifies the kind
//! instead.

use super::StoreError;

/// The cause of a [`StoreError::Invalid`]. See [`StoreError::invalid_kind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum InvalidKind {
    /// The command, the key or the value exceeds its limit. A retry fails in the same way.
    TooLarge,
    /// The command cannot be encoded, or the key is not allowed. A retry fails in the same way.
    Malformed,
    /// A restore or a recovery has undone the command with this index, or is replacing the store. Read the
    /// state again from the start.
    Undone,
    /// This node cannot serve the call, because of its role or its binary, or because it is stopping. Another
    /// node may.
    WrongNode,
    /// The state machine or its files have a fault, which the node's log describes. The request itself may be
    /// correct.
    ReplicaFault,
}

/// Declares the errors together with the table of their kinds, so that none can be missing from it.
macro_rules! errors {
    ($($kind:ident { $($name:ident = $text:literal;)* })*) => {
        $($(pub(crate) const $name: StoreError = StoreError::Invalid { text: $text };)*)*
        const KINDS: &[(&str, InvalidKind)] = &[$($(($text, InvalidKind::$kind),)*)*];
    };
}

errors! {
    TooLarge {
        KEY_TOO_LARGE = "the key exceeds the limit of 1 KiB";
        VALUE_TOO_LARGE = "the value exceeds the limit of 1 MiB";
        COMMAND_ABOVE_DEFAULT = "the command exceeds the limit of 1 MiB once it is encoded. A `Vec<u8>` \
            takes up to twice its length, so use `devts::Bytes` or `serde_bytes`. Otherwise split the \
            command, or raise `MAX_COMMAND_BYTES`";
        COMMAND_ABOVE_MAXIMUM = "the command exceeds the `MAX_COMMAND_BYTES` of its state machine once it is \
            encoded. A `Vec<u8>` takes up to twice its length, so use `devts::Bytes` or `serde_bytes`. \
            Otherwise split the command";
    }
    Malformed {
        RESERVED_KEY = "the key must not start with a NUL character";
        UNENCODABLE_COMMAND = "the command cannot be encoded: see the node's log";
    }
    Undone {
        UNDONE = "a restore or a recovery has undone the command with this index: read the state again from \
            the start";
        RESTORING = "the store is being restored, and gets another id";
    }
    WrongNode {
        // A remote client turns to another node after these two.
        STOPPING = "the store's node is stopping";
        UNKNOWN_QUERY = "the state machine does not know this query";

        OTHER_MACHINE = "the store does not run this state machine";
        NON_VOTER = "this node is a non-voter, and must not lead";
        SPARE = "this node is a spare, so choose one of the voters to lead";
        DRAINING = "this node is about to stop";
        NEWER_LEASE = "the lease was written by a newer version of devts: upgrade this node";
        NEWER_RUNS = "the runs of this schedule were recorded by a newer version of devts: upgrade this node";
    }
    ReplicaFault {
        UNSTORABLE_STATE = "the state cannot be stored: see the node's log";
        SPLIT = "the replicas differ and no majority agrees, so the store refuses calls until it is restored: \
            see `devts store status`";
        // A remote client turns to another node after this one.
        STORE_DOWN = "the store is down on this node, because it cannot apply a command: see the node's log";
        FAILED_SNAPSHOT = "the state machine cannot take a snapshot: see the node's log";
        MISSING_FILES = "the files of the state machine are missing or outdated, and no other node has \
            replaced them: check their path, or restore a backup";
        FILES_AHEAD = "not sending the files of the state machine, because they are ahead of its Raft log: \
            the store's directory was put back from an older copy, or the node crashed while it installed a \
            snapshot. Start the other nodes. If they are lost, import the files into a new store";
    }
}

/// Returns the error whose message starts `message`.
pub(crate) fn at_start_of(message: &str) -> Option<StoreError> {
    let starts = |text: &str| message.strip_prefix(text).is_some_and(|rest| rest.starts_with("; "));
    KINDS.iter().find(|(text, _)| starts(text)).map(|(text, _)| StoreError::Invalid { text })
}

impl StoreError {
    /// Returns the cause of an [`Invalid`](StoreError::Invalid) that a store has returned, or `None` for any
    /// other error.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts_store::{InvalidKind, StoreError};
    ///
    /// fn http_status(error: &StoreError) -> u16 {
    ///     match error.invalid_kind() {
    ///         Some(InvalidKind::TooLarge) => 413,
    ///         Some(InvalidKind::Malformed) => 400,
    ///         _ => 503,
    ///     }
    /// }
    /// ```
    pub fn invalid_kind(&self) -> Option<InvalidKind> {
        let StoreError::Invalid { text } = self else { return None };
        KINDS.iter().find(|(known, _)| known == text).map(|(_, kind)| *kind)
    }
}
