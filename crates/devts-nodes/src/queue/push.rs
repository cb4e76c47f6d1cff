//! `Push`: validates a job and commits it.

use super::error::QueueError;
use super::limits;
use super::machine::Queues;
use super::machine::command::{Bounds, Command, NewJob, Operation, Response};
use super::machine::state::millis;
use super::report::JobId;
use crate::store::StoreHandle;
use devts::errors::CodecError;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

/// A job that is pushed when this is awaited. Created by [`Queue::push`](super::Queue::push).
#[must_use = "a job is not pushed until this is awaited"]
pub struct Push {
    pub(super) store: StoreHandle<Queues>,
    pub(super) queue: String,
    pub(super) capacity: u64,
    pub(super) payload: Result<Vec<u8>, CodecError>,
    pub(super) key: Option<String>,
    pub(super) delay: Duration,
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
    /// Delays the job, measured by the [time of the store](StoreHandle::time).
    ///
    /// A push with a delay of more than 365 days fails with [`QueueError::Invalid`].
    ///
    /// ```no_run
    /// # async fn example(reminders: devts_nodes::queue::Queue<String>) -> devts::Result {
    /// reminders.push("ada".into()).delay(std::time::Duration::from_secs(3600)).await?;
    /// # Ok(()) }
    /// ```
    pub fn delay(mut self, delay: Duration) -> Push {
        self.delay = delay;
        self
    }

    /// Discards the job if the queue has a waiting or running job with the same key, of 1 to 256 bytes.
    ///
    /// The key is free again once that job has completed or has become a dead letter. A running job may
    /// already have read its input, so if each change must be processed, put its version into the key.
    ///
    /// ```no_run
    /// # async fn example(invoices: devts_nodes::queue::Queue<u64>) -> devts::Result {
    /// if invoices.push(42).dedup_key("order/42").await?.is_duplicate {
    ///     println!("the invoice is already on its way");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn dedup_key(mut self, key: impl Into<String>) -> Push {
        self.key = Some(key.into());
        self
    }

    async fn commit(self) -> Result<Pushed, QueueError> {
        let Push { store, queue, capacity, payload, key, delay } = self;
        let payload = payload
            .map_err(|error| QueueError::Invalid { reason: format!("it cannot be encoded: {error}") })?;
        validate(&queue, &payload, key.as_deref(), delay).map_err(|reason| QueueError::Invalid { reason })?;
        let job =
            NewJob { payload: payload.into(), key: key.unwrap_or_default(), delay: delay_millis(delay) };
        let bounds = Bounds {
            jobs: capacity,
            bytes: limits::QUEUE_BYTES,
            total_bytes: limits::TOTAL_BYTES,
            queues: limits::QUEUES,
        };
        match store.apply(Command(Operation::Push { queue: queue.clone(), job, bounds })).await?.0 {
            Response::Pushed(id) => Ok(Pushed { id, is_duplicate: false }),
            Response::Duplicate(id) => Ok(Pushed { id, is_duplicate: true }),
            Response::Full { jobs, dead } => Err(QueueError::Full { queue, jobs, dead }),
            Response::AllFull => Err(QueueError::AllFull),
            Response::Claims(_) | Response::Count(_) => unreachable!("not a response to a push"),
        }
    }
}

/// Converts a delay so that it cannot end early. The time of the push is rounded down to a millisecond, which
/// the additional one makes up for.
fn delay_millis(delay: Duration) -> u64 {
    if delay.is_zero() { 0 } else { millis(delay + Duration::from_nanos(999_999)) + 1 }
}

fn validate(queue: &str, payload: &[u8], key: Option<&str>, delay: Duration) -> Result<(), String> {
    let check_length = |what: &str, text: &str, max: usize| match text.len() {
        len if (1..=max).contains(&len) => Ok(()),
        len => Err(format!("{what} has {len} bytes, and must have 1 to {max}")),
    };
    check_length("the name of the queue", queue, limits::NAME_BYTES)?;
    if let Some(key) = key {
        check_length("its deduplication key", key, limits::KEY_BYTES)?;
    }
    if delay > limits::DELAY {
        return Err(format!(
            "its delay is {} s, and the limit is 365 days. Pass a duration, not a timestamp",
            delay.as_secs()
        ));
    }
    match payload.len() {
        len if len > limits::JOB_BYTES => Err(format!(
            "it has {len} bytes, and the limit is {}. Store large data elsewhere and push a reference to it",
            limits::JOB_BYTES
        )),
        _ => Ok(()),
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
        f.debug_struct("Push").field("queue", &self.queue).field("delay", &self.delay).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::delay_millis;
    use std::time::Duration;

    #[test]
    fn rounding_never_shortens_a_delay() {
        let delays = [0, 1, 1_000_000, 1_000_001].map(|nanos| delay_millis(Duration::from_nanos(nanos)));
        assert_eq!(delays, [0, 2, 2, 3]);
    }
}
