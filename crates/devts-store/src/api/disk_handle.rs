//! The methods that a `StoreHandle` has for a disk machine.

use super::handle::StoreHandle;
use crate::disk_machine::DiskMachine;
use crate::disk_machine::on_disk::OnDisk;
use crate::error::StoreError;

/// # Reading a storage engine
impl<D: DiskMachine> StoreHandle<OnDisk<D>> {
    /// Waits until this node's machine has applied every command that completed, on any node, before this
    /// call started.
    ///
    /// A read transaction that starts afterwards is linearizable. It runs on your own connection to the
    /// engine, concurrently with further commands. Without a barrier, a read may be stale. Before the first
    /// one has succeeded, the engine may even be empty.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use devts_store::{DiskMachine, OnDisk, StoreHandle};
    /// # fn count_rows() -> u64 { 0 }
    /// # async fn example(db: StoreHandle<OnDisk<impl DiskMachine>>) -> devts::Result {
    /// db.barrier().await?;
    /// let rows = devts::toolkit::unblock_disk(db.node(), count_rows).await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::get`], and:
    ///
    /// - [`StoreError::Busy`] if the machine did not catch up before the timeout.
    /// - [`StoreError::Invalid`] if its files are missing, and no other node has replaced them.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn barrier(&self) -> Result<(), StoreError> {
        self.client.barrier().await
    }

    /// Waits until this node's machine has applied a command whose [index](crate::At::index) is above
    /// `index`, and returns the index of its last command.
    ///
    /// For a feed of changes, let `apply` record each change under its index, and read those records whenever
    /// this returns. Indexes are the same on all nodes with the same [`id`](StoreHandle::id), so a reader can
    /// resume on any of them. The call contacts no other node, and has no timeout.
    ///
    /// A task that waits costs the node nothing until its command is applied. To be woken only by the
    /// commands that change certain keys, use [`subscribe`](StoreHandle::subscribe).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use devts_store::{DiskMachine, InvalidKind, OnDisk, StoreHandle};
    /// # fn publish_changes(_: std::ops::RangeInclusive<u64>) {}
    /// # fn publish_reset() {}
    /// # async fn example(db: StoreHandle<OnDisk<impl DiskMachine>>) -> devts::Result {
    /// let mut seen = 0;
    /// loop {
    ///     match db.applied_after(seen).await {
    ///         Ok(last) => {
    ///             publish_changes(seen + 1..=last);
    ///             seen = last;
    ///         }
    ///         // Some of what was published may have been undone.
    ///         Err(error) if error.invalid_kind() == Some(InvalidKind::Undone) => {
    ///             publish_reset();
    ///             seen = 0;
    ///         }
    ///         Err(error) => return Err(error.into()),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`StoreError::Invalid`] if a restore or a recovery has undone the command with this index, however
    ///   long ago, or replaces the store during the call. An index of an unrelated store is not recognized,
    ///   so a reader that persists its index should also persist the [`id`](StoreHandle::id).
    /// - [`StoreError::NoMajority`] if another store has superseded this one.
    /// - [`StoreError::Stopped`] and [`StoreError::InTurn`], as for [`StoreHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn applied_after(&self, index: u64) -> Result<u64, StoreError> {
        self.client.applied_after(index)?.await
    }
}
