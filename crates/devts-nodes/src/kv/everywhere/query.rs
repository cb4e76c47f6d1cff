//! Queries every member until it has confirmed a batch of writes, has left or has run out of time.

use super::events::{Has, HasAll, WriteId};
use crate::kv::map::KvMap;
use crate::kv::remote::RemoteKv;
use devts::toolkit::StateReader;
use devts::{Cluster, Life, Member, NodeId, RequestError};
use futures_util::future::{join_all, try_join_all};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long other members have to confirm a write. An unreachable member is declared failed within 4 s, and
/// is no longer waited for after that.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial and the maximum backoff between two queries to a member.
const BACKOFF: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(50)];
/// The maximum number of writes in one [`HasAll`].
const WRITES_PER_REQUEST: usize = 1024;

/// The members whose release does not handle [`HasAll`].
#[derive(Clone, Debug, Default)]
pub(super) struct OlderMembers(Arc<Mutex<BTreeSet<Life>>>);

impl OlderMembers {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<Life>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a member, and forgets those that have left.
    fn add(&self, member: Life, cluster: &Cluster) {
        let view = cluster.view();
        let mut members = self.lock();
        members.retain(|known| view.member(known.node).is_some_and(|current| current.life() == *known));
        members.insert(member);
    }
}

/// The writes of one call, which were emitted as one event.
pub(crate) type Writes = Arc<[WriteId]>;

/// How members are queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// With [`HasAll`], if the member supports it. Only for writes that this node has emitted, because a
    /// member checks a held request when an event of the requester arrives.
    Batched,
    /// By polling with one [`Has`] for the first key of each call.
    Polled,
}

/// The member does not accept this kind of request.
struct Unsupported;

/// The progress of confirming some writes.
#[derive(Clone, Debug)]
pub(super) struct Query {
    cluster: Cluster,
    older_members: OlderMembers,
    deadline: Duration,
    queried: Vec<NodeId>,
    /// The members that have not confirmed the writes in time.
    pub(super) unconfirmed: Vec<NodeId>,
}

impl Query {
    pub(super) fn new(cluster: Cluster, older_members: OlderMembers) -> Query {
        let deadline = cluster.now() + CONFIRM_TIMEOUT;
        Query { queried: vec![cluster.id()], unconfirmed: Vec::new(), cluster, older_members, deadline }
    }

    /// Waits for each ready member that has not been queried yet, until it has applied the writes.
    ///
    /// The view is read again after the responses, because a member that became ready in the meantime may be
    /// missing the writes too.
    pub(super) async fn run(&mut self, calls: &[Writes], method: Method) {
        loop {
            let view = self.cluster.view();
            let is_new =
                |member: &&Member| member.kind == "kv" && member.ready && !self.queried.contains(&member.id);
            let members: Vec<Life> = view.iter().filter(is_new).map(Member::life).collect();
            if members.is_empty() {
                return;
            }
            let responses =
                join_all(members.iter().map(|member| self.confirms(*member, calls, method))).await;
            for (member, has_confirmed) in members.into_iter().zip(responses) {
                self.queried.push(member.node);
                self.unconfirmed.extend((!has_confirmed).then_some(member.node));
            }
        }
    }

    async fn confirms(&self, member: Life, calls: &[Writes], method: Method) -> bool {
        if method == Method::Batched
            && !self.older_members.lock().contains(&member)
            && let Ok(has_confirmed) = self.confirms_batch(member, calls).await
        {
            return has_confirmed;
        }
        let first_keys = calls.iter().filter_map(|writes| writes.first());
        let responses =
            join_all(first_keys.map(|write| self.retry(move || self.has(member.node, write)))).await;
        responses.iter().all(|response| matches!(response, Ok(true)))
    }

    async fn confirms_batch(&self, member: Life, calls: &[Writes]) -> Result<bool, Unsupported> {
        let writes: Vec<&WriteId> = calls.iter().flat_map(|writes| writes.iter()).collect();
        let requests =
            writes.chunks(WRITES_PER_REQUEST).map(|writes| self.retry(move || self.has_all(member, writes)));
        Ok(try_join_all(requests).await?.into_iter().all(|has_confirmed| has_confirmed))
    }

    /// Repeats a request until the member responds with `true` or is gone. Returns `false` on timeout, or if
    /// this node stops.
    async fn retry<F>(&self, request: impl Fn() -> F) -> Result<bool, Unsupported>
    where
        F: Future<Output = Result<bool, RequestError>>,
    {
        use RequestError::{NoHandler, NotMember, PeerDown, PeerRestarted, Stopped, TooLarge};
        let [mut backoff, max_backoff] = BACKOFF;
        while !self.remaining().is_zero() {
            match request().await {
                Ok(true) | Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. }) => return Ok(true),
                Err(Stopped) => break,
                Err(NoHandler { .. } | TooLarge { .. }) => return Err(Unsupported),
                _ => self.cluster.sleep(backoff).await,
            }
            backoff = max_backoff.min(2 * backoff);
        }
        Ok(false)
    }

    async fn has_all(&self, member: Life, writes: &[&WriteId]) -> Result<bool, RequestError> {
        let request = HasAll { writes: writes.iter().copied().cloned().collect() };
        let response = self.cluster.request(member.node, request).timeout(self.remaining()).await;
        if let Err(RequestError::NoHandler { .. }) = response {
            self.older_members.add(member, &self.cluster);
        }
        response
    }

    async fn has(&self, member: NodeId, (key, version): &WriteId) -> Result<bool, RequestError> {
        let request = self.cluster.request(member, Has { key: key.clone(), version: *version });
        match request.timeout(self.remaining()).await {
            Err(RequestError::NoHandler { .. }) => self.has_same_value(member, key).await,
            response => response,
        }
    }

    /// Returns whether a member has the same value as this node. This is the fallback for the oldest
    /// releases, which cannot report versions.
    async fn has_same_value(&self, member: NodeId, key: &str) -> Result<bool, RequestError> {
        let theirs = RemoteKv::new(&self.cluster, member).get(key).await?;
        let reader = StateReader::<KvMap>::new(&self.cluster);
        Ok(reader.try_read(|map| map.get(key) == theirs.as_ref()).await == Some(true))
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_sub(self.cluster.now())
    }
}
