//! Versioned views of the cluster's members, and streams of membership changes.

use crate::members::member::{Member, PeerEvent};
use crate::sync::feed::{FeedItem, FeedQueue};
use crate::sync::lock;
use devts_proto::NodeId;
use devts_proto::engine::{Queue, Unit};
use devts_proto::sorted::SortedSet;
use futures_util::Stream;
use slab::Slab;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

/// The maximum number of changes queued for one [`Membership`] subscriber. A subscriber that falls further
/// behind receives [`MembershipEvent::Lagged`].
const MAX_QUEUED_CHANGES: usize = 1024;

/// An immutable list of all live members, including this node, ordered by id. Cloning is cheap.
#[derive(Clone)]
pub struct View(Arc<(u64, Vec<Member>)>);

impl View {
    pub(crate) fn new(version: u64, members: Vec<Member>) -> View {
        View(Arc::new((version, members)))
    }

    /// Applies a membership change. The initial view may already contain a newer process of the member, so
    /// changes to an older process are ignored.
    fn apply(&mut self, event: &PeerEvent) {
        let (member, is_live) = match event {
            PeerEvent::Joined(member) | PeerEvent::Updated(member) | PeerEvent::Rejoined(member) => {
                (member, true)
            }
            PeerEvent::Left(member) | PeerEvent::Failed(member) => (member, false),
            PeerEvent::Incompatible(_) | PeerEvent::DuplicateId { .. } => return,
        };
        let (_, members) = Arc::make_mut(&mut self.0);
        match (members.binary_search_by_key(&member.id, |known| known.id), is_live) {
            (Ok(at), _) if member.boot < members[at].boot => {}
            (Ok(at), true) => members[at] = member.clone(),
            (Ok(at), false) => _ = members.remove(at),
            (Err(at), true) => members.insert(at, member.clone()),
            (Err(_), false) => {}
        }
    }

    fn set_version(&mut self, version: u64) {
        Arc::make_mut(&mut self.0).0 = version;
    }

    /// Returns the version of this view, which increases by one with each change that [`Membership`] reports.
    /// Versions are not comparable between nodes.
    pub fn version(&self) -> u64 {
        self.0.0
    }

    /// Returns the address of each running instance, in ascending order.
    ///
    /// The nodes of a [`Process`](crate::Process) share an address and count as one instance. Guests are left
    /// out.
    pub fn instances(&self) -> Vec<SocketAddr> {
        let members = self.iter().filter(|member| !member.is_guest());
        members.map(|member| member.address).collect::<SortedSet<_>>().into_iter().collect()
    }

    /// Returns the member with this id, if it is in the view.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.binary_search_by_key(&id, |member| member.id).ok().map(|index| &self[index])
    }
}

impl Deref for View {
    type Target = [Member];

    fn deref(&self) -> &[Member] {
        &self.0.1
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "view {} ", self.version())?;
        f.debug_list().entries(self.iter()).finish()
    }
}

/// An item of the [`Membership`] stream.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MembershipEvent {
    /// The current view. Always the first item.
    Snapshot(View),
    /// A membership change.
    Changed {
        /// The change.
        event: PeerEvent,
        /// The version of the view after this change.
        version: u64,
    },
    /// The subscriber fell more than 1024 changes behind, and these were dropped. Contains the current view,
    /// to which later changes apply.
    Lagged(View),
}

/// A stream of membership changes, returned by [`Cluster::membership`](crate::Cluster::membership). It ends
/// when the node stops.
#[derive(Debug)]
pub struct Membership {
    first: Option<View>,
    changes: Arc<Changes>,
    /// The version of the view in the last [`MembershipEvent::Lagged`]. Changes up to this version may still
    /// arrive in the queue, and are skipped.
    resumed_at: u64,
    views: Arc<Views>,
    /// The key of `changes` among the subscribers of `views`.
    key: usize,
}

/// The changes queued for one subscriber, each with its version.
type Changes = FeedQueue<(PeerEvent, u64)>;

impl Membership {
    /// Waits for the next item. Returns `None` once the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Option<MembershipEvent> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &Context<'_>) -> Poll<Option<MembershipEvent>> {
        if let Some(view) = self.first.take() {
            return Poll::Ready(Some(MembershipEvent::Snapshot(view)));
        }
        loop {
            match ready!(self.changes.poll_next(u64::MAX, cx))
                .expect("nothing is held back with a limit of `u64::MAX`")
            {
                Some(FeedItem::Item((_, version))) if version <= self.resumed_at => {
                    lock(&self.views.0).dropped += 1
                }
                Some(FeedItem::Item((event, version))) => {
                    return Poll::Ready(Some(MembershipEvent::Changed { event, version }));
                }
                Some(FeedItem::Lagged(_)) => {
                    // The current view already includes all queued changes, so discard them.
                    let mut dropped = 0;
                    while let Poll::Ready(Ok(Some(change))) = self.changes.poll_next(u64::MAX, cx) {
                        dropped += u64::from(matches!(change, FeedItem::Item(_)));
                    }
                    let mut state = lock(&self.views.0);
                    state.dropped += dropped;
                    self.resumed_at = state.view.version();
                    return Poll::Ready(Some(MembershipEvent::Lagged(state.view.clone())));
                }
                None => return Poll::Ready(None),
            }
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        lock(&self.views.0).subscribers.remove(self.key);
    }
}

impl Stream for Membership {
    type Item = MembershipEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<MembershipEvent>> {
        self.poll(cx)
    }
}

/// The current view and its subscribers.
#[derive(Debug)]
pub(crate) struct Views(Mutex<ViewState>);

#[derive(Debug)]
struct ViewState {
    view: View,
    subscribers: Slab<Arc<Changes>>,
    /// The number of changes dropped because subscribers were too slow.
    dropped: u64,
    closed: bool,
}

impl ViewState {
    fn subscribers(&self) -> Vec<Arc<Changes>> {
        self.subscribers.iter().map(|(_, changes)| changes.clone()).collect()
    }
}

impl Views {
    pub(crate) fn new() -> Arc<Views> {
        let view = View::new(0, Vec::new());
        Arc::new(Views(Mutex::new(ViewState { view, subscribers: Slab::new(), dropped: 0, closed: false })))
    }

    /// Returns the current view.
    pub(crate) fn view(&self) -> View {
        lock(&self.0).view.clone()
    }

    /// Subscribes to changes. The stream starts with the current view.
    pub(crate) fn watch(self: &Arc<Views>) -> Membership {
        let changes = Arc::new(Changes::new(MAX_QUEUED_CHANGES));
        let mut state = lock(&self.0);
        let key = state.subscribers.insert(changes.clone());
        let view = state.view.clone();
        let closed = state.closed;
        drop(state);
        if closed {
            changes.close();
        }
        Membership { first: Some(view), changes, resumed_at: 0, views: self.clone(), key }
    }

    /// Publishes the initial view, and passes `changes` to the subscribers.
    pub(crate) fn begin(&self, view: View, changes: &[(PeerEvent, u64)]) {
        let mut state = lock(&self.0);
        state.view = view;
        self.notify(state, changes);
    }

    /// Applies changes to the view, and publishes each with its version.
    pub(crate) fn change(&self, version: u64, changes: &[(PeerEvent, u64)]) {
        let mut state = lock(&self.0);
        changes.iter().for_each(|(event, _)| state.view.apply(event));
        state.view.set_version(version);
        self.notify(state, changes);
    }

    /// Queues changes for all subscribers. The lock is released first, because a waker may poll its
    /// subscriber immediately.
    fn notify(&self, state: MutexGuard<'_, ViewState>, changes: &[(PeerEvent, u64)]) {
        let subscribers = state.subscribers();
        drop(state);
        let push = |subscriber: &Arc<Changes>| {
            changes.iter().map(|change| subscriber.push(change.clone(), 1)).sum::<u64>()
        };
        let dropped: u64 = subscribers.iter().map(push).sum();
        lock(&self.0).dropped += dropped;
    }

    /// Returns statistics about the subscribers' queues.
    pub(crate) fn queue(&self) -> Queue {
        let state = lock(&self.0);
        let subscribers = state.subscribers();
        let dropped = state.dropped;
        drop(state);
        Queue::new(
            "membership",
            Unit::Items,
            Some(MAX_QUEUED_CHANGES),
            subscribers.iter().map(|subscriber| subscriber.bytes()),
        )
        .dropped(dropped)
    }

    /// Closes all streams when the node has stopped. Subscribers still receive the changes that are queued.
    pub(crate) fn close(&self) {
        let mut state = lock(&self.0);
        state.closed = true;
        let subscribers = state.subscribers();
        drop(state);
        subscribers.iter().for_each(|subscriber| subscriber.close());
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_QUEUED_CHANGES, MembershipEvent, PeerEvent, View, Views, lock};
    use crate::members::member::tests::member;
    use futures_util::FutureExt;

    fn change(views: &Views, number: u64, version: u64) {
        views.change(version, &[(PeerEvent::Joined(member(number)), version)]);
    }

    #[test]
    fn stream_yields_snapshot_and_then_changes() {
        let views = Views::new();
        change(&views, 1, 1);
        let mut stream = views.watch();
        change(&views, 2, 2);
        let mut next = || stream.next().now_or_never();
        assert!(matches!(next(), Some(Some(MembershipEvent::Snapshot(view))) if view.version() == 1));
        assert!(matches!(
            next(),
            Some(Some(MembershipEvent::Changed { event: PeerEvent::Joined(_), version: 2 }))
        ));
        assert!(next().is_none());
        views.close();
        assert!(matches!(next(), Some(None)));
    }

    #[test]
    fn dropped_streams_are_unregistered() {
        let views = Views::new();
        let streams = [(); 3].map(|()| views.watch());
        assert_eq!(lock(&views.0).subscribers().len(), 3);
        drop(streams);
        let _another = views.watch();
        assert_eq!(lock(&views.0).subscribers.len(), 1);
    }

    #[test]
    fn existing_view_is_unaffected_by_later_changes() {
        let views = Views::new();
        (1..=3).for_each(|number| change(&views, 4 - number, number));
        let before = views.view();
        let mut ready = member(3);
        ready.ready = false;
        views.change(6, &[(PeerEvent::Failed(member(2)), 4), (PeerEvent::Updated(ready.clone()), 5)]);
        assert_eq!(*views.view(), [member(1), ready]);
        assert_eq!(*before, [member(1), member(2), member(3)]);
        assert_eq!((before.version(), views.view().version()), (3, 6));
    }

    #[test]
    fn changes_to_older_incarnation_are_ignored() {
        let views = Views::new();
        let mut restarted = member(1);
        restarted.boot = 2;
        views.begin(View::new(2, vec![restarted.clone()]), &[]);
        views.change(2, &[(PeerEvent::Updated(member(1)), 1), (PeerEvent::Failed(member(1)), 1)]);
        assert_eq!(*views.view(), [restarted]);
    }

    #[test]
    fn lagging_subscriber_resumes_from_latest_view() {
        let views = Views::new();
        let mut stream = views.watch();
        let changes = stream.changes.clone();
        let last = MAX_QUEUED_CHANGES as u64 + 5;
        (1..=last).for_each(|version| change(&views, 1, version));
        assert_eq!((views.queue().held, views.queue().dropped), (MAX_QUEUED_CHANGES, 5));
        let mut next = || stream.next().now_or_never().flatten();
        assert!(matches!(next(), Some(MembershipEvent::Snapshot(_))));
        assert!(matches!(next(), Some(MembershipEvent::Lagged(view)) if view.version() == last));
        assert_eq!((views.queue().held, views.queue().dropped), (0, last));
        // A change is applied to the view before it is queued, so it can arrive after a `Lagged` view that
        // already includes it.
        changes.push((PeerEvent::Joined(member(1)), last), 1);
        change(&views, 1, last + 1);
        assert!(matches!(next(), Some(MembershipEvent::Changed { version, .. }) if version == last + 1));
    }
}
