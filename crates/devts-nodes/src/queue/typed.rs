//! `Queue`: one named queue with its type of job. It only erases that type and delegates.

use super::limits::QUEUE_JOBS;
use super::machine::Queues;
use super::push::Push;
use super::report::QueueStats;
use super::worker::Workers;
use super::worker::handler::{Attempt, Handler};
use super::worker::policy::{Backoff, Policy};
use crate::attempt::MAX_DURATION;
use crate::store::{StoreError, StoreHandle};
use devts::codecs::Codec;
use devts::process::Outcome;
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
    store: StoreHandle<Queues>,
    name: String,
    capacity: u64,
    policy: Policy,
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

    /// Sets the number of failed attempts after which a job becomes a dead letter. Default: 20, which takes
    /// about six hours with the default backoff.
    ///
    /// A job always gets one attempt. A value of 1 does not mean at most once, because a job whose worker
    /// crashes still runs again.
    #[must_use]
    pub fn max_attempts(mut self, attempts: u32) -> Queue<T> {
        self.policy.max_attempts = attempts;
        self
    }

    /// Sets the delay before the first retry, which doubles for each further retry up to `max`. Jitter
    /// shortens each delay by up to half. Default: 1 s and 1 hour.
    #[must_use]
    pub fn backoff(mut self, first: Duration, max: Duration) -> Queue<T> {
        self.policy.backoff = Backoff { first, max };
        self
    }

    /// Limits the duration of each attempt. Default: no limit.
    ///
    /// An attempt that exceeds the limit is dropped at its next `.await`, and has failed. Without a limit, a
    /// handler that hangs keeps its job, which shows in [`QueueStats::running_age`].
    #[must_use]
    pub fn timeout(mut self, limit: Duration) -> Queue<T> {
        self.policy.limits.timeout = Some(limit.min(MAX_DURATION));
        self
    }

    /// Sets how long running jobs may take after the stop signal. Default: 20 s.
    ///
    /// After that a job is dropped at its next `.await` and returns to the queue, without using up an
    /// attempt. Other instances that stop at the same time stay up meanwhile, so that the store keeps its
    /// quorum.
    #[must_use]
    pub fn grace_period(mut self, grace: Duration) -> Queue<T> {
        self.policy.limits.grace = grace.min(MAX_DURATION);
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

    /// Runs the jobs of this queue on this instance, up to `concurrency` at a time, until the node stops.
    ///
    /// `concurrency` is limited to 1024. The handler is cloned for each job, so it can capture state with
    /// `async move`. It returns `()`, or a `Result` whose error converts to `Box<dyn Error + Send + Sync>`. A
    /// job that returns an error or panics is retried.
    ///
    /// ```no_run
    /// # #[derive(Clone)] struct Mailer;
    /// # impl Mailer { async fn send(&self, to: &str) -> std::io::Result<()> { Ok(()) } }
    /// # fn example(mails: devts_nodes::queue::Queue<String>, mailer: Mailer) {
    /// mails.workers(4, async move |to| {
    ///     mailer.send(&to).await?;
    ///     devts::Result::Ok(()) // names the error type for `?`
    /// });
    /// # }
    /// ```
    ///
    /// A handler must not block its thread. If all threads of the runtime are blocked for 10 s, the worker
    /// loses its claims, and its jobs also run elsewhere.
    ///
    /// # Cancel safety
    ///
    /// The handler must tolerate being dropped at any `.await`. That happens when its
    /// [timeout](Queue::timeout) or the [grace period](Queue::grace_period) expires, and when the node fails.
    pub fn workers<F, W>(&self, concurrency: usize, handler: F) -> Workers
    where
        F: FnOnce(T) -> W + Clone + Send + 'static,
        W: Future<Output: Outcome> + Send + 'static,
    {
        self.workers_with(concurrency, move |job, _| handler(job))
    }

    /// Like [`Queue::workers`], for a handler that also needs the job's id or the number of the attempt.
    ///
    /// ```no_run
    /// # async fn charge(cents: u64, idempotency_key: String) -> std::io::Result<()> { Ok(()) }
    /// # fn example(payments: devts_nodes::queue::Queue<u64>) {
    /// payments.workers_with(4, async |cents, attempt| charge(cents, attempt.id.to_string()).await);
    /// # }
    /// ```
    pub fn workers_with<F, W>(&self, concurrency: usize, handler: F) -> Workers
    where
        F: FnOnce(T, Attempt) -> W + Clone + Send + 'static,
        W: Future<Output: Outcome> + Send + 'static,
    {
        let handler: Handler = Box::new(move |payload, attempt| {
            let handler = handler.clone();
            Box::pin(async move {
                let job = Codec::Cbor.decode(&payload)?;
                Ok(handler(job, attempt).await.into_result())
            })
        });
        Workers::spawn(&self.store, &self.name, self.policy, concurrency, handler)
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
