//! Notices an attempt that blocks its thread, or that takes far longer than is plausible.

use crate::support::sync::lock;
use devts::Cluster;
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// How often [`Watch::check`] should be called.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A poll of this length is logged, as it is for the handlers of a node.
const BLOCKED: Duration = Duration::from_secs(1);
/// No attempt is overdue before this, unless it is about to time out.
pub(crate) const MIN_OVERDUE: Duration = Duration::from_secs(60);
/// An attempt is overdue when it has taken this many times as long as the longest recent one.
const FACTOR: u32 = 10;
/// The number of completed attempts that are remembered.
const REMEMBERED: usize = 100;
/// The number of completed attempts that show what is usual.
const SIGNIFICANT: usize = 5;

/// What is wrong with an attempt.
pub enum Finding {
    /// A single poll has taken this long.
    Blocks(Duration),
    Overdue(Overdue),
}

/// Displayed as the rest of a sentence whose subject is the attempt.
pub struct Overdue {
    elapsed: Duration,
    expected: Expected,
}

/// How long an attempt can plausibly take, and what that is based on.
#[derive(Clone, Copy)]
pub struct Expected {
    limit: Duration,
    timeout: Option<Duration>,
    longest: Option<Duration>,
}

/// The durations of the attempts that have completed most recently.
#[derive(Default)]
pub struct History(VecDeque<Duration>);

impl History {
    pub fn record(&mut self, duration: Duration) {
        if self.0.len() == REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back(duration);
    }

    /// `guess` stands in for the history while that is too short.
    pub fn expected(&self, timeout: Option<Duration>, guess: Duration) -> Expected {
        let longest = self.0.iter().max().copied();
        let floor = if self.0.len() < SIGNIFICANT { guess } else { MIN_OVERDUE };
        let usual = floor.max(longest.unwrap_or_default() * FACTOR);
        // A generous timeout is how a program says that rare long attempts are normal.
        let limit = timeout.map_or(usual, |timeout| usual.clamp(timeout / FACTOR, near(timeout)));
        Expected { limit, timeout, longest }
    }
}

/// Like any bound, a timeout is announced at 80 %.
fn near(timeout: Duration) -> Duration {
    timeout * 4 / 5
}

/// The progress of one attempt, shared between its task and the task that checks it.
pub struct Watch {
    started: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The start of the poll in progress, unless it has been reported.
    polled_since: Option<Duration>,
    /// How long the attempt had run when it was last reported as overdue.
    reported: Duration,
}

impl Watch {
    pub fn start(node: &Cluster) -> Watch {
        Watch { started: node.now(), state: Mutex::default() }
    }

    pub fn elapsed(&self, node: &Cluster) -> Duration {
        node.now().saturating_sub(self.started)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Awaits the user's future, and reports each poll that has blocked the thread.
    ///
    /// [`Watch::check`] finds a poll that never returns, but cannot run while all threads are blocked.
    pub async fn measure<T>(
        &self,
        node: &Cluster,
        future: impl Future<Output = T>,
        report: impl Fn(Finding),
    ) -> T {
        let mut future = pin!(future);
        poll_fn(move |cx| {
            self.state().polled_since = Some(node.now());
            let poll = future.as_mut().poll(cx);
            let since = self.state().polled_since.take();
            let duration = since.map(|since| node.now().saturating_sub(since));
            if let Some(duration) = duration.filter(|duration| *duration >= BLOCKED) {
                report(Finding::Blocks(duration));
            }
            poll
        })
        .await
    }

    /// Call this from another task than the attempt's. An overdue attempt is reported again whenever its
    /// duration has doubled.
    pub fn check(&self, node: &Cluster, expected: Expected) -> Option<Finding> {
        let now = node.now();
        let mut state = self.state();
        if let Some(since) = state.polled_since.take_if(|since| now >= *since + BLOCKED) {
            return Some(Finding::Blocks(now - since));
        }
        let elapsed = now.saturating_sub(self.started);
        if elapsed < expected.limit.max(state.reported * 2) {
            return None;
        }
        state.reported = elapsed;
        Some(Finding::Overdue(Overdue { elapsed, expected }))
    }
}

impl fmt::Display for Overdue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has been running for {} s", self.elapsed.as_secs())?;
        if let Some(longest) = self.expected.longest {
            write!(f, ", while recent ones took at most {longest:.1?}")?;
        }
        match self.expected.timeout {
            Some(timeout) if self.elapsed >= near(timeout) => {
                write!(
                    f,
                    ". It is close to its timeout of {timeout:?}: raise `timeout` if it needs that long"
                )
            }
            Some(timeout) => write!(
                f,
                ". If it hangs, its timeout ends it after {timeout:?}. Restart this instance to end it sooner"
            ),
            None => f.write_str(
                ". If it hangs, restart this instance, and set a `timeout` that ends such attempts. If it is \
                 meant to take this long, set a generous `timeout`",
            ),
        }
    }
}
