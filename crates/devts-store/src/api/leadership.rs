//! The methods of `StoreHandle` that report and move the leadership.

use super::handle::StoreHandle;
use crate::error::StoreError;
use crate::machine::Machine;
use crate::status::leader::{KnownLeader, Leader};
use devts::Feed;
use devts::toolkit::extension;

/// # Leadership
impl<M: Machine> StoreHandle<M> {
    /// Returns the leader as this node knows it, or `None` during an election and without a quorum.
    ///
    /// The call neither waits nor contacts another node. **The result is advisory:** after a pause or a
    /// partition, two nodes can briefly both report that they lead. Work that only one node may do
    /// therefore needs a fencing token, such as the [index](crate::At::index) of a command with which the new
    /// leader takes over, or a [lease](StoreHandle::lease).
    ///
    /// # Examples
    ///
    /// Each node has published its URL with [`Builder::info`](devts::Builder::info):
    ///
    /// ```no_run
    /// # fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// match store.leader() {
    ///     Some(leader) if leader.is_local => println!("serving"),
    ///     Some(leader) => println!("redirecting to {}", leader.member.info::<String>()?),
    ///     None => println!("retry in a moment"),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn leader(&self) -> Option<Leader> {
        extension::<KnownLeader>(self.node()).get()
    }

    /// Streams the value of [`StoreHandle::leader`]: the current one, and then each change.
    ///
    /// A subscriber that is 16 changes behind gets [`Lagged`](devts::FeedItem::Lagged) in place of the oldest
    /// ones. When the node stops, the stream reports that there is no leader, and ends.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) {
    /// use devts::FeedItem;
    ///
    /// let mut leaders = store.watch_leader();
    /// while let Some(change) = leaders.next().await {
    ///     if let FeedItem::Item(Some(leader)) = change {
    ///         println!("{} leads in term {}", leader.member.address, leader.term);
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch_leader(&self) -> Feed<Option<Leader>> {
        extension::<KnownLeader>(self.node()).subscribe()
    }

    /// Makes this node the leader, and returns once it leads. It must be a voter.
    ///
    /// The leader stops appending until this node has caught up, and this node then starts an election at
    /// once. The calls of all nodes wait for that instead of failing. If this node is too slow or fails, the
    /// leader resumes after a second, or up to three with slow disks or `Profile::Wan`.
    ///
    /// The leadership is not pinned, so a later election can choose any voter.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// store.take_leadership().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`StoreError::Invalid`] if this node is not a voter, or is about to stop.
    /// - [`StoreError::Busy`] if it could not catch up with the leader before the timeout.
    /// - The errors of [`StoreHandle::get`]. If the timeout expires during the election, the node may still
    ///   win it.
    ///
    /// # Cancel safety
    ///
    /// A move that has started completes even if the future is dropped.
    ///
    /// # Keeping the leader in one zone
    ///
    /// Spawn this on every instance. It also undoes `devts store lead`. The zone needs a voter, which every
    /// zone has unless there are more zones than voters.
    ///
    /// ```no_run
    /// use devts_store::{Machine, StoreError, StoreHandle};
    /// use std::time::Duration;
    ///
    /// async fn keep_leader_in<M: Machine>(zone: &str, store: StoreHandle<M>) {
    ///     while store.node().zone() == Some(zone) {
    ///         if store.leader().is_some_and(|leader| leader.zone.as_deref() != Some(zone)) {
    ///             match store.take_leadership().await {
    ///                 Ok(()) | Err(StoreError::Invalid { .. }) => {} // a spare cannot lead
    ///                 Err(error) => eprintln!("cannot take the leadership: {error}"),
    ///             }
    ///         }
    ///         store.node().sleep(Duration::from_secs(1)).await;
    ///     }
    /// }
    /// ```
    pub async fn take_leadership(&self) -> Result<(), StoreError> {
        self.client.take_leadership().await
    }
}
