//! `Push`: one job with its options.

use super::draft::Draft;
use super::sender::{Mode, Sender};
use super::target::Target;
use crate::queue::error::QueueError;
use crate::queue::machine::command::PushResult;
use crate::queue::parent::Parent;
use crate::queue::report::JobId;
use devts::errors::CodecError;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

/// How long a push from a handler waits for capacity. An error would repeat the handler's other work too.
const WAIT_IN_HANDLER: Duration = Duration::from_secs(10);
/// The number of single pushes from which an attempt counts as a fan-out.
const FAN_OUT: u64 = 1000;

/// A job that is pushed when this is awaited. Created by [`Queue::push`](crate::queue::Queue::push).
#[must_use = "a job is not pushed until this is awaited"]
pub struct Push {
    target: Target,
    draft: Draft,
}

/// The result of a successful [`Push`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pushed {
    /// The id of the new job or, for a duplicate, of the existing one.
    pub id: JobId,
    /// Whether the job was discarded in favour of one with the same [key](Push::dedup_key).
    pub is_duplicate: bool,
}

impl Push {
    pub(crate) fn new(target: Target, content: Result<Vec<u8>, CodecError>) -> Push {
        Push { target, draft: Draft::new(content) }
    }

    /// Delays the job, measured by the [time of the store](crate::store::StoreHandle::time).
    ///
    /// A push with a delay of more than 365 days fails with [`QueueError::Invalid`].
    ///
    /// ```no_run
    /// # async fn example(reminders: devts_nodes::queue::Queue<String>) -> devts::Result {
    /// reminders.push("ada".into()).delay(std::time::Duration::from_secs(3600)).await?;
    /// # Ok(()) }
    /// ```
    pub fn delay(mut self, delay: Duration) -> Push {
        self.draft.delay = delay;
        self
    }

    /// Discards the job if the queue has a waiting or running job with the same key, of 1 to 256 bytes.
    ///
    /// The key is free again once that job has completed or has become a dead letter.
    ///
    /// A job with a [delay](Push::delay) asks for a later run, so only a waiting job makes it a duplicate. A
    /// job can therefore push its own next run with its own key. The two never run at the same time.
    ///
    /// A discarded job is counted. It is also logged if the existing job is running or has different content,
    /// because [`Push::replace_key`] may then be what you need.
    ///
    /// ```no_run
    /// # async fn example(invoices: devts_nodes::queue::Queue<u64>) -> devts::Result {
    /// if invoices.push(42).dedup_key("order/42").await?.is_duplicate {
    ///     println!("the invoice is already on its way");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn dedup_key(mut self, key: impl Into<String>) -> Push {
        self.draft.key = Some(key.into());
        self.draft.replaces = false;
        self
    }

    /// Replaces the job with the same key, of 1 to 256 bytes, so that the latest push always takes effect.
    ///
    /// A waiting job is removed, so the content and the delay of this push count. A running job is not
    /// interrupted, but does not run again if it fails or loses its worker, and the new job starts after it.
    /// The key is the same one that [`Push::dedup_key`] sets.
    ///
    /// ```no_run
    /// # async fn example(indexing: devts_nodes::queue::Queue<u64>) -> devts::Result {
    /// indexing.push(7).replace_key("article/7").await?; // after each edit
    /// # Ok(()) }
    /// ```
    pub fn replace_key(mut self, key: impl Into<String>) -> Push {
        self.draft.key = Some(key.into());
        self.draft.replaces = true;
        self
    }

    /// Subjects the job to [`Queue::concurrency_per_key`](crate::queue::Queue::concurrency_per_key), together
    /// with the other jobs that have this key, of 1 to 256 bytes.
    ///
    /// ```no_run
    /// # async fn example(exports: devts_nodes::queue::Queue<u64>) -> devts::Result {
    /// exports.push(42).concurrency_key("tenant/7").await?;
    /// # Ok(()) }
    /// ```
    pub fn concurrency_key(mut self, key: impl Into<String>) -> Push {
        self.draft.concurrency_key = Some(key.into());
        self
    }

    async fn commit(self) -> Result<Pushed, QueueError> {
        let Push { target, draft } = self;
        let parent = Parent::current(target.node());
        parent.iter().for_each(|parent| warn_about_fan_out(&target, parent));
        // A handler that waited for its own queue could occupy the worker that has to drain it.
        let may_wait = parent.as_ref().is_some_and(|parent| parent.queue != target.queue);
        let timeout = if may_wait { WAIT_IN_HANDLER } else { Duration::ZERO };
        let job = draft.finish(&target, None)?;
        let result =
            Sender::new(&target, Mode::Single, parent.as_deref()).await?.send(&[job], timeout).await?[0];
        Ok(Pushed { id: result.id(), is_duplicate: matches!(result, PushResult::Duplicate { .. }) })
    }
}

fn warn_about_fan_out(target: &Target, parent: &Parent) {
    if parent.count_single_push() == FAN_OUT {
        let text = format_args!(
            "job {} of queue {:?} has pushed {FAN_OUT} jobs one by one. If it fails or is interrupted, it pushes \
             them again. Use `push_all`, which resumes",
            parent.id, parent.queue
        );
        target.warn("fan-out", text);
    }
}

impl IntoFuture for Push {
    type Output = Result<Pushed, QueueError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.commit())
    }
}

impl fmt::Debug for Push {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut push = f.debug_struct("Push");
        push.field("queue", &self.target.queue).field("delay", &self.draft.delay).finish_non_exhaustive()
    }
}
