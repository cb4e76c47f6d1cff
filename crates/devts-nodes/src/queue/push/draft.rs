//! `Draft`: a job with its options, before it is validated and given its header.

use super::target::Target;
use crate::queue::error::QueueError;
use crate::queue::header::{Header, Lane};
use crate::queue::limits;
use crate::queue::machine::command::{BatchJob, NewJob, OnConflict};
use crate::queue::machine::state::millis;
use crate::queue::parent::{Marks, Parent};
use crate::queue::sip;
use crate::queue::trace;
use devts::Cluster;
use devts::errors::CodecError;
use devts_store::__private::hash::hash_words;
use std::time::Duration;

pub(super) struct Draft {
    content: Result<Vec<u8>, CodecError>,
    pub(super) key: Option<String>,
    /// Whether the job replaces one with the same key, instead of being discarded.
    pub(super) replaces: bool,
    pub(super) concurrency_key: Option<String>,
    pub(super) delay: Duration,
}

impl Draft {
    pub(super) fn new(content: Result<Vec<u8>, CodecError>) -> Draft {
        Draft { content, key: None, replaces: false, concurrency_key: None, delay: Duration::ZERO }
    }

    /// Returns the job as it is sent. With `marks`, it gets the mark that keeps a retry from repeating it.
    pub(super) fn finish(self, target: &Target, marks: Option<&mut Marks>) -> Result<BatchJob, QueueError> {
        let content = self.validate(&target.queue).map_err(|reason| QueueError::Invalid { reason })?;
        let mark = marks.map(|marks| marks.next(self.identity(target, content)));
        let header = Header {
            nonce: nonce(target.node()),
            lane: self.concurrency_key.as_deref().map_or(Lane::NONE, Lane::of_key),
            trace: if self.is_successor(target) { String::new() } else { trace::of_push() },
        };
        let payload = header.prepend_to(content);
        let on_conflict = match (self.replaces, self.delay.is_zero()) {
            (true, _) => OnConflict::Replace,
            (false, true) => OnConflict::Discard,
            // The push asks for a run at a later time, which a job that has already started cannot provide.
            (false, false) => OnConflict::DiscardIfWaiting,
        };
        let job = NewJob { payload, key: self.key.unwrap_or_default(), delay: delay_millis(self.delay) };
        Ok(BatchJob { job, on_conflict, mark })
    }

    /// Returns a hash that is equal for two jobs if a retry of their parent takes them for the same job.
    fn identity(&self, target: &Target, content: &[u8]) -> u64 {
        let hash = match &self.key {
            Some(key) => sip::bytes(key.as_bytes()),
            None => (target.fingerprint)(content).unwrap_or_else(|| sip::bytes(content)),
        };
        sip::words(&[sip::bytes(target.queue.as_bytes()), self.key.is_some().into(), hash])
    }

    /// Returns whether a handler is scheduling the next run of a recurring job. If each run continued the
    /// trace of the previous one, all runs would share one endless trace and one sampling decision.
    fn is_successor(&self, target: &Target) -> bool {
        !self.delay.is_zero()
            && Parent::current(target.node()).is_some_and(|parent| parent.queue == target.queue)
    }

    /// Returns the encoded job, or the reason to refuse it.
    fn validate(&self, queue: &str) -> Result<&[u8], String> {
        let content = self.content.as_ref().map_err(|error| format!("it cannot be encoded: {error}"))?;
        check_length("the name of the queue", Some(queue), limits::NAME_BYTES)?;
        check_length("its deduplication key", self.key.as_deref(), limits::KEY_BYTES)?;
        check_length("its concurrency key", self.concurrency_key.as_deref(), limits::KEY_BYTES)?;
        if self.delay > limits::DELAY {
            return Err(format!(
                "its delay is {} s, and the limit is 365 days. Pass a duration, not a timestamp",
                self.delay.as_secs()
            ));
        }
        match content.len() {
            len if len > limits::JOB_BYTES => Err(format!(
                "it has {len} bytes, and the limit is {}. Store large data elsewhere and push a reference to it",
                limits::JOB_BYTES
            )),
            _ => Ok(content),
        }
    }
}

fn check_length(what: &str, text: Option<&str>, max: usize) -> Result<(), String> {
    match text.map(str::len) {
        Some(len) if !(1..=max).contains(&len) => {
            Err(format!("{what} has {len} bytes, and must have 1 to {max}"))
        }
        _ => Ok(()),
    }
}

/// Returns a number that no other cluster is using now: two nodes would need the same id, and push in the
/// same nanosecond.
fn nonce(node: &Cluster) -> u64 {
    let wall = node.wall();
    hash_words(&[node.id().get(), wall.as_secs(), wall.subsec_nanos().into()])
}

/// Converts a delay so that it cannot end early. The time of the push is rounded down to a millisecond, which
/// the additional one makes up for.
fn delay_millis(delay: Duration) -> u64 {
    if delay.is_zero() { 0 } else { millis(delay + Duration::from_nanos(999_999)) + 1 }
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
