//! `PushAll`: many jobs, in batches, as fast as their queue has space for them.

use super::draft::Draft;
use super::sender::{Mode, Sender};
use super::target::Target;
use crate::queue::error::QueueError;
use crate::queue::machine::command::BatchJob;
use crate::queue::machine::job::{MANY_CHILDREN, weight};
use crate::queue::parent::{Marks, Parent};
use devts::toolkit::to_cbor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

const DEFAULT_STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// A batch ends once it has reached this weight. With one more job, it still fits into a command.
const BATCH_BYTES: u64 = 512 << 10;
/// The limits for the number of jobs in a batch. It shrinks while the queue accepts only a part of each
/// batch.
const MIN_BATCH: usize = 16;
const MAX_BATCH: usize = 1024;

type KeyOf<'a, T> = Box<dyn FnMut(&T) -> String + Send + 'a>;

/// Jobs that are pushed when this is awaited. Created by [`Queue::push_all`](crate::queue::Queue::push_all).
#[must_use = "the jobs are not pushed until this is awaited"]
pub struct PushAll<'a, T> {
    target: Target,
    jobs: Box<dyn Iterator<Item = T> + Send + 'a>,
    key_of: Option<KeyOf<'a, T>>,
    concurrency_key_of: Option<KeyOf<'a, T>>,
    delay: Duration,
    stall_timeout: Duration,
}

/// The result of a successful [`PushAll`], or how far a failed one got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PushedAll {
    /// The jobs that were added to the queue.
    pub queued: u64,
    /// The jobs that were discarded because of their [key](PushAll::dedup_key), or because an earlier attempt
    /// of the calling job had pushed them.
    pub duplicates: u64,
}

/// An error from [`Queue::push_all`](crate::queue::Queue::push_all).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PushAllError {
    /// The jobs before the one that failed. They stay in the queue.
    pub pushed: PushedAll,
    /// Why the next job was not pushed. If it [may be queued](QueueError::may_be_queued), so may up to 1 023
    /// jobs after it.
    pub error: QueueError,
}

impl<'a, T> PushAll<'a, T> {
    pub(crate) fn new(target: Target, jobs: impl Iterator<Item = T> + Send + 'a) -> PushAll<'a, T> {
        PushAll {
            target,
            jobs: Box::new(jobs),
            key_of: None,
            concurrency_key_of: None,
            delay: Duration::ZERO,
            stall_timeout: DEFAULT_STALL_TIMEOUT,
        }
    }

    /// Delays each job from the time at which it is queued. See [`Push::delay`](crate::queue::Push::delay).
    pub fn delay(mut self, delay: Duration) -> PushAll<'a, T> {
        self.delay = delay;
        self
    }

    /// Gives each job a [deduplication key](crate::queue::Push::dedup_key).
    ///
    /// A retry of the calling job then recognizes the jobs by their keys instead of their content. Use it if
    /// the content can differ between attempts, for example because it has a timestamp.
    ///
    /// ```no_run
    /// # use devts_nodes::queue::Queue;
    /// # async fn example(mails: Queue<(u64, String)>, readers: Vec<(u64, String)>) -> devts::Result {
    /// mails.push_all(readers).dedup_key(|(id, _address)| format!("issue-7/{id}")).await?;
    /// # Ok(()) }
    /// ```
    pub fn dedup_key(mut self, key_of: impl FnMut(&T) -> String + Send + 'a) -> PushAll<'a, T> {
        self.key_of = Some(Box::new(key_of));
        self
    }

    /// Gives each job a [concurrency key](crate::queue::Push::concurrency_key).
    pub fn concurrency_key(mut self, key_of: impl FnMut(&T) -> String + Send + 'a) -> PushAll<'a, T> {
        self.concurrency_key_of = Some(Box::new(key_of));
        self
    }

    /// Sets how long the push waits for space for its next job, before it fails with [`QueueError::Full`].
    /// Default: 5 minutes.
    pub fn stall_timeout(mut self, timeout: Duration) -> PushAll<'a, T> {
        self.stall_timeout = timeout;
        self
    }
}

impl<'a, T: Serialize + DeserializeOwned + 'a> IntoFuture for PushAll<'a, T> {
    type Output = Result<PushedAll, PushAllError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let PushAll { target, jobs, mut key_of, mut concurrency_key_of, delay, stall_timeout } = self;
        let drafts = jobs.map(move |job| {
            let mut draft = Draft::new(to_cbor(&job));
            draft.key = key_of.as_mut().map(|key_of| key_of(&job));
            draft.concurrency_key = concurrency_key_of.as_mut().map(|key_of| key_of(&job));
            draft.delay = delay;
            draft
        });
        commit(target, Box::new(drafts), stall_timeout)
    }
}

type Drafts<'a> = Box<dyn Iterator<Item = Draft> + Send + 'a>;

/// This is not generic, so that it is compiled only once.
fn commit<'a>(
    target: Target,
    drafts: Drafts<'a>,
    stall_timeout: Duration,
) -> Pin<Box<dyn Future<Output = Result<PushedAll, PushAllError>> + Send + 'a>> {
    Box::pin(async move {
        let mut pushed = PushedAll::default();
        let mut marks = Parent::current(target.node()).map(|parent| Marks::new(parent, &target.queue));
        let result = send_batches(&target, drafts, marks.as_mut(), stall_timeout, &mut pushed).await;
        marks.into_iter().for_each(|marks| marks.end(&result));
        match result {
            Ok(()) => Ok(pushed),
            Err(error) => Err(PushAllError { pushed, error }),
        }
    })
}

async fn send_batches(
    target: &Target,
    drafts: Drafts<'_>,
    mut marks: Option<&mut Marks>,
    stall_timeout: Duration,
    pushed: &mut PushedAll,
) -> Result<(), QueueError> {
    let parent = Parent::current(target.node());
    let mut sender = Sender::new(target, Mode::Bulk, parent.as_deref()).await?;
    let mut unsent = Unsent { drafts: Some(drafts), jobs: Vec::new(), bytes: 0, error: None };
    let mut batch_len = MAX_BATCH;
    loop {
        unsent.fill(target, marks.as_deref_mut());
        if unsent.jobs.is_empty() {
            break;
        }
        let results = sender.send(&unsent.jobs[..batch_len.min(unsent.jobs.len())], stall_timeout).await?;
        let queued = results.iter().filter(|result| result.is_queued()).count();
        pushed.queued += queued as u64;
        pushed.duplicates += (results.len() - queued) as u64;
        parent.iter().for_each(|parent| warn_about_children(target, parent, results.len()));
        unsent.remove_first(results.len());
        batch_len = (results.len() * 2).clamp(MIN_BATCH, MAX_BATCH);
    }
    unsent.error.map_or(Ok(()), Err)
}

/// Warns once per attempt, when the jobs that it has pushed reach [`MANY_CHILDREN`].
fn warn_about_children(target: &Target, parent: &Parent, batch_len: usize) {
    if parent.count_batch(batch_len as u64).contains(&(MANY_CHILDREN as u64)) {
        parent.warn_about_children(target.node());
    }
}

/// The jobs that are not committed yet. At most one batch of them is encoded at a time.
struct Unsent<'a> {
    /// `None` once the input has ended.
    drafts: Option<Drafts<'a>>,
    jobs: Vec<BatchJob>,
    bytes: u64,
    /// Why the input has ended early. It is returned once the jobs before the invalid one are committed.
    error: Option<QueueError>,
}

impl Unsent<'_> {
    fn fill(&mut self, target: &Target, mut marks: Option<&mut Marks>) {
        while self.jobs.len() < MAX_BATCH
            && self.bytes < BATCH_BYTES
            && let Some(drafts) = &mut self.drafts
        {
            match drafts.next().map(|draft| draft.finish(target, marks.as_deref_mut())) {
                Some(Ok(job)) => {
                    self.bytes += weight_of(&job);
                    self.jobs.push(job);
                }
                end => {
                    self.error = end.and_then(Result::err);
                    self.drafts = None;
                }
            }
        }
    }

    fn remove_first(&mut self, count: usize) {
        self.bytes -= self.jobs.drain(..count).map(|job| weight_of(&job)).sum::<u64>();
    }
}

fn weight_of(BatchJob { job, .. }: &BatchJob) -> u64 {
    weight(&job.payload, &job.key)
}

impl<T> fmt::Debug for PushAll<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushAll").field("queue", &self.target.queue).finish_non_exhaustive()
    }
}

impl fmt::Display for PushAllError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the bulk push stopped after {} jobs: {}",
            self.pushed.queued + self.pushed.duplicates,
            self.error
        )
    }
}

impl std::error::Error for PushAllError {}
