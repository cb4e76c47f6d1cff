//! Durable job queues: any instance pushes a job, and a worker on any instance runs it at least once.
//!
//! The queues are a state machine, [`Queues`], on a [`Store`](crate::store::Store). The same store also
//! serves your leases and schedules, through [`QueuesHandle::store`].
//!
//! ```no_run
//! use devts_nodes::queue::{Queues, QueuesHandle};
//! use devts_nodes::store::Store;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Mail {
//!     to: String,
//! }
//!
//! async fn send(mail: Mail) -> std::io::Result<()> {
//!     println!("sending to {}", mail.to);
//!     Ok(())
//! }
//!
//! # async fn example() -> devts::Result {
//! let process = devts::Process::from_env()?;
//! let store = Store::on(process.disk("store")?).machine::<Queues>();
//! let queues = QueuesHandle::from(process.join(store).await?);
//!
//! queues.queue::<Mail>("mail").workers(4, async |mail| send(mail).await);
//! queues.queue::<Mail>("mail").push(Mail { to: "ada@example.com".into() }).await?;
//! process.run_until(std::future::pending::<()>()).await
//! # }
//! ```
//!
//! # Guarantees
//!
//! - When [`Queue::push`] returns `Ok`, the job is durable on a quorum. It stays in the queue until a handler
//!   has completed it, until you delete or [replace](Push::replace_key) it, or until it has been a dead
//!   letter for [too long](Queue::dead_retention).
//! - A job can run more than once, and after a partition or a pause two runs can overlap. Make handlers
//!   idempotent, for example with [`Attempt::idempotency_key`].
//! - Jobs start in the order in which they become due, and can finish in any order.
//! - Workers keep and lose their claims by monotonic clocks. Only delays and backoff use wall clocks, through
//!   the [time of the store](crate::store::StoreHandle::time), which one wrong clock of three does not move.
//!
//! # What happens to a job
//!
//! | event | effect | dead letter |
//! |---|---|---|
//! | the handler returns an error, panics or times out | retried with [backoff](Queue::backoff) | after three weeks, or [`max_attempts`](Queue::max_attempts) |
//! | the handler returns [`Retry::after`] or [`Retry::at`] | runs again then, or later in a throttled backlog, without using an attempt | never |
//! | the handler returns [`Retry::never`] | is not retried | immediately |
//! | its worker crashes or is cut off | returns to the queue after 3 to 10 s, with backoff from the second time on | after 5 times |
//! | the worker cannot decode it, or would [drop a field](Queue#changing-the-type) | offered again with backoff, for a newer binary | after three weeks |
//! | it outlasts the [grace period](Queue::grace_period) of a stop | runs elsewhere immediately | never |
//!
//! A stop that cannot reach a quorum cannot record outcomes, and so counts as a crash. Synchronous code
//! belongs in [`Queue::blocking_workers`].
//!
//! The second, third and fourth time that a job loses its worker, it waits for a random delay of up to 10, 20
//! and 40 s.
//!
//! A worker renews its claims every second, and keeps them for as long as it can reach a quorum and its
//! replica is current. They expire after 10 s without a renewal, or after 3 s if its node has left the view.
//! Only time with a quorum counts. A job whose worker was killed after a stop signal does not become a dead
//! letter for that reason.
//!
//! While a majority of the wall clocks is wrong, delays and backoff are inaccurate. After those clocks are
//! set back, and until they have caught up, jobs can be due up to 1 s early, or late.
//!
//! # Waiting for a rate limit
//!
//! Return the wait of a [rate limiter](crate::rate_limit::RateLimiter) as [`Retry::after`]. When 16 or more
//! jobs are postponed repeatedly and complete only a few at a time, the workers spread their next runs over
//! the first half of the time that this backlog needs. The jobs then leave at the limiter's rate, in no
//! particular order, and each takes only a few runs.
//!
//! A job never runs earlier than it has asked for, and is spread over at most eight times as long as it has
//! been postponed already. It runs on time after its first postponement, and during an outage in which no
//! postponed job completes. A [concurrency key](Push::concurrency_key) for each tenant keeps a small tenant
//! from waiting for the backlog of a large one. Jobs that wait for different limits need different keys or
//! queues, or the slower limit also slows down the others.
//!
//! Many jobs that poll with `Retry::after` look like such a backlog. To poll at a fixed interval, let the job
//! [push its next run](Push::dedup_key).
//!
//! # Limits
//!
//! An encoded job can have 256 KiB, and can be delayed by up to 365 days. By default a queue holds [100 000
//! unfinished jobs](Queue::capacity) and 64 MiB. Each job counts as its encoding, its deduplication key and
//! about 520 bytes. All queues share 128 MiB, but each can always use an equal part of that, and what its
//! capacity has beyond 64 MiB. [Dead letters](Queue::dead_capacity) have the same limits again, so they do
//! not block a push.
//!
//! - Each queue can always use 4 MiB. Apart from that, all queues hold at most 896 MiB, with their dead
//!   letters.
//! - At most 256 queues can hold jobs, and the name of a queue can have 128 bytes.
//! - One job can push 3 000 000 jobs with [`Queue::push_all`], in all its runs together. Each adds 16
//!   bytes to its size.
//! - The stored error of an attempt is truncated to 300 bytes.
//!
//! # Pushing after a database commit
//!
//! Insert a row into an outbox table in the same transaction as your data, and relay the rows under a lease:
//!
//! ```
//! // This stands for your database.
//! #[derive(Clone)]
//! struct Database;
//!
//! impl Database {
//!     async fn read_outbox(&self) -> std::io::Result<Vec<(i64, String)>> { Ok(Vec::new()) }
//!     async fn delete_from_outbox(&self, _id: i64) -> std::io::Result<()> { Ok(()) }
//! }
//!
//! /// Call this at startup, on every instance.
//! fn start_relay(services: &devts_nodes::Services, database: Database) {
//!     let mails = services.queue::<(i64, String)>("outbox-mails");
//!     let node = services.store().node().clone();
//!     services.lease("outbox").spawn(async move |_lease| {
//!         loop {
//!             // SELECT id, address FROM outbox ORDER BY id LIMIT 100
//!             let rows = database.read_outbox().await?;
//!             if rows.is_empty() {
//!                 node.sleep(std::time::Duration::from_secs(1)).await;
//!             }
//!             for (id, address) in rows {
//!                 mails.push((id, address)).dedup_key(format!("outbox/{id}")).await?;
//!                 database.delete_from_outbox(id).await?; // only once the job is durable
//!             }
//!         }
//!     });
//! }
//! ```
//!
//! After an error or a crash, the relay starts again with the rows that are left, so it can push a row twice.
//! If the first job has completed by then, the row becomes a second job with another idempotency key. The
//! handler should therefore recognize a repetition by the row's id, which the table must never reuse. A row
//! that is too large for a job holds up the rows behind it, so keep the rows small.

mod announce;
mod capacity;
mod connect;
mod error;
mod handle;
mod header;
mod idempotency;
mod limits;
mod logging;
pub(crate) mod machine;
mod parent;
mod push;
mod remote;
mod report;
mod settings;
mod shared;
mod sip;
mod trace;
mod typed;
mod typed_workers;
mod upkeep;
mod worker;

pub use devts_store::Retry;
pub use error::QueueError;
pub use handle::QueuesHandle;
pub use idempotency::IdempotencyKey;
pub use machine::Queues;
pub use push::bulk::{PushAll, PushAllError, PushedAll};
pub use push::single::{Push, Pushed};
pub use remote::RemoteQueues;
pub use report::{DeadJob, JobId, QueueStats, Selection};
pub use typed::Queue;
pub use worker::Workers;
pub use worker::handler::Attempt;
