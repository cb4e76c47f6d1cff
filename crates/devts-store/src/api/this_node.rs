//! The methods of `StoreHandle` that concern its own node, and contact no other.

use super::handle::StoreHandle;
use super::node::Store;
use crate::error::StoreError;
use crate::machine::Machine;
use devts::NodeHandle;
use std::time::Duration;

/// # The store and this node
impl<M: Machine> StoreHandle<M> {
    /// Returns the underlying node handle, which can list the members and stop the node.
    pub fn node(&self) -> &NodeHandle<Store<M>> {
        &self.node
    }

    /// Returns the time of the store: the [`At::time`](crate::At::time) that a command would get if
    /// this node issued it now.
    ///
    /// Compare deadlines in a state machine with this time, because the wall clock of this node may be wrong.
    /// The call contacts no other node.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use devts_store::StoreHandle;
    /// # async fn example(store: StoreHandle, due: std::time::Duration) -> devts::Result {
    /// let remaining = due.saturating_sub(store.time().await?);
    /// store.node().sleep(remaining).await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`StoreError::Stopped`] and [`StoreError::InTurn`], as for [`StoreHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn time(&self) -> Result<Duration, StoreError> {
        self.client.time().await
    }

    /// Returns a number that identifies the store and its history. It is never 0.
    ///
    /// It is the same on all nodes, also after they have been replaced one by one. It changes when the store
    /// is restored, recovered or created again, so [log indexes](crate::At::index) belong to one
    /// history only if their ids are equal. The call contacts no other node.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read_local`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn id(&self) -> Result<u64, StoreError> {
        self.client.store_id().await
    }

    /// Returns a number that identifies this node's replica, as in [`Leader::disk`](crate::Leader::disk) and
    /// [`Voter::disk`](crate::Voter::disk).
    ///
    /// Unlike the node id, it survives restarts, because it belongs to the store's directory. It changes when
    /// that directory is lost, and when the store is restored or recovered. The call contacts no other node.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read_local`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn disk_id(&self) -> Result<u64, StoreError> {
        self.client.disk_id().await
    }

    /// Lets this node create an empty store, and the cluster if necessary, as if it had joined with
    /// [`bootstrap(true)`](devts::Builder::bootstrap). This has no effect on a store that is running.
    ///
    /// The permission ends once the node belongs to a store that has had a leader, and when the node stops.
    ///
    /// # Errors
    ///
    /// [`StoreError::Stopped`] and [`StoreError::InTurn`], as for [`StoreHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may or may not take effect.
    pub async fn allow_bootstrap(&self) -> Result<(), StoreError> {
        Ok(self.node.with(|store, cx| store.server().allow_bootstrap(cx)).await?)
    }
}
