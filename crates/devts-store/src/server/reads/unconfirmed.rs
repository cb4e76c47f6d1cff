//! The linearizable reads that wait for a read index from the leader.
//!
//! One request serves all reads that were waiting when it was sent. A later read must never take its
//! response, because a write may have been acknowledged between the two.

use super::read::Read;
use crate::batching::{Backlog, Batcher, Due, MAX_IN_FLIGHT};
use crate::error::StoreError;
use devts::NodeId;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// A deposed leader may never respond, so its requests are sent again to the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) node: NodeId,
    pub(super) term: u64,
}

/// A request in flight.
pub(super) struct IndexRequest {
    /// The number of the last read that it serves.
    last_read: u64,
    /// The term of the leader that was asked.
    pub(super) term: u64,
    sent_at: Duration,
    /// The timeout of that read.
    pub(super) timeout: Duration,
    in_flight: Arc<()>,
}

#[derive(Default)]
pub(super) struct Unconfirmed {
    /// The reads with their numbers, which ascend.
    reads: VecDeque<(u64, Read)>,
    last_number: u64,
    requests: Requests,
}

/// The requests to one leader.
#[derive(Default)]
struct Requests {
    leader: Option<Leader>,
    /// Each request holds a clone.
    in_flight: Arc<()>,
    /// The number of the last read that has a request.
    last_read: u64,
    batcher: Batcher,
    /// Why the last request has failed.
    error: Option<StoreError>,
    /// Set from a failure until the next tick.
    is_paused: bool,
}

impl Unconfirmed {
    pub(super) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    pub(super) fn push(&mut self, read: Read) {
        self.last_number += 1;
        self.reads.push_back((self.last_number, read));
    }

    pub(super) fn set_leader(&mut self, leader: Option<Leader>) {
        if self.requests.leader != leader {
            self.requests = Requests { leader, ..Requests::default() };
        }
    }

    /// Returns when the next request is due, or `None` if that takes a read, a response or a tick.
    pub(super) fn next_request(&mut self, now: Duration) -> Option<Due> {
        let requests = &mut self.requests;
        let has_reads = self.reads.back().is_some_and(|(number, _)| *number > requests.last_read);
        let in_flight = Arc::strong_count(&requests.in_flight) - 1;
        let backlog = Backlog { is_delivering: in_flight > 0, ..Backlog::default() };
        (has_reads && !requests.is_paused && in_flight < MAX_IN_FLIGHT)
            .then(|| requests.batcher.due(backlog, now))
    }

    pub(super) fn begin_request(&mut self, term: u64, now: Duration) -> IndexRequest {
        self.requests.last_read = self.last_number;
        self.requests.batcher.on_started(now);
        let timeout = self.reads.back().map_or(Duration::ZERO, |(_, read)| read.timeout);
        IndexRequest {
            last_read: self.last_number,
            term,
            sent_at: now,
            timeout,
            in_flight: self.requests.in_flight.clone(),
        }
    }

    /// Removes the reads that the response to this request is valid for.
    pub(super) fn confirm(&mut self, request: IndexRequest, now: Duration) -> impl Iterator<Item = Read> {
        self.requests.batcher.on_delivered(now - request.sent_at, now);
        self.requests.error = None;
        let count = self.reads.partition_point(|(number, _)| *number <= request.last_read);
        self.reads.drain(..count).map(|(_, read)| read)
    }

    pub(super) fn on_failure(&mut self, request: IndexRequest, error: StoreError) {
        if Arc::ptr_eq(&request.in_flight, &self.requests.in_flight) {
            self.requests.last_read = 0;
            self.requests.error = Some(error);
            self.requests.is_paused = true;
        }
    }

    /// Fails the reads that have timed out, drops those that were cancelled, and ends a pause.
    pub(super) fn tick(&mut self, now: Duration) {
        let error = self.requests.error.as_ref().unwrap_or(&StoreError::NoMajority);
        let keep = |(number, read): (u64, Read)| Some((number, read.unless_expired(error, now)?));
        self.reads = std::mem::take(&mut self.reads).into_iter().filter_map(keep).collect();
        self.requests.error.take_if(|_| self.reads.is_empty());
        self.requests.is_paused = false;
    }
}
