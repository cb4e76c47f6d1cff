//! Serves the operations that reach a hub, and fetches their buckets first while a hand-over is in progress.

use super::events::{Apply, Fetch, Fetched, Operation, Outcome, RECORDS_PER_MESSAGE};
use super::state::{Host, RateLimits, then};
use super::waiting::{Pending, Ticket};
use devts::handlers::Reply;
use devts::membership::Life;
use devts::toolkit::warn_throttled;
use devts::{Cluster, Context, Error};
use devts_store::__private::network::scale_timeout;
use std::time::Duration;

/// How many operations can wait for their buckets. The callers of further operations retry.
const MAX_WAITING: usize = 16 * RECORDS_PER_MESSAGE;
/// When a fetch is repeated. It is independent of the deadlines, because under load some operation is always
/// about to expire.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause after a fetch that a peer has failed, or has responded to with another roster.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// A timer cannot be cancelled, so this bounds how long it outlives the operations that it was set for.
const MAX_ALARM_DELAY: Duration = Duration::from_secs(1);

impl RateLimits {
    pub(crate) fn serve(&mut self, apply: Apply, reply: Reply<Outcome>, cx: &Context<impl Host>) {
        let Apply { bucket, operation, max_wait } = apply;
        let deadline = cx.now().saturating_add(max_wait);
        let id = bucket.bucket_id();
        self.advance(cx);
        self.dispatch(Pending { id, bucket, operation, deadline, reply }, cx);
        self.serve_waiting(cx);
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
        } else if pending.deadline <= cx.now() && (owner == cx.id() || !self.roster.is_aside) {
            self.decide_unconfirmed(pending, cx);
        } else if owner == cx.id() && self.waiting.len() < MAX_WAITING {
            self.waiting.push(pending);
        } else {
            pending.reply.send(Outcome::Redirected(owner));
        }
    }

    fn decide_unconfirmed(&mut self, pending: Pending, cx: &Context<impl Host>) {
        if let Operation::Refund(_) = pending.operation {
            let text = "no permits were returned, because the key is still being handed over; retry later";
            return pending.reply.fail(Error::msg(text));
        }
        self.waiting.unconfirmed += 1;
        let text = "decided a rate limit check without the key's previous owner, so the key may exceed its \
                    limit. An instance is unreachable or overloaded, or the views differ";
        warn_throttled(cx, "devts::hub", "rate limit unconfirmed", text);
        self.decide(pending, cx);
    }

    fn decide(&mut self, pending: Pending, cluster: &Cluster) {
        let verdict = self.buckets.apply(&pending.bucket, pending.id, pending.operation, cluster.now());
        pending.reply.send(Outcome::Decided(verdict));
    }

    /// Decides the operations that need not or cannot wait any longer, and fetches the buckets of the rest.
    pub(super) fn serve_waiting(&mut self, cx: &Context<impl Host>) {
        // The operations get new tickets, so what was fetched for an earlier roster confirms none of them.
        if std::mem::replace(&mut self.waiting.epoch, self.roster.epoch) != self.roster.epoch {
            self.waiting.take_all().into_iter().for_each(|pending| self.dispatch(pending, cx));
        }
        if self.waiting.len() == 0 {
            return;
        }
        let peers: Vec<Life> = self.roster.unswept().collect();
        let confirmed = peers.iter().map(|peer| self.roster.peers[peer].fetched).min().unwrap_or(Ticket::MAX);
        while let Some(pending) = self.waiting.pop_until(confirmed) {
            self.decide(pending, cx);
        }
        while let Some(pending) = self.waiting.pop_expired(cx.now()) {
            self.decide_unconfirmed(pending, cx);
        }
        peers.into_iter().for_each(|peer| self.fetch(peer, cx));
        self.set_alarm(cx);
    }

    /// Fetches the next batch of buckets from a peer. Each peer has its own fetch in flight, so a silent one
    /// does not keep the buckets of the others from arriving.
    fn fetch(&mut self, from: Life, cx: &Context<impl Host>) {
        let Some(peer) = self.roster.peers.get_mut(&from).filter(|peer| !peer.is_fetching) else { return };
        let batch: Vec<_> = self.waiting.after(peer.fetched).take(RECORDS_PER_MESSAGE).collect();
        let Some(&(last, _)) = batch.last() else { return };
        peer.is_fetching = true;
        let progress = self.roster.progress;
        let fetch = Fetch { progress, ids: batch.into_iter().map(|(_, id)| id).collect() };
        let cluster = Cluster::clone(cx);
        let timeout = scale_timeout(cx, FETCH_TIMEOUT);
        let request = async move {
            let response = cluster.request(from.node, fetch).timeout(timeout).await;
            if !response.as_ref().is_ok_and(|fetched| fetched.progress.roster == progress.roster) {
                cluster.sleep(RETRY_DELAY).await;
            }
            response
        };
        then(cx, request, move |limits, cx, response| {
            let mut records = Vec::new();
            let report = response.map(|fetched| {
                records = fetched.records;
                fetched.progress
            });
            let is_confirmed = limits.roster.learn(from, report, cx);
            // After a change of the roster, the sweep may already have passed a bucket that has moved on.
            records.retain(|record| limits.roster.owner(record.id.placement).node == cx.id());
            limits.buckets.import(&records, cx.now());
            if let Some(peer) = limits.roster.peers.get_mut(&from) {
                peer.is_fetching = false;
                if is_confirmed {
                    peer.fetched = last;
                }
            }
        });
    }

    fn set_alarm(&mut self, cx: &Context<impl Host>) {
        let Some(deadline) = self.waiting.next_deadline() else { return };
        let delay = deadline.saturating_sub(cx.now()).min(MAX_ALARM_DELAY);
        let at = deadline.min(cx.now() + delay);
        if self.waiting.alarm.is_none_or(|alarm| at < alarm) {
            self.waiting.alarm = Some(at);
            then(cx, cx.sleep(delay), move |limits, _, ()| {
                _ = limits.waiting.alarm.take_if(|set| *set == at)
            });
        }
    }
}
