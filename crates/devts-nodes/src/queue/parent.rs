//! `Parent`: the job whose handler is running, for the pushes that it makes.
//!
//! A handler's future is wrapped so that its job is known during each poll. That works on every runtime, and
//! needs no argument that a user could forget. Tasks that the handler spawns have no parent.

use super::machine::Queues;
use super::machine::command::BatchJob;
use super::report::JobId;
use super::shared::Shared;
use devts::Cluster;
use devts_store::internal::hash::hash_words;
use devts_store::internal::sync::lock;
use devts_store::{StoreError, StoreHandle};
use std::cell::RefCell;
use std::collections::BTreeMap;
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
    /// How often the attempt has passed each job to a bulk push, by the hash of the job.
    occurrences: Mutex<BTreeMap<u64, u64>>,
    single_pushes: AtomicU64,
    bulk_jobs: AtomicU64,
}

impl Parent {
    pub(super) fn new(node: &Cluster, queue: &str, id: JobId) -> Parent {
        let node = Shared::of(node);
        Parent {
            node,
            queue: queue.into(),
            id,
            occurrences: Mutex::default(),
            single_pushes: AtomicU64::new(0),
            bulk_jobs: AtomicU64::new(0),
        }
    }

    /// Returns the attempt that this thread is polling, if its job is in the store of `node`.
    pub(super) fn current(node: &Cluster) -> Option<Arc<Parent>> {
        CURRENT.with_borrow(Clone::clone).filter(|parent| Arc::ptr_eq(&parent.node, &Shared::of(node)))
    }

    /// Runs the handler's future as this attempt.
    pub(super) async fn run<T>(self, future: impl Future<Output = T>) -> T {
        let parent = Inherited(Some(Arc::new(self)));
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

/// The marks of one bulk push, by which the store recognizes the jobs that their parent has pushed before.
///
/// Equal jobs are numbered, so a job that every attempt pushes twice is queued twice in total. A push that
/// fails or is dropped returns its numbers, so that repeating it in the same attempt resumes it.
pub(super) struct Marks {
    parent: Arc<Parent>,
    job_hashes: Vec<u64>,
    /// For each new mark that comes from a fingerprint, the mark that comes from the bytes of the same job.
    byte_marks: BTreeMap<u64, u64>,
}

impl Marks {
    pub(super) fn new(parent: Arc<Parent>) -> Marks {
        Marks { parent, job_hashes: Vec::new(), byte_marks: BTreeMap::new() }
    }

    /// Returns the mark of the next job, from its fingerprint if it has one.
    pub(super) fn next(&mut self, hash_of_bytes: u64, fingerprint: Option<u64>) -> u64 {
        let byte_mark = self.number(hash_of_bytes);
        let Some(fingerprint) = fingerprint else { return byte_mark };
        let mark = self.number(fingerprint);
        self.byte_marks.insert(mark, byte_mark);
        mark
    }

    /// Gives new jobs the mark of their bytes if the parent has stored it. 0.1.1 marks every job by its
    /// bytes, and its parents can be retried at any later time.
    ///
    /// The local replica has applied the claim of this attempt, and so the pushes of the earlier ones.
    pub(super) async fn reuse_byte_marks(
        &mut self,
        store: &StoreHandle<Queues>,
        jobs: &mut [BatchJob],
    ) -> Result<(), StoreError> {
        if self.byte_marks.is_empty() {
            return Ok(());
        }
        let mut byte_marks = std::mem::take(&mut self.byte_marks);
        let parent = self.parent.clone();
        let stored = store.read_local(move |queues| {
            byte_marks.retain(|_, mark| queues.has_child(&parent.queue, parent.id, *mark));
            byte_marks
        });
        let stored = stored.await?;
        for job in jobs {
            job.mark = job.mark.map(|mark| stored.get(&mark).copied().unwrap_or(mark));
        }
        Ok(())
    }

    fn number(&mut self, job_hash: u64) -> u64 {
        self.job_hashes.push(job_hash);
        let mut occurrences = self.parent.occurrences();
        let count = occurrences.entry(job_hash).or_default();
        *count += 1;
        hash_words(&[job_hash, *count])
    }

    /// Keeps the numbers of a push that has succeeded.
    pub(super) fn keep(mut self) {
        self.job_hashes.clear();
    }
}

impl Drop for Marks {
    fn drop(&mut self) {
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
