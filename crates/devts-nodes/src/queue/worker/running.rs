//! Watches the attempts of a worker, and logs those that block their thread or take implausibly long.

use super::context::Context;
use crate::queue::report::JobId;
use devts_store::__private::attempt::watch::{CHECK_INTERVAL, Finding, History, Watch};
use devts_store::__private::sync::lock;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

/// When a job without a timeout is overdue, until enough jobs have completed to show what is usual.
const FIRST_GUESS: Duration = Duration::from_secs(600);

/// The attempts that run on a worker. A worker runs at most one attempt of each job.
#[derive(Default)]
pub(super) struct Running(Mutex<State>);

#[derive(Default)]
struct State {
    attempts: BTreeMap<JobId, Arc<Watch>>,
    history: History,
    /// Whether the worker has jobs, including those whose tasks have yet to start their attempts.
    is_busy: bool,
}

impl Running {
    pub(super) fn set_busy(&self, is_busy: bool) {
        self.state().is_busy = is_busy;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

/// An attempt that is watched until this value is dropped.
pub(super) struct Watched<'a> {
    context: &'a Context,
    job: JobId,
    watch: Arc<Watch>,
}

impl Watched<'_> {
    pub(super) fn start(context: &Context, job: JobId) -> Watched<'_> {
        let watch = Arc::new(Watch::start(context.node()));
        context.running.state().attempts.insert(job, watch.clone());
        Watched { context, job, watch }
    }

    pub(super) async fn measure<T>(&self, handler: impl Future<Output = T>) -> T {
        self.watch.measure(self.context.node(), handler, |finding| log(self.context, self.job, finding)).await
    }

    pub(super) fn completed(self) {
        let duration = self.watch.elapsed(self.context.node());
        self.context.running.state().history.record(duration);
    }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        self.context.running.state().attempts.remove(&self.job);
    }
}

/// Runs until the future is dropped. An idle worker has no timer, so that it costs nothing.
///
/// The task of the claim loop must poll this future each time that it has polled the loop. Only the loop
/// makes the worker busy, so no waker is needed to notice that.
pub(super) async fn watch(context: &Context) {
    let timeout = context.policy.limits.timeout;
    loop {
        poll_fn(|_| if context.running.state().is_busy { Poll::Ready(()) } else { Poll::Pending }).await;
        context.node().sleep(CHECK_INTERVAL).await;
        let state = context.running.state();
        let expected = state.history.expected(timeout, timeout.unwrap_or(FIRST_GUESS));
        for (job, watch) in &state.attempts {
            if let Some(finding) = watch.check(context.node(), expected) {
                log(context, *job, finding);
            }
        }
    }
}

fn log(context: &Context, job: JobId, finding: Finding) {
    match finding {
        Finding::Blocks(duration) => {
            let text = format_args!(
                "the handler blocks its thread: job {job} ran for {duration:.1?} without yielding. That \
                 stalls the other tasks of this instance, which can then lose its claims, so that jobs run \
                 twice. Use `blocking_workers` instead of `workers`"
            );
            context.warn("blocks", text);
        }
        Finding::Overdue(overdue) => context.warn("overdue", format_args!("job {job} {overdue}")),
    }
}
