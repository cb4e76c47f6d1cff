//! Queries every member until it has confirmed a batch of writes, has left or has run out of time.

use super::events::{ConfirmWrite, ConfirmWrites, WriteId};
use crate::kv::name::replica_kind;
use devts::errors::RequestError;
use devts::{Cluster, Member, NodeId};
use futures_util::future::{join_all, try_join_all};
use std::sync::Arc;
use std::time::Duration;

/// How long other members have to confirm a write. An unreachable member is declared failed within 4 s, and
/// is no longer waited for after that.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial and the maximum backoff between two queries to a member.
const BACKOFF: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(50)];
/// The maximum number of writes in one [`ConfirmWrites`].
const WRITES_PER_REQUEST: usize = 1024;

/// The writes of one call, which were emitted as one event.
pub(crate) type Writes = Arc<[WriteId]>;

/// How members are queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// With [`ConfirmWrites`]. Only for writes that this node has emitted, because a member checks a held
    /// request when an event of the requester arrives.
    Batched,
    /// By polling with one [`ConfirmWrite`] for the first key of each call.
    Polled,
}

/// A request exceeds the maximum message size.
struct RequestTooLarge;

/// The progress of confirming some writes.
#[derive(Clone, Debug)]
pub(super) struct Query {
    cluster: Cluster,
    deadline: Duration,
    queried: Vec<NodeId>,
    /// The members that have not confirmed the writes in time.
    pub(super) unconfirmed: Vec<NodeId>,
}

impl Query {
    pub(super) fn new(cluster: Cluster) -> Query {
        let deadline = cluster.now() + CONFIRM_TIMEOUT;
        Query { queried: vec![cluster.id()], unconfirmed: Vec::new(), cluster, deadline }
    }

    /// Waits for each ready member that has not been queried yet, until it has applied the writes.
    ///
    /// The view is read again after the responses, because a member that became ready in the meantime may be
    /// missing the writes too.
    pub(super) async fn run(&mut self, calls: &[Writes], method: Method) {
        loop {
            let view = self.cluster.view();
            let is_new = |member: &&Member| {
                member.kind == replica_kind(&self.cluster)
                    && member.ready
                    && !self.queried.contains(&member.id)
            };
            let members: Vec<NodeId> = view.iter().filter(is_new).map(|member| member.id).collect();
            if members.is_empty() {
                return;
            }
            let responses =
                join_all(members.iter().map(|member| self.confirms(*member, calls, method))).await;
            for (member, has_confirmed) in members.into_iter().zip(responses) {
                self.queried.push(member);
                self.unconfirmed.extend((!has_confirmed).then_some(member));
            }
        }
    }

    /// Returns whether a member confirms the writes in time. A batch that does not fit into a message is
    /// polled instead.
    async fn confirms(&self, member: NodeId, calls: &[Writes], method: Method) -> bool {
        if method == Method::Batched
            && let Ok(has_confirmed) = self.confirms_batch(member, calls).await
        {
            return has_confirmed;
        }
        let first_keys = calls.iter().filter_map(|writes| writes.first());
        let responses =
            join_all(first_keys.map(|write| self.retry(move || self.query_write(member, write)))).await;
        responses.iter().all(|response| matches!(response, Ok(true)))
    }

    async fn confirms_batch(&self, member: NodeId, calls: &[Writes]) -> Result<bool, RequestTooLarge> {
        let writes: Vec<&WriteId> = calls.iter().flat_map(|writes| writes.iter()).collect();
        let requests = writes
            .chunks(WRITES_PER_REQUEST)
            .map(|writes| self.retry(move || self.query_writes(member, writes)));
        Ok(try_join_all(requests).await?.into_iter().all(|has_confirmed| has_confirmed))
    }

    /// Repeats a request until the member responds with `true` or is gone. Returns `false` on timeout, if
    /// the member has no handler for the request, or if this node stops.
    async fn retry<F>(&self, request: impl Fn() -> F) -> Result<bool, RequestTooLarge>
    where
        F: Future<Output = Result<bool, RequestError>>,
    {
        use RequestError::{NoHandler, NotMember, PeerDown, PeerRestarted, Stopped, TooLarge};
        let [mut backoff, max_backoff] = BACKOFF;
        while !self.remaining().is_zero() {
            match request().await {
                Ok(true) | Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. }) => return Ok(true),
                Err(Stopped | NoHandler { .. }) => break,
                Err(TooLarge { .. }) => return Err(RequestTooLarge),
                _ => self.cluster.sleep(backoff).await,
            }
            backoff = max_backoff.min(2 * backoff);
        }
        Ok(false)
    }

    async fn query_writes(&self, member: NodeId, writes: &[&WriteId]) -> Result<bool, RequestError> {
        let request = ConfirmWrites { writes: writes.iter().copied().cloned().collect() };
        self.cluster.request(member, request).timeout(self.remaining()).await
    }

    async fn query_write(&self, member: NodeId, (key, version): &WriteId) -> Result<bool, RequestError> {
        let request = ConfirmWrite { key: key.clone(), version: *version };
        self.cluster.request(member, request).timeout(self.remaining()).await
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_sub(self.cluster.now())
    }
}
