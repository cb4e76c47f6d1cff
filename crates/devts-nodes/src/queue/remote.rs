//! `RemoteQueues`: pushes jobs, and inspects and repairs the queues, from a node of another kind.

use super::capacity::Capacity;
use super::machine::Queues;
use super::machine::command::Operation;
use super::machine::inspect::Query;
use super::push::bulk::PushAll;
use super::push::fingerprint;
use super::push::single::Push;
use super::push::target::{Access, Target};
use super::report::{DeadJob, JobId, QueueStats, Selection};
use devts::Result;
use devts::codecs::Codec;
use devts::toolkit::to_cbor;
use devts_store::{Machine, RemoteStore};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A client for operating the queues from a node that holds no replica, such as a guest.
///
/// Its methods work like those of [`QueuesHandle`](super::QueuesHandle).
///
/// ```no_run
/// use devts::Node;
/// use devts_nodes::queue::{Queues, RemoteQueues};
/// use devts_nodes::store::{RemoteStore, Store};
///
/// # async fn example(guest: devts::Cluster) -> devts::Result {
/// if let Some(node) = guest.find_node(|member| member.kind == <Store<Queues> as Node>::kind()) {
///     let queues = RemoteQueues::from(RemoteStore::new(&guest, node.id));
///     println!("{:?}", queues.stats().await?);
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// Calls fail with the [`StoreError`](devts_store::StoreError) of the [`RemoteStore`], or if the
/// response cannot be decoded. Pushes fail with a [`QueueError`](super::QueueError).
///
/// # Cancel safety
///
/// A cancelled push, retry or deletion may or may not take effect. Reads have no side effects.
#[derive(Clone, Debug)]
pub struct RemoteQueues {
    store: RemoteStore,
    capacity: Option<Capacity>,
}

impl From<RemoteStore> for RemoteQueues {
    fn from(store: RemoteStore) -> RemoteQueues {
        RemoteQueues { store, capacity: None }
    }
}

#[allow(clippy::missing_errors_doc, reason = "errors are documented on the type")]
impl RemoteQueues {
    /// Sets the [capacity](super::Queue::capacity) that the pushes of this client assume for their queue.
    #[must_use]
    pub fn capacity(mut self, jobs: u64) -> RemoteQueues {
        self.capacity = Some(Capacity::for_jobs(jobs));
        self
    }

    /// Adds a job to a queue, like [`Queue::push`](super::Queue::push).
    ///
    /// ```no_run
    /// # async fn example(queues: devts_nodes::queue::RemoteQueues) -> devts::Result {
    /// queues.push("index", &7_u64).dedup_key("article/7").await?;
    /// # Ok(()) }
    /// ```
    pub fn push<T: Serialize + DeserializeOwned>(&self, queue: &str, job: &T) -> Push {
        Push::new(self.target::<T>(queue), to_cbor(job))
    }

    /// Adds any number of jobs to a queue, like [`Queue::push_all`](super::Queue::push_all).
    pub fn push_all<'a, T: Serialize + DeserializeOwned>(
        &self,
        queue: &str,
        jobs: impl IntoIterator<Item = T, IntoIter: Send + 'a>,
    ) -> PushAll<'a, T> {
        PushAll::new(self.target::<T>(queue), jobs.into_iter())
    }

    fn target<T: Serialize + DeserializeOwned>(&self, queue: &str) -> Target {
        Target {
            access: Access::Remote(self.store.clone()),
            queue: queue.into(),
            capacity: self.capacity,
            fingerprint: fingerprint::of::<T>,
        }
    }

    /// Returns the depth, age and failures of all queues, sorted by name.
    pub async fn stats(&self) -> Result<Vec<QueueStats>> {
        self.query(Query::Stats).await
    }

    /// Returns up to 100 dead letters of a queue whose ids are greater than `after`.
    pub async fn dead_jobs(&self, queue: &str, after: Option<JobId>) -> Result<Vec<DeadJob>> {
        self.query(Query::DeadJobs { queue: queue.into(), after }).await
    }

    /// Makes dead letters ready again. Returns how many there were.
    pub async fn retry_dead(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64> {
        self.apply(Operation::RetryDead { queue: queue.into(), jobs: jobs.into() }).await
    }

    /// Deletes dead letters. Returns how many there were.
    pub async fn delete_dead(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64> {
        self.apply(Operation::DeleteDead { queue: queue.into(), jobs: jobs.into() }).await
    }

    /// Makes waiting jobs due now. Returns how many were selected.
    pub async fn retry_waiting(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64> {
        self.apply(Operation::RetryWaiting { queue: queue.into(), jobs: jobs.into() }).await
    }

    /// Deletes waiting jobs, whether ready or delayed. Returns how many there were.
    pub async fn delete_waiting(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64> {
        self.apply(Operation::DeleteWaiting { queue: queue.into(), jobs: jobs.into() }).await
    }

    async fn query<T: DeserializeOwned>(&self, query: Query) -> Result<T> {
        let response = self.store.query(Queues::NAME, to_cbor(&query)?.into()).await?;
        Ok(Codec::Cbor.decode(&response)?)
    }

    async fn apply(&self, operation: Operation) -> Result<u64> {
        let reply = self.store.apply(Queues::NAME, to_cbor(&operation)?.into()).await?;
        Ok(Codec::Cbor.decode(&reply)?)
    }
}
