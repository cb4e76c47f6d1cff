//! Lets a restarted node handle the events that it has missed, instead of fetching a snapshot.
//!
//! The node handles the events up to its sponsor's positions before it runs its `joined` hook. It turns to a
//! snapshot as soon as these events would not give it the state that the members have:
//!
//! - No member retains them any more, or they stop arriving.
//! - They have a type that the members handle and this binary may not, as after a rollback.
//! - They come from several emitters, and the node does not declare that its events commute. The members have
//!   handled them roughly in the order of their emission, and that order is not recorded.
//!
//! `start::recovery` has the conditions that are known before the join.

use crate::dispatch::Dispatch;
use crate::members::origins::Route;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::traces::TRACEPARENT;
use devts_proto::Life;
use devts_proto::claim::{EVENT_HEADER, Vector, event_at};
use log::Level;

#[derive(Debug)]
pub(super) struct CatchUp {
    /// The positions that the node has to reach.
    target: Vector,
    /// The origin whose events the state has gained, in an order that the members may not share.
    emitter: Option<Life>,
    /// The number of events up to `target` that the node was missing.
    missed: u64,
}

impl Dispatch {
    pub(super) fn start_catch_up(&mut self, target: Vector) {
        // The members will handle the events that only this node has after those that it has missed.
        let is_ahead = |(origin, last): (&Life, &u64)| {
            *last > target.get(origin).copied().unwrap_or(0) && !self.core.origins.is_ignored(*origin)
        };
        let emitter = self.life.filter(|_| self.event_set.listed.iter().any(is_ahead));
        let missed = self.count_missed(&target);
        self.transfer.catch_up = Some(CatchUp { target, emitter, missed });
        self.scheduler.release_all(); // items that arrived earlier must precede the missed events
        self.core.command(Command::Exchange);
    }

    fn count_missed(&self, target: &Vector) -> u64 {
        let needed = target.iter().filter(|(origin, _)| !self.core.origins.is_ignored(**origin));
        let missed = needed.map(|(origin, last)| last.saturating_sub(self.event_set.last(*origin)));
        missed.fold(0, u64::saturating_add)
    }

    /// Returns whether an item may run before the `joined` hook, because it helps to complete the state.
    #[cold]
    pub(in crate::dispatch) fn completes_state(&mut self, item: &Item) -> bool {
        let is_event_stream = matches!(item, Item::Types { .. }) || item.concerns_events();
        match item {
            _ if self.is_blank() => false, // a recorded event would make its directory pass for one with data
            _ if self.transfer.catch_up.is_none() => is_event_stream && self.transfer.is_exchanging,
            Item::Events { origin, events, .. } => {
                self.core.awaited.note_replay(self.scheduler.now()); // extends the timeout of the join
                self.core.origins.is_ignored(*origin) || self.admit_missed_events(*origin, events)
            }
            Item::Gap { origin, last, .. } => {
                self.core.origins.is_ignored(*origin) || self.event_set.last(*origin) >= *last
            }
            _ => is_event_stream,
        }
    }

    /// Returns whether handling these events has the effect that it had on the members.
    fn admit_missed_events(&mut self, origin: Life, mut events: &[u8]) -> bool {
        let is_other_kind = self.core.origins.route(origin) == Some(Route::OtherKind);
        let mut has_handler = false;
        while let Some((len, ty)) = event_at(events) {
            match self.targets.get(Some(origin), ty) {
                Some(target) if target.handler.is_some() => has_handler = true,
                Some(target) if is_other_kind || target.ty.name == TRACEPARENT => {}
                _ => return false,
            }
            events = events.get(EVENT_HEADER + len..).unwrap_or_default();
        }
        let is_only_emitter = |catch_up: &mut CatchUp| *catch_up.emitter.get_or_insert(origin) == origin;
        self.hooks.events_commute
            || !has_handler
            || self.transfer.catch_up.as_mut().is_some_and(is_only_emitter)
    }

    /// Continues like any other joiner, which fetches a snapshot if it is missing events up to its baseline.
    /// Does nothing unless the node is catching up.
    pub(in crate::dispatch) async fn end_catch_up(&mut self) {
        let Some(CatchUp { target, missed, .. }) = self.transfer.catch_up.take() else { return };
        let text = match self.count_missed(&target) {
            0 => format!("caught up through the {missed} events that this node had missed"),
            left => format!("needs a snapshot in place of {left} of the {missed} events that it had missed"),
        };
        self.core.log_line(Level::Info, "devts::node", text);
        for (origin, last) in &target {
            self.core.monitor.skipped(*origin, *last);
            let known = self.transfer.join.baseline.entry(*origin).or_default();
            *known = (*last).max(*known);
        }
        self.core.command(Command::Restored(target));
        self.complete_from_members().await;
    }
}
