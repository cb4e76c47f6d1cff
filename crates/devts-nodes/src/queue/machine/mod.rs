//! `Queues`: the replicated state of all queues. It does no I/O.
//!
//! The state is stored as CBOR with named fields. A new field needs `#[serde(default)]`, and only new
//! commands may change it. It is omitted while it has its default, so that a job takes no more space.
//! `tests.rs` has the samples that every release must read.

pub(crate) mod command;
mod gauges;
pub(super) mod inspect;
pub(super) mod job;
mod jobs;
pub(super) mod postponed;
mod push;
mod queue_map;
pub(super) mod round;
mod slot;
pub(super) mod state;
#[cfg(test)]
mod tests;
mod timeline;
mod upkeep;
mod waiting;

use crate::queue::announce;
use command::{Batch, BatchJob, Command, Exchange, OnConflict, Operation, Reply, Response, RunLimits};
use devts::Cluster;
use devts::codecs::Codec;
use devts::toolkit::to_cbor_unchecked;
use devts_store::{At, Machine};
use job::is_default;
use queue_map::QueueMap;
use serde::{Deserialize, Serialize};
use state::{QueueState, millis};
use std::time::Duration;

/// The state machine that holds all job queues of a store.
///
/// Pass it to [`Store::machine`](crate::store::Store::machine), and use it through a
/// [`QueuesHandle`](crate::queue::QueuesHandle). See the [module documentation](crate::queue) for an example.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Queues {
    queues: QueueMap,
    /// The time of the last command. A read can carry an earlier time, at which a new job would seem delayed.
    time: u64,
    /// A job's id is the log index of its push plus this number, which grows when a push adds several jobs.
    #[serde(default, skip_serializing_if = "is_default")]
    extra_ids: u64,
}

impl Machine for Queues {
    const NAME: &'static str = "queues";
    const MAX_BYTES: usize = 1 << 30;
    type Command = Command;
    type Reply = Reply;

    fn apply(&mut self, Command(operation): Command, at: &mut At) -> Reply {
        let time = millis(at.time());
        self.time = time;
        // A push can also add a child to a job of another queue, but no observer reads children.
        at.mark_changed(operation.queue());
        Reply(match operation {
            Operation::Push { queue, job, bounds } => {
                let jobs = vec![BatchJob { job, on_conflict: OnConflict::Discard, mark: None }];
                Response::Pushed(self.push(&queue, Batch { jobs, bounds, parent: None }, at))
            }
            Operation::PushAll { queue, batch } => Response::Pushed(self.push(&queue, batch, at)),
            Operation::Exchange { queue, exchange } => {
                self.exchange(&queue, exchange, RunLimits::default(), at)
            }
            Operation::LimitedExchange { queue, exchange, limits } => {
                self.exchange(&queue, exchange, limits, at)
            }
            Operation::RemoveDead { queue, retention } => {
                self.count(&queue, |queue| queue.remove_dead(retention, time))
            }
            Operation::Raise { queue, capacity } => self.count(&queue, |queue| {
                queue.raised = Some(capacity);
                1
            }),
            Operation::Expire { queue, expiry } => self.count(&queue, |queue| queue.expire(expiry, at)),
            Operation::RetryDead { queue, jobs } => self.count(&queue, |queue| queue.retry_dead(jobs, time)),
            Operation::DeleteDead { queue, jobs } => self.count(&queue, |queue| queue.delete_dead(jobs)),
            Operation::RetryWaiting { queue, jobs } => {
                self.count(&queue, |queue| queue.retry_waiting(jobs, time))
            }
            Operation::DeleteWaiting { queue, jobs } => {
                self.count(&queue, |queue| queue.delete_waiting(jobs))
            }
            Operation::Advance { queue, from, by } => {
                self.count(&queue, |queue| queue.advance(from, by, time))
            }
        })
    }

    /// A push reserves all the space that its job will need, and the other commands are how a queue drains.
    fn makes_room(Command(operation): &Command) -> bool {
        !matches!(operation, Operation::Push { .. } | Operation::PushAll { .. })
    }

    fn publish_gauges(&self, node: &Cluster, time: Duration) {
        gauges::publish(node, self.stats(time));
        announce::all(node, &self.queues.keys().map(|name| (name.as_str(), self.usage(name))).collect());
    }

    fn query(&self, query: &[u8], time: Duration) -> Option<Vec<u8>> {
        self.respond(Codec::Cbor.decode(query).ok()?, time)
    }

    fn encode_reply(Reply(response): Reply) -> Vec<u8> {
        match response {
            Response::Count(count) => to_cbor_unchecked(&count).unwrap_or_default(),
            Response::Pushed(reply) => to_cbor_unchecked(&reply).unwrap_or_default(),
            Response::Claims(_) => Vec::new(),
        }
    }
}

impl Queues {
    fn exchange(&mut self, queue: &str, exchange: Exchange, limits: RunLimits, at: &At) -> Response {
        let claims = self.queues.change(queue, |queue| queue.exchange(exchange, limits, at));
        Response::Claims(claims.unwrap_or_default())
    }

    fn count(&mut self, queue: &str, change: impl FnOnce(&mut QueueState) -> u64) -> Response {
        Response::Count(self.queues.change(queue, change).unwrap_or(0))
    }
}
