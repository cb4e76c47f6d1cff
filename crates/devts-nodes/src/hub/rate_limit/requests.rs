//! Serves the operations that reach a hub, and fetches their buckets first while a hand-over is in progress.

use super::events::{Apply, BucketId, Check, Fetch, Fetched, Operation, Outcome, RECORDS_PER_MESSAGE};
use super::state::{Host, RateLimits, then};
use crate::network::scale_timeout;
use devts::handlers::Reply;
use devts::toolkit::warn_throttled;
use devts::{Cluster, Context};
use futures_util::future::join_all;
use std::time::Duration;

/// How many operations can wait for the next fetch. The callers of further operations retry.
const MAX_WAITING: usize = 16 * RECORDS_PER_MESSAGE;
/// Bounds how long an operation with a long timeout holds up those that arrive during its fetch.
const MAX_FETCH_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause after a fetch that a peer has failed, or has responded to with another roster.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// An operation that has not been decided yet.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) bucket: Check,
    pub(super) id: BucketId,
    pub(super) operation: Operation,
    /// When the operation stops waiting for other hubs.
    pub(super) deadline: Duration,
    pub(super) reply: Reply<Outcome>,
}

/// The operations that wait for their buckets. One fetch is in flight at a time, for a batch of them.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    queue: Vec<Pending>,
    is_fetching: bool,
    /// The operations that were decided because they could wait no longer.
    pub(super) unconfirmed: u64,
}

impl RateLimits {
    pub(crate) fn serve(&mut self, apply: Apply, reply: Reply<Outcome>, cx: &Context<impl Host>) {
        let Apply { bucket, operation, max_wait } = apply;
        let deadline = cx.now().saturating_add(max_wait);
        self.advance(cx);
        self.dispatch(Pending { id: bucket.bucket_id(), bucket, operation, deadline, reply }, cx);
        self.fetch(cx);
    }

    pub(crate) fn serve_fetch(&mut self, fetch: Fetch, cx: &Context<impl Host>) -> Fetched {
        self.roster.refresh(cx);
        self.roster.learn(cx.origin(), Ok(fetch.progress), cx);
        self.advance(cx);
        let now = cx.now();
        let records = fetch.ids.iter().filter_map(|id| self.buckets.export(*id, now)).collect();
        Fetched { progress: self.roster.progress, records }
    }

    fn dispatch(&mut self, pending: Pending, cx: &Context<impl Host>) {
        let owner = self.roster.owner(pending.id.placement).node;
        if owner == cx.id() && self.roster.unswept().next().is_none() {
            self.decide(pending, cx);
        } else if pending.deadline <= cx.now() {
            self.waiting.unconfirmed += 1;
            let text = "decided a rate limit check without the key's previous owner, so the key may exceed \
                        its limit. An instance is unreachable or overloaded, or the views differ";
            warn_throttled(cx, "devts::hub", "rate limit unconfirmed", text);
            self.decide(pending, cx);
        } else if owner == cx.id() && self.waiting.queue.len() < MAX_WAITING {
            self.waiting.queue.push(pending);
        } else {
            pending.reply.send(Outcome::Redirected(owner));
        }
    }

    fn decide(&mut self, pending: Pending, cx: &Context<impl Host>) {
        match self.roster.last_release_owner(pending.id.placement) {
            Some(hub) => self.decide_with(hub, pending, cx),
            None => self.decide_alone(pending, cx),
        }
    }

    pub(super) fn decide_alone(&mut self, pending: Pending, cluster: &Cluster) {
        let verdict = self.buckets.apply(&pending.bucket, pending.id, pending.operation, cluster.now());
        pending.reply.send(Outcome::Decided(verdict));
    }

    /// Starts the fetch for the oldest waiting operations, unless one is in flight.
    fn fetch(&mut self, cx: &Context<impl Host>) {
        let Waiting { queue, is_fetching, .. } = &mut self.waiting;
        if queue.is_empty() || std::mem::replace(is_fetching, true) {
            return;
        }
        let now = cx.now();
        let timeouts = queue.iter().map(|pending| pending.deadline.saturating_sub(now));
        let timeout = timeouts.fold(scale_timeout(cx, MAX_FETCH_TIMEOUT), Duration::min);
        let batch: Vec<Pending> = queue.drain(..queue.len().min(RECORDS_PER_MESSAGE)).collect();
        let ids: Vec<BucketId> = batch.iter().map(|pending| pending.id).collect();
        let requests = self.roster.unswept().map(|peer| {
            let cluster = Cluster::clone(cx);
            let fetch = Fetch { progress: self.roster.progress, ids: ids.clone() };
            async move { (peer, cluster.request(peer.node, fetch).timeout(timeout).await) }
        });
        let epoch = self.roster.epoch;
        then(cx, join_all(requests), move |limits, cx, responses| {
            let mut is_complete = true;
            let mut records = Vec::new();
            for (peer, response) in responses {
                let report = response.map(|fetched| {
                    records.extend(fetched.records);
                    fetched.progress
                });
                is_complete &= limits.roster.learn(peer, report, cx);
            }
            // After a change of the roster, the sweep may already have passed a bucket that has moved on.
            records.retain(|record| limits.roster.owner(record.id.placement).node == cx.id());
            limits.import(&records, cx);
            if is_complete && limits.roster.epoch == epoch {
                batch.into_iter().for_each(|pending| limits.decide(pending, cx));
                limits.resume(Vec::new(), cx);
            } else {
                then(cx, cx.sleep(RETRY_DELAY), |limits, cx, ()| limits.resume(batch, cx));
            }
        });
    }

    /// Dispatches all waiting operations again after a fetch, starting with those that it has left
    /// `undecided`.
    fn resume(&mut self, undecided: Vec<Pending>, cx: &Context<impl Host>) {
        self.waiting.is_fetching = false;
        for pending in undecided.into_iter().chain(std::mem::take(&mut self.waiting.queue)) {
            self.dispatch(pending, cx);
        }
        self.fetch(cx);
    }
}
