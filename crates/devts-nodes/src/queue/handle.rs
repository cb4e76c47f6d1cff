//! `QueuesHandle`: access to all queues of a store, from one of its nodes.

use super::machine::Queues;
use super::machine::command::{Command, Operation, Response};
use super::report::{DeadJob, JobId, QueueStats, Selection};
use super::typed::Queue;
use super::upkeep;
use devts::__private::ErasedFuture;
use devts::NodeHandle;
use devts_store::{Store, StoreError, StoreHandle};

/// A handle to the job queues of a [`Store`], for use from any task. Cheap to clone.
///
/// From its first handle on, a node returns the jobs of dead workers to their queues and logs jobs that no
/// worker takes, even if it runs no workers itself.
///
/// See the [module documentation](super) for how to start the store. This example retries the dead letters of
/// all queues:
///
/// ```no_run
/// use devts_nodes::queue::Selection;
///
/// # async fn example(queues: devts_nodes::queue::QueuesHandle) -> devts::Result {
/// for queue in queues.stats().await? {
///     for job in queues.dead_jobs(&queue.name, None).await? {
///         println!("job {} of {}: {}", job.id, queue.name, job.error);
///     }
///     queues.retry_dead(&queue.name, Selection::All).await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct QueuesHandle {
    store: StoreHandle<Queues>,
}

impl From<NodeHandle<Store<Queues>>> for QueuesHandle {
    fn from(node: NodeHandle<Store<Queues>>) -> QueuesHandle {
        StoreHandle::from(node).into()
    }
}

impl From<StoreHandle<Queues>> for QueuesHandle {
    fn from(store: StoreHandle<Queues>) -> QueuesHandle {
        upkeep::start(&store);
        QueuesHandle { store }
    }
}

impl QueuesHandle {
    /// Returns the queue with this name, of 1 to 128 bytes. The first push creates it.
    pub fn queue<T>(&self, name: impl Into<String>) -> Queue<T> {
        Queue::new(self.store.clone(), name.into())
    }

    /// Returns the store that holds the queues, for its leases, schedules and map.
    pub fn store(&self) -> &StoreHandle<Queues> {
        &self.store
    }

    /// Returns the depth, age and failures of all queues, sorted by name. The read is linearizable.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn stats(&self) -> Result<Vec<QueueStats>, StoreError> {
        let time = self.store.time().await?;
        self.store.read(move |queues| queues.stats(time)).await
    }

    /// Returns up to 100 dead letters of a queue, in the order of their ids. The read is linearizable.
    ///
    /// To get more, pass the last id as `after`, until the result is empty.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn dead_jobs(&self, queue: &str, after: Option<JobId>) -> Result<Vec<DeadJob>, StoreError> {
        let queue = queue.to_owned();
        self.store.read(move |queues| queues.dead_jobs(&queue, after)).await
    }

    /// Makes dead letters ready again, with a fresh count of attempts. Returns how many there were.
    ///
    /// A retried dead letter can run beside a newer job that has the same [key](super::Push::dedup_key).
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::apply`].
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may or may not take effect.
    pub async fn retry_dead(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64, StoreError> {
        self.count(Operation::RetryDead { queue: queue.into(), jobs: jobs.into() }).await
    }

    /// Deletes dead letters. Returns how many there were.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::apply`].
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may or may not take effect.
    pub async fn delete_dead(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64, StoreError> {
        self.count(Operation::DeleteDead { queue: queue.into(), jobs: jobs.into() }).await
    }

    /// Makes waiting jobs due now, ending their delay or backoff. Returns how many were selected.
    ///
    /// ```no_run
    /// # async fn example(queues: devts_nodes::queue::QueuesHandle) -> devts::Result {
    /// queues.retry_waiting("mail", devts_nodes::queue::Selection::All).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::apply`].
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may or may not take effect.
    pub async fn retry_waiting(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64, StoreError> {
        self.count(Operation::RetryWaiting { queue: queue.into(), jobs: jobs.into() }).await
    }

    /// Deletes waiting jobs, whether ready or delayed. Returns how many there were. Running jobs stay.
    ///
    /// ```no_run
    /// # async fn example(queues: devts_nodes::queue::QueuesHandle) -> devts::Result {
    /// let reminder = queues.queue("reminders").push(42).delay(std::time::Duration::from_secs(3600)).await?;
    /// queues.delete_waiting("reminders", reminder.id).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::apply`].
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may or may not take effect.
    pub async fn delete_waiting(&self, queue: &str, jobs: impl Into<Selection>) -> Result<u64, StoreError> {
        self.count(Operation::DeleteWaiting { queue: queue.into(), jobs: jobs.into() }).await
    }

    #[inline(never)]
    fn count(&self, operation: Operation) -> ErasedFuture<'_, Result<u64, StoreError>> {
        ErasedFuture::new(async move {
            match self.store.apply(Command(operation)).await?.0 {
                Response::Count(count) => Ok(count),
                _ => unreachable!("the operation returns a count"),
            }
        })
    }
}
