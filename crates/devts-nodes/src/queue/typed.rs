//! `Queue`: one named queue with its type of job. It only erases that type and delegates.

use super::limits::QUEUE_JOBS;
use super::machine::Queues;
use super::push::Push;
use super::report::QueueStats;
use super::worker::policy::Policy;
use crate::store::{StoreError, StoreHandle};
use devts::toolkit::to_cbor;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

/// A queue of jobs of type `T`. Created by [`QueuesHandle::queue`](super::QueuesHandle::queue), and cheap to
/// clone.
///
/// Its settings are not stored. They apply to the pushes and workers of this value and its clones.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn resize(path: String) -> std::io::Result<()> { Ok(()) }
/// # async fn example(queues: devts_nodes::queue::QueuesHandle) -> devts::Result {
/// let images = queues.queue::<String>("images").max_attempts(5).timeout(Duration::from_secs(60));
/// images.workers(2, async |path| resize(path).await);
/// images.push("uploads/7.png".into()).await?;
/// # Ok(()) }
/// ```
///
/// # Changing the type
///
/// Jobs are stored as CBOR with named fields, and outlive the binary that pushed them. Give a new field
/// `#[serde(default)]`. A worker leaves a job that it cannot decode, such as a new variant, to other workers.
/// As usual with serde, it ignores unknown fields unless the type has `#[serde(deny_unknown_fields)]`.
pub struct Queue<T> {
    pub(super) store: StoreHandle<Queues>,
    pub(super) name: String,
    capacity: u64,
    pub(super) policy: Policy,
    job: PhantomData<fn(T) -> T>,
}

impl<T> Queue<T> {
    pub(super) fn new(store: StoreHandle<Queues>, name: String) -> Queue<T> {
        Queue { store, name, capacity: QUEUE_JOBS, policy: Policy::default(), job: PhantomData }
    }

    /// Sets the number of jobs, including dead letters, at which a push fails. Default: 100 000.
    ///
    /// The [limits in bytes](super#limits) apply as well.
    #[must_use]
    pub fn capacity(mut self, jobs: u64) -> Queue<T> {
        self.capacity = jobs;
        self
    }

    /// Returns the depth, age and failures of this queue. The read is linearizable.
    ///
    /// ```no_run
    /// # async fn example(mails: devts_nodes::queue::Queue<String>) -> devts::Result {
    /// println!("{} mails are on their way", mails.stats().await?.unfinished());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn stats(&self) -> Result<QueueStats, StoreError> {
        stats_of(&self.store, self.name.clone()).await
    }
}

fn stats_of(store: &StoreHandle<Queues>, name: String) -> BoxFuture<'_, Result<QueueStats, StoreError>> {
    Box::pin(async move {
        let time = store.time().await?;
        store.read(move |queues| queues.stats_of(&name, time)).await
    })
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Queue<T> {
    /// Adds a job. Awaiting the result returns once the job is durable on a quorum.
    ///
    /// Use [`Push::delay`] to run it later, and [`Push::dedup_key`] to avoid queueing the same work twice.
    ///
    /// ```no_run
    /// # async fn example(mails: devts_nodes::queue::Queue<String>) -> devts::Result {
    /// let pushed = mails.push("ada@example.com".into()).await?;
    /// println!("queued as job {}", pushed.id);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with a [`QueueError`](super::QueueError) if a limit is reached, if the job cannot be encoded, or
    /// if the store has no quorum for 10 s. The job is then not in the queue, unless
    /// [`may_be_queued`](super::QueueError::may_be_queued) returns `true`.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job is queued at most once, possibly later.
    pub fn push(&self, job: T) -> Push {
        Push {
            store: self.store.clone(),
            queue: self.name.clone(),
            capacity: self.capacity,
            payload: to_cbor(&job),
            key: None,
            delay: Duration::ZERO,
        }
    }
}

impl<T> Clone for Queue<T> {
    fn clone(&self) -> Queue<T> {
        Queue { store: self.store.clone(), name: self.name.clone(), ..*self }
    }
}

impl<T> fmt::Debug for Queue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("name", &self.name).finish_non_exhaustive()
    }
}
