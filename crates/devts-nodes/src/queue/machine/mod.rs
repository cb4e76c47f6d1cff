//! `Queues`: the replicated state of all queues. It does no I/O.
//!
//! The state is stored as CBOR with named fields. A new field needs `#[serde(default)]`, and only new
//! commands may change it. `tests.rs` has the samples that every release must read.

pub(super) mod command;
mod gauges;
pub(super) mod inspect;
mod jobs;
pub(super) mod state;
#[cfg(test)]
mod tests;

use crate::queue::report::JobId;
use crate::store::{At, Machine};
use command::{Bounds, Command, NewJob, Operation, Reply, Response, WorkerClaims};
use devts::Cluster;
use devts::codecs::Codec;
use devts::toolkit::to_cbor_unchecked;
use jobs::{Job, State};
use serde::{Deserialize, Serialize};
use state::{QueueState, millis};
use std::collections::BTreeMap;
use std::time::Duration;

/// The state machine that holds all job queues of a store.
///
/// Pass it to [`Store::machine`](crate::store::Store::machine), and use it through a
/// [`QueuesHandle`](crate::queue::QueuesHandle). See the [module documentation](crate::queue) for an example.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Queues {
    queues: BTreeMap<String, QueueState>,
    /// The time of the last command. A read can carry an earlier time, at which a new job would seem delayed.
    time: u64,
}

impl Machine for Queues {
    const NAME: &'static str = "queues";
    type Command = Command;
    type Reply = Reply;

    fn apply(&mut self, Command(operation): Command, at: &mut At) -> Reply {
        let time = millis(at.time());
        self.time = time;
        Reply(match operation {
            Operation::Push { queue, job, bounds } => self.push(queue, job, bounds, at),
            Operation::Exchange { queue, exchange } => Response::Claims(
                self.queues
                    .get_mut(&queue)
                    .map_or_else(WorkerClaims::default, |queue| queue.exchange(exchange, at)),
            ),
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
        !matches!(operation, Operation::Push { .. })
    }

    fn publish_gauges(&self, node: &Cluster, time: Duration) {
        gauges::publish(node, &self.stats(time));
    }

    fn query(&self, query: &[u8], time: Duration) -> Option<Vec<u8>> {
        self.respond(Codec::Cbor.decode(query).ok()?, time)
    }

    fn encode_reply(Reply(response): Reply) -> Vec<u8> {
        match response {
            Response::Count(count) => to_cbor_unchecked(&count).unwrap_or_default(),
            _ => Vec::new(),
        }
    }
}

impl Queues {
    fn push(&mut self, name: String, new: NewJob, bounds: Bounds, at: &At) -> Response {
        let time = millis(at.time());
        let empty = QueueState::default();
        let queue = self.queues.get(&name).unwrap_or(&empty);
        let job = Job {
            payload: new.payload,
            key: new.key,
            pushed: time,
            state: State::Waiting { due: queue.now(time).saturating_add(new.delay) },
            failures: 0,
            losses: 0,
            rejections: 0,
            error: String::new(),
        };
        let jobs = &queue.jobs;
        if let Some(id) = jobs.with_key(&job.key) {
            return Response::Duplicate(id);
        }
        if jobs.len() >= bounds.jobs || jobs.bytes() + job.weight() > bounds.bytes {
            return Response::Full { jobs: jobs.len(), dead: jobs.dead().len() as u64 };
        }
        let total: u64 = self.queues.values().map(|queue| queue.jobs.bytes()).sum();
        if total + job.weight() > bounds.total_bytes || !self.make_space_for(&name, bounds.queues) {
            return Response::AllFull;
        }
        let id = JobId(at.index());
        self.queues.entry(name).or_default().jobs.insert(id, job);
        Response::Pushed(id)
    }

    /// Returns whether a queue with this name exists or can be added. Empty queues are kept for their
    /// counters, until their places are needed.
    fn make_space_for(&mut self, name: &str, max_queues: u64) -> bool {
        if self.queues.contains_key(name) {
            return true;
        }
        if self.queues.len() as u64 >= max_queues {
            self.queues.retain(|_, queue| queue.jobs.len() > 0);
        }
        (self.queues.len() as u64) < max_queues
    }

    fn count(&mut self, queue: &str, change: impl FnOnce(&mut QueueState) -> u64) -> Response {
        Response::Count(self.queues.get_mut(queue).map_or(0, change))
    }
}
