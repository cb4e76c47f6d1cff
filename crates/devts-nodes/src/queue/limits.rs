//! The limits of queues and jobs.
//!
//! Callers check these limits, or send them along with a command. No transition of the state reads them, so a
//! release can change them without changing what a stored command does.

use std::time::Duration;

/// The maximum length of a queue's name.
pub(super) const NAME_BYTES: usize = 128;
/// The maximum length of a deduplication key or a concurrency key.
pub(super) const KEY_BYTES: usize = 256;
/// The maximum size of an encoded job.
pub(super) const JOB_BYTES: usize = 256 << 10;
/// The longest delay of a push. It refuses a Unix timestamp that is mistaken for a delay.
pub(super) const DELAY: Duration = Duration::from_hours(365 * 24);
/// Longer error messages are truncated.
pub(super) const ERROR_BYTES: usize = 300;
/// The default capacity of a queue, in jobs.
pub(super) const QUEUE_JOBS: u64 = 100_000;
/// The default capacity of a queue, in bytes.
pub(super) const QUEUE_BYTES: u64 = 64 << 20;
/// The bytes that a capacity beyond the default allows for each job.
pub(super) const JOB_BYTES_IF_RAISED: u64 = 768;
pub(super) const MAX_QUEUE_BYTES: u64 = 768 << 20;
/// What all queues hold together at most, apart from their reserves. Those use the rest of the machine's
/// `MAX_BYTES`.
pub(super) const TOTAL_BYTES: u64 = 896 << 20;
/// What all queues hold together, apart from their reserves and raised capacities.
pub(super) const SHARED_BYTES: u64 = 128 << 20;
/// What a queue can hold however full the others are.
pub(super) const RESERVED_BYTES: u64 = 4 << 20;
/// How long dead letters are kept by default.
pub(super) const DEAD_RETENTION: Duration = Duration::from_hours(180 * 24);
/// The maximum number of queues that hold jobs.
pub(super) const QUEUES: u64 = 256;
/// The maximum concurrency of a worker. The outcomes of that many jobs must fit into one command.
pub(super) const CONCURRENCY: usize = 1024;
