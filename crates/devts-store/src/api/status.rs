//! The methods of `StoreHandle` that report the condition of the store without contacting a peer.

use super::handle::StoreHandle;
use crate::error::StoreError;
use crate::machine::Machine;
use crate::status::Status;
use crate::status::voter::Voter;

/// # Status
impl<M: Machine> StoreHandle<M> {
    /// Returns the status of this node. It needs no quorum and waits for no peer, unlike
    /// [`status`](crate::status()), which queries all nodes.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// let status = store.local_status().await?;
    /// println!("applied index {} in term {}", status.applied, status.term);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`StoreError::Busy`] if the node runs no turn before the [timeout](StoreHandle::within).
    /// - [`StoreError::Stopped`] if the node has stopped.
    /// - [`StoreError::InTurn`] if it is called within a turn of this node.
    pub async fn local_status(&self) -> Result<Status, StoreError> {
        self.client.local_status().await
    }

    /// Returns the voters in this node's Raft log, including those that are down. It waits for no peer.
    ///
    /// The list is empty until the node has joined a store, and can be outdated while the node is cut off.
    /// While a vote is moving, it has the previous voters. Right after a start, peers count as down until
    /// they have introduced themselves.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// for voter in store.voters().await? {
    ///     let condition = if voter.member.is_some() { "up" } else { "down" };
    ///     println!("{:016x} at {:?} is {condition}", voter.disk, voter.address);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::local_status`].
    pub async fn voters(&self) -> Result<Vec<Voter>, StoreError> {
        self.client.voters().await
    }
}
