//! `Announcer`: passes the events of each command to the feeds once, and reports every gap.
//!
//! A node does not apply each command exactly once. After a disk error it replays some, and a snapshot lets
//! it leave some out. If it loses its Raft log, the next one may have other commands at the same indexes.

use super::collector::{Collected, CollectedEvent, Collector};
use super::feeds::Feeds;
use crate::machine::format::guard;
use crate::support::logging::warn_throttled;
use devts::Cluster;
use devts::toolkit::extension;
use std::sync::Arc;

/// Sees what a subscriber to all events would see.
pub(crate) trait Audit: Send {
    fn on_events(&mut self, index: u64);
    /// The subscriber has received `Lagged`, and continues after this index.
    fn on_lagged(&mut self, index: u64);
    /// The next `Lagged` may have a lower index.
    fn on_history_lost(&mut self);
}

/// The node's end of the feeds, which end when it is dropped.
#[derive(Default)]
pub(crate) struct Announcer {
    feeds: Arc<Feeds>,
    /// Invariant: for each command up to this index, subscribers have got its events or a `Lagged`. So a new
    /// subscriber must not start from an earlier state. It is `None` until the state machine has a state that
    /// belongs to the present Raft log.
    announced: Option<u64>,
    pub(crate) audit: Option<Box<dyn Audit>>,
}

impl Announcer {
    /// Connects to the feeds that the handles of this node subscribe to.
    pub(crate) fn attach(&mut self, node: &Cluster) {
        self.feeds = extension(node);
    }

    pub(crate) fn feeds(&self) -> &Feeds {
        &self.feeds
    }

    /// Returns the collector for the next call of `apply`, unless no event is wanted.
    pub(crate) fn collector(&self) -> Option<Arc<Collector>> {
        if self.audit.is_some() {
            return Some(Collector::of_everything());
        }
        (!self.feeds.is_empty()).then(|| Collector::for_subscribers(self.feeds.clone()))
    }

    /// Returns whether the subscribers follow the present Raft log yet. Until then, events are discarded.
    pub(crate) fn has_history(&self) -> bool {
        self.announced.is_some()
    }

    /// Returns whether the next events are those of the commands after `index`.
    pub(crate) fn continues_after(&self, index: u64) -> bool {
        self.announced == Some(index)
    }

    /// Called when the state machine has applied further commands, of which `last` is the last.
    #[inline]
    pub(crate) fn on_applied(&mut self, last: u64, collected: Option<Collected>, node: &Cluster) {
        let Some(announced) = self.announced.filter(|announced| *announced < last) else { return };
        self.announced = Some(last);
        match collected {
            None => {}
            Some(Ok(announcements)) => self.send_after(announced, &announcements, node),
            Some(Err(why)) => self.report_failure(&why, last, node),
        }
    }

    /// Reports a gap if the state includes the command `last` although this node has not applied it, as after
    /// a snapshot. Reads must already see that state.
    pub(crate) fn catch_up_to(&mut self, last: u64) {
        if self.announced.is_none_or(|announced| announced < last) {
            self.announced = Some(last);
            self.report_gap(last);
        }
    }

    /// Makes the next state start with `Lagged`, whatever its index.
    ///
    /// The id of a store does not show whether its indexes still mean the same, because old copies of its
    /// volumes have that id too. Events may therefore repeat, which is better than a silent gap. `Lagged`
    /// waits for the state, so that a subscriber can start over as soon as it gets that item.
    pub(crate) fn forget_history(&mut self) {
        self.announced = None;
        self.audit.iter_mut().for_each(|audit| audit.on_history_lost());
    }

    fn send_after(&mut self, announced: u64, announcements: &[CollectedEvent], node: &Cluster) {
        let commands = announcements.chunk_by(|left, right| left.index == right.index);
        let mut lost = 0;
        for command in commands.filter(|command| command[0].index > announced) {
            let index = command[0].index;
            // Sending clones the events, which runs user code.
            match guard(|| Ok(self.feeds.send(command))) {
                Ok(missed) => {
                    lost += missed;
                    self.audit.iter_mut().for_each(|audit| audit.on_events(index));
                }
                Err(why) => {
                    let why = format!("cannot clone an event of command {index}: {why}");
                    self.report_failure(&why, index, node);
                }
            }
        }
        if lost > 0 {
            let text = "times that a subscriber has missed the events of a command because it was too slow";
            node.increment_counter("devts_store_subscribers_lagged_total", text, lost);
        }
    }

    fn report_failure(&mut self, why: &str, until: u64, node: &Cluster) {
        warn_throttled(node, "event", format!("{why}. Subscribers get `Lagged` instead"));
        self.report_gap(until);
    }

    fn report_gap(&mut self, until: u64) {
        self.feeds.skip();
        self.audit.iter_mut().for_each(|audit| audit.on_lagged(until));
    }
}

impl Drop for Announcer {
    fn drop(&mut self) {
        self.feeds.close();
    }
}
