//! Serves the reads of this node's callers.
//!
//! A linearizable [`read`] is [`unconfirmed`] until the leader has named the index that it must see
//! (ReadIndex), for which it needs [`rounds`]. Every read then waits in a [`queue`] until this node has
//! applied its index.
//!
//! The closures run in short slices, so that Raft gets its turns however many there are. An overload refuses
//! only the reads that wait for a slice, because the others cost nothing while they wait.

mod queue;
pub(crate) mod read;
pub(super) mod restart;
mod rounds;
mod unconfirmed;

use super::Server;
use super::context::Cx;
use crate::error::StoreError;
use crate::raft::lateness::TICK;
use crate::raft::message::{AttestedRead, ClientRequest, ClientResponse};
use crate::raft::replica::Replica;
use crate::server::health::duties::Duty;
use crate::server::machine::slices::Slices;
use crate::support::inbox::{Arrivals, Queued};
use crate::support::lanes::{Lane, Lanes};
use crate::support::overload::{Excess, Priority, report_refusals};
use devts::NodeId;
use devts::errors::RequestError;
use queue::Queue;
use read::{Freshness, Read};
use rounds::{Requester, Rounds};
use std::fmt;
use std::time::Duration;
use unconfirmed::{IndexRequest, Leader, Unconfirmed};

/// The shortest [slice](crate::server::machine::slices) for running reads.
const SLICE: Duration = Duration::from_millis(2);
/// How long a request for a read index waits at least. It also serves reads that are more patient than its
/// last one.
const MIN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Reads {
    unconfirmed: Unconfirmed,
    rounds: Rounds,
    /// The monotonic reads that wait after a [`restart`], or while the store is superseded. A follower that
    /// only lags recovers from that.
    suspended: Vec<Read>,
    queues: Queues,
    /// The earliest term in which a queued read may have got an index that is not committed yet.
    oldest_term: Option<u64>,
    slices: Slices,
    served: u64,
}

/// The reads that know which index they need.
#[derive(Default)]
struct Queues {
    urgent: Queue,
    ordinary: Lanes<Queue>,
}

impl Queues {
    #[inline] // to avoid copying the `Read`
    fn enqueue(&mut self, index: u64, read: Read) {
        // A node without a replica has applied index 0.
        match read.priority {
            Priority::Urgent => self.urgent.push(index.max(1), read),
            Priority::Ordinary => self.ordinary.of(read.issuer).calls.push(index.max(1), read),
        }
    }

    #[inline]
    fn has_due(&self, applied: u64) -> bool {
        self.urgent.has_due(applied) || self.ordinary.iter().any(|lane| lane.calls.has_due(applied))
    }

    fn pop_due(&mut self, applied: u64) -> Option<Read> {
        self.urgent.pop_due(applied).or_else(|| self.ordinary.pop(|reads| reads.pop_due(applied)))
    }
}

impl Reads {
    pub(super) fn is_overloaded(&self, now: Duration) -> bool {
        self.queues.ordinary.is_overloaded(now)
    }

    fn on_response(&mut self, request: IndexRequest, response: Result<u64, StoreError>, now: Duration) {
        match response {
            Ok(index) => {
                self.oldest_term = Some(self.oldest_term.map_or(request.term, |term| term.min(request.term)));
                for read in self.unconfirmed.confirm(request, now) {
                    self.queues.enqueue(index, read);
                }
            }
            Err(error) => self.unconfirmed.on_failure(request, error),
        }
    }

    /// Requests a new index for the reads whose entry an election may have lost. In a store without further
    /// writes, the log would never reach it again.
    fn repeat_after_election(&mut self, replica: &Replica) {
        if self.oldest_term.take_if(|term| *term < replica.term()).is_none() {
            return;
        }
        let Queues { urgent, ordinary } = &mut self.queues;
        for queue in ordinary.iter_mut().map(|lane| &mut lane.calls).chain([urgent]) {
            queue.take_linearizable_after(replica.committed()).for_each(|read| self.unconfirmed.push(read));
        }
    }

    /// Fails the queued reads that have waited too long, and returns how many have got `Busy`. `of_lag` is
    /// the error for those whose index is beyond `applied`.
    fn review_queues(&mut self, applied: u64, of_lag: &StoreError, now: Duration) -> u64 {
        self.queues
            .urgent
            .fail(|index, read| (index > applied && read.has_expired(now)).then(|| of_lag.clone()));
        let mut busy = 0;
        for Lane { calls, overload, .. } in self.queues.ordinary.iter_mut() {
            calls.fail(|index, read| {
                let error = if index > applied {
                    read.has_expired(now).then(|| of_lag.clone())
                } else {
                    let must_refuse = self.slices.has_backlog()
                        && (overload.must_refuse(read.waiting(now), self.served, now)
                            || read.has_expired(now));
                    must_refuse.then_some(StoreError::Busy)
                };
                busy += u64::from(error == Some(StoreError::Busy));
                error
            });
        }
        self.queues.ordinary.prune(Queue::is_empty, now);
        busy
    }
}

impl fmt::Debug for Reads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reads").finish_non_exhaustive()
    }
}

impl Server {
    /// The turn that follows the first read in an empty inbox.
    pub(crate) fn on_reads(&mut self, arrivals: Arrivals<Read>, cx: &mut Cx) {
        let now = cx.now();
        arrivals.take().into_iter().for_each(|read| self.accept_read(read, now));
        self.serve_reads(cx);
    }

    #[inline] // to avoid copying the `Read`
    fn accept_read(&mut self, mut read: Read, now: Duration) {
        if let Some(refusal) = self.refusal_of(&read) {
            return drop(read.unless(Some(refusal)));
        }
        match read.freshness {
            Freshness::Linearizable => {
                read.highest_seen = self.common.machine.verifier().map(|check| check.highest_seen());
                self.common.reads.unconfirmed.push(read);
            }
            Freshness::Monotonic => self.accept_local_read(read, now),
            Freshness::Any => self.common.reads.queues.enqueue(0, read),
        }
    }

    /// The local reads of a split store still work, so that an operator can find the right state. So do the
    /// urgent ones of leases and backups, which time out if the store is down.
    #[inline]
    fn refusal_of(&self, read: &Read) -> Option<StoreError> {
        let refusal = self.refusal()?;
        let is_affected = read.freshness == Freshness::Linearizable || self.common.down.is_some();
        (is_affected && read.priority == Priority::Ordinary).then_some(refusal)
    }

    fn accept_local_read(&mut self, read: Read, now: Duration) {
        // A suspended read is looked at once per tick, and must not expire for a wait that is optional.
        let can_wait = now + TICK < read.started + read.timeout / 2;
        if self.is_superseded() || (can_wait && self.is_restart_pending(now)) {
            return self.common.reads.suspended.push(read);
        }
        let recovered = self.phase.member().map_or(0, |member| member.restart.committed);
        self.common.reads.queues.enqueue(self.common.machine.observed_index().max(recovered), read);
    }

    fn is_restart_pending(&self, now: Duration) -> bool {
        self.phase.member().is_some_and(|member| member.restart.is_pending(&member.replica, now))
    }

    /// Takes each read as far as it can go now. This is cheap if there is none.
    pub(super) fn serve_reads(&mut self, cx: &mut Cx) {
        if !self.common.reads.unconfirmed.is_empty() {
            // What this starts serves many callers, so it belongs to the trace of none.
            devts::traces::untraced(|| self.request_read_index(cx));
        }
        if !self.common.reads.slices.is_paused() && self.common.reads.queues.has_due(self.applied()) {
            self.run_slice(cx);
            if self.common.host.holds_back_awaited_commands() {
                self.advance(cx); // a follower may be gathering the commands that a barrier needs
            }
        }
    }

    fn request_read_index(&mut self, cx: &mut Cx) {
        let leader = self.leader(cx.id()).map(|node| Leader { node, term: self.term() });
        let unconfirmed = &mut self.common.reads.unconfirmed;
        unconfirmed.set_leader(leader);
        let now = cx.now();
        let Some((leader, due)) = leader.zip(unconfirmed.next_request(now)) else { return };
        if !self.common.batch_timer.is_due(due, cx) {
            return;
        }
        let request = unconfirmed.begin_request(leader.term, now);
        if leader.node == cx.id() {
            self.begin_round(Requester::ThisNode(request), cx);
        } else {
            self.ask_leader(leader.node, request, cx);
        }
    }

    fn ask_leader(&self, leader: NodeId, request: IndexRequest, cx: &Cx) {
        let member = self.phase.member().filter(|member| member.may(Duty::Attest, cx.now()));
        let attestation = member.and_then(|member| member.replica.attestation());
        let timeout = request.timeout.max(MIN_TIMEOUT);
        let node = cx.handle();
        let response = async move {
            match attestation {
                Some(follower) => node.request(leader, AttestedRead { follower }).timeout(timeout).await,
                None => node.request(leader, ClientRequest::Read).timeout(timeout).await,
            }
        };
        cx.then(response, |server, cx, response| {
            server.common.reads.on_response(request, read_index(response), cx.now());
            server.serve_reads(cx);
        });
    }

    fn run_slice(&mut self, cx: &Cx) {
        let applied = self.applied();
        let end = self.common.reads.slices.begin(SLICE, cx.now()).end;
        let mut has_local_readers = false;
        while let Some(read) = self.common.reads.queues.pop_due(applied) {
            // The replica has gone back after a disk error, and this read got its index before that.
            // A feed that started from this state would miss what the replay does not repeat.
            let observed = self.common.machine.observed_index();
            if applied < observed && read.freshness != Freshness::Any {
                self.common.reads.queues.enqueue(observed, read);
                continue;
            }
            has_local_readers |= read.freshness == Freshness::Monotonic;
            if !read.is_cancelled() {
                read.run(self);
                self.common.reads.served += 1;
            }
            if self.common.reads.queues.has_due(applied) && cx.now() >= end {
                self.common.reads.slices.pause(cx.now());
                let resume = |server: &mut Server, cx: &mut Cx| {
                    let has_work = server.common.reads.queues.has_due(server.applied());
                    server.common.reads.slices.resume(has_work);
                    server.serve_reads(cx);
                };
                return devts::traces::untraced(|| cx.handle().post(resume));
            }
        }
        if has_local_readers && !self.is_superseded() && !self.is_restart_pending(cx.now()) {
            self.common.machine.lend(applied, cx);
        }
    }

    /// Fails the reads that have timed out, or that an overload refuses.
    pub(super) fn review_reads(&mut self, cx: &Cx) {
        let now = cx.now();
        self.common.reads.unconfirmed.tick(now);
        self.common.reads.rounds.tick();
        self.phase.replica().inspect(|replica| self.common.reads.repeat_after_election(replica));
        for read in std::mem::take(&mut self.common.reads.suspended) {
            read.unless_expired(&StoreError::NoMajority, now)
                .into_iter()
                .for_each(|read| self.accept_read(read, now));
        }
        let of_lag = self.error_of_lag();
        let applied = self.applied();
        let reads = &mut self.common.reads;
        let busy = reads.review_queues(applied, &of_lag, now);
        report_refusals(cx, busy, reads.is_overloaded(now).then_some(Excess::Reads));
    }

    /// Returns the error for a read whose index this node has not applied in time.
    fn error_of_lag(&self) -> StoreError {
        if self.is_disk_full() {
            StoreError::StorageFull
        } else if self.phase.member().is_some_and(|member| member.applying.has_backlog()) {
            StoreError::Busy
        } else {
            StoreError::NoMajority
        }
    }
}

fn read_index(response: Result<ClientResponse, RequestError>) -> Result<u64, StoreError> {
    match response {
        Ok(ClientResponse::Read(index)) => Ok(index),
        Ok(ClientResponse::Refused(refusal)) => Err(StoreError::of(refusal)),
        Err(RequestError::Busy { .. } | RequestError::Full { .. }) => Err(StoreError::Busy),
        Ok(ClientResponse::Write(_)) | Err(_) => Err(StoreError::NoMajority),
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Freshness, Priority, Read, Reads, Replica, Server};
    use crate::support::lanes::Issuer;
    use devts::__private::Scope;
    use futures_channel::oneshot;

    #[test]
    fn read_of_an_uncommitted_index_gets_a_new_one_after_an_election() {
        let (caller, _result) = oneshot::channel();
        let mut reads = Reads::default();
        reads.unconfirmed.push(Read {
            work: Box::new((|_: &mut Server| (), caller)),
            freshness: Freshness::Linearizable,
            priority: Priority::Ordinary,
            issuer: Issuer::ThisNode,
            started: Duration::ZERO,
            timeout: Duration::MAX,
            scope: Scope::current(),
            highest_seen: None,
        });
        let request = reads.unconfirmed.begin_request(1, Duration::ZERO);
        reads.on_response(request, Ok(9), Duration::ZERO);

        let mut replica = Replica::new_store(2, [1, 2, 3].into());
        for (term, is_repeated) in [(1, false), (2, true)] {
            replica.adopt_term(term, 1);
            reads.repeat_after_election(&replica);
            assert_eq!(reads.queues.has_due(9), !is_repeated);
            assert_eq!(reads.unconfirmed.next_request(Duration::ZERO).is_some(), is_repeated);
        }
    }
}
