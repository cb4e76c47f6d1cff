//! `Queue`: one named queue with its type of job. It only erases that type and delegates.

use super::machine::Queues;
use super::push::bulk::PushAll;
use super::push::fingerprint;
use super::push::single::Push;
use super::push::target::{Access, Target};
use super::report::QueueStats;
use super::worker::policy::Policy;
use devts::toolkit::to_cbor;
use devts_store::{StoreError, StoreHandle};
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

/// A queue of jobs of type `T`. Created by [`QueuesHandle::queue`](super::QueuesHandle::queue), and cheap to
/// clone.
///
/// Its settings apply to the pushes and workers of this value and its clones.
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
/// The same applies to a job with a field that the worker's type does not have, unless that field is `None`.
///
/// To remove a field while jobs may still have it, keep accepting it:
///
/// ```
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Mail {
///     to: String,
///     #[serde(default, skip_serializing)]
///     fax: serde::de::IgnoredAny,
/// }
/// ```
///
/// serde hides the fields inside `flatten`, and inside enums with `tag` or `untagged`, so a worker cannot
/// tell that it drops one of those. Give such an enum `#[serde(deny_unknown_fields)]`.
pub struct Queue<T> {
    pub(super) store: StoreHandle<Queues>,
    pub(super) name: String,
    pub(super) policy: Policy,
    job: PhantomData<fn(T) -> T>,
}

impl<T> Queue<T> {
    pub(super) fn new(store: StoreHandle<Queues>, name: String) -> Queue<T> {
        Queue { store, name, policy: Policy::default(), job: PhantomData }
    }

    /// Sets the number of unfinished jobs at which a push fails. Default: 100 000.
    ///
    /// A queue is also full at 64 MiB. Beyond 100 000 jobs, this call raises that limit to 768 bytes per job,
    /// which allows for jobs that encode to 240 bytes on average. See [`Queue::capacity_bytes`].
    ///
    /// Within the default 64 MiB, 100 000 jobs fit only if they have about 150 bytes each. A queue logs a
    /// warning from 80 % of its capacity on.
    ///
    /// Once a queue makes use of a raised capacity, that capacity also applies to pushes without a setting,
    /// on all instances, until the queue is empty.
    #[must_use]
    pub fn capacity(mut self, jobs: u64) -> Queue<T> {
        self.policy.queue.jobs = Some(jobs);
        self
    }

    /// Sets the [size](super#limits) of the unfinished jobs at which a push fails, up to 768 MiB. By default
    /// it follows from the [capacity](Queue::capacity).
    ///
    /// Every instance keeps all jobs in memory, several times over.
    #[must_use]
    pub fn capacity_bytes(mut self, bytes: u64) -> Queue<T> {
        self.policy.queue.bytes = Some(bytes);
        self
    }

    /// Sets how many dead letters the workers keep. Default: the [capacity](Queue::capacity), and at least
    /// 100 000.
    ///
    /// Beyond that number, or beyond the queue's [limit in bytes](Queue::capacity_bytes), the oldest are
    /// removed within seconds. That is logged, and counted in [`QueueStats::dead_removed`].
    #[must_use]
    pub fn dead_capacity(mut self, jobs: u64) -> Queue<T> {
        self.policy.queue.dead_jobs = Some(jobs);
        self
    }

    /// Sets how long the workers keep a dead letter. Default: 180 days.
    #[must_use]
    pub fn dead_retention(mut self, retention: Duration) -> Queue<T> {
        self.policy.queue.dead_retention = retention;
        self
    }

    /// Limits the number of this queue's jobs that run at the same time on all instances together.
    ///
    /// Set it on every instance, before you start the workers. A job whose worker is cut off stops counting
    /// when its claim expires, although it may still be running.
    ///
    /// ```no_run
    /// # fn example(queues: devts_nodes::queue::QueuesHandle) {
    /// // The provider allows five connections, however many instances there are.
    /// queues.queue::<String>("sms").cluster_concurrency(5).workers(5, async |to| println!("texting {to}"));
    /// # }
    /// ```
    #[must_use]
    pub fn cluster_concurrency(mut self, jobs: u64) -> Queue<T> {
        self.policy.queue.run_limits.per_queue = Some(jobs);
        self
    }

    /// Like [`Queue::cluster_concurrency`], for the jobs that have the same [key](Push::concurrency_key).
    ///
    /// Jobs with other keys, or without one, overtake those that wait for their key.
    #[must_use]
    pub fn concurrency_per_key(mut self, jobs: u64) -> Queue<T> {
        self.policy.queue.run_limits.per_lane = Some(jobs);
        self
    }

    fn target(&self) -> Target
    where
        T: Serialize + DeserializeOwned,
    {
        let access = Access::Local(self.store.clone());
        Target {
            access,
            queue: self.name.clone(),
            capacity: self.policy.queue.capacity(),
            fingerprint: fingerprint::of::<T>,
        }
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
    /// In the handler of a job of another queue, a push waits up to 10 s for capacity.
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
        Push::new(self.target(), to_cbor(&job))
    }

    /// Adds many jobs in order, and waits for capacity as the workers drain the queue.
    ///
    /// The iterator is consumed in batches. The push leaves part of the capacity free for other pushes:
    ///
    /// - It fills 75 % while jobs are running, postponed or being retried, and otherwise 90 %.
    /// - If its jobs share a [concurrency key](PushAll::concurrency_key) that has few waiting jobs, it can go
    ///   on up to 95 %, so that one tenant's import does not hold up another's.
    /// - Until a queue has run its first job, jobs without a delay or a concurrency key can fill all of it.
    ///
    /// **In the handler of a job, a retry does not repeat the jobs that earlier attempts have pushed**, even
    /// if those have completed. They are recognized by their content or their [key](PushAll::dedup_key), so
    /// the order can change, and the handler can make any number of calls. After an error, the same call
    /// resumes too. The handler must await the push itself, not in a task that it spawns.
    ///
    /// The same holds when a dead letter is retried. The order of a map or a `HashSet` is not part of a job's
    /// content, but that of a `Vec` is. A plain [`push`](Queue::push) is not remembered, so a retry of the
    /// handler pushes that job again.
    ///
    /// A [postponement](super::Retry::after) is not a retry: the next run pushes all its jobs again, unless
    /// the last call for some queue was cancelled, or has failed for another reason than an invalid job.
    ///
    /// In those two cases the next run resumes like a retry, in all queues, which is logged. To push once and
    /// then wait for something, leave the waiting to a second job.
    ///
    /// ```no_run
    /// # async fn readers_of(issue: u32) -> std::io::Result<Vec<String>> { Ok(Vec::new()) }
    /// # use devts_nodes::queue::Queue;
    /// # fn example(newsletters: Queue<u32>, mails: Queue<(u32, String)>) {
    /// newsletters.workers(1, async move |issue| {
    ///     let readers = readers_of(issue).await?;
    ///     mails.push_all(readers.into_iter().map(|reader| (issue, reader))).await?;
    ///     devts::Result::Ok(())
    /// });
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Stops at the first job for which [`Queue::push`] would fail, except that a full queue is an error only
    /// after the [stall timeout](PushAll::stall_timeout). The error says how many jobs were pushed.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the jobs up to some point are queued, and the others are not.
    pub fn push_all<'a>(&self, jobs: impl IntoIterator<Item = T, IntoIter: Send + 'a>) -> PushAll<'a, T> {
        PushAll::new(self.target(), jobs.into_iter())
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
