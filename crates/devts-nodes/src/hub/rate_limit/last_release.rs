//! Shares limits with the hubs of the last release, which only take single permits and hand nothing over.
//!
//! Those hubs are not in the roster, so every key has an owner that supports all operations. While they run,
//! that owner takes each single permit from the highest-ranking of them too, and adopts the level that the
//! response reveals. Both releases then enforce one limit, and the bucket survives the exit of either hub.
//!
//! A refund cannot be repeated there, so a refunded bucket is no longer shared.

use super::events::{Check, Operation, Outcome, Verdict};
use super::route::{DEFAULT_TIMEOUT, Route};
use super::state::{Host, RateLimits, then};
use super::waiting::Pending;
use devts::handlers::Reply;
use devts::{Cluster, Context, NodeId};
use devts_store::internal::network::scale_timeout;

impl RateLimits {
    /// Serves a caller of the last release, which cannot follow a redirect.
    pub(crate) fn serve_check(&mut self, check: Check, reply: Reply<Verdict>, cx: &Context<impl Host>) {
        let operation = Operation::Take(1);
        let cluster = Cluster::clone(cx);
        let kind = cx.kind().to_owned();
        let timeout = scale_timeout(cx, DEFAULT_TIMEOUT);
        let route = Route { cluster, kind, bucket: check.clone(), operation, timeout };
        then(cx, route.send(cx.now()), move |limits, cx, verdict| match verdict {
            Ok(verdict) => reply.send(verdict),
            // A hub that is exiting can send no more requests, but has its copy of the bucket.
            Err(_) if cx.is_stopping() => {
                reply.send(limits.buckets.apply(&check, check.bucket_id(), operation, cx.now()));
            }
            Err(error) => reply.fail(error),
        });
    }

    /// Decides together with `hub`, which runs the last release. If it does not respond, the local bucket
    /// decides alone.
    pub(super) fn decide_with(&mut self, hub: NodeId, pending: Pending, cx: &Context<impl Host>) {
        let bucket = self.buckets.get(pending.id, cx.now());
        match (pending.operation, bucket) {
            (Operation::Take(1), _) if bucket.is_none_or(|bucket| bucket.refunds == 0) => {
                self.take_from_both(hub, pending, cx);
            }
            // A probe takes a permit there, which an operation on no permits must not do.
            (Operation::Take(1..) | Operation::Refund(1..), None) if !pending.is_probed => {
                probe(hub, pending, cx)
            }
            _ => self.decide_alone(pending, cx),
        }
    }

    fn take_from_both(&mut self, hub: NodeId, pending: Pending, cx: &Context<impl Host>) {
        let local = self.buckets.apply(&pending.bucket, pending.id, pending.operation, cx.now());
        let Verdict::Allowed { remaining } = local else {
            return pending.reply.send(Outcome::Decided(local));
        };
        then(cx, take_one(hub, &pending, cx), move |limits, cx, remote| {
            let verdict = match remote {
                Some(Verdict::Allowed { remaining: remote }) => {
                    Verdict::Allowed { remaining: remaining.min(remote) }
                }
                Some(denied @ Verdict::Denied { .. }) => denied,
                Some(Verdict::TooManyKeys) | None => local,
            };
            if limits.owns(&pending, cx) {
                limits.buckets.update(&pending.bucket, pending.id, cx.now(), |bucket, rate, now| {
                    // The verdict is older than a refund that has arrived in the meantime.
                    if bucket.refunds == 0 {
                        bucket.adopt(verdict, rate, now);
                    }
                });
            }
            pending.reply.send(Outcome::Decided(verdict));
        });
    }

    fn owns(&self, pending: &Pending, cluster: &Cluster) -> bool {
        self.roster.owner(pending.id.placement).node == cluster.id()
    }
}

/// Starts a new bucket at the level that it has at `hub`, which only taking a permit reveals.
fn probe(hub: NodeId, pending: Pending, cx: &Context<impl Host>) {
    then(cx, take_one(hub, &pending, cx), move |limits, cx, verdict| {
        // Of concurrent probes only the first counts, because the later ones also see its permit.
        let is_first = limits.buckets.get(pending.id, cx.now()).is_none();
        if let Some(verdict) = verdict.filter(|_| is_first && limits.owns(&pending, cx)) {
            limits.buckets.update(&pending.bucket, pending.id, cx.now(), |bucket, rate, now| {
                bucket.adopt_level_before(verdict, rate, now);
            });
        }
        // The roster may have changed during the probe.
        limits.dispatch(Pending { is_probed: true, ..pending }, cx);
    });
}

fn take_one(
    hub: NodeId,
    pending: &Pending,
    cluster: &Cluster,
) -> impl Future<Output = Option<Verdict>> + use<> {
    let timeout = pending.deadline.saturating_sub(cluster.now());
    let check = pending.bucket.clone();
    let cluster = cluster.clone();
    async move { cluster.request(hub, check).timeout(timeout).await.ok() }
}
