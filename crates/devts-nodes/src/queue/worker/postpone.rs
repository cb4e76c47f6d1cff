//! Decides when a postponed job runs again, and logs jobs that are postponed again and again.
//!
//! A rate limiter gives all jobs the same wait, after which it admits only a few. If they all returned on
//! time, the number of runs would be quadratic. The jobs of such a backlog are therefore spread over the
//! first half of the time that it takes to drain ([`BacklogEstimate`]). They then return three to four times
//! as fast as they complete, which keeps the limiter busy even if the estimate is wrong by a factor of two.

use super::context::Context;
use super::round_end::end_round;
use crate::queue::machine::command::{ClaimedJob, Outcome};
use crate::queue::machine::postponed::BacklogEstimate;
use crate::queue::machine::state::millis;
use crate::queue::parent::Parent;
use devts_store::__private::attempt::MAX_DURATION;
use devts_store::__private::attempt::retry::When;
use devts_store::__private::hash::hash_words;
use devts_store::__private::sync::lock;
use std::time::Duration;

// Like all delays of the state, these are in milliseconds.
const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// Keeps a job that is postponed indefinitely from running in a tight loop.
const MIN_DELAY: u64 = 1000;
/// The minimum delay of the probe, which is the one job of a backlog that is not spread.
const MIN_PROBE_DELAY: u64 = 10;

pub(super) async fn postpone(
    context: &Context,
    job: &ClaimedJob,
    parent: &Parent,
    when: When,
    cause: &str,
) -> Outcome {
    // Both calls to the store fail only on a node that is stopping, and can no longer record an outcome.
    let Ok(time) = context.store.time().await else { return Outcome::Released };
    let Some(requested) = requested_delay(when, time) else {
        return context.policy.failed(job, format!("it cannot be postponed by more than 365 days: {cause}"));
    };
    if let Err(outcome) = end_round(context, job, parent).await {
        return outcome;
    }
    let delay = requested.max(MIN_DELAY);
    let queue = context.queue.clone();
    let id = job.id;
    let history = context.store.read_local(move |queues| queues.postponements(&queue, id, delay, time));
    let Ok((waited, backlog)) = history.await else { return Outcome::Released };
    // The shorter the delay, the sooner its repetition is suspicious.
    if waited >= (delay * 100).clamp(HOUR, DAY) {
        let text = format!(
            "job {id} is still being postponed after {} h: {cause}. That uses no attempt, so it can go on \
             for ever. To end it, run `devts queue delete` with `--waiting`",
            waited / HOUR
        );
        context.warn("postponed", text);
    }
    Outcome::Postponed {
        delay: backlog.and_then(|backlog| spread(context, job, requested, backlog)).unwrap_or(delay),
    }
}

/// Returns the delay of a job that is postponed at this time of the store, or `None` if it is too long. Such
/// a delay is probably a timestamp, or in the wrong unit, and shortening it would still lose the job for a
/// year.
fn requested_delay(when: When, time: Duration) -> Option<u64> {
    let delay = match when {
        When::After(delay) => delay,
        When::At(due) => due.saturating_sub(time),
    };
    // The state counts whole milliseconds, and the job must not start early.
    (delay <= MAX_DURATION).then(|| millis(delay) + 1)
}

/// Returns the delay of a job in a backlog, or `None` if the usual delay applies.
fn spread(context: &Context, job: &ClaimedJob, requested: u64, backlog: BacklogEstimate) -> Option<u64> {
    // A limiter without burst loses the time between a free permit and the next job. So one job at a time,
    // the probe, returns exactly when the limiter has said.
    let probe_delay = requested.max((backlog.interval / 8).clamp(MIN_PROBE_DELAY, MIN_DELAY));
    if requested / 2 <= backlog.interval && try_reserve_probe(context, probe_delay) {
        return Some(probe_delay);
    }
    let window = (backlog.drain_time / 2).min(backlog.horizon).min(millis(MAX_DURATION));
    let delay = hash_words(&[job.id.get(), job.claim]).checked_rem(window)?;
    (delay > requested.max(MIN_DELAY)).then(|| {
        let text = "postponements that were extended, because many jobs wait for a rate limit";
        context.node().increment_counter("devts_job_postponements_extended_total", text, 1);
        delay
    })
}

fn try_reserve_probe(context: &Context, delay: u64) -> bool {
    let now = context.node().now();
    let mut probe_due = lock(&context.probe_due);
    let is_free = now >= *probe_due;
    if is_free {
        *probe_due = now + Duration::from_millis(delay);
    }
    is_free
}
