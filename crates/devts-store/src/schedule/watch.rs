//! Logs a scheduled run that blocks its thread, or that takes implausibly long.

use crate::cron::schedule::Due;
use crate::lease::LeaseClient;
use crate::lease_state::jobs::ScheduledJob;
use crate::support::attempt::first;
use crate::support::attempt::watch::{CHECK_INTERVAL, Expected, Finding, History, MIN_OVERDUE, Watch};
use futures_channel::oneshot;
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Duration;

/// When a run of a rare schedule is overdue, until enough runs have completed to show what is usual.
const MAX_GUESS: Duration = Duration::from_hours(6);

/// Returns how long the run that is due at `due` can plausibly take. Without a history, that is until it
/// holds up the next run.
pub(super) fn expected(job: &ScheduledJob, due: u64, history: &History) -> Expected {
    let period = job.cron.after(due).map(|next| Duration::from_secs(next.secs().saturating_sub(due)));
    history.expected(job.options.limits.timeout, period.unwrap_or(MAX_GUESS).clamp(MIN_OVERDUE, MAX_GUESS))
}

/// Watches a run until this value is dropped.
pub(super) struct Watched {
    run: Arc<Run>,
    _alive: oneshot::Sender<()>,
}

struct Run {
    lease: LeaseClient,
    due: Due,
    watch: Watch,
}

impl Watched {
    /// The checks have a task of their own, because a run that blocks its thread stalls the lease's task.
    pub(super) fn start(lease: &LeaseClient, due: Due, expected: Expected) -> Watched {
        let node = lease.store.node();
        let run = Arc::new(Run { lease: lease.clone(), due, watch: Watch::start(node) });
        let (alive, ended) = oneshot::channel();
        node.spawn(first(ended.map(drop), run.clone().keep_checking(expected)));
        Watched { run, _alive: alive }
    }

    pub(super) async fn measure<T>(&self, job: impl Future<Output = T>) -> T {
        self.run.watch.measure(self.run.lease.store.node(), job, |finding| self.run.log(finding)).await
    }
}

impl Run {
    async fn keep_checking(self: Arc<Run>, expected: Expected) {
        let node = self.lease.store.node();
        loop {
            node.sleep(CHECK_INTERVAL).await;
            if let Some(finding) = self.watch.check(node, expected) {
                self.log(finding);
            }
        }
    }

    fn log(&self, finding: Finding) {
        let name = self.lease.name();
        let due = &self.due;
        match finding {
            Finding::Blocks(duration) => {
                let text = format!(
                    "the scheduled job {name:?} blocks its thread: the run due at {due} ran for \
                     {duration:.1?} without yielding. The lease is not renewed meanwhile, so another instance \
                     can take it over during the run. Move the blocking code into `Lease::unblock`"
                );
                self.lease.warn("blocks", text);
            }
            Finding::Overdue(overdue) => {
                let text = format!("the run of {name:?} due at {due} {overdue}. Later runs wait for it");
                self.lease.warn("overdue", text);
            }
        }
    }
}
