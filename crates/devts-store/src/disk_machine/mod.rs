//! A state machine that keeps its state in its own files, and the blocking operations on it.
//!
//! The store keeps no copy of that state. Its map has the commands that the machine has not synced yet, in
//! the place where it has the commands that a `Machine` has not compacted yet. So checkpoints, snapshots and
//! backups carry those commands without knowing the difference. `server::disk_machine` drives the machine.

pub(crate) mod backlog;
mod batch;
pub(crate) mod engine;
pub(crate) mod erased;
pub(crate) mod image;
pub(crate) mod import;
pub(crate) mod on_disk;
pub(crate) mod position;
pub(crate) mod scan;
pub(crate) mod snapshot;
pub(crate) mod spool;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;
pub(crate) mod waiters;

use crate::machine::At;
use devts::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;
use snapshot::Snapshot;
use std::fmt;

/// A replicated state machine that keeps its state in a storage engine, such as SQLite or redb.
///
/// Open the engine, and pass it to [`Store::disk_machine`]. Write with [`StoreHandle::apply`]. To read, await
/// [`StoreHandle::barrier`], and then use your own connection to the engine. The
/// [manual](crate#the-manual) has a complete program. For a state that fits into memory, a [`Machine`] is
/// simpler.
///
/// **Read nothing from the engine before a first `barrier` has succeeded,** even where stale data is
/// acceptable. Joining does not wait for the data, so the files of a replaced instance are still empty then.
///
/// The methods run on a blocking thread, one at a time. A slow one delays later commands, but no heartbeats.
/// A leader whose machine hangs hands over to a peer that is well, once it is a minute behind or refuses
/// further commands.
///
/// # Positions
///
/// A *position* is a few opaque bytes that say which commands of which store the files contain. Store it in
/// the same transaction as the data. After a crash, the store applies exactly the commands that follow it.
///
/// # Errors
///
/// An error or a panic stops this node, which resumes at the same command after a restart. So return an error
/// only for a failure of this node, such as an I/O error. A command that is invalid would stop every node:
/// refuse it in its [`Reply`](DiskMachine::Reply) instead. If a bug does that anyway, the error says how to
/// skip the command with `DEVTS_SKIP`. It does not if file descriptors, memory or space have run out, so
/// pass on the operating system's error if your engine has it. Errors of [`sync`](DiskMachine::sync),
/// [`snapshot`](DiskMachine::snapshot) and [`snapshot_to_compare`](DiskMachine::snapshot_to_compare) have
/// other effects, as described there.
///
/// If `apply` or `install` fails with an [`io::Error`](std::io::Error) that means a
/// [full disk](devts::rt::is_full), the node keeps running and retries. Convert your engine's own error for
/// that, such as `SQLITE_FULL`, if the engine can continue after it. The node still stops if it is founding
/// a store at that time, or if the failed call has changed the position.
///
/// # Databases that are not imported
///
/// A new store starts from the files of one node. [`is_import`](DiskMachine::is_import) describes how
/// that node is chosen.
///
/// **A database that was not imported is saved.** Before a node replaces files that no command has touched,
/// it saves their snapshot as `replaced-import-*.backup` in the store's directory, and logs that. To use it
/// after all, run `devts restore --replace` with that file. Otherwise delete it. While the node cannot save
/// it, for example on a full disk, it keeps the files and does not join. Without `is_import`, files whose
/// `snapshot` fails before its first record count as new, unless the message contains an OS error such as
/// `(os error 5)`. The node logs a warning, and replaces them.
///
/// # Importing an earlier store
///
/// To import the files of an earlier store, first delete their position, and the store's directory on every
/// instance. Indexes then start over. Until its first command, the store counts as empty, so `devts restore`
/// replaces it without `--replace`, and saves it in the same way.
///
/// [`Machine`]: crate::Machine
/// [`Store::disk_machine`]: crate::Store::disk_machine
/// [`StoreHandle::apply`]: crate::StoreHandle::apply
/// [`StoreHandle::barrier`]: crate::StoreHandle::barrier
pub trait DiskMachine: Send + 'static {
    /// The name of the state machine, 1 to 200 bytes long. The store's nodes have the kind
    /// `raft-store/<NAME>`.
    const NAME: &'static str;
    /// How much of the Raft log each node keeps on disk for an absent follower. A follower that has missed
    /// more receives a snapshot. The default is 512 MiB.
    const LOG_BYTES: u64 = 512 << 20;
    /// The maximum size of an encoded command. The default is 1 MiB, and it can be raised to 8 MiB. See
    /// [`Machine::MAX_COMMAND_BYTES`](crate::Machine::MAX_COMMAND_BYTES).
    const MAX_COMMAND_BYTES: usize = 1 << 20;
    /// The input that changes the state. It is encoded as CBOR.
    ///
    /// Never change what a command does. Add a variant instead. Until all nodes know it, submitting it fails
    /// with [`NotYet`](crate::StoreError::NotYet). Its first use also waits for nodes that are down.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command. The caller's node computes it, so it need not be serializable.
    type Reply: fmt::Debug + Send + 'static;

    /// Returns the position of the last `apply` or `install` that the files contain, or `None` for new files.
    fn applied(&mut self) -> Result<Option<Vec<u8>>>;

    /// Applies the commands in order, and returns one reply for each.
    ///
    /// Store their effects and `position` atomically, even if the batch is empty. Readers must see the
    /// effects when this returns, but no fsync is needed.
    ///
    /// The effects may depend only on the state, the commands and their [`At`], which supplies the time and
    /// random numbers and [announces events](At::announce), but has no timers. Each node divides the commands
    /// into batches differently.
    fn apply(&mut self, batch: Vec<(Self::Command, At)>, position: &[u8]) -> Result<Vec<Self::Reply>>;

    /// Makes everything that has been applied durable.
    ///
    /// The store calls this after 10 s, 1 000 batches or 8 MiB of commands, and more often on a nearly full
    /// volume. It keeps the commands until then, and after a crash applies those that the files have lost.
    /// It also calls this at other moments, such as a start or a stop.
    ///
    /// An error stops the node even on a full disk, because a second fsync can succeed although the data is
    /// lost. Unless space, memory or file descriptors have run out, the node then also refuses to start with
    /// these files, and its error names the remedy.
    fn sync(&mut self) -> Result;

    /// Pins the current state, for a follower or a backup. Typically this starts a read transaction.
    ///
    /// The snapshot is read on other threads while the other methods continue, and must not show their
    /// effects. Several snapshots can exist at once. One whose receiver stalls is dropped within a minute.
    ///
    /// An error fails only the transfer or the backup, and a leader hands over after three errors within five
    /// minutes.
    ///
    /// A node whose files contain no command also reads a snapshot when it starts, to find out whether they
    /// are a database to import. If that fails after the first record, or with an
    /// [`io::Error`](std::io::Error) of the operating system other than `NotFound`, the node does not start.
    /// Any other failure can come from a table that does not exist yet. The files then count as empty, and
    /// **those of another node can replace them**.
    fn snapshot(&mut self) -> Result<Snapshot>;

    /// Replaces the whole state with the records of a snapshot, and stores `position`.
    ///
    /// This must be atomic and durable: readers, and the files after a crash, have either the old state or
    /// the new one. If the snapshot yields an error, keep the old state and return that error.
    ///
    /// Fsync a large state every few megabytes while you write it. One fsync of hundreds of megabytes delays
    /// every other fsync on that disk, including those of the store's journal.
    ///
    /// Backups consist of these records, so keep accepting those that earlier releases of your program wrote.
    /// A restore first tries its backup on one node, where an error only refuses the restore.
    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result;

    /// Pins the current state so that the replicas can compare it, and returns a tag for the encoding of its
    /// records. With `None`, **the replicas are not compared**, and may give different answers unnoticed.
    ///
    /// A replica that differs from a majority stops, and so does a store in which no majority agrees. Healthy
    /// replicas must therefore yield the same records after the same commands. Keys with their values
    /// qualify, and the pages of a file usually do not. Leave out the position. The order of the records is
    /// ignored, so each must include its table and its key.
    ///
    /// Only records with equal tags are compared. Change the tag whenever a release changes the records of an
    /// unchanged state, or its first instance would stop during a rolling upgrade.
    ///
    /// The store calls this about once a minute, and less often if reading the records takes more than 3 s.
    /// They are read like those of [`snapshot`](DiskMachine::snapshot). An error or a panic fails only this
    /// comparison.
    ///
    /// # Examples
    ///
    /// If `snapshot` yields such records already:
    ///
    /// ```
    /// # use devts::Result;
    /// # use devts_store::{DiskMachine, Snapshot};
    /// # trait Example: DiskMachine {
    /// fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
    ///     Ok(Some((1, self.snapshot()?)))
    /// }
    /// # }
    /// ```
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>>;

    /// Returns whether the files hold a database to import, rather than being new. The default is `false`.
    ///
    /// A node asks when it starts with files that contain no command. Go by the data and not by the position,
    /// which an interrupted first start can leave behind. An error keeps the node from starting.
    ///
    /// A store is founded from a declared import, whatever the other nodes' files hold. It compares several
    /// imports with [`snapshot_to_compare`](DiskMachine::snapshot_to_compare), or else with `snapshot`.
    /// Without a declaration, it compares all files that have records. While they differ, it does not start.
    /// `devts init --import` then chooses one instance's files. So does
    /// [`bootstrap(true)`](devts::Builder::bootstrap) on a node with a declared import.
    fn is_import(&mut self) -> Result<bool> {
        Ok(false)
    }

    /// Returns whether a command only removes data. The default is `false`.
    ///
    /// While the volumes of the store are nearly full, all other commands fail with
    /// [`StorageFull`](crate::StoreError::StorageFull). Applying such a command must need little space.
    fn makes_room(_command: &Self::Command) -> bool {
        false
    }

    /// Returns how many bytes the engine can add without growing its files. The default is 0.
    ///
    /// Implement it if the files do not shrink when data is removed. Otherwise a store whose volumes are
    /// nearly full keeps refusing commands after a deletion. Near the reserve, the store calls it after
    /// each batch, so it must be quick.
    fn reusable_bytes(&mut self) -> Result<u64> {
        Ok(0)
    }

    /// Encodes the reply to a command from [`RemoteStore::apply`](crate::RemoteStore::apply). By default,
    /// such a caller receives no bytes.
    fn encode_reply(_reply: Self::Reply) -> Vec<u8> {
        Vec::new()
    }
}
