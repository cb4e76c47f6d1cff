//! `Parent`: the job whose handler is running, for the pushes that it makes.
//!
//! A handler's future is wrapped so that its job is known during each poll. That works on every runtime, and
//! needs no argument that a user could forget. Tasks that the handler spawns have no parent.

use super::error::QueueError;
use super::logging;
use super::machine::job::{MANY_CHILDREN, MAX_CHILDREN};
use super::report::JobId;
use super::shared::Shared;
use super::sip;
use devts::Cluster;
use devts_store::__private::sync::lock;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

thread_local! {
    static CURRENT: RefCell<Option<Arc<Parent>>> = const { RefCell::new(None) };
}

/// One attempt of a job.
pub(super) struct Parent {
    /// Identifies the node by an address in memory, because node ids can repeat in different clusters.
    node: Arc<Shared>,
    pub(super) queue: String,
    pub(super) id: JobId,
    /// The number of the job's [round](super::machine::round).
    round: u64,
    /// How often the attempt has passed each job to a bulk push, by the hash of the job.
    occurrences: Mutex<BTreeMap<u64, u64>>,
    single_pushes: AtomicU64,
    bulk_jobs: AtomicU64,
    /// The queues to which a bulk push has stopped early, and no other has started since.
    unfinished_pushes: Mutex<BTreeSet<String>>,
}

impl Parent {
    pub(super) fn new(node: &Cluster, queue: &str, id: JobId, round: u64) -> Parent {
        let node = Shared::of(node);
        Parent {
            node,
            queue: queue.into(),
            id,
            round,
            occurrences: Mutex::default(),
            single_pushes: AtomicU64::new(0),
            bulk_jobs: AtomicU64::new(0),
            unfinished_pushes: Mutex::default(),
        }
    }

    /// Returns the attempt that this thread is polling, if its job is in the store of `node`.
    pub(super) fn current(node: &Cluster) -> Option<Arc<Parent>> {
        CURRENT.with_borrow(Clone::clone).filter(|parent| Arc::ptr_eq(&parent.node, &Shared::of(node)))
    }

    /// Runs the handler's future as this attempt.
    pub(super) async fn run<T>(self: Arc<Parent>, future: impl Future<Output = T>) -> T {
        let parent = Inherited(Some(self));
        let mut future = pin!(future);
        poll_fn(|cx| parent.enter(|| future.as_mut().poll(cx))).await
    }

    fn occurrences(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        lock(&self.occurrences)
    }

    /// Counts a push that a retry would repeat, and returns their number.
    pub(super) fn count_single_push(&self) -> u64 {
        self.single_pushes.fetch_add(1, Relaxed) + 1
    }

    /// Counts the jobs of a committed batch. Returns the range from the attempt's old total to its new one.
    pub(super) fn count_batch(&self, len: u64) -> Range<u64> {
        let before = self.bulk_jobs.fetch_add(len, Relaxed);
        before..before + len
    }

    pub(super) fn has_unfinished_push(&self) -> bool {
        !lock(&self.unfinished_pushes).is_empty()
    }

    pub(super) fn warn_about_children(&self, node: &Cluster) {
        let text = format_args!(
            "job {} has pushed {MANY_CHILDREN} jobs, and fails at {MAX_CHILDREN}. Split the work between \
             several jobs",
            self.id
        );
        logging::warn(node, module_path!(), &self.queue, "children", text);
    }
}

/// The current parent, on its way to the thread of a blocking handler.
pub(super) struct Inherited(Option<Arc<Parent>>);

impl Inherited {
    pub(super) fn current() -> Inherited {
        Inherited(CURRENT.with_borrow(Clone::clone))
    }

    pub(super) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _restore = Restore(CURRENT.replace(self.0.clone()));
        work()
    }
}

/// The marks of one bulk push, by which the store recognizes the jobs that their parent has pushed before in
/// the same round.
///
/// Equal jobs are numbered, so a job that every attempt pushes twice is queued twice in total. A push that
/// fails or is dropped returns its numbers, so that repeating it in the same attempt resumes it.
pub(super) struct Marks {
    parent: Arc<Parent>,
    job_hashes: Vec<u64>,
    /// The target queue, until the push has got as far as it ever can.
    unfinished: Option<String>,
}

impl Marks {
    pub(super) fn new(parent: Arc<Parent>, queue: &str) -> Marks {
        lock(&parent.unfinished_pushes).remove(queue);
        Marks { parent, job_hashes: Vec::new(), unfinished: Some(queue.into()) }
    }

    /// Returns the mark of the next job.
    pub(super) fn next(&mut self, job_hash: u64) -> u64 {
        self.job_hashes.push(job_hash);
        let mut occurrences = self.parent.occurrences();
        let count = occurrences.entry(job_hash).or_default();
        *count += 1;
        sip::words(&[job_hash, *count, self.parent.round])
    }

    /// Records the result of the push.
    pub(super) fn end(mut self, result: &Result<(), QueueError>) {
        if result.is_ok() {
            self.job_hashes.clear();
        }
        // An invalid job fails in every run, so waiting for it would keep the round open for ever.
        if matches!(result, Ok(()) | Err(QueueError::Invalid { .. })) {
            self.unfinished = None;
        }
    }
}

impl Drop for Marks {
    fn drop(&mut self) {
        lock(&self.parent.unfinished_pushes).extend(self.unfinished.take());
        let mut occurrences = self.parent.occurrences();
        for job_hash in &self.job_hashes {
            occurrences.entry(*job_hash).and_modify(|count| *count -= 1);
        }
    }
}

/// Restores the previous value of [`CURRENT`], even during a panic.
struct Restore(Option<Arc<Parent>>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}
