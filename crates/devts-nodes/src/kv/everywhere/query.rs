//! Queries every member until it has confirmed a batch of writes, has left or has run out of time.

use super::events::{Has, HasAll, WriteId};
use crate::kv::map::KvMap;
use crate::kv::remote::RemoteKv;
use devts::toolkit::StateReader;
use devts::{Cluster, Life, Member, NodeId, RequestError};
use futures_util::future::join_all;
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
/// The maximum number of concurrent [`Has`] requests of one round to one member.
const SINGLE_REQUESTS: usize = 64;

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

/// The queries of one round.
pub(super) struct Query {
    cluster: Cluster,
    older_members: OlderMembers,
    deadline: Duration,
}

impl Query {
    pub(super) fn new(cluster: Cluster, older_members: OlderMembers) -> Query {
        Query { deadline: cluster.now() + CONFIRM_TIMEOUT, cluster, older_members }
    }

    /// Waits until every member has applied the writes, and returns the members that have not in time.
    ///
    /// The view is read again after the responses, because a member that became ready in the meantime may be
    /// missing the writes too.
    pub(super) async fn unconfirmed(&self, writes: &[WriteId]) -> Vec<NodeId> {
        let mut queried = BTreeSet::from([self.cluster.id()]);
        let mut unconfirmed = Vec::new();
        loop {
            let view = self.cluster.view();
            let is_new = |member: &&Member| member.kind == "kv" && member.ready && queried.insert(member.id);
            let members: Vec<Life> = view.iter().filter(is_new).map(Member::life).collect();
            if members.is_empty() {
                return unconfirmed;
            }
            let responses = join_all(members.iter().map(|member| self.confirms_all(*member, writes))).await;
            let silent = members.iter().zip(responses).filter(|(_, has_confirmed)| !has_confirmed);
            unconfirmed.extend(silent.map(|(member, _)| member.node));
        }
    }

    async fn confirms_all(&self, member: Life, writes: &[WriteId]) -> bool {
        for writes in writes.chunks(WRITES_PER_REQUEST) {
            if !self.confirms(member, writes).await {
                return false;
            }
        }
        true
    }

    /// Queries a member until it has applied the writes or is gone. Returns `false` on timeout, or if this
    /// node stops.
    async fn confirms(&self, member: Life, writes: &[WriteId]) -> bool {
        use RequestError::{NotMember, PeerDown, PeerRestarted, Stopped};
        let [mut backoff, max_backoff] = BACKOFF;
        while !self.remaining().is_zero() {
            match self.has_all(member, writes).await {
                Ok(true) | Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. }) => return true,
                Err(Stopped) => return false,
                _ => self.cluster.sleep(backoff).await,
            }
            backoff = max_backoff.min(2 * backoff);
        }
        false
    }

    async fn has_all(&self, member: Life, writes: &[WriteId]) -> Result<bool, RequestError> {
        if !self.older_members.lock().contains(&member) {
            let request = self.cluster.request(member.node, HasAll { writes: writes.to_vec() });
            match request.timeout(self.remaining()).await {
                Err(RequestError::NoHandler { .. }) => self.older_members.add(member, &self.cluster),
                Err(RequestError::TooLarge { .. }) => {}
                response => return response,
            }
        }
        for writes in writes.chunks(SINGLE_REQUESTS) {
            let responses = join_all(writes.iter().map(|write| self.has(member.node, write))).await;
            if let Some(negative) = responses.into_iter().find(|response| !matches!(response, Ok(true))) {
                return negative;
            }
        }
        Ok(true)
    }

    async fn has(&self, member: NodeId, (key, version): &WriteId) -> Result<bool, RequestError> {
        let request = self.cluster.request(member, Has { key: key.clone(), version: *version });
        match request.timeout(self.remaining()).await {
            Err(RequestError::NoHandler { .. }) => self.has_same_value(member, key).await,
            response => response,
        }
    }

    /// Returns whether a member has the same value as this node. This is the fallback for the oldest releases,
    /// which cannot report versions.
    async fn has_same_value(&self, member: NodeId, key: &str) -> Result<bool, RequestError> {
        let theirs = RemoteKv::new(&self.cluster, member).get(key).await?;
        let reader = StateReader::<KvMap>::new(&self.cluster);
        Ok(reader.try_read(|map| map.get(key) == theirs.as_ref()).await == Some(true))
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_sub(self.cluster.now())
    }
}
