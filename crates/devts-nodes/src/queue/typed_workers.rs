//! The methods of `Queue` that configure attempts and start workers.

use super::limits::CONCURRENCY;
use super::typed::Queue;
use super::worker::Workers;
use super::worker::handler::{Attempt, Handler};
use super::worker::policy::Backoff;
use super::worker::threads::Threads;
use devts::process::Outcome;
use devts_store::__private::attempt::MAX_DURATION;
use devts_store::__private::decode_without_loss;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

impl<T> Queue<T> {
    /// Sets the number of failed attempts after which a job becomes a dead letter.
    ///
    /// By default, a job is retried until its [delays](Queue::backoff) add up to three weeks, and gets at
    /// least 20 attempts. With the default backoff, 5 attempts take about 10 s, 12 take half an hour, and
    /// each further one adds 45 minutes.
    ///
    /// A job always gets one attempt. A value of 1 does not mean at most once, because a job whose worker
    /// crashes still runs again.
    #[must_use]
    pub fn max_attempts(mut self, attempts: u32) -> Queue<T> {
        self.policy.max_attempts = Some(attempts);
        self
    }

    /// Sets the delay before the first retry, which doubles for each further retry up to `max`. Jitter
    /// shortens each delay by up to half. Default: 1 s and 1 hour.
    ///
    /// `max` is therefore how long a job can still wait after an outage has ended. Without
    /// [`max_attempts`](Queue::max_attempts), a `max` below 5 minutes applies only to the first 20 attempts.
    /// The delay then grows to 5 minutes, so that a job that always fails does not cause load for weeks.
    #[must_use]
    pub fn backoff(mut self, first: Duration, max: Duration) -> Queue<T> {
        self.policy.backoff = Backoff { first, max };
        self
    }

    /// Limits the duration of each attempt. Default: no limit.
    ///
    /// An attempt that exceeds the limit is dropped at its next `.await`, and has failed. Without a limit, a
    /// handler that hangs keeps its job. That is logged, and shows in
    /// [`running_age`](super::QueueStats::running_age).
    ///
    /// The warning comes when an attempt has taken 10 times as long as the longest of the worker's last 100
    /// completed jobs, and at least a minute. Until 5 jobs have completed, the minimum is the limit, or
    /// 10 minutes without one. With a limit, the warning always comes between 10 % and 80 % of that limit.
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
    /// job that returns an error or panics is retried, unless the error is a [`Retry`](super::Retry) that
    /// says otherwise.
    ///
    /// A slot is empty for about one Raft commit between two jobs. If your jobs take only milliseconds, raise
    /// `concurrency` to make up for that.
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
    /// Use [`Queue::blocking_workers`] for synchronous code. An async handler that blocks its thread stalls
    /// the instance, which can then lose its claims. It is logged after one second.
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

    /// Like [`Queue::workers`], for a handler that also needs an idempotency key or the number of the
    /// attempt.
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
        self.spawn_workers(concurrency, Arc::default(), handler)
    }

    /// Like [`Queue::workers`], for synchronous code that computes for a long time or does blocking I/O.
    ///
    /// Each call runs on the runtime's pool for blocking work, so the instance keeps serving requests and
    /// renewing its claims. At most `concurrency` calls run at a time.
    ///
    /// ```no_run
    /// # fn example(exports: devts_nodes::queue::Queue<String>) {
    /// exports.blocking_workers(2, |path| std::fs::copy(&path, format!("{path}.bak")));
    /// # }
    /// ```
    ///
    /// # Timeouts, stops and panics
    ///
    /// A call cannot be interrupted. When the [timeout](Queue::timeout) or the
    /// [grace period](Queue::grace_period) expires, the attempt ends as it does for an async handler, but the
    /// call continues and its result is discarded. It counts towards `concurrency` until it returns, and can
    /// overlap with the next attempt of its job. A panic fails the attempt.
    ///
    /// Such a call does not count towards [`Queue::cluster_concurrency`]. Once such calls occupy half of the
    /// threads, a retry of a job whose earlier call is still running fails without a call, so that other jobs
    /// keep running.
    ///
    /// After `main` has returned, tokio waits for the calls that are still running. A SIGKILL then does no
    /// harm, because their jobs are already back in the queue.
    pub fn blocking_workers<F, O>(&self, concurrency: usize, handler: F) -> Workers
    where
        F: FnOnce(T) -> O + Clone + Send + 'static,
        O: Outcome,
    {
        self.blocking_workers_with(concurrency, move |job, _| handler(job))
    }

    /// Like [`Queue::blocking_workers`], for a handler that also needs its [`Attempt`].
    ///
    /// ```no_run
    /// # fn example(reports: devts_nodes::queue::Queue<String>) {
    /// reports.blocking_workers_with(2, |text, attempt| {
    ///     std::fs::write(format!("reports/{}.txt", attempt.idempotency_key), text)
    /// });
    /// # }
    /// ```
    pub fn blocking_workers_with<F, O>(&self, concurrency: usize, handler: F) -> Workers
    where
        F: FnOnce(T, Attempt) -> O + Clone + Send + 'static,
        O: Outcome,
    {
        let threads = Arc::<Threads>::default();
        let store = self.store.clone();
        self.spawn_workers(concurrency, threads.clone(), move |job, attempt: Attempt| {
            let call = Box::new(move || handler(job, attempt).into_result());
            threads.call(store, concurrency.min(CONCURRENCY), attempt.id, call)
        })
    }

    fn spawn_workers<F, W>(&self, concurrency: usize, threads: Arc<Threads>, handler: F) -> Workers
    where
        F: FnOnce(T, Attempt) -> W + Clone + Send + 'static,
        W: Future<Output: Outcome> + Send + 'static,
    {
        let handler: Handler = Box::new(move |payload, attempt| {
            let handler = handler.clone();
            Box::pin(async move {
                let job = decode_without_loss(&payload)?;
                Ok(handler(job, attempt).await.into_result())
            })
        });
        Workers::spawn(&self.store, &self.name, self.policy, concurrency, handler, threads)
    }
}
