//! The methods of `Queue` that configure attempts and start workers.

use super::typed::Queue;
use super::worker::Workers;
use super::worker::handler::{Attempt, Handler};
use super::worker::policy::Backoff;
use crate::attempt::MAX_DURATION;
use devts::codecs::Codec;
use devts::process::Outcome;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

impl<T> Queue<T> {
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
    /// handler that hangs keeps its job, which shows in [`running_age`](super::QueueStats::running_age).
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
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Queue<T> {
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

    /// Like [`Queue::workers`], for a handler that also needs an idempotency key or the number of the attempt.
    ///
    /// ```no_run
    /// # async fn charge(cents: u64, idempotency_key: String) -> std::io::Result<()> { Ok(()) }
    /// # fn example(payments: devts_nodes::queue::Queue<u64>) {
    /// payments.workers_with(4, async |cents, attempt| {
    ///     charge(cents, attempt.idempotency_key.to_string()).await
    /// });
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
