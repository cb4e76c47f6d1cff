//! `Leader`, and the cell through which a server shares it with the handles of its node.

use crate::support::sync::lock;
use devts::toolkit::FeedSender;
use devts::{Feed, Member};
use std::sync::Mutex;

/// The number of changes that are buffered for a slow subscriber.
const BUFFER: usize = 16;

/// The leader of a store, as one node sees it. See [`StoreHandle::leader`](crate::StoreHandle::leader).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The leader's node, with its id, its cluster address and its [info](devts::Builder::info).
    pub member: Member,
    /// Whether the leader is the node that reports this.
    pub is_local: bool,
    /// The leader's [zone](devts::Builder::zone).
    pub zone: Option<String>,
    /// The Raft term. It grows with each election, but can go back in a restore or a recovery.
    pub term: u64,
    /// The leader's [`disk_id`](crate::StoreHandle::disk_id). Unlike its node id, it survives restarts.
    pub disk: u64,
}

#[derive(Debug, Default)]
pub(crate) struct KnownLeader(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    current: Option<Leader>,
    /// One sender for each feed, because each starts with the value that was current when it was created.
    subscribers: Vec<FeedSender<Option<Leader>>>,
    is_closed: bool,
}

impl KnownLeader {
    pub(crate) fn get(&self) -> Option<Leader> {
        lock(&self.0).current.clone()
    }

    pub(crate) fn is_local(&self) -> bool {
        lock(&self.0).current.as_ref().is_some_and(|leader| leader.is_local)
    }

    pub(crate) fn subscribe(&self) -> Feed<Option<Leader>> {
        let mut state = lock(&self.0);
        let sender = FeedSender::new(BUFFER);
        let feed = sender.subscribe_unattached();
        sender.send(state.current.clone());
        if !state.is_closed {
            // Pruning only before the list grows keeps the amortized cost constant.
            if state.subscribers.len() == state.subscribers.capacity() {
                state.subscribers.retain(|sender| sender.subscribers() > 0);
            }
            state.subscribers.push(sender);
        }
        feed
    }

    pub(crate) fn set(&self, leader: Option<Leader>) {
        let mut state = lock(&self.0);
        if state.current != leader {
            state.subscribers.iter().for_each(|sender| _ = sender.send(leader.clone()));
            state.current = leader;
        }
    }

    /// Reports that there is no leader, and ends all feeds.
    pub(crate) fn close(&self) {
        self.set(None);
        let mut state = lock(&self.0);
        state.is_closed = true;
        state.subscribers.clear();
    }
}
