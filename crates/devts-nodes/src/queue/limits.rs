//! The limits of queues and jobs.
//!
//! Callers check these limits, or send them along with a command. The state machine reads none of them, so a
//! release can change them without changing what a stored command does.

use std::time::Duration;

/// The maximum length of a queue's name.
pub(super) const NAME_BYTES: usize = 128;
/// The maximum length of a deduplication key.
pub(super) const KEY_BYTES: usize = 256;
/// The maximum size of an encoded job.
pub(super) const JOB_BYTES: usize = 256 << 10;
/// The longest delay of a push. It refuses a Unix timestamp that is mistaken for a delay.
pub(super) const DELAY: Duration = Duration::from_secs(365 * 24 * 3600);
/// Longer error messages are truncated.
pub(super) const ERROR_BYTES: usize = 300;
/// The default capacity of a queue, in jobs.
pub(super) const QUEUE_JOBS: u64 = 100_000;
pub(super) const QUEUE_BYTES: u64 = 64 << 20;
/// Half of the machine's `MAX_BYTES`, so that a push reaches this exact limit before the store's soft limit.
pub(super) const TOTAL_BYTES: u64 = 128 << 20;
/// The maximum number of queues that hold jobs.
pub(super) const QUEUES: u64 = 256;
/// The maximum concurrency of a worker. The outcomes of that many jobs must fit into one command.
pub(super) const CONCURRENCY: usize = 1024;
