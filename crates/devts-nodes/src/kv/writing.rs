//! The future of a write through a [`KvHandle`], which can also wait until the write is replicated.

use super::entry::Version;
use super::handle::KvHandle;
use super::job::{Has, Job};
use super::node::{Kv, KvError};
use super::remote::RemoteKv;

use devts::{Context, Member, Node, NodeId, RequestError};
use futures_util::future::join_all;

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

/// How long other members have to confirm a write. An unreachable member is declared failed within 4 s, and
/// is no longer waited for after that.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial and the maximum backoff between two queries to a member.
const BACKOFF: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(50)];

/// The future of a write through a [`KvHandle`]. Set its options before awaiting it.
///
/// See [`KvHandle::put`] for errors and cancel safety.
///
/// # Examples
///
/// ```
/// use devts_nodes::{Kv, KvHandle};
/// use std::time::Duration;
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let kv = KvHandle::from(devts::join((), Kv::default()).await?);
/// kv.put("session/7", "Ada").ttl(Duration::from_secs(1800)).everywhere().await?;
/// # Ok(kv.node().stop().await?) }) }
/// ```
#[must_use = "nothing is written until this is awaited"]
pub struct Writing<'a, T = ()> {
    kv: &'a KvHandle,
    job: Job,
    is_everywhere: bool,
    output: fn(bool) -> T,
    /// Set at the first poll.
    running: Option<Running<'a>>,
}

type Running<'a> = Pin<Box<dyn Future<Output = Result<bool, KvError>> + Send + 'a>>;

impl<'a, T> Writing<'a, T> {
    pub(crate) fn new(kv: &'a KvHandle, job: Job, output: fn(bool) -> T) -> Writing<'a, T> {
        Writing { kv, job, is_everywhere: false, output, running: None }
    }

    /// Makes the write wait until every current `Kv` member has applied it. A read on any of them then
    /// returns this write or a later one.
    ///
    /// A member that fails in the meantime is not waited for. Nodes that join later receive the write with
    /// their snapshot.
    ///
    /// # Errors
    ///
    /// The future returns [`KvError::Unconfirmed`] if a member has not confirmed the write within 10 s. The
    /// write is not rolled back, and reaches that member eventually.
    pub fn everywhere(mut self) -> Writing<'a, T> {
        self.is_everywhere = true;
        self
    }
}

impl<'a> Writing<'a> {
    /// Makes the keys expire on all nodes after `ttl`, unless they are written again or
    /// [touched](KvHandle::touch).
    ///
    /// Every write replaces the TTL, so a later write without one makes the key permanent.
    pub fn ttl(mut self, ttl: Duration) -> Writing<'a> {
        if let Job::Write(_, lifetime) = &mut self.job {
            *lifetime = Some(ttl);
        }
        self
    }
}

/// The future of [`KvHandle::create`] or [`KvHandle::update`], which returns whether the write was applied.
/// Set its options before awaiting it.
///
/// See [`KvHandle::put`] for errors and cancel safety, and [`KvHandle::update`] for an example.
#[derive(Debug)]
#[must_use = "nothing is written until this is awaited"]
pub struct WritingIf<'a>(pub(crate) Writing<'a, bool>);

impl<'a> WritingIf<'a> {
    /// Makes the key expire on all nodes after `ttl`. See [`Writing::ttl`].
    pub fn ttl(mut self, ttl: Duration) -> WritingIf<'a> {
        if let Job::WriteIf(.., lifetime) = &mut self.0.job {
            *lifetime = Some(ttl);
        }
        self
    }

    /// Makes the write wait until every current `Kv` member has applied it, or a concurrent write that
    /// replaces it. See [`Writing::everywhere`].
    pub fn everywhere(self) -> WritingIf<'a> {
        WritingIf(self.0.everywhere())
    }
}

impl Future for WritingIf<'_> {
    type Output = Result<bool, KvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Future for Writing<'_, T> {
    type Output = Result<T, KvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let running = this.running.get_or_insert_with(|| {
            let kv = this.kv;
            let job = this.job.clone();
            let is_everywhere = this.is_everywhere;
            Box::pin(async move { write(kv, job, is_everywhere).await })
        });
        running.as_mut().poll(cx).map_ok(this.output)
    }
}

impl<T> fmt::Debug for Writing<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Writing").field(&self.job).finish()
    }
}

async fn write(kv: &KvHandle, job: Job, is_everywhere: bool) -> Result<bool, KvError> {
    loop {
        let attempt = job.clone();
        let turn = move |kv: &mut Kv, cx: &mut Context<Kv>| {
            let had_value = kv.run_job(&attempt, cx)?;
            let written =
                attempt.key().and_then(|key| Some((key.to_owned(), kv.store().entry(key)?.version)));
            Ok((had_value, written))
        };
        match kv.node().with(turn).await? {
            Ok((had_value, Some((key, version)))) if is_everywhere => {
                return confirm(kv, &key, version).await.map(|()| had_value);
            }
            Ok((had_value, _)) => return Ok(had_value),
            Err(error @ KvError::Emit(_)) if error.is_retryable() => kv.wait_for_capacity().await?,
            Err(error) => return Err(error),
        }
    }
}

/// Waits until every member has applied a write. The view is read again after each round, because a member
/// that became ready in the meantime may be missing the write too.
async fn confirm(kv: &KvHandle, key: &str, version: Version) -> Result<(), KvError> {
    let node = kv.node();
    let deadline = kv.node().now() + CONFIRM_TIMEOUT;
    let mut queried = BTreeSet::from([node.id()]);
    let mut missing = Vec::new();
    loop {
        let view = node.view();
        let is_new =
            |member: &&Member| member.kind == Kv::kind() && member.ready && queried.insert(member.id);
        let new: Vec<NodeId> = view.iter().filter(is_new).map(|member| member.id).collect();
        if new.is_empty() {
            return if missing.is_empty() { Ok(()) } else { Err(KvError::Unconfirmed(missing)) };
        }
        let responses = join_all(new.iter().map(|member| has(kv, *member, key, version, deadline))).await;
        missing.extend(new.into_iter().zip(responses).filter(|(_, has)| !has).map(|(member, _)| member));
    }
}

/// Polls a member until it has applied the write or is gone. Returns `false` on timeout, or if this node
/// stops.
async fn has(kv: &KvHandle, member: NodeId, key: &str, version: Version, deadline: Duration) -> bool {
    use RequestError::{NoHandler, NotMember, PeerDown, PeerRestarted, Stopped};
    let node = kv.node();
    let [mut backoff, max_backoff] = BACKOFF;
    loop {
        let remaining = deadline.saturating_sub(node.now());
        if remaining.is_zero() {
            return false;
        }
        match node.request(member, Has { key: key.into(), version }).timeout(remaining).await {
            Ok(true) | Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. }) => return true,
            Err(NoHandler { .. }) if has_value(kv, member, key).await => return true,
            Err(Stopped) => return false,
            _ => node.sleep(backoff).await,
        }
        backoff = max_backoff.min(2 * backoff);
    }
}

/// Returns whether a member has the same value as this node. This is the fallback for older releases, which
/// cannot report versions.
async fn has_value(kv: &KvHandle, member: NodeId, key: &str) -> bool {
    let theirs = RemoteKv::new(kv.node(), member).get(key).await;
    let ours = kv.get(key).await;
    matches!((ours, theirs), (Ok(ours), Ok(theirs)) if ours == theirs)
}
